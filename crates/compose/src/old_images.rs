//! Keeps the images of a project's containers, which a rollback needs.
//!
//! With Docker's containerd image store, a build deletes the image whose name it takes, even if a container uses it. A second
//! tag prevents that. Invariant: a tag is never removed by force, because Podman would remove the image's containers with it.

use super::container::Container;
use super::docker::{self, docker};
use villein_client::Outcome;

const REPOSITORY: &str = "villein-rollback";

/// Characters of a project's name and of an image's ID in a tag, which may have 128.
const PROJECT: usize = 100;
const ID: usize = 12;

/// The tags of one project. Dropping it removes them, also those that a killed rollout has left.
pub(super) struct OldImages {
    /// The beginning of each tag. It ends with a dot, which no project's name has.
    prefix: String,
}

impl OldImages {
    pub(super) fn of(project: &str) -> OldImages {
        OldImages { prefix: format!("{REPOSITORY}:{project:.PROJECT$}.") }
    }

    /// Tags the image that has this name now, if one of these containers uses it.
    pub(super) fn keep(&self, name: &str, containers: &[Container]) -> Outcome {
        let image = docker::image(name);
        let Some(user) = containers.iter().find(|one| image["Id"] == one.image) else { return Ok(()) };

        let tag = format!("{}{:.ID$}", self.prefix, user.image.trim_start_matches("sha256:"));
        docker(&["image", "tag", &user.image, &tag]).map(drop)
    }
}

impl Drop for OldImages {
    fn drop(&mut self) {
        let listed = docker(&["image", "ls", "--format={{.Repository}}:{{.Tag}}", REPOSITORY]);
        for tag in listed.unwrap_or_default().0.lines().filter(|tag| tag.contains(&self.prefix)) {
            // Docker refuses the last tag of an image that a container still uses. The rollout that replaces it needs that.
            let _ = docker(&["image", "rm", "--no-prune", tag]);
        }
    }
}

//! Tells the old containers of `-force-recreate` from the new ones, which have the same definition and image.
//!
//! Otherwise a second run would take both for replicas. A container's labels cannot change, so the marker is an empty volume
//! that is named after the last old container.

use super::container::Container;
use super::docker::{self, docker};
use villein_client::{Failure, Outcome};

const PREFIX: &str = "villein-rollout-";
const LABEL: &str = "villein.rollout";

pub(super) fn mark(project: &str, old: &[Container]) -> Outcome {
    let Some(last) = old.iter().max_by_key(|one| one.created()) else { return Ok(()) };
    docker(&["volume", "create", &format!("--label={LABEL}={project}"), &format!("{PREFIX}{}", last.id)])
        .map(drop)
}

/// Notes which containers an interrupted run was replacing.
pub(super) fn recall(project: &str, containers: &mut [Container]) -> Outcome {
    for marker in markers(project)? {
        let Some(last) = marked(&marker, containers).cloned() else { continue };
        for one in containers.iter_mut().filter(|one| one.service() == last.service()) {
            one.is_superseded |= one.created() <= last.created();
        }
    }
    Ok(())
}

/// Removes the markers, except where old and new containers still exist.
pub(super) fn clean_up(project: &str) -> Outcome {
    for marker in markers(project)? {
        let all = docker::containers(project)?;
        let has_successor = |last: &Container| {
            all.iter().any(|one| one.service() == last.service() && one.created() > last.created())
        };
        if !marked(&marker, &all).is_some_and(has_successor) {
            docker(&["volume", "rm", &marker])?;
        }
    }
    Ok(())
}

fn markers(project: &str) -> Result<Vec<String>, Failure> {
    let (names, _) = docker(&["volume", "ls", "--quiet", &format!("--filter=label={LABEL}={project}")])?;
    Ok(names.lines().filter(|name| name.starts_with(PREFIX)).map(str::to_owned).collect())
}

fn marked<'a>(marker: &str, containers: &'a [Container]) -> Option<&'a Container> {
    containers.iter().find(|one| marker.strip_prefix(PREFIX) == Some(&one.id))
}

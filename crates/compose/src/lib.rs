//! An implementation detail of Villein: `villein compose`, which publishes the ports of a Compose project, and replaces its containers.
//!
//! [`project`] runs the user's own `docker compose`, which alone reads the user's files and says what is outdated. [`planner`]
//! turns that into steps or refuses, and [`rollout`](mod@rollout) takes them. [`dependents`] says which other services they affect, and
//! [`bystanders`] keeps those serving.

mod agent;
mod bystanders;
mod container;
mod definition;
mod dependents;
mod docker;
mod files;
mod forced;
mod instance;
mod interruption;
mod old_images;
mod orphans;
mod plan;
mod planner;
mod project;
mod publish;
mod restore;
mod rollout;
mod warnings;

pub use self::publish::run as publish;
pub use self::rollout::run as rollout;

use std::io::Write;
use std::time::Duration;

use villein_client::{AgentAddress, Failure, Outcome};
use villein_model::text::escape;
use villein_rpc::Text;

const NO_DOCKER: &str = "The agent is not connected to Docker: set \"docker\": true in its configuration, or see 'villein doctor'.";

/// Longest pause between two looks at containers or at the agent.
const POLL: Duration = Duration::from_millis(500);

/// The shortest such pause. A look at containers runs `docker` twice, which competes with those that start.
const POLL_MIN: Duration = Duration::from_millis(50);

/// The project, and what may be done to it.
#[derive(Debug)]
pub struct Options {
    /// Directory of the project.
    pub dir: Text,
    /// Compose files, as for `docker compose`.
    pub files: Vec<Text>,
    /// Files of variables, as for `docker compose`.
    pub env_files: Vec<Text>,
    /// Name of the project, if it is not that of its files.
    pub name: Option<Text>,
    /// Base of the relative paths in the Compose files.
    pub project_directory: Option<Text>,
    /// Profiles to enable.
    pub profiles: Vec<Text>,
    /// Whether to publish on a public address, and to recreate a container that could not be restored.
    pub force: bool,
    /// Longest wait for the project's lock, a restarting agent, a job, or new containers to become healthy.
    pub timeout: Duration,
    /// Time for drained containers to finish their requests.
    pub grace: Duration,
    /// Whether services that cannot run twice are recreated in place.
    pub recreate: bool,
    /// Whether old and new containers may write to the same volumes.
    pub shared_volumes: bool,
    /// Whether unchanged containers are replaced too.
    pub force_recreate: bool,
    /// Whether the containers of services that the project no longer has are removed.
    pub remove_orphans: bool,
    /// Whether the images are built first.
    pub build: bool,
    /// Whether any warning of Compose prevents a change.
    pub strict: bool,
    /// The agent on this host.
    pub rpc: AgentAddress,
}

/// Pause before the next look of a wait that has lasted this long.
fn poll_pause(waited: Duration) -> Duration {
    (waited / 5).clamp(POLL_MIN, POLL)
}

fn failure(message: impl AsRef<str>) -> Failure {
    Failure::Message(escape::block(message.as_ref().trim_end().as_bytes()).into_bytes())
}

/// Prints one line about a service at once. Labels may come from an image, so the text is escaped.
fn report(out: &mut impl Write, service: &str, what: impl AsRef<str>) -> Outcome {
    writeln!(out, "{service}: {}", escape::line(what.as_ref().as_bytes()))?;
    Ok(out.flush()?)
}

//! `compose`: publishes the ports of a Compose project, and replaces its containers.
//!
//! [`project`] runs the user's own `docker compose`, which alone reads the user's files and says what is outdated. [`planner`]
//! turns that into steps or refuses, and [`rollout`] takes them. [`dependents`] says which other services they affect, and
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

use std::io::Write;
use std::time::Duration;

use villein_agent::text::escape;
use villein_rpc::Text;

use super::{Failure, Outcome};
use crate::args::ComposeArgs;

const NO_DOCKER: &str = "The agent is not connected to Docker: set \"docker\": true in its configuration, or see 'villein doctor'.";

/// Pause between two looks at containers or at the agent.
const POLL: Duration = Duration::from_millis(500);

pub(crate) fn run(args: &ComposeArgs, out: &mut impl Write) -> Outcome {
    let words: Vec<String> = args.words.iter().map(Text::to_string).collect();
    let misuse = match words.split_first().map(|(action, services)| (action.as_str(), services)) {
        Some(("rollout", _)) if args.timeout_ns <= 0 => "-timeout must be greater than 0",
        Some(("publish", _)) if args.recreate => "-recreate applies only to compose rollout",
        Some(("publish", _)) if args.force_recreate || args.remove_orphans || args.build || args.strict => {
            "-build, -force-recreate, -remove-orphans and -strict apply only to compose rollout"
        }
        Some(("publish", [])) => return publish::run(args, out),
        Some(("publish", _)) => "compose publish takes no services: it covers the whole project",
        Some(("rollout", _)) if args.grace_ns < 0 => "-grace cannot be negative",
        Some(("rollout", services)) => return rollout::run(args, services, out),
        _ => "compose takes an action: publish or rollout",
    };
    Err(Failure::Misuse(Some(misuse)))
}

fn failure(message: impl AsRef<str>) -> Failure {
    Failure::Message(escape::block(message.as_ref().trim_end().as_bytes()).into_bytes())
}

/// Prints one line about a service at once. Labels may come from an image, so the text is escaped.
fn report(out: &mut impl Write, service: &str, what: impl AsRef<str>) -> Outcome {
    writeln!(out, "{service}: {}", escape::line(what.as_ref().as_bytes()))?;
    Ok(out.flush()?)
}

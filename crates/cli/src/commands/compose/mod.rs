//! `compose`: publishes the ports of a Compose project, and replaces its containers.
//!
//! [`definition`] and [`plan`] decide from data alone. [`project`] runs the user's own `docker compose`.

mod definition;
mod plan;
mod project;
mod publish;
mod rollout;

use std::io::Write;
use std::net::IpAddr;

use villein_agent::internal::client::drain::{Target, remaining};
use villein_agent::internal::model::service::Health;
use villein_agent::internal::text::escape;
use villein_rpc::{Client, Text};

use super::catalog::Catalog;
use super::{Failure, Outcome, connect_without_secrets, failed};
use crate::args::ComposeArgs;

const NO_DOCKER: &str = "The agent is not connected to Docker: set \"docker\": true in its configuration, or see 'villein doctor'.";

pub(crate) fn run(args: &ComposeArgs, out: &mut impl Write) -> Outcome {
    let words: Vec<String> = args.words.iter().map(Text::to_string).collect();
    let misuse = match words.split_first().map(|(action, services)| (action.as_str(), services)) {
        Some(("publish", [])) => return publish::run(args, out),
        Some(("publish", _)) => "compose publish takes no services: it covers the whole project",
        Some(("rollout", _)) if args.force => "-force applies only to compose publish",
        Some(("rollout", _)) if args.timeout_ns <= 0 => "-timeout must be greater than 0",
        Some(("rollout", _)) if args.grace_ns < 0 => "-grace cannot be negative",
        Some(("rollout", services)) => return rollout::run(args, services, out),
        _ => "compose takes an action: publish or rollout",
    };
    Err(Failure::Misuse(Some(misuse)))
}

/// The agent on this host.
struct Agent {
    client: Client,
    name: Text,
    address: IpAddr,
    has_docker: bool,
}

impl Agent {
    fn connect(args: &ComposeArgs) -> Result<Agent, Failure> {
        let mut client = connect_without_secrets(&args.rpc)?;
        let catalog = Catalog::fetch(&mut client, &[]).map_err(failed("Error retrieving members"))?;
        let own = catalog.members.iter().find(|member| catalog.stat("agent", "name") == Some(&member.name));
        let Some((name, address)) = own
            .and_then(|own| Some((own.name.clone(), own.ip()?)))
            .filter(|_| villein_rpc::internal::has_extensions(&catalog.stats))
        else {
            return Err(failure("The running agent is too old for this command: upgrade and restart it."));
        };
        let has_docker = catalog.stat("catalog", "docker").is_some_and(|state| *state == "connected");
        Ok(Agent { client, name, address, has_docker })
    }

    /// The instances on this host, by their IDs.
    fn instances(&mut self) -> Result<Vec<(String, Health)>, Failure> {
        let catalog = Catalog::fetch(&mut self.client, &[]).map_err(failed("Error retrieving instances"))?;
        Ok(catalog.services.on(&self.name).map(|one| (one.id().to_owned(), one.health)).collect())
    }

    /// A drain of the host or of a service that covers one of these instances, and so would cover its successor too.
    fn wider_drain(&mut self, ids: &[String]) -> Result<Option<Target>, Failure> {
        let catalog = Catalog::fetch(&mut self.client, &[]).map_err(failed("Error retrieving instances"))?;
        let own: Vec<_> = catalog.services.on(&self.name).collect();
        let targets: Vec<_> = ids.iter().map(|id| Target::Instance(id.as_str().into())).collect();
        let mut drains = targets.iter().flat_map(|target| remaining(&catalog.stats, &own, target, &[]));
        Ok(drains.find(|drain| !matches!(drain, Target::Instance(_))))
    }
}

fn failure(message: impl AsRef<str>) -> Failure {
    Failure::Message(escape::block(message.as_ref().trim_end().as_bytes()).into_bytes())
}

/// Prints one line about a service at once. Labels may come from an image, so the text is escaped.
fn report(out: &mut impl Write, service: &str, what: impl AsRef<str>) -> Outcome {
    writeln!(out, "{service}: {}", escape::line(what.as_ref().as_bytes()))?;
    Ok(out.flush()?)
}

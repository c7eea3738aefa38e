//! What the agent would make of a container that does not exist yet, for `villein compose`.
//!
//! Invariant: it uses the agent's own rules, so the two cannot disagree.

use super::api::{Binding, Config, Details};
pub use super::labels::RECREATE;
use super::labels::{Labels, Lint, Plan, label_of};
use super::ports::Ports;
use serde::Deserialize;
use serde_json::Value;
use std::net::IpAddr;
use villein_config::entry::registration;
use villein_config::entry::service::{ReportedState, Source};
use villein_model::traefik::Objects;

/// The result of [`preview`]. All of it is empty for a container without labels.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Preview {
    /// The ports that it must publish first, as `ADDRESS::PORT`.
    pub missing: Vec<String>,
    /// The services that it then offers.
    pub services: Vec<String>,
    /// What Traefik makes of each.
    pub routes: Vec<Objects>,
    /// Why it cannot be announced even then, with the remedy.
    pub obstacle: Option<String>,
    /// Labels that will not work, each with the remedy.
    pub lints: Vec<String>,
}

/// Takes a container in the form of Docker's inspection, the `Config` of its image, and the address of the host.
pub fn preview(container: &Value, image: &Value, own: IpAddr) -> Preview {
    let (mut details, image) =
        (Details::deserialize(container).unwrap_or_default(), Config::deserialize(image).unwrap_or_default());
    details.config.exposed.extend(image.exposed.clone());
    for (name, value) in &image.labels {
        details.config.labels.entry(name.clone()).or_insert_with(|| value.clone());
    }
    let sentence = |lint: &Lint| format!("it has {lint}: {}", lint.remedy);
    let mut missing = Vec::new();
    loop {
        let (labels, ports) = (Labels::of(&details.config, Some(&image)), Ports { container: &details, own });
        if !labels.is_meant(&ports) {
            return Preview { obstacle: labels.unused().as_ref().map(sentence), ..Preview::default() };
        }
        let plan = labels.plan(&ports);
        let lacks = plan
            .as_ref()
            .map_or_else(|error| error.lacks, |plan| plan.lints.iter().find_map(|one| one.lacks));
        let Some(port) = lacks else {
            return match plan.map_err(|error| error.why).and_then(|plan| validated(plan, own)) {
                Ok(Plan { requests, lints, .. }) => Preview {
                    missing,
                    services: requests.iter().map(|one| one.name.to_string()).collect(),
                    routes: requests.iter().map(|one| Objects::new(&one.name, &one.tags)).collect(),
                    obstacle: None,
                    lints: lints.iter().chain(&labels.unused()).map(sentence).collect(),
                },
                Err(why) => Preview { obstacle: Some(why), ..Preview::default() },
            };
        };
        if labels.is_doubtful(&details.config) {
            let why = "its variable SERVICE_NAME may be the application's own: to publish its port, add the label villein.service";
            return Preview { obstacle: Some(why.to_owned()), ..Preview::default() };
        }
        missing.push(ports.mapping(port));
        let binding = Binding { ip: own.to_string(), port: port.number.to_string() };
        details.network.ports.insert(port.to_string(), Some(vec![binding]));
    }
}

fn validated(plan: Plan, own: IpAddr) -> Result<Plan, String> {
    let source = Source::Container {
        identity: (0, 0),
        run: String::new(),
        state: ReportedState::Running,
        is_verified: true,
        main: None,
    };
    for request in &plan.requests {
        registration::parse(request, source.clone(), own)
            .map_err(|error| format!("{} {}", label_of(&error.key, request), error.reason))?;
    }
    Ok(plan)
}

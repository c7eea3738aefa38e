//! What the history keeps of site checks: when a request has begun to fail, and when it has recovered.
//!
//! Only the host with the check records that. Other agents ask it, so no fact is replicated.

use crate::problem::listed;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use villein_core::text::Text;

/// A new state of one request of a site check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiteChange {
    pub site: String,
    /// The host of the site's duty that is asked; `None` for the URL as it is written.
    pub host: Option<Text>,
    pub state: SiteState,
}

/// A failure has its reason. The history file and `why` use the position of a variant, so new ones go last.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SiteState {
    Answers,
    Intermittent(String),
    Fails(String),
    /// The site has lost its check while it failed.
    Unchecked,
}

/// What one agent knows of one site.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecalledSite {
    /// The services that name it in their tag.
    pub services: Vec<String>,
    /// Its changes, the newest first, each after its age in milliseconds.
    pub changes: Vec<(u64, SiteChange)>,
}

impl SiteState {
    /// Word for programs.
    pub fn kind(&self) -> &'static str {
        match self {
            SiteState::Answers => "site-recovered",
            SiteState::Intermittent(_) => "site-intermittent",
            SiteState::Fails(_) => "site-failed",
            SiteState::Unchecked => "site-unchecked",
        }
    }

    /// Whether two states differ only in their reasons.
    pub fn is_like(&self, other: &SiteState) -> bool {
        std::mem::discriminant(self) == std::mem::discriminant(other)
    }

    pub fn is_failure(&self) -> bool {
        matches!(self, SiteState::Intermittent(_) | SiteState::Fails(_))
    }
}

/// The rest of a sentence that begins with the host that has seen these changes. Their states must be [alike](SiteState::is_like).
pub fn describe(changes: &[SiteChange]) -> String {
    // A site that has changed only on a load balancer must not seem to have had an outage.
    let at_address: BTreeSet<&str> =
        changes.iter().filter(|change| change.host.is_none()).map(|change| change.site.as_str()).collect();
    let (outages, others): (Vec<&SiteChange>, Vec<&SiteChange>) =
        changes.iter().partition(|change| at_address.contains(change.site.as_str()));

    let clauses: Vec<String> = [outages, others].iter().filter_map(|part| clause(part)).collect();
    clauses.join("; ")
}

/// `None` if there are no changes.
fn clause(changes: &[&SiteChange]) -> Option<String> {
    // The reason at the site's own address is the one that clients have met.
    let first = changes.iter().min_by_key(|change| change.host.is_some())?;

    let sites: BTreeSet<Text> = changes.iter().map(|change| change.site.as_str().into()).collect();
    let (noun, address) = if sites.len() == 1 { ("site", "its address") } else { ("sites", "their address") };
    let sites = format!("{noun} {}", listed(&Vec::from_iter(sites)));

    let hosts: BTreeSet<Text> = changes.iter().filter_map(|change| change.host.clone()).collect();
    let hosts = listed(&Vec::from_iter(hosts));
    let place = match &first.host {
        Some(_) => format!(" on {hosts}"),
        None if hosts.is_empty() => String::new(),
        None => format!(" at {address} and on {hosts}"),
    };

    Some(match &first.state {
        SiteState::Answers => format!("saw {sites} recover{place}"),
        SiteState::Intermittent(why) => format!("saw {sites} fail intermittently{place}: {why}"),
        SiteState::Fails(why) => format!("saw {sites} fail{place}: {why}"),
        SiteState::Unchecked => format!("stopped checking {sites}, which no instance names any more"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn site_changes_share_one_sentence() {
        let failure = |(site, host): &(&str, Option<&str>)| SiteChange {
            site: (*site).to_owned(),
            host: host.map(Text::from),
            state: SiteState::Fails(host.unwrap_or("503").to_owned()),
        };
        for (requests, expected) in [
            (&[("a", None)][..], "saw site a fail: 503"),
            (&[("a", Some("lb1")), ("a", None)][..], "saw site a fail at its address and on lb1: 503"),
            (&[("b", Some("lb2")), ("a", Some("lb2"))][..], "saw sites a and b fail on lb2: lb2"),
            (&[("b", Some("lb2")), ("a", None)][..], "saw site a fail: 503; saw site b fail on lb2: lb2"),
        ] {
            assert_eq!(describe(&requests.iter().map(failure).collect::<Vec<_>>()), expected);
        }
    }
}

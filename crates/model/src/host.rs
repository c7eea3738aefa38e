//! A member as generated files, templates and DNS see it.

use std::collections::BTreeMap;
use std::net::IpAddr;
use villein_core::Node;
use villein_core::member::Member as NodeMember;
use villein_core::text::Text;
use villein_rpc::response::Member;

use crate::{out_of_service, records};

/// A member, and the distance to it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Host {
    /// The member.
    pub member: Member,
    /// Estimated round trip in milliseconds from the agent that renders, if it is known.
    pub rtt_ms: Option<f64>,
}

impl Host {
    /// The member as this node sees it.
    pub fn of(member: &NodeMember, node: &Node) -> Host {
        Host { member: records::of_member(member), rtt_ms: Host::distance(&member.name, node) }
    }

    /// Estimated round trip from this node to a member, in milliseconds.
    pub fn distance(name: &[u8], node: &Node) -> Option<f64> {
        Some(node.coordinate(node.name())?.distance(node.coordinate(name)?).as_secs_f64() * 1000.0)
    }

    /// Address of the member; `None` if it announced none that is valid.
    pub fn ip(&self) -> Option<IpAddr> {
        self.member.ip()
    }

    /// Name of the member. Bytes that are not UTF-8 become U+FFFD.
    pub fn name(&self) -> String {
        self.member.name.to_string()
    }

    /// Whether the member is in service: it is not drained, and its checks pass.
    pub fn takes_work(&self) -> bool {
        out_of_service::is_in_service(&self.member.tags)
    }

    /// Whether the name or a tag has a control character, which could end a line or begin another one.
    pub fn has_control_characters(&self) -> bool {
        let is_plain = |text: &Text| {
            let is_printable_ascii = text.iter().all(|byte| (b' '..=b'~').contains(byte));
            is_printable_ascii || !String::from_utf8_lossy(text).chars().any(char::is_control)
        };
        let tags = &self.member.tags;
        !(is_plain(&self.member.name) && tags.iter().all(|(name, value)| is_plain(name) && is_plain(value)))
    }
}

/// Distances in a file. They are measured all the time and never twice the same, so a file keeps each one until it is
/// wrong by half: a service need not read it again for less.
#[derive(Clone, Debug, Default)]
pub struct Distances(BTreeMap<Text, f64>);

impl Distances {
    /// Gives members the distances that they had before, if these are still about right.
    pub fn steady<'a>(&mut self, members: impl IntoIterator<Item = &'a mut Host>) {
        let before = std::mem::take(&mut self.0);
        for host in members {
            let Some(now) = host.rtt_ms else { continue };
            let is_alike = |before: &&f64| {
                let (less, more) = (before.min(now), before.max(now));
                more <= 2.0 * less || more - less <= ALIKE
            };
            let shown = before.get(&host.member.name).filter(is_alike).copied().unwrap_or(now);
            host.rtt_ms = Some(shown);
            self.0.insert(host.member.name.clone(), shown);
        }
    }
}

/// Difference of two distances, in milliseconds, that nobody has to know.
const ALIKE: f64 = 0.5;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distance_changes_only_beyond_the_hysteresis() {
        let mut distances = Distances::default();
        for (measured, shown) in [
            (None, None),
            (Some(4.0), Some(4.0)),
            (Some(7.9), Some(4.0)),
            (Some(9.0), Some(9.0)),
            (Some(4.4), Some(4.4)),
        ] {
            let mut members = [Host { rtt_ms: measured, ..Host::default() }];
            distances.steady(&mut members);
            assert_eq!(members[0].rtt_ms, shown);
        }
    }
}

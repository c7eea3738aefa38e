//! No datagram is longer than its sender's settings allow (gossip.md 4.8).
//!
//! Gossip fills packets up to the configured size, which does not include a checksum. Direct messages have other
//! limits: answers to queries a configured one, and probes only the lengths of the names in them.

use super::{Checker, PerHost, Scene, Verdict};
use crate::network::HostId;
use crate::world::Sight;
use villein_core::crypto::Version;
use villein_core::io::Action;
use villein_core::limits;

/// Bytes of a checksum and its type.
const CHECKSUM: usize = 5;

/// Bytes of the longest probe or ack without the names in it: the ack carries a coordinate of eleven numbers.
const PROBE: usize = 256;

/// Names in the probe of a suspect. The probe carries the suspicion, so it holds the suspect's name twice and the
/// prober's name twice.
const NAMES: usize = 4;

#[derive(Debug, Default)]
pub(super) struct Budget {
    limits: PerHost<usize>,
    judged: u64,
}

impl Checker for Budget {
    rule!("no datagram exceeds the budget");

    fn see(&mut self, scene: &Scene<'_>, sight: &Sight<'_>) -> Verdict {
        match sight {
            Sight::Started(host) => *self.limits.of(*host) = limit(scene, *host),
            Sight::Action(host, Action::Send { to, bytes }) => {
                self.judged += 1;
                let limit = *self.limits.of(*host);
                if bytes.len() > limit {
                    let length = bytes.len();
                    return Err(format!("{host:?} sends {length} bytes to {to}, more than {limit}"));
                }
            }
            _ => {}
        }
        Ok(())
    }
}

/// Longest datagram that the process of a host may send.
fn limit(scene: &Scene<'_>, host: HostId) -> usize {
    let Some(config) = scene.past.config(host) else { return 0 };
    let label = if config.label.is_empty() { 0 } else { 2 + config.label.len() };
    let encryption = config.keyring.as_ref().map_or(0, |_| Version::Plain.overhead());
    let all = || scene.world.hosts().map(|(_, host)| host);
    let name = all().map(|host| host.name().len()).max().unwrap_or(0);
    // A node also relays answers of other nodes, which are as long as the settings of those nodes allow.
    let answer = all().map(|host| host.config().query_response_size_limit).max().unwrap_or(0);
    let direct = label + encryption + (PROBE + NAMES * name).max(1 + answer);
    (config.udp_buffer_size.min(limits::PACKET) + CHECKSUM).max(direct)
}

#[cfg(test)]
mod tests {
    use super::super::tests::Trial;
    use super::*;

    #[test]
    fn oversized_datagram_is_detected() {
        let (trial, mut rule) = (Trial::new(&["a", "b"]), Budget::default());
        let (host, to) = (trial.hosts[0], crate::host::addr(trial.hosts[1]));
        trial.see(&mut rule, &Sight::Started(host)).unwrap();
        let mut send = |length| {
            let bytes = vec![0; length];
            trial.see(&mut rule, &Sight::Action(host, &Action::Send { to, bytes: &bytes }))
        };
        let size = trial.past.config(host).unwrap().udp_buffer_size;
        assert_eq!(send(size + CHECKSUM), Ok(()));
        assert!(send(size + CHECKSUM + 1).is_err());
        assert_eq!(rule.judged(), 2);
    }
}

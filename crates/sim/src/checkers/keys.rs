//! While keys are replaced, any two nodes can read each other's messages after each step.
//!
//! This holds for a correct rotation: each step follows the answers of all nodes to the step before, and no fault is at
//! work. A node that got a key during faults is not judged, because other nodes may have missed that key.

use super::{Checker, PerHost, Scene, Verdict, can_talk};
use crate::network::HostId;
use crate::world::Sight;
use villein_core::crypto::{Key, Keyring};
use villein_core::time::Instant;

#[derive(Debug, Default)]
pub(super) struct Keys {
    rings: PerHost<Option<Ring>>,
    judged: u64,
}

/// Keyring of a process after its last input.
#[derive(Debug)]
struct Ring {
    keys: Keyring,
    /// Each key, with the time since which the process has it.
    since: Vec<(Key, Instant)>,
}

impl Checker for Keys {
    rule!("at each step of a key rotation all can read each other");

    fn see(&mut self, scene: &Scene<'_>, sight: &Sight<'_>) -> Verdict {
        match sight {
            Sight::Started(host) => *self.rings.of(*host) = None,
            Sight::Handled(host) => {
                let Some(keys) = scene.world.node(*host).and_then(|node| node.keyring()) else {
                    return Ok(());
                };
                if self.rings.of(*host).as_ref().is_none_or(|ring| ring.keys != *keys) {
                    return self.change(scene, *host, keys);
                }
            }
            _ => {}
        }
        Ok(())
    }
}

impl Keys {
    fn change(&mut self, scene: &Scene<'_>, host: HostId, keys: &Keyring) -> Verdict {
        let before = self.rings.of(host).take();
        let known = before.as_ref().map_or(&[][..], |ring| &ring.since);
        let since = |key: &Key| {
            let since = known.iter().find(|(known, _)| known == key).map(|(_, since)| *since);
            (key.clone(), since.unwrap_or(scene.world.now()))
        };
        let since: Vec<(Key, Instant)> = keys.keys().iter().map(since).collect();
        let is_new = since[0].1 > scene.past.troubled();
        *self.rings.of(host) = Some(Ring { keys: keys.clone(), since });
        let Some(before) = before.filter(|_| is_new && scene.is_settled(host)) else { return Ok(()) };
        self.judged += 1;
        for other in scene.running().filter(|other| *other != host && scene.is_settled(*other)) {
            let Some(theirs) = scene.world.node(other).and_then(|node| node.keyring()) else { continue };
            if can_talk(&before.keys, theirs) && !can_talk(keys, theirs) {
                return Err(format!(
                    "{host:?} changed its keys and can no longer communicate with {other:?}"
                ));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{Trial, key};
    use super::*;
    use std::time::Duration;
    use villein_core::command::{Command, KeyRequest};
    use villein_core::text::Secret;

    #[test]
    fn unshared_key_is_detected() {
        let (old, new) = (key(1), key(2));
        let mut trial = Trial::with(&["a", "b", "c"], |config| {
            let more = (*config.name == *b"a").then(|| new.clone());
            config.keyring = Some(Keyring::new(old.clone(), more).unwrap());
        });
        trial.pass(trial.past.bounds().agreement());
        let handled = trial.hosts.clone().into_iter().map(Sight::Handled);
        let look = |trial: &Trial, rule: &mut Keys| {
            handled.clone().map(|sight| trial.see(rule, &sight)).find(Result::is_err)
        };
        let mut rule = Keys::default();
        assert_eq!(look(&trial, &mut rule), None);
        let step = |trial: &mut Trial, request: fn(Secret) -> KeyRequest| {
            let request = request(new.as_bytes().to_vec().into());
            trial.world.tell(trial.world.now(), trial.hosts[0], Command::Keys(request));
            trial.pass(Duration::from_secs(5));
        };
        // Only node `a` has the new key.
        step(&mut trial, KeyRequest::Use);
        assert!(look(&trial, &mut rule).is_some());
        assert_eq!(rule.judged(), 1);
    }
}

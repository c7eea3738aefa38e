//! A node that refutes an accusation gets a higher incarnation than it had, and a higher one than that of the
//! accusation.
//!
//! The accusations are read from the datagram that the node answers, not from push/pulls.

use super::{Change, Checker, PerHost, Scene, Verdict};
use crate::network::HostId;
use crate::world::Sight;
use villein_core::io::{Action, Input};
use villein_core::note::Note;
use villein_core::wire::message::Message;
use villein_core::wire::serf::{Codec, Parts, Settings, decode};

#[derive(Debug, Default)]
pub(super) struct Refutation {
    /// Own incarnation of each node after its last input.
    own: PerHost<u32>,
    /// Datagram that is being handled; empty for any other input.
    heard: Vec<u8>,
    judged: u64,
}

impl Checker for Refutation {
    rule!("refutations exceed the accusation");

    fn see(&mut self, scene: &Scene<'_>, sight: &Sight<'_>) -> Verdict {
        match sight {
            Sight::Started(host) => *self.own.of(*host) = 0,
            Sight::Input(_, input) => {
                self.heard.clear();
                if let Input::Datagram { bytes, .. } = input {
                    self.heard.extend_from_slice(bytes);
                }
            }
            Sight::Action(
                host,
                Action::Note(
                    Note::RefutedSuspect { .. } | Note::RefutedDead { .. } | Note::RefutedAlive { .. },
                ),
            ) => return self.verify(scene, *host),
            _ => {}
        }
        Ok(())
    }

    fn weigh(&mut self, scene: &Scene<'_>, change: &Change<'_>) -> Verdict {
        let is_own = scene.past.config(change.of).is_some_and(|config| config.name == *change.about);
        if let Some(after) = change.after.filter(|_| is_own) {
            *self.own.of(change.of) = after.incarnation;
        }
        Ok(())
    }
}

impl Refutation {
    fn verify(&mut self, scene: &Scene<'_>, host: HostId) -> Verdict {
        self.judged += 1;
        let name = scene.world.host(host).name();
        let own = scene.opinion(host, name).map_or(0, |own| own.incarnation);
        let accused = (*self.own.of(host)).max(self.accused(scene, host).unwrap_or(0));
        if own > accused {
            return Ok(());
        }
        Err(format!("{name} was suspected at incarnation {accused} and now has {own}"))
    }

    /// Highest incarnation at which the present datagram says that its receiver is suspect or dead.
    fn accused(&self, scene: &Scene<'_>, host: HostId) -> Option<u32> {
        let config = scene.past.config(host)?;
        let keyring = scene.world.node(host)?.keyring().cloned();
        let mut codec = Codec::new(Settings { keyring, ..Settings::from(config) });
        let mut parts = Parts::default();
        codec.open(&self.heard, &mut parts).ok()?;
        let accused = parts.iter().filter_map(|part| match decode(part) {
            Ok(Message::Suspect(claim) | Message::Dead(claim)) if *claim.node == *config.name => {
                Some(claim.incarnation)
            }
            _ => None,
        });
        accused.max()
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::Trial;
    use super::*;
    use villein_core::wire::message::Accusation;
    use villein_core::wire::serf::encode;

    #[test]
    fn stale_refutation_is_detected() {
        let (trial, mut rule) = (Trial::new(&["a", "b"]), Refutation::default());
        let (host, from) = (trial.hosts[0], crate::host::addr(trial.hosts[1]));
        let mut refute = |accused| {
            let mut bytes = Vec::new();
            encode(
                &Message::Suspect(Accusation { incarnation: accused, node: b"a", from: b"b" }),
                &mut bytes,
            );
            trial.see(&mut rule, &Sight::Input(host, &Input::Datagram { from, bytes: &bytes }))?;
            trial.see(
                &mut rule,
                &Sight::Action(host, &Action::Note(&Note::RefutedSuspect { from: "b".into() })),
            )
        };
        let own = trial.scene().opinion(host, &"a".into()).unwrap().incarnation;
        assert_eq!(refute(own - 1), Ok(()));
        assert!(refute(own).is_err());
        assert!(refute(own + 5).is_err());
        // The own incarnation must rise even if the accusation cannot be read.
        trial.weigh(&mut rule, "a", None, Some((villein_core::member::State::Alive, own))).unwrap();
        trial.see(&mut rule, &Sight::Input(host, &Input::Tick)).unwrap();
        let note = Note::RefutedDead { from: "a".into() };
        assert!(trial.see(&mut rule, &Sight::Action(host, &Action::Note(&note))).is_err());
        assert_eq!(rule.judged(), 4);
    }
}

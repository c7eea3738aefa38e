//! No process delivers the same user event twice.

use std::collections::BTreeSet;

use super::{Checker, PerHost, Scene, Verdict};
use crate::world::Sight;
use villein_core::io::Action;
use villein_core::member::Event;
use villein_core::text::Text;

/// Identity of an event: Lamport time, name and payload.
pub(super) type Identity = (u64, Text, Option<Box<[u8]>>);

#[derive(Debug, Default)]
pub(super) struct Once {
    delivered: PerHost<BTreeSet<Identity>>,
    judged: u64,
}

impl Checker for Once {
    rule!("an event is delivered once at most");

    fn see(&mut self, _: &Scene<'_>, sight: &Sight<'_>) -> Verdict {
        match sight {
            Sight::Started(host) => self.delivered.of(*host).clear(),
            Sight::Action(host, Action::Event(Event::User { ltime, name, payload, .. })) => {
                self.judged += 1;
                if !self.delivered.of(*host).insert((*ltime, name.clone(), payload.clone())) {
                    return Err(format!("{host:?} delivers '{name}' of time {ltime} again"));
                }
            }
            _ => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{Trial, event};
    use super::*;

    #[test]
    fn duplicate_delivery_is_detected() {
        let (trial, mut rule) = (Trial::new(&["a", "b"]), Once::default());
        let mut deliver = |host: usize, ltime, name| {
            trial.see(&mut rule, &Sight::Action(trial.hosts[host], &Action::Event(&event(ltime, name))))
        };
        assert_eq!(deliver(0, 5, "x"), Ok(()));
        assert_eq!(deliver(1, 5, "x"), Ok(()));
        assert_eq!(deliver(0, 5, "y"), Ok(()));
        assert_eq!(deliver(0, 6, "x"), Ok(()));
        assert!(deliver(0, 5, "x").is_err());
        assert_eq!(trial.see(&mut rule, &Sight::Started(trial.hosts[0])), Ok(()));
        let again = event(5, "x");
        assert_eq!(trial.see(&mut rule, &Sight::Action(trial.hosts[0], &Action::Event(&again))), Ok(()));
        assert_eq!(rule.judged(), 6);
    }
}

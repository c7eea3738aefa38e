//! After a restart a node delivers only events and queries that are later than those which its snapshot records as
//! delivered.

use super::{Checker, PerHost, Scene, Verdict};
use crate::world::Sight;
use villein_core::io::Action;
use villein_core::member::Event;

#[derive(Debug, Default)]
pub(super) struct Replay {
    /// Lamport times of the last event and the last query that were delivered before the present process; 0 for none.
    known: PerHost<[u64; 2]>,
    judged: u64,
}

impl Checker for Replay {
    rule!("nothing older than the snapshot is delivered");

    fn see(&mut self, scene: &Scene<'_>, sight: &Sight<'_>) -> Verdict {
        let (host, ltime, kind) = match sight {
            Sight::Started(host) => {
                let kept = scene.restored(*host);
                *self.known.of(*host) = [kept.event_clock, kept.query_clock];
                return Ok(());
            }
            Sight::Action(host, Action::Event(Event::User { ltime, .. })) => (*host, *ltime, 0),
            Sight::Action(host, Action::Event(Event::Query { key, .. })) => (*host, key.ltime, 1),
            _ => return Ok(()),
        };
        let known = self.known.of(host)[kind];
        if known == 0 {
            return Ok(());
        }
        self.judged += 1;
        if ltime <= known {
            let what = ["an event", "a query"][kind];
            return Err(format!("{host:?} delivers {what} of time {ltime}, and had those up to {known}"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{Trial, event};
    use super::*;
    use crate::world::Deed;

    #[test]
    fn an_event_from_before_is_seen() {
        let mut trial = Trial::with(&["a", "b"], |config| config.snapshot = true);
        let (mut rule, host) = (Replay::default(), trial.hosts[1]);
        let deliver = |trial: &Trial, rule: &mut Replay, ltime| {
            trial.see(rule, &Sight::Action(host, &Action::Event(&event(ltime, "old"))))
        };
        assert_eq!(deliver(&trial, &mut rule, 1), Ok(()));
        trial.fire(0, "old");
        let last = trial.world.node(host).unwrap().stats().event_time - 1;
        trial.world.act(Deed::Kill(host));
        trial.world.act(Deed::Start(host));
        trial.pass(std::time::Duration::ZERO);
        trial.see(&mut rule, &Sight::Started(host)).unwrap();
        assert!(deliver(&trial, &mut rule, last).is_err());
        assert_eq!(deliver(&trial, &mut rule, last + 1), Ok(()));
        assert_eq!(rule.judged(), 2);
    }
}

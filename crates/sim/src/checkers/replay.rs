//! After a restart a node delivers no event that its snapshot records as delivered, and only queries that are later than
//! the last one there.

use super::{Checker, PerHost, Scene, Verdict};
use crate::world::Sight;
use villein_core::io::Action;
use villein_core::member::Event;
use villein_core::snapshot::Snapshot;
use villein_core::wire::message::UserEvent;

#[derive(Debug, Default)]
pub(super) struct Replay {
    /// The snapshot with which the present process has started.
    known: PerHost<Snapshot>,
    judged: u64,
}

impl Checker for Replay {
    rule!("nothing older than the snapshot is delivered");

    fn see(&mut self, scene: &Scene<'_>, sight: &Sight<'_>) -> Verdict {
        let (host, event) = match sight {
            Sight::Started(id) => {
                let host = scene.world.host(*id);
                *self.known.of(*id) = Snapshot::parse(host.disk().bytes(), host.config().rejoin_after_leave);
                return Ok(());
            }
            Sight::Action(host, Action::Event(event)) => (*host, event),
            _ => return Ok(()),
        };
        let known = self.known.of(host);
        let is_old = match event {
            Event::User { ltime, name, payload, coalesce } if known.restored.event_clock > 0 => known
                .has_delivered(&UserEvent {
                    ltime: *ltime,
                    name,
                    payload: payload.as_deref(),
                    coalesce: *coalesce,
                }),
            Event::Query { key, .. } if known.restored.query_clock > 0 => {
                key.ltime <= known.restored.query_clock
            }
            _ => return Ok(()),
        };
        self.judged += 1;
        if is_old {
            return Err(format!("{host:?} delivers {event:?}, which it received before it restarted"));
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
    fn replayed_event_is_detected() {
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

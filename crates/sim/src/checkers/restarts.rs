//! Restarts change nobody's view: each member that was alive or had failed keeps its status, address and tags, at every
//! moment. Names, targets and alarms follow from these.
//!
//! The rule is applied from the first restart in a quiet cluster until anything else happens. It holds between nodes that
//! know absences. One exception is left where older nodes are there too: a node that is down while another one announces
//! its restart may first hear from an older node that the other has left.

use std::collections::BTreeSet;

use super::{Checker, PerHost, Scene, Verdict};
use crate::network::HostId;
use crate::world::{Deed, Return, Sight};
use villein_core::command::Outage;
use villein_core::member::{Member, Status};
use villein_core::text::Text;
use villein_core::time::Instant;

#[derive(Debug, Default)]
pub(super) struct Restarts {
    /// Last time at which something else than a restart was done.
    disturbed: Instant,
    /// Hosts that were restarted since the rule is applied; empty while it is not.
    restarted: BTreeSet<HostId>,
    /// Members of each host before the first restart, and the state of its table when they were last compared.
    views: PerHost<(Vec<Member>, Option<u64>)>,
    judged: u64,
}

impl Checker for Restarts {
    rule!("a restart changes nobody's view");

    fn see(&mut self, scene: &Scene<'_>, sight: &Sight<'_>) -> Verdict {
        match sight {
            Sight::Deed(Deed::Return(host, Return { outage: Outage::Restart, .. })) => {
                self.begin(scene, *host);
            }
            Sight::Deed(Deed::Start(host) | Deed::Leave(host)) if self.restarted.contains(host) => {
                self.views.of(*host).1 = None;
            }
            Sight::Deed(_) => {
                self.disturbed = scene.world.now();
                self.restarted.clear();
            }
            Sight::Handled(host) if !self.restarted.is_empty() => return self.compare(scene, *host),
            _ => {}
        }
        Ok(())
    }
}

fn knows_absences(scene: &Scene<'_>, host: HostId) -> bool {
    scene.past.config(host).is_some_and(|config| config.versions().know_absences())
}

impl Restarts {
    fn begin(&mut self, scene: &Scene<'_>, host: HostId) {
        let now = scene.world.now();
        if self.restarted.is_empty() {
            if !scene.past.has_recovered(self.disturbed, now) {
                self.disturbed = now;
                return;
            }
            self.views = PerHost::default();
            for viewer in scene.running().filter(|viewer| knows_absences(scene, *viewer)) {
                let members = scene.world.node(viewer).into_iter().flat_map(villein_core::Node::members);
                let counts = |member: &Member| matches!(member.status, Status::Alive | Status::Failed);
                self.views.of(viewer).0 = members.filter(counts).collect();
            }
        }
        self.restarted.insert(host);
    }

    fn compare(&mut self, scene: &Scene<'_>, viewer: HostId) -> Verdict {
        let (Some(node), Some(config)) = (scene.world.node(viewer), scene.past.config(viewer)) else {
            return Ok(());
        };
        let (before, changes) = self.views.of(viewer);
        if changes.replace(node.changes()) == Some(node.changes()) {
            return Ok(());
        }
        let is_mixed = scene
            .world
            .hosts()
            .any(|(host, _)| scene.past.config(host).is_some() && !knows_absences(scene, host));
        let may_miss = is_mixed && self.restarted.contains(&viewer);
        let may_go = |name: &Text| {
            let mut restarted = self.restarted.iter().filter(|host| scene.world.host(**host).name() == name);
            restarted.any(|host| may_miss || !knows_absences(scene, *host))
        };
        // A failed member is forgotten when its time is over.
        let is_forgetful = config.reconnect_timeout <= scene.world.now().since(Instant::ORIGIN);
        for was in before.iter().filter(|was| !may_go(&was.name)) {
            self.judged += 1;
            let is = node.member(&was.name);
            let is_same = is.as_ref().map_or(was.status == Status::Failed && is_forgetful, |is| {
                (is.status, is.socket_addr(), &is.tags) == (was.status, was.socket_addr(), &was.tags)
            });
            if !is_same {
                return Err(format!("{viewer:?} saw {was:?}, and now sees {is:?}"));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::Trial;
    use super::*;
    use villein_core::time::Duration;

    #[test]
    fn restart_seen_as_leave_is_detected() {
        let course = Return { outage: Outage::Restart, leaves: true, pause: Duration::from_secs(20) };
        for is_announced in [true, false] {
            let mut trial = Trial::with(&["a", "b", "c"], |config| config.snapshot = true);
            trial.pass(trial.past.bounds().agreement());
            let (mut rule, host) = (Restarts::default(), trial.hosts[1]);
            trial.see(&mut rule, &Sight::Deed(&Deed::Return(host, course))).unwrap();
            trial.world.act(if is_announced { Deed::Return(host, course) } else { Deed::Leave(host) });
            trial.pass(Duration::from_secs(10));
            let verdict = trial.see(&mut rule, &Sight::Handled(trial.hosts[0]));
            assert_eq!((verdict.is_ok(), rule.judged() > 0), (is_announced, true), "{verdict:?}");
        }
    }
}

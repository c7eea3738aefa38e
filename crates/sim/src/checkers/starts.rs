//! A node that starts agrees with its running cluster within seconds: a member that all others know as failed or left is
//! not alive to it, whatever its snapshot says.
//!
//! The rule is applied once per start, a probe and a round of gossip after the node has found another one. It holds if all
//! other nodes know absences and have been in contact with their cluster for the time of a restart, and nothing else
//! happens meanwhile.

use super::{Checker, PerHost, Scene, Verdict};
use crate::network::HostId;
use crate::world::{Deed, Sight};
use villein_core::Node;
use villein_core::limits::RESTART;
use villein_core::member::Status;
use villein_core::time::Instant;

#[derive(Debug, Default)]
pub(super) struct Starts {
    /// Time since which each node has been in contact with its cluster, and has awaited nobody.
    steady_since: PerHost<Option<Instant>>,
    /// The last start, while the rule applies to it.
    start: Option<Start>,
    judged: u64,
}

#[derive(Clone, Copy, Debug)]
struct Start {
    host: HostId,
    at: Instant,
    /// Time at which the node first knew another live one.
    contact: Option<Instant>,
}

impl Checker for Starts {
    rule!("a started node agrees with a running member within seconds");

    fn see(&mut self, scene: &Scene<'_>, sight: &Sight<'_>) -> Verdict {
        match sight {
            Sight::Deed(Deed::Tell(..)) => {}
            Sight::Deed(_) | Sight::Ended(_) => self.start = None,
            Sight::Started(host) => self.begin(scene, *host),
            Sight::Handled(host) => return self.on_handled(scene, *host),
            _ => {}
        }
        Ok(())
    }
}

impl Starts {
    fn begin(&mut self, scene: &Scene<'_>, host: HostId) {
        let now = scene.world.now();
        *self.steady_since.of(host) = None;
        let knows_absences =
            |host| scene.past.config(host).is_some_and(|config| config.versions().know_absences());
        // A tenth more allows for slow clocks.
        let is_long_ago = |since: Instant| since + RESTART + RESTART / 10 <= now;
        let applies = knows_absences(host)
            && scene.running().filter(|other| *other != host).all(|other| {
                knows_absences(other)
                    && scene.understand_each_other(host, other)
                    && self.steady_since.of(other).is_some_and(is_long_ago)
            });
        self.start = applies.then_some(Start { host, at: now, contact: None });
    }

    fn on_handled(&mut self, scene: &Scene<'_>, host: HostId) -> Verdict {
        let Some(node) = scene.world.node(host) else { return Ok(()) };
        let (now, bounds) = (scene.world.now(), scene.past.bounds());
        let is_steady = node.others_live() && !node.hears_few() && node.awaited() == 0;
        let since = self.steady_since.of(host);
        *since = is_steady.then(|| since.unwrap_or(now));
        let Some(start) = self.start.as_mut().filter(|start| start.host == host && node.others_live()) else {
            return Ok(());
        };
        if now < *start.contact.get_or_insert(now) + bounds.probe() + bounds.gossip() {
            return Ok(());
        }
        let elapsed = now.since(start.at);
        self.start = None;
        if !scene.past.is_calm_for(elapsed, now) {
            return Ok(());
        }
        let others = scene.running().filter(|other| *other != host);
        let others: Vec<&Node> = others.filter_map(|other| scene.world.node(other)).collect();
        // A restart that the snapshot remembers keeps its time.
        let alive = node.members().filter(|member| member.status == Status::Alive);
        for member in alive.filter(|member| node.absence(&member.name).is_none()) {
            self.judged += 1;
            let was_gone = |other: &&Node| other.gone_for(&member.name).is_some_and(|gone| gone > elapsed);
            if member.name != *scene.world.host(host).name()
                && !others.is_empty()
                && others.iter().all(was_gone)
            {
                return Err(format!("{host:?} still sees {member:?}, {elapsed:?} after its start"));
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

    /// Nodes that speak only Serf's dialect report no failures, so their world shows what the rule is meant to find.
    #[test]
    fn trusted_stale_snapshot_is_detected() {
        let world = |native| {
            Trial::with(&["a", "b", "c", "d"], |config| (config.snapshot, config.native) = (true, native))
        };
        for believes in [false, true] {
            let (mut trials, mut rule) = ([world(true), world(!believes)], Starts::default());
            let hosts = trials[0].hosts.clone();
            for host in &hosts {
                trials[0].see(&mut rule, &Sight::Handled(*host)).unwrap();
            }
            for trial in &mut trials {
                trial.world.act(Deed::Kill(hosts[0]));
                trial.world.act(Deed::Kill(hosts[3]));
                trial.pass(Duration::from_mins(2));
                trial.world.act(Deed::Start(hosts[0]));
                trial.pass(Duration::from_secs(1));
            }
            trials[0].see(&mut rule, &Sight::Started(hosts[0])).unwrap();
            trials[0].see(&mut rule, &Sight::Handled(hosts[0])).unwrap();
            trials[1].pass(Duration::from_secs(15));
            let verdict = trials[1].see(&mut rule, &Sight::Handled(hosts[0]));
            assert_eq!((verdict.is_err(), rule.judged() > 0), (believes, true), "{verdict:?}");
        }
    }
}

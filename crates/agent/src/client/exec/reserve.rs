//! Enforces `-keep`: the hosts that stay in service while others run the command.
//!
//! Invariant: the command starts on a host only while at least that many other selected hosts are in service.

use std::collections::BTreeSet;

use super::targets::Targets;
use villein_model::records;
use villein_model::service::Health;
use villein_model::text::escape;
use villein_rpc::Text;
use villein_rpc::response::Member;

#[derive(Debug, Default)]
pub(super) struct Reserve {
    keep: usize,
    /// All members that match, whether they are asked or not.
    chosen: BTreeSet<Text>,
    /// Those of them that are in service.
    working: BTreeSet<Text>,
    /// Hosts on which the command may still run, although nobody will report its end. They never count as working again.
    lost: BTreeSet<Text>,
}

impl Reserve {
    pub(super) fn new(keep: usize, who: &Targets, members: &[Member]) -> Result<Reserve, String> {
        let others = who.missing.iter().chain(&who.skipped).map(|(name, _)| name);
        let chosen: BTreeSet<Text> = who.asked.iter().chain(others).cloned().collect();
        if keep >= chosen.len() {
            return Err(format!(
                "-keep={keep} needs more than {keep} hosts, but the selection has {}.",
                chosen.len()
            ));
        }
        let mut spare = Reserve { keep, chosen, ..Reserve::default() };
        spare.look(members);
        Ok(spare)
    }

    /// Whether any host has to go on.
    pub(super) fn is_on(&self) -> bool {
        self.keep > 0
    }

    /// Updates the set of hosts that are in service.
    pub(super) fn look(&mut self, members: &[Member]) {
        let works = |member: &&Member| Health::of_host(records::status(member), &member.tags).gets_traffic();
        let names = members.iter().filter(works).map(|member| &member.name);
        self.working =
            names.filter(|name| self.chosen.contains(*name) && !self.lost.contains(*name)).cloned().collect();
    }

    /// Takes note of a host whose result is lost.
    pub(super) fn on_lost(&mut self, host: &Text) {
        self.working.remove(host);
        self.lost.insert(host.clone());
    }

    /// Why the next host can never begin, if lost hosts leave too few others.
    pub(super) fn deadlock(&self, next: &Text) -> Option<String> {
        let others = self.chosen.iter().filter(|name| *name != next && !self.lost.contains(*name));
        (others.count() < self.keep).then(|| {
            let lost: Vec<_> = self.lost.iter().map(|name| escape::line(name)).collect();
            format!("-keep={} needs {}, where the command may still be running", self.keep, lost.join(" "))
        })
    }

    /// Says why the next host has to wait while these run the command; `None` if it can begin.
    pub(super) fn blocker(&self, next: &Text, running: &BTreeSet<&Text>) -> Option<String> {
        let goes_on = |name: &&Text| *name != next && !running.contains(*name);
        if self.working.iter().filter(goes_on).count() >= self.keep {
            return None;
        }
        let idle = self.chosen.iter().filter(|name| !self.working.contains(*name) || running.contains(*name));
        let idle: Vec<String> =
            idle.filter(|name| *name != next).map(|name| escape::line(name).into_owned()).collect();
        let (next, keep) = (escape::line(next), self.keep);
        Some(format!(
            "{next} is waiting for {keep} of the other hosts to be in service (unavailable: {})",
            idle.join(" ")
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use villein_model::tags::UNAVAILABLE_TAG;

    #[test]
    fn host_starts_only_while_enough_others_are_in_service() {
        let member = |name: &str, status: &str, out: bool| Member {
            name: name.into(),
            status: status.into(),
            tags: out.then(|| (UNAVAILABLE_TAG.into(), "drained".into())).into_iter().collect(),
            ..Member::default()
        };
        let names = ["a", "b", "c"].map(Text::from);
        let who = Targets { asked: names.to_vec(), ..Targets::default() };
        let all = ["a", "b", "c", "other"].map(|name| member(name, "alive", false));
        let mut spare = Reserve::new(1, &who, &all).expect("there are enough");
        let running = |names: &[usize]| names.iter().map(|at| &who.asked[*at]).collect::<BTreeSet<_>>();
        assert_eq!(spare.blocker(&names[1], &running(&[0])), None);
        let waits = spare.blocker(&names[2], &running(&[0, 1])).expect("nobody else works");
        assert_eq!(waits, "c is waiting for 1 of the other hosts to be in service (unavailable: a b)");
        spare.look(&[member("a", "alive", true), member("b", "failed", false), member("c", "alive", false)]);
        assert!(spare.blocker(&names[2], &running(&[])).is_some());
        assert_eq!(spare.blocker(&names[0], &running(&[])), None, "it takes no work anyway");
        spare.on_lost(&names[0]);
        spare.look(&all);
        assert!(spare.blocker(&names[2], &running(&[1])).is_some(), "the command may run on there");
        assert_eq!(spare.deadlock(&names[2]), None);
        spare.on_lost(&names[1]);
        assert_eq!(
            spare.deadlock(&names[2]).as_deref(),
            Some("-keep=1 needs a b, where the command may still be running")
        );
        assert!(Reserve::new(3, &who, &all).is_err());
    }
}

//! All machines are restored, and one voter from a later backup than the others. That takes back what was committed, so only
//! these rules hold: no later write is lost, the difference is reported, and the copy of the minority is kept and replaced.

use std::collections::BTreeMap;

use super::partial::{PAUSE, SERVED, set};
use super::rules::Check;
use super::world::{Files, World};
use villein_core::store::{Link, Position, Role, Seat};
use villein_core::time::Duration;

const RULES: &[Check] = &[Check::AcknowledgedIsStored, Check::DifferenceIsReported, Check::MinorityIsRebuilt];

/// Time in which a difference is reported, and in which the replica that has it is replaced.
const REPORTED: Duration = Duration::from_secs(15);
const REBUILT: Duration = Duration::from_mins(2);

impl World {
    /// The voter that is ahead boots last, when the others have gone on without it.
    pub(super) fn restore_from_different_backups(&mut self, ahead: usize, voters: &[usize]) {
        let mut backups: Vec<Files> = self.machines.iter().map(|machine| machine.files.clone()).collect();
        for number in 0..10 {
            self.perform(ahead, set(&format!("before the restore/{number}"), 1));
        }
        self.advance(PAUSE);
        backups[ahead] = self.machines[ahead].files.clone();

        self.oracle.only = Some(RULES);
        let running = self.choose(|machine| machine.agent.is_some());
        for at in running.iter().copied() {
            self.cut_power(at);
            self.machines[at].files = std::mem::take(&mut backups[at]);
            self.machines[at].is_drained = false;
        }
        for at in running.iter().filter(|at| **at != ahead) {
            self.boot(*at);
        }
        self.wait(SERVED, |world| world.leader().is_some());
        let Some(leader) = self.leader() else { return };
        // The others may or may not overtake its index.
        for _ in 0..[1, 20][self.rng.below(2)] {
            self.perform(leader, set("short", 1));
        }
        let kept = self.kept_logs(voters);
        self.boot(ahead);
        if self.rng.below(2) == 0 {
            self.write_with_needed_voter(ahead, voters);
        }
        self.expect_rebuild(ahead, voters, kept);
    }

    /// Writes while the quorum needs the voter that is ahead.
    fn write_with_needed_voter(&mut self, ahead: usize, voters: &[usize]) {
        self.advance(PAUSE);
        let Some(leader) = self.leader().filter(|leader| *leader != ahead) else { return };
        let others = voters.iter().copied().filter(|voter| ![leader, ahead].contains(voter));
        let stopped: Vec<usize> = others.take(voters.len() / 2).collect();
        for voter in &stopped {
            self.kill(*voter);
        }
        let written = self.perform(leader, set("after the restore", 1)).map(|found| found.index);
        // The restore has ended all drains, so further hosts may have become voters, and then the quorum holds without it.
        let was_voter = |seat: &Seat| voters.iter().any(|at| self.machines[*at].config.name == seat.name);
        let has_new_voter = self
            .oracle
            .newest()
            .is_some_and(|list| list.seats.iter().any(|seat| seat.role == Role::Voter && !was_voter(seat)));
        let position = |at: usize| self.machines[at].position();
        let is_stored = has_new_voter
            || written.is_none_or(|index| position(ahead) >= Position { index, ..position(leader) });
        self.oracle
            .check(Check::AcknowledgedIsStored, is_stored, || format!("h{ahead} lacks entry {written:?}"));
        for voter in stopped {
            self.boot(voter);
        }
    }

    fn expect_rebuild(&mut self, ahead: usize, voters: &[usize], mut kept: BTreeMap<usize, usize>) {
        let is_reported = self.wait(REPORTED, |world| world.machines[ahead].stored().divergence.is_some());
        self.oracle.check(Check::DifferenceIsReported, is_reported, || format!("h{ahead} has no record"));

        let old = self.machines[ahead].stored().id;
        let is_replaced = |world: &World| {
            let list = world.leader().and_then(|leader| world.machines[leader].link()).and_then(Link::list);
            list.is_some_and(|list| old.and_then(|id| list.seat(id)).is_none())
                && world.machines[ahead].stored().id != old
        };
        *kept.entry(ahead).or_default() += 1;
        let is_rebuilt =
            self.wait(REBUILT, is_replaced) && self.wait(PAUSE, |world| world.kept_logs(voters) == kept);
        let found = self.kept_logs(voters);
        self.oracle.check(Check::MinorityIsRebuilt, is_rebuilt, || {
            format!("h{ahead} differs, and the voters have kept {found:?} logs")
        });
    }

    /// How many logs each of these voters has set aside. A clone that succeeds one rightly sets aside the log of its original.
    fn kept_logs(&self, voters: &[usize]) -> BTreeMap<usize, usize> {
        voters.iter().map(|at| (*at, self.machines[*at].files.store.kept)).collect()
    }
}

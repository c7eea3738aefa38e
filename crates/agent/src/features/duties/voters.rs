//! Starts the lease machine once the voters and its files are known, and keeps it on the newest list.

use super::Duties;
use super::storage::Found;
use crate::cx::Cx;
use villein_core::lease::{self, Leases, Past, Terms, expect_stop_time};
use villein_core::note::Level;
use villein_core::store::{adopt, resume_leases};
use villein_core::text::Text;
use villein_core::time::Duration;
use villein_model::remedy::{self, Remedy};
use villein_rpc::request::Resume;

impl Duties {
    /// Begins to vote and to take requests, if there are voters. Guards of an earlier agent may be in a hurry, so this does
    /// not wait for the cluster.
    pub(super) fn begin(&mut self, cx: &mut Cx<'_>) {
        if !cx.voters.exist() || std::mem::replace(&mut self.has_begun, true) {
            return;
        }
        if let Some((what, remedy)) = stateless_voter_warning(cx) {
            cx.log(Level::Warn, "agent", &format!("{what}. Remedy: {remedy}"));
        }
        self.missing_voters.poll(cx);
        if !self.storage.read(cx) {
            self.found = Some(Found::default());
        }
        self.start(cx);
    }

    /// Starts the guards, once the agent runs and has voters, or a duty that needs none.
    pub(super) fn begin_guards(&mut self, cx: &mut Cx<'_>) {
        let has_work = cx.voters.exist() || !self.supervisor.is_in_charge() && !self.elections.is_empty();
        if has_work && self.shutdown.is_none() && self.awaits_voters {
            self.awaits_voters = !cx.voters.exist();
            self.supervisor.begin(cx);
        }
    }

    /// Starts the machine, once it is known what an earlier run has kept and how late it is. With another clock, the time in
    /// which a voter abstains would be over at once.
    pub(super) fn start(&mut self, cx: &mut Cx<'_>) {
        let is_ready = self.ahead.is_some() && cx.voters.are_known && cx.voters.exist();
        let Some(found) = self.found.take_if(|_| is_ready) else { return };
        let Found { bound, longest } = self.complete(found, cx);
        let clock = time_of_day(cx);
        let memory = self.storage.take_memory();
        let boot = cx.settings.process_env.boot.as_bytes();
        let (own, past, now) =
            (cx.node.name().into(), Past { bound, clock, longest, boot, memory: &memory }, self.now(cx));
        let mut leases = if let Some(managed) = cx.voters.managed() {
            resume_leases(own, managed, self.seed, past, now)
        } else {
            let terms = Terms::new(own, cx.voters.names().to_vec(), cx.voters.lease_time);
            Leases::new(terms.expect("the start has checked the voters"), self.seed, past, now)
        };
        expect_stop_time(&mut leases, longest_ends_in(cx));
        self.leases = Some(leases);
        self.drive(lease::Input::Tick, cx);
        self.serve_early(cx);
    }

    /// Adds what this host knows of its earlier runs without the voter's files.
    fn complete(&self, mut found: Found, cx: &Cx<'_>) -> Found {
        if cx.settings.is_embedded && cx.settings.snapshot_path.is_none() {
            // Such a voter never grants a stop time, so it cannot have forgotten one.
            found.longest = cx.voters.lease_time * 11 / 10;
        }
        if self.had_seat == Some(true) {
            // The machine takes a managed voter without a bound for a new replica, which has granted nothing.
            found.bound = found.bound.max(1);
        }
        found
    }

    pub(super) fn serve_early(&mut self, cx: &mut Cx<'_>) {
        for request in std::mem::take(&mut self.early) {
            self.lock(request, cx);
        }
    }

    pub(super) fn on_voters(&mut self, cx: &mut Cx<'_>) {
        if cx.voters.are_known {
            let has_id = cx.voters.managed().is_some_and(|(_, id)| id.is_some());
            self.had_seat.get_or_insert(has_id && cx.voters.includes(cx.node.name()));
        }
        if let Some(managed) = cx.voters.managed() {
            self.drive_with(|leases, now, out| adopt(leases, now, managed, out), cx);
            for voter in cx.voters.all() {
                self.offers.repeat(voter, cx);
            }
        }
        self.begin(cx);
        self.start(cx);
        self.begin_guards(cx);
        self.serve_early(cx);
        self.missing_voters.poll(cx);
    }

    /// A voter sends its list once a minute, and when it has started and so has missed the last requests.
    pub(super) fn on_announced(&mut self, voter: &Text, cx: &mut Cx<'_>) {
        self.offers.repeat(voter, cx);
        if self.silent_voters.contains_key(voter) && self.silent_voters.len() > cx.voters.names().len() / 2 {
            self.extend(cx);
        }
    }
}

/// Microseconds since 1970, which is where ballots begin.
pub(super) fn time_of_day(cx: &Cx<'_>) -> u64 {
    u64::try_from(cx.clock.unix_seconds).unwrap_or(0).saturating_mul(1_000_000)
}

/// The longest `ends_in` of this host's duties that need the voters.
pub(super) fn longest_ends_in(cx: &Cx<'_>) -> Duration {
    let with_quorum = cx.settings.dynamic.duties_with_quorum();
    Duration::from_nanos(with_quorum.map(|duty| duty.ends_in_ns).max().unwrap_or(0))
}

/// Says so, with the remedy, if this host votes and keeps nothing on its disk.
pub(crate) fn stateless_voter_warning(cx: &Cx<'_>) -> Option<(&'static str, Remedy)> {
    let (what, remedy) = if cx.settings.is_embedded {
        (
            "this voter has no persistent state: it grants no time_to_stop, and derives fencing tokens from its clock",
            remedy::stateless_embedded_voter(),
        )
    } else {
        (
            "this voter has no persistent state: after a restart it abstains, honours only an ends_in that it has configured or hears of, and derives fencing tokens from its clock",
            remedy::stateless_voter(),
        )
    };
    (cx.voters.includes(cx.node.name()) && cx.settings.snapshot_path.is_none()).then_some((what, remedy))
}

/// Whether this agent's voters can continue a lease. Managed ones do so across generations.
pub(super) fn can_resume(lease: &Resume, cx: &Cx<'_>) -> bool {
    let voters = cx.voters.names();
    cx.voters.managed().is_some()
        || lease.voters.len() == voters.len() && lease.voters.iter().all(|voter| voters.contains(&voter.node))
}

//! The state of this host's duties and leases, as other layers read it.

use super::listing::Listing;
use super::offers::AddressSet;
use super::{Duties, MoveCounts, Unreachable};
use crate::cx::Cx;
use std::collections::BTreeMap;
use std::net::IpAddr;
use villein_core::catalog::Lists;
use villein_core::election::LeaseNumber;
use villein_core::lease::blank_wait;
use villein_core::member::Member;
use villein_core::store::{LeaseStatus, lease_status, uses_other_list};
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};
use villein_model::elections::ElectionView;
use villein_model::io::Conn;
use villein_model::io::tls::Validity;
use villein_model::leaders::Table;
use villein_model::peer::{KnownLeases, Offer, PeerMessage};
use villein_rpc::request::Ability;
use villein_rpc::response::DutyAddresses;

/// State of the duties feature.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Report<'a>(pub(super) &'a Duties);

/// What a client of this host was last told about a lease.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum LeaseState {
    /// It holds this lease.
    Held(LeaseNumber),
    /// It waits, for the reason that it was sent.
    Waiting(Text),
    /// It must stop, for the reason that it was sent; without one an operator has confirmed the end.
    Stopping(Option<Text>),
}

/// Why a guard of this host does not run its duty or command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Blocked<'a> {
    pub(crate) cause: Cause,
    /// The guard's own explanation.
    pub(crate) why: &'a [u8],
}

/// Kind of [`Blocked`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// The duty's check fails. That may be its way of choosing among hosts.
    CheckFails,
    /// A command has failed or has exited at once, or the guard is frozen.
    CommandFails,
    /// A command has failed, and this host leads again. The guard reports the failure until the work has run for a while.
    OnProbation,
    /// The guard cannot stop what it has started, and keeps the lease.
    Stuck,
}

impl<'a> Report<'a> {
    /// Whether the agent has been told to stop, and need not wait for any duty.
    pub(crate) fn is_stopped(self) -> bool {
        self.0.is_stopped()
    }

    /// Whether the voter's state would not count for the next agent, because it names the bound before the one being written.
    pub(crate) fn is_saving_bound(self) -> bool {
        self.0.storage.is_saving_bound()
    }

    /// The leases that clients of this host hold or wait for, by name.
    pub(crate) fn leases(self) -> &'a BTreeMap<Text, LeaseState> {
        &self.0.states
    }

    /// The duties and locks whose guards are blocked, by name.
    pub(crate) fn blocked(self) -> BTreeMap<&'a Text, Blocked<'a>> {
        let mut all = BTreeMap::<&Text, Blocked<'_>>::new();
        for state in self.0.guards.states().filter(|state| state.state != Ability::Able) {
            let is_stuck = state.state == Ability::Stuck
                || all.get(&state.name).is_some_and(|other| other.cause == Cause::Stuck);
            let leads = matches!(self.leases().get(&state.name), Some(LeaseState::Held(_)));
            let cause = match () {
                () if is_stuck => Cause::Stuck,
                () if villein_config::guard::is_check_failure(&state.why) => Cause::CheckFails,
                () if leads && state.state == Ability::Unable => Cause::OnProbation,
                () => Cause::CommandFails,
            };
            all.insert(&state.name, Blocked { cause, why: &state.why });
        }
        for duty in self.0.guards.frozen() {
            all.entry(duty)
                .or_insert(Blocked { cause: Cause::CommandFails, why: super::guards::FROZEN.as_bytes() });
        }
        all
    }

    /// The recent terms of all duties in the cluster.
    #[inline]
    pub(crate) fn terms(self) -> &'a Table {
        &self.0.leaders.table
    }

    /// Whether terms may be missing because this agent has just started.
    #[inline]
    pub(crate) fn is_loading_leaders(self) -> bool {
        self.0.leaders.is_loading()
    }

    /// The moves of a duty that this agent has learned of since it started.
    pub(crate) fn move_counts(self, duty: &Text) -> MoveCounts {
        self.0.leaders.counts.get(duty).copied().unwrap_or_default()
    }

    /// The addresses of this host's duties for which another host answers, with its MAC address.
    pub(crate) fn conflicts(self) -> impl Iterator<Item = (&'a Text, IpAddr, [u8; 6])> {
        self.0.guards.conflicts()
    }

    /// The addresses of other leaders that have stopped answering this host.
    pub(crate) fn unreachable(self) -> impl Iterator<Item = Unreachable<'a>> {
        self.0.guards.unreachable()
    }

    /// The duties that this host leads although their preference check fails, with the reason.
    pub(crate) fn degraded(self) -> impl Iterator<Item = (&'a Text, &'a str)> {
        self.0
            .guards
            .degraded()
            .filter(move |(duty, _)| matches!(self.leases().get(*duty), Some(LeaseState::Held(_))))
    }

    /// Whether this host is a standby that fails a check with `may_fail`, although a standby can pass it.
    pub(crate) fn is_failing_standby(self, duty: &Text) -> bool {
        self.0.standby_failure(duty).is_some()
    }

    /// Whether the guard of this duty runs, and has nothing against its check.
    pub(crate) fn passes_check(self, duty: &Text) -> bool {
        let guards = &self.0.guards;
        guards.states().any(|state| state.name == *duty && state.state == Ability::Able)
            && guards.degraded().all(|(name, _)| name != duty)
    }

    /// The certificates that the checks of duties have seen.
    pub(crate) fn certificates(self) -> impl Iterator<Item = (&'a Text, Validity)> {
        self.0.guards.certificates()
    }

    /// What a change of voters must know of this host.
    pub(crate) fn lease_status(self, now: Instant) -> LeaseStatus {
        self.0
            .leases
            .as_ref()
            .map_or_default(|leases| lease_status(leases, now + self.0.ahead.unwrap_or_default()))
    }

    /// The sender of a datagram about leases, if it does not use this host's managed list.
    pub(crate) fn sender_with_other_list(self, datagram: &[u8]) -> Option<&[u8]> {
        let PeerMessage::Lease { from, message } = PeerMessage::decode(datagram)? else { return None };
        uses_other_list(self.0.leases.as_ref()?, message).then_some(from)
    }

    /// A voter of another static list, because of which this voter grants nothing new.
    pub(crate) fn rival(self) -> Option<&'a Text> {
        self.0.leases.as_ref().filter(|leases| leases.known().is_some())?.rival()
    }

    /// For how long this voter, which has started without its files, still grants no new lease because of a stop time.
    pub(crate) fn blank_wait(self, cx: &Cx<'_>) -> Duration {
        self.0.leases.as_ref().map_or(Duration::ZERO, |leases| blank_wait(leases, self.0.now(cx)))
    }

    /// Names of the duties that may still run here.
    pub(crate) fn running(self) -> impl Iterator<Item = &'a Text> {
        self.0.supervisor.left()
    }

    /// Whether the other hosts may not know yet that this host can run one of its duties.
    pub(crate) fn has_new_guard(self, now: Instant) -> bool {
        self.0.supervisor.has_new_guard(now)
    }

    /// What this host knows as a voter, with the offers of hosts; `None` if it is no voter.
    pub(crate) fn as_voter(self, cx: &Cx<'_>) -> Option<(KnownLeases, Vec<(Text, Offer)>)> {
        Some((self.0.known(cx)?, self.0.offers.known(cx)))
    }

    /// The beginning of a list of all leases in the cluster, and the questions to the voters that complete it.
    pub(crate) fn listing(self, cx: &Cx<'_>) -> (Listing, Vec<(Member, PeerMessage<'static>)>) {
        Listing::new(self.0.known(cx), self.0.offers.known(cx), self.0.survey(cx), cx)
    }

    /// This host's views of its duties without a quorum.
    pub(crate) fn elections(self, cx: &Cx<'_>) -> Vec<ElectionView> {
        self.0.election_views(cx)
    }

    /// Whether this client may hold a duty, and holds a lease or waits for one.
    pub(crate) fn has_lease(self, conn: Conn) -> bool {
        self.0.clients.values().any(|client| client.request.conn == conn && client.may_hold_duty)
    }

    /// The hosts whose lists offer a duty, in the order of their names.
    pub(crate) fn hosts(self, duty: &Text) -> impl Iterator<Item = &'a Text> + use<'a> {
        self.0.offers.table.listed_hosts(duty)
    }

    /// The duties that the list of any host offers.
    pub(crate) fn offered(self) -> impl Iterator<Item = &'a Text> {
        self.0.offers.table.listed_duties()
    }

    pub(crate) fn is_offered_by(self, duty: &Text, host: &Text) -> bool {
        self.0.offers.table.is_listed(duty, host)
    }

    /// A number that grows whenever the addresses of a duty may have changed.
    pub(crate) fn address_changes(self) -> u64 {
        self.0.offers.table.list_changes
    }

    /// The duties whose hosts disagree about their floating addresses.
    pub(crate) fn differing_addresses(self, lists: &Lists) -> Vec<(&'a Text, Vec<AddressSet>)> {
        let offers = &self.0.offers.table;
        let all = offers.listed_duties().map(|duty| (duty, offers.addresses(duty, lists)));
        all.filter(|(_, sets)| sets.len() > 1).collect()
    }

    /// The floating addresses of a duty, as clients get them.
    pub(crate) fn addresses(self, duty: &Text, lists: &Lists) -> Vec<DutyAddresses> {
        let record = |AddressSet { ips, hosts }| DutyAddresses {
            duty: duty.clone(),
            hosts,
            ips: ips.iter().map(|ip| ip.to_string().into()).collect(),
        };
        self.0.offers.table.addresses(duty, lists).into_iter().map(record).collect()
    }

    /// Whether a change of this host's list can concern a duty.
    pub(crate) fn follows_list(self, host: &Text, lists: &Lists) -> bool {
        self.0.offers.table.concerns(host, lists) || self.0.standbys.concerns(host, lists)
    }

    /// Whether this host's memory of standbys depends on the list of that host.
    pub(crate) fn is_standby_source(self, host: &Text) -> bool {
        self.0.standbys.reads_list_of(host, &self.0.offers.table)
    }

    /// The duties whose guards have outlived too many upgrades of the agent.
    pub(crate) fn outdated_guards(self) -> impl Iterator<Item = &'a Text> {
        let outdated = self.0.supervisor.inherited().filter(|(_, conn)| !self.0.guards.is_current(*conn));
        outdated.map(|(duty, _)| duty)
    }

    /// The duties that this host leads although their guards do not respond.
    pub(crate) fn hung(self, now: Instant) -> impl Iterator<Item = &'a Text> {
        self.0.guards.hung(now)
    }
}

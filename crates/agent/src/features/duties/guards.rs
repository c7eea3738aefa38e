//! The states that this host's guards report: whether each can run its job, and why not. Orders go the other way.
//!
//! Invariant: a guard's report counts for as long as its connection is open.

use super::{Duties, LeaseState, launch};
use crate::cx::Cx;
use crate::cx::fanout::Answers;
use crate::cx::ids::FanOutOwner;
use crate::cx::request::{RequestId, Response};
use std::collections::BTreeMap;
use std::net::IpAddr;
use villein_config::guard::protocol::{self, EndedTerm, GuardOrder, GuardStatus};
use villein_core::note::Level;
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};
use villein_model::floating::mac_text;
use villein_model::io::Conn;
use villein_model::io::tls::Validity;
use villein_model::leaders::Table;
use villein_model::limits::DUTY_ADDRESSES;
use villein_model::peer::PeerMessage;
use villein_model::presence::Presence;
use villein_model::text::escape;
use villein_rpc::duties::GuardReport;
use villein_rpc::request::{Ability, LockState};
use villein_rpc::response::LeaseRecord;

/// Time after which a guard that has not confirmed a renewal counts as hung.
const GUARD_SILENCE: Duration = Duration::from_secs(5);

/// Interval at which the guard of a standby is asked for its status, and the unanswered requests after which it counts as
/// frozen. Requests are counted instead of seconds, so a stall of the agent reports nothing.
const GUARD_PING: Duration = Duration::from_secs(5);
const GUARD_PINGS_MISSED: u32 = 3;

/// Why a standby whose guard is frozen cannot take over.
pub(super) const FROZEN: &str = "its lock-guard process does not respond; send it SIGCONT, or else SIGKILL";

/// The last reports of each guard, by its connection.
#[derive(Debug, Default)]
pub(super) struct Guards {
    states: BTreeMap<Conn, (RequestId, LockState)>,
    /// Guards of locks are missing here, and an outdated guard may be.
    subscribers: BTreeMap<Conn, Subscriber>,
    /// Set while a guard stands by.
    next_ping: Option<Instant>,
}

/// A guard that reports its status and takes orders.
#[derive(Debug)]
struct Subscriber {
    request: RequestId,
    name: Text,
    status: GuardStatus,
    sent: Sent,
    /// Time of the first grant since its last status.
    silent_since: Option<Instant>,
    /// Pings since its last status.
    missed_pings: u32,
}

/// What a guard was sent last.
#[derive(Debug, Default)]
struct Sent {
    /// The duty's fingerprint and this host's address in its settings.
    settings: Option<(u64, IpAddr)>,
    /// The leader whose addresses it probes.
    leader: Option<Text>,
    leader_start: LeaderStart,
    ended_terms: Vec<EndedTerm>,
}

/// Whether the leader has added its addresses. It does so only after its `fence`, and until then no probe can be answered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum LeaderStart {
    /// The leader is asked only when probes fail, so that a quick failover needs no call.
    #[default]
    Unknown,
    /// The fan-out with this number is under way.
    Asking(u64),
    /// It has started, or cannot say. Failed probes count from now on.
    Assumed,
}

/// The addresses of a duty that have stopped answering this host.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Unreachable<'a> {
    pub(crate) duty: &'a Text,
    pub(crate) leader: &'a Text,
    pub(crate) addresses: &'a [IpAddr],
}

impl Subscriber {
    /// Has the guard forget the probes that have failed, and go on if there is a leader.
    fn restart_probes(&mut self, cx: &mut Cx<'_>) {
        self.status.unreachable.clear();
        self.sent.leader_start = LeaderStart::Unknown;
        self.send(&GuardOrder::Observe(self.sent.leader.is_some()), cx);
    }

    fn send(&self, order: &GuardOrder, cx: &mut Cx<'_>) {
        cx.respond(self.request, Response::GuardOrder(protocol::encode(order)));
    }
}

impl Guards {
    pub(super) fn on_status(
        &mut self,
        request: RequestId,
        GuardReport { name, status }: GuardReport,
        cx: &mut Cx<'_>,
    ) {
        let Ok(mut status) = serde_json::from_slice::<GuardStatus>(&status) else { return };
        status.conflicts.truncate(DUTY_ADDRESSES);
        status.unreachable.truncate(DUTY_ADDRESSES);
        let (before, sent) =
            self.subscribers.remove(&request.conn).map_or_default(|known| (known.status, known.sent));
        for (ip, mac) in status.conflicts.iter().filter(|conflict| !before.conflicts.contains(conflict)) {
            let (name, mac) = (escape::line(&name), mac_text(*mac));
            cx.log(
                Level::Err,
                "agent",
                &format!("another host ({mac}) answers for {ip}, which belongs to duty {name}"),
            );
        }
        self.subscribers.insert(
            request.conn,
            Subscriber { request, name, status, sent, silent_since: None, missed_pings: 0 },
        );
    }

    /// Sends the guards their settings, if those may have changed.
    pub(super) fn configure(&mut self, cx: &mut Cx<'_>) {
        let (rules, own) = (&cx.settings.dynamic.duties, cx.settings.node.addr.ip());
        for guard in self.subscribers.values_mut().filter(|guard| guard.status.is_current()) {
            let Some(rule) =
                rules.iter().find(|rule| rule.work == guard.status.work && rule.name == guard.name)
            else {
                continue;
            };
            if guard.sent.settings.replace((rule.fingerprint, own)) != guard.sent.settings {
                guard.send(&GuardOrder::Configure(launch::settings(rule, own).into()), cx);
            }
        }
    }

    pub(super) fn on_reload(&self, cx: &mut Cx<'_>) {
        for guard in self.subscribers.values().filter(|guard| guard.status.is_current()) {
            guard.send(&GuardOrder::Reloaded, cx);
        }
    }

    /// Has the guards probe their addresses for as long as another host claims them.
    pub(super) fn observe_leaders(&mut self, terms: &Table, cx: &mut Cx<'_>) {
        for guard in self.subscribers.values_mut().filter(|guard| guard.status.is_current()) {
            let mut rules = cx.settings.dynamic.duties.iter();
            if !rules.any(|rule| rule.name == guard.name && !rule.group.addresses.is_empty()) {
                continue;
            }

            let open = terms.slot(&guard.name, 0).last().filter(|term| term.end.is_none());
            let leader = open
                .map(|term| &term.node)
                .filter(|host| ***host != *cx.node.name() && Presence::of(host, cx.node).is_alive());
            if guard.sent.leader.as_ref() != leader {
                guard.sent.leader = leader.cloned();
                guard.restart_probes(cx);
            }

            if let Some(leader) = leader
                && guard.sent.leader_start == LeaderStart::Unknown
                && !guard.status.unreachable.is_empty()
            {
                let question =
                    cx.node.member(leader).map(|member| (member, PeerMessage::AskStarted(&guard.name)));
                guard.sent.leader_start = LeaderStart::Asking(cx.fan_out(FanOutOwner::Duties, question));
            }
        }
    }

    /// Takes the answers of a fan-out, if it has asked a leader whether it has started.
    pub(super) fn on_answers(&mut self, number: u64, answers: &Answers, cx: &mut Cx<'_>) {
        let mut guards = self.subscribers.values_mut();
        let Some(guard) = guards.find(|guard| guard.sent.leader_start == LeaderStart::Asking(number)) else {
            return;
        };

        match answers.values().flatten().find_map(|body| PeerMessage::decode(body)) {
            Some(PeerMessage::Started(None)) => guard.restart_probes(cx),
            // A leader whose port is dead may not answer either.
            _ => guard.sent.leader_start = LeaderStart::Assumed,
        }
    }

    pub(super) fn unreachable(&self) -> impl Iterator<Item = Unreachable<'_>> {
        let informed =
            self.subscribers.values().filter(|guard| guard.sent.leader_start == LeaderStart::Assumed);
        informed.filter(|guard| !guard.status.unreachable.is_empty()).filter_map(|guard| {
            let leader = guard.sent.leader.as_ref()?;
            Some(Unreachable { duty: &guard.name, leader, addresses: &guard.status.unreachable })
        })
    }

    /// Sends a guard the ended terms of other hosts, if they have changed.
    pub(super) fn send_ended_terms(&mut self, conn: Conn, terms: Vec<EndedTerm>, cx: &mut Cx<'_>) {
        if let Some(guard) = self.subscribers.get_mut(&conn)
            && guard.status.is_current()
            && guard.sent.ended_terms != terms
        {
            guard.sent.ended_terms.clone_from(&terms);
            guard.send(&GuardOrder::Ended(terms), cx);
        }
    }

    /// Whether the guard of a duty reports when its work has started.
    pub(super) fn reports_start(&self, duty: &[u8]) -> bool {
        self.subscribers.values().any(|guard| *guard.name == *duty && guard.status.is_current())
    }

    /// The number of the lease under which a duty has finished starting on this host.
    pub(super) fn started(&self, duty: &[u8]) -> Option<u64> {
        self.subscribers.values().filter(|guard| *guard.name == *duty).find_map(|guard| guard.status.started)
    }

    pub(super) fn order(&self, conn: Conn, order: &GuardOrder, cx: &mut Cx<'_>) {
        if let Some(guard) = self.subscribers.get(&conn) {
            guard.send(order, cx);
        }
    }

    /// A guard is sent its lease, and must answer with its status.
    pub(super) fn on_granted(&mut self, conn: Conn, now: Instant) {
        if let Some(guard) = self.subscribers.get_mut(&conn).filter(|guard| guard.status.grants.is_some()) {
            guard.silent_since.get_or_insert(now);
        }
    }

    /// Asks the guards of standbys for their status. Nothing else would show that one is frozen, before it has to take over.
    pub(super) fn ping_standbys(&mut self, leases: &BTreeMap<Text, LeaseState>, cx: &mut Cx<'_>) {
        let now = cx.clock.now;
        let is_due = self.next_ping.take_if(|at| *at <= now).is_some();
        let standbys = self.subscribers.values_mut().filter(|guard| {
            guard.status.is_current()
                && guard.status.work != 0
                && guard.missed_pings < GUARD_PINGS_MISSED
                && !matches!(leases.get(&guard.name), Some(LeaseState::Held(_) | LeaseState::Stopping(_)))
        });

        for guard in standbys {
            self.next_ping.get_or_insert(now + GUARD_PING);
            if is_due {
                guard.missed_pings += 1;
                guard.send(&GuardOrder::Ping, cx);
            }
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.next_ping
    }

    /// The duties whose guards no longer answer those pings.
    pub(super) fn frozen(&self) -> impl Iterator<Item = &Text> {
        let frozen = self.subscribers.values().filter(|guard| guard.missed_pings >= GUARD_PINGS_MISSED);
        frozen.map(|guard| &guard.name)
    }

    /// The duties whose guards have not answered a grant for too long.
    pub(super) fn hung(&self, now: Instant) -> impl Iterator<Item = &Text> {
        let is_hung =
            move |guard: &&Subscriber| guard.silent_since.is_some_and(|since| now >= since + GUARD_SILENCE);
        self.subscribers.values().filter(is_hung).map(|guard| &guard.name)
    }

    /// Whether nothing but the delay after a failure keeps the guard of a duty from taking over.
    pub(super) fn only_awaits_retry(&self, duty: &[u8]) -> bool {
        self.subscribers.values().any(|guard| *guard.name == *duty && guard.status.only_awaits_retry)
    }

    /// Has this host's guard of a duty preempt the leader. `Err` says why it cannot.
    pub(super) fn claim(&self, name: &Text, cx: &mut Cx<'_>) -> Result<(), String> {
        let guard = self.subscribers.values().find(|guard| guard.name == *name && guard.status.work != 0);
        let guard = guard.ok_or("it has no guard for this duty, or an outdated one")?;
        if let Some(why) = &guard.status.degraded {
            return Err(why.clone());
        }
        guard.send(&GuardOrder::Claim, cx);
        Ok(())
    }

    pub(super) fn status(&self, conn: Conn) -> Option<&GuardStatus> {
        self.subscribers.get(&conn).map(|guard| &guard.status)
    }

    pub(super) fn is_current(&self, conn: Conn) -> bool {
        self.status(conn).is_some_and(GuardStatus::is_current)
    }

    /// What identifies the duty of a guard. That is its work, because it takes new settings. An outdated guard gets none, so the
    /// fingerprint of all keys that it has `reported` identifies it, and the supervisor replaces it when any key changes.
    pub(super) fn fingerprint(&self, conn: Conn, reported: u64) -> u64 {
        match self.status(conn) {
            Some(status) if status.is_current() => status.work,
            _ => reported,
        }
    }

    pub(super) fn stops_at_once(&self, conn: Conn) -> bool {
        self.status(conn).is_some_and(|status| status.stops_at_once)
    }

    /// Why a guard gives up its lease, unless this agent has asked for that.
    pub(super) fn release_reason(&self, conn: Conn) -> Option<&str> {
        self.status(conn)?.release_reason.as_deref()
    }

    /// Whether a guard requests or holds its lease because an operator has moved the duty.
    pub(super) fn is_claimed(&self, conn: Conn) -> bool {
        self.status(conn).is_some_and(|status| status.is_claimed)
    }

    /// The addresses for which another host answers: the duty, the address, and that host's MAC address.
    pub(super) fn conflicts(&self) -> impl Iterator<Item = (&Text, IpAddr, [u8; 6])> {
        self.subscribers
            .values()
            .flat_map(|guard| guard.status.conflicts.iter().map(|(ip, mac)| (&guard.name, *ip, *mac)))
    }

    /// The duties whose check is a preference and fails, with the reason.
    pub(super) fn degraded(&self) -> impl Iterator<Item = (&Text, &str)> {
        self.subscribers.values().filter_map(|guard| Some((&guard.name, guard.status.degraded.as_deref()?)))
    }

    /// The runs that a duty's check with `may_fail` has passed in a row.
    pub(super) fn passes(&self, duty: &Text) -> u32 {
        let guards = self.subscribers.values().filter(|guard| guard.name == *duty);
        guards.map(|guard| guard.status.passes).max().unwrap_or(0)
    }

    pub(super) fn certificates(&self) -> impl Iterator<Item = (&Text, Validity)> {
        self.subscribers.values().filter_map(|guard| Some((&guard.name, guard.status.certificate?)))
    }

    fn record(&mut self, client: RequestId, reported: LockState, cx: &mut Cx<'_>) {
        let before = self.states.get(&client.conn).map_or(Ability::Able, |(_, reported)| reported.state);
        let name = escape::line(&reported.name).into_owned();
        if before != reported.state {
            let why = escape::line(&reported.why);
            let (level, text) = match reported.state {
                Ability::Able => (Level::Info, format!("this host can run {name} again")),
                Ability::Unable => (Level::Warn, format!("this host cannot run {name}: {why}")),
                Ability::Idle => {
                    (Level::Warn, format!("this host holds {name}, but is running nothing: {why}"))
                }
                Ability::Stuck => {
                    (Level::Err, format!("this host cannot stop {name}, so it keeps the lease: {why}"))
                }
            };
            cx.log(level, "agent", &text);
        }
        self.states.insert(client.conn, (client, reported));
    }

    pub(super) fn forget(&mut self, conn: Conn) {
        self.states.remove(&conn);
        self.subscribers.remove(&conn);
    }

    /// The last report of each guard.
    pub(super) fn states(&self) -> impl Iterator<Item = &LockState> {
        self.states.values().map(|(_, state)| state)
    }

    /// The worst that a guard of this lease has told, and whether it keeps the lease because of that.
    pub(super) fn blocker(&self, name: &Text) -> Option<(&[u8], bool)> {
        let all =
            self.states.values().map(|(_, reported)| reported).filter(|reported| reported.name == *name);
        let worst =
            all.max_by_key(|reported| reported.state).filter(|reported| reported.state != Ability::Able)?;
        Some((&worst.why, worst.state != Ability::Unable))
    }

    /// Names of the leases under which something runs that its guard cannot end.
    pub(super) fn stuck(&self) -> impl Iterator<Item = &Text> {
        self.states
            .values()
            .filter(|(_, reported)| reported.state == Ability::Stuck)
            .map(|(_, reported)| &reported.name)
    }

    /// Names of the leases whose guards run nothing because a command has ended at once.
    pub(super) fn idle(&self) -> impl Iterator<Item = &Text> {
        self.states
            .values()
            .filter(|(_, reported)| reported.state == Ability::Idle)
            .map(|(_, reported)| &reported.name)
    }
}

impl Duties {
    /// Takes note of what a guard says of itself.
    pub(super) fn on_state(&mut self, client: RequestId, reported: LockState, cx: &mut Cx<'_>) {
        // The outcome of a lock's command comes as a reason for no change of state.
        if reported.duty == 0 && reported.state == Ability::Able && !reported.why.is_empty() {
            let [name, outcome] = [&reported.name, &reported.why].map(|text| escape::line(text));
            return cx.log(Level::Info, "agent", &format!("the command of lock {name} {outcome}"));
        }
        if reported.duty != 0 {
            self.supervisor.on_guard_request(
                client,
                (&reported.name, self.guards.fingerprint(client.conn, reported.duty)),
                cx,
            );
        }
        self.guards.record(client, reported, cx);
    }

    /// Passes on to the guards of this lease that an operator has confirmed its end. It fails if no guard waits for that.
    pub(super) fn confirm_ended(&self, operator: RequestId, name: &Text, cx: &mut Cx<'_>) {
        let is_meant = |(_, reported): &&(RequestId, LockState)| {
            reported.name == *name && matches!(reported.state, Ability::Idle | Ability::Stuck)
        };
        let guards: Vec<RequestId> =
            self.guards.states.values().filter(is_meant).map(|(client, _)| *client).collect();
        let shown = escape::line(name);
        if guards.is_empty() {
            let why = format!("'{shown}' is not stuck on this host, so there is nothing to confirm");
            return cx.respond(operator, Response::Done(Err(why)));
        }
        cx.log(Level::Warn, "agent", &format!("an operator confirmed that {shown} has stopped on this host"));
        cx.respond(operator, Response::Done(Ok(())));
        for client in guards {
            cx.respond(client, Response::Lease(LeaseRecord::Ended));
        }
    }
}

//! The decisions of one leader, from what it hears. `cargo xtask sim store` checks where they lead.

use std::collections::{BTreeMap, BTreeSet};

use super::*;
use crate::tests::{list, seat};
use villein_core::store::{HostDetails, Progress, Refusal, Request};

/// The leader `a`, whose replica IDs are the letters of their hosts.
struct Leader {
    reconfiguration: Reconfiguration,
    list: VoterList,
    hosts: Hosts,
    maintenance: BTreeSet<Text>,
    now: Instant,
    log_version: LogVersion,
    outputs: Vec<ToAgent>,
}

fn id(host: &str) -> ReplicaId {
    host.as_bytes()[0].into()
}

fn voter(host: &str) -> Seat {
    Seat { id: id(host), ..seat(host) }
}

impl Leader {
    /// All hosts have answered their first poll, and the voters a heartbeat.
    fn new(voters: &[&str], others: &[&str]) -> Leader {
        let seats = voters.iter().map(|host| voter(host)).collect();
        let host = |name: &&str| Host {
            name: (*name).into(),
            addr: seat(name).addr,
            zone: Text::default(),
            is_alive: true,
        };
        let mut leader = Leader {
            reconfiguration: Reconfiguration::new(1),
            list: VoterList { seats, phase: Phase::Stable, leader: id("a"), pins: Vec::new(), ..list() },
            hosts: voters.iter().chain(others).map(host).map(|host| (host.name.clone(), host)).collect(),
            maintenance: BTreeSet::new(),
            now: Instant::ORIGIN,
            log_version: LogVersion::FIRST,
            outputs: Vec::new(),
        };
        leader.step();
        for host in voters.iter().chain(others) {
            let report =
                HostReport { id: voters.contains(host).then(|| id(host)), ..leader.healthy_report(host) };
            leader.report(host, report);
        }
        leader.pass(Duration::ZERO, voters);
        leader
    }

    fn healthy_report(&self, host: &str) -> HostReport {
        HostReport {
            id: Some(id(host)),
            stored: Some(self.list.version),
            is_eligible: true,
            details: HostDetails { supports: LogVersion::LATEST, ..HostDetails::default() },
            ..HostReport::default()
        }
    }

    fn run<T>(&mut self, work: impl FnOnce(&mut Reconfiguration, &mut View<'_>) -> T) -> T {
        let mut view = View {
            now: self.now,
            own: id("a"),
            list: &self.list,
            hosts: &self.hosts,
            maintenance: &self.maintenance,
            matched: self.list.seats.iter().map(|seat| (seat.id, self.list.version.index)).collect(),
            copied_at: BTreeMap::new(),
            is_settled: true,
            log_version: self.log_version,
            outputs: Vec::new(),
        };
        self.reconfiguration.follow(&view);
        let result = work(&mut self.reconfiguration, &mut view);
        self.outputs = view.outputs;
        result
    }

    /// Returns the list that the leader proposes.
    fn step(&mut self) -> Option<VoterList> {
        match self.run(Reconfiguration::step)? {
            Decision::Propose(list) => Some(list),
            Decision::Transfer(id) => panic!("the leader transfers to {id}"),
        }
    }

    fn report(&mut self, host: &str, report: HostReport) {
        self.run(|reconfiguration, view| reconfiguration.on_report(&host.into(), report, view));
    }

    /// Lets time pass, after which these replicas answer.
    fn pass(&mut self, time: Duration, answering: &[&str]) {
        self.now = self.now + time;
        for host in answering {
            self.reconfiguration.on_answer(id(host), self.now);
        }
    }

    /// The poll that the last step has sent to a host.
    fn poll_of(&self, host: &str) -> Option<Poll> {
        self.outputs.iter().find_map(|output| match output {
            ToAgent::Poll { to, poll } if **to == *host.as_bytes() => Some(*poll),
            _ => None,
        })
    }

    /// Returns `None` if the request is proposed, or has no answer yet.
    fn ask(&mut self, request: Request) -> Option<Result<Progress, Refusal>> {
        self.run(|reconfiguration, view| {
            reconfiguration.on_request("a".into(), 1, view.list.version, request, view)
        });
        self.outputs.iter().find_map(|output| match output {
            ToAgent::Response { result, .. } => Some(result.clone()),
            _ => None,
        })
    }
}

#[test]
fn single_voter_with_two_spare_hosts_invites_both() {
    let mut leader = Leader::new(&["a"], &["b", "c"]);
    leader.pass(URGENT, &[]);
    leader.step();
    assert_eq!(["b", "c"].map(|host| leader.poll_of(host)), [Some(Poll { invites: true, keeps: false }); 2]);
}

#[test]
fn resigning_voter_is_kept_only_without_a_successor() {
    for (spare_hosts, keeps) in [(&[][..], true), (&["d"][..], false)] {
        let mut leader = Leader::new(&["a", "b", "c"], spare_hosts);
        leader.report("c", HostReport { is_eligible: false, ..leader.healthy_report("c") });
        leader.step();
        for host in spare_hosts {
            leader.report(host, HostReport { id: None, ..leader.healthy_report(host) });
        }
        leader.pass(IDLE, &["b", "c"]);
        leader.step();
        assert_eq!(leader.poll_of("c"), Some(Poll { invites: false, keeps }), "{spare_hosts:?}");
    }
}

#[test]
fn two_resigning_voters_both_wait_for_their_one_successor() {
    let mut leader = Leader::new(&["a", "b", "c"], &["d"]);
    for host in ["b", "c"] {
        leader.report(host, HostReport { is_eligible: false, ..leader.healthy_report(host) });
    }
    leader.step();
    leader.report("d", HostReport { id: None, ..leader.healthy_report("d") });
    leader.pass(IDLE, &["b", "c"]);
    leader.step();
    assert_eq!(["b", "c"].map(|host| leader.poll_of(host)), [Some(Poll { invites: false, keeps: false }); 2]);
}

#[test]
fn voters_are_polled_sooner_during_a_change() {
    for (spare_hosts, is_polled) in [(&[][..], false), (&["b", "c"][..], true)] {
        let mut leader = Leader::new(&["a"], spare_hosts);
        leader.step();
        leader.pass(URGENT, &[]);
        leader.step();
        assert_eq!(leader.poll_of("a").is_some(), is_polled, "{spare_hosts:?}");
    }
}

#[test]
fn silent_voter_is_evicted_early_only_if_its_host_has_another_replica() {
    for (replica, is_evicted) in [(id("c"), false), (id("x"), true)] {
        let mut leader = Leader::new(&["a", "b", "c"], &[]);
        leader.report("c", HostReport { id: Some(replica), ..leader.healthy_report("c") });
        leader.pass(SILENT, &["b"]);
        assert_eq!(leader.step().is_some_and(|list| list.seats[2].is_evicted), is_evicted);
    }
}

#[test]
fn description_names_only_the_silent_replicas() {
    let mut leader = Leader::new(&["a", "b", "c"], &[]);
    leader.pass(DOWN, &["b"]);
    let progress = leader.ask(Request::Describe).expect("it is answered").expect("it is never refused");
    assert_eq!(progress.silent, [(id("c"), DOWN)]);
}

#[test]
fn voter_that_has_returned_is_up_only_once_it_reports_its_replica() {
    let mut leader = Leader::new(&["a", "b", "c"], &[]);
    let silent = |leader: &mut Leader| {
        leader.ask(Request::Describe).and_then(Result::ok).map(|progress| progress.silent.len())
    };
    leader.reconfiguration.on_return(&"c".into());
    leader.step();
    assert_eq!(silent(&mut leader), Some(1));
    for (replica, expected) in [(None, 1), (Some(id("c")), 0)] {
        leader.report("c", HostReport { id: replica, ..leader.healthy_report("c") });
        assert_eq!(silent(&mut leader), Some(expected));
    }
}

#[test]
fn pin_of_a_voter_is_refused_once_it_is_silent() {
    let mut leader = Leader::new(&["a", "b", "c"], &[]);
    let pin = || Request::Pin(vec!["c".into()]);
    leader.pass(DOWN, &["b"]);
    assert_eq!(leader.ask(pin()), None);
    leader.pass(SILENT.saturating_sub(DOWN), &["b"]);
    assert_eq!(leader.ask(pin()), Some(Err(Refusal::Unreachable(vec!["c".into()]))));
}

#[test]
fn voters_shrink_only_to_hosts_that_grant_leases() {
    for is_ready in [false, true] {
        let mut leader = Leader::new(&["a", "b", "c"], &[]);
        for host in ["a", "b", "c"] {
            let mut report = leader.healthy_report(host);
            report.lease_status.is_ready = is_ready || host != "a";
            leader.report(host, report);
        }
        leader.list.pins = vec!["a".into()];
        assert_eq!(leader.step().is_some(), is_ready);
    }
}

#[test]
fn upgrade_needs_every_replica_to_answer_and_support_it() {
    let supported =
        |leader: &mut Leader| leader.run(|reconfiguration, view| reconfiguration.supported_version(view));
    let mut leader = Leader::new(&["a", "b", "c", "d"], &[]);
    leader.list.seats[3] = Seat { votes: false, role: Role::Learner, ..voter("d") };
    assert_eq!(supported(&mut leader), Some(LogVersion::LATEST));

    leader.report("d", HostReport { details: HostDetails::default(), ..leader.healthy_report("d") });
    assert_eq!(supported(&mut leader), Some(LogVersion::FIRST), "a learner runs release 0.5");

    leader.report("d", leader.healthy_report("d"));
    leader.pass(DOWN, &["b", "d"]);
    assert_eq!(supported(&mut leader), None, "a heartbeat may have been lost");
    leader.pass(SILENT, &["b", "d"]);
    assert_eq!(
        supported(&mut leader),
        Some(LogVersion::FIRST),
        "a voter that is down may have been rolled back"
    );
}

#[test]
fn host_that_cannot_read_the_log_is_neither_invited_nor_pinned() {
    for (log_version, is_chosen) in [(LogVersion::FIRST, true), (LogVersion::LONG_KEYS, false)] {
        let mut leader = Leader { log_version, ..Leader::new(&["a"], &["b", "c"]) };
        leader.report(
            "c",
            HostReport { id: None, details: HostDetails::default(), ..leader.healthy_report("c") },
        );
        leader.pass(URGENT, &[]);
        leader.step();
        assert_eq!(leader.poll_of("c").is_some_and(|poll| poll.invites), is_chosen);
        let refusal = (!is_chosen).then_some(Err(Refusal::Ineligible("c".into())));
        assert_eq!(leader.ask(Request::Pin(vec!["c".into()])), refusal);
    }
}

/// The joint list from `a`, `b` and `c` to `a`, `b` and `d`.
fn joint() -> Leader {
    let mut leader = Leader::new(&["a", "b", "c", "d"], &[]);
    leader.list.phase = Phase::Joint;
    leader.list.seats[2] = Seat { votes: false, role: Role::Learner, ..voter("c") };
    for seat in &mut leader.list.seats[..3] {
        seat.is_outgoing = true;
    }
    leader
}

fn confirm(leader: &mut Leader, host: &str, grants_end_in: Duration, ballot: u64) {
    let mut report = HostReport { confirms: Some(leader.list.fingerprint()), ..leader.healthy_report(host) };
    report.lease_status.earlier = grants_end_in;
    report.lease_status.ballot = ballot;
    leader.report(host, report);
}

#[test]
fn joint_list_ends_after_the_grants_of_a_quorum_of_old_voters() {
    let mut leader = joint();
    confirm(&mut leader, "a", Duration::ZERO, 50);
    confirm(&mut leader, "d", Duration::ZERO, 90);
    assert_eq!(leader.step(), None, "a new voter confirms nothing");

    confirm(&mut leader, "c", Duration::from_secs(4), 70);
    leader.pass(Duration::from_millis(4999), &["b", "c", "d"]);
    assert_eq!(leader.step(), None, "the clocks may differ by a quarter");

    leader.pass(Duration::from_millis(1), &[]);
    let list = leader.step().expect("the change ends");
    let voters: Vec<_> = list.lease_voters().map(|seat| seat.id).collect();
    assert_eq!((list.phase, list.floor, voters), (Phase::Stable, 70, ["a", "b", "d"].map(id).into()));
}

/// No correct leader changes the old voters within a generation, but a new one inherits whatever its log has.
#[test]
fn confirmation_of_a_host_that_is_no_longer_an_old_voter_does_not_count() {
    let mut leader = joint();
    confirm(&mut leader, "a", Duration::ZERO, 0);
    confirm(&mut leader, "c", Duration::ZERO, 0);
    leader.list.seats[2].is_outgoing = false;
    assert_eq!(leader.step(), None);
}

#[test]
fn leaders_agree_whether_or_not_they_know_a_dead_voter() {
    let zones = [("a", "1"), ("b", "2"), ("c", "2"), ("d", "1")];
    let seats = zones.map(|(name, _)| Seat { votes: name != "d", ..seat(name) });
    let list = VoterList { seats: seats.to_vec(), pins: Vec::new(), ..list() };
    let host = |&(name, zone): &(&str, &str)| {
        (
            name.into(),
            Host { name: name.into(), addr: seats[0].addr, zone: zone.into(), is_alive: name != "a" },
        )
    };
    for known in [&zones[..], &zones[1..]] {
        let view = View {
            now: Instant::ORIGIN,
            own: 9,
            list: &list,
            hosts: &known.iter().map(host).collect(),
            maintenance: &BTreeSet::new(),
            matched: BTreeMap::new(),
            copied_at: BTreeMap::new(),
            is_settled: true,
            log_version: LogVersion::FIRST,
            outputs: Vec::new(),
        };
        let chosen = select(&list, Reconfiguration::default().candidates(&view));
        assert_eq!(chosen.iter().map(|one| one.name.to_string()).collect::<String>(), "abc");
    }
}

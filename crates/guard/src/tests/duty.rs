//! What only the guard of a duty does. The lease simulator covers addresses under faults.

use super::{LONG, held};
use crate::*;
use villein_config::guard::GuardSpec;
use villein_config::guard::protocol::{CheckMethod, DutySpec, GuardOrder, GuardSettings, GuardStatus};
use villein_model::floating::*;

/// A guard whose kernel and agent answer at once.
struct Host {
    guard: GuardMachine,
    now: Nanos,
    network: NetworkState,
    refuses_routes: bool,
    /// End of the lifetime of the last address that was set.
    expires: Nanos,
    /// Exit statuses of `check` and `leader_check`.
    checks: [u8; 2],
    status: GuardStatus,
    blocker: String,
    /// Priority and preemption of the open request.
    bid: Option<(i32, bool)>,
    releases: u32,
    /// Whether another host replies to probes.
    is_answered: bool,
}

fn settings() -> GuardSettings {
    let check = Some(CheckMethod::Command(vec![0]));
    GuardSettings { priority: 5, check, every: SECOND, timeout: SECOND, ..GuardSettings::default() }
}

fn permanent(link: u32, text: &str) -> KernelAddress {
    KernelAddress::new(link, text.parse::<Address>().expect("it is valid").prefix, u32::MAX, u32::MAX)
}

fn route() -> Route {
    "default via 10.0.0.254 src 10.0.0.100".parse().expect("it is valid")
}

fn group() -> AddressGroup {
    let addresses = ["10.0.0.100/24", "fd00::1/64 dev eth1"].map(|text| text.parse().expect("it is valid"));
    AddressGroup { addresses: addresses.into(), routes: vec![route()] }
}

impl Host {
    fn new(settings: GuardSettings) -> Host {
        let duty = DutySpec { has_no_quorum: false, work: 1, has_no_command: true, group: group(), settings };
        let links = [0, 1].map(|index| Link { index, name: format!("eth{index}"), is_up: true }).into();
        let mut host = Host {
            guard: GuardMachine::new(
                "gateway".into(),
                &GuardSpec { duty: 1, waits: true, ..GuardSpec::default() },
                Some(duty),
            ),
            now: SECOND,
            network: NetworkState {
                links,
                addresses: vec![permanent(0, "10.0.0.1/24")],
                ..NetworkState::default()
            },
            refuses_routes: false,
            expires: 0,
            checks: [0; 2],
            status: GuardStatus::default(),
            blocker: String::new(),
            bid: None,
            releases: 0,
            is_answered: false,
        };
        host.pass(0);
        host
    }

    fn leader(settings: GuardSettings) -> Host {
        let mut host = Host::new(settings);
        host.give(held(7, LONG[0], LONG[1]));
        assert_eq!(host.items(), 3);
        host
    }

    fn give(&mut self, input: impl Into<GuardInput>) {
        let mut next: Vec<GuardInput> = Vec::new();
        for action in self.guard.handle(self.now, input) {
            match action {
                GuardAction::Basic(action) => next.extend(self.perform(action).map(Into::into)),
                GuardAction::Kernel(request) => next.extend(self.ask_kernel(request).map(GuardInput::Kernel)),
                GuardAction::Report(_) => unreachable!("a duty has no runs"),
                GuardAction::Status(status) => self.status = status,
            }
        }
        for input in next {
            self.give(input);
        }
    }

    fn perform(&mut self, action: Action) -> Option<Input> {
        match action {
            Action::Clear => return Some(Input::Cleared(false)),
            Action::Prepare => return Some(Input::Ready),
            Action::Terminate | Action::Kill => return Some(Input::Alone),
            Action::Run(job) => {
                let Some((CheckMethod::Command(line), _)) = self.guard.check() else {
                    panic!("{job:?} runs")
                };
                return Some(Input::Ended(job, self.checks[usize::from(line[0])]));
            }
            Action::GiveBack => {
                assert_eq!(self.items(), 0, "the lease is released too early");
                self.releases += u32::from(self.guard.state().held().is_some());
                self.bid = None;
                return Some(Input::Returned);
            }
            Action::Ask { .. } | Action::Resume => {
                let request = self.guard.lock_request(action == Action::Resume);
                self.bid = Some((request.priority, request.take_back));
            }
            Action::State(_, why) => self.blocker = why,
            _ => {}
        }
        None
    }

    fn ask_kernel(&mut self, request: KernelRequest) -> Option<KernelEvent> {
        let network = &mut self.network;
        match request {
            KernelRequest::Read => return Some(KernelEvent::State(network.clone())),
            KernelRequest::SetAddress { link, address, seconds } => {
                network.addresses.retain(|found| found.prefix != address.prefix);
                network.addresses.push(KernelAddress::new(link, address.prefix, 0, seconds));
                self.expires = self.now + Nanos::from(seconds) * SECOND;
            }
            KernelRequest::RemoveAddress { prefix, .. } => {
                network.addresses.retain(|found| found.prefix != prefix);
            }
            KernelRequest::AddRoute { .. } if self.refuses_routes => {
                return Some(KernelEvent::Failed(request, "no".to_owned()));
            }
            KernelRequest::AddRoute { route, .. } => {
                network.routes.push(KernelRoute { key: route.key, src: route.src, is_floating: true });
            }
            KernelRequest::RemoveRoute(_) => network.routes.retain(|found| !found.is_floating),
            KernelRequest::Solicit { ip, .. } => {
                return self.is_answered.then_some(KernelEvent::Answered(ip));
            }
            KernelRequest::Announce { .. } | KernelRequest::Probe { .. } => {}
        }
        None
    }

    fn pass(&mut self, time: Nanos) {
        let end = self.now + time;
        for _ in 0..10_000 {
            let due = self.guard.state().deadline().filter(|due| *due <= end);
            self.now = self.now.max(due.unwrap_or(end));
            if due.is_none() {
                return;
            }
            self.give(Input::Time);
        }
        panic!("it never rests: {:?}", self.guard);
    }

    fn change(&mut self, change: impl FnOnce(&mut NetworkState)) {
        change(&mut self.network);
        self.give(GuardInput::Kernel(KernelEvent::State(self.network.clone())));
        self.pass(SECOND / 5);
    }

    fn order(&mut self, order: GuardOrder) {
        self.give(GuardInput::Order(order));
        self.pass(0);
    }

    fn check(&mut self, statuses: &[u8]) {
        for status in statuses {
            self.checks[0] = *status;
            self.pass(SECOND);
        }
    }

    /// Number of floating addresses and routes.
    fn items(&self) -> usize {
        let addresses = self.network.addresses.iter().map(|found| found.is_floating);
        addresses.chain(self.network.routes.iter().map(|found| found.is_floating)).filter(|is| *is).count()
    }
}

#[test]
fn lifetime_for_any_lease_time_ends_in_time_and_leaves_slack() {
    for tenth in (10..200).map(|tenths| tenths * SECOND / 100) {
        let ends_in = group().least_ends_in(std::time::Duration::from_nanos(10 * tenth)).as_nanos() as Nanos;
        let mut host = Host::new(GuardSettings::default());
        for _ in 0..3 {
            let (stop, until) = (host.now + 6 * tenth, host.now + 9 * tenth + ends_in);
            // The voters' answers take a moment.
            host.pass(tenth / 10);
            host.give(held(7, stop, until));
            for _ in 1..30 {
                host.pass(tenth / 10);
                assert!(host.expires + 1100 * MILLISECOND <= until, "{tenth}");
                assert!(host.expires >= host.now + 640 * MILLISECOND, "{tenth}: {}", host.expires - host.now);
            }
        }
    }
}

#[test]
fn stalled_holder_resumes_only_under_a_valid_lease() {
    for (stall, resumes) in [(2400 * MILLISECOND, true), (2700 * MILLISECOND, false)] {
        let mut host = Host::new(settings());
        let renew = |host: &mut Host| {
            host.give(held(7, host.now + 1800 * MILLISECOND, host.now + 2700 * MILLISECOND));
        };
        renew(&mut host);
        host.now += stall;
        host.network.addresses.truncate(1);
        host.network.routes.clear();
        host.give(GuardInput::Kernel(KernelEvent::State(host.network.clone())));
        host.give(Input::Time);
        assert_eq!((host.items(), host.releases), (0, u32::from(!resumes)));
        if resumes {
            renew(&mut host);
            host.pass(0);
            assert_eq!(host.items(), 3);
        }
    }
}

#[test]
fn obstacle_ends_the_lease_and_leaves_foreign_items() {
    type Change = fn(&mut NetworkState);
    let cases: [(Change, &str); 5] = [
        (|network| network.links[1].is_up = false, "eth1 is down"),
        (|network| network.links[0].is_up = false, "eth0 is down"),
        (|network| drop((network.links.pop(), network.addresses.pop())), "eth1 does not exist"),
        (|network| network.addresses[1].is_floating = false, "10.0.0.100 is a permanent address"),
        (|network| network.routes[0].is_floating = false, "another route to 0.0.0.0/0 exists"),
    ];
    for (change, why) in cases {
        let mut host = Host::leader(settings());
        let mut expected = host.network.clone();
        change(&mut expected);
        expected.addresses.retain(|found| !found.is_floating);
        expected.routes.retain(|found| !found.is_floating);
        host.change(change);
        host.pass(60 * SECOND);
        assert_eq!((&host.network, host.bid, host.releases), (&expected, None, 1));
        assert!(host.blocker.starts_with(why), "{}", host.blocker);
        assert_eq!(host.status.release_reason, Some(host.blocker));
    }
}

#[test]
fn address_without_dev_needs_one_interface_with_its_subnet() {
    let mut host = Host::new(settings());
    host.change(|network| network.addresses.push(permanent(1, "10.0.0.2/16")));
    assert!(host.bid.is_none() && host.blocker.starts_with("several interfaces"));
    host.change(|network| network.addresses.clear());
    assert!(host.bid.is_none() && host.blocker.starts_with("no interface"));
    host.change(|network| network.addresses.push(permanent(1, "10.0.0.2/16")));
    host.give(held(7, LONG[0], LONG[1]));
    host.change(|network| network.addresses.retain(|found| found.is_floating));
    assert_eq!((host.items(), host.network.addresses[0].link), (3, 1));
}

#[test]
fn removed_route_is_restored_or_ends_the_lease() {
    let mut host = Host::leader(settings());
    host.change(|network| network.routes.clear());
    assert_eq!((host.items(), host.releases), (3, 0));
    host.refuses_routes = true;
    host.change(|network| network.routes.clear());
    host.pass(2 * SECOND);
    assert_eq!(
        (host.items(), host.releases, &*host.blocker),
        (0, 1, "it cannot add the route to 0.0.0.0/0: no")
    );
}

#[test]
fn conflict_is_reported_and_stops_nothing() {
    let (mut host, ip) = (Host::leader(settings()), [10, 0, 0, 100].into());
    host.give(GuardInput::Kernel(KernelEvent::Claimed(ip, [2; 6])));
    host.pass(10 * SECOND);
    assert_eq!(host.status.conflicts, [(ip, [2; 6])]);
    host.pass(2 * SECOND);
    assert_eq!((host.status.conflicts.len(), host.items(), host.releases), (0, 3, 0));
}

#[test]
fn claim_of_an_address_that_is_not_held_is_no_conflict() {
    for (mut host, ip) in
        [(Host::new(settings()), [10, 0, 0, 100]), (Host::leader(settings()), [10, 0, 0, 7])]
    {
        host.give(GuardInput::Kernel(KernelEvent::Claimed(ip.into(), [2; 6])));
        assert_eq!(host.status.conflicts, [], "{ip:?}");
    }
}

#[test]
fn check_verdict_needs_consecutive_results() {
    let mut host = Host::leader(GuardSettings { failures: 2, successes: 3, ..settings() });
    host.check(&[1, 0, 1, 0, 1]);
    assert_eq!(host.releases, 0);
    host.check(&[1, 0, 0, 1, 0, 0]);
    assert_eq!(
        (host.releases, host.bid, host.status.release_reason.as_deref()),
        (1, None, Some("its check failed"))
    );
    host.check(&[0]);
    assert_eq!(host.bid, Some((5, false)));
}

#[test]
fn preference_check_lets_a_standby_preempt_only_a_failing_leader() {
    let settings = GuardSettings { may_fail: true, ..settings() };
    let (mut leader, mut standby) =
        (Host::leader(settings.clone()), Host::new(GuardSettings { priority: 9, ..settings }));
    for (statuses, moves) in [([0, 0], false), ([1, 0], true), ([1, 1], false), ([0, 1], false)] {
        leader.check(&statuses[..1]);
        standby.check(&statuses[1..]);
        let ((defence, _), (priority, preempts)) = leader.bid.zip(standby.bid).expect("both stay eligible");
        assert_eq!((preempts && priority > defence, leader.releases), (moves, 0), "{statuses:?}");
    }
}

#[test]
fn leader_check_applies_only_to_the_leader() {
    let mut host =
        Host::new(GuardSettings { leader_check: Some(CheckMethod::Command(vec![1])), ..settings() });
    host.checks[1] = 3;
    host.pass(10 * SECOND);
    assert_eq!((host.bid, &*host.blocker), (Some((5, false)), ""));
    host.give(held(7, LONG[0], LONG[1]));
    host.pass(SECOND);
    assert_eq!((host.releases, host.status.release_reason.as_deref()), (1, Some("its leader check failed")));
}

#[test]
fn take_back_waits_for_uninterrupted_health() {
    let mut host =
        Host::new(GuardSettings { take_back: true, take_back_after: Some(4 * SECOND), ..settings() });
    host.check(&[0, 0, 0, 1, 0, 0, 0, 0]);
    assert_eq!(host.bid, Some((5, false)));
    host.check(&[0]);
    assert_eq!(host.bid, Some((5, true)));
}

#[test]
fn new_settings_apply_under_the_same_lease() {
    let mut host = Host::leader(GuardSettings::default());
    host.checks[0] = 1;
    host.order(GuardOrder::Configure(GuardSettings { failures: 2, ..settings() }.into()));
    assert_eq!((host.bid, host.releases), (Some((5, false)), 0));
    host.check(&[1]);
    assert_eq!(host.releases, 1);
}

#[test]
fn claim_expires_unless_it_wins_and_then_lasts_for_that_lease() {
    let mut host = Host::new(settings());
    host.order(GuardOrder::Claim);
    assert_eq!(host.bid, Some((i32::MAX, true)));
    host.pass(61 * SECOND);
    assert_eq!(host.bid, Some((5, false)));
    host.order(GuardOrder::Claim);
    host.give(held(7, LONG[0], LONG[1]));
    host.pass(600 * SECOND);
    assert_eq!(host.bid, Some((i32::MAX - 1, true)));
    host.give(Input::Lease(LeaseRecord::End("preempted".into())));
    host.pass(0);
    assert_eq!((host.bid, host.status.is_claimed), (Some((5, false)), false));
}

#[test]
fn address_that_has_answered_is_unreachable_after_three_probes() {
    let mut host = Host::new(settings());
    host.order(GuardOrder::Observe(true));
    host.pass(60 * SECOND);
    assert!(host.status.unreachable.is_empty(), "it has never answered");

    host.is_answered = true;
    host.pass(2 * SECOND);
    host.is_answered = false;
    host.pass(7 * SECOND);
    assert!(host.status.unreachable.is_empty());

    // A leader that receives nothing still announces.
    host.give(GuardInput::Kernel(KernelEvent::Claimed([10, 0, 0, 100].into(), [2; 6])));
    host.pass(SECOND);
    assert_eq!((host.status.unreachable.len(), host.bid), (2, Some((5, false))));

    host.order(GuardOrder::Observe(false));
    host.pass(60 * SECOND);
    assert!(host.status.unreachable.is_empty(), "no leader claims it");
}

#[test]
fn failed_host_that_waits_becomes_a_standby_but_does_not_preempt() {
    let leader_check = Some(CheckMethod::Command(vec![1]));
    let mut host = Host::leader(GuardSettings { leader_check, take_back: true, ..settings() });
    host.checks[1] = 1;
    host.pass(30 * SECOND);
    assert_eq!(host.blocker, "its leader check failed");
    host.pass(5 * SECOND);
    assert_eq!((&*host.blocker, host.bid), ("", Some((5, false))));
}

/// Lets a host with a failing `leader_check` get the lease, and give it up again.
fn fail_as_leader(host: &mut Host) {
    let releases = host.releases;
    host.checks[1] = 1;
    host.give(held(u64::from(releases) + 7, LONG[0], LONG[1]));
    host.pass(SECOND);
    assert_eq!(host.releases, releases + 1);
}

fn preferring() -> GuardSettings {
    let leader_check = Some(CheckMethod::Command(vec![1]));
    GuardSettings { leader_check, may_fail: true, take_back: true, ..settings() }
}

#[test]
fn failed_standby_retries_later_and_only_against_a_degraded_leader() {
    let mut degraded = Host::leader(GuardSettings { priority: 9, ..preferring() });
    degraded.check(&[1]);
    let healthy = Host::leader(GuardSettings { priority: 0, ..preferring() });
    let preempts = |host: &Host, leader: &Host| {
        let ((priority, preempts), (defence, _)) = host.bid.zip(leader.bid).expect("both are eligible");
        preempts && priority > defence
    };

    let mut host = Host::new(preferring());
    assert!(preempts(&host, &healthy), "it takes the duty back until it fails");
    for delay in [10, 11, 22, 44, 88, 176, 300, 300] {
        fail_as_leader(&mut host);
        host.pass((delay - 1) * SECOND);
        assert!(!preempts(&host, &degraded), "{delay}");
        assert!(host.blocker.starts_with("its leader check failed; it waits "), "{}", host.blocker);
        assert_eq!(host.status.only_awaits_retry, delay > 40, "{delay}");

        host.pass(SECOND);
        assert!(preempts(&host, &degraded) && !preempts(&host, &healthy), "{delay}");
        assert_eq!(host.blocker, if delay > 40 { "" } else { "its leader check failed" }, "{delay}");
    }
}

#[test]
fn failed_move_is_not_repeated_and_leaves_a_standby() {
    let mut host = Host::new(preferring());
    host.order(GuardOrder::Claim);
    fail_as_leader(&mut host);
    host.pass(32 * SECOND);
    assert_eq!((&*host.blocker, host.bid), ("", Some((5 - (1 << 29), true))));
}

#[test]
fn reload_ends_the_delay_before_a_retry() {
    let mut host = Host::new(preferring());
    fail_as_leader(&mut host);
    host.pass(2 * SECOND);
    host.order(GuardOrder::Reloaded);
    assert_eq!((&*host.blocker, host.bid), ("", Some((5 - (1 << 29), true))));
}

#[test]
fn refused_request_does_not_suspend_take_back() {
    let mut host = Host::new(GuardSettings { take_back: true, ..settings() });
    host.bid = None;
    host.give(Input::Lease(LeaseRecord::Refused("too many leases".into())));
    host.pass(2 * SECOND);
    assert_eq!((&*host.blocker, host.bid), ("too many leases", Some((5, true))));
}

//! The duties feature of the host `n`, beside the leases of a member `old` that announces a given protocol.

use crate::cx::effect::{Effect, ReplyTo};
use crate::cx::testing::{CLIENT, TestCx};
use crate::features::duties::{Duties, Input, LEASE_MARK, LeaseState, LockRequest};
use villein_config::Settings;
use villein_core::command::{Command, Reply};
use villein_core::lease::{self, Event, Leases, Past, Terms, Want};
use villein_core::member::Versions;
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};
use villein_model::peer::PeerMessage;
use villein_rpc::request::Lock;

/// The protocols of release 0.4, and of all releases since 0.5.
const OUTDATED: u8 = 9;
const AGENT: u8 = 10;

const STEP: Duration = Duration::from_millis(50);

struct Pair {
    duties: Duties,
    test: TestCx,
    old: Leases,
    /// The end of the lease that `old` has got last.
    old_until: Instant,
}

impl Pair {
    /// Each host has its own static list of voters.
    fn new(protocol: u8, own_voters: &[&str], old_voters: &[&str]) -> Pair {
        let names = |voters: &[&str]| voters.iter().map(|name| Text::from(*name)).collect();
        let mut settings = Settings::of_json("{}");
        settings.lease_voters = names(own_voters);
        let terms = Terms::new("old".into(), names(old_voters), settings.lease_time).expect("it is valid");

        let mut pair = Pair {
            duties: Duties::new([1; 32]),
            test: TestCx::new(settings),
            old: Leases::new(terms, [2; 32], Past::default(), Instant::ORIGIN),
            old_until: Instant::ORIGIN,
        };
        pair.test.add_member("old", Versions([1, protocol, 2, 2, 5, 5]));
        for input in [Input::ProcessStarted, Input::Boottime(Duration::ZERO), Input::Start] {
            pair.give(input);
        }
        pair
    }

    fn give(&mut self, input: Input<'_>) {
        self.duties.handle(input, &mut self.test.cx());
        while let Some(effect) = self.test.effects.pop_front() {
            match effect {
                Effect::Command(_, Command::Tell { body, .. }) => {
                    let message = body.strip_prefix(&LEASE_MARK[..]).and_then(PeerMessage::decode);
                    if let Some(PeerMessage::Lease { from, message }) = message {
                        self.give_old(lease::Input::Message { from, bytes: message });
                    }
                }
                Effect::Command(ReplyTo::Farewell(id), Command::Seal { body }) => {
                    self.give(Input::Sealed(id, &Reply::Sealed(body)));
                }
                _ => {}
            }
        }
    }

    fn give_old(&mut self, input: lease::Input<'_>) {
        let mut actions = Vec::new();
        self.old.handle(self.test.clock.now, input, &mut actions);
        for action in actions {
            match action {
                lease::Action::Send { to, .. } if to != "n" => {}
                lease::Action::Send { bytes, .. } | lease::Action::Spread(bytes) => {
                    let datagram = PeerMessage::Lease { from: b"old", message: &bytes }.encode();
                    self.give(Input::Datagram(([127, 0, 0, 2], 7946).into(), &datagram));
                }
                lease::Action::Save(bound) => self.give_old(lease::Input::Saved(bound)),
                lease::Action::SaveTime(time) => self.give_old(lease::Input::SavedTime(time)),
                lease::Action::Event(_, Event::Held { until, .. }) => self.old_until = until,
                lease::Action::Event(..) => {}
            }
        }
    }

    fn lock(&mut self) {
        let lock = Lock { name: "job".into(), at_most: 1, wait: true, ..Lock::default() };
        self.give(Input::Lock(LockRequest { id: CLIENT, lock, may_hold_duty: true }));
    }

    fn lock_on_old(&mut self) {
        let want = Want {
            name: "job".into(),
            at_most: 1,
            priority: 0,
            takes_back: false,
            waits: true,
            ends_in: Duration::ZERO,
        };
        self.give_old(lease::Input::Want { id: 1, want });
    }

    fn holders(&self) -> Vec<&'static str> {
        let holds = matches!(self.duties.report().leases().get(&b"job"[..]), Some(LeaseState::Held(_)));
        let old_holds = self.test.clock.now < self.old_until;
        [holds.then_some("n"), old_holds.then_some("old")].into_iter().flatten().collect()
    }

    /// Lets half a minute pass, in which the lease never has two holders. Returns those at its end.
    fn settle(&mut self) -> Vec<&'static str> {
        for _ in 0..600 {
            self.test.advance(STEP);
            self.give(Input::Tick);
            self.give_old(lease::Input::Tick);
            assert!(self.holders().len() <= 1, "two holders at {:?}", self.test.clock.now);
        }
        self.holders()
    }
}

#[test]
fn outdated_voter_counts_in_the_size_of_the_list_but_does_not_vote() {
    for (protocol, holders) in [(OUTDATED, &[][..]), (AGENT, &["n"])] {
        let voters = ["n", "old", "down"];
        let mut pair = Pair::new(protocol, &voters, &voters);
        pair.lock();
        assert_eq!(pair.settle(), holders, "{protocol}");
    }
}

#[test]
fn outdated_member_gets_no_lease_and_keeps_none_from_others() {
    for (protocol, first, then) in [(OUTDATED, &[][..], ["n"]), (AGENT, &["old"], ["old"])] {
        let mut pair = Pair::new(protocol, &["n"], &["n"]);
        pair.lock_on_old();
        assert_eq!(pair.settle(), first, "{protocol}");

        pair.lock();
        assert_eq!(pair.settle(), then, "{protocol}");
    }
}

#[test]
fn lease_under_the_list_of_an_outdated_voter_blocks_this_one() {
    let mut pair = Pair::new(OUTDATED, &["n"], &["old"]);
    pair.lock_on_old();
    assert_eq!(pair.settle(), ["old"]);

    pair.lock();
    assert_eq!(pair.settle(), ["old"]);
}

#[test]
fn lease_under_this_list_blocks_an_outdated_voter_with_another_one() {
    let mut pair = Pair::new(OUTDATED, &["n"], &["old"]);
    pair.lock();
    assert_eq!(pair.settle(), ["n"]);

    pair.lock_on_old();
    assert_eq!(pair.settle(), ["n"]);
}

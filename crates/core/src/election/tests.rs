use super::*;
use proptest::prelude::*;
use std::collections::VecDeque;

const STEP: Duration = Duration::from_millis(10);
const NAMES: [&str; 2] = ["a", "b"];
const PREFERRED: Bid = Bid { priority: 9, preempts: true, ends_in: Duration::ZERO };

/// Two hosts with a lease time of 3 s, whose packets take one step. Their work stops only when the test says so.
struct Pair {
    now: Instant,
    hosts: [Election; 2],
    is_deaf: [bool; 2],
    packets: VecDeque<(usize, Advert)>,
    actions: [Vec<Action>; 2],
}

impl Pair {
    fn new(is_deaf: [bool; 2]) -> Pair {
        let now = Instant::ORIGIN;
        let hosts =
            [0, 1].map(|at| Election::new(NAMES[at].into(), Duration::from_secs(3), [at as u8; 32], now));
        let mut pair = Pair { now, hosts, is_deaf, packets: VecDeque::new(), actions: Default::default() };
        (0..2).for_each(|at| pair.give(at, Input::Hosts(&NAMES.map(Text::from))));
        pair
    }

    /// Both are standbys at the same moment, and have had time to elect.
    fn booted(is_deaf: [bool; 2]) -> Pair {
        let mut pair = Pair::new(is_deaf);
        (0..2).for_each(|at| pair.give(at, Input::Want(Bid::default())));
        pair.pass(7000);
        pair
    }

    fn give(&mut self, at: usize, input: Input<'_>) {
        let mut out = Vec::new();
        self.hosts[at].handle(self.now, input, &mut out);
        assert!(self.hosts[at].deadline() > self.now);
        for action in out {
            match action {
                Action::Send(to, advert) if to == *NAMES[1 - at] => self.packets.push_back((1 - at, advert)),
                action => self.actions[at].push(action),
            }
        }
    }

    fn pass(&mut self, millis: u64) {
        let end = self.now + Duration::from_millis(millis);
        while self.now < end {
            self.now = self.now + STEP;
            for (to, advert) in std::mem::take(&mut self.packets) {
                if !self.is_deaf[to] {
                    self.give(to, Input::Advert(NAMES[1 - to].as_bytes(), advert));
                }
            }
            for at in 0..2 {
                if self.hosts[at].deadline() <= self.now {
                    self.give(at, Input::Tick);
                }
            }
        }
    }

    /// Both hosts stand still and lose their packets. Then the guard of this one gives up its lease, and asks again.
    fn stall(&mut self, leader: usize, millis: u64) {
        self.packets.clear();
        self.now = self.now + Duration::from_millis(millis);
        self.give(leader, Input::Release);
        self.give(leader, Input::Want(Bid::default()));
    }

    /// Asserts that the first host, which has just become a standby, claims nothing for a whole lease time.
    #[track_caller]
    fn assert_listens_in_full(&mut self) {
        self.pass(2990);
        assert!(matches!(self.hosts[0].state, State::Standby { claim: None, .. }), "{:?}", self.hosts[0]);
        self.pass(100);
        assert!(self.leaders()[0]);
    }

    fn leaders(&self) -> [bool; 2] {
        self.hosts.each_ref().map(|host| matches!(host.state, State::Leader { stop: None, .. }))
    }
}

#[test]
fn lone_host_listens_from_its_first_bid() {
    let mut pair = Pair::new([true; 2]);
    pair.pass(9000);
    pair.give(0, Input::Want(Bid::default()));
    pair.pass(2990);
    assert_eq!(pair.actions[0], [Action::Dial]);
    pair.pass(10);
    assert_eq!(pair.leaders(), [true, false]);
}

#[test]
fn standby_waits_for_the_lease_time_of_the_leader() {
    let mut pair = Pair::booted([false; 2]);
    pair.hosts[0].lease_time = Duration::from_secs(8);
    pair.pass(1000);
    pair.is_deaf = [true; 2];
    pair.pass(7400);
    assert_eq!(pair.leaders(), [true, false]);
    pair.pass(600);
    assert_eq!(pair.leaders(), [true, true]);
}

#[test]
fn standby_outwaits_a_lease_whose_stop_time_has_fallen() {
    for ends_in in [Duration::from_secs(20), Duration::ZERO] {
        let mut pair = Pair::booted([false; 2]);
        let State::Leader { lease, .. } = pair.hosts[0].state else { panic!("a leads") };
        pair.give(0, Input::Resume(Bid { ends_in: Duration::from_secs(20), ..Bid::default() }, lease));
        pair.pass(20);
        pair.give(0, Input::Resume(Bid { ends_in, ..Bid::default() }, lease));
        pair.pass(20);

        // The first of these leases ends 22.7 s after it was granted.
        pair.is_deaf = [true; 2];
        pair.pass(22_700);
        assert_eq!(pair.leaders(), [true, false], "{ends_in:?}");
        pair.pass(400);
        assert_eq!(pair.leaders(), [true, true], "{ends_in:?}");
    }
}

#[test]
fn preemption_waits_for_the_release() {
    let mut pair = Pair::booted([false; 2]);
    pair.give(1, Input::Want(PREFERRED));
    pair.pass(9000);
    assert!(pair.actions[0].contains(&Action::Stop(Cause::Preempted)));
    assert_eq!(pair.leaders(), [false, false]);
    pair.give(0, Input::Release);
    pair.pass(30);
    assert_eq!(pair.leaders(), [false, true]);
}

#[test]
fn longer_term_wins_unless_the_other_takes_back() {
    for (bid, winner) in [(Bid { preempts: false, ..PREFERRED }, 1), (PREFERRED, 0)] {
        let mut pair = Pair::new([true; 2]);
        pair.give(1, Input::Want(Bid::default()));
        pair.pass(1000);
        pair.give(0, Input::Want(bid));
        pair.pass(13_000);
        pair.is_deaf = [false; 2];
        pair.pass(400);
        assert_eq!(pair.leaders(), [winner == 0, winner == 1]);
        assert!(pair.actions[winner].contains(&Action::Announce));
        let is_overlap = |action: &Action| matches!(action, Action::Stop(Cause::Outranked(_, time)) if time.as_secs() == 10);
        assert!(pair.actions[1 - winner].iter().any(is_overlap), "{:?}", pair.actions);
    }
}

#[test]
fn equal_terms_leave_one_leader() {
    let mut pair = Pair::booted([true; 2]);
    assert_eq!(pair.leaders(), [true, true]);
    pair.is_deaf = [false; 2];
    pair.pass(400);
    assert_eq!(pair.leaders(), [true, false]);
}

#[test]
fn one_way_partition_ends_no_term() {
    let mut pair = Pair::booted([false; 2]);
    pair.is_deaf = [false, true];
    pair.pass(60_000);
    assert_eq!(pair.leaders(), [true, true]);
}

#[test]
fn stalled_standby_reads_its_socket_first() {
    let mut pair = Pair::booted([false; 2]);
    pair.now = pair.now + Duration::from_secs(10);
    pair.give(1, Input::Tick);
    assert_eq!(pair.leaders(), [true, false]);
}

#[test]
fn stall_of_both_ends_with_their_answers() {
    for (leader, millis) in [(0, 2000), (1, 2000), (0, 60_000), (1, 60_000)] {
        let mut pair = Pair::new([false; 2]);
        for at in [leader, 1 - leader] {
            pair.give(at, Input::Want(Bid::default()));
            pair.pass(4000);
        }
        assert!(pair.leaders()[leader]);

        pair.stall(leader, millis);
        pair.pass(100);
        assert_eq!(pair.leaders(), [true, false], "{leader} has led, and stalled for {millis} ms");
    }
}

#[test]
fn stalled_host_needs_a_new_answer_of_a_standby_without_a_leader() {
    let changes: [fn(&mut Advert); 3] = [
        |advert| advert.role = Role::Idle,
        |advert| advert.hears_leader = true,
        |advert| advert.ack = advert.ack.map(|ack| AdvertId { sequence: 1, ..ack }),
    ];
    for change in changes {
        let mut pair = Pair::booted([false; 2]);
        pair.is_deaf = [true, false];
        pair.stall(0, 2000);
        pair.pass(10);
        let (_, mut answer) = pair.packets.pop_back().expect("the standby answers");
        change(&mut answer);
        pair.give(0, Input::Advert(b"b", answer));
        assert!(!pair.hosts[0].has_listened(), "{answer:?}");
    }
}

#[test]
fn stalled_host_listens_in_full_if_a_host_is_silent() {
    let mut pair = Pair::booted([false; 2]);
    pair.give(0, Input::Hosts(&["b", "c"].map(Text::from)));
    pair.stall(0, 9000);
    pair.assert_listens_in_full();
}

#[test]
fn stalled_host_listens_in_full_if_it_knows_no_other() {
    let mut pair = Pair::booted([true; 2]);
    pair.give(0, Input::Hosts(&[]));
    pair.stall(0, 2000);
    pair.assert_listens_in_full();
}

#[test]
fn stall_shortens_no_listening_after_a_boot() {
    let mut pair = Pair::new([false; 2]);
    (0..2).for_each(|at| pair.give(at, Input::Want(Bid::default())));
    pair.stall(0, 2000);
    pair.assert_listens_in_full();
}

#[test]
fn stall_shortens_no_listening_on_a_new_link() {
    let mut pair = Pair::booted([false; 2]);
    pair.give(0, Input::Release);
    pair.stall(0, 2000);
    pair.assert_listens_in_full();
}

#[test]
fn restarted_leader_is_believed_while_it_is_idle() {
    let mut pair = Pair::booted([false; 2]);
    let State::Leader { lease, bid, .. } = pair.hosts[0].state else { panic!("the lower name leads") };
    pair.hosts[0] = Election::new("a".into(), Duration::from_secs(3), [7; 32], pair.now);
    pair.pass(1500);
    pair.give(0, Input::Resume(bid, lease));
    pair.pass(9000);
    assert_eq!((pair.leaders(), &pair.actions[1][..]), ([true, false], &[Action::Dial][..]));
}

#[test]
fn leader_dials_until_it_knows_another_host() {
    let mut pair = Pair::booted([true; 2]);
    for (hosts, dials) in [(&[][..], 4), (&NAMES.map(Text::from), 0)] {
        pair.actions[0].clear();
        pair.give(0, Input::Hosts(hosts));
        pair.pass(3400);
        assert_eq!(pair.actions[0].iter().filter(|action| **action == Action::Dial).count(), dials);
    }
}

#[test]
fn standby_waits_while_another_host_hears_a_leader() {
    let mut pair = Pair::booted([false; 2]);
    let third = pair.hosts[0].advert(&Peer::new(pair.now));
    pair.give(0, Input::Advert(b"c", third));
    pair.give(0, Input::Release);
    pair.pass(1000);
    assert_eq!(pair.leaders(), [false, false]);
    pair.pass(1000);
    assert_eq!(pair.leaders(), [false, true]);
}

/// Any advert that a peer could send. Small numbers make its IDs and terms meet.
fn any_advert() -> impl Strategy<Value = Advert> {
    let time = || prop::sample::select(vec![Duration::ZERO, Duration::from_secs(3), Duration::MAX]);
    let number = || prop::sample::select(vec![0, 1, 2, u64::MAX]);
    let role = (0..4_usize, number(), any::<(i32, bool, bool)>(), time(), time()).prop_map(
        |(kind, term, (priority, preempts, is_stopping), ends_in, age)| {
            let bid = Bid { priority, preempts, ends_in };
            [
                Role::Idle,
                Role::Leaving,
                Role::Standby(bid),
                Role::Leader(Leadership { term, bid, age, is_stopping }),
            ][kind]
        },
    );
    let id = (number(), number()).prop_map(|(run, sequence)| AdvertId { run, sequence });

    (id, role, time(), prop::option::of(number()), any::<(bool, bool)>()).prop_map(
        |(id, role, lease_time, released, (wants_reply, hears_leader))| Advert {
            id,
            ack: None,
            wants_reply,
            hears_leader,
            lease_time,
            role,
            released,
            outranks: released,
        },
    )
}

proptest! {
    #[test]
    fn no_advert_breaks_an_invariant(steps in prop::collection::vec(("[abc]", any_advert(), 0..4000_u64), 0..40)) {
        let mut pair = Pair::booted([false; 2]);
        for (from, advert, millis) in steps {
            // It acknowledges adverts that have not been sent.
            let ack = Some(AdvertId { sequence: u64::MAX, ..pair.hosts[0].sent });
            pair.give(0, Input::Advert(from.as_bytes(), Advert { ack, ..advert }));
            if millis % 3 == 0 {
                pair.stall(0, millis);
            } else {
                pair.pass(millis / 4);
            }
        }
    }

    #[test]
    fn stalls_never_make_two_leaders(steps in prop::collection::vec((0..2_usize, 0..5000_u64, 0..12_u64), 0..40)) {
        let mut pair = Pair::booted([false; 2]);
        for (at, millis, pause) in steps {
            pair.stall(at, 1300 + millis);
            for _ in 0..pause {
                pair.pass(10);
                prop_assert_ne!(pair.leaders(), [true, true]);
            }
        }
    }

    #[test]
    fn racing_bids_never_make_two_leaders(steps in prop::collection::vec((0..2usize, -1..3i32, 0..4u64), 0..60)) {
        let mut pair = Pair::booted([false; 2]);
        for (at, priority, pause) in steps {
            pair.give(at, Input::Release);
            if priority >= 0 {
                pair.give(at, Input::Want(Bid { priority, ..Bid::default() }));
            }
            for _ in 0..pause {
                pair.pass(10);
                prop_assert_ne!(pair.leaders(), [true, true]);
            }
        }
    }
}

/// Never change these bytes: a failure means that hosts of release 0.6.0 no longer hear this one, and elect a second leader.
#[test]
fn adverts_of_0_6_decode_and_are_sent_unchanged() {
    let bid = Bid { priority: -8, preempts: true, ends_in: Duration::new(9, 10) };
    let leadership = Leadership { term: TERM_MARK + 11, bid, age: Duration::new(12, 13), is_stopping: false };
    let roles: [(Role, &[u8]); 4] = [
        (Role::Idle, b"\x00"),
        (Role::Leaving, b"\x01"),
        (Role::Standby(bid), b"\x02\x0f\x01\x09\x0a"),
        (
            Role::Leader(leadership),
            b"\x03\x8b\x80\x80\x80\x80\x80\x80\x80\x80\x01\x0f\x01\x09\x0a\x0c\x0d\x00",
        ),
    ];
    for (role, bytes) in roles {
        let advert = Advert {
            id: AdvertId { run: 2, sequence: 3 },
            ack: Some(AdvertId { run: 4, sequence: 5 }),
            wants_reply: true,
            hears_leader: false,
            lease_time: Duration::new(6, 7),
            role,
            released: Some(16),
            outranks: Some(17),
        };
        let released = [b"\x02\x03\x01\x04\x05\x01\x00\x06\x07", bytes, b"\x01\x10\x01\x11"].concat();
        assert_eq!(postcard::from_bytes(&released), Ok(advert));
        assert_eq!(postcard::to_vec(&advert), Ok(released));
        assert!(advert.is_valid(), "{advert:?}");
    }
}

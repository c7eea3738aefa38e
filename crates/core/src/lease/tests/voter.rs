//! One voter, with the requests and the disk in the test's hands.

use super::*;
use crate::lease::blank::expect_stop_time;
use crate::lease::managed::{adopt, lease_status, resume_leases};
use crate::store::{ListVersion, Phase, Role, Seat, VoterList};

/// A ballot above the bound that a voter stores at its start.
const HIGH: u64 = 1 << 30;

const PREPARE: Request = Request::Prepare { of: 1, priority: 0, takes_back: false, waited: 0 };

struct Alone {
    leases: Leases,
    now: Instant,
    /// The last bound that it wants to store.
    unsaved: u64,
}

impl Alone {
    /// A voter whose abstention is over.
    fn new() -> Alone {
        let mut cluster = Cluster::new(3, 3);
        let (leases, _) = cluster.agents.remove(&text("a")).expect("it runs");
        Alone { leases, now: cluster.now, unsaved: 0 }
    }

    /// Returns the responses, each with its receiver.
    fn give(&mut self, input: Input<'_>) -> Vec<(Text, Answer)> {
        let (mut actions, mut responses) = (Vec::new(), Vec::new());
        self.leases.handle(self.now, input, &mut actions);
        for action in actions {
            match action {
                Action::Save(bound) => self.unsaved = bound,
                Action::Send { to, bytes } => {
                    if let Some(Message::Answers(batch)) = Message::decode(&bytes) {
                        responses.extend(batch.words.into_iter().map(|answer| (to.clone(), answer)));
                    }
                }
                _ => {}
            }
        }
        responses
    }

    fn ask(&mut self, from: &str, name: &str, ballot: u64, what: Request) -> Vec<(Text, Answer)> {
        let ask = Ask { ballot, ..Ask::new(&name.into(), what) };
        let bytes =
            Message::Asks(Letter { list: self.leases.terms.list(), life: 1, words: vec![ask] }).encode();
        self.give(Input::Message { from: from.as_bytes(), bytes: &bytes })
    }

    fn propose(&mut self, from: &str, name: &str, ballot: u64) -> Vec<(Text, Answer)> {
        self.ask(from, name, ballot, Request::Propose { of: 1, place: 0, number: ballot })
    }

    fn save(&mut self) -> Vec<(Text, Answer)> {
        self.give(Input::Saved(self.unsaved))
    }
}

#[test]
fn deferred_proposals_are_granted_once_the_bound_is_stored() {
    let mut voter = Alone::new();
    assert_eq!(voter.propose("x", "one", HIGH), []);
    assert_eq!(voter.propose("x", "two", HIGH), []);
    // Another host's request for the same name supersedes nothing.
    voter.ask("y", "one", HIGH, Request::Withdraw);
    let responses = voter.save();
    let granted = responses.iter().filter(|(_, answer)| matches!(answer.what, Reply::Grant { .. }));
    assert_eq!(
        granted.map(|(_, answer)| answer.name.clone()).collect::<Vec<_>>(),
        [text("one"), text("two")]
    );
}

#[test]
fn request_that_was_answered_is_not_deferred() {
    let mut voter = Alone::new();
    assert_eq!(voter.propose("x", "one", 10).len(), 1);
    assert_eq!(voter.propose("y", "two", HIGH), []);
    assert_eq!(voter.save().into_iter().map(|(to, _)| to).collect::<Vec<_>>(), [text("y")]);
}

#[test]
fn host_far_back_in_the_queue_rests_only_from_its_second_request_on() {
    let mut voter = Alone::new();
    voter.propose("holder", "vip", 10);
    let may_rest = |voter: &mut Alone, host: &str| {
        let responses = voter.ask(host, "vip", 11, PREPARE);
        responses.iter().any(|(to, answer)| *to == text(host) && answer.may_rest)
    };
    for number in 0..20 {
        voter.now = voter.now + ms(1);
        assert!(!may_rest(&mut voter, &format!("h{number:02}")), "{number}");
    }
    voter.now = voter.now + ms(500);
    assert!(may_rest(&mut voter, "h19"));
}

#[test]
fn announcement_beyond_either_limit_is_rejected() {
    let valid =
        Roll { list: 1, voters: vec![text("a")], longest: 1000, earlier: 0, is_shared: false, asks: false };
    let decodes = |announcement: Roll| Message::decode(&Message::Tells(announcement).encode()).is_some();
    assert!(decodes(valid.clone()));
    assert!(!decodes(Roll { voters: Vec::new(), ..valid.clone() }));
    assert!(!decodes(Roll { longest: u64::MAX, ..valid }));
}

/// A managed list whose only voter is `a`, with the replica ID 9.
fn single_seat() -> VoterList {
    let seat = Seat { votes: true, ..Seat::new("a".into(), 9, ([192, 0, 2, 1], 7946).into(), Role::Voter) };
    VoterList {
        version: ListVersion::default(),
        generation: 1,
        phase: Phase::Stable,
        lease_time: TIME,
        floor: 0,
        first_token: 0,
        seats: vec![seat],
        leader: 9,
        size: 1,
        pins: Vec::new(),
    }
}

#[test]
fn managed_voter_is_blank_only_if_it_has_run_before() {
    let start = Instant::from_nanos(1 << 40);
    for (bound, longest, waits) in [(0, Duration::ZERO, false), (7, Duration::ZERO, true), (7, TIME, false)] {
        let past = Past { bound, longest, ..Past::default() };
        let mut leases = resume_leases("a".into(), (&single_seat(), Some(9)), [1; 32], past, start);
        expect_stop_time(&mut leases, TIME * 4);
        let later = start + TIME * 2;
        assert_eq!(leases.abstains(later), waits, "{past:?}");
        assert_eq!(!lease_status(&leases, later).earlier.is_zero(), waits, "a change of voters waits too");
    }
}

#[test]
fn new_managed_list_keeps_the_voter_and_its_grants() {
    let list = single_seat();
    let start = Instant::from_nanos(1 << 40);
    let leases = resume_leases("a".into(), (&list, Some(9)), [1; 32], Past::default(), start);
    let mut voter = Alone { leases, now: start + TIME * 2, unsaved: 0 };
    voter.give(Input::Tick);
    voter.save();
    voter.give(Input::SavedTime(TIME * 2));
    assert!(matches!(voter.propose("x", "vip", 10)[..], [(_, Answer { what: Reply::Grant { .. }, .. })]));

    adopt(&mut voter.leases, voter.now, (&VoterList { generation: 2, ..list }, Some(9)), &mut Vec::new());
    let holders: usize = voter.leases.known().expect("it votes").map(|known| known.holders.len()).sum();
    assert_eq!((holders, lease_status(&voter.leases, voter.now).is_ready), (1, true));
}

#[test]
fn better_waiter_displaces_the_worst_one_from_a_full_queue() {
    let mut voter = Alone::new();
    voter.propose("holder", "job", 5000);
    let full = crate::limits::LEASE_WAITERS;
    for number in 0..=full {
        voter.now = voter.now + Duration::from_millis(1);
        voter.ask(&format!("h{number}"), "job", 6000, PREPARE);
    }
    voter.ask(
        "preferred",
        "job",
        6000,
        Request::Prepare { of: 1, priority: 100, takes_back: true, waited: 0 },
    );
    let known =
        voter.leases.known().and_then(|mut all| all.find(|lease| lease.name == "job")).expect("it is held");
    let expected =
        std::iter::once("preferred".to_owned()).chain((0..full - 1).map(|number| format!("h{number}")));
    assert!(known.waiting.iter().map(ToString::to_string).eq(expected), "{known:?}");
}

#[test]
fn move_repeats_the_holders_grant_as_a_duplicate_of_its_proposal_would() {
    let mut voter = Alone::new();
    voter.propose("holder", "job", 5000);
    let prepare = |priority, takes_back| Request::Prepare { of: 1, priority, takes_back, waited: 0 };
    for request in [prepare(i32::MAX - 1, true), prepare(i32::MAX, false)] {
        let responses = voter.ask("target", "job", 6000, request);
        assert!(matches!(&responses[..], [(to, _)] if *to == "target"), "{responses:?}");
    }

    let mut responses = voter.ask("target", "job", 6000, prepare(i32::MAX, true));
    responses.retain(|(to, _)| *to == "holder");
    assert!(matches!(responses[..], [(_, Answer { what: Reply::Grant { rival: Some(i32::MAX) }, .. })]));
    assert_eq!(responses, voter.propose("holder", "job", 5000));
}

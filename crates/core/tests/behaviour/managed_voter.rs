//! What one voter of a managed list must keep, whatever reaches it. `cargo xtask sim search` tests whole clusters, but some
//! of these messages need more faults than it tries.

use villein_core::lease::{Action, Ask, Input, Leases, Letter, Message, Past, Reply, Request};
use villein_core::store::{ListVersion, Phase, Role, Seat, VoterList, lease_status, resume_leases};
use villein_core::time::{Duration, Instant};

const LEASE_TIME: Duration = Duration::from_secs(3);

/// The replica ID of the only seat.
const SEAT: u64 = 7;

/// Host `v`, which has the name of that seat.
struct Voter {
    leases: Leases,
    now: Instant,
    slots: u8,
    ends_in: Duration,
}

fn list() -> VoterList {
    VoterList {
        version: ListVersion::default(),
        generation: 1,
        phase: Phase::Stable,
        lease_time: LEASE_TIME,
        floor: 0,
        first_token: 0,
        seats: vec![Seat {
            votes: true,
            ..Seat::new("v".into(), SEAT, ([192, 0, 2, 1], 1).into(), Role::Voter)
        }],
        leader: SEAT,
        size: 1,
        pins: Vec::new(),
    }
}

impl Voter {
    /// It has just crashed, and had granted leases of up to a minute.
    fn crashed(id: Option<u64>) -> Voter {
        let now = Instant::from_nanos(1 << 40);
        let past = Past { bound: 1, longest: Duration::from_mins(1), ..Past::default() };
        let leases = resume_leases("v".into(), (&list(), id), [0; 32], past, now);
        let mut voter = Voter { leases, now, slots: 1, ends_in: Duration::ZERO };
        voter.give(Input::Tick);
        voter
    }

    /// Its abstention is over.
    fn ready(id: Option<u64>) -> Voter {
        let mut voter = Voter::crashed(id);
        voter.now = voter.now + Duration::from_mins(2);
        voter
    }

    /// Returns the replies. Its disk is fast.
    fn give(&mut self, input: Input<'_>) -> Vec<Reply> {
        let (mut actions, mut replies) = (Vec::new(), Vec::new());
        self.leases.handle(self.now, input, &mut actions);
        for action in actions {
            match action {
                Action::Save(bound) => replies.extend(self.give(Input::Saved(bound))),
                Action::SaveTime(time) => replies.extend(self.give(Input::SavedTime(time))),
                Action::Send { bytes, .. } => {
                    if let Some(Message::Answers(batch)) = Message::decode(&bytes) {
                        replies.extend(batch.words.into_iter().map(|answer| answer.what));
                    }
                }
                Action::Spread(_) | Action::Event(..) => {}
            }
        }
        replies
    }

    /// Returns whether it is granted. A ballot above the token makes it a renewal.
    fn propose(&mut self, from: &str, slot: u8, token: u64, ballot: u64) -> bool {
        let what = Request::Propose { of: self.slots, place: slot, number: token };
        let ask = Ask { ballot, ends_in: self.ends_in, ..Ask::new(&"www".into(), what) };
        let bytes = Message::Asks(Letter { list: list().fingerprint(), life: 1, words: vec![ask] }).encode();
        let replies = self.give(Input::Message { from: from.as_bytes(), bytes: &bytes });
        matches!(replies[..], [Reply::Grant { .. }])
    }

    fn holders(&self) -> Vec<String> {
        let known = self.leases.known().expect("it votes");
        known.flat_map(|lease| lease.holders).map(|(holder, ..)| holder.to_string()).collect()
    }
}

#[test]
fn renewal_of_a_later_lease_ends_the_grant_of_its_slot() {
    let mut voter = Voter::ready(Some(SEAT));
    assert!(voter.propose("a", 0, 10, 10));
    assert!(voter.propose("b", 0, 20, 21));
    assert_eq!(voter.holders(), ["b"]);
}

#[test]
fn renewal_keeps_the_grants_of_other_slots() {
    let mut voter = Voter { slots: 2, ..Voter::ready(Some(SEAT)) };
    assert!(voter.propose("a", 0, 10, 10));
    assert!(voter.propose("b", 1, 20, 21));
    assert_eq!(voter.holders(), ["a", "b"]);
}

#[test]
fn late_renewal_keeps_the_grant_of_a_later_lease() {
    let mut voter = Voter::ready(Some(SEAT));
    assert!(voter.propose("b", 0, 20, 20));
    assert!(!voter.propose("a", 0, 10, 11));
    assert_eq!(voter.holders(), ["b"]);
}

/// Its host may never win a quorum, so it says nothing about the earlier lease.
#[test]
fn first_proposal_keeps_the_grant_of_an_earlier_lease() {
    let mut voter = Voter::ready(Some(SEAT));
    assert!(voter.propose("a", 0, 10, 10));
    assert!(!voter.propose("b", 0, 20, 20));
    assert_eq!(voter.holders(), ["a"]);
}

#[test]
fn renewal_with_a_shorter_ends_in_keeps_the_longer_grant() {
    let mut voter = Voter { ends_in: Duration::from_secs(20), ..Voter::ready(Some(SEAT)) };
    // The first request may only have the duration stored.
    voter.propose("a", 0, 10, 10);
    assert!(voter.propose("a", 0, 10, 11));

    voter.ends_in = Duration::ZERO;
    assert!(voter.propose("a", 0, 10, 12));
    voter.now = voter.now + Duration::from_secs(20);
    assert!(!voter.propose("b", 0, 20, 20));
}

#[test]
fn crashed_voter_reports_its_forgotten_grants_to_a_change_of_voters() {
    let voter = Voter::crashed(Some(SEAT));
    assert_eq!(lease_status(&voter.leases, voter.now).earlier, Duration::from_mins(1));
}

#[test]
fn rebuilt_host_grants_nothing_for_its_old_seat() {
    for id in [None, Some(SEAT + 1)] {
        assert!(!Voter::ready(id).propose("a", 0, 10, 10), "{id:?}");
    }
}

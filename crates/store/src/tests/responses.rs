//! Which responses of followers a leader believes.

use super::single::{Single, response};
use raft::eraftpb::{Message, MessageType};

/// Index of the first entry of the leader's term.
const FIRST: u64 = 5;

fn acknowledgement(index: u64, log_term: u64) -> Message {
    Message { index, log_term, ..response(MessageType::MsgAppendResponse, 1) }
}

#[test]
fn acknowledgement_counts_only_for_the_leaders_own_entry() {
    for (why, index, term, commits) in [
        ("the same entry", FIRST, 2, true),
        ("release 0.5 sends no term", FIRST, 0, true),
        ("an entry of another history", FIRST, 1, false),
        ("an entry that the leader lacks", FIRST + 1, 0, false),
    ] {
        let mut leader = Single::leader(&[1, 2]);
        leader.receive(&acknowledgement(index, term));
        assert_eq!(leader.replica.log().applied() == FIRST, commits, "{why}");
    }
}

#[test]
fn follower_that_has_committed_the_leaders_entry_by_itself_has_another_history() {
    let mut leader = Single::leader(&[1, 2]);
    leader.receive(&Message { commit: FIRST, ..acknowledgement(FIRST, 2) });
    assert!(leader.replica.log().applied() < FIRST);
}

#[test]
fn rejection_that_an_acknowledgement_has_overtaken_is_ignored() {
    let mut leader = Single::leader(&[1, 2]);
    leader.receive(&acknowledgement(FIRST, 2));
    leader.set(1, "key", 1);
    for (reject_hint, is_believed) in [(FIRST - 1, false), (FIRST, true)] {
        leader.sent.clear();
        leader.receive(&Message { reject: true, reject_hint, ..acknowledgement(FIRST + 1, 0) });
        assert_eq!(leader.sent.iter().any(|message| message.to == 1), is_believed, "{reject_hint}");
    }
}

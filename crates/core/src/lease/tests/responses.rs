//! Which responses a proposer counts.

use super::*;
use crate::lease::message::Reply;

/// Whether `d` gets a lease, if `change` alters each letter of responses on its way.
fn acquires_with(change: impl Fn(&mut Letter<Answer>)) -> bool {
    let mut cluster = Cluster::new(4, 3);
    cluster.want("d", 1, want("vip"));
    alter_responses(&mut cluster, change);
    cluster.news().iter().any(|(.., event)| matches!(event, Event::Held { .. }))
}

/// Runs the cluster for 20 ms, in which `change` gets each letter of responses.
fn alter_responses(cluster: &mut Cluster, change: impl Fn(&mut Letter<Answer>)) {
    for _ in 0..20 {
        for (.., bytes) in &mut cluster.under_way {
            if let Ok((Message::Answers(mut letter), trailer)) = postcard::take_from_bytes(bytes) {
                change(&mut letter);
                let mut changed = Vec::new();
                crate::wire::native::append(&Message::Answers(letter), &mut changed);
                *bytes = [&changed, trailer].concat();
            }
        }
        cluster.run(ms(1));
    }
}

fn has_grant(letter: &Letter<Answer>) -> bool {
    letter.words.iter().any(|answer| matches!(answer.what, Reply::Grant { .. }))
}

#[test]
fn unchanged_responses_give_the_lease() {
    assert!(acquires_with(|_| {}));
}

/// The next run may use the same ballot, but the earlier run's grant has begun at another time.
#[test]
fn response_to_an_earlier_run_does_not_count() {
    for is_grant in [false, true] {
        assert!(
            !acquires_with(|letter| letter.life ^= u64::from(has_grant(letter) == is_grant)),
            "{is_grant}"
        );
    }
}

#[test]
fn response_to_another_ballot_does_not_count() {
    for is_grant in [false, true] {
        let change = |letter: &mut Letter<Answer>| {
            if has_grant(letter) == is_grant {
                letter.words.iter_mut().for_each(|answer| answer.ballot -= 1);
            }
        };
        assert!(!acquires_with(change), "{is_grant}");
    }
}

/// What `d` learns within 20 ms, if `c` is down and `rewrite` replaces the first answer of `a` that it accepts.
fn events_with(rewrite: impl Fn(&Reply) -> Option<Vec<Reply>>) -> Vec<Event> {
    let mut cluster = Cluster::new(4, 3);
    cluster.deaf.push(text("c"));
    cluster.want("d", 1, want("vip"));

    let mut is_rewritten = false;
    for _ in 0..20 {
        for (_, from, _, bytes) in &mut cluster.under_way {
            if *from == "a"
                && !is_rewritten
                && let Ok((Message::Answers(mut letter), _)) = postcard::take_from_bytes(bytes)
                && let Some(replies) = rewrite(&letter.words[0].what)
            {
                let answer = letter.words[0].clone();
                letter.words = replies.into_iter().map(|what| Answer { what, ..answer.clone() }).collect();
                bytes.clear();
                crate::wire::native::append(&Message::Answers(letter), bytes);
                is_rewritten = true;
            }
        }
        cluster.run(ms(1));
    }
    cluster.news().into_iter().map(|(.., event)| event).collect()
}

#[test]
fn voter_that_refuses_and_reports_the_lease_free_is_asked_again_at_once() {
    let held = || Reply::Held { by: text("e") };
    for (replies, acquires) in
        [(vec![held()], false), (vec![held(), Reply::Free], true), (vec![Reply::Free, held()], true)]
    {
        let events = events_with(|_| Some(replies.clone()));
        assert_eq!(events.iter().any(|event| matches!(event, Event::Held { .. })), acquires, "{replies:?}");
    }
}

#[test]
fn proposal_that_a_quorum_refuses_ends_at_once() {
    let mut cluster = Cluster::new(4, 3);
    cluster.want("d", 1, Want { waits: false, ..want("vip") });
    alter_responses(&mut cluster, |letter| {
        if has_grant(letter) {
            letter.words[0].what = Reply::Held { by: text("e") };
        }
    });
    assert_eq!(cluster.news(), [(text("d"), 1, Event::Refused(Why::Held(text("e"))))]);
}

/// A cluster in which `d` holds `vip` and `other`.
fn holding_two() -> Cluster {
    let mut cluster = Cluster::new(5, 3);
    cluster.want("d", 1, want("vip"));
    cluster.want("d", 2, want("other"));
    cluster.run(ms(20));
    assert_eq!(cluster.holders().len(), 2);
    cluster
}

#[test]
fn renewal_that_was_too_low_gets_ahead_of_the_holders_of_all_other_slots() {
    let mut cluster = Cluster::new(4, 3);
    cluster.want("d", 1, want("vip"));
    cluster.run(ms(20));
    let lowest_accepted = cluster.grip("d").ballot + 1000;
    cluster.events.clear();

    // The other holders raise the lowest ballot right after the voters have reported it.
    cluster.give(&text("d"), Input::Extend);
    alter_responses(&mut cluster, |letter| {
        for answer in &mut letter.words {
            if answer.ballot < lowest_accepted + u64::from(limits::LEASE_PLACES) {
                answer.what = Reply::Low;
                answer.next = lowest_accepted;
            }
        }
    });
    assert!(matches!(cluster.events[..], [(.., Event::Held { .. })]), "{:?}", cluster.events);
}

#[test]
fn release_is_repeated_until_all_voters_have_confirmed_it() {
    for deaf in [vec![], vec![text("c")]] {
        let mut cluster = holding_two();
        cluster.deaf.clone_from(&deaf);
        (1..=2).for_each(|id| cluster.give_back("d", id));
        cluster.run(ms(10));

        cluster.packets = 0;
        cluster.run(TIME / 4);
        assert_eq!(cluster.packets > 0, !deaf.is_empty(), "{deaf:?}");
    }
}

#[test]
fn confirmation_of_another_release_does_not_count() {
    let mut cluster = holding_two();
    cluster.give_back("d", 1);
    cluster.under_way.clear();
    cluster.give_back("d", 2);

    cluster.want("e", 1, want("vip"));
    cluster.run(TIME / 4);
    assert!(cluster.holders().iter().any(|(name, ..)| name == "e"), "the lost release is sent again");
}

/// If two voters began to wait at the same moment, each has its own host first in its queue, and promises to it.
#[test]
fn rivals_do_not_wait_for_a_voter_that_is_down() {
    for offset in (0..3000).step_by(100).map(Duration::from_micros) {
        let mut cluster = Cluster::new(4, 3);
        cluster.want("d", 1, want("vip"));
        cluster.run(ms(20));
        cluster.want("a", 1, want("vip"));
        cluster.run(offset);
        cluster.want("b", 1, want("vip"));
        cluster.run(TIME * 2);
        assert_eq!(cluster.holders().len(), 1);

        cluster.agents.remove(&text("c"));
        cluster.give_back("d", 1);
        // The turn of the first host, and one wait for the third voter.
        cluster.run(ms(800));
        assert_eq!(cluster.holders().len(), 1, "b has asked {offset:?} after a");
    }
}

#[test]
fn outbid_proposal_does_not_wait_for_a_voter_that_is_down() {
    let mut cluster = Cluster::new(4, 3);
    cluster.deaf.push(text("c"));
    cluster.want("d", 1, want("vip"));

    // A rival's prepare reaches one voter between the two phases.
    cluster.run(ms(2));
    let rival = Ask {
        ballot: 1000,
        ..Ask::new(&text("vip"), Request::Prepare { of: 1, priority: 1, takes_back: false, waited: 0 })
    };
    let words = vec![rival, Ask::new(&text("vip"), Request::Withdraw)];
    let bytes =
        Message::Asks(Letter { list: terms("e", &["a", "b", "c"]).fingerprint, life: 1, words }).encode();
    cluster.give(&text("a"), Input::Message { from: b"e", bytes: &bytes });
    cluster.run(ms(20));
    assert_eq!(cluster.holders(), []);

    cluster.run(ms(300));
    assert_eq!(cluster.holders().len(), 1);
}

//! Which responses a proposer counts.

use super::*;
use crate::lease::message::Reply;

/// Whether `d` gets a lease, if `change` alters each letter of responses on its way.
fn acquires_with(change: impl Fn(&mut Letter<Answer>)) -> bool {
    let mut cluster = Cluster::new(4, 3);
    cluster.want("d", 1, want("vip"));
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
    cluster.news().iter().any(|(.., event)| matches!(event, Event::Held { .. }))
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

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

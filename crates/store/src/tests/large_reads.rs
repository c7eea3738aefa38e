//! Large reads take turns, and delay neither heartbeats nor small reads.

use super::single::Single;
use villein_core::store::kv::{Answer, Ask, Error, Limit, Query, Read, Scope, limits};

/// A store whose keys weigh more than one turn's budget.
fn store() -> Single {
    let mut store = Single::leader(&[]);
    for number in 1..=9 {
        store.set(number, &format!("tree/{number}"), limits::VALUE);
    }
    store.answers.clear();
    store
}

fn read(scope: Scope) -> Ask {
    Ask::Read(Read { query: Query::Get(scope), is_stale: false })
}

fn tree() -> Ask {
    read(Scope::Tree("tree/".into()))
}

/// The questions that have got a page since the last call.
fn served(store: &mut Single) -> Vec<u64> {
    let answers = std::mem::take(&mut store.answers);
    answers
        .iter()
        .filter(|(_, answer)| matches!(answer, Answer::Page(_)))
        .map(|(number, _)| *number)
        .collect()
}

#[test]
fn large_reads_are_served_in_order_and_once() {
    let mut store = store();
    for number in [10, 11, 12, 11] {
        store.ask(number, tree());
    }
    store.ask(13, read(Scope::Key("tree/1".into())));
    assert_eq!(served(&mut store), [10, 13]);
    for expected in [&[11][..], &[12], &[]] {
        store.tick();
        assert_eq!(served(&mut store), expected);
    }
}

#[test]
fn repeated_large_read_gets_its_kept_result_at_once() {
    let mut store = store();
    store.ask(10, tree());
    store.ask(10, tree());
    assert_eq!(served(&mut store), [10, 10]);
}

#[test]
fn large_read_that_waits_too_long_is_refused_before_its_agent_gives_up() {
    let mut store = store();
    for number in 10..50 {
        store.ask(number, tree());
    }
    while store.answers.len() < 40 {
        store.tick();
        assert!(store.age() < limits::PATIENCE, "{} reads have an answer", store.answers.len());
    }
    assert_eq!(store.answers.last(), Some(&(49, Answer::Refused(Error::Exceeds(Limit::Requests)))));
}

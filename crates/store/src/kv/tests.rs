//! The conditions of the verbs, the limits and the bookkeeping. `cargo xtask sim store` checks the verbs against a model.

use super::data::TOMBSTONES;
use super::receipts::TOTAL;
use super::watchers::Watchers;
use super::{Data, Receipts, Ticket};
use std::collections::BTreeSet;
use villein_core::rng::Rng;
use villein_core::store::kv::{
    Change, Conflict, Entry, Error, Found, Item, Limit, Op, Query, Scope, Session, Verb, Write, limits,
};
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};

#[derive(Default)]
struct Store {
    data: Data,
    index: u64,
}

impl Store {
    fn write(&mut self, change: &Change) -> Result<(), Error> {
        self.index += 1;
        self.data.write(change, self.index, &mut Vec::new()).map(drop)
    }

    fn run(&mut self, ops: impl IntoIterator<Item = Op>) -> Result<(), Error> {
        self.write(&Change::Transaction(ops.into_iter().collect()))
    }

    fn open(&mut self, id: u128) -> Result<(), Error> {
        self.write(&Change::CreateSession(
            Session { id, lock_delay: Duration::from_secs(1), ..Session::default() }.into(),
        ))
    }
}

fn op(verb: Verb, key: impl std::fmt::Display) -> Op {
    Op::new(verb, key.to_string().into())
}

#[test]
fn each_verb_has_its_condition() {
    use Conflict::{Exists, Locked, Missing, Modified, NoSession, NotHeld};
    // Both keys are written at this index. Session 1 holds one of them, and session 2 nothing.
    const INDEX: u64 = 3;
    let mut store = Store::default();
    assert_eq!((store.open(1), store.open(2)), (Ok(()), Ok(())));
    assert_eq!(store.run([op(Verb::Set, "free"), op(Verb::Lock(1), "held")]), Ok(()));

    let always = [None; 3];
    for (verb, expected) in [
        (Verb::Set, always),
        (Verb::Delete, always),
        (Verb::DeleteTree, always),
        (Verb::GetOrEmpty, always),
        (Verb::GetTree, always),
        (Verb::Get, [Some(Missing), None, None]),
        (Verb::Cas(0), [None, Some(Exists), Some(Exists)]),
        (Verb::Cas(INDEX), [Some(Missing), None, None]),
        (Verb::Cas(INDEX + 1), [Some(Missing), Some(Modified), Some(Modified)]),
        (Verb::DeleteCas(INDEX), always),
        (Verb::DeleteCas(0), [None, Some(Modified), Some(Modified)]),
        (Verb::DeleteCas(INDEX - 1), [None, Some(Modified), Some(Modified)]),
        (Verb::CheckNotExists, [None, Some(Exists), Some(Exists)]),
        (Verb::CheckIndex(INDEX), [Some(Missing), None, None]),
        (Verb::CheckIndex(INDEX - 1), [Some(Missing), Some(Modified), Some(Modified)]),
        (Verb::Lock(1), always),
        (Verb::Lock(2), [None, None, Some(Locked)]),
        (Verb::Lock(9), [Some(NoSession); 3]),
        (Verb::Unlock(1), [Some(NotHeld), Some(NotHeld), None]),
        (Verb::Unlock(2), [Some(NotHeld); 3]),
        (Verb::CheckSession(1), [Some(Missing), Some(NotHeld), None]),
        (Verb::CheckSession(2), [Some(Missing), Some(NotHeld), Some(NotHeld)]),
    ] {
        for (key, conflict) in ["absent", "free", "held"].into_iter().zip(expected) {
            let mut copy = Store { data: store.data.clone(), index: store.index };
            let expected = conflict.map_or(Ok(()), |conflict| Err(Error::Conflict(0, conflict)));
            assert_eq!(copy.run([op(verb, key)]), expected, "{verb:?} of {key}");
        }
    }
}

#[test]
fn each_verb_returns_its_entries() {
    let mut store = Store::default();
    let write = |verb, key| Op { value: "v".into(), ..op(verb, key) };
    assert_eq!(
        (store.open(1), store.run([write(Verb::Set, "a/1"), write(Verb::Lock(1), "a/2")])),
        (Ok(()), Ok(()))
    );

    let free = Entry { value: "v".into(), create_index: 2, modify_index: 2, ..Entry::default() };
    let held = Entry { session: Some(1.into()), lock_index: 1, ..free.clone() };
    let released = Entry { value: Text::default(), session: None, modify_index: 3, ..held.clone() };
    let item = |key: &str, entry: &Entry| Item::Key(key.into(), entry.clone());
    for (op, expected) in [
        (op(Verb::Get, "a/1"), vec![item("a/1", &free)]),
        (op(Verb::GetOrEmpty, "b"), vec![item("b", &Entry::default())]),
        (op(Verb::GetTree, "a/"), vec![item("a/1", &free), item("a/2", &held)]),
        (op(Verb::CheckNotExists, "b"), vec![]),
        (op(Verb::Delete, "a/1"), vec![]),
        (write(Verb::Unlock(1), "a/2"), vec![item("a/2", &released)]),
    ] {
        if !op.verb.writes() {
            assert_eq!(
                store.data.read(&Query::Transaction(vec![op.clone()])).as_ref(),
                Ok(&expected),
                "{op:?}"
            );
        }
        let result = store.data.clone().write(&Change::Transaction(vec![op.clone()]), 3, &mut Vec::new());
        assert_eq!(result, Ok(expected), "{op:?}");
    }
}

#[test]
fn deletion_of_an_absent_key_wakes_no_watcher() {
    let mut changed = Vec::new();
    let result = Data::default().write(&Change::Transaction(vec![op(Verb::Delete, "a")]), 1, &mut changed);
    assert_eq!((result, changed), (Ok(Vec::new()), Vec::new()));
}

#[test]
fn store_at_its_byte_limit_takes_what_needs_no_room() {
    let (mut store, value) = (Store::default(), Text::from(vec![0; limits::VALUE - 3]));
    let set = |key| Op { value: value.clone(), ..op(Verb::Set, key) };
    assert_eq!(store.run((100..228).map(set)), Ok(()));
    assert_eq!(store.data.usage().bytes, limits::BYTES);
    assert_eq!(store.run([op(Verb::Set, "a")]), Err(Error::Exceeds(Limit::Bytes)));
    assert_eq!((store.open(1), store.run([Op { verb: Verb::Lock(1), ..set(100) }])), (Ok(()), Ok(())));
    assert_eq!(store.run([set(999), op(Verb::Delete, 101)]), Ok(()));
    assert_eq!((store.run([op(Verb::DeleteTree, "")]), store.data.usage().bytes), (Ok(()), 0));
}

#[test]
#[ignore = "slow"]
fn keys_sessions_and_results_are_limited() {
    let mut store = Store::default();
    assert_eq!(store.run((0..limits::KEYS).map(|key| op(Verb::Set, key))), Ok(()));
    assert_eq!(store.run([op(Verb::Set, "a")]), Err(Error::Exceeds(Limit::Keys)));
    assert_eq!(store.run(vec![op(Verb::GetTree, ""); 64]), Err(Error::Exceeds(Limit::Result)));
    assert_eq!((0..20_000).position(|id| store.open(id).is_err()), Some(limits::SESSIONS));
}

#[test]
fn failed_transaction_changes_nothing() {
    let (mut store, rng) = (Store::default(), &mut Rng::new([1; 32]));
    let verbs =
        [Verb::Set, Verb::Cas(0), Verb::Lock(1), Verb::Unlock(1), Verb::Delete, Verb::DeleteTree, Verb::Get];
    store.open(1).expect("there is room");
    let mut failures = 0;
    for _ in 0..2000 {
        let before = store.data.clone();
        if store.run([(); 4].map(|()| op(verbs[rng.below(7)], ["a", "ab", "b"][rng.below(3)]))).is_err() {
            assert_eq!(store.data, before);
            failures += 1;
        }
    }
    assert!((500..1900).contains(&failures), "{failures}");
}

#[test]
fn index_of_a_prefix_outlasts_its_tombstone() {
    let (mut store, scope) = (Store::default(), Scope::Tree("a/".into()));
    assert_eq!((store.run([op(Verb::Set, "a/1")]), store.run([op(Verb::Delete, "a/1")])), (Ok(()), Ok(())));
    assert_eq!(store.data.index(&scope), 2);
    for key in 0..TOMBSTONES {
        assert_eq!(store.run([op(Verb::Set, key), op(Verb::Delete, key)]), Ok(()));
    }
    assert_eq!(store.data.index(&scope), 2 + TOMBSTONES as u64 / 2);
}

#[test]
fn ended_session_delays_only_the_keys_that_it_held() {
    let mut store = Store::default();
    assert_eq!((store.open(1), store.open(2)), (Ok(()), Ok(())));
    assert_eq!(store.run([op(Verb::Lock(1), "a"), op(Verb::Lock(1), "b"), op(Verb::Delete, "b")]), Ok(()));
    assert_eq!(store.write(&Change::DestroySession(1)), Ok(()));
    assert_eq!(
        store.run([op(Verb::Lock(2), "b"), op(Verb::Lock(2), "a")]),
        Err(Error::Conflict(1, Conflict::Delayed))
    );
    store.data.end_delay(4);
    assert_eq!(store.run([op(Verb::Lock(2), "a")]), Ok(()));
}

#[test]
fn write_is_not_applied_again_after_its_receipt_is_gone() {
    let (mut receipts, mut index) = (Receipts::default(), 0);
    let mut write = |(run, number), floor, after| {
        index += 1;
        let write = Write { floor, after, change: Change::DestroySession(0) };
        receipts
            .once(Ticket { run, number }, &write, index, || Ok(Found { index, ..Found::default() }))
            .map(|found| found.index)
    };
    assert_eq!([write((0, 1), 1, 0), write((0, 2), 1, 0), write((0, 1), 1, 0)], [Ok(1), Ok(2), Ok(1)]);
    assert_eq!([write((0, 3), 3, 0), write((0, 1), 1, 0)], [Ok(4), Err(Error::Unknown)]);
    assert!((1..TOTAL as u64 / 200).all(|run| write((run, 1), 1, run).is_ok()));
    assert_eq!(write((0, 3), 3, 0), Err(Error::Unknown));
}

#[test]
fn change_ends_exactly_the_watches_that_it_is_in() {
    let rng = &mut Rng::new([2; 32]);
    let mut word = || Text::from((0..rng.below(5)).map(|_| b"ab"[rng.below(2)]).collect::<Vec<_>>());
    for _ in 0..500 {
        let (mut watchers, key, mut expected) = (Watchers::default(), word(), BTreeSet::new());
        for number in 0..6 {
            let name = word();
            expected.extend(
                key.starts_with(&name)
                    .then_some((0, number))
                    .into_iter()
                    .chain((key == name).then_some((1, number))),
            );
            watchers.add(&key, Ticket { run: 0, number }, Scope::Tree(name.clone()), 1, Instant::ORIGIN);
            watchers.add(&key, Ticket { run: 1, number }, Scope::Key(name), 1, Instant::ORIGIN);
        }
        let ended =
            watchers.on_change(&Scope::Key(key)).into_iter().map(|(_, ticket)| (ticket.run, ticket.number));
        assert_eq!(ended.collect::<BTreeSet<_>>(), expected);
    }
}

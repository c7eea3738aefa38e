//! What shows that two states have different histories, and that nothing else does.

use super::state;
use crate::kv::Ticket;
use crate::state::{Command, Entry, State};
use villein_core::rng::Rng;
use villein_core::store::kv::{Change, Op, Session, Verb, Write};

fn apply(state: &mut State, change: Change) {
    let index = state.index + 1;
    let write = Write { floor: index, after: state.index, change };
    state.apply(&Entry { index, term: 1, command: Command::Write(Ticket { run: 1, number: index }, write) });
}

fn op(verb: Verb, key: &str, value: &str) -> Change {
    Change::Transaction(vec![Op { value: value.into(), ..Op::new(verb, key.into()) }])
}

fn random_change(rng: &mut Rng) -> Change {
    let id = rng.below(2) as u128;
    let mut random_op = || {
        let verbs = [
            Verb::Set,
            Verb::Set,
            Verb::Cas(0),
            Verb::Delete,
            Verb::DeleteTree,
            Verb::Lock(id),
            Verb::Unlock(id),
        ];
        let key = ["a", "ab", "b", "c"][rng.below(4)];
        Op { value: rng.below(3).to_string().into(), ..Op::new(verbs[rng.below(verbs.len())], key.into()) }
    };
    let ops = vec![random_op(), random_op()];
    match rng.below(8) {
        0 => Change::CreateSession(Session { id, deletes: id == 0, ..Session::default() }.into()),
        1 => Change::DestroySession(id),
        _ => Change::Transaction(ops),
    }
}

#[test]
fn states_of_one_history_never_differ() {
    let rng = &mut Rng::new([7; 32]);
    for _ in 0..20 {
        let (mut state, mut earlier) = (state(), Vec::new());
        for _ in 0..40 {
            earlier.push(state.clone());
            apply(&mut state, random_change(rng));
            assert_eq!(State::decode(&state.encode()).map(|copy| copy.digest()), Some(state.digest()));
            assert!(!earlier.iter().any(|earlier| earlier.contradicts(&state)));
        }
    }
}

#[test]
fn states_of_two_histories_differ() {
    let session =
        |name: &str| Change::CreateSession(Session { name: name.into(), ..Session::default() }.into());
    for (why, own, other, is_contradicted) in [
        ("another value", op(Verb::Set, "a", "1"), op(Verb::Set, "a", "2"), true),
        ("a key that the later one never had", op(Verb::Set, "a", ""), op(Verb::Delete, "a", ""), true),
        ("a key that the earlier one lacks", op(Verb::Delete, "a", ""), op(Verb::Set, "a", ""), true),
        ("only a digest covers sessions", session("one"), session("two"), false),
    ] {
        let [own, mut other] = [own, other].map(|change| {
            let mut state = state();
            apply(&mut state, change);
            state
        });
        assert_ne!(own.digest(), other.digest(), "{why}");
        apply(&mut other, op(Verb::Set, "later", ""));
        assert_eq!(own.contradicts(&other), is_contradicted, "{why}");
    }
}

/// Replicas of different releases compare this number, so it may change only together with `digest::METHOD`.
#[test]
fn digest_is_stable() {
    let (mut state, rng) = (state(), &mut Rng::new([8; 32]));
    for _ in 0..100 {
        apply(&mut state, random_change(rng));
    }
    assert_eq!((crate::digest::METHOD, state.digest()), (1, 17_126_890_918_701_163_985));
}

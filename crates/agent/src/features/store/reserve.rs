//! Keeps the last part of the store for the operator (store.md 7): a token's write is not sent if it would grow into it.
//!
//! The replicas know nothing of that, so every release applies an entry alike. Invariant: a write that adds nothing is never
//! refused for lack of room.

use std::collections::{BTreeMap, VecDeque};
use villein_core::store::kv::{Change, Entry, Found, Op, Query, Read, Request, Usage, Verb, limits};
use villein_core::time::Instant;
use villein_model::account::Account;
use villein_model::kv::stores_value;
use villein_model::limits::{TOKEN_CAPACITY, TOKEN_WINDOW};

/// The writes of each token that may add to the store.
#[derive(Debug, Default)]
pub(super) struct Reserve(BTreeMap<Account, Lane>);

#[derive(Debug, Default)]
struct Lane {
    /// The most that the writes which have begun can add.
    unconfirmed: Usage,
    queue: VecDeque<Queued>,
}

#[derive(Debug)]
struct Queued {
    number: u64,
    most: Usage,
    until: Instant,
}

impl Reserve {
    /// Returns whether the write may begin at once. Otherwise it waits for [`Reserve::next`].
    pub(super) fn enter(&mut self, account: Account, number: u64, most: Usage, now: Instant) -> bool {
        let lane = self.0.entry(account).or_default();
        let may_begin = lane.queue.is_empty() && lane.begin(most);
        if !may_begin {
            lane.queue.push_back(Queued { number, most, until: now + limits::PATIENCE });
        }
        may_begin
    }

    /// A write whose turn has come, or with `Err` one that has waited too long.
    pub(super) fn next(&mut self, now: Instant) -> Option<Result<u64, u64>> {
        self.0.values_mut().find_map(|lane| {
            let &Queued { number, most, until } = lane.queue.front()?;
            let next = if until <= now { Err(number) } else { Ok(lane.begin(most).then_some(number)?) };
            lane.queue.pop_front();
            Some(next)
        })
    }

    /// Ends a write that has begun.
    pub(super) fn leave(&mut self, account: Account, most: Usage) {
        let lane = self.0.get_mut(&account).expect("the write has entered");
        lane.unconfirmed = combine(lane.unconfirmed, most, |all, own| all - own);
        if lane.unconfirmed == Usage::default() && lane.queue.is_empty() {
            self.0.remove(&account);
        }
    }

    /// Whether a write that has begun as one of `most` may add `growth` to a store that is so full.
    pub(super) fn has_room(&self, account: Account, usage: Usage, most: Usage, growth: Usage) -> bool {
        let others = combine(self.0[&account].unconfirmed, most, |all, own| all - own);
        let room =
            combine(TOKEN_CAPACITY, combine(usage, others, usize::saturating_add), usize::saturating_sub);
        fits(growth, room)
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.0.values().filter_map(|lane| Some(lane.queue.front()?.until)).min()
    }
}

impl Lane {
    /// The largest write fits into an empty window.
    fn begin(&mut self, most: Usage) -> bool {
        let total = combine(self.unconfirmed, most, usize::saturating_add);
        let has_room = fits(total, TOKEN_WINDOW);
        if has_room {
            self.unconfirmed = total;
        }
        has_room
    }
}

/// An upper bound of what a change adds to the store. `present` is the result of its [`probe`], if there is one.
pub(super) fn growth(change: &Change, present: Option<&Found>) -> Usage {
    let mut present = present.into_iter().flat_map(Found::entries).map(|(_, entry)| entry);
    let mut growth =
        Usage { sessions: matches!(change, Change::CreateSession(_)).into(), ..Usage::default() };
    for op in storing(change) {
        if let Some(Entry { create_index: 1.., value, .. }) = present.next() {
            growth.bytes += op.value.len().saturating_sub(value.len());
        } else {
            growth.keys += 1;
            growth.bytes += op.key.len() + op.value.len();
        }
    }
    growth
}

/// Reads the keys that a change stores. As with every answer, the agent also learns how full the store is.
pub(super) fn probe(change: &Change) -> Request {
    let ops = storing(change).map(|op| Op::new(Verb::GetOrEmpty, op.key.clone())).collect();
    Request::Read(Read { query: Query::Transaction(ops), is_stale: false }, None)
}

fn storing(change: &Change) -> impl Iterator<Item = &Op> {
    let ops = if let Change::Transaction(ops) = change { &ops[..] } else { &[] };
    ops.iter().filter(|op| stores_value(op.verb))
}

fn combine(one: Usage, other: Usage, with: fn(usize, usize) -> usize) -> Usage {
    Usage {
        keys: with(one.keys, other.keys),
        bytes: with(one.bytes, other.bytes),
        sessions: with(one.sessions, other.sessions),
    }
}

fn fits(usage: Usage, room: Usage) -> bool {
    usage.keys <= room.keys && usage.bytes <= room.bytes && usage.sessions <= room.sessions
}

#[cfg(test)]
mod tests {
    use super::*;
    use villein_core::store::kv::Item;

    const TOKEN: Account = Account::Token(1);

    fn bytes(bytes: usize) -> Usage {
        Usage { bytes, ..Usage::default() }
    }

    #[test]
    fn growth_counts_only_what_exceeds_the_present_values() {
        let set = |key: &str| Op { value: "12345".into(), ..Op::new(Verb::Set, key.into()) };
        let change =
            Change::Transaction(vec![set("a"), Op::new(Verb::Delete, "x".into()), set("b"), set("c")]);
        let item = |key: &str, create_index, value: &str| {
            Item::Key(key.into(), Entry { create_index, value: value.into(), ..Entry::default() })
        };
        let items = vec![item("a", 1, "123456789"), item("b", 1, "123"), item("c", 0, "")];
        assert_eq!(growth(&change, None), Usage { keys: 3, bytes: 18, sessions: 0 });
        assert_eq!(
            growth(&change, Some(&Found { items, ..Found::default() })),
            Usage { keys: 1, bytes: 8, sessions: 0 }
        );
    }

    #[test]
    fn writes_beyond_the_window_wait_in_order_and_only_for_their_own_token() {
        let (mut reserve, now, large) = (Reserve::default(), Instant::ORIGIN, bytes(limits::TRANSACTION));
        let entered = [(1, large), (2, large), (3, bytes(1)), (4, large)];
        assert_eq!(
            entered.map(|(number, most)| reserve.enter(TOKEN, number, most, now)),
            [true, false, false, false]
        );
        assert!(reserve.enter(Account::Token(2), 5, large, now));
        assert_eq!(reserve.next(now), None);
        reserve.leave(TOKEN, large);
        assert_eq!([(); 3].map(|()| reserve.next(now)), [Some(Ok(2)), Some(Ok(3)), None]);
        assert_eq!(reserve.next(reserve.deadline().expect("one waits")), Some(Err(4)));
    }

    #[test]
    fn room_allows_for_unconfirmed_writes_and_for_a_write_without_growth() {
        let mut reserve = Reserve::default();
        assert!((1..=2).all(|number| reserve.enter(TOKEN, number, bytes(10), Instant::ORIGIN)));
        let has_room = |used, growth| reserve.has_room(TOKEN, bytes(used), bytes(10), bytes(growth));
        assert!(has_room(TOKEN_CAPACITY.bytes - 20, 10));
        assert!(!has_room(TOKEN_CAPACITY.bytes - 19, 10));
        assert!(has_room(limits::BYTES, 0));
    }
}

//! The watches of agents at this replica. Each ends with the first change in its scope.
//!
//! Invariant: a watch that is lost, or whose end is, is reported as missing at its agent's next ping.

use std::collections::{BTreeMap, BTreeSet};

use super::Ticket;
use villein_core::store::kv::{ListedWatch, Scope};
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};

/// Watches in all. Further ones are repeated after each ping, which amounts to polling.
const WATCHES: usize = 250_000;

/// Time without a ping after which a watch is dropped.
const SILENCE: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct Watchers {
    watches: BTreeMap<Ticket, Watch>,
    by_scope: BTreeSet<(Scope, Ticket)>,
    sweep_at: Instant,
}

#[derive(Debug)]
struct Watch {
    host: Text,
    scope: Scope,
    /// The index of the scope when the watch began.
    index: u64,
    heard_at: Instant,
}

impl Watchers {
    pub(super) fn add(&mut self, host: &Text, ticket: Ticket, scope: Scope, index: u64, now: Instant) {
        self.remove(ticket);
        if self.watches.len() < WATCHES {
            self.by_scope.insert((scope.clone(), ticket));
            self.watches.insert(ticket, Watch { host: host.clone(), scope, index, heard_at: now });
        }
    }

    fn remove(&mut self, ticket: Ticket) -> Option<Text> {
        let watch = self.watches.remove(&ticket)?;
        let was_listed = self.by_scope.remove(&(watch.scope, ticket));
        assert!(was_listed, "every watch is found by its scope, or a change would not end it");
        Some(watch.host)
    }

    /// Keeps the listed watches, and ends the others that are older than the ping. Returns the numbers of the missing ones.
    pub(super) fn on_ping(&mut self, ping: Ticket, listed: &[ListedWatch], now: Instant) -> Vec<u64> {
        let mut unlisted: BTreeSet<Ticket> =
            self.watches.range(ping.earlier()).map(|(ticket, _)| *ticket).collect();
        let mut missing = Vec::new();
        for &ListedWatch { number, index } in listed {
            let ticket = Ticket { number, ..ping };
            unlisted.remove(&ticket);
            match self.watches.get_mut(&ticket) {
                Some(watch) if index.is_none_or(|index| index == watch.index) => watch.heard_at = now,
                // Without an index, the agent still repeats its question.
                _ if index.is_none() => {}
                _ => missing.push(number),
            }
        }
        for ticket in unlisted {
            self.remove(ticket);
        }
        missing
    }

    /// Ends the watches that this key or the sessions are in, and returns them with their hosts.
    pub(super) fn on_change(&mut self, changed: &Scope) -> Vec<(Text, Ticket)> {
        if self.watches.is_empty() {
            return Vec::new();
        }
        let of = |scope: &Scope| {
            self.by_scope
                .range((scope.clone(), Ticket::MIN)..=(scope.clone(), Ticket::MAX))
                .map(|(_, ticket)| *ticket)
        };
        let mut tickets: Vec<Ticket> = of(changed).collect();
        let mut rest = if let Scope::Key(key) = changed { Some(&key[..]) } else { None };
        // The last prefix that sorts before a key is one of its own, or shows how long those can be at most.
        while let Some(key) = rest
            && let Some((scope @ Scope::Tree(prefix), _)) =
                self.by_scope.range(..=(Scope::Tree(key.into()), Ticket::MAX)).next_back()
        {
            let common = key.iter().zip(prefix.iter()).take_while(|(one, other)| one == other).count();
            rest = Some(&key[..common]);
            if common == prefix.len() {
                tickets.extend(of(scope));
                rest = key[..common].split_last().map(|(_, shorter)| shorter);
            }
        }
        tickets.into_iter().filter_map(|ticket| Some((self.remove(ticket)?, ticket))).collect()
    }

    pub(super) fn expire(&mut self, now: Instant) {
        if self.sweep_at <= now {
            self.sweep_at = now + SILENCE;
            for (ticket, watch) in self
                .watches
                .extract_if(.., |_, watch| now.since(watch.heard_at) >= SILENCE)
                .collect::<Vec<_>>()
            {
                self.by_scope.remove(&(watch.scope, ticket));
            }
        }
    }
}

//! Decrypts the result of a client's request.
//!
//! Any member can become a voter, so the result itself is not trusted either. Invariant: a client gets no entry that it has not
//! asked for, and no value below an encrypted prefix that has not been verified.

use super::{EncryptedPrefixes, Fault, KeyFault, has_header};
use crate::kv::stores_value;
use crate::limits::{ELEMENT_WORK, STEP_BYTES, STEP_WORK};
use std::sync::Arc;
use villein_core::store::kv::{Change, Entry, Found, Item, Op, Query, Read, Request, Scope, Verb};
use villein_core::text::Text;

/// What the result of a request may contain.
#[derive(Clone, Debug)]
pub struct Expected {
    scopes: Vec<Scope>,
    /// The operations that yield an entry without a value. Any further empty value is one that somebody has stored.
    valueless: Vec<(Text, Verb)>,
}

/// A result in which each value with a fault is empty.
#[derive(Clone, Debug)]
pub struct Decrypted {
    pub found: Arc<Found>,
    pub faults: Arc<[KeyFault]>,
}

/// A result that is decrypted in steps, because a full store would stall the agent.
#[derive(Debug)]
pub struct Decrypting {
    expected: Expected,
    stored: Arc<Found>,
    /// Position of the next stored item.
    next: usize,
    items: Vec<Item>,
    faults: Vec<KeyFault>,
}

pub fn is_in_scope(key: &[u8], scope: &Scope) -> bool {
    match scope {
        Scope::Key(wanted) => key == &**wanted,
        Scope::Tree(prefix) => key.starts_with(prefix),
        Scope::Sessions => false,
    }
}

impl Expected {
    /// `None` if the result has no values.
    pub fn of(request: &Request) -> Option<Expected> {
        let ops = match request {
            Request::Read(Read { query: Query::Get(scope @ (Scope::Key(_) | Scope::Tree(_))), .. }, _) => {
                return Some(Expected { scopes: vec![scope.clone()], valueless: Vec::new() });
            }
            Request::Read(Read { query: Query::Transaction(ops), .. }, _)
            | Request::Write(Change::Transaction(ops)) => ops,
            _ => return None,
        };

        let may_lack_value = |op: &&Op| {
            stores_value(op.verb)
                || matches!(op.verb, Verb::GetOrEmpty | Verb::CheckIndex(_) | Verb::CheckSession(_))
        };
        Some(Expected {
            scopes: ops.iter().map(Op::scope).collect(),
            valueless: ops.iter().filter(may_lack_value).map(|op| (op.key.clone(), op.verb)).collect(),
        })
    }

    /// Whether the client may have this result as it is stored.
    pub fn accepts(&self, found: &Found, prefixes: &EncryptedPrefixes) -> bool {
        let is_untouched = |(key, _): (&Text, &Entry)| prefixes.of(key).is_none() && self.includes(key);
        let has_stray = found.entries().any(|(key, entry)| self.is_stray(key, entry, prefixes));
        !has_stray && (prefixes.is_empty() || found.entries().all(is_untouched))
    }

    fn includes(&self, key: &[u8]) -> bool {
        self.scopes.iter().any(|scope| is_in_scope(key, scope))
    }

    /// On a host that lacks even the setting, a client would take ciphertext for the value. A tree may be read for a backup.
    fn is_stray(&self, key: &Text, entry: &Entry, prefixes: &EncryptedPrefixes) -> bool {
        has_header(&entry.value)
            && prefixes.of(key).is_none()
            && self.scopes.contains(&Scope::Key(key.clone()))
    }

    fn take_valueless(&mut self, key: &Text, entry: &Entry) -> bool {
        let explains = |(own, verb): &(Text, Verb)| {
            entry.value.is_empty() && own == key && (*verb != Verb::GetOrEmpty || entry.create_index == 0)
        };
        self.valueless.iter().position(explains).map(|at| self.valueless.remove(at)).is_some()
    }
}

impl Decrypting {
    pub fn new(expected: Expected, stored: Arc<Found>) -> Decrypting {
        Decrypting { expected, stored, next: 0, items: Vec::new(), faults: Vec::new() }
    }

    /// Decrypts the next values. The last step returns the result.
    pub fn step(&mut self, prefixes: &EncryptedPrefixes) -> Option<Decrypted> {
        let Decrypting { expected, stored, next, items, faults } = self;
        let mut bytes = 0;
        for item in stored.items[*next..].iter().take(STEP_WORK / ELEMENT_WORK) {
            if bytes >= STEP_BYTES {
                break;
            }
            *next += 1;
            let Item::Key(key, entry) = item else { continue };
            if !expected.includes(key) {
                continue;
            }

            bytes += entry.value.len();
            let value = if expected.take_valueless(key, entry) {
                Ok(Text::default())
            } else if expected.is_stray(key, entry, prefixes) {
                Err(Fault::NoKey)
            } else {
                prefixes.decrypt(key, &entry.value)
            };
            let value = value.unwrap_or_else(|fault| {
                faults.push(KeyFault { key: key.clone(), fault });
                Text::default()
            });
            items.push(Item::Key(key.clone(), Entry { value, ..entry.clone() }));
        }

        (*next == stored.items.len()).then(|| Decrypted {
            found: Arc::new(Found { items: std::mem::take(items), ..**stored }),
            faults: std::mem::take(faults).into(),
        })
    }
}

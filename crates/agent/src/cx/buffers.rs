//! The bytes that the agent holds for the connections of clients, by the account that has caused them.
//!
//! Each connection bounds its own buffers, but an account can have thousands. Invariant: a snapshot that several connections
//! share counts once for each account.

use super::request::{KvAnswer, KvFailure};
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use villein_core::store::kv::{Error, Found, Limit};
use villein_model::account::{Account, Ledger};
use villein_model::io::Conn;
use villein_model::limits::ACCOUNT_BUFFERS;

#[derive(Debug, Default)]
pub(crate) struct Buffers {
    ledger: Ledger,
    bytes: BTreeMap<(Conn, Account), usize>,
    snapshots: Vec<Snapshot>,
}

/// Memory that the readers of one list hold together.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) bytes: usize,
}

/// The charge of one account for such memory.
#[derive(Debug)]
struct Snapshot {
    account: Account,
    shared: Weak<Shared>,
    bytes: usize,
    readers: Vec<Conn>,
}

/// Frees the room in a connection's input that its handled requests have left. The margin keeps the cost of copying linear.
pub(crate) fn trim(input: &mut Vec<u8>) {
    if input.len() <= input.capacity() / 4 {
        input.shrink_to_fit();
    }
}

impl Buffers {
    pub(crate) fn is_full(&self, account: Account) -> bool {
        self.ledger.is_exhausted(account, ACCOUNT_BUFFERS)
    }

    /// The outcome for a client that gets the values of the keys for which `shows_value` holds. The size of a result is unknown
    /// until it arrives, so it may still be refused then.
    pub(crate) fn admit(
        &self,
        KvAnswer { account, is_read, outcome, faults }: KvAnswer,
        shows_value: impl Fn(&[u8]) -> bool,
    ) -> Result<Arc<Found>, KvFailure> {
        if let Some(fault) = faults.iter().find(|fault| shows_value(&fault.key)) {
            return Err(KvFailure::Unreadable { fault: fault.clone(), has_written: !is_read });
        }
        match outcome.map_err(KvFailure::Store)? {
            found if !self.is_full(account) => Ok(found),
            _ if is_read => Err(KvFailure::Store(Error::Exceeds(Limit::Unread))),
            found if found.entries().all(|(_, entry)| entry.value.is_empty()) => Ok(found),
            _ => Err(KvFailure::Store(Error::ResultDropped)),
        }
    }

    pub(crate) fn add(&mut self, conn: Conn, account: Account, bytes: usize) {
        if bytes > 0 {
            *self.bytes.entry((conn, account)).or_default() += bytes;
            self.ledger.add(account, bytes);
        }
    }

    /// Charges for a list that this connection has yet to read. Repeating that changes nothing.
    pub(crate) fn add_snapshot(&mut self, conn: Conn, account: Account, shared: &Arc<Shared>) {
        let is_same =
            |one: &&mut Snapshot| one.account == account && one.shared.as_ptr() == Arc::as_ptr(shared);
        if let Some(known) = self.snapshots.iter_mut().find(is_same) {
            if !known.readers.contains(&conn) {
                known.readers.push(conn);
            }
            return;
        }

        let bytes = shared.bytes;
        self.ledger.add(account, bytes);
        self.snapshots.push(Snapshot { account, shared: Arc::downgrade(shared), bytes, readers: vec![conn] });
    }

    pub(crate) fn release(&mut self, conn: Conn) {
        let own = (conn, Account::Templates)..=(conn, Account::Anonymous);
        for ((_, account), bytes) in self.bytes.extract_if(own, |_, _| true) {
            self.ledger.subtract(account, bytes);
        }
    }

    /// Ends the charges of a connection for this list, or for all of them.
    pub(crate) fn release_snapshot(&mut self, conn: Conn, shared: Option<&Arc<Shared>>) {
        let is_unread = |one: &mut Snapshot| {
            if shared.is_none_or(|shared| one.shared.as_ptr() == Arc::as_ptr(shared)) {
                one.readers.retain(|reader| *reader != conn);
            }
            one.readers.is_empty()
        };
        for one in self.snapshots.extract_if(.., is_unread) {
            self.ledger.subtract(one.account, one.bytes);
        }
    }
}

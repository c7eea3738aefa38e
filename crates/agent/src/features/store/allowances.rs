//! The requests, bytes and watches that each account has at the store.
//!
//! Invariant: what is admitted here fits into the link's tables, so one account is never refused because of another class.

use std::collections::BTreeMap;

use villein_core::store::kv::{Limit, Request, Scope};
use villein_model::account::{Account, Ledger};
use villein_model::limits::{ACCOUNT_REQUEST_BYTES, ACCOUNT_REQUESTS, ACCOUNT_WATCHES};

#[derive(Debug, Default)]
pub(super) struct Allowances {
    requests: Ledger,
    bytes: Ledger,
    watches: Ledger,
    /// The number of reads that share each watch.
    watchers: BTreeMap<(Account, Scope), usize>,
}

/// What one request uses.
#[derive(Debug)]
pub(super) struct Charge {
    pub(super) account: Account,
    bytes: usize,
    pub(super) watch: Option<Scope>,
}

impl Allowances {
    pub(super) fn charge(&mut self, account: Account, request: &Request) -> Result<Charge, Limit> {
        let (bytes, watch) = match request {
            Request::Read(read, block) => (read.query.weight(), block.map(|_| read.query.scope())),
            Request::Write(change) => (change.weight(), None),
            Request::Renew(_) => (0, None),
        };
        // A session must not end because its owner has large writes waiting.
        if self.requests.is_exhausted(account, ACCOUNT_REQUESTS)
            || bytes > 0 && self.bytes.is_exhausted(account, ACCOUNT_REQUEST_BYTES)
        {
            return Err(Limit::Requests);
        }
        if let Some(key) = watch.clone().map(|scope| (account, scope)) {
            if !self.watchers.contains_key(&key) {
                if self.watches.is_exhausted(account, ACCOUNT_WATCHES) {
                    return Err(Limit::Watches);
                }
                self.watches.add(account, 1);
            }
            *self.watchers.entry(key).or_default() += 1;
        }
        self.requests.add(account, 1);
        self.bytes.add(account, bytes);
        Ok(Charge { account, bytes, watch })
    }

    pub(super) fn refund(&mut self, Charge { account, bytes, watch }: Charge) {
        self.requests.subtract(account, 1);
        self.bytes.subtract(account, bytes);
        let Some(key) = watch.map(|scope| (account, scope)) else { return };
        match self.watchers.remove(&key).expect("its watch was charged") {
            1 => self.watches.subtract(account, 1),
            count => _ = self.watchers.insert(key, count - 1),
        }
    }
}

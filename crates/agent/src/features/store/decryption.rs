//! Decrypts the results of clients, and remembers the values that did not verify until they are repaired.
//!
//! No client need read such a key again, and another host may repair it. So this part reads it again by itself. It also reads
//! each prefix after a reload, because a wrong or removed key must be noticed while the operator still has the right one.

use crate::cx::Cx;
use crate::cx::request::KvAsk;
use crate::limits::UNVERIFIED_KEYS;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Weak};
use villein_core::store::kv::{Found, Op, Query, Read, Request, Scope, Verb};
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};
use villein_model::account::Account;
use villein_model::encryption::{Decrypted, Decrypting, EncryptedPrefixes, Expected, Fault, KeyFault};

/// Pause between two reads of the unverified values that clients have met, which show whether they have been repaired.
const UNVERIFIED_RECHECK: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
pub(super) struct Decryption {
    last: Option<Shared>,
    /// The long results, which take turns.
    jobs: VecDeque<Job>,
    pub(super) unverified: BTreeMap<Text, Fault>,
    recheck_at: Option<Instant>,
    /// The keys of the recheck that is under way. It is empty while a whole prefix is read.
    rechecking: Vec<Text>,
    /// The prefixes that have not been read since the last reload.
    unread: Vec<Text>,
}

/// A result and its decrypted form. All watchers of a scope get the same result, so it is decrypted and held only once.
#[derive(Debug)]
struct Shared {
    stored: Weak<Found>,
    plain: Weak<Found>,
    faults: Arc<[KeyFault]>,
}

/// A long result, and the requests that wait for it.
#[derive(Debug)]
struct Job {
    stored: Arc<Found>,
    expected: Expected,
    progress: Decrypting,
    requests: Vec<u64>,
}

impl Decryption {
    /// Decrypts the result of a request. Without a result, it comes from a later [`step`](Decryption::step).
    pub(super) fn begin(
        &mut self,
        request: u64,
        found: &Arc<Found>,
        expected: Expected,
        cx: &Cx<'_>,
    ) -> Option<Decrypted> {
        let prefixes = &cx.settings.dynamic.encrypted_prefixes;
        if let Some(last) = self.last.as_ref().filter(|last| last.stored.as_ptr() == Arc::as_ptr(found))
            && let Some(found) = last.plain.upgrade()
        {
            return Some(Decrypted { found, faults: last.faults.clone() });
        }
        if let Some(job) = self.jobs.iter_mut().find(|job| Arc::ptr_eq(&job.stored, found)) {
            job.requests.push(request);
            return None;
        }
        if expected.accepts(found, prefixes) {
            return Some(self.keep(found, Decrypted { found: found.clone(), faults: Arc::default() }));
        }

        let mut progress = Decrypting::new(expected.clone(), found.clone());
        let Some(result) = progress.step(prefixes) else {
            self.jobs.push_back(Job { stored: found.clone(), expected, progress, requests: vec![request] });
            return None;
        };
        Some(self.keep(found, result))
    }

    /// Continues one long result. Returns it with its requests once it is complete.
    pub(super) fn step(&mut self, cx: &Cx<'_>) -> Option<(Vec<u64>, Decrypted)> {
        let mut job = self.jobs.pop_front()?;
        let Some(result) = job.progress.step(&cx.settings.dynamic.encrypted_prefixes) else {
            self.jobs.push_back(job);
            return None;
        };
        Some((job.requests, self.keep(&job.stored, result)))
    }

    fn keep(&mut self, stored: &Arc<Found>, result: Decrypted) -> Decrypted {
        let faults = result.faults.clone();
        self.last =
            Some(Shared { stored: Arc::downgrade(stored), plain: Arc::downgrade(&result.found), faults });
        result
    }

    /// Begins the long results again, because a reload may have withdrawn a key.
    pub(super) fn restart(&mut self) {
        for job in &mut self.jobs {
            job.progress = Decrypting::new(job.expected.clone(), job.stored.clone());
        }
    }

    /// Takes the faults of a client's result.
    pub(super) fn note(&mut self, faults: &[KeyFault], now: Instant) {
        // Most hosts lack the key on purpose.
        for KeyFault { key, fault } in faults.iter().filter(|one| one.fault != Fault::NoKey) {
            if self.unverified.len() < UNVERIFIED_KEYS {
                self.unverified.insert(key.clone(), fault.clone());
            }
        }
        if !self.unverified.is_empty() && self.rechecking.is_empty() {
            self.recheck_at.get_or_insert(now + UNVERIFIED_RECHECK);
        }
    }

    /// A write of this host or a reload may have repaired the values.
    pub(super) fn hurry(&mut self, now: Instant) {
        self.last = None;
        self.recheck_at = self.recheck_at.map(|_| now);
    }

    pub(super) fn read_prefixes(&mut self, prefixes: &EncryptedPrefixes, now: Instant) {
        let with_keys = prefixes.0.iter().filter(|prefix| !prefix.keys.is_empty());
        self.unread = with_keys.map(|prefix| prefix.name.clone()).collect();
        if !self.unread.is_empty() {
            self.recheck_at = Some(now);
        }
    }

    pub(super) fn take_due_recheck(&mut self, now: Instant) -> Option<KvAsk> {
        self.recheck_at.take_if(|at| *at <= now)?;
        self.rechecking.clear();
        let request = if let Some(prefix) = self.unread.pop() {
            Request::Read(Read { query: Query::Get(Scope::Tree(prefix)), is_stale: false }, None)
        } else if self.unverified.is_empty() {
            return None;
        } else {
            self.rechecking.extend(self.unverified.keys().cloned());
            let ops = self.rechecking.iter().map(|key| Op::new(Verb::GetOrEmpty, key.clone())).collect();
            Request::transaction(ops, false)
        };

        Some(KvAsk {
            request,
            account: Account::Templates,
            author: String::new(),
            is_hidden: false,
            wants_ciphertext: false,
        })
    }

    /// `faults` is `None` if the read has failed.
    pub(super) fn on_rechecked(&mut self, faults: Option<&[KeyFault]>, now: Instant) {
        let rechecked = std::mem::take(&mut self.rechecking);
        if faults.is_some() {
            self.unverified.retain(|key, _| !rechecked.contains(key));
        }
        self.note(faults.unwrap_or_default(), now);
        if rechecked.is_empty() || !self.unread.is_empty() {
            self.recheck_at = Some(now);
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        if self.jobs.is_empty() { self.recheck_at } else { Some(Instant::ORIGIN) }
    }
}

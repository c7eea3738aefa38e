//! The values that templates read: it watches them at any replica, and keeps them in `SNAPSHOT.values` for a start without one.
//!
//! Invariant: a cached value is replaced only by a newer one, and dropped only while the store answers or no template reads any.

use super::groups::Groups;
use super::mirror::keys::Tree;
use super::report::HoldReason;
use super::verified::{Values, Verified};
use crate::cx::Cx;
use crate::cx::effect::Effect;
use crate::cx::request::{KvAsk, KvClient};
use crate::cx::state_file::{self, StateFile};
use crate::limits::CONSUL_WAIT;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use villein_core::store::encode;
use villein_core::store::kv::{Block, Error, Found, Outcome, Scope};
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};
use villein_model::encryption::{EncryptedPrefixes, KeyFault};
use villein_model::io::{FileContents, FileId};
use xxhash_rust::xxh64::xxh64;

/// Time for which a file waits for a value that is not cached, and the pause after a failed read.
const VALUE_WAIT: Duration = Duration::from_secs(1);

const MAGIC: &[u8] = b"villein values 1\n";

/// The store's ID, the templates that have had all their values, and the results.
type Stored = (Option<u64>, BTreeSet<u64>, Vec<(Scope, Found)>);

#[derive(Debug, Default)]
pub(super) struct Cache {
    stage: Stage,
    store: Option<u64>,
    complete: BTreeSet<u64>,
    slots: BTreeMap<Scope, Slot>,
    /// Since the last tick: whether anything has happened, and whether the store has answered.
    has_news: bool,
    has_contact: bool,
    is_unsaved: bool,
    due: Option<Instant>,
}

#[derive(Debug, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Unused,
    Loading,
    Ready,
}

#[derive(Debug)]
struct Slot {
    /// The last result, or why there has been none.
    outcome: Option<Outcome>,
    /// What files get of that result.
    verified: Option<Verified>,
    /// When to ask next, or since when an answer is awaited.
    ask_at: Instant,
    is_asked: bool,
    /// What the next read waits to differ from; `None` for the first one, and after a failure.
    index: Option<u64>,
    /// Since when its reads have failed, and the last reason.
    failure: Option<(Instant, Error)>,
}

impl Cache {
    pub(super) fn on_file(
        &mut self,
        id: FileId,
        result: &Result<Option<FileContents>, &str>,
        cx: &mut Cx<'_>,
    ) {
        if let Some(state_file::Outcome::Read(file)) = StateFile::Values.on_file(id, result, cx) {
            let (store, complete, results) = file.and_then(decode).unwrap_or_default();
            let slot = |(scope, found)| {
                let (found, prefixes) = (Arc::new(found), &cx.settings.dynamic.encrypted_prefixes);
                let verified = Some(Verified::new(&scope, &found, Some(&found), prefixes));
                (scope, Slot { outcome: Some(Ok(found)), verified, ..Slot::new(cx.clock.now) })
            };
            let slots = results.into_iter().map(slot).collect();
            *self = Cache { stage: Stage::Ready, store, complete, slots, has_news: true, ..Cache::default() };
        }
    }

    pub(super) fn on_answer(&mut self, scope: &Scope, outcome: Outcome, cx: &Cx<'_>) {
        if outcome.is_ok()
            && cx.voters.store().is_some()
            && std::mem::replace(&mut self.store, cx.voters.store()) != self.store
        {
            // Places in the logs of two stores cannot be compared.
            for found in self.slots.values_mut().filter_map(|slot| slot.outcome.as_mut()?.as_mut().ok()) {
                Arc::make_mut(found).applied = 0;
            }
            self.verify_all(cx);
        }
        let Some(slot) = self.slots.get_mut(scope) else { return };
        (self.has_news, slot.is_asked) = (true, false);
        self.has_contact |= outcome.is_ok();
        // A key that changes all the time must not keep the disk busy.
        slot.ask_at = (slot.ask_at + VALUE_WAIT).max(cx.clock.now);
        let since = slot.failure.map_or(cx.clock.now, |(since, _)| since);
        slot.failure = outcome.as_ref().err().map(|error| (since, *error));
        let is_newer = match (&slot.outcome, &outcome) {
            (Some(Ok(old)), Ok(new)) => {
                old.applied <= new.applied && (old.index, &old.items) != (new.index, &new.items)
            }
            (old, _) => !matches!(old, Some(Ok(_))),
        };
        if is_newer {
            self.is_unsaved |= outcome.is_ok();
            slot.outcome = Some(outcome);
            slot.verified = slot.verify(scope, &cx.settings.dynamic.encrypted_prefixes);
        }
        // After a failure, a plain read shows whether it is over. So a key without a watch is polled.
        slot.index = match (slot.found(), slot.failure) {
            (Some(found), None) => Some(found.index),
            (Some(_), Some(_)) | (None, Some((_, Error::Exceeds(_)))) => None,
            // Any result differs from none, so this read does not wait either.
            (None, _) => Some(0),
        };
    }

    /// The encrypted prefixes or their keys may have changed.
    pub(super) fn on_reload(&mut self, cx: &Cx<'_>) {
        self.verify_all(cx);
    }

    fn verify_all(&mut self, cx: &Cx<'_>) {
        for (scope, slot) in &mut self.slots {
            let Some(new) = slot.verify(scope, &cx.settings.dynamic.encrypted_prefixes) else { continue };
            let old = slot.verified.as_ref().expect("each result is verified when it arrives");
            self.is_unsaved |= old.stored.items != new.stored.items;
            self.has_news |= self.is_unsaved || old.values != new.values || old.plain != new.plain;
            slot.verified = Some(new);
        }
    }

    /// The encrypted values of this scope that files do not get.
    pub(super) fn faults(&self, scope: &Scope) -> &[KeyFault] {
        self.slots.get(scope).and_then(|slot| slot.verified.as_ref()).map_or(&[], |verified| &verified.faults)
    }

    /// `None` if no value of this scope is cached. Otherwise, since when and why it cannot be refreshed, if that is so.
    pub(super) fn freshness(&self, scope: &Scope) -> Option<Result<(), (Instant, Error)>> {
        let slot = self.slots.get(scope).filter(|slot| slot.found().is_some())?;
        Some(slot.failure.map_or(Ok(()), Err))
    }

    /// What files would get of all cached results with these prefixes.
    pub(super) fn cached(&self, prefixes: &EncryptedPrefixes) -> BTreeMap<Scope, Values> {
        self.slots
            .iter()
            .filter_map(|(scope, slot)| Some((scope.clone(), slot.verify(scope, prefixes)?.values)))
            .collect()
    }

    /// The keys below a prefix; `None` until there is an answer.
    pub(super) fn tree(&self, prefix: &Text) -> Option<Result<Tree, HoldReason>> {
        let slot = self.slots.get(&Scope::Tree(prefix.clone()))?;
        Some(match slot.outcome.as_ref()? {
            Ok(all) => Ok(Tree { all: all.clone(), plain: slot.verified.as_ref()?.plain.clone() }),
            Err(error) => Err(HoldReason::NoValues(*error)),
        })
    }

    /// Fetches what the templates read, and gives them what has arrived. Returns whether anything may have changed.
    pub(super) fn on_tick(&mut self, groups: &mut Groups, cx: &mut Cx<'_>) -> bool {
        let lookups = || groups.files().filter_map(|file| file.lookups.as_ref());
        let is_unused = lookups().next().is_none();
        if self.stage == Stage::Unused && !is_unused {
            self.stage = if StateFile::Values.open(true, cx) { Stage::Loading } else { Stage::Ready };
        }
        let is_due = self.has_news
            || is_unused && !self.slots.is_empty()
            || self.due.is_some_and(|due| due <= cx.clock.now);
        if self.stage != Stage::Ready || !is_due && !lookups().any(|one| one.has_news) {
            return false;
        }
        self.has_news = false;
        if (std::mem::take(&mut self.has_contact) || is_unused)
            && groups.files().all(super::file::GeneratedFile::has_template)
        {
            let is_wanted = |scope: &Scope| lookups().any(|one| one.scopes.contains_key(scope));
            for (scope, _) in self.slots.extract_if(.., |scope, _| !is_wanted(scope)) {
                cx.emit(Effect::AskStore(KvClient::Files(scope), None));
                self.is_unsaved = true;
            }
            self.complete.retain(|template| lookups().any(|one| one.template == *template));
        }
        for one in lookups() {
            self.is_unsaved |= one.was_complete && self.complete.insert(one.template);
            for scope in one.scopes.keys() {
                self.slots.entry(scope.clone()).or_insert_with(|| Slot::new(cx.clock.now));
            }
        }
        self.due = self.slots.iter_mut().filter_map(|(scope, slot)| slot.advance(scope, cx)).min();
        groups.change(|group| {
            let news = group.files.iter_mut().filter_map(|file| {
                let one = file.lookups.as_mut()?;
                one.was_complete |= self.complete.contains(&one.template);
                one.update(|scope| self.slots.get(scope)?.values())
            });
            for urgency in news.collect::<Vec<_>>() {
                group.change(urgency, cx.clock.now);
            }
        });
        true
    }

    pub(super) fn save(&mut self, cx: &mut Cx<'_>) {
        if self.is_unsaved && !StateFile::Values.is_busy(cx) {
            self.is_unsaved = false;
            let results: Vec<_> = self
                .slots
                .iter()
                .filter_map(|(scope, slot)| Some((scope, &*slot.verified.as_ref()?.stored)))
                .collect();
            StateFile::Values.write(seal(&encode(&(self.store, &self.complete, results))), cx);
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        if self.has_news { Some(Instant::ORIGIN) } else { self.due }
    }
}

impl Slot {
    fn new(now: Instant) -> Slot {
        Slot { outcome: None, verified: None, ask_at: now, is_asked: false, index: None, failure: None }
    }

    fn verify(&self, scope: &Scope, prefixes: &EncryptedPrefixes) -> Option<Verified> {
        let found = self.outcome.as_ref()?.as_ref().ok()?;
        Some(Verified::new(scope, found, self.verified.as_ref().map(|earlier| &*earlier.stored), prefixes))
    }

    /// `None` until there is an answer.
    fn values(&self) -> Option<Values> {
        match self.outcome.as_ref()? {
            Ok(_) => Some(self.verified.as_ref()?.values.clone()),
            Err(error) => Some(Err(HoldReason::NoValues(*error))),
        }
    }

    fn found(&self) -> Option<&Found> {
        self.outcome.as_ref()?.as_deref().ok()
    }

    /// Returns when it is due again.
    fn advance(&mut self, scope: &Scope, cx: &mut Cx<'_>) -> Option<Instant> {
        if !self.is_asked && self.ask_at <= cx.clock.now {
            self.is_asked = true;
            let ask =
                KvAsk::of_files(scope.clone(), self.index.map(|index| Block { index, wait: CONSUL_WAIT }));
            cx.emit(Effect::AskStore(KvClient::Files(scope.clone()), Some(ask)));
        }
        let overdue = self.ask_at + VALUE_WAIT;
        if overdue <= cx.clock.now {
            self.outcome.get_or_insert(Err(Error::Unreachable));
        }
        if self.is_asked { self.outcome.is_none().then_some(overdue) } else { Some(self.ask_at) }
    }
}

fn seal(body: &[u8]) -> Vec<u8> {
    [MAGIC, &xxh64(body, 0).to_le_bytes(), body].concat()
}

fn decode(file: &[u8]) -> Option<Stored> {
    let (sum, body) = file.strip_prefix(MAGIC)?.split_first_chunk()?;
    (u64::from_le_bytes(*sum) == xxh64(body, 0)).then(|| postcard::from_bytes(body).ok())?
}

/// Decodes and encodes what follows the checksum, for the fuzzer.
pub fn rewrite(body: &[u8]) -> Option<Vec<u8>> {
    decode(&seal(body)).as_ref().map(encode)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// Store 7, template 8, and the key `a` with the value `v`.
    const BODY: &[u8] = b"\x01\x07\x01\x08\x01\x00\x01a\x05\x06\x01\x00\x01a\x01v\x00\x04\x05\x00\x00";

    #[test]
    fn first_format_is_read() {
        let (store, complete, results) = decode(&seal(BODY)).expect("it is valid");
        assert_eq!((store, complete, &results[0].0), (Some(7), [8].into(), &Scope::Key("a".into())));
        assert!(results[0].1.entries().map(|(_, entry)| &*entry.value).eq([b"v"]));
    }

    proptest! {
        #[test]
        fn damaged_file_is_ignored(at in 0..seal(BODY).len(), change in 1..=u8::MAX) {
            let mut file = seal(BODY);
            file[at] ^= change;
            prop_assert_eq!((decode(&file), decode(&file[..at])), (None, None));
        }
    }
}

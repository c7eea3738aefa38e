//! Finds the stored values that this host can decrypt now, and could not after a reload.
//!
//! The running agent may have the last copy of their key. Invariant: a key counts as unneeded only if a quorum has shown that. An
//! agent that knows of no store may only have lost its state, and not have heard of the voters yet.

use super::findings::{Findings, HarmKind};
use crate::cx::Cx;
use crate::cx::effect::Effect;
use crate::cx::request::{KvAsk, KvClient};
use std::collections::BTreeMap;
use std::sync::Arc;
use villein_core::store::kv::{Error, Found, Item, Outcome, Scope};
use villein_core::text::Text;
use villein_core::time::Instant;
use villein_model::encryption::{EncryptedPrefixes, Prefix};
use villein_model::kv::{describe, is_below};
use villein_model::limits::{ELEMENT_WORK, STEP_BYTES, STEP_WORK};
use villein_model::remedy::argument;
use villein_model::text::escape;

#[derive(Debug)]
pub(super) struct NeededKeys {
    current: Arc<EncryptedPrefixes>,
    proposed: Arc<EncryptedPrefixes>,
    /// The trees that have not been asked for.
    unread: Vec<Text>,
    step: Step,
    /// By the prefix and the ID of the key.
    needs: BTreeMap<(Text, String), Need>,
    /// Why a tree could not be read.
    failure: Option<Error>,
    is_cancelled: bool,
}

#[derive(Debug)]
enum Step {
    Idle,
    Reading(Scope),
    /// A tree is examined in steps, because a full store would stall the agent.
    Examining {
        found: Arc<Found>,
        next: usize,
    },
}

/// The values that need one key.
#[derive(Debug)]
struct Need {
    first: Text,
    count: usize,
}

impl NeededKeys {
    pub(super) fn new(current: &Arc<EncryptedPrefixes>, proposed: &Arc<EncryptedPrefixes>) -> NeededKeys {
        NeededKeys {
            unread: trees(losing_keys(current, proposed)),
            current: current.clone(),
            proposed: proposed.clone(),
            step: Step::Idle,
            needs: BTreeMap::new(),
            failure: None,
            is_cancelled: false,
        }
    }

    /// Returns whether it has ended. The store's client ends a read that gets no answer.
    pub(super) fn advance(&mut self, cx: &mut Cx<'_>) -> bool {
        if self.is_cancelled {
            if let Step::Reading(scope) = std::mem::replace(&mut self.step, Step::Idle) {
                cx.emit(Effect::AskStore(KvClient::Preview(scope), None));
            }
            return true;
        }

        self.examine();
        if !matches!(self.step, Step::Idle) {
            return false;
        }

        let Some(tree) = self.unread.pop() else { return true };
        let scope = Scope::Tree(tree);
        cx.emit(Effect::AskStore(
            KvClient::Preview(scope.clone()),
            Some(KvAsk::of_ciphertext(scope.clone())),
        ));
        self.step = Step::Reading(scope);
        false
    }

    pub(super) fn on_value(&mut self, scope: &Scope, outcome: Outcome) {
        if !matches!(&self.step, Step::Reading(asked) if asked == scope) {
            return;
        }
        self.step = match outcome {
            Ok(found) => Step::Examining { found, next: 0 },
            Err(error) => {
                self.failure = Some(error);
                self.unread.clear();
                Step::Idle
            }
        };
    }

    pub(super) fn cancel(&mut self) {
        self.is_cancelled = true;
    }

    pub(super) fn is_busy(&self) -> bool {
        !matches!(self.step, Step::Idle)
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        matches!(self.step, Step::Examining { .. }).then_some(Instant::ORIGIN)
    }

    /// Examines the next values of the tree that has arrived.
    fn examine(&mut self) {
        let Step::Examining { found, next } = &mut self.step else { return };
        let mut bytes = 0;
        for item in found.items[*next..].iter().take(STEP_WORK / ELEMENT_WORK) {
            if bytes >= STEP_BYTES {
                break;
            }
            *next += 1;
            let Item::Key(name, entry) = item else { continue };
            let Some((prefix, key)) = self.current.of(name).zip(self.current.key_for(name, &entry.value))
            else {
                continue;
            };
            if self.proposed.key_for(name, &entry.value) == Some(key) {
                continue;
            }

            // A value that does not verify now is not lost by this change, which may even correct a wrong key.
            bytes += entry.value.len();
            if self.current.decrypt(name, &entry.value).is_ok() {
                let need = self.needs.entry((prefix.name.clone(), key.id.clone()));
                need.or_insert_with(|| Need { first: name.clone(), count: 0 }).count += 1;
            }
        }

        if *next == found.items.len() {
            self.step = Step::Idle;
        }
    }

    pub(super) fn evaluate(&self, findings: &mut Findings) {
        for ((prefix, id), Need { first, count }) in &self.needs {
            let (shown, first) = (escape::line(prefix), escape::line(first));
            let values = if *count == 1 {
                format!("'{first}'")
            } else {
                format!("{count} values, such as '{first}',")
            };
            let text = format!(
                "{values} could no longer be read without the key '{id}' of {shown}, of which the running agent may have the last \
                 copy: keep that key until 'villein kv encrypt {}' has encrypted all values with a new one",
                argument(prefix)
            );
            findings.harm(HarmKind::KeyNeeded, &shown, text);
        }

        let Some(error) = self.failure else { return };
        for prefix in losing_keys(&self.current, &self.proposed) {
            let shown = escape::line(&prefix.name);
            let text = format!(
                "{shown} would lose a key, and it is unknown whether stored values need it: {}",
                describe(error)
            );
            findings.harm(HarmKind::KeyMayBeNeeded, &shown, text);
        }
    }
}

/// The prefixes of which a key would no longer apply to all the names that it applies to now.
fn losing_keys<'a>(
    current: &'a EncryptedPrefixes,
    proposed: &'a EncryptedPrefixes,
) -> impl Iterator<Item = &'a Prefix> {
    current.0.iter().filter(|old| {
        // The longest prefix of a name counts, so a new one inside the old one takes its names over.
        let inner = proposed.0.iter().filter(|new| {
            is_below(&new.name, &old.name)
                && current.of(&new.name).is_some_and(|owner| owner.name == old.name)
        });
        let mut successors = inner.map(Some).chain([proposed.of(&old.name)]);
        successors.any(|new| old.keys.iter().any(|key| new.is_none_or(|new| !new.keys.contains(key))))
    })
}

/// Trees that have each name below these prefixes once. A name may have leading and doubled slashes.
fn trees<'a>(prefixes: impl Iterator<Item = &'a Prefix>) -> Vec<Text> {
    let mut all: Vec<&[u8]> = Vec::new();
    for prefix in prefixes {
        let first_part = prefix.name.split_inclusive(|byte| *byte == b'/').next().unwrap_or_default();
        all.extend([first_part, b"/"]);
    }

    all.sort_unstable();
    all.dedup_by(|tree, earlier| tree.starts_with(earlier));
    all.into_iter().map(Text::from).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use villein_model::encryption::ValueKey;

    /// Reads `PREFIX=KEY,KEY PREFIX=`. The ID of a key is its first letter.
    fn prefixes(text: &str) -> EncryptedPrefixes {
        let prefix = |entry: &str| {
            let (name, keys) = entry.split_once('=').expect("it has keys");
            let keys =
                keys.split_terminator(',').map(|key| ValueKey::new(&key[..1], key.as_bytes())).collect();
            Prefix { name: name.into(), accepts_plain: false, keys, encrypts_with: None }
        };
        EncryptedPrefixes(text.split_whitespace().map(prefix).collect())
    }

    #[test]
    fn store_is_read_only_where_a_key_stops_applying() {
        for (current, proposed, expected) in [
            ("", "s/=a", ""),
            ("s/=", "", ""),
            ("s/=a", "s/=b,a", ""),
            ("s/=a s/t/=b", "s/=a s/t/=b", ""),
            ("s/=a", "s/=a s/t/=a", ""),
            ("s/t/=a", "s/=a", ""),
            ("s/=a,b", "s/=b", "/ s/"),
            ("s/=a", "s/=another", "/ s/"),
            ("s/=a", "s/=", "/ s/"),
            ("s/=a", "s/=a s/t/=b", "/ s/"),
            ("s/=a s/t/=b u/v/=c", "", "/ s/ u/"),
            ("=a s/=b", "", "*"),
        ] {
            let read = NeededKeys::new(&prefixes(current).into(), &prefixes(proposed).into()).unread;
            let shown =
                read.iter().map(|tree| if tree.is_empty() { "*".to_owned() } else { tree.to_string() });
            assert_eq!(shown.collect::<Vec<_>>().join(" "), expected, "{current} to {proposed}");
        }
    }
}

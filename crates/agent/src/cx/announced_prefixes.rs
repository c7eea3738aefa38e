//! The encrypted prefixes that other hosts announce. They keep a host that lacks the setting from storing a secret in plain text.
//!
//! Any member can announce a prefix, so this is a guard against mistakes and no permission. Invariant: an announcement only ever
//! refuses a plain write. It changes no read, no deletion and no lock, and nothing on a host that has the setting.

use std::collections::{BTreeMap, BTreeSet};

use super::Cx;
use villein_core::Node;
use villein_core::catalog::Lists;
use villein_core::store::kv::{Op, Verb};
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};
use villein_model::encryption::{Fault, KeyFault, Mode, has_header};
use villein_model::kv::is_below;
use villein_model::marker::Marker;
use villein_model::presence::Presence;

/// Time for which a host warns that it lacks an encrypted prefix, after it has refused a write there.
const PLAIN_WRITE_MEMORY: Duration = Duration::from_hours(1);

/// The announcements by prefix, so that a write does not visit the lists of all hosts.
#[derive(Debug, Default)]
pub(crate) struct AnnouncedPrefixes(BTreeMap<Text, Announcement>);

#[derive(Debug, Default)]
struct Announcement {
    /// Never empty. A failed host keeps its list, and so its place here.
    hosts: BTreeSet<Text>,
    /// When this host has last refused a write because of it.
    refused_at: Option<Instant>,
}

/// A prefix below which this host has lately refused a write, and would do so again.
#[derive(Debug)]
pub(crate) struct MissingPrefix<'a> {
    pub(crate) prefix: &'a Text,
    pub(crate) announcer: &'a Text,
    /// Time since the last refusal.
    pub(crate) age: Duration,
}

impl AnnouncedPrefixes {
    pub(crate) fn on_list_changed(&mut self, host: &Text, lists: &Lists) {
        for announcement in self.0.values_mut() {
            announcement.hosts.remove(host);
        }
        for marker in lists.get(host).into_iter().flat_map(|list| Marker::all_in(list)) {
            if let Marker::EncryptedPrefix(prefix) = marker {
                self.0.entry(prefix).or_default().hosts.insert(host.clone());
            }
        }
        self.0.retain(|_, announcement| !announcement.hosts.is_empty());
    }

    /// Refuses a transaction that would store a plain value below an announced prefix, and remembers that for `status`.
    pub(crate) fn admit(ops: &[Op], mode: Mode, cx: &mut Cx<'_>) -> Result<(), KeyFault> {
        if mode == Mode::Force {
            return Ok(());
        }

        let own = &cx.settings.dynamic.encrypted_prefixes;
        for op in ops.iter().filter(|op| sets_plain_value(op) && own.of(&op.key).is_none()) {
            for (prefix, announcement) in &mut cx.announced_prefixes.0 {
                if is_below(&op.key, prefix)
                    && let Some(host) = announcement.live_host(cx.node).cloned()
                {
                    announcement.refused_at = Some(cx.clock.now);
                    let fault = Fault::Announced { prefix: prefix.clone(), host };
                    return Err(KeyFault { key: op.key.clone(), fault });
                }
            }
        }
        Ok(())
    }

    pub(crate) fn missing<'a>(cx: &'a Cx<'_>) -> impl Iterator<Item = MissingPrefix<'a>> {
        let (own, node, now) = (&cx.settings.dynamic.encrypted_prefixes, cx.node, cx.clock.now);
        cx.announced_prefixes.0.iter().filter_map(move |(prefix, announcement)| {
            let age = now.since(announcement.refused_at?);
            if age >= PLAIN_WRITE_MEMORY || own.of(prefix).is_some() {
                return None;
            }
            Some(MissingPrefix { prefix, announcer: announcement.live_host(node)?, age })
        })
    }
}

impl Announcement {
    /// This host's own list may still be that of earlier settings, so it does not count.
    fn live_host(&self, node: &Node) -> Option<&Text> {
        self.hosts.iter().find(|host| ***host != *node.name() && Presence::of(host, node).is_alive())
    }
}

/// Ciphertext passes, so that any host can restore an export.
fn sets_plain_value(op: &Op) -> bool {
    matches!(op.verb, Verb::Set | Verb::Cas(_)) && !has_header(&op.value)
}

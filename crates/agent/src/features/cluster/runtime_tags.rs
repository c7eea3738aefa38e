//! Tags that were set or deleted by command. The snapshot stores them for the next agent.
//!
//! Each is stored with the value that the configuration gave it at the time. The next agent restores it unless that
//! configured value has changed. A reload resets all configured tags, as with Serf. With a tags file nothing is stored here,
//! because that file has all tags. Invariant: a stored tag differs from the configured one.

use std::collections::BTreeSet;

use crate::cx::Cx;
use crate::cx::effect::ReplyTo;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use villein_config::Settings;
use villein_core::command::Command;
use villein_core::limits::META;
use villein_core::member::Tags;
use villein_core::note::Level;
use villein_core::text::Text;
use villein_core::wire::serf::encode_meta;
use villein_model::tags::{TagChange, is_reserved};
use villein_model::text::escape;

/// Stands for a tag that is not there.
const NONE: &str = "-";

/// Tags of this node that do not come from its configuration.
#[derive(Debug)]
pub(crate) struct RuntimeTags {
    configured: Tags,
    /// Names of the tags that commands have changed.
    commanded: BTreeSet<Text>,
    /// The changes as the snapshot stores them.
    stored: Text,
}

/// One tag that a command has changed.
#[derive(Debug, PartialEq)]
struct Change {
    name: Text,
    value: Option<Text>,
    configured: Option<Text>,
}

impl RuntimeTags {
    /// Restores the tags that the previous run has `kept`, and logs that.
    pub(crate) fn restore(settings: &mut Settings, kept: &Text) -> RuntimeTags {
        let configured = settings.node.tags.clone();
        let mut own = RuntimeTags { configured, commanded: BTreeSet::new(), stored: kept.clone() };
        let mut changes = if settings.tags_file.is_some() { Vec::new() } else { read(kept) };
        changes.retain(|change| own.configured.get(&change.name) == change.configured.as_ref());
        if changes.is_empty() {
            return own;
        }
        let mut tags = own.configured.clone();
        for Change { name, value, .. } in &changes {
            match value {
                Some(value) => tags.insert(name.clone(), value.clone()),
                None => tags.remove(name),
            };
        }
        let mut meta = Vec::new();
        encode_meta(&tags, settings.node.protocol, &mut meta);
        let names: Vec<_> = changes.iter().map(|change| escape::line(&change.name)).collect();
        let names = names.join(", ");
        if meta.len() > META {
            let text = format!(
                "dropped tags set at runtime, because the configured tags leave no room for them: {names}"
            );
            settings.start_lines.push((Level::Warn, text));
            return own;
        }
        settings.start_lines.push((Level::Info, format!("restored tags changed at runtime: {names}")));
        settings.node.tags = tags;
        own.commanded = changes.into_iter().map(|change| change.name).collect();
        own
    }

    /// Whether a command has set or deleted this tag.
    pub(crate) fn contains(&self, name: &Text) -> bool {
        self.commanded.contains(name)
    }

    /// Takes note of the tags that a client is about to change.
    pub(crate) fn on_command(&mut self, change: &TagChange) {
        let names = change.delete.iter().chain(change.set.keys());
        self.commanded.extend(names.filter(|name| !is_reserved(name)).cloned());
    }

    /// Applies the tags of a reloaded configuration, which resets every tag that it has or had.
    pub(crate) fn on_reload(&mut self, configured: Tags, cx: &mut Cx<'_>) {
        let before = std::mem::replace(&mut self.configured, configured);
        self.commanded.retain(|name| !before.contains_key(name) && !self.configured.contains_key(name));
        self.persist(cx);
    }

    /// Has the snapshot keep the tags as they are now.
    pub(crate) fn persist(&mut self, cx: &mut Cx<'_>) {
        let tags = cx.node.local_member().tags;
        let is_wanted = cx.settings.tags_file.is_none();
        self.commanded.retain(|name| is_wanted && tags.get(name) != self.configured.get(name));
        let change = |name: &Text| Change {
            name: name.clone(),
            value: tags.get(name).cloned(),
            configured: self.configured.get(name).cloned(),
        };
        let kept = write(self.commanded.iter().map(change));
        if self.stored != kept {
            self.stored = kept.clone();
            cx.command(ReplyTo::Nobody, Command::RememberTags(kept));
        }
    }
}

/// Writes `NAME:VALUE:CONFIGURED` for each change, in base64 and with spaces between them.
fn write(changes: impl Iterator<Item = Change>) -> Text {
    let part =
        |text: Option<Text>| text.map_or_else(|| NONE.to_owned(), |text| BASE64.encode(text.as_bytes()));
    let words =
        changes.map(|change| [Some(change.name), change.value, change.configured].map(part).join(":"));
    words.collect::<Vec<_>>().join(" ").into()
}

/// Reads what [`write`](fn@write) makes. A word that is damaged says nothing.
fn read(kept: &[u8]) -> Vec<Change> {
    let part = |part: &[u8]| {
        if part == NONE.as_bytes() {
            Some(None)
        } else {
            BASE64.decode(part).ok().map(|bytes| Some(Text::from(bytes)))
        }
    };
    let change = |word: &[u8]| {
        let parts: Vec<Option<Text>> = word.split(|byte| *byte == b':').map(part).collect::<Option<_>>()?;
        let [name, value, configured] = parts.try_into().ok()?;
        Some(Change { name: name.filter(|name| !is_reserved(name))?, value, configured })
    };
    kept.split(|byte| *byte == b' ').filter_map(change).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn text() -> impl Strategy<Value = Text> {
        prop::collection::vec(any::<u8>(), 0..6).prop_map(Text::from)
    }

    proptest! {
        #[test]
        fn tag_changes_round_trip(all in prop::collection::vec((text(), prop::option::of(text()), prop::option::of(text())), 0..4)) {
            let changes = || all.iter().cloned().map(|(name, value, configured)| Change { name, value, configured });
            prop_assert_eq!(read(&write(changes())), changes().collect::<Vec<_>>());
        }

        #[test]
        fn corruption_loses_only_one_entry(before in "[a-zA-Z0-9=:-]{0,12}") {
            let changes = read(format!("{before} cm9sZQ==:ZGI=:-").as_bytes());
            let whole = Change { name: "role".into(), value: Some("db".into()), configured: None };
            prop_assert_eq!(changes.last(), Some(&whole));
        }
    }
}

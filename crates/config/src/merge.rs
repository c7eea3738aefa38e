//! Merges the settings of several sources (agent.md 3 and 4).
//!
//! Files are merged in their order, each key by the rule of its type. Flags come last; a boolean flag counts even if it
//! is false, because the operator typed it. Invariant: an empty text, a zero or a false in a file does not undo an
//! earlier value, unless zero has a meaning of its own.

use std::collections::BTreeSet;

use super::decoder::decode;
use super::lint::suspicious::lint_source;
use super::origins::Origins;
use super::raw::{File, Record, Setting, Slot};
use villein_core::text::Text;
use villein_model::io::ConfigFile;

/// Settings of all sources combined.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct MergedSources {
    /// The settings.
    pub file: File,
    /// Problems that do not prevent the start, each as a line for the log.
    pub warnings: Vec<String>,
}

/// Decodes files in their order, and then applies the flags. `Err` is the message for the operator.
pub fn merge(files: &[ConfigFile], flags: &File) -> Result<MergedSources, String> {
    let (mut decoded, mut warnings) = (Vec::new(), Vec::new());
    for ConfigFile { path, bytes } in files {
        let read = decode(bytes).map_err(|why| why.in_file(path))?;
        warnings.extend(read.mistakes.iter().chain(&read.warnings).map(|warning| warning.in_file(path)));
        decoded.push((path.clone(), read));
    }
    warnings.extend(lint_source(flags).iter().map(|warning| warning.in_file("command line")));
    let origins = Origins::new(decoded, flags);
    match origins.copies().into_iter().next() {
        Some(copy) => Err(origins.told(copy)),
        None => Ok(MergedSources { file: origins.merged(), warnings }),
    }
}

impl File {
    /// Merges these files, and then these flags.
    pub fn merged(files: impl IntoIterator<Item = File>, flags: &File) -> File {
        let mut merged = File::default();
        for file in files {
            merged.add(file, false);
        }
        merged.add(flags.clone(), true);
        // With this path, an operator can turn off the snapshot that a file asks for.
        merged.snapshot_path.take_if(|path| path.as_os_str() == "/dev/null");
        merged
    }

    /// Keys whose values differ in `other` and take effect only after a restart.
    pub fn keys_for_a_restart(&self, other: &File) -> Vec<&'static str> {
        let differing = self.differing_settings(other).into_iter();
        differing.filter(|setting| !setting.reload).map(|setting| setting.key).collect()
    }

    /// The settings whose values differ in `other`.
    pub fn differing_settings(&self, other: &File) -> Vec<&'static Setting> {
        let (mut before, mut after) = (self.clone(), other.clone());
        let pairs = before.places().zip(after.places());
        pairs.filter(|((_, before), (_, after))| before != after).map(|((setting, _), _)| setting).collect()
    }

    fn add(&mut self, mut later: File, typed: bool) {
        // Each file with duties may name the voters that they need.
        if same_names(&self.lease_voters, &later.lease_voters) {
            later.lease_voters.clear();
        }
        replace(&mut self.away_time_ns, later.away_time_ns);
        merge_slots(self, &mut later, typed);
    }
}

/// Merges each value of `later` by the rule of its kind. `typed` says that the values come from flags.
fn merge_slots(merged: &mut File, later: &mut File, typed: bool) {
    for ((_, place), (_, value)) in merged.places().zip(later.places()) {
        match (place, value) {
            (Slot::Text(place), Slot::Text(value)) => {
                replace(place, value.take().filter(|text| !text.is_empty()));
            }
            (Slot::Secret(place), Slot::Secret(value)) => {
                replace(place, value.take().filter(|secret| !secret.is_empty()));
            }
            (Slot::Path(place), Slot::Path(value)) => {
                replace(place, value.take().filter(|path| !path.as_os_str().is_empty()));
            }
            (Slot::Flag(place), Slot::Flag(value)) => {
                replace(place, value.filter(|&value| value || typed));
            }
            (Slot::Switch(place), Slot::Switch(value)) => replace(place, *value),
            (Slot::Number(place), Slot::Number(value)) | (Slot::Duration(place), Slot::Duration(value)) => {
                replace(place, value.filter(|&value| value != 0));
            }
            (Slot::Positive(place), Slot::Positive(value)) => {
                replace(place, value.filter(|&value| value > 0));
            }
            (Slot::Tags(place), Slot::Tags(value)) => place.append(value),
            (Slot::Texts(place), Slot::Texts(value)) => place.append(value),
            (Slot::Handlers(place), Slot::Handlers(value)) => place.append(value),
            (Slot::Files(place), Slot::Files(value)) => place.append(value),
            (Slot::Checks(place), Slot::Checks(value)) => place.append(value),
            (Slot::Duties(place), Slot::Duties(value)) => place.append(value),
            (Slot::KvTokens(place), Slot::KvTokens(value)) => place.append(value),
            (Slot::Tls(place), Slot::Tls(value)) => place.append(value),
            (Slot::Jobs(place), Slot::Jobs(value)) => place.append(value),
            (Slot::SiteChecks(place), Slot::SiteChecks(value)) => place.append(value),
            (Slot::EncryptedPrefixes(place), Slot::EncryptedPrefixes(value)) => place.append(value),
            (Slot::KvKeys(place), Slot::KvKeys(value)) => place.append(value),
            (Slot::Services(place), Slot::Services(value)) => place.append(value),
            (place, value) => unreachable!("two files have the same table: {place:?} {value:?}"),
        }
    }
}

/// Whether two lists have the same names, in any order.
pub(super) fn same_names(one: &[Text], other: &[Text]) -> bool {
    one.iter().collect::<BTreeSet<_>>() == other.iter().collect()
}

fn replace<T>(place: &mut Option<T>, value: Option<T>) {
    if value.is_some() {
        *place = value;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entry::handler::HandlerSpec;
    use villein_core::text::Secret;

    #[expect(clippy::unnecessary_wraps, reason = "settings are optional")]
    fn text(text: &str) -> Option<Text> {
        Some(Text::from(text))
    }

    fn tags(tags: &[(&str, &str)]) -> Vec<(Text, Text)> {
        tags.iter().map(|&(name, value)| (Text::from(name), Text::from(value))).collect()
    }

    fn line(line: &str) -> HandlerSpec {
        HandlerSpec::Line(Text::from(line))
    }

    #[test]
    fn later_files_add_to_earlier_ones() {
        let first = File {
            node_name: text("a"),
            rpc_auth: Some(Secret::from("t")),
            tags_file: Some("t.json".into()),
            tags: tags(&[("x", "a"), ("z", "")]),
            protocol: Some(4),
            retry_max_attempts: Some(3),
            retry_interval_ns: Some(5),
            replay_on_join: Some(true),
            enable_compression: Some(false),
            event_handlers: vec![line("a.sh")],
            start_join: vec![Text::from("one")],
            ..File::default()
        };
        let nothing = File {
            node_name: text(""),
            rpc_auth: Some(Secret::from("")),
            tags_file: Some("".into()),
            protocol: Some(-3),
            retry_max_attempts: Some(0),
            retry_interval_ns: Some(0),
            replay_on_join: Some(false),
            ..File::default()
        };
        assert_eq!(File::merged([first.clone(), nothing.clone()], &File::default()), first);
        let second = File {
            node_name: text("b"),
            rpc_auth: Some(Secret::from("u")),
            tags_file: Some("u.json".into()),
            tags: tags(&[("x", "b"), ("y", "b")]),
            protocol: Some(5),
            retry_max_attempts: Some(-1),
            retry_interval_ns: Some(-5),
            rejoin_after_leave: Some(true),
            enable_compression: Some(true),
            event_handlers: vec![line("b.sh")],
            start_join: vec![Text::from("two")],
            ..File::default()
        };
        let expected = File {
            tags: tags(&[("x", "a"), ("z", ""), ("x", "b"), ("y", "b")]),
            replay_on_join: Some(true),
            event_handlers: vec![line("a.sh"), line("b.sh")],
            start_join: vec![Text::from("one"), Text::from("two")],
            ..second.clone()
        };
        assert_eq!(File::merged([first, second], &File::default()), expected);
    }

    #[test]
    fn a_boolean_that_was_typed_counts_also_when_it_is_false() {
        let file = File { replay_on_join: Some(true), enable_syslog: Some(true), ..File::default() };
        let flags = File { replay_on_join: Some(false), enable_compression: Some(true), ..File::default() };
        let packed = File { enable_compression: Some(false), ..File::default() };
        let merged = File::merged([file, packed], &flags);
        assert_eq!(merged.replay_on_join, Some(false));
        assert_eq!(merged.enable_syslog, Some(true));
        assert_eq!(merged.enable_compression, Some(true));
    }

    #[test]
    fn a_snapshot_is_switched_off_by_the_null_device() {
        let of = |path: &str| File { snapshot_path: Some(path.into()), ..File::default() };
        assert_eq!(File::merged([of("s")], &of("/dev/null")).snapshot_path, None);
        assert_eq!(File::merged([of("/dev/null")], &of("s")).snapshot_path, Some("s".into()));
    }

    #[test]
    fn some_keys_need_a_restart() {
        let before = File { bind: text("a"), mdns_disable_ipv6: Some(true), ..File::default() };
        let after = File {
            bind: text("b"),
            log_level: text("debug"),
            tags: tags(&[("x", "y")]),
            role: text("web"),
            event_handlers: vec![line("x")],
            leave_on_terminate: Some(true),
            skip_leave_on_interrupt: Some(true),
            label: text("blue"),
            ..File::default()
        };
        assert_eq!(before.keys_for_a_restart(&after), ["bind", "mdns.disable_ipv6", "label"]);
        assert!(after.keys_for_a_restart(&after).is_empty());
    }
}

//! Finds a `false`, a zero or an empty value that does not undo an earlier file, because the merge drops it (agent.md 4).
//!
//! The [merge](crate::merge) itself tells which values it drops, so its rules are not repeated here.
//! Invariant: a warning names the earlier value's file and line, and never the value, which may be a secret.

use super::effect::Located;
use crate::File;
use crate::decoder::Decoded;
use crate::diagnostic::{Diagnostic, Severity};
use crate::raw::{Record, Slot};

/// Settings that grant access. Whoever tries to undo one of them believes that this access has ended.
pub(super) const GRANTS: [&str; 13] = [
    "http_addr",
    "http_hosts",
    "http_read_token",
    "http_register_token",
    "http_register_loopback",
    "consul_addr",
    "consul_maintenance_loopback",
    "catalog_socket",
    "kv_tokens",
    "docker_image_labels",
    "exec.allow",
    "exec.plain",
    "exec.authorized_keys",
];

/// What one source does to one setting.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Contribution {
    Nothing,
    Kept,
    Dropped,
}

/// Lints the sources of the settings `merged`.
pub(super) fn lint(files: &[(String, Decoded)], flags: &File, merged: &File) -> Vec<Located> {
    let sources: Vec<Vec<Contribution>> =
        files.iter().map(|(_, decoded)| of_file(decoded)).chain([of_flags(flags)]).collect();

    let mut found = Vec::new();
    let mut merged = merged.clone();
    for (row, (setting, slot)) in merged.places().enumerate().filter(|(_, (_, slot))| slot.is_set()) {
        let key = setting.key;
        let is_kept = |source: &Vec<Contribution>| source[row] == Contribution::Kept;
        // A list keeps the entries of all sources. Any other value comes from the last source that has one.
        let is_combined = slot.list_len().is_some() || matches!(slot, Slot::Tags(_));
        let origin =
            if is_combined { sources.iter().position(is_kept) } else { sources.iter().rposition(is_kept) };
        let Some(origin) = origin.filter(|origin| *origin < files.len()) else { continue };

        let (path, decoded) = &files[origin];
        let place = decoded.line(key).map_or_else(|| path.clone(), |line| format!("{path}:{line}"));
        let severity = if GRANTS.contains(&key) { Severity::Warning } else { Severity::Info };
        let reason = format!("has no effect, because {} does not override {place}", dropped_value(&slot));

        for at in (origin + 1..sources.len()).filter(|at| sources[*at][row] == Contribution::Dropped) {
            let diagnostic = Diagnostic {
                line: files.get(at).and_then(|(_, decoded)| decoded.line(key)),
                remedy: "remove the setting there to turn it off, or here to keep it".to_owned(),
                ..Diagnostic::new(severity, key, reason.clone())
            };
            found.push(Located { file: (at < files.len()).then_some(at), diagnostic });
        }
    }
    found
}

fn of_file(decoded: &Decoded) -> Vec<Contribution> {
    let alone = File::merged([decoded.file.clone()], &File::default());
    contributions(alone, File::KEYS.iter().map(|setting| decoded.has(setting.key)))
}

fn of_flags(flags: &File) -> Vec<Contribution> {
    let mut written = flags.clone();
    contributions(File::merged([], flags), written.places().map(|(_, slot)| slot.is_set()))
}

/// Compares, row by row, what the merge keeps of one source with what is written there.
fn contributions(mut kept: File, written: impl Iterator<Item = bool>) -> Vec<Contribution> {
    let rows = kept.places().zip(written);
    rows.map(|((_, slot), is_written)| match (slot.is_set(), is_written) {
        (true, _) => Contribution::Kept,
        (false, true) => Contribution::Dropped,
        (false, false) => Contribution::Nothing,
    })
    .collect()
}

fn dropped_value(slot: &Slot<'_>) -> &'static str {
    match slot {
        Slot::Flag(_) => "false",
        Slot::Number(_) | Slot::Duration(_) => "zero",
        Slot::Positive(_) => "a number below 1",
        _ => "an empty value",
    }
}

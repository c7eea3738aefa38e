//! The report of `reload` for people. What needs attention comes last, where a long diff does not push it off the screen.
//!
//! Invariant: everything from the agent is escaped, because files and the output of checks quote other hosts.

use super::{Verdict, diff};
use std::io::{self, Write};
use villein_model::text::escape;
use villein_rpc::Text;
use villein_rpc::reload::{Change, CheckRun, FileChange, Harm, ReloadReport, SettingChange, state};

pub(super) fn print(
    report: &ReloadReport,
    verdict: Verdict,
    is_dry_run: bool,
    out: &mut impl Write,
) -> io::Result<()> {
    let (pending, immediate): (Vec<_>, Vec<_>) = report.settings.iter().partition(|one| one.needs_restart);
    section("Settings", immediate.into_iter().map(setting), out)?;
    section("Changes", report.changes.iter().map(change), out)?;
    section("Health checks", report.checks.iter().map(|one| check(one, report)), out)?;
    for file in report.files.iter().filter(|file| file.has_contents) {
        writeln!(out, "{}", escape::block(diff::unified(file).as_bytes()))?;
    }
    section("Generated files", report.files.iter().filter_map(|one| file(one, &report.harm)), out)?;
    section("Passed before and after the change", report.verified.iter().map(Text::to_string), out)?;

    section("Warnings", report.warnings.iter().map(Text::to_string), out)?;
    section("Settings that wait for a restart", pending.into_iter().map(setting), out)?;
    section("Files that wait", report.waiting.iter().map(Text::to_string), out)?;
    let title = if verdict == Verdict::Invalid { "Errors" } else { "Harm" };
    section(title, report.harm.iter().map(|harm| harm.text.to_string()), out)?;
    section("Failed", report.failures.iter().map(Text::to_string), out)?;
    section("Taken back", report.restored.iter().map(Text::to_string), out)?;
    writeln!(out, "{}", conclusion(report, verdict, is_dry_run))
}

fn section(title: &str, lines: impl Iterator<Item = String>, out: &mut impl Write) -> io::Result<()> {
    let mut lines = lines.peekable();
    if lines.peek().is_none() {
        return Ok(());
    }

    writeln!(out, "{title}:")?;
    for line in lines {
        let line = escape::block(line.trim_end().as_bytes());
        writeln!(out, "  {}", line.replace('\n', "\n    "))?;
    }
    writeln!(out)
}

fn setting(SettingChange { key, old, new, .. }: &SettingChange) -> String {
    match (old.is_empty(), new.is_empty()) {
        (true, _) => format!("+ {key} = {new}"),
        (_, true) => format!("- {key} = {old}"),
        _ => format!("~ {key} = {old} -> {new}"),
    }
}

fn change(Change { kind, name, action, note }: &Change) -> String {
    if note.is_empty() {
        format!("{kind} {name}: {action}")
    } else {
        format!("{kind} {name}: {action} ({note})")
    }
}

fn check(CheckRun { kind, name, has_passed, why }: &CheckRun, report: &ReloadReport) -> String {
    if *has_passed {
        return format!("{kind} {name}: passes");
    }

    // The program behind a new entry often starts only with this reload, so its failure must not read like an error.
    let is_new =
        report.changes.iter().any(|one| one.kind == *kind && one.name == *name && one.action == "added");
    let is_harmless = is_new && report.harm.iter().all(|harm| harm.subject != *name);
    let consequence = match kind.as_bytes() {
        b"duty" if is_harmless => "This host will offer the new duty",
        b"service" if is_harmless => "The new instance will get traffic",
        _ => return format!("{kind} {name}: fails: {why}"),
    };
    format!("{kind} {name}: does not pass yet: {why}\n{consequence} once the check passes.")
}

/// `None` for a file of which there is nothing to say.
fn file(
    FileChange { path, state, why, check, check_error, .. }: &FileChange,
    harm: &[Harm],
) -> Option<String> {
    if *state == state::UNCHANGED && check.is_empty() {
        return None;
    }

    let mut line = format!("{path}: {state}");
    if !why.is_empty() {
        line = format!("{line} ({why})");
    }
    if !check.is_empty() {
        line = format!("{line}; its check {check}");
    }
    let is_listed_as_harm = harm.iter().any(|one| one.text.ends_with(check_error));
    if !check_error.is_empty() && !is_listed_as_harm {
        line = format!("{line}: {check_error}");
    }
    Some(line)
}

fn conclusion(report: &ReloadReport, verdict: Verdict, is_dry_run: bool) -> &'static str {
    let is_unchecked = |file: &FileChange| {
        file.check.is_empty() && (file.state == state::CHANGED || file.state == state::CREATED)
    };
    match verdict {
        Verdict::Invalid => {
            "Nothing was changed, because the agent cannot load its configuration. The files on disk still hold the error, so a \
             restart would fail. Correct them."
        }
        Verdict::Harmful if is_dry_run => {
            "Dry run: 'villein reload' would refuse this change. The files on disk still hold it."
        }
        Verdict::Harmful => {
            "Refused: nothing was changed. The files on disk still hold the change.\n\
             Correct them, or run 'villein reload -force' if you intend this."
        }
        Verdict::Previewed if !report.has_changes => "Dry run: there is nothing to change.",
        Verdict::Previewed if report.harm.is_empty() && report.files.iter().any(is_unchecked) => {
            "Dry run: no harm was found, but no program has tested the changed files that have no \"check\".\n\
             Run 'villein reload' to apply the change."
        }
        Verdict::Previewed if report.harm.is_empty() => {
            "Dry run: no harm was found. Run 'villein reload' to apply the change."
        }
        Verdict::Previewed => "Dry run: 'villein reload -force' would apply the change.",
        Verdict::Applied if report.has_changes => "Reloaded.",
        Verdict::Applied => "Reloaded; no setting or generated file has changed.",
        Verdict::Failed if report.has_recovered => {
            "The change of these files was taken back, and that has helped. All other settings are in effect.\n\
             The files on disk still hold the change. Correct them, and reload again."
        }
        Verdict::Failed if !report.restored.is_empty() => {
            "The change of these files was taken back, but that has NOT helped. All other settings are in effect.\n\
             The files on disk still hold the change. See 'villein status'."
        }
        Verdict::Failed => {
            "The new configuration is in effect, but a part of the reload has failed. See 'villein status'."
        }
    }
}

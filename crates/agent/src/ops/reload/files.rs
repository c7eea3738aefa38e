//! Reports and judges what a reload does to the generated files.
//!
//! Invariant: the contents of a file that reads the store, or may have done so, enter the report only if every user can read them.

use super::findings::{Action, Findings, HarmKind, Kind};
use super::renames::follows_rename;
use crate::features::files::{Fate, FileEffect, HoldReason, Proposal, would_expose};
use villein_config::Dynamic;
use villein_config::entry::file::FileRule;
use villein_config::raw::RawFile;
use villein_model::text::escape;
use villein_rpc::reload::{FileChange, state};

/// Bytes of old and new contents in its reply, for all files together. A client accepts more, but nobody reads such a diff.
const PREVIEW_BYTES: usize = 8 << 20;

/// `effects` has one element for each entry of the new settings.
pub(super) fn evaluate(
    effects: &[FileEffect],
    proposed: &Dynamic,
    current: &Dynamic,
    proposal: &Proposal,
    findings: &mut Findings,
) {
    // Otherwise a file with the same entry and template is rendered from what it is rendered from now.
    let changes_host = proposed.services != current.services
        || proposed.checks != current.checks
        || mirrors(proposed).ne(mirrors(current));

    let mut room = PREVIEW_BYTES;
    for (effect, rule) in effects.iter().zip(&proposed.files) {
        let is_new = !current.files.iter().any(|old| old.plan.path == rule.plan.path);
        if effect.is_redefined {
            findings.change(
                Kind::File,
                &effect.path,
                if is_new { Action::Added } else { Action::Changed },
                "",
            );
        }

        let change = describe(effect, &mut room);
        let is_written = change.state == state::CHANGED || change.state == state::CREATED;
        findings.report.has_changes |= effect.is_redefined || is_written;
        findings.report.files.push(change);
        for warning in &effect.warnings {
            findings.warn(format!("{}: {warning}", effect.path));
        }

        if effect.was_failing {
            findings.warn(format!(
                "{} was failing before this change, so its failures are not counted as harm",
                effect.path
            ));
        }

        evaluate_losses(effect, proposal, findings);
        evaluate_exposure(effect, rule, findings);
        // Also without a change of its entry, because a key may have been removed too early.
        if matches!(effect.fate, Fate::Held(HoldReason::Unverified)) && !is_new && !effect.was_unverified {
            let text = format!("{} could not be generated: {}", effect.path, HoldReason::Unverified);
            findings.harm(HarmKind::FileFails, &effect.path, text);
        }
        if (effect.is_redefined || changes_host) && !effect.was_failing {
            evaluate_failures(effect, is_new, findings);
        }
    }

    for old in
        current.files.iter().filter(|old| !proposed.files.iter().any(|rule| rule.plan.path == old.plan.path))
    {
        let path = escape::line(old.plan.path.as_os_str().as_encoded_bytes());
        findings.change(Kind::File, &path, Action::Removed, "it stays on the disk, and is no longer updated");

        // Its reader would keep the old file, while the same reload command goes on succeeding.
        let is_new = |rule: &&FileRule| !current.files.iter().any(|other| other.plan.path == rule.plan.path);
        let mut successors = effects.iter().zip(&proposed.files).filter(|(_, rule)| is_new(rule));
        if let Some((effect, _)) =
            successors.find(|(effect, rule)| rule.source == old.source && effect.old.is_none())
        {
            let text = format!(
                "{path} would no longer be updated, because its entry has the new path {}",
                effect.path
            );
            findings.harm(HarmKind::FileAbandoned, &path, text);
        }
    }
}

/// The entries whose directories templates may list.
fn mirrors(settings: &Dynamic) -> impl Iterator<Item = &RawFile> {
    settings.files.iter().filter(|rule| rule.is_mirror()).map(FileRule::spec)
}

/// A dry run found no harm in a change that had to be taken back, and it finds none now.
pub(super) fn warn_of_rollback(restored: &[String], findings: &mut Findings) {
    for path in restored {
        findings.warn(format!(
            "the last change of {path} was taken back, for a fault that no dry run can find; correct that first: \
             'journalctl -u villein' names it"
        ));
    }
}

/// `room` is what the reply still has for contents.
fn describe(effect: &FileEffect, room: &mut usize) -> FileChange {
    let mut change = FileChange { path: effect.path.as_str().into(), ..FileChange::default() };
    match &effect.check {
        Some(Ok(())) => change.check = "passed".into(),
        Some(Err(why)) => {
            change.check = "failed".into();
            change.check_error = why.as_str().into();
        }
        None => {}
    }

    let (state, why) = match &effect.fate {
        Fate::Held(reason) => (state::HELD, reason.to_string()),
        Fate::Failed(why) => (state::FAILED, why.clone()),
        Fate::Contents(new) if effect.old.as_ref() == Some(new) => (state::UNCHANGED, String::new()),
        Fate::Contents(new) => {
            let old = effect.old.as_deref().unwrap_or_default();
            let why = if effect.has_values && !effect.may_be_shown() {
                "its lines are not shown, because it reads the store"
            } else if effect.may_hold_values && !effect.may_be_shown() {
                "its lines are not shown, because it may still have values of the store"
            } else if let Some(left) = room.checked_sub(old.len() + new.len()) {
                *room = left;
                change.has_contents = true;
                change.old = old.into();
                change.new = new[..].into();
                ""
            } else {
                "its lines are not shown, because the files are too large"
            };
            (if effect.old.is_some() { state::CHANGED } else { state::CREATED }, why.to_owned())
        }
    };
    FileChange { state: state.into(), why: why.into(), ..change }
}

fn evaluate_losses(effect: &FileEffect, proposal: &Proposal, findings: &mut Findings) {
    let path = &effect.path;
    // `at_least` keeps the old lines, but nothing would update them any more.
    let verb = if matches!(effect.fate, Fate::Held(_)) { "stop following" } else { "lose" };

    for service in &effect.lost_services {
        let healthy = proposal.healthy(service);
        if healthy > 0 && !follows_rename(effect, service, proposal.services(), proposal.services()) {
            let text =
                format!("{path} would {verb} every instance of {service}, which has {healthy} healthy");
            findings.harm(HarmKind::FileLosesService, path, text);
        }
    }
    if effect.loses_all_members && effect.lost_services.is_empty() {
        findings.harm(HarmKind::FileLosesMembers, path, format!("{path} would {verb} all its members"));
    }
}

/// Without a `mode`, an existing file keeps its own, because a service may depend on it. A file that has had those values before
/// is not judged, because the reload exposes nothing there.
fn evaluate_exposure(effect: &FileEffect, rule: &FileRule, findings: &mut Findings) {
    let is_written = match &effect.fate {
        Fate::Contents(new) => effect.old.as_ref() != Some(new),
        Fate::Held(HoldReason::Unverified) | Fate::Failed(_) => false,
        // It would be written as soon as the reason ends.
        Fate::Held(_) => effect.is_redefined || effect.was_unverified,
    };
    if effect.gains_secret && effect.is_public && is_written && !rule.has_mode() {
        let text = format!("{} {}", effect.path, would_expose(&rule.plan.path));
        findings.harm(HarmKind::FileExposesSecret, &effect.path, text);
    }
}

fn evaluate_failures(effect: &FileEffect, is_new: bool, findings: &mut Findings) {
    let path = &effect.path;
    match &effect.fate {
        Fate::Failed(why) => {
            findings.harm(HarmKind::FileFails, path, format!("{path} could not be generated: {why}"));
        }
        Fate::Held(reason @ HoldReason::NoValues(_)) if effect.is_redefined && !is_new => {
            findings.harm(HarmKind::FileFails, path, format!("{path} could not be generated: {reason}"));
        }
        Fate::Held(_) | Fate::Contents(_) => {}
    }
    if let Some(Err(why)) = &effect.check {
        findings.harm(HarmKind::FileCheckFails, path, format!("{path} would fail its check: {why}"));
    }
}

//! The problems of this host's generated files.

use std::collections::BTreeMap;

use crate::config::entry::file::{FileRule, Source};
use crate::features::files::{FileReport, FileState, HoldReason, ProgramReport, ReloadFault, Reply, Wait};
use crate::limits::{STEP_OVERDUE, VALUE_OUTAGE};
use crate::model::contact::StaleReason;
use crate::model::kv::describe;
use crate::model::problem::{Age, Code, Dependency, Problem, Severity, listed};
use crate::model::remedy::{self, argument};
use crate::records::View;
use crate::text::escape;
use villein_core::store::{Link, kv};
use villein_core::text::Text;
use villein_core::time::Instant;

/// At most one for each file.
pub(super) fn problems(view: View<'_>, now: Instant) -> impl Iterator<Item = Problem> {
    let (files, unfollowed) = (view.features.files.report(), unfollowed(view, now));
    let overdue: BTreeMap<_, _> =
        files.waits().filter(|(_, (_, since))| now.since(*since) >= STEP_OVERDUE).collect();
    files.files().zip(files.programs()).filter_map(move |((path, file), (_, program))| {
        let problem = of_failure(&path, file, program.rule, view, now)
            .or_else(|| of_mismatch(program, now))
            .or_else(|| of_unwritable(&path, view))
            .or_else(|| of_hold(file))
            .or_else(|| {
                overdue
                    .get(&path)
                    .map(|(wait, since)| of_wait(*wait, program.rule).aged(Age::lasting(*since, now)))
            })
            .or_else(|| {
                let (since, error) = unfollowed.get(&path)?;
                let problem = Problem::new(
                    Code::FileKeysUnreadable,
                    "not following its keys",
                    remedy::unreadable_keys(),
                );
                Some(problem.because(&describe(*error)).aged(Age::lasting(*since, now)))
            })
            .or_else(|| of_check(program, now))
            .or_else(|| of_kept(file))
            .or_else(|| of_invalid_keys(file));
        Some(problem?.of(path))
    })
}

/// Those of the files' contents.
pub(super) fn warnings(view: View<'_>) -> impl Iterator<Item = Problem> {
    let by_path: BTreeMap<_, _> = view.features.files.report().files().collect();
    by_path.into_iter().flat_map(|(path, file)| {
        let problem =
            move |what: &String| Problem::new(Code::FileContents, what, remedy::file_warning()).of(&path);
        file.warnings.iter().map(problem)
    })
}

/// What only `doctor` says.
pub(crate) fn notes(view: View<'_>) -> impl Iterator<Item = Problem> {
    view.features.files.report().programs().filter_map(|(path, ProgramReport { rule, reply, .. })| {
        if let Some((_, reply @ Reply::Absent(_))) = reply {
            let problem = Problem::new(Code::FileUnconfirmed, "not confirmed", remedy::unconfirmed_file());
            return Some(problem.because(&format!("the program {reply}")).of(path));
        }

        let could_ask = matches!(rule.source, Source::Template(_)) && rule.loaded.is_none();
        let program = ["HAProxy", "nginx"].into_iter().find(|name| could_ask && rule.reload_names(name))?;
        let problem = Problem::new(Code::FileLoadedUnset, "has no 'loaded'", remedy::unset_loaded());
        Some(problem.because(&format!("{program} can reject a file although its reload succeeds")).of(path))
    })
}

fn of_mismatch(program: ProgramReport<'_>, now: Instant) -> Option<Problem> {
    let (since, reply) = program.reply.filter(|(_, reply)| reply.is_mismatch())?;
    let remedy = match reply {
        Reply::Frozen => remedy::frozen_program(),
        _ if program.is_edited => remedy::edited_file(),
        _ => remedy::unloaded_file(program.rule.program_log()),
    };
    let problem = Problem::new(Code::FileNotLoaded, "not loaded", remedy);
    Some(problem.because(&format!("the program {reply}")).aged(Age::lasting(*since, now)))
}

fn of_check(program: ProgramReport<'_>, now: Instant) -> Option<Problem> {
    let (since, why) = program.check_failure?;
    let problem = Problem::new(Code::FileCheckFailing, "failing its check", remedy::invalid_on_disk());
    Some(
        problem
            .because(&format!("it would stop the next start of its program: {why}"))
            .aged(Age::lasting(*since, now)),
    )
}

fn of_unwritable(path: &str, view: View<'_>) -> Option<Problem> {
    let why = view.local.unwritable.get(path)?;
    let remedy = remedy::unwritable_file(argument(path.as_bytes()));
    Some(Problem::new(Code::FileUnwritable, "not writable", remedy).because(why))
}

fn of_failure(
    path: &str,
    file: &FileReport,
    rule: &FileRule,
    view: View<'_>,
    now: Instant,
) -> Option<Problem> {
    let (since, why) = file.failure.as_ref()?;
    let remedy = match view.features.files.report().source_with_keys(path) {
        _ if file.reload_fault == Some(ReloadFault::Rejected) => remedy::rejected_file(rule.program_log()),
        _ if file.reload_fault == Some(ReloadFault::Frozen) => remedy::frozen_program(),
        _ if file.reload_fault == Some(ReloadFault::FailsEitherWay) => remedy::stopped_program(),
        Some(Source::Key(key)) => remedy::failing_copy(argument(key)),
        Some(Source::Template(template)) => {
            remedy::failing_file_with_keys(argument(template.as_os_str().as_encoded_bytes()))
        }
        _ => remedy::failing_file(),
    };
    let problem = Problem::new(Code::FileFailing, "failing to update", remedy);
    Some(problem.because(why).aged(Age::lasting(*since, now)))
}

fn of_hold(file: &FileReport) -> Option<Problem> {
    match &file.state {
        Some(FileState::Held(reason @ HoldReason::TooFewMembers { .. })) => Some(
            Problem::new(Code::FileTooFewMembers, "not updated", remedy::too_few_members())
                .because(&reason.to_string())
                .depending_on(file.lacking.iter().cloned()),
        ),
        // The partition itself is no longer reported, but its effect is not over.
        Some(FileState::Held(
            reason @ (HoldReason::Stale(StaleReason::Rejoining)
            | HoldReason::OlderState(StaleReason::Rejoining)),
        )) => Some(
            Problem::new(Code::FileRejoining, "not updated", remedy::rejoining())
                .because(&reason.to_string()),
        ),
        Some(FileState::Held(reason @ HoldReason::NoValues(_))) => {
            let problem = Problem::new(Code::FileKeysUnreadable, "not updated", remedy::unreadable_keys());
            Some(problem.with_severity(Severity::Critical).because(&reason.to_string()))
        }
        _ => file.lacks_values.then(|| {
            Problem::new(
                Code::FileKeysUnreadable,
                "uses defaults for keys that are not cached, because it cannot read them",
                remedy::unreadable_keys(),
            )
        }),
    }
}

fn of_wait(wait: Wait, rule: &FileRule) -> Problem {
    match wait {
        Wait::Program => Problem::new(
            Code::FileSlow,
            "has been waiting for its program to load it",
            remedy::slow_program(rule.program_log()),
        ),
        Wait::Disk => Problem::new(Code::FileSlow, "has been waiting for the disk", remedy::hung_disk()),
        Wait::Command => Problem::new(
            Code::FileSlow,
            "has been waiting for its check or reload command",
            remedy::slow_file_command(),
        ),
    }
}

fn of_invalid_keys(file: &FileReport) -> Option<Problem> {
    let remedy = remedy::invalid_value(argument(file.invalid_keys.keys().next()?.as_bytes()));
    let all: Vec<&str> = file.invalid_keys.values().map(String::as_str).collect();
    let what =
        if all.len() == 1 { "skips a value".to_owned() } else { format!("skips {} values", all.len()) };
    Some(
        Problem::new(Code::FileInvalidValue, &what, remedy).because(&escape::line(all.join("; ").as_bytes())),
    )
}

fn of_kept(file: &FileReport) -> Option<Problem> {
    let services: Vec<Text> = file.kept.iter().map(|(name, _)| Text::from(&**name)).collect();
    let problem = Problem::new(
        Code::FileKeepsInstances,
        "not updated",
        remedy::kept_instances(argument(services.first()?)),
    );
    let dependencies = file.kept.iter().map(|(name, _)| Dependency::Service(name.clone()));
    let why = format!("keeping the last known instances of {}", listed(&services));
    Some(problem.because(&why).depending_on(dependencies))
}

/// The files whose values may be outdated, with the time since which that is so, and the reason.
fn unfollowed(view: View<'_>, now: Instant) -> BTreeMap<String, (Instant, kv::Error)> {
    // A watch that no replica serves does not fail.
    let silence =
        view.features.store.report().link.and_then(Link::answered_at).map(|at| (at, kv::Error::Unreachable));
    let is_lasting = |(since, _): &(Instant, kv::Error)| now.since(*since) >= VALUE_OUTAGE;
    let followers = view.features.files.report().followers();
    followers
        .filter_map(|(path, failure)| Some((path, failure.into_iter().chain(silence).find(is_lasting)?)))
        .collect()
}

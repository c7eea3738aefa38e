//! The problems of this host's generated files.

use std::collections::BTreeMap;

use crate::cx::Cx;
use crate::features::duties::LeaseState;
use crate::features::files::{
    Abstention, Doubt, Evidence, FileReport, FileState, HoldReason, ProgramReport, ReloadFault, Wait,
};
use crate::limits::STEP_OVERDUE;
use crate::view::View;
use villein_config::entry::file::{FileRule, Source};
use villein_core::store::{Link, kv};
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};
use villein_model::contact::StaleReason;
use villein_model::kv::describe;
use villein_model::problem::{Age, Code, Dependency, Problem, Severity, listed};
use villein_model::remedy::{self, argument};
use villein_model::render::external::unresolved;
use villein_model::text::escape;

/// Time for which it may be gone before that is a problem. It covers a restart and an upgrade.
const PROGRAM_GONE: Duration = Duration::from_secs(15);

/// Time for which an overwritten edit of a generated file stays a warning, unless the agent is reloaded. The next update may come
/// within a second of the edit.
const EDIT_REMEMBERED: Duration = Duration::from_hours(1);

/// Time for which a file may be unable to read its keys before that is a problem. It covers several elections.
const VALUE_OUTAGE: Duration = Duration::from_secs(15);

/// Invalid keys that one problem names. It counts all, and a mirrored prefix may have thousands.
const INVALID_KEYS_NAMED: usize = 16;

/// At most one for each file.
pub(super) fn problems(view: View<'_>, cx: &Cx<'_>) -> impl Iterator<Item = Problem> {
    let (now, should_run) = (cx.clock.now, should_programs_run(view, cx));
    let (files, unfollowed) = (view.features.files.report(), unfollowed(view, now));
    let overdue: BTreeMap<_, _> =
        files.waits().filter(|(_, (_, since))| now.since(*since) >= STEP_OVERDUE).collect();
    files.files().zip(files.programs(cx)).filter_map(move |((path, file), program)| {
        let problem = of_failure(&path, file, program.rule, view, now)
            .or_else(|| {
                of_mismatch(program, now)
                    .filter(|_| file.state != Some(FileState::Held(HoldReason::ShuttingDown)))
            })
            .or_else(|| of_stopped(program, now).filter(|_| should_run))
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
            .or_else(|| of_unresolved(&path, file))
            .or_else(|| of_check(program, now))
            .or_else(|| of_edit(program, now))
            .or_else(|| of_kept(file))
            .or_else(|| of_invalid_keys(file))
            .or_else(|| of_empty_prefix(file, program.rule));
        Some(problem?.of(path))
    })
}

fn of_unresolved(path: &str, file: &FileReport) -> Option<Problem> {
    let (name, why) = file.unresolved.first_key_value()?;
    let others = match file.unresolved.len() - 1 {
        0 => String::new(),
        count => format!(", nor do {count} more"),
    };
    let what = format!("{path} omits an instance");
    let problem = Problem::new(Code::FileContents, &what, remedy::unresolved_name(name));
    Some(problem.because(&format!("{}{others}", unresolved(name, why))))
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
pub(crate) fn notes(view: View<'_>, cx: &Cx<'_>) -> impl Iterator<Item = Problem> {
    view.features.files.report().programs(cx).into_iter().filter_map(|program| {
        let ProgramReport { rule, evidence, abstention, .. } = program;
        let (why, remedy) = match (evidence, abstention) {
            (Some((_, evidence)), _) if evidence.is_gone() => {
                (format!("the program {evidence}"), remedy::unconfirmed_file())
            }
            (_, Some(abstention)) if is_for_load_balancer(rule) || abstention == Abstention::NoReaction => (
                format!("a rejection would go unnoticed, because {abstention}"),
                remedy::unobserved_program(),
            ),
            _ => return None,
        };
        Some(Problem::new(Code::FileUnconfirmed, "not confirmed", remedy).because(&why).of(rule.shown_path()))
    })
}

/// Those programs can reject a file although their reload succeeds.
fn is_for_load_balancer(rule: &FileRule) -> bool {
    matches!(rule.source, Source::Template(_))
        && ["haproxy", "nginx", "openresty", "angie"].iter().any(|name| rule.reload_names(name))
}

/// A program may be stopped for maintenance, or because it runs only on the leader of a duty.
fn should_programs_run(view: View<'_>, cx: &Cx<'_>) -> bool {
    let (health, leases) = (view.features.health.report(), view.features.duties.report().leases());
    let mut starters =
        cx.settings.dynamic.duties.iter().filter(|duty| duty.start.is_some() || duty.run.is_some());
    let is_standby = starters.any(|duty| !matches!(leases.get(&duty.name), Some(LeaseState::Held(_))));
    health.drained_at().is_none() && !health.is_shutting_down() && !is_standby
}

fn of_mismatch(program: ProgramReport<'_>, now: Instant) -> Option<Problem> {
    let (since, evidence) = program.evidence.filter(|(_, evidence)| evidence.is_mismatch())?;
    let (remedy, severity) = match evidence {
        // The checks of a program that has just stopped still pass for a moment.
        Evidence::Unknown(Doubt::Refused(_)) if now.since(*since) < PROGRAM_GONE => return None,
        Evidence::Unknown(Doubt::Refused(_)) => (remedy::unconfirmed_file(), Severity::Warning),
        Evidence::Unknown(Doubt::Silent | Doubt::Loading) => (remedy::frozen_program(), Severity::Critical),
        Evidence::Unknown(Doubt::Leftover) => (remedy::second_program(), Severity::Critical),
        _ if program.edited_since.is_some() => (remedy::edited_file(), Severity::Critical),
        _ => (remedy::unloaded_file(program.rule.program_log()), Severity::Critical),
    };
    let problem = Problem::new(Code::FileNotLoaded, "not loaded", remedy).with_severity(severity);
    Some(problem.because(&format!("the program {evidence}")).aged(Age::lasting(*since, now)))
}

fn of_stopped(program: ProgramReport<'_>, now: Instant) -> Option<Problem> {
    let (since, evidence) = program.evidence.filter(|(_, evidence)| evidence.is_gone())?;
    if !program.has_run || now.since(*since) < PROGRAM_GONE {
        return None;
    }
    let problem =
        Problem::new(Code::FileNotLoaded, "not loaded", remedy::vanished_program(program.rule.program_log()));
    let problem = problem.with_severity(Severity::Warning).because(&format!("the program {evidence}"));
    Some(problem.aged(Age::lasting(*since, now)))
}

fn of_edit(program: ProgramReport<'_>, now: Instant) -> Option<Problem> {
    let (since, why) = match (program.edited_since, program.overwritten_at) {
        (Some(since), _) => (since, "its next update overwrites the edit"),
        (None, Some(at)) if now.since(at) < EDIT_REMEMBERED => (at, "an update has overwritten the edit"),
        _ => return None,
    };
    let what = format!("{} was edited", program.rule.shown_path());
    Some(
        Problem::new(Code::FileContents, &what, remedy::edited_file())
            .because(why)
            .aged(Age::lasting(since, now)),
    )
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
    let remedy = match (file.reload_fault, view.features.files.report().source_with_keys(path)) {
        (Some(ReloadFault::Rejected | ReloadFault::Died | ReloadFault::Withheld), _) => {
            remedy::rejected_file(rule.program_log())
        }
        (Some(ReloadFault::Unconfirmed), _) => remedy::unloaded_file(rule.program_log()),
        (Some(ReloadFault::Frozen), _) => remedy::frozen_program(),
        (Some(ReloadFault::FailsEitherWay), _) => remedy::stopped_program(),
        (_, Some(Source::Key(key))) => remedy::failing_copy(argument(key)),
        (_, Some(Source::Prefix(prefix))) => remedy::failing_copy(format!("{}NAME", argument(prefix))),
        (_, Some(Source::Template(template))) => {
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
    let named = all[..all.len().min(INVALID_KEYS_NAMED)].join("; ");
    Some(Problem::new(Code::FileInvalidValue, &what, remedy).because(&escape::line(named.as_bytes())))
}

fn of_empty_prefix(file: &FileReport, rule: &FileRule) -> Option<Problem> {
    let (files, prefix) = (file.files_without_keys?, rule.prefix()?);
    let what = format!("{} mirrors the empty prefix {}", rule.shown_path(), escape::line(prefix));
    let problem = Problem::new(Code::FileContents, &what, remedy::empty_prefix(argument(prefix)));
    Some(if files == 0 { problem } else { problem.because("its files stay until the prefix has a key") })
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

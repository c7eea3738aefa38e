//! The problems of this host, made from the reports of its features. Its metrics count them, and other agents ask for them.

mod backends;
pub(crate) mod certificates;
mod checks;
mod config;
mod duty_traffic;
mod encrypted_values;
pub(crate) mod files;
mod markers;
pub(crate) mod mounts;
mod routed_sites;
pub(crate) mod tls;
mod unknown_services;

use crate::cx::Cx;
use crate::cx::faults::{FailedFile, Fault};
use crate::cx::state_file::Failure;
use crate::features::duties::{Blocked, Cause, stateless_voter_warning};
use crate::limits::{HANDLER_STILL_RUNNING, STEP_OVERDUE};
use crate::monitor::local_state::{OLD_KEY, has_old_key};
use crate::problems::{connectivity, duties, instances, keyless, sites, store, voters};
use crate::view::View;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use villein_core::member::{MemberHead, PeerKind};
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};
use villein_model::limits::PROBLEM_NAMES;
use villein_model::presence::Presence;
use villein_model::problem::{Age, Code, Problem, Severity, listed};
use villein_model::remedy::{self, argument};
use villein_model::text::escape;

/// Age from which a drain without an expiry gets a note.
const DRAIN_FORGOTTEN: Duration = Duration::from_hours(7 * 24);

/// All problems of this host.
pub(crate) fn problems(view: View<'_>, cx: &Cx<'_>) -> Vec<Problem> {
    let now = cx.clock.now;
    let mut all: Vec<Problem> = cx.faults.recent(now).map(|(age, fault)| of_fault(fault, age, cx)).collect();
    all.extend(cx.state_files.failures().map(|failure| of_state_file(failure, now)));
    all.extend(of_hung_disk(cx));
    let jobs = super::cluster::jobs::own_labels(cx);
    all.extend(checks::problems(view.features.health.report(), cx.settings.node.addr.ip(), &jobs, now));
    all.extend(instances::problems(view.features.instances.report(), cx));
    all.extend(markers::problem(view.own_list.left_out()));
    all.extend(config::problem(&view.local.config, cx));
    all.extend(files::problems(view, cx));
    all.extend(mounts::problems(view.features.files.report()));
    all.extend(backends::problems(view, cx));
    all.extend(of_handlers(view, now));
    all.extend(of_readable_secrets(view));
    all.sort_by_cached_key(|problem| (problem.row().kind, problem.subject()));

    all.extend(connectivity::problems(view, cx));
    all.extend(tls::problems(&view.local.tls, now));
    all.extend(certificates::problems(view, cx));
    all.extend(sites::of_host(view, cx));
    all.extend(of_keys(cx));
    all.extend(keyless::problems(cx));
    all.extend(of_duties(view, cx));
    all.extend(super::jobs::of_host(view, cx));
    all.extend(voters::of_host(view, cx));
    all.extend(duties::of_leader(view, cx));
    all.extend(duty_traffic::problems(view.features.duties.report(), cx));
    all.extend(duties::of_single_voter(view, cx));
    all.extend(store::of_host(view, cx));
    all.extend(encrypted_values::problems(view, cx));
    all.extend(files::warnings(view));
    all.extend(routed_sites::problems(view, cx));
    all.extend(unknown_services::problems(view, cx));
    all.extend(slow_handler(view, now));
    all.extend(forgotten_drain(view, cx));

    for problem in &mut all {
        problem.accept(&cx.settings.dynamic.accepted_warnings, cx.node.name());
    }
    all
}

fn of_fault(fault: &Fault, age: Duration, cx: &Cx<'_>) -> Problem {
    let overload = |code, what: &str| Problem::new(code, what, remedy::overload());
    let problem = match fault {
        Fault::Stalled(time) => {
            overload(Code::AgentStalled, &format!("agent stalled for {} s, most recently", time.as_secs()))
        }
        Fault::Overflow => {
            overload(Code::AgentOverloaded, "could not keep up and dropped incoming packets, most recently")
        }
        Fault::WriteFailed(file, why) => {
            let path = match file {
                FailedFile::Keyring => &cx.settings.keyring_file,
                FailedFile::Tags => &cx.settings.tags_file,
                _ => &cx.settings.snapshot_path,
            };
            let path = path.as_deref().map_or_default(|path| path.as_os_str().as_encoded_bytes());
            let file = match file {
                FailedFile::Events => "the events file",
                FailedFile::Keyring => "the keyring file",
                FailedFile::Snapshot => "the snapshot",
                FailedFile::Tags => "the tags file",
                FailedFile::FencingTokens => "the voter's fencing tokens",
                FailedFile::VoterList => "the voter list",
                FailedFile::LongestLease => "the voter's lease duration",
            };
            Problem::new(
                Code::StateWriteFailed,
                "not saved, last attempt",
                remedy::write_failure(argument(path)),
            )
            .of(file)
            .because(why)
        }
    };
    problem.aged(Age::Ago(age.as_secs()))
}

fn of_state_file(Failure { path, why, since }: &Failure, now: Instant) -> Problem {
    let problem =
        Problem::new(Code::StateNotSaved, "not saved", remedy::write_failure(argument(path.as_bytes())));
    problem.of(path).because(why).aged(Age::lasting(*since, now))
}

fn of_hung_disk(cx: &Cx<'_>) -> Option<Problem> {
    let (path, since) = cx.state_files.oldest_operation(cx.settings)?;
    let problem = Problem::new(Code::DiskHung, "has been waiting for the disk", remedy::hung_disk());
    (cx.clock.now.since(since) >= STEP_OVERDUE)
        .then(|| problem.of(path).aged(Age::lasting(since, cx.clock.now)))
}

/// One problem for each program. Lost events matter more than a failure, which the next success would end.
fn of_handlers(view: View<'_>, now: Instant) -> impl Iterator<Item = Problem> {
    let report = view.features.handlers.report();
    let mut by_program = BTreeMap::new();
    for (program, age, why) in report.recent_failures(now) {
        let problem = Problem::new(Code::HandlerFailed, "failed", remedy::failed_handler());
        by_program.insert(program.to_owned(), problem.because(why).aged(Age::Ago(age.as_secs())));
    }
    for (program, age, count) in report.recent_drops(now) {
        let problem =
            Problem::new(Code::HandlerFailed, "dropped events, most recently", remedy::dropped_events());
        let why = format!("its queue was full; {count} lost so far");
        by_program.insert(program, problem.because(&why).aged(Age::Ago(age.as_secs())));
    }
    by_program.into_iter().map(|(program, problem)| problem.of(program))
}

fn of_readable_secrets(view: View<'_>) -> impl Iterator<Item = Problem> {
    view.local.readable_secrets.found.iter().take(PROBLEM_NAMES).map(|path| {
        let what = "has a key or a token, and every local user can read it";
        Problem::new(Code::SecretFileReadable, what, remedy::readable_secret(argument(path)))
            .of(escape::line(path))
    })
}

fn slow_handler(view: View<'_>, now: Instant) -> Option<Problem> {
    let (since, program) = view.features.handlers.report().oldest_script()?;
    let remedy = remedy::slow_handler();
    let problem = Problem::new(Code::HandlerSlow, "has been running", remedy);
    (now.since(since) >= HANDLER_STILL_RUNNING[0]).then(|| problem.of(program).aged(Age::lasting(since, now)))
}

/// The note about the oldest drain that nobody has ended.
fn forgotten_drain(view: View<'_>, cx: &Cx<'_>) -> Option<Problem> {
    let (name, since) = view.features.health.report().open_ended_drains().min_by_key(|(_, since)| *since)?;
    let seconds = u64::try_from(cx.clock.unix_seconds.saturating_sub(since)).ok()?;
    if seconds <= DRAIN_FORGOTTEN.as_secs() {
        return None;
    }

    let what = if name.is_empty() {
        "has been drained".to_owned()
    } else {
        format!("has had service {name} drained")
    };
    let problem = Problem::new(Code::DrainForgotten, &what, remedy::forgotten_drain());
    Some(problem.aged(Age::For(seconds)).because("the drain has no expiry, and may have been forgotten"))
}

/// Hosts without a common key. That is critical only if it keeps a member out, or this agent. Any other sender was removed,
/// or never belonged here, and must not be able to raise an alert.
fn of_key_mismatches(cx: &Cx<'_>) -> Vec<Problem> {
    let strangers: BTreeSet<IpAddr> = cx.node.strangers().collect();
    if strangers.is_empty() {
        return Vec::new();
    }
    let missed = MemberHead::all(cx.node)
        .filter(|member| strangers.contains(&member.addr.ip().to_canonical()))
        .filter(|member| {
            !matches!(Presence::of_member(*member, cx.node), Presence::Running | Presence::Left)
        });
    let missed: BTreeMap<IpAddr, Text> =
        missed.map(|member| (member.addr.ip().to_canonical(), member.name.into())).collect();
    let (members, others): (Vec<IpAddr>, Vec<IpAddr>) =
        cx.node.strangers().partition(|ip| cx.stale.is_some() || missed.contains_key(ip));
    let critical = members.first().map(|first| {
        // A host that has lost several others, and all of them, is the one that is locked out.
        let is_locked_out = cx.stale.is_some() || members.len() > 1 && !cx.node.others_live();
        let remedy = match missed.get(first).filter(|_| !is_locked_out) {
            Some(name) => remedy::missed_rotation(argument(name)),
            None => remedy::other_key(),
        };
        let members: Vec<Text> = members.iter().map(|ip| ip.to_string().into()).collect();
        let what = format!("no encryption key in common with {}", listed(&members));
        Problem::new(Code::KeyMismatch, &what, remedy)
    });
    let note = |ip: &IpAddr| {
        let what = format!("locked out a sender at {ip}, which is not a member and lacks the encryption key");
        Problem::new(Code::KeyLockedOut, &what, remedy::locked_out())
    };
    critical.into_iter().chain(others.iter().take(PROBLEM_NAMES).map(note)).collect()
}

fn unfinished_encryption(cx: &Cx<'_>) -> Option<Problem> {
    let (severity, what) = match (cx.settings.node.verify_outgoing, cx.voters.store()) {
        _ if cx.node.keyring().is_none() || cx.settings.requires_encryption() => return None,
        (true, _) => {
            (Severity::Warning, "accepts unencrypted gossip, so hosts without the key can interfere")
        }
        (false, None) => (Severity::Warning, "sends unencrypted gossip"),
        (false, Some(_)) => (Severity::Critical, "cannot use the store, because it sends unencrypted gossip"),
    };
    Some(
        Problem::new(Code::EncryptionUnfinished, what, remedy::unfinished_encryption())
            .with_severity(severity),
    )
}

fn of_keys(cx: &Cx<'_>) -> Vec<Problem> {
    let mut all = of_key_mismatches(cx);
    all.extend(unfinished_encryption(cx));
    if let Some(hosts) = cx.node.expelled() {
        let against = if hosts.is_empty() { String::new() } else { format!(" against {}", listed(hosts)) };
        let what = format!("sealed{against}, and the compromised key still works");
        all.push(Problem::new(Code::KeyCompromised, &what, remedy::sealed()));
    }
    // With a keyring file the key in use survives a restart, so this is the normal state after a rotation.
    if has_old_key(cx) && cx.settings.keyring_file.is_none() {
        all.push(Problem::new(Code::KeyOutdated, OLD_KEY, remedy::old_key()));
    }
    if cx.settings.dynamic.exec.is_on() && cx.settings.dynamic.exec.keys.is_empty() {
        // Agents of Serf give keys to every user, and outdated ones may. The snapshot does not say which agent a
        // member runs.
        let open = MemberHead::all(cx.node).filter(|member| {
            matches!(member.versions.kind(), PeerKind::Serf | PeerKind::Outdated)
                && Presence::of_member(*member, cx.node) == Presence::Running
        });
        let names: Vec<Text> = open.map(|member| member.name.into()).collect();
        if !names.is_empty() {
            let what = format!(
                "any local user on {} may be able to change the cluster's keys, and so run the commands that 'exec' allows on this host",
                listed(&names)
            );
            let remedy = remedy::open_keys(argument(&names[0]));
            all.push(Problem::new(Code::KeyExposed, &what, remedy));
        }
    }
    all
}

fn of_duties(view: View<'_>, cx: &Cx<'_>) -> Vec<Problem> {
    let stateless = stateless_voter_warning(cx);
    let mut all =
        Vec::from_iter(stateless.map(|(what, remedy)| Problem::new(Code::VoterStateless, what, remedy)));

    for duty in view.features.duties.report().outdated_guards() {
        let what = "is supervised by a guard of an unsupported release";
        all.push(Problem::new(Code::DutyGuardOutdated, what, remedy::outdated_guard()).of(duty.to_string()));
    }

    all.extend(view.features.duties.report().blocked().into_iter().map(|(name, Blocked { cause, why })| {
        let (name, why) = (name.to_string(), escape::line(why));
        let (severity, what) = match cause {
            Cause::Stuck => return duties::stuck(&name, &why),
            // The check of a duty may be meant to choose among hosts. If none is left, the duty has a problem of its own.
            Cause::CheckFails => (Severity::Info, "cannot run"),
            Cause::CommandFails => (Severity::Warning, "cannot run"),
            Cause::OnProbation => (Severity::Warning, "has recently failed"),
        };
        let remedy = remedy::blocked_duty();
        Problem::new(Code::DutyCannotRun, what, remedy).with_severity(severity).of(name).because(&why)
    }));
    all
}

//! Adds the [lints](villein_config::lint) that depend on this machine.
//!
//! The start, a reload and `validate` share them. Invariant: nothing is run or changed, and no host name is resolved.

use super::runnable;
use crate::fs::{files, owner};
use crate::net::address::{GOSSIP_PORT, HostPort};
use crate::net::bind;
use crate::os::accounts::{user_named, user_numbered};
use crate::os::machine;
use nix::unistd::Uid;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::Path;
use villein_config::File;
use villein_config::decoder::{Problem, decode};
use villein_config::diagnostic::{Diagnostic, Severity};
use villein_config::entry::{exec, job};
use villein_config::lint::command::Line;
use villein_config::lint::effect::{self, Located};
use villein_config::lint::{self, Flaw, Kind, Value};
use villein_config::origins::Origins;
use villein_config::raw::{RawFile, RawJob};
use villein_core::text::Text;
use villein_model::io::ConfigFile;
use villein_model::jobs::{Zone, zone_file};
use villein_model::limits::REMARKS;
use villein_model::render::template::Template;

/// Lints merged settings. `is_here` says that their agent runs on this machine.
pub(super) fn of(file: &File, is_here: bool) -> Vec<Diagnostic> {
    if !is_here {
        return lint::lint(file);
    }
    let node_name = file.node_name.clone().or_else(|| Some(machine::host_name().into()));
    let mut found = lint::lint(&File { node_name, ..file.clone() });
    // A mistake in the text of a check explains why its program is not found.
    let explained: BTreeSet<String> =
        found.iter().map(|one| one.key.clone()).filter(|key| lint::check::is_check(key)).collect();
    let unexplained = of_machine(file).into_iter().filter(|problem| !explained.contains(&problem.key));
    found.extend(unexplained.map(|problem| Diagnostic::of(Severity::Warning, problem)));
    found
}

/// Remarks for the log of an agent with these sources, each with its file and line.
pub(crate) fn lines(files: &[ConfigFile], flags: &File) -> Vec<String> {
    let decoded = files.iter().map(|file| Some((file.path.clone(), decode(&file.bytes).ok()?)));
    // A file that cannot be read has a message of its own.
    let Some(decoded) = decoded.collect::<Option<Vec<_>>>() else { return Vec::new() };

    // Serf accepts such settings silently, and its log must stay as it is.
    let ineffective = if is_called_serf() { Vec::new() } else { effect::lint(&decoded, flags) };
    let ineffective = ineffective.into_iter().map(|Located { file, diagnostic }| {
        diagnostic.in_file(file.map_or("command line", |at| files[at].path.as_str()))
    });

    let origins = Origins::new(decoded, flags);
    let of_values = of(&origins.merged(), true).into_iter().map(Problem::from).chain(origins.other_voters());
    let mut warnings = of_values.map(|warning| origins.told(warning)).chain(ineffective);
    let mut lines: Vec<String> = warnings.by_ref().take(REMARKS).collect();
    lines.extend(
        warnings.next().map(|_| {
            "there are more configuration warnings: run 'villein validate' to see them all".to_owned()
        }),
    );
    lines
}

pub(crate) fn is_called_serf() -> bool {
    std::env::args_os().next().is_some_and(|program| Path::new(&program).ends_with("serf"))
}

/// Judges a command line for a shell of this machine, by its text and by its programs.
pub fn command_flaw(text: &str) -> Option<Flaw> {
    let line = Line::read(text);
    line.flaw.clone().or_else(|| Some(Flaw::new(format!("cannot run: {}", runnable::of_line(&line)?), "")))
}

fn of_machine(file: &File) -> Vec<Problem> {
    let mut found: Vec<Problem> = lint::values(file).iter().filter_map(command).collect();
    found.extend(file.exec_user.as_ref().and_then(user).map(|flaw| flaw.at("exec.user")));
    for (at, job) in file.jobs.iter().enumerate() {
        found.extend(job.user.as_ref().and_then(user).map(|flaw| flaw.at(&format!("jobs[{at}].user"))));
        found.extend(time_zone(job).map(|flaw| flaw.at(&format!("jobs[{at}].time_zone"))));
    }
    found.extend(joins_itself(file).map(|flaw| flaw.at("retry_join")));
    let files = file.files.iter().enumerate();
    found.extend(files.filter_map(|(at, spec)| Some(exposes_values(spec)?.at(&format!("files[{at}].path")))));
    for (at, spec) in file.files.iter().enumerate() {
        let user = spec.owner.iter().map(|name| ("owner", owner::uid(&name.to_string())));
        for (key, id) in user.chain(spec.group.iter().map(|name| ("group", owner::gid(&name.to_string())))) {
            let flaw = id.err().map(|why| Flaw::new(why, "create it; the file is not written until then"));
            found.extend(flaw.map(|flaw| flaw.at(&format!("files[{at}].{key}"))));
        }
    }
    found
}

/// Judges a file that gets values of the store. Without a `mode` it keeps its own, so the private default does not protect it.
fn exposes_values(spec: &RawFile) -> Option<Flaw> {
    let path = spec.path.as_ref()?;
    if spec.mode.is_some() || !files::is_world_readable(path) {
        return None;
    }
    let template =
        spec.template.as_ref().and_then(|path| Template::read(path, &files::read_existing(path).ok()?).ok());
    let reason = format!("{} gets values of the store, and every user can read it", path.display());
    let remedy = "set \"mode\": \"0600\", or \"0644\" if the values are not secret";
    (spec.key.is_some() || template?.reads_values()).then(|| Flaw::new(reason, remedy))
}

/// Judges the programs of a command, unless a mistake in its text explains why they are not found.
fn command(Value { key, kind, text }: &Value) -> Option<Problem> {
    if lint::check::is_keyword(key, text) {
        let program = runnable::in_path(text.trim())?;
        let reason = format!("is a built-in check, so {} does not run", program.display());
        return Some(Flaw::new(reason, "write its full path to run that program").at(key));
    }

    let why = match kind {
        Kind::Command => runnable::of_line(&Some(Line::read(text)).filter(|line| line.flaw.is_none())?)?,
        Kind::Words if lint::command::without_shell(text).is_none() => {
            runnable::why_not(&exec::words(text).iter().map(String::as_str).collect::<Vec<_>>())?
        }
        _ => return None,
    };
    let what =
        if key.starts_with("event_handlers") { format!("event handler '{text}' ") } else { String::new() };
    let remedy = lint::check::as_built_in(key, text).filter(|_| !Path::new(text).is_file());
    Some(Flaw::new(format!("{what}cannot run: {why}"), remedy.unwrap_or_default()).at(key))
}

fn time_zone(job: &RawJob) -> Option<Flaw> {
    let name = job::parse(job).ok()?.zone;
    if name == Zone::UTC || zone_file(&name)?.is_file() {
        return None;
    }
    let remedy = "install the package tzdata, or write a name of 'timedatectl list-timezones'";
    Some(Flaw::new(format!("this host has no time zone {name}, so it cannot run the job"), remedy))
}

fn user(name: &Text) -> Option<Flaw> {
    let name = name.to_string();
    if user_named(&name).ok()?.is_some() {
        return None;
    }
    let first = name.split(':').next().unwrap_or_default().trim();
    let meant = match first.parse() {
        Ok(number) => user_numbered(Uid::from_raw(number)),
        Err(_) => user_named(&first.to_lowercase()),
    };
    let remedy = match meant {
        Ok(Some(user)) => format!("write {}", user.name),
        _ => "create the user, or specify a different one".to_owned(),
    };
    Some(Flaw::new(format!("user {name} does not exist on this host"), remedy))
}

/// Judges an agent that keeps files, and after a restart has no way to know that there are other members.
fn joins_itself(file: &File) -> Option<Flaw> {
    let has_other_way =
        file.snapshot_path.is_some() || file.discover.is_some() || !file.start_join.is_empty();
    if has_other_way || file.files.is_empty() || file.retry_join.is_empty() {
        return None;
    }
    let own = HostPort::parse(&file.bind.as_ref().map_or_default(Text::to_string)).ok()?;
    let bound = own.host.parse::<IpAddr>().ok().filter(|ip| !ip.is_unspecified());
    let is_own = |text: &Text| {
        let Ok(HostPort { host, port }) = HostPort::parse(&text.to_string()) else { return false };
        let is_here = |ip| bound.map_or_else(|| bind::is_here(ip).is_ok(), |bound| bound == ip);
        port.is_none_or(|port| port == own.port.unwrap_or(GOSSIP_PORT)) && host.parse().is_ok_and(is_here)
    };
    let reason = "names only this host, so after a restart its files lack the others until one of them calls";
    file.retry_join.iter().all(is_own).then(|| Flaw::new(reason, "add a second host, or set snapshot_path"))
}

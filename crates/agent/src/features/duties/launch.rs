//! Turns a configured duty into the command line, environment and settings of its guard.

use crate::cx::Cx;
use crate::cx::child::guard::agent_variables;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use villein_config::entry::check::{CheckRule, Method};
use villein_config::entry::duty::DutyRule;
use villein_config::guard::protocol::{self, CheckMethod, DutySpec, GuardSettings, Tls};
use villein_config::guard::{self, Nanos};
use villein_core::text::Text;
use villein_model::io::Program;

/// The path of the marker which shows that a duty has stopped cleanly.
pub(super) fn stop_marker(snapshot: &Path, name: &[u8]) -> Vec<u8> {
    [snapshot.as_os_str().as_encoded_bytes(), b".duties/", guard::file_name(name).as_bytes()].concat()
}

/// The guard of a duty: `villein lock` without its front.
pub(super) fn guard_of(rule: &DutyRule, only_clears: bool, cx: &Cx<'_>) -> Program {
    let name = &*rule.name;
    let mark_of = |snapshot: &PathBuf| stop_marker(snapshot, name).into();
    let duty = DutySpec {
        work: rule.work,
        has_no_command: rule.run.is_none() && rule.start.is_none(),
        has_no_quorum: !rule.needs_quorum,
        group: rule.group.clone(),
        settings: settings(rule, cx.settings.node.addr.ip()),
    };
    // Addresses do not survive a reboot, so they need not wait for a disk.
    let needs_mark = !duty.has_no_command || rule.stop.is_some();
    let order = guard::GuardSpec {
        duty: rule.fingerprint,
        only_clears,
        waits: true,
        takes_back: rule.take_back,
        at_most: rule.at_most,
        priority: rule.priority,
        start: rule.start.clone(),
        stop: rule.stop.clone(),
        fence: rule.fence.clone(),
        check: match &duty.settings.check {
            Some(CheckMethod::Command(line)) => Some(line[..].into()),
            _ => None,
        },
        check_interval: duty.settings.every,
        grace: rule.grace_ns,
        ends_in: rule.ends_in_ns,
        mark: cx.settings.snapshot_path.as_ref().filter(|_| needs_mark).map(mark_of),
        folder: Some(cx.settings.process_env.run_files.clone()).filter(|folder| !folder.is_empty()),
        ..guard::GuardSpec::default()
    };
    let mut words = vec![b"/proc/self/exe".to_vec(), guard::GUARD.into(), name.to_vec()];
    words.extend(rule.run.iter().flat_map(|run| [b"/bin/sh".to_vec(), b"-c".to_vec(), run.to_vec()]));
    let mut env = agent_variables(cx);
    env.push((guard::ORDER.into(), order.encode().into()));
    env.push((protocol::DUTY.into(), protocol::encode(&duty)));
    Program { words, user: None, env, prints: true, stdin: [].into() }
}

/// The variables that a guard gives to the `check` of a duty.
pub(crate) fn check_environment(duty: &Text, cx: &Cx<'_>) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut env = agent_variables(cx);
    env.push((guard::LEASE_NAME.into(), duty.to_vec()));
    env
}

/// The settings of a duty on the host with the address `own`.
pub(super) fn settings(rule: &DutyRule, own: IpAddr) -> GuardSettings {
    let method = |check: &CheckRule| {
        let (url, http) = match &check.method {
            Method::Command(line) => return CheckMethod::Command(line.to_vec()),
            Method::Tcp(url) => (url, None),
            Method::Http(url, http) => (url, Some(http.clone())),
            _ => unreachable!("the other methods need the port of a service"),
        };
        let request = http.as_ref().map_or_default(|http| http.request(url, own));
        let tls = http.as_ref().filter(|_| url.is_tls).map(|http| Tls {
            name: http.virtual_host(url, own),
            skip_verify: check.options.tls_skip_verify,
        });
        CheckMethod::Connect { host: url.host(own), port: url.port, request, http, tls }
    };
    let timing = rule.check.as_ref().or(rule.leader_check.as_ref());
    GuardSettings {
        fingerprint: rule.fingerprint,
        priority: rule.priority,
        take_back: rule.take_back,
        take_back_after: rule.take_back_after_ns,
        grace: rule.grace_ns,
        ends_in: rule.ends_in_ns,
        check: rule.check.as_ref().map(method),
        leader_check: rule.leader_check.as_ref().map(method),
        every: timing.map_or(0, |check| check.every.as_nanos() as Nanos),
        timeout: timing.map_or(0, |check| check.timeout.as_nanos() as Nanos),
        failures: timing.map_or(0, |check| check.failures),
        successes: timing.map_or(0, |check| check.successes),
        may_fail: rule.may_fail,
        start_after_overlap: rule.start_after_overlap,
        standby: rule.standby.as_ref().map(|line| CheckMethod::Command(line.to_vec())),
    }
}

//! The requests and replies that releases 0.6.0 to 0.10.0 have added. During an upgrade, a command and its agent are of different releases.

use std::fmt::Debug;
use villein_rpc::config::{ConfigValue, Configuration};
use villein_rpc::drain::{AwaitDrain, DrainWithReason};
use villein_rpc::duties::DismissMoves;
use villein_rpc::expel::{Expel, Expelled};
use villein_rpc::instances::{HttpsListener, Instances, InstancesOf, scope};
use villein_rpc::jobs::{JobReport, JobRun, Jobs, RunJob};
use villein_rpc::kv::{self, KvOp, KvReply, KvRequest};
use villein_rpc::reload::{
    self, Change, CheckRun, FileChange, Harm, Progress, Reload, ReloadReport, SettingChange,
};
use villein_rpc::request::{Doctor, DrainService, Exec, ExecProof, StatusOf};
use villein_rpc::response::{
    Account, Duties, DutyAddresses, Finding, FromReply, HostHealth, JobStatus, SiteStatus, Status,
    StatusFault, Trace, UnreachableBackends, site_health,
};
use villein_rpc::voters::{ChangeVoters, Margin, MarginFor, VotersChanged, intent};
use villein_rpc::{Decoder, Reply, Request};

const RELEASED: &str = include_str!("../golden/0.6.0.txt");
const RELEASED_0_7: &str = include_str!("../golden/0.7.0.txt");
const RELEASED_0_8: &str = include_str!("../golden/0.8.0.txt");
const RELEASED_0_9: &str = include_str!("../golden/0.9.0.txt");
const RELEASED_0_10: &str = include_str!("../golden/0.10.0.txt");

/// The line of a request, whose bytes must decode to the same request.
fn request_line(request: &Request) -> String {
    let mut bytes = Vec::new();
    request.encode(7, &mut bytes);

    let mut decoder = Decoder::new();
    decoder.push(&bytes);
    let (header, found) = decoder.next_request().expect("it is valid").expect("it is complete");
    assert_eq!((header.seq, &found), (7, request));
    format!("{} {}", header.command, bytes.escape_ascii())
}

/// The line of a reply, whose bytes must decode to the same body.
fn reply_line<T: Clone + Debug + FromReply + PartialEq>(
    name: &str,
    reply: fn(T) -> Reply,
    body: &T,
) -> String {
    let mut bytes = Vec::new();
    reply(body.clone()).encode(&mut bytes);
    assert_eq!(&T::from_reply(&bytes).expect("it is valid"), body);
    format!("{name}-reply {}", bytes.escape_ascii())
}

#[test]
fn messages_of_0_6_decode_and_are_sent_unchanged() {
    let exec = Exec {
        node: "b".into(),
        command: vec!["wc".into(), "-c".into()],
        input: Some(b"input".to_vec()),
        user: "alice".into(),
    };
    let expel = Expel {
        step: "seal".into(),
        names: vec!["b".into()],
        key: "key".into(),
        ignored: vec!["c".into()],
        is_forced: true,
        is_confirmed: false,
    };
    let expelled = Expelled {
        is_done: false,
        hosts: [("a".into(), "is not sealed".into())].into(),
        awaits: "seal".into(),
        names: vec!["b".into()],
        needs_recovery: true,
    };
    let margin = Margin {
        warning: "warning".into(),
        earlier: vec!["b".into()],
        duties: vec!["job".into()],
        has_last_copy: true,
        forgets_drains: false,
    };

    let lines = vec![
        request_line(&Request::ExecSigned(exec)),
        request_line(&Request::ExecProof(ExecProof { exec: 6, proof: b"\0\xffproof".to_vec() })),
        request_line(&Request::Expel(expel)),
        reply_line("expel", Reply::Expelled, &expelled),
        request_line(&Request::Margin(MarginFor { intent: intent::DRAIN.into(), reserves: true })),
        reply_line("margin", Reply::Margin, &margin),
        request_line(&Request::DismissMoves(DismissMoves { name: "job".into() })),
        request_line(&Request::NotifyTest),
    ];
    assert_eq!(lines, RELEASED.lines().collect::<Vec<_>>());
}

#[test]
fn messages_of_0_7_decode_and_are_sent_unchanged() {
    let audit = Request::Audit(Doctor { nodes: vec!["b".into()], ..Doctor::default() });
    let lines = [
        vec![request_line(&Request::Config), config_line(), request_line(&audit)],
        problem_lines(),
        duty_lines(),
        recovery_lines(),
        vec![instances_line()],
    ];
    assert_eq!(lines.concat(), RELEASED_0_7.lines().collect::<Vec<_>>());
}

fn config_line() -> String {
    let value = |key: &str| ConfigValue {
        key: key.into(),
        value: "80".into(),
        kind: "file".into(),
        source: "agent.json".into(),
        line: 3,
        note: "note".into(),
    };
    let configuration = Configuration {
        settings: vec![value("a")],
        ignored: vec![value("b")],
        pending: vec![value("c")],
        reload_failed: true,
    };
    reply_line("config", Reply::Config, &configuration)
}

fn problem_lines() -> Vec<String> {
    let finding = Finding {
        weight: "bad".into(),
        node: "b".into(),
        what: "what".into(),
        remedy: "remedy".into(),
        code: "rpc-open".into(),
    };
    let fault = |cause| StatusFault {
        weight: "odd".into(),
        kind: "service".into(),
        subject: "service web".into(),
        text: "text".into(),
        why: "why".into(),
        remedy: "remedy".into(),
        hosts: vec!["b".into()],
        code: "instance-failing".into(),
        name: "web".into(),
        cause,
        ..StatusFault::default()
    };
    let status = Status {
        verdict: "verdict".into(),
        headline: "headline".into(),
        alive: 2,
        hosts: 3,
        faults: vec![fault(0), fault(1)],
        time: 4,
        offset: -5,
        ..Status::default()
    };
    vec![reply_line("audit", Reply::Findings, &vec![finding]), reply_line("status", Reply::Status, &status)]
}

fn duty_lines() -> Vec<String> {
    let addresses =
        vec![DutyAddresses { duty: "www".into(), hosts: vec!["b".into()], ips: vec!["10.0.0.9".into()] }];
    let duties = Duties {
        without_quorum: vec!["www".into()],
        addresses: addresses.clone(),
        locks: vec!["lock".into()],
        ..Duties::default()
    };
    let trace = |at| Trace { at, by: "b".into(), kind: "kind".into(), offset: -5, what: "what".into() };
    let account = Account {
        failures: 1,
        node: "www".into(),
        status: "duty".into(),
        traces: vec![trace(2)],
        addresses,
        is_service: true,
        service_changes: vec![trace(3)],
        ..Account::default()
    };
    vec![reply_line("duties", Reply::Duties, &duties), reply_line("why", Reply::Account, &account)]
}

fn recovery_lines() -> Vec<String> {
    let request = ChangeVoters {
        action: "recover".into(),
        names: vec!["b".into()],
        is_confirmed: true,
        source: "a".into(),
    };
    let reply = VotersChanged {
        source: "a".into(),
        passed_over: vec!["c".into()],
        unknown: vec!["d".into()],
        ..VotersChanged::default()
    };
    vec![
        request_line(&Request::ChangeVoters(request)),
        reply_line("change-voters", Reply::VotersChanged, &reply),
    ]
}

fn instances_line() -> String {
    let instances = Instances {
        expelled: vec!["c".into()],
        https: vec![HttpsListener { node: "b".into(), address: "10.0.0.2:7381".into() }],
        ..Instances::default()
    };
    reply_line("instances", Reply::Instances, &instances)
}

#[test]
fn messages_of_0_8_decode_and_are_sent_unchanged() {
    let fault =
        StatusFault { code: "site-down".into(), explanation: "explanation".into(), ..StatusFault::default() };
    let status = Status { faults: vec![fault], ..Status::default() };
    let lines = [reload_lines(), kv_lines(), vec![reply_line("status", Reply::Status, &status)]];
    assert_eq!(lines.concat(), RELEASED_0_8.lines().collect::<Vec<_>>());
}

fn reload_lines() -> Vec<String> {
    use reload::state::{CHANGED, CREATED, FAILED, HELD, UNCHANGED};

    let file = |state: &str| FileChange {
        path: "path".into(),
        state: state.into(),
        why: "why".into(),
        has_contents: true,
        old: "old".into(),
        new: "new".into(),
        check: "failed".into(),
        check_error: "error".into(),
    };
    let report = ReloadReport {
        settings: vec![SettingChange {
            key: "key".into(),
            old: "1".into(),
            new: "2".into(),
            needs_restart: true,
        }],
        changes: vec![Change {
            kind: "service".into(),
            name: "web".into(),
            action: "added".into(),
            note: "note".into(),
        }],
        checks: vec![CheckRun {
            kind: "duty".into(),
            name: "job".into(),
            has_passed: true,
            why: "why".into(),
        }],
        files: [UNCHANGED, CHANGED, CREATED, HELD, FAILED].map(file).into(),
        warnings: vec!["warning".into()],
        harm: vec![Harm {
            code: reload::CONFIG_INVALID.into(),
            subject: "subject".into(),
            text: "text".into(),
        }],
        has_changes: true,
        is_applied: false,
        failures: vec!["failure".into()],
        verified: Vec::new(),
        restored: Vec::new(),
        has_recovered: false,
        waiting: vec!["waiting".into()],
    };
    vec![
        request_line(&Request::Reload(Reload { is_dry_run: true, ..Reload::default() })),
        request_line(&Request::Reload(Reload { is_forced: true, ..Reload::default() })),
        reply_line("reload", Reply::Reload, &report),
        // The command recognises this refusal by its text, and then puts the copies where the agent looks for them.
        format!("reload-refusal {}", reload::NEEDS_STAGING),
        format!("reload-staged {}/{}", reload::PRIVATE_COPIES, reload::STAGED),
    ]
}

fn kv_lines() -> Vec<String> {
    use kv::mode::{ENCRYPT, EXPORT, FORCE, IMPORT};

    let request = |mode: &str| {
        let op =
            KvOp { verb: "set".into(), key: "secret/a".into(), value: b"\xff".to_vec(), flags: 1, index: 2 };
        let request =
            KvRequest { action: "check".into(), ops: vec![op], mode: mode.into(), ..KvRequest::default() };
        request_line(&Request::Kv(request))
    };
    let refusal = KvReply { code: kv::code::ENCRYPTED.into(), why: "why".into(), ..KvReply::default() };

    let mut lines = Vec::from([EXPORT, IMPORT, FORCE, ENCRYPT].map(request));
    lines.push(reply_line("kv", Reply::Kv, &refusal));
    lines
}

#[test]
fn messages_of_0_9_decode_and_are_sent_unchanged() {
    let lines = [progress_lines(), vec![sites_line()]];
    assert_eq!(lines.concat(), RELEASED_0_9.lines().collect::<Vec<_>>());
}

fn progress_lines() -> Vec<String> {
    let request = Reload { wants_progress: true, caller: "caller".into(), ..Reload::default() };
    let progress = Progress { awaits: "awaits".into(), is_applied: true };
    let report = ReloadReport {
        checks: vec![CheckRun { kind: "site".into(), name: "www".into(), ..CheckRun::default() }],
        is_applied: true,
        verified: vec!["verified".into()],
        restored: vec!["restored".into()],
        has_recovered: true,
        ..ReloadReport::default()
    };
    vec![
        request_line(&Request::Reload(request)),
        reply_line("reload-interim", Reply::ReloadProgress, &progress),
        reply_line("reload", Reply::Reload, &report),
        // The agent sets this variable for the commands of generated files, and the command sends its value back.
        format!("reload-caller {}", reload::CALLER_VARIABLE),
    ]
}

fn sites_line() -> String {
    use site_health::{HEALTHY, UNHEALTHY, UNKNOWN};

    let host = |node: &str, health: &str| HostHealth { node: node.into(), health: health.into() };
    let site = SiteStatus {
        name: "www".into(),
        health: UNHEALTHY.into(),
        duties: vec!["vip".into()],
        hosts: vec![host("a", HEALTHY), host("b", UNKNOWN)],
        observers: vec![host("c", UNHEALTHY)],
        ..SiteStatus::default()
    };
    let job = JobStatus {
        name: "backup".into(),
        health: "overdue".into(),
        hosts: vec![host("a", UNHEALTHY)],
        ..JobStatus::default()
    };
    let status = Status { sites: vec![site], jobs: vec![job], ..Status::default() };
    reply_line("status", Reply::Status, &status)
}

#[test]
fn messages_of_0_10_decode_and_are_sent_unchanged() {
    let doctor = Request::Doctor(Doctor { nodes: vec!["b".into()], only_reachability: true });
    let lines = [job_lines(), scope_lines(), drain_lines(), site_lines(), vec![request_line(&doctor)]];
    assert_eq!(lines.concat(), RELEASED_0_10.lines().collect::<Vec<_>>());
}

fn job_lines() -> Vec<String> {
    let run = JobRun {
        node: "b".into(),
        scheduled: 1,
        started: 2,
        ended: 3,
        result: "failed".into(),
        exit_status: 4,
        text: "text".into(),
    };
    let job = JobStatus {
        name: "backup".into(),
        health: "failed".into(),
        hosts: Vec::new(),
        schedule: "0 3 * * *".into(),
        zone: "UTC".into(),
        next: 5,
        runs: vec![run.clone()],
        problem: "problem".into(),
    };
    vec![
        request_line(&Request::Jobs),
        reply_line("jobs", Reply::Jobs, &Jobs { jobs: vec![job], offset: -6 }),
        request_line(&Request::RunJob(RunJob { name: "backup".into() })),
        reply_line("run-job", Reply::JobRun, &run),
        request_line(&Request::JobReport(JobReport { name: "backup".into(), report: "report".into() })),
    ]
}

fn scope_lines() -> Vec<String> {
    use scope::{MEMBERS, NAMES, OWN_HOST, OWN_SERVICES, PROVIDERS};

    let request = |scope: &str| {
        request_line(&Request::Instances(InstancesOf {
            services: vec!["web".into()],
            scope: scope.into(),
            nodes: vec!["b".into()],
            id: "blue".into(),
        }))
    };
    let names =
        Instances { names: vec!["web".into()], other_names: vec!["mailer".into()], ..Instances::default() };

    let mut lines = Vec::from([OWN_HOST, PROVIDERS, OWN_SERVICES, NAMES, MEMBERS].map(request));
    lines.push(reply_line("instances", Reply::Instances, &names));
    lines
}

fn drain_lines() -> Vec<String> {
    let drain = DrainService { name: "web".into(), off: false, seconds: 1, has_more: true };
    let explained =
        DrainWithReason { name: "web".into(), seconds: 1, reason: "reason".into(), has_more: true };
    let barrier = AwaitDrain { service: "web".into(), timeout: 2, has_more: true, ..AwaitDrain::default() };

    let backends = || vec!["10.0.0.2:80".into()];
    let question = StatusOf { among: vec!["b".into()], probe: backends(), ..StatusOf::default() };
    let fault =
        StatusFault { code: "backend-unreachable".into(), backends: backends(), ..StatusFault::default() };
    let unreachable = vec![UnreachableBackends { node: "a".into(), backends: backends() }];
    let status = Status { faults: vec![fault], unreachable, ..Status::default() };
    vec![
        request_line(&Request::DrainService(drain)),
        request_line(&Request::DrainWithReason(explained)),
        request_line(&Request::AwaitDrain(barrier)),
        request_line(&Request::Status(question)),
        reply_line("status", Reply::Status, &status),
        reply_line("margin", Reply::Margin, &Margin { forgets_drains: true, ..Margin::default() }),
    ]
}

fn site_lines() -> Vec<String> {
    let site = SiteStatus { name: "shop.example".into(), check: "sites".into(), ..SiteStatus::default() };
    let change = Trace { at: 1, by: "b".into(), kind: "site-failed".into(), offset: -5, what: "what".into() };
    let account = Account {
        node: "shop.example".into(),
        is_site: true,
        site_services: vec!["web".into()],
        site_changes: vec![change],
        ..Account::default()
    };
    vec![
        reply_line("status", Reply::Status, &Status { sites: vec![site], ..Status::default() }),
        reply_line("why", Reply::Account, &account),
    ]
}

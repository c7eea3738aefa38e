//! What an unprivileged user of a host can do with its agent.

use crate::harness::{available, on_every_runtime};
use crate::support::host::{Host, TOKEN, http};
use crate::support::{Agent, Printed, Program, Runtime, TempDir, run, wait_until};
use serde_json::json;
use std::fs;
use std::process::Command;

on_every_runtime! {
    unprivileged_user_cannot_use_keys_or_exec,
    unprivileged_user_sees_no_command_secrets,
}

const KEYS: [&str; 2] =
    ["5K9OtfP7efFrNKe5WCQvXvnaXJ5cWP0SvXiwe0kkjM4=", "PZYYYaNJvYIOp6awK+uByldcQ9+nnGgYR1a/96FEPfE="];

/// Runs a command of root, or of `nobody`, for this agent. It has no token.
fn ask(is_root: bool, agent: &Agent, args: &[&str]) -> Printed {
    let mut command = Command::new("setpriv");
    command.arg(if is_root { "--reuid=0" } else { "--reuid=65534" }).arg("--clear-groups");
    command.arg(Program::Villein.path()).args(args).env("SERF_RPC_ADDR", &agent.rpc);
    run(command.env_remove("SERF_RPC_AUTH"))
}

/// With a key of his own he could have an agent of his own, and ask other hosts for what their lists allow.
fn unprivileged_user_cannot_use_keys_or_exec(runtime: Runtime) {
    if !available("root, to be somebody else", nix::unistd::Uid::effective().is_root()) {
        return;
    }
    let dir = TempDir::new("permissions");
    let [first, second] = [1, 2].map(|host| runtime.here(&format!("127.83.0.{host}")));
    let config = dir.path("exec.json");
    fs::write(&config, r#"{"exec": {"allow": ["id"]}}"#).expect("the directory can be written");
    let (key, config) = (format!("-encrypt={}", KEYS[0]), format!("-config-file={}", config.display()));
    let agents = [
        Agent::on_loopback(runtime, &first, "closed", &[&key]),
        Agent::on_loopback(runtime, &second, "open", &[&key, &config, &format!("-join={first}")]),
    ];
    let (install, remove) = (format!("-install={}", KEYS[1]), format!("-remove={}", KEYS[0]));
    let steps = [
        &["keys", "-list"][..],
        &["keys", &install],
        &["keys", &format!("-use={}", KEYS[1])],
        &["keys", &remove],
        &["exec", "-node=open", "--", "id"],
    ];
    for agent in &agents {
        let seen = || ask(false, agent, &["members"]).stdout;
        wait_until("he sees both", || seen().matches(" alive").count() == 2, seen);
        for args in steps.iter().copied().chain([&["keys", "-rotate"][..]]) {
            let refused = ask(false, agent, args);
            let why = "permission denied: run the command with sudo, or join the group villein";
            // `exec` says it on standard error, because its output is that of commands.
            let told = refused.stdout.clone() + &refused.stderr;
            assert!(told.contains(why) && refused.status == Some(1), "{args:?}: {refused:?}");
        }
    }
    for args in steps {
        let done = ask(true, &agents[0], args);
        assert_eq!(done.status, Some(0), "{args:?}: {done:?}");
    }
}

/// Commands that fail in the ways in which a shell or a warning quotes them.
const SECRETS: &str = r#"{"rpc_changes": "group", "lease_voters": ["other"], "exec": {"allow": ["id SECRET, w"]},
    "event_handlers": ["user=KEY='a SECRET' false", "user=no-notifier -t SECRET", "query=./SECRET"],
    "checks": [{"name": "url", "command": "http://localhost/?SECRET"},
               {"name": "masked", "command": "localhost/SECRET || exit 1"},
               {"name": "input", "command": "cat </none/SECRET"},
               {"name": "own", "command": "echo disk full; false SECRET"}],
    "services": [{"name": "web", "port": 1, "check": "localhost:1/?SECRET"}],
    "files": [{"path": "DIR/checked", "format": "json", "check": "./SECRET %s"},
              {"path": "DIR/reloaded", "format": "json", "reload": "cd /none/SECRET"}]}"#;

/// A duty needs a host of its own, because it does not run where checks fail.
const SECRET_DUTY: &str = r#"{"rpc_changes": "group", "lease_voters": ["other"],
    "duties": [{"name": "job", "run": "true SECRET", "check": "./SECRET"}]}"#;

fn unprivileged_user_sees_no_command_secrets(runtime: Runtime) {
    if !available("root, to be somebody else", nix::unistd::Uid::effective().is_root()) {
        return;
    }
    let dir = TempDir::new("secrets");
    let [first, second] = [1, 2].map(|host| runtime.here(&format!("127.83.9.{host}")));
    let config = |name: &str, text: &str| {
        let text = text.replace("DIR", &dir.root().display().to_string());
        fs::write(dir.path(name), text).expect("the directory can be written");
        format!("-config-file={}", dir.path(name).display())
    };
    let owner = Agent::on_loopback(runtime, &first, "owner", &[&config("owner.json", SECRETS)]);
    let flags = [config("other.json", SECRET_DUTY), format!("-join={first}")];
    let other = Agent::on_loopback(runtime, &second, "other", &[&flags[0], &flags[1]]);
    assert_eq!(ask(true, &owner, &["event", "deploy"]).status, Some(0));
    let failures = [
        "handler false",
        "handler no-notifier",
        "check url",
        "exit status 1: program not found",
        "exit status 1: disk full",
        "shell error, see the log",
        "service web",
        "check: exit status 127: program not found",
        "reload: exit status",
        "its check fails with status 127",
    ];
    let status = || ["owner", "other"].map(|host| ask(false, &other, &["status", host]).stdout).concat();
    let has_all = |text: String| failures.iter().all(|failure| text.contains(failure));
    wait_until("every failure is reported", || has_all(status()), status);
    let commands = ["status", "status owner", "doctor", "info", "why owner", "services", "duties", "members"];
    for (agent, command) in [&owner, &other].into_iter().flat_map(|agent| commands.map(|one| (agent, one))) {
        let printed = ask(false, agent, &command.split(' ').collect::<Vec<_>>());
        assert!(!printed.stdout.is_empty() && !format!("{printed:?}").contains("SECRET"), "{printed:?}");
    }
    let query = format!("{:?}", ask(true, &other, &["query", "load"]));
    assert!(query.contains("program not found") && !query.contains("SECRET"), "{query}");
    let doctor = |is_root| ask(is_root, &owner, &["doctor"]).stdout;
    assert!(doctor(false).contains("'files[0].check' has a warning"), "{}", doctor(false));
    assert!(doctor(true).contains("write ./SECRET {}"), "{}", doctor(true));
    owner.wait_for("output of check input: /bin/sh:");
}

/// A user who can register an instance gets a share of its service's traffic.
#[test]
fn unprivileged_user_cannot_register() {
    if !available("root, to be somebody else", nix::unistd::Uid::effective().is_root()) {
        return;
    }
    let host = Host::new("open", "127.55.6.1", Runtime::Smol, |_| json!({"rpc_changes": "anybody"}));
    assert_eq!(ask(false, &host.agent, &["tags", "-set=rack=7"]).status, Some(0));
    let registered = ask(true, &host.agent, &["register", "-service=web", "-port=80", "-check=none"]);
    for args in [&["register", "-service=web", "-id=own", "-port=81"][..], &["deregister", "web"]] {
        let refused = ask(false, &host.agent, args);
        assert!(refused.status == Some(1) && refused.stdout.contains("permission denied"), "{refused:?}");
    }
    host.sees("web=well");
    assert_eq!((registered.status, &*registered.stderr), (Some(0), ""));
}

#[test]
fn register_token_allows_nothing_else() {
    let (all, read) = ("token-that-allows-everything", "token-that-only-reads");
    let host = Host::new(
        "tokens",
        "127.55.7.1",
        Runtime::Smol,
        |_| json!({"rpc_auth": all, "http_read_token": read}),
    );
    let body = r#"{"name": "web", "port": 80, "check": "none"}"#;
    let status = |request: &str, token: &str| {
        http("127.55.7.1:7380", request, token, if request.starts_with("PUT") { body } else { "" }).0
    };
    for (token, expected) in [("", 401), ("wrong", 401), (read, 403), (TOKEN, 200), (all, 200)] {
        let statuses = ["PUT /v1/instances/web", "DELETE /v1/instances/web"].map(|one| status(one, token));
        assert_eq!(statuses, [expected; 2], "with the token {token:?}");
    }
    let reads = ["members", "services", "status", "info", "events", "targets?port=1"]
        .map(|path| format!("GET /v1/{path}"));
    let others = ["GET /metrics", "POST /v1/events/deploy", "POST /v1/queries/load"];
    for request in reads.iter().map(String::as_str).chain(others) {
        assert_eq!(status(request, TOKEN), 403, "{request}");
    }
    let members = |token: &str| {
        let mut command = Command::new(Program::Villein.path());
        run(command.arg("members").env("SERF_RPC_ADDR", &host.agent.rpc).env("SERF_RPC_AUTH", token)).status
    };
    assert_eq!([TOKEN, all].map(members), [Some(1), Some(0)]);
}

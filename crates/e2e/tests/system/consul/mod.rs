//! Unmodified clients of Consul's API work with Villein, and real Consul gives the same answers.

mod checks;
mod command_line;
mod comparison;
mod defaults;
mod filters;
mod grpc;
mod linearizability;
mod opentofu;
mod prometheus;
mod python;
mod registrants;
mod rollout;
mod template;
mod tls;
mod traefik;
mod translation;

use crate::harness::available;
use crate::harness::namespaces::{can_create_namespaces, ip};
use crate::support::host::{Host, TOKEN, http, succeeds};
use crate::support::{Agent, Runtime, TempDir, wait_until};
use nix::sched::{CloneFlags, unshare};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, panic, thread};

/// The token that may write all keys.
const KV_TOKEN: &str = "token-that-writes-all-keys";

/// The path of a program from conda-forge. Reports a missing one.
pub(crate) fn conda(program: &str) -> Option<PathBuf> {
    let path = std::env::var_os("VILLEIN_CONDA").map(|directory| Path::new(&directory).join(program));
    let what = format!("conda-forge's `{program}` (VILLEIN_CONDA names its directory)");
    available(&what, path.as_deref().is_some_and(Path::exists)).then_some(path?)
}

/// Runs a test in a network namespace that has only loopback, so that each program can use its default ports.
pub(crate) fn isolated(test: impl FnOnce() + Send) {
    if !can_create_namespaces() {
        return;
    }
    let inside = || {
        // Threads and processes inherit the namespace of the thread that starts them.
        unshare(CloneFlags::CLONE_NEWNET).expect("root may create a namespace");
        ip(&["link", "set", "lo", "up"]);
        test();
    };
    thread::scope(|scope| scope.spawn(inside).join()).unwrap_or_else(|cause| panic::resume_unwind(cause));
}

/// A third-party program in a host's directory, without the user's settings and without update checks.
fn command(program: &Path, args: &str, host: &Host) -> Command {
    let mut command = Command::new(program);
    command.env_clear().env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin").env("CHECKPOINT_DISABLE", "1");
    command.env("HOME", host.dir.path("")).current_dir(host.dir.path("")).args(args.split(' '));
    command
}

/// Starts a third-party server. Its output is shown if the test fails.
pub(crate) fn server(command: Command) -> Agent {
    let name = format!("none ({})", command.get_program().display());
    Agent::spawn(command, &name)
}

/// `n1` at 127.0.0.1 and `n2` at 127.0.0.2, in the zones `a` and `b`. Each serves the API on port 8500 and on `consul.sock`.
pub(crate) fn pair() -> [Host; 2] {
    let start = |name, ip: &str, runtime, zone: &str, other: &str| {
        let config = |dir: &TempDir| {
            let socket = format!("unix:{}", dir.path("consul.sock").display());
            json!({"consul_addr": [format!("{ip}:8500"), socket], "tags": {"zone": zone}, "retry_join": [other]})
        };
        Host::new(name, ip, runtime, config)
    };
    let hosts = [
        start("n1", "127.0.0.1", Runtime::Smol, "a", "127.0.0.2"),
        start("n2", "127.0.0.2", Runtime::Glommio.or_smol(), "b", "127.0.0.1"),
    ];
    for host in &hosts {
        let nodes = || http(&format!("{}:8500", host.ip), "GET /v1/catalog/nodes", "", "").1;
        wait_until(
            "both are nodes",
            || ["\"n1\"", "\"n2\""].iter().all(|name| nodes().contains(name)),
            nodes,
        );
    }
    hosts
}

/// `n1` at 127.0.0.1 is the only voter, so `n2` at 127.0.0.2 forwards each request. Both accept [`KV_TOKEN`] and these.
fn pair_with_store(tokens: &[Value]) -> [Host; 2] {
    let tokens = [tokens, &[json!({"token": KV_TOKEN, "prefix": "*", "access": "write"})]].concat();
    let voter = Host::new(
        "n1",
        "127.0.0.1",
        Runtime::Smol,
        |_| json!({"consul_addr": ["127.0.0.1:8500"], "kv_tokens": tokens}),
    );
    let token = voter.dir.path("token");
    fs::write(&token, succeeds(&voter, "init")).expect("the directory is writable");
    let other = Host::new(
        "n2",
        "127.0.0.2",
        Runtime::Glommio.or_smol(),
        |_| json!({"consul_addr": ["127.0.0.2:8500"], "kv_tokens": tokens, "join_token_file": token}),
    );
    let read = || store(&other, "GET /v1/kv/absent", "");
    wait_until("n2 reaches the store", || read().0 == 404, || read().1);
    [voter, other]
}

/// Sends a request with [`KV_TOKEN`].
fn store(host: &Host, request: &str, body: &str) -> (u16, String) {
    http(&format!("{}:8500", host.ip), request, KV_TOKEN, body)
}

#[track_caller]
fn set_key(host: &Host, key: &str, value: &str) {
    let (status, text) = store(host, &format!("PUT /v1/kv/{key}"), value);
    assert_eq!((status, text.trim()), (200, "true"), "{key}");
}

/// Makes a change below `/v1/agent/` that must succeed.
#[track_caller]
pub(crate) fn put(host: &Host, path: &str, body: &str) {
    let (status, text) = http(&format!("{}:8500", host.ip), &format!("PUT /v1/agent/{path}"), TOKEN, body);
    assert_eq!(status, 200, "{path} {body}: {text}");
}

#[track_caller]
pub(crate) fn register(host: &Host, instance: &Value) {
    put(host, "service/register", &instance.to_string());
}

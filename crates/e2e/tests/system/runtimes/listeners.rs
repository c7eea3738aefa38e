//! What clients entrust to an agent that an ordinary user runs at the default addresses.

use crate::harness::namespaces::can_create_namespaces;
use crate::support::library::finish;
use crate::support::{Agent, Printed, Program, TempDir, first, run};
use nix::sched::{CloneFlags, unshare};
use serde_json::{Value, json};
use std::process::Command;
use std::{fs, panic, thread};
use villein::{Connector, Error};

/// Runs a test with a network and a `/run` of its own, in which `nobody` runs an agent with these settings and a store.
fn with_foreign_agent(settings: &Value, test: impl FnOnce(&TempDir) + Send) {
    with_agent_of(65_534, settings, test);
}

fn with_agent_of(user: u32, settings: &Value, test: impl FnOnce(&TempDir) + Send) {
    let as_user = format!("setpriv --reuid={user} --regid={user} --clear-groups");
    if !can_create_namespaces() {
        return;
    }
    let isolated = || {
        unshare(CloneFlags::CLONE_NEWNET | CloneFlags::CLONE_NEWNS).expect("root may create namespaces");
        let dir = TempDir::new("listeners");
        let setup = format!(
            "mount --make-rprivate / && mount -t tmpfs tmpfs /run && ip link set lo up && \
                     mkdir /run/villein && chown {user} /run/villein ."
        );
        assert_eq!(shell(&dir, &setup).status, Some(0));
        fs::write(dir.path("agent.json"), settings.to_string()).expect("the directory is writable");
        let flags = "-node=foreign -bind=127.0.0.1 -snapshot=$PWD/snapshot -config-file=agent.json";
        let agent = Agent::spawn(command(&dir, &format!("exec {as_user} $VILLEIN agent {flags}")), "");
        agent.wait_for("agent: Serf agent starting");
        // The user's own commands trust the user's agent.
        let init = format!("{as_user} $VILLEIN init > token && {as_user} $VILLEIN kv put probe 1");
        first("the store works", || shell(&dir, &init), |printed| printed.status == Some(0));
        test(&dir);
    };
    thread::scope(|scope| scope.spawn(isolated).join()).unwrap_or_else(|cause| panic::resume_unwind(cause));
}

fn command(dir: &TempDir, line: &str) -> Command {
    let mut command = Command::new("sh");
    command.args(["-c", line]).current_dir(dir.root()).env("VILLEIN", Program::Villein.path());
    command.env_remove("SERF_RPC_ADDR").env_remove("SERF_RPC_AUTH");
    command
}

fn shell(dir: &TempDir, line: &str) -> Printed {
    run(&mut command(dir, line))
}

#[track_caller]
fn assert_refused(dir: &TempDir, line: &str, addr: &str) {
    let printed = shell(dir, line);
    let text = printed.stdout.clone() + &printed.stderr;
    let is_explained =
        text.contains("another user (ID 65534)") && text.contains(&format!("-rpc-addr={addr}"));
    assert!(printed.status != Some(0) && is_explained, "{line}: {printed:?}");
}

#[test]
fn commands_with_secrets_refuse_another_users_listener_unless_it_is_named() {
    let socket = json!({"rpc_socket": "/run/villein/rpc.sock"});
    for (settings, addr) in [(json!({}), "127.0.0.1:7373"), (socket, "unix:/run/villein/rpc.sock")] {
        with_foreign_agent(&settings, |dir| {
            assert_eq!(shell(dir, "echo '{{ kv(\"probe\") }}' > values; echo text > plain").status, Some(0));
            for arguments in [
                "kv put tls secret",
                "kv get probe",
                "kv watch probe",
                "kv export",
                "render values",
                "token",
                "init",
                "join -token-file=token",
                "voters reset -yes",
                "keys -rotate",
                "exec -node=foreign -- id",
                "lock job -- true",
                "register -service=web -port=80",
            ] {
                assert_refused(dir, &format!("$VILLEIN {arguments}"), addr);
            }
            assert_refused(dir, "SERF_RPC_AUTH=secret $VILLEIN status", addr);
            let duty = "SERF_SELF_NAME=a VILLEIN_LEASE_NAME=job SERF_RPC_ADDR=127.0.0.1:7373";
            assert_refused(dir, &format!("{duty} $VILLEIN kv put tls secret"), "127.0.0.1:7373");

            for arguments in ["members", "keys -list", "event deploy", "voters", "duties", "render plain"] {
                let printed = shell(dir, &format!("$VILLEIN {arguments}"));
                assert_eq!(printed.status, Some(0), "{arguments}: {printed:?}");
            }
            let named = format!("$VILLEIN kv list -rpc-addr={addr}; SERF_RPC_ADDR={addr} $VILLEIN kv list");
            assert_eq!(shell(dir, &named).stdout, "probe\nprobe\n");
        });
    }
}

#[test]
fn library_withholds_its_token_and_keys_from_another_users_listener() {
    with_foreign_agent(&json!({}), |_| {
        let is_refusal = |error: Option<Error>| matches!(error, Some(Error::PermissionDenied(why)) if why.contains("another user (ID 65534)"));
        assert!(is_refusal(finish(Connector::new().token("secret").connect()).err()));
        let cluster = finish(Connector::new().connect()).expect("it has sent no secret");
        assert_eq!(finish(cluster.members()).expect("they are no secret").len(), 1);
        assert!(is_refusal(finish(cluster.kv().put("tls", "secret")).err()));
        assert!(is_refusal(finish(cluster.kv().watch("probe").next()).and_then(Result::err)));

        let named = finish(Connector::new().address(([127, 0, 0, 1], 7373)).connect()).expect("it runs");
        let entries = finish(named.kv().list("")).expect("a named agent is trusted");
        assert_eq!(entries.iter().map(|entry| &*entry.key).collect::<Vec<_>>(), ["probe"]);
    });
}

#[test]
fn service_account_is_trusted_only_if_it_owns_the_state_directory_or_there_is_none() {
    with_agent_of(33, &json!({}), |dir| {
        for (change, is_trusted) in [
            ("mount -t tmpfs tmpfs /var/lib", true),
            ("mkdir /var/lib/villein", false),
            ("chown 33 /var/lib/villein", true),
            ("cd /var/lib && mkdir private && mv villein private && ln -s private/villein .", false),
        ] {
            assert_eq!(shell(dir, change).status, Some(0), "{change}");
            let printed = shell(dir, "$VILLEIN kv put tls secret 2>&1");
            assert_eq!(printed.status == Some(0), is_trusted, "{change}: {printed:?}");
            assert_eq!(printed.stdout.contains("another user (ID 33)"), !is_trusted, "{change}: {printed:?}");
        }
    });
}

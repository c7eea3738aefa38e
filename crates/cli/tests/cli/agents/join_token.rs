//! Hosts that join with a token, and the restarts in place that this needs.

use crate::support::host::{Host, succeeds, villein};
use crate::support::terminal::Terminal;
use crate::support::{Agent, Kind, Printed, Program, Runtime, first, run};
use nix::sys::termios::{LocalFlags, tcgetattr};
use serde_json::{Value, json};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::process::Command;

agent_tests! {
    init_and_a_join_without_the_token_give_hints_on_stderr,
    token_for_localhost_comes_with_a_warning,
    joined_host_keeps_its_process_and_rejoins_after_a_leave,
    pasted_token_is_hidden_and_the_terminal_is_restored,
    stale_token_is_replaced_by_a_fresh_one,
    host_of_another_cluster_joins_only_after_a_reset,
    configured_token_yields_to_the_stored_keyring,
    invalid_token_or_configuration_changes_nothing,
    misplaced_token_is_never_printed,
    token_outlives_its_host_and_scripts_learn_of_changes,
    identical_files_create_one_store,
    store_id_prevents_a_new_store_until_it_is_removed,
}

fn host(runtime: Runtime, net: u8, number: u8, config: Value) -> Host {
    Host::new(
        &format!("token{net}-{number}"),
        &runtime.here(&format!("127.68.{net}.{number}")),
        runtime,
        |_| config,
    )
}

/// The first host of a cluster with a label, and its token.
fn founder(runtime: Runtime, net: u8) -> (Host, String) {
    let founder = host(runtime, net, 1, json!({"label": "blue"}));
    let token = succeeds(&founder, "init");
    (founder, token)
}

fn join(host: &Host, token: &str) -> Printed {
    let script = r#"printf %s "$1" | "$0" join -token-file=- -rpc-addr="$2""#;
    run(Command::new("sh").args(["-c", script, Program::Villein.path(), token, &host.agent.rpc]))
}

#[track_caller]
fn assert_prints(printed: &Printed, status: i32, text: &str) {
    assert!(printed.status == Some(status) && printed.stdout.contains(text), "{printed:?}");
}

fn wait_for_pair(host: &Host) {
    first("both hosts answer", || villein(host, "keys -list"), |printed| printed.stdout.contains("[2/2]"));
}

fn token_for_localhost_comes_with_a_warning(runtime: Runtime) {
    let alone = host(runtime, 47, 1, json!({"bind": "127.0.0.1:0"}));
    for command in ["init", "token"] {
        let printed = villein(&alone, command);
        assert_prints(&printed, 0, "villein-join-");
        assert!(printed.stderr.contains("no other host can join with it"), "{printed:?}");
    }
}

fn init_and_a_join_without_the_token_give_hints_on_stderr(runtime: Runtime) {
    let [founder, new] = [1, 2].map(|number| host(runtime, 42, number, json!({})));
    let init = villein(&founder, "init");
    assert!(init.stderr.contains(&format!("Web UI: http://{}:7380/\n", founder.ip)), "{init:?}");
    assert_eq!(init.stdout, succeeds(&founder, "token"));
    assert!(!init.stderr.contains("Warning"), "{init:?}");

    for (from, to, cause) in
        [(&new, &founder, "this host has no key"), (&founder, &new, "the other host has no key")]
    {
        let ours = villein(from, &format!("join {}", to.ip));
        assert!(
            ours.stderr.contains(cause) && ours.stderr.contains("villein join -token-file=-"),
            "{ours:?}"
        );

        let mut serf = Command::new(Program::Villein.path());
        let serfs = run(serf.arg0("serf").args(["join", "-rpc-addr", &from.agent.rpc, &to.ip]));
        assert_eq!((serfs.status, &*serfs.stdout, &*serfs.stderr), (ours.status, &*ours.stdout, ""));
    }
}

fn joined_host_keeps_its_process_and_rejoins_after_a_leave(runtime: Runtime) {
    let (founder, token) = founder(runtime, 1);
    assert_prints(&join(&founder, &token), 0, "the only member");
    let mut new = host(runtime, 1, 2, json!({}));
    for _ in 0..2 {
        assert_prints(&join(&new, &token), 0, "2 live members");
    }
    assert!(!new.agent.has_ended());
    new.agent.signal("HUP");
    new.agent.wait_for("configuration read again");
    let log = new.agent.output();
    assert!(
        log.matches("restarting to use").count() == 1 && !log.contains("to apply these settings"),
        "{log}"
    );
    assert_eq!(fs::metadata(new.dir.path("keyring.json")).expect("it exists").mode() & 0o777, 0o600);
    new.restart("INT");
    wait_for_pair(&new);
}

fn pasted_token_is_hidden_and_the_terminal_is_restored(runtime: Runtime) {
    let (_founder, token) = founder(runtime, 9);
    let (new, token) = (host(runtime, 9, 2, json!({})), token.trim());
    for (end, outcome) in [("\x03", "status 130"), ("\n", "2 live members.\r\nstatus 0")] {
        let mut shell = Command::new("sh");
        let script = r#""$0" join -token-file=- -rpc-addr="$1"; echo status $?"#;
        shell.args(["-c", script, Program::Villein.path(), &new.agent.rpc]).current_dir(new.dir.root());
        let mut terminal = Terminal::new(shell);
        terminal.wait("Paste the join token");
        terminal.type_in(&format!("{token}{end}"));
        terminal.wait(outcome);
        assert!(!terminal.shown.contains(token), "{}", terminal.shown);
        let modes = tcgetattr(&terminal.keys).expect("it is a terminal").local_flags;
        assert!(modes.contains(LocalFlags::ECHO | LocalFlags::ISIG), "{modes:?}");
        assert!(terminal.child.wait().expect("it is ours").success());
    }
}

fn stale_token_is_replaced_by_a_fresh_one(runtime: Runtime) {
    let (founder, stale) = founder(runtime, 2);
    assert_prints(&villein(&founder, "keys -rotate"), 0, "join tokens are now invalid");
    let new = host(runtime, 2, 2, json!({}));
    assert_prints(&join(&new, &stale), 1, "A key rotation invalidates join tokens");
    assert_prints(&join(&new, &succeeds(&founder, "token")), 0, "2 live members");
    assert_prints(&join(&new, &stale), 0, "2 live members");
    assert_eq!(new.dir.read("keyring.json"), founder.dir.read("keyring.json"));
}

fn host_of_another_cluster_joins_only_after_a_reset(runtime: Runtime) {
    let (_founder, token) = founder(runtime, 3);
    let other = host(runtime, 3, 2, json!({}));
    succeeds(&other, "init");
    assert_prints(&join(&other, &token), 1, "villein voters reset");
    succeeds(&other, "voters reset -yes");
    for file in ["keyring.json", "snapshot.join", "snapshot.voter", "snapshot.store"] {
        assert!(!other.dir.path(file).exists(), "{file}");
    }
    assert_prints(&join(&other, &token), 0, "2 live members");
}

fn configured_token_yields_to_the_stored_keyring(runtime: Runtime) {
    let (founder, token) = founder(runtime, 4);
    let (path, recording) = (founder.dir.path("token"), founder.dir.path("recording"));
    fs::write(&path, token).expect("the directory is writable");
    let mut new = host(runtime, 4, 2, json!({"join_token_file": path, "record": recording}));
    wait_for_pair(&founder);
    succeeds(&founder, "keys -rotate");
    new.restart("INT");
    wait_for_pair(&new);
    succeeds(&new, &format!("replay {}.1", recording.display()));
    succeeds(&new, "voters reset -yes");
    new.agent.wait_for("is ignored, because this host was reset");
    assert_eq!(succeeds(&new, "members").lines().count(), 1);
}

fn invalid_token_or_configuration_changes_nothing(runtime: Runtime) {
    let lone = host(runtime, 5, 1, json!({}));
    let printed = villein(&lone, "token");
    assert!(
        printed.status == Some(1) && printed.stdout.is_empty() && printed.stderr.contains("villein init"),
        "{printed:?}"
    );
    for text in ["", "sekret", "villein-join-sekret"] {
        let printed = join(&lone, text);
        assert_prints(&printed, 1, "run 'villein token' on a member");
        assert!(!format!("{printed:?}").contains("sekret"));
    }
    fs::write(lone.dir.path("etc/2.json"), "{").expect("the directory is writable");
    assert_prints(&villein(&lone, "init"), 1, "correct its configuration first");
    assert!(!lone.dir.path("snapshot.join").exists());
}

fn misplaced_token_is_never_printed(runtime: Runtime) {
    let (founder, token) = founder(runtime, 82);
    let (token, secret) = (token.trim(), token[token.len() - 30..].trim());
    let wrong = host(runtime, 82, 2, json!({"retry_join": [token], "tags": {"token": token}}));
    wrong.agent.wait_for("'retry_join': contains a join token");
    let config = wrong.dir.path("etc").display().to_string();
    let validated = villein(&wrong, &format!("validate {config}"));
    assert_prints(&validated, 1, "set join_token_file to the path");
    let mut shown = vec![validated];
    shown.extend(["status", "doctor", "info", "members"].map(|command| villein(&wrong, command)));
    for line in [
        "why TOKEN",
        "validate TOKEN",
        "members -rpc-addr=TOKEN",
        "wait -timeout TOKEN",
        "join -token-file=TOKEN",
        "join -token=TOKEN",
        "kv get TOKEN",
        "agent -config-file=TOKEN",
        "agent -join-token-file=TOKEN",
        "agent -retry-interval=TOKEN",
    ] {
        shown.push(villein(&founder, &line.replace("TOKEN", token)));
        assert_ne!(shown[shown.len() - 1].status, Some(0), "{line}");
    }
    let flagged = Agent::on_loopback(
        Kind::from(runtime),
        &runtime.here("127.68.82.3"),
        "flag",
        &[&format!("-retry-join={token}")],
    );
    flagged.wait_for("command line: 'retry_join': contains a join token");
    let all = format!("{shown:#?}{}{}", wrong.agent.output(), flagged.output());
    assert!(!all.contains(secret), "{all}");

    succeeds(&founder, &format!("kv put token {token}"));
    assert_eq!(succeeds(&founder, "kv get token"), token);
}

fn token_outlives_its_host_and_scripts_learn_of_changes(runtime: Runtime) {
    let [mut founder, second, third] = [1, 2, 3].map(|number| host(runtime, 10, number, json!({})));
    let changes_once = |host: &Host, line: &str| {
        let [printed, again] = [(); 2].map(|()| villein(host, line));
        assert_eq!([printed.status, again.status], [Some(2), Some(0)], "{printed:?} {again:?}");
        printed
    };
    let init = changes_once(&founder, "init -detailed-exitcode");
    assert!(init.stderr.contains(&runtime.here("127.68.10.1")), "{init:?}");
    changes_once(&founder, "voters -detailed-exitcode set token10-1");
    changes_once(&founder, "voters -detailed-exitcode auto");
    fs::write(founder.dir.path("token"), &init.stdout).expect("the directory is writable");
    let line = format!("join -detailed-exitcode -token-file={}", founder.dir.path("token").display());
    changes_once(&second, &line);

    founder.agent.signal("KILL");
    founder.agent.wait();
    assert_prints(&villein(&third, &line), 1, "The token depends on a member at");
    assert_prints(&villein(&third, &format!("{line} {}", runtime.here("127.68.10.2"))), 2, "is a member");
}

fn identical_files_create_one_store(runtime: Runtime) {
    let seeds = ["127.68.11.2", "127.68.11.3"].map(|ip| runtime.here(ip));
    let config = json!({
        "encrypt_key": "MDEyMzQ1Njc4OWFiY2RlZg==", "retry_join": seeds, "bootstrap_expect": 3, "retry_interval": "1s",
        "reconnect_interval": "1s",
    });
    let start = |number, key: &str, value: Value| {
        let mut config = config.clone();
        config[key] = value;
        host(runtime, 11, number, config)
    };
    let founder = start(2, "voter", true.into());
    let says =
        |text: &str| first(text, || villein(&founder, "status"), |printed| printed.stdout.contains(text));
    says(&format!("there is none at {}", seeds[1]));
    let _seed = start(3, "voter", false.into());
    says("waiting for 3 hosts, with 2 so far");
    let _lowest = start(1, "voter", true.into());
    says("only 2 of the members can vote");
    let last = start(4, "voter", true.into());
    first("there is a store", || villein(&last, "kv put a b"), |printed| printed.status == Some(0));

    let voters: Value =
        serde_json::from_str(&villein(&last, "voters -format=json").stdout).expect("it is JSON");
    let named = start(5, "store_id", voters["store"].clone());
    first("a new host uses it", || villein(&named, "kv get a"), |printed| printed.stdout.trim() == "b");
    let _stranger = start(6, "store_id", "0123456789abcdef".into());
    says("store_id names store 0123456789abcdef, but other members use another one");
}

fn store_id_prevents_a_new_store_until_it_is_removed(runtime: Runtime) {
    const ID: &str = "0123456789abcdef";
    let config = json!({
        "encrypt_key": "MDEyMzQ1Njc4OWFiY2RlZg==", "bootstrap_expect": 1, "store_id": ID, "retry_interval": "1s",
        "reconnect_interval": "1s",
    });
    let lone = host(runtime, 12, 1, config);
    assert_prints(&villein(&lone, "init"), 1, "store_id");
    assert_prints(&villein(&lone, "status"), 1, "which this host has not found");
    for file in fs::read_dir(lone.dir.path("etc")).expect("it exists").flatten() {
        let text = fs::read_to_string(file.path()).expect("it is text");
        fs::write(file.path(), text.replace(ID, "")).expect("it is writable");
    }
    lone.agent.signal("HUP");
    first("there is a store", || villein(&lone, "kv put a b"), |printed| printed.status == Some(0));
}

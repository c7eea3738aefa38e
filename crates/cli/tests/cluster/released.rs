//! What release 0.1.0 stored is opened whole, and the binary of every release shares a cluster with this one.
//!
//! The files are in `tests/released`. The `VILLEIN_RELEASED*` variables name the binaries; `.ci/run` builds them.

use crate::support::{
    Agent, Folder, Printed, Program, Runtime, client, count, first, on_every_runtime, released, run,
    wait_until,
};
use std::path::{Path, PathBuf};
use std::process::Command;

on_every_runtime! {
    its_configuration_keys_tags_and_snapshot_are_taken_over,
    shares_a_cluster_with_0_1,
    shares_a_cluster_with_0_2,
    shares_a_cluster_with_0_3,
}

const STORED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/released");
const KEYS: [&str; 2] =
    ["+9pm3VqLvdWPwaG+iEfEXF40WNeMkEZoDUFjf7CIufA=", "PZYYYaNJvYIOp6awK+uByldcQ9+nnGgYR1a/96FEPfE="];

/// Its files in a folder of the test.
fn stored(runtime: Runtime) -> Folder {
    let folder = Folder::new("released");
    for file in ["agent.json", "keyring.json", "tags.json", "snapshot", "recording"] {
        let bytes = std::fs::read(Path::new(STORED).join(file)).expect("it is in the repository");
        let bytes = match String::from_utf8(bytes) {
            Ok(text) => runtime.here(&text).into_bytes(),
            Err(error) => error.into_bytes(),
        };
        std::fs::write(folder.path(file), bytes).expect("the folder can be written");
    }
    folder
}

/// A command for the agent with the released configuration.
fn ask(runtime: Runtime, words: &[&str]) -> Printed {
    let mut command = Command::new(Program::Villein.path());
    command.args(words).env("SERF_RPC_AUTH", "released-token");
    run(command.env("SERF_RPC_ADDR", runtime.here("127.44.0.1:7373")))
}

fn its_configuration_keys_tags_and_snapshot_are_taken_over(runtime: Runtime) {
    let folder = stored(runtime);
    let recorded = std::fs::read(folder.path("recording")).expect("it was copied");
    let mut validate = Command::new(Program::Villein.path());
    let checked = run(validate.args(["validate", "agent.json"]).current_dir(folder.root()));
    assert_eq!(checked.status, Some(0), "{checked:?}");
    assert_eq!(std::fs::read(folder.path("recording")).expect("it is there"), recorded);

    // Whom its snapshot knows is joined.
    let key = format!("-encrypt={}", KEYS[0]);
    let second = runtime.here("127.44.0.2");
    let second = Agent::on_loopback(runtime, &second, "rel2", &[&key]);
    let mut command = Command::new(Program::Villein.path());
    command.args(["agent", &runtime.flag(), "-config-file=agent.json"]).current_dir(folder.root());
    let mut agent = Agent::start(runtime, command, &runtime.here("127.44.0.1:7373"));
    let members = || ask(runtime, &["members"]).stdout;
    wait_until("the member of the snapshot is there", || members().contains("rel2 "), members);
    let own = ask(runtime, &["members", "-name=rel1", "-format=json"]).stdout;
    assert!(own.contains(r#""dc": "東京""#) && own.contains(r#""role": "db""#), "{own}");
    // The other member has one of them.
    let keys = ask(runtime, &["keys", "-list"]).stdout;
    for line in [format!("{}  [2/2]", KEYS[0]), format!("{}  [1/2]", KEYS[1])] {
        assert!(keys.contains(&line), "{keys}");
    }
    drop(second);

    agent.signal("TERM");
    agent.wait();
    let snapshot = folder.read("snapshot");
    assert!(snapshot.contains("# failed: rel3 "), "{snapshot}");
    let tags: serde_json::Value = serde_json::from_str(&folder.read("tags.json")).expect("it is JSON");
    assert_eq!(tags, serde_json::json!({"dc": "東京", "role": "db"}));
    let earlier =
        std::fs::read(folder.path("recording.1")).expect("the recording of the life before is kept");
    assert_eq!(earlier, recorded);
}

#[test]
fn its_recording_is_read_to_its_end() {
    let mut command = Command::new(Program::Villein.path());
    let replayed = run(command.args(["replay", "-notes"]).arg(Path::new(STORED).join("recording")));
    for part in [
        "Node name: 'rel1'",
        "EventMemberJoin: rel3 127.44.0.3",
        "user-event: deploy",
        "Received event: query: uptime",
        "Received use-key query",
        "EventMemberFailed: rel3 127.44.0.3",
        "==> Replayed 199 inputs",
    ] {
        assert!(replayed.stdout.contains(part), "{part:?} is missing in {}", replayed.stdout);
    }
    // Each packet and stream in it is understood.
    let refused = replayed.stdout.lines().filter(|line| line.contains("[ERR]")).collect::<Vec<_>>();
    assert!(refused.is_empty(), "{refused:?}");
}

fn shares_a_cluster_with_0_1(runtime: Runtime) {
    share_a_cluster(runtime, "VILLEIN_RELEASED", "127.74.0");
}

fn shares_a_cluster_with_0_2(runtime: Runtime) {
    share_a_cluster(runtime, "VILLEIN_RELEASED_0_2", "127.74.1");
}

fn shares_a_cluster_with_0_3(runtime: Runtime) {
    share_a_cluster(runtime, "VILLEIN_RELEASED_0_3", "127.74.2");
}

/// Everything that members do together works both ways.
fn share_a_cluster(runtime: Runtime, release: &str, net: &str) {
    let Some(program) = released(release).map(PathBuf::from) else { return };
    let folder = Folder::new("released-cluster");
    let start = |program: &Path, event_loop: Runtime, host: u8, name: &str| {
        let ip = runtime.here(&format!("{net}.{host}"));
        let (rpc, mut command) = (format!("{ip}:7373"), Command::new(program));
        let heard = folder.path(name).display().to_string();
        command.args(["agent", &event_loop.flag()]);
        command.args([&format!("-node={name}"), &format!("-bind={ip}"), &format!("-rpc-addr={rpc}")]);
        command.args(["-profile=local", &format!("-encrypt={}", KEYS[0])]);
        command.arg(format!("-keyring-file={heard}.keys"));
        command.args([
            format!("-event-handler=user=wc -c >> {heard}"),
            format!("-event-handler=query:who=echo {name}"),
        ]);
        command.arg(format!("-retry-join={}", runtime.here(&format!("{net}.1"))));
        Agent::start(event_loop, command, &rpc)
    };
    // On which event loop the old ones run makes no difference to others.
    let mut old = start(&program, Runtime::Smol, 1, "old");
    let new = start(Path::new(Program::Villein.path()), runtime, 2, "new");
    let other = start(&program, Runtime::Smol, 3, "other");
    let all = [&old, &new, &other];
    let alive = |agent: &Agent| count(&client(Program::Villein, agent, &["members"]).stdout, " alive");
    for agent in all {
        wait_until("all see each other", || alive(agent) == 3, || agent.output());
    }

    // One that fits into a packet, and one that is fetched over a stream.
    let long = "x".repeat(20_000);
    for (number, from) in all.into_iter().enumerate() {
        for payload in ["1.2", &long] {
            let sent =
                client(Program::Villein, from, &["event", "-coalesce=false", &format!("e{number}"), payload]);
            assert_eq!(sent.status, Some(0), "{sent:?}");
        }
        let names = ["old", "new", "other"].map(|name| format!("Response from '{name}': {name}"));
        let are_all = |printed: &Printed| names.iter().all(|name| printed.stdout.contains(name));
        first("all answer", || client(Program::Villein, from, &["query", "who"]), are_all);
    }
    for name in ["old", "new", "other"] {
        let heard = || {
            let mut lengths: Vec<String> = folder.read(name).lines().map(str::to_owned).collect();
            lengths.sort();
            lengths
        };
        // A payload on standard input ends with a line break.
        let wanted = ["20001", "20001", "20001", "4", "4", "4"];
        wait_until(&format!("{name} hears every event"), || heard() == wanted, || heard().join(" "));
    }

    for (agent, step) in [(&new, "-install"), (&old, "-use")] {
        let changed = client(Program::Villein, agent, &["keys", &format!("{step}={}", KEYS[1])]);
        assert_eq!(changed.status, Some(0), "{changed:?}");
    }
    // Its commands know no socket, and need no token when root runs them.
    let mut command = Command::new(&program);
    command.args(["keys", &format!("-remove={}", KEYS[0])]).env("SERF_RPC_ADDR", &new.rpc);
    let removed = run(&mut command);
    assert_eq!(removed.status, Some(0), "{removed:?}");

    assert_eq!(client(Program::Villein, &old, &["leave"]).status, Some(0));
    old.wait();
    for agent in [&new, &other] {
        let members = || client(Program::Villein, agent, &["members"]).stdout;
        wait_until("the leave is heard of", || count(&members(), " left") == 1, members);
    }
}

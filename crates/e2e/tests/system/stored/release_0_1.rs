//! The files that release 0.1.0 stored are read completely. They are in `tests/released`.

use crate::harness::on_every_runtime;
use crate::support::{Agent, Printed, Program, Runtime, TempDir, run, wait_until};
use std::path::Path;
use std::process::Command;

on_every_runtime! {
    config_keyring_tags_and_snapshot_are_loaded,
}

const STORED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/released");
pub(crate) const KEYS: [&str; 2] =
    ["+9pm3VqLvdWPwaG+iEfEXF40WNeMkEZoDUFjf7CIufA=", "PZYYYaNJvYIOp6awK+uByldcQ9+nnGgYR1a/96FEPfE="];

/// Its files in a directory of the test.
fn stored(runtime: Runtime) -> TempDir {
    let dir = TempDir::new("released");
    for file in ["agent.json", "keyring.json", "tags.json", "snapshot", "recording"] {
        let bytes = std::fs::read(Path::new(STORED).join(file)).expect("it is in the repository");
        let bytes = match String::from_utf8(bytes) {
            Ok(text) => runtime.here(&text).into_bytes(),
            Err(error) => error.into_bytes(),
        };
        std::fs::write(dir.path(file), bytes).expect("the directory can be written");
    }
    dir
}

/// A command for the agent with the released configuration.
fn ask(runtime: Runtime, args: &[&str]) -> Printed {
    let mut command = Command::new(Program::Villein.path());
    command.args(args).env("SERF_RPC_AUTH", "released-token");
    run(command.env("SERF_RPC_ADDR", runtime.here("127.44.0.1:7373")))
}

fn config_keyring_tags_and_snapshot_are_loaded(runtime: Runtime) {
    let dir = stored(runtime);
    let recorded = std::fs::read(dir.path("recording")).expect("it was copied");
    let mut validate = Command::new(Program::Villein.path());
    let checked = run(validate.args(["validate", "agent.json"]).current_dir(dir.root()));
    assert_eq!(checked.status, Some(0), "{checked:?}");
    assert_eq!(std::fs::read(dir.path("recording")).expect("it is there"), recorded);

    // Whom its snapshot knows is joined.
    let key = format!("-encrypt={}", KEYS[0]);
    let second = runtime.here("127.44.0.2");
    let second = Agent::on_loopback(runtime, &second, "rel2", &[&key]);
    let mut command = Command::new(Program::Villein.path());
    command.args(["agent", &runtime.flag(), "-config-file=agent.json"]).current_dir(dir.root());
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
    let snapshot = dir.read("snapshot");
    assert!(snapshot.contains("# failed: rel3 "), "{snapshot}");
    let tags: serde_json::Value = serde_json::from_str(&dir.read("tags.json")).expect("it is JSON");
    assert_eq!(tags, serde_json::json!({"dc": "東京", "role": "db"}));
    let earlier = std::fs::read(dir.path("recording.1")).expect("the recording of the life before is kept");
    assert_eq!(earlier, recorded);
}

#[test]
fn recording_has_its_inputs() {
    let log = super::recordings::log_with_all_inputs(Path::new(STORED).join("recording"));
    for part in [
        "Node name: 'rel1'",
        "EventMemberJoin: rel3 127.44.0.3",
        "user-event: deploy",
        "Received event: query: uptime",
        "Received use-key query",
        "EventMemberFailed: rel3 127.44.0.3",
    ] {
        assert!(log.contains(part), "{part:?} is missing in {log}");
    }
}

//! What release 0.3.0 stored is opened whole.
//!
//! The files are in `tests/released/0.3.0`. The effect of its two files of leases depends on the clock, so
//! `agent/tests/scenarios/duties.rs` tests them. Nothing here depends on how long ago the files were written, until the drain ends in 2036.

use crate::harness::namespaces::{Net, can_run};
use crate::support::{Agent, Program, TempDir, run, wait_until};
use std::fs;
use std::process::Command;
use villein_core::snapshot::Restored;

const STORED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/released/0.3.0");

const KEY: &str = "oHIl8iABF8XThqK3BJTy/KqSypsCU5KpNORj0/I6lVU=";

/// Starts `rel1` from the stored files, in a namespace because they name addresses.
#[test]
fn agent_resumes_from_stored_state() {
    if !can_run(&[("curl", "curl")]) {
        return;
    }
    let (net, dir) = (Net::new("stored-0-3"), TempDir::new("stored-0-3"));
    assert_eq!(run(Command::new("cp").arg("-R").arg(format!("{STORED}/.")).arg(dir.root())).status, Some(0));
    fs::create_dir(dir.path("run")).expect("the directory is writable");
    // The duty's `stop` removes this file. It must not run, because the stored mark says that the duty had stopped.
    fs::write(dir.path("job-runs"), "").expect("the directory is writable");
    let service =
        r#"{"services": [{"name": "web", "port": 8081, "check": "true", "tags": {"version": "1.5"}}]}"#;
    fs::write(dir.path("rel2.json"), service).expect("the directory is writable");
    let start = |ip: &str, flags: &[&str]| {
        let mut command = net.command(Program::Villein.path());
        command.arg("agent").args(flags).current_dir(dir.root());
        let agent = Agent::spawn(command, &format!("{ip}:7373"));
        agent.wait_for(&format!("EventMemberJoin: rel{} ", &ip[ip.len() - 1..]));
        agent
    };
    let flags = ["-node=rel2", "-bind=127.49.0.2", "-rpc-addr=127.49.0.2:7373", "-config-file=rel2.json"];
    let rel2 = start("127.49.0.2", &[&flags[..], &["-encrypt", KEY]].concat());
    let rel1 = start("127.49.0.1", &["-config-file=agent.json"]);

    // With the stored key it rejoins the member of its snapshot, which sees the stored tag and drain.
    let own = "dc=東京,rack=7,role=db,villein_services=+web:8080:version:1.4;-db:5432;!mail:25";
    let members = || net.client(&rel2, &["members", "-status=alive", "-name=rel1"]).stdout;
    wait_until("rel2 sees rel1 with its tags", || members().contains(own), members);

    let heard = || dir.read("heard");
    wait_until("the queued events have run", || heard() == "deploy v3\ndeploy v4\ndeploy v5\n", heard);

    // The list of generated files names this one, so it is replaced without a backup.
    let backends = "server rel1 127.49.0.1:8080 version 1.4\nserver rel2 127.49.0.2:8081 version 1.5\n";
    wait_until("lb.cfg is generated", || dir.read("lb.cfg") == backends, || rel1.output());
    let names = fs::read_dir(dir.root()).expect("it exists").flatten().map(|entry| entry.file_name());
    assert_eq!(
        names.filter(|name| name.to_string_lossy().contains("lb.cfg")).collect::<Vec<_>>(),
        ["lb.cfg"]
    );

    // A client of the event stream resumes where it was before the restart.
    let resume = || {
        let flags = ["-s", "--noproxy", "*", "--max-time", "1", "-H", "Last-Event-ID: 36f89a516e86ba9b-10"];
        run(net.command("curl").args(flags).arg("http://127.49.0.1:7380/v1/events")).stdout
    };
    let missed = r#"{"id":"36f89a516e86ba9b-11","type":"user","time":"2026-12-26T10:19:07Z","name":"deploy","payload":"v5"}"#;
    wait_until("the stream resumes", || resume().lines().nth(1) == Some(missed), resume);

    let duties = || net.client(&rel1, &["duties"]).stdout;
    wait_until("the guard asks for the lease", || duties().contains("waiting: rel1"), duties);
    assert!(dir.path("job-runs").exists(), "{}", rel1.output());
    assert!(!rel1.output().contains("[ERR]"), "{}", rel1.output());
}

#[test]
fn snapshot_parses_completely() {
    let restored = Restored::parse(include_bytes!("../../released/0.3.0/snapshot"), false);
    assert_eq!((&restored.oddities[..], restored.torn), (&[][..], false));
    let member = |name: &str, addr: &str| (name.into(), addr.parse().expect("it is an address"));
    assert!(restored.alive.contains(&member("rel2", "127.49.0.2:7946")), "{restored:?}");
    assert_eq!(restored.failed, [member("rel3", "127.49.0.3:7946")]);
    assert_eq!((restored.clock, restored.event_clock), (3, 5));
    let failed = &restored.details[&b"rel3"[..]];
    assert_eq!(failed.since, 1_798_280_344);
    assert!(failed.meta.ends_with(b"+web:8081:version:1.3"), "{failed:?}");
}

#[test]
fn recording_has_its_inputs() {
    let log = super::recordings::log_with_all_inputs(format!("{STORED}/recording"));
    for part in [
        "Node name: 'rel1'",
        "EventMemberJoin: rel3 127.49.0.3",
        "EventMemberFailed: rel3 127.49.0.3",
        "user-event: deploy",
    ] {
        assert!(log.contains(part), "{part:?} is missing in {log}");
    }
}

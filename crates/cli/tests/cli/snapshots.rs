//! Snapshot files that are damaged, copied, or no snapshots at all.

use crate::support::{Agent, Kind, Program, Runtime, TempDir, client, run, wait_until};
use std::process::Command;

/// Paths are mixed up easily, and keys are worth more than a list of members.
#[test]
fn foreign_file_is_refused_and_unchanged() {
    let dir = TempDir::new("no-snapshot");
    for text in ["[\"Dwj5aMxlHhRpyxsyWuCvVg==\"]", "{\n  \"role\": \"web\"\n}\n"] {
        let path = dir.path("keyring.json");
        std::fs::write(&path, text).expect("the file can be written");
        let mut command = Command::new(Program::Villein.path());
        command.args(["agent", "-bind=127.42.6.1", "-rpc-addr=127.42.6.1:7373"]);
        let printed = run(command.arg(format!("-snapshot={}", path.display())));
        let expected = format!("{} is not a snapshot: it contains no snapshot records", path.display());
        assert!(printed.stdout.contains(&expected), "{printed:?}");
        assert!(!printed.stdout.contains("Dwj5"), "{printed:?}");
        assert_eq!((printed.status, dir.read("keyring.json")), (Some(1), text.to_owned()));
    }
}

#[test]
fn damaged_snapshot_is_used_and_bad_lines_are_logged() {
    let dir = TempDir::new("odd-snapshot");
    let path = dir.path("snapshot");
    let old = Agent::on_loopback(Program::Villein, "127.42.7.1", "old", &[]);
    let line = "alive: old 127.42.7.1:7946";
    let zeros = "\0".repeat(4096);
    let files = [
        format!("{line}\r\nclock: 2\r\n"),
        line.to_owned(),
        format!("{zeros}{line}\n"),
        format!("clock: 2\nalive: nobody\n{line}\n"),
    ];
    for (index, text) in files.iter().enumerate() {
        std::fs::write(&path, text).expect("the file can be written");
        let name = format!("new{index}");
        let new = Agent::on_loopback(
            Program::Villein,
            &format!("127.42.7.{}", index + 2),
            &name,
            &[&format!("-snapshot={}", path.display())],
        );
        let seen = || client(Program::Villein, &old, &["members", &format!("-name={name}")]).stdout;
        wait_until(&format!("{name} has found the cluster"), || seen().contains("alive"), || new.output());
        let warning = format!("serf: Failed to parse address: alive: nobody (line 2) in {}", path.display());
        assert_eq!(new.output().contains(&warning), index == 3, "{}", new.output());
        assert_eq!(new.output().matches("[WARN]").count(), usize::from(index == 3), "{}", new.output());
    }
}

#[test]
fn copied_state_directory_starts_a_new_member() {
    let (ours, dir) = (Kind::Villein(Runtime::Smol), TempDir::new("copied"));
    let snapshot = |name: &str| format!("-snapshot={}", dir.path(name).display());
    let staging = Agent::on_loopback(ours, "127.63.90.1", "staging", &[]);
    let live = Agent::on_loopback(ours, "127.63.90.2", "live", &[]);
    let original =
        Agent::on_loopback(ours, "127.63.90.3", "original", &[&snapshot("original"), "-join=127.63.90.2"]);
    for command in [&["tags", "-set", "primary=yes"][..], &["drain"]] {
        assert_eq!(client(Program::Villein, &original, command).status, Some(0));
    }
    std::fs::copy(dir.path("original"), dir.path("copy")).expect("the directory can be written");
    // This agent has no use for these files, but one with another configuration would read them.
    let unused = ["copy.stream", "copy.values"].map(|name| dir.path(name));
    for path in &unused {
        std::fs::write(path, "of the original").expect("the directory can be written");
    }
    let _copy = Agent::on_loopback(ours, "127.63.90.4", "copy", &[&snapshot("copy"), "-join=127.63.90.1"]);
    assert_eq!(unused.map(|path| path.exists()), [false; 2]);
    let stored = || dir.read("copy");
    wait_until("the copy has joined", || stored().contains("alive: staging"), stored);
    assert!(stored().starts_with("# owner: copy ") && !stored().contains("original"), "{}", stored());
    let [staging, live] = [&staging, &live].map(|agent| client(Program::Villein, agent, &["members"]).stdout);
    assert_eq!((staging.lines().count(), live.lines().count()), (2, 2), "{staging}{live}");
    assert!(!staging.contains("primary") && !staging.contains("drained"), "{staging}");
}

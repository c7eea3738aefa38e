//! Snapshot files as editors, crashes and mistaken paths leave them.

use crate::support::{Agent, Folder, Program, client, run, wait_until};
use std::process::Command;

/// Paths are mixed up easily, and keys are worth more than a list of members.
#[test]
fn a_file_of_something_else_is_refused_and_left_alone() {
    let folder = Folder::new("no-snapshot");
    for text in ["[\"Dwj5aMxlHhRpyxsyWuCvVg==\"]", "{\n  \"role\": \"web\"\n}\n"] {
        let path = folder.path("keyring.json");
        std::fs::write(&path, text).expect("the file can be written");
        let mut command = Command::new(Program::Villein.path());
        command.args(["agent", "-bind=127.42.6.1", "-rpc-addr=127.42.6.1:7373"]);
        let printed = run(command.arg(format!("-snapshot={}", path.display())));
        let expected = format!("{} is not a snapshot: it contains no snapshot records", path.display());
        assert!(printed.stdout.contains(&expected), "{printed:?}");
        assert!(!printed.stdout.contains("Dwj5"), "{printed:?}");
        assert_eq!((printed.status, folder.read("keyring.json")), (Some(1), text.to_owned()));
    }
}

#[test]
fn what_can_be_read_is_used_and_what_cannot_is_named() {
    let folder = Folder::new("odd-snapshot");
    let path = folder.path("snapshot");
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

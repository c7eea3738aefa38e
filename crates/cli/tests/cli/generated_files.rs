//! Generated files and `villein render` with real agents.

use crate::support::{Agent, Program, Runtime, TempDir, client, first, run, wait_until, write_files_config};
use serde_json::json;
use std::process::Command;

#[test]
fn render_omits_left_members_unless_restarting() {
    let join = "-join=127.58.7.1";
    let asked = Agent::on_loopback(Runtime::Smol, "127.58.7.1", "lb", &[]);
    let others = [
        Agent::on_loopback(Runtime::Smol, "127.58.7.2", "current", &[join]),
        Agent::on_loopback(Runtime::Smol, "127.58.7.3", "older", &[join, "-dialect=serf"]),
    ];
    let ask = |args: &[&str]| client(Program::Villein, &asked, args).stdout;
    let members = || ask(&["members"]);
    wait_until("all have joined", || members().matches(" alive").count() == 3, members);
    for agent in &others {
        assert_eq!(client(Program::Villein, agent, &["leave"]).status, Some(0));
    }
    wait_until("both have left", || members().matches(" left").count() == 2, members);
    let names = |args: &[&str]| {
        let file = ask(args);
        file.lines().filter_map(|line| line.strip_prefix("127.58.7.")).collect::<Vec<_>>().join(", ")
    };
    assert_eq!(names(&["render", "-format=hosts"]), "1 lb, 3 older");
    assert_eq!(names(&["render", "-format=hosts", "-status=any"]), "2 current, 1 lb, 3 older");
}

#[test]
fn destructive_entry_is_skipped_and_others_are_written() {
    let dir = TempDir::new("odd-files");
    let (template, large) = ("\u{feff}{{ self.name }}\r\n", format!("# {}\n", "x".repeat(998)).repeat(5000));
    std::os::unix::fs::symlink("same", dir.path("link")).expect("a link can be made");
    let config = write_files_config(
        &dir,
        &[("same", template), ("empty", ""), ("live", "old"), ("hosts", &large)],
        &json!([
            {"path": "DIR/link", "template": "DIR/same"},
            {"path": "DIR/live", "template": "DIR/empty"},
            {"path": "DIR/good", "template": "DIR/same"},
            {"path": "DIR/hosts", "format": "hosts", "domain": "lan"},
        ]),
    );
    let names_both =
        |text: &str| text.contains("overwritten by its own output") && text.contains("empty: is empty");
    for (flags, status) in [(&[][..], 0), (&["-strict"], 1)] {
        let told = run(Command::new(Program::Villein.path()).arg("validate").args(flags).arg(&config));
        assert!(told.status == Some(status) && names_both(&format!("{told:?}")), "{told:?}");
    }
    let agent = Agent::on_loopback(Runtime::Smol, "127.58.1.1", "web1", &["-config-file", &config]);
    let ask = |args: &[&str]| client(Program::Villein, &agent, args);
    first("doctor names both", || ask(&["doctor"]), |told| names_both(&told.stdout));
    agent.wait_for("good written");
    agent.wait_for("hosts written");
    let same = dir.path("same").display().to_string();
    assert_eq!(ask(&["render", &same, "-out", &same]).status, Some(1));
    assert!(ask(&["render", &same, "-out="]).stderr.contains("empty value"));
    for out in ["-out=-", "-out=/dev/stdout"] {
        assert_eq!(ask(&["render", &same, out]).stdout, "web1\n");
    }
    assert_eq!(["same", "live", "good"].map(|name| dir.read(name)), [template, "old", "web1\n"]);
    assert!(dir.read("hosts").strip_prefix(&large).is_some_and(|block| block.contains(" web1.lan web1\n")));
}

//! The nice level of the agent, of its guards, and of the programs that they start.

use crate::harness::available;
use crate::support::{Agent, Program, TempDir, client, run, wait_until};
use serde_json::json;
use std::fs;
use std::process::Command;

/// Starts an agent at the level `original`, and expects it and its guard at `raised`.
fn expect_levels(ip: &str, original: i32, raised: i32, exec_user: Option<&str>) {
    let nice =
        |args: &[&str]| run(Command::new("nice").args(args)).stdout.trim().parse::<i32>().expect("a level");
    if !available("CAP_SYS_NICE", nice(&["-n", "-40", "nice"]) == -20) {
        return;
    }
    let (dir, rpc) = (TempDir::new("priority"), format!("{ip}:7373"));
    let note = |file: &str| format!("echo $(nice)$VILLEIN_ORIGINAL_NICE >>{file}");
    let note_guard = "cut -d ' ' -f 19 /proc/$PPID/stat >>guard";
    let mut settings = json!({
        "node_name": "a", "bind": ip, "rpc_addr": rpc, "run_dir": dir.root(), "lease_voters": ["a"], "lease_time": "3s",
        "event_handlers": [note("handler")], "exec": {"allow": ["nice"], "plain": true},
        "duties": [{"name": "x", "check": note("check"), "start": format!("{note_guard}; {}", note("start")), "stop": "true"}],
    });
    if let Some(user) = exec_user {
        settings["exec"]["user"] = json!(user);
    }
    fs::write(dir.path("agent.json"), settings.to_string()).expect("the directory is writable");
    let mut command = Command::new("nice");
    command.args(["-n", &(original - nice(&[])).to_string(), Program::Villein.path()]);
    command.args(["agent", "-config-file=agent.json"]).current_dir(dir.root());
    let mut agent = Agent::start(Program::Villein, command, &rpc);
    for (file, level) in [("handler", original), ("check", original), ("start", original), ("guard", raised)]
    {
        wait_until(file, || dir.read(file).ends_with('\n'), || agent.output());
        assert_eq!(dir.read(file).lines().next(), Some(&*level.to_string()), "{file}");
    }
    for thread in fs::read_dir(format!("/proc/{}/task", agent.pid())).expect("it runs").flatten() {
        let Ok(stat) = fs::read_to_string(thread.path().join("stat")) else { continue };
        let level = stat.rsplit(") ").next().and_then(|fields| fields.split(' ').nth(16)?.parse().ok());
        // The thread of a child has the original level while it spawns.
        assert!(level == Some(raised) || stat.contains("(child)"), "{stat}");
    }
    let printed = client(Program::Villein, &agent, &["exec", "-node=a", "-format=json", "--", "nice"]);
    assert!(printed.stdout.contains(&format!("\"{original}\\n\"")), "{printed:?}");
    agent.signal("INT");
    agent.wait();
}

#[test]
fn raised_priority_is_not_inherited() {
    expect_levels("127.51.65.1", 0, -15, None);
}

#[test]
fn negative_level_of_operator_reaches_programs() {
    expect_levels("127.51.65.2", -3, -15, Some("nobody"));
}

#[test]
fn positive_level_of_operator_is_kept() {
    expect_levels("127.51.65.3", 2, 2, None);
}

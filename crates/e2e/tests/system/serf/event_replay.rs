//! Old events, beside Serf and Villein: a new host runs none, and a returning host runs those that it missed, in order.

use crate::harness::has_serf;
use crate::support::{Agent, Program, TempDir, ask_all, client, event, wait_until};
use std::thread;

/// Writes the payload of each event as a line.
fn writes(dir: &TempDir) -> String {
    format!("-event-handler=user=cat >> {}", dir.path("ran").display())
}

fn succeed(agent: &Agent, args: &[&str]) {
    let printed = client(Program::Villein, agent, args);
    assert_eq!(printed.status, Some(0), "{args:?}: {printed:?}");
}

fn fire(agent: &Agent, name: &str, payload: &str) {
    succeed(agent, &["event", "-coalesce=false", name, payload]);
}

/// Fires an event for each number, by turns of two names.
fn fire_all(agent: &Agent, numbers: std::ops::RangeInclusive<usize>) {
    ask_all(
        agent,
        numbers.map(|number| event(["b", "a"][number % 2], Some(number.to_string().into_bytes()))),
    );
}

fn wait_for_member(agent: &Agent, name: &str, status: &str) {
    let seen = || client(Program::Villein, agent, &["members", &format!("-name={name}")]).stdout;
    wait_until(&format!("{name} is {status}"), || seen().contains(status), seen);
}

fn wait_for_line(dir: &TempDir, line: &str) {
    let ran = || dir.read("ran");
    wait_until(&format!("{line} is run"), || ran().lines().any(|ran| ran == line), ran);
}

/// Runs a scenario beside a Villein agent and a Serf agent concurrently, each on its own subnet.
fn beside_both(nets: [u8; 2], story: impl Fn(u8, Program) + Sync) {
    let has_serf = has_serf();
    thread::scope(|scope| {
        for (net, program) in nets.into_iter().zip(Program::BOTH) {
            if program == Program::Villein || has_serf {
                let story = &story;
                scope.spawn(move || story(net, program));
            }
        }
    });
}

/// An agent of Serf that was alone still has its old events to gossip.
#[test]
fn new_host_runs_no_old_events() {
    beside_both([1, 2], |net, program| {
        let dir = TempDir::new("pasts");
        let (old_ip, new_ip) = (format!("127.42.{net}.1"), format!("127.42.{net}.2"));
        let old = Agent::on_loopback(program, &old_ip, "old", &[]);
        for payload in ["1", "2", "3"] {
            fire(&old, "reboot", payload);
        }
        let start = || Agent::on_loopback(Program::Villein, &new_ip, "new", &[&writes(&dir)]);
        let new = start();
        succeed(&old, &["join", &new_ip]);
        fire(&old, "reboot", "4");
        wait_for_line(&dir, "4");
        drop(new);
        wait_for_member(&old, "new", "failed");
        // Without a snapshot it is a new host again.
        let _new = start();
        succeed(&old, &["join", &new_ip]);
        wait_for_member(&old, "new", "alive");
        fire(&old, "reboot", "5");
        wait_for_line(&dir, "5");
        assert_eq!(dir.read("ran"), "4\n5\n", "{program:?}");
    });
}

/// An agent remembers the events of 512 times.
#[test]
fn join_with_replay_runs_old_events_in_order() {
    let dir = TempDir::new("replay");
    let old = Agent::on_loopback(Program::Villein, "127.42.3.1", "old", &[]);
    fire_all(&old, 1..=530);
    let new = Agent::on_loopback(Program::Villein, "127.42.3.2", "new", &[&writes(&dir)]);
    succeed(&new, &["join", "-replay", "127.42.3.1"]);
    wait_for_line(&dir, "530");
    let expected: Vec<String> = (19..=530).map(|number| number.to_string()).collect();
    assert_eq!(dir.read("ran").lines().collect::<Vec<_>>(), expected);
}

/// What was sent to it while it stood still lies in its sockets, in pieces, and the rest comes from others.
#[test]
fn paused_host_runs_missed_events_in_order() {
    beside_both([4, 5], |net, program| {
        let dir = TempDir::new("stopped");
        let old_ip = format!("127.42.{net}.1");
        let old = Agent::on_loopback(program, &old_ip, "old", &[]);
        let join = format!("-join={old_ip}");
        let stopped = Agent::on_loopback(
            Program::Villein,
            &format!("127.42.{net}.2"),
            "stopped",
            &[&join, &writes(&dir)],
        );
        fire(&old, "a", "0");
        wait_for_line(&dir, "0");
        stopped.signal("STOP");
        fire_all(&old, 1..=10);
        wait_for_member(&old, "stopped", "failed");
        fire_all(&old, 11..=40);
        stopped.signal("CONT");
        wait_for_line(&dir, "40");
        wait_for_member(&old, "stopped", "alive");
        fire(&old, "a", "41");
        wait_for_line(&dir, "41");
        let expected: Vec<String> = (0..=41).map(|number| number.to_string()).collect();
        assert_eq!(dir.read("ran").lines().collect::<Vec<_>>(), expected, "{program:?}");
    });
}

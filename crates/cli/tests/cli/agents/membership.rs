//! Joining, leaving and rejoining (agent.md 20.2 to 20.5).

use crate::support::{Agent, Kind, PATIENCE, Program, Runtime, TempDir, client, count, wait_until};
use std::io::Read;
use std::net::{SocketAddrV4, TcpListener};
use std::process::{Command, Stdio};

agent_tests! {
    startup_join_is_parallel_and_interruptible,
    concurrent_leave_requests_all_succeed,
    rejoin_and_log_escape_control_characters_in_names,
}

pub(crate) fn start(runtime: Runtime, ip: &str, name: &str, arguments: &[&str]) -> Agent {
    Agent::on_loopback(runtime, &runtime.here(ip), name, arguments)
}

/// Addresses that take a connection and say nothing are all contacted before any of them is given up, and an
/// interrupt need not wait for them.
fn startup_join_is_parallel_and_interruptible(runtime: Runtime) {
    let silent = [11, 12, 13].map(|last| runtime.here(&format!("127.64.16.{last}")));
    let listeners = silent.each_ref().map(|ip| TcpListener::bind((ip.as_str(), 7946)).expect("it is free"));
    let (ip, rpc) = (runtime.here("127.64.16.1"), runtime.here("127.64.16.1:7373"));
    let mut command = Kind::from(runtime).command();
    command.args(["-node=joiner", &format!("-bind={ip}"), &format!("-rpc-addr={rpc}")]);
    command.args(silent.iter().map(|ip| format!("-join={ip}")));
    let mut agent = Agent::spawn(command, &rpc);
    agent.wait_for("==> Joining cluster...");
    let mut waiting = listeners.each_ref().map(|listener| listener.accept().expect("it is contacted").0);
    for stream in &mut waiting {
        stream.set_read_timeout(Some(PATIENCE)).expect("a timeout can be set");
        stream.read_exact(&mut [0]).expect("it begins an exchange");
    }
    agent.signal("INT");
    assert_eq!(agent.wait().code(), Some(0), "{}", agent.output());
    agent.wait_for("agent: shutdown complete");
}

/// Two who ask for a leave get it, and neither they nor a reload cut it short.
fn concurrent_leave_requests_all_succeed(runtime: Runtime) {
    let first = start(runtime, "127.64.17.1", "first", &[]);
    // With a handler, the leave lasts long enough for the second request and the signal.
    let flags = [&*runtime.here("-join=127.64.17.1"), "-event-handler=user=true"];
    let mut second = start(runtime, "127.64.17.2", "second", &flags);
    let ask = || {
        let mut command = Command::new(Program::Villein.path());
        command.args(["leave", &format!("-rpc-addr={}", second.rpc)]).stdout(Stdio::piped());
        command.spawn().expect("the program starts")
    };
    // The agent stands still until both are connected: one that came after the leave would find nobody.
    second.signal("STOP");
    let asking = [ask(), ask()];
    let connected = || connections_to(&second.rpc);
    wait_until("both are connected", || connected() == 2, || format!("{} are", connected()));
    second.signal("CONT");
    second.wait_for("requesting graceful leave");
    second.signal("HUP");
    for client in asking {
        let output = client.wait_with_output().expect("it is our child");
        assert_eq!(String::from_utf8_lossy(&output.stdout), "Graceful leave complete\n");
        assert_eq!(output.status.code(), Some(0));
    }
    assert_eq!(second.wait().code(), Some(0), "{}", second.output());
    assert!(!second.output().contains("Shutdown without a Leave"), "{}", second.output());
    let seen = || client(Program::Villein, &first, &["members", "-name=second"]).stdout;
    wait_until("the other one has left", || seen().contains(" left"), seen);
}

/// How many connections this host has made to an address of its own.
fn connections_to(address: &str) -> usize {
    const ESTABLISHED: &str = "01";
    let address: SocketAddrV4 = address.parse().expect("it is an address");
    let shown = format!("{:08X}:{:04X}", u32::from_ne_bytes(address.ip().octets()), address.port());
    let table = std::fs::read_to_string("/proc/net/tcp").expect("every Linux has it");
    let rows = table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    rows.filter(|row| row[2..4] == [&*shown, ESTABLISHED]).count()
}

/// A name with a slash, a newline and a bar is found again from a snapshot, and makes one line of a log.
fn rejoin_and_log_escape_control_characters_in_names(runtime: Runtime) {
    let dir = TempDir::new("odd-names");
    let snapshot = format!("-snapshot={}", dir.path("snapshot").display());
    let odd = "a/b|c\n==> d\u{1b}[31m";
    let peer = start(runtime, "127.64.18.1", odd, &[]);
    peer.wait_for("[WARN] agent: the node name contains control characters");
    let mut keeper =
        start(runtime, "127.64.18.2", "keeper", &[&snapshot, &runtime.here("-join=127.64.18.1")]);
    let kept = || dir.read("snapshot");
    wait_until("the snapshot knows both", || count(&kept(), "alive: ") == 2, kept);
    keeper.signal("KILL");
    keeper.wait();
    // An older program takes the line for a comment, where it would take the rest of the name for a line.
    assert_eq!(
        kept().lines().filter(|line| line.starts_with("# alive: a/b|c\\n==> d")).count(),
        1,
        "{}",
        kept()
    );
    let keeper = start(runtime, "127.64.18.2", "keeper", &[&snapshot]);
    keeper.wait_for("serf: Re-joined to previously known node: a/b|c");
    let alive = || client(Program::Villein, &keeper, &["members", "-status=alive", "-format=json"]).stdout;
    wait_until("both are alive", || count(&alive(), "\"name\"") == 2, alive);
    assert!(alive().contains(r#""name": "a/b|c\n==\u003e d\u001b[31m""#), "{}", alive());
    let printed = client(Program::Villein, &keeper, &["event", "-coalesce=false", odd, "x\n==> y"]);
    assert_eq!(printed.status, Some(0), "{printed:?}");
    keeper.wait_for("Received event: user-event: a/b|c\\n==> d\\x1b[31m");
    for agent in [&peer, &keeper] {
        let said = agent.output();
        assert!(!said.contains('\u{1b}') && !said.contains("\n==> d"), "{said}");
    }
}

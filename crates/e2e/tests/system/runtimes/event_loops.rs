//! Event loops leak no descriptors or ports, and an agent falls back to smol without io_uring.

use crate::harness::{available, on_every_runtime};
use crate::support::{Agent, Program, Runtime, TempDir, client, count, wait_until};
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::process::{Command, Stdio};
use villein_rpc::Client;

on_every_runtime! {
    handler_inherits_no_descriptor,
    ports_are_free_right_after_exit,
}

/// Nothing of the agent's: no connection that it has accepted or made, no socket, no file, no ring.
fn handler_inherits_no_descriptor(runtime: Runtime) {
    let dir = TempDir::new("inherited");
    let listed = dir.path("listed").display().to_string();
    // The shell lists what it has itself.
    let handler =
        format!("-event-handler=user=(ls -l /proc/$$/fd > {listed}.part); mv {listed}.part {listed}");
    let snapshot = format!("-snapshot={}", dir.path("snapshot").display());
    let ip = runtime.here("127.64.23.1");
    let agent = Agent::on_loopback(runtime, &ip, "parent", &[&handler, &snapshot]);
    let mut streaming = Client::connect(&agent.rpc, None).expect("the agent takes clients");
    streaming.stream("*").expect("a stream can be had");
    let gossip = TcpStream::connect((&*ip, 7946)).expect("the agent takes connections");
    // An address that takes a connection and says nothing, so that the join goes on.
    let silent = TcpListener::bind((&*runtime.here("127.64.23.2"), 7946)).expect("it is free");
    let mut join = Command::new(Program::Villein.path());
    join.args(["join", &format!("-rpc-addr={}", agent.rpc), &runtime.here("127.64.23.2")]);
    let mut joining = join.stdout(Stdio::null()).spawn().expect("the program starts");
    let joined = silent.accept().expect("it is contacted");
    let printed = client(Program::Villein, &agent, &["event", "x"]);
    assert_eq!(printed.status, Some(0), "{printed:?}");
    wait_until("the handler has run", || dir.path("listed").exists(), || agent.output());
    assert_eq!(joining.try_wait().expect("it is our child"), None, "the join goes on");
    let listed = dir.read("listed");
    let numbers = listed.lines().filter_map(|line| line.split_once(" -> ")?.0.rsplit(' ').next());
    assert_eq!(numbers.collect::<Vec<_>>(), ["0", "1", "2"], "{listed}");
    drop((gossip, joined, silent));
    joining.wait().expect("it is our child");
}

/// Also with a client.
fn ports_are_free_right_after_exit(runtime: Runtime) {
    let ip = runtime.here("127.64.24.1");
    for signal in ["KILL", "TERM"].repeat(5) {
        let mut agent = Agent::on_loopback(runtime, &ip, "first", &[]);
        let _client = Client::connect(&agent.rpc, None).expect("the agent takes clients");
        agent.signal(signal);
        agent.wait();
        for port in [7373, 7946] {
            let next = TcpListener::bind((&*ip, port));
            assert!(next.is_ok(), "TCP port {port} after SIG{signal}: {next:?}");
        }
        let next = UdpSocket::bind((&*ip, 7946));
        assert!(next.is_ok(), "after SIG{signal}: {next:?}");
    }
}

/// glommio once went to sleep over an agent whose turn had come, where a disk had held up the machine at that moment.
#[test]
fn glommio_starts_with_slow_system_calls() {
    let has_strace = Command::new("strace").arg("-V").stdout(Stdio::null()).status().is_ok();
    if !(Runtime::Glommio.is_available() && available("the program strace", has_strace)) {
        return;
    }
    let mut command = Command::new("strace");
    // The agent stays our child.
    command.args(["-D", "-f", "-o/dev/null", "-etrace=io_uring_enter"]);
    command.args(["-einject=io_uring_enter:delay_exit=20000:when=1..50", Program::Villein.path(), "agent"]);
    command.args(["-runtime=glommio", "-node=slow", "-bind=127.64.26.1", "-rpc-addr=127.64.26.1:7373"]);
    let agent = Agent::start(Runtime::Glommio, command, "127.64.26.1:7373");
    let printed = client(Program::Villein, &agent, &["members"]);
    assert_eq!((printed.status, printed.stdout.lines().count()), (Some(0), 1), "{printed:?}");
}

#[test]
fn low_memlock_limit_falls_back_to_smol() {
    let mut command = Command::new("sh");
    command.args(["-c", "ulimit -l 256 && exec \"$0\" \"$@\"", Program::Villein.path(), "agent"]);
    command.args(["-runtime=glommio", "-node=short", "-bind=127.64.25.1", "-rpc-addr=127.64.25.1:7373"]);
    let agent = Agent::start(Runtime::Smol, command, "127.64.25.1:7373");
    let warning = "[WARN] agent: the agent runs on smol instead of glommio: io_uring needs 512 KiB of locked \
                   memory, but the limit is 256 KiB: raise it with `ulimit -l`\n";
    let said = agent.output();
    assert_eq!((count(&said, warning), count(&said, "glommio")), (1, 1), "{said}");
    let info = client(Program::Villein, &agent, &["info"]).stdout;
    assert!(info.contains("\tevent_loop = smol\n"), "{info}");
    let other = Agent::on_loopback(Runtime::Glommio.or_smol(), "127.64.25.2", "other", &[]);
    let printed = client(Program::Villein, &other, &["join", "127.64.25.1"]);
    assert_eq!(printed.status, Some(0), "{printed:?}");
    let members = || client(Program::Villein, &agent, &["members", "-status=alive"]).stdout;
    wait_until("both are members", || members().lines().count() == 2, members);
}

//! Bad input is reported with Serf's exit status, and the agent keeps running.

use crate::support::{Agent, Printed, Program, Runtime, TempDir, client, run, wait_until};
use std::io::{Read, Write};
use std::net::{TcpStream, UdpSocket};
use std::process::Command;
use std::time::Duration;

agent_tests! {
    handler_that_cannot_run_is_logged,
    oversized_payloads_and_absent_agents_are_errors,
    garbage_on_every_port_is_counted,
}

pub(crate) fn villein(args: &[&str]) -> Printed {
    run(Command::new(Program::Villein.path()).args(args))
}

fn handler_that_cannot_run_is_logged(runtime: Runtime) {
    let dir = TempDir::new("handlers");
    let plain = dir.path("plain.txt");
    std::fs::write(&plain, "not a script").expect("the file can be written");
    let handlers = [
        "-event-handler=user=/no/such/handler".to_owned(),
        format!("-event-handler=user={}", plain.display()),
        "-event-handler=user=exit 3".to_owned(),
    ];
    let args: Vec<&str> = handlers.iter().map(String::as_str).collect();
    let agent = Agent::on_loopback(runtime, &runtime.here("127.61.3.1"), "handlers", &args);
    let printed = client(Program::Villein, &agent, &["event", "-coalesce=false", "go"]);
    assert_eq!(printed.status, Some(0), "{printed:?}");
    agent.wait_for("Error invoking script '/no/such/handler': exit status 127");
    agent.wait_for(&format!("Error invoking script '{}': exit status 126", plain.display()));
    agent.wait_for("Error invoking script 'exit 3': exit status 3");
}

fn oversized_payloads_and_absent_agents_are_errors(runtime: Runtime) {
    let agent = Agent::on_loopback(runtime, &runtime.here("127.61.4.1"), "limits", &["-dialect=serf"]);
    let printed = client(Program::Villein, &agent, &["event", "n", &"x".repeat(512)]);
    assert_eq!(
        printed.stdout,
        "Error sending event: user event exceeds configured limit of 512 bytes before encoding \
         (name 1 + payload 512 = 513 bytes)\n"
    );
    assert_eq!(printed.status, Some(1));
    let printed = client(Program::Villein, &agent, &["query", "n", &"x".repeat(1100)]);
    let expected =
        "Error sending query: query exceeds limit of 1024 bytes (name 1 + payload 1100 + encoding ";
    assert!(printed.stdout.starts_with(expected) && printed.stdout.ends_with(" bytes)\n"), "{printed:?}");
    let printed = villein(&["members", &runtime.here("-rpc-addr=127.61.4.9:7373")]);
    let expected = "Error connecting to Serf agent: dial tcp 127.61.4.9:7373: connect: connection refused\n";
    assert_eq!((printed.stdout, printed.status), (runtime.here(expected), Some(1)));
}

/// The value of a counter in the output of `info`.
fn counter(agent: &Agent, name: &str) -> u64 {
    let info = client(Program::Villein, agent, &["info"]).stdout;
    let line = info.lines().find(|line| line.trim_start().starts_with(&format!("{name} = ")));
    line.and_then(|line| line.rsplit(' ').next()?.parse().ok()).unwrap_or_else(|| panic!("{name} in {info}"))
}

fn garbage_on_every_port_is_counted(runtime: Runtime) {
    let agent = Agent::on_loopback(runtime, &runtime.here("127.61.5.1"), "target", &[]);
    let socket = UdpSocket::bind(runtime.here("127.61.5.2:0")).expect("a socket");
    let target = runtime.here("127.61.5.1");
    let mut state = 12345u32;
    for length in 1..400usize {
        let bytes: Vec<u8> = (0..length)
            .map(|_| {
                state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
                (state >> 24) as u8
            })
            .collect();
        socket.send_to(&bytes, (&*target, 7946)).expect("loopback takes it");
    }
    for (port, greeting) in [
        (7946, &b"GET / HTTP/1.1\r\n\r\n"[..]),
        (7946, &[7, 1, 0]),
        (7373, b"GET / HTTP/1.1\r\n\r\n"),
        (7373, &[0xc1]),
    ] {
        let mut stream = TcpStream::connect((&*target, port)).expect("the port is open");
        stream.set_read_timeout(Some(Duration::from_secs(30))).expect("a timeout");
        stream.write_all(greeting).expect("loopback takes it");
        let mut rest = Vec::new();
        // The agent closes the connection, with or without a last word, or resets it.
        if let Err(error) = stream.read_to_end(&mut rest) {
            assert_eq!(error.kind(), std::io::ErrorKind::ConnectionReset, "{error}");
        }
    }
    let info = || client(Program::Villein, &agent, &["info"]).stdout;
    wait_until(
        "packets are counted",
        || counter(&agent, "packets") + counter(&agent, "messages") > 100,
        info,
    );
    wait_until("streams are counted", || counter(&agent, "streams") >= 2, info);
    wait_until("requests are counted", || counter(&agent, "rpc") >= 2, info);
    let printed = client(Program::Villein, &agent, &["members"]);
    assert_eq!(printed.stdout.trim_end(), format!("target  {target}:7946  alive"));
}

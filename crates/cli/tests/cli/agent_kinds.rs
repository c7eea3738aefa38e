//! Commands against an agent that is Serf, or too old. A mock reports the version, and has no members.

use crate::support::{Printed, Program, run};
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::thread;
use villein_rpc::response::refusal::UNSUPPORTED_COMMAND;
use villein_rpc::{Decoder, Reply, Request, ResponseHeader};

/// Runs a command against a mock with this `runtime.version`.
fn against(version: &'static str, line: &str) -> Printed {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let addr = listener.local_addr().expect("it is bound").to_string();
    thread::spawn(move || {
        for socket in listener.incoming().filter_map(Result::ok) {
            thread::spawn(move || serve(socket, version));
        }
    });
    run(Command::new(Program::Villein.path()).args(line.split(' ')).env("SERF_RPC_ADDR", addr))
}

fn serve(mut socket: TcpStream, version: &str) {
    let mut decoder = Decoder::new();
    let mut chunk = [0; 4096];
    while let Ok(length @ 1..) = socket.read(&mut chunk) {
        decoder.push(&chunk[..length]);
        while let Some((header, request)) = decoder.next_request().expect("commands speak the protocol") {
            let runtime = [("version".into(), version.into())];
            let (error, body) = match request {
                Request::Handshake(_) | Request::Leave => ("", None),
                Request::Stats => ("", Some(Reply::Stats([("runtime".into(), runtime.into())].into()))),
                Request::Members | Request::MembersFiltered(_) => ("", Some(Reply::Members(Vec::new()))),
                _ => (UNSUPPORTED_COMMAND, None),
            };

            let mut bytes = Vec::new();
            ResponseHeader::error(header.seq, error).encode(&mut bytes);
            if let Some(body) = body {
                body.encode(&mut bytes);
            }
            if socket.write_all(&bytes).is_err() || !error.is_empty() {
                return;
            }
        }
    }
}

#[test]
fn own_commands_refuse_an_old_agent_and_name_the_remedy() {
    let lines = [
        "config",
        "doctor",
        "drain",
        "duties",
        "kv get a",
        "lock a -- true",
        "reload",
        "services",
        "status",
        "voters",
        "wait -timeout=0",
    ];
    for line in lines {
        let Printed { stdout, stderr, status } = against("villein 0.8.0", line);
        let printed = stdout + &stderr;
        assert!(printed.contains("upgrade it to Villein 0.9 or later, and restart it"), "{line}: {printed}");
        assert_ne!(status, Some(0), "{line}");
    }
}

#[test]
fn commands_of_serf_work_with_any_agent() {
    for version in ["go1.19.8", "villein 0.8.0"] {
        for line in ["info", "members", "leave"] {
            let printed = against(version, line);
            assert_eq!(printed.status, Some(0), "{version}, {line}: {printed:?}");
        }
    }
}

#[test]
fn own_commands_work_with_serf_or_say_why_not() {
    let listed = against("go1.19.8", "wait -count=0");
    assert_eq!((&*listed.stdout, listed.status), ("0\n", Some(0)), "{listed:?}");

    for line in ["drain", "duties", "voters"] {
        let printed = against("go1.19.8", line);
        assert!(printed.stdout.contains("if it is Serf, replace it with Villein"), "{line}: {printed:?}");
        assert_eq!(printed.status, Some(1), "{line}");
    }
}

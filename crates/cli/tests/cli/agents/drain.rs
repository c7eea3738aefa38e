//! A drain, as services and DNS on another host show it.

use crate::support::host::{Host, succeeds, villein};
use crate::support::{PATIENCE, Program, Runtime, Spawned, first, received, wait_until};
use serde_json::json;
use std::fs;
use std::net::{Ipv4Addr, UdpSocket};
use std::process::{Command, Stdio};

agent_tests! {
    drain_removes_a_service_from_dns_and_survives_a_restart,
    detailed_exitcode_reports_changes_and_keeps_an_earlier_drain,
    undrain_in_a_pipe_reports_what_it_waits_for,
}

/// The addresses of the service `web` in the answer of a DNS server, sorted.
fn lookup(server: &str) -> Vec<Ipv4Addr> {
    const QUERY: &[u8] =
        b"\0\x01\0\0\0\x01\0\0\0\0\0\0\x03web\x07service\x07cluster\x08internal\0\0\x01\0\x01";
    /// A compressed name, type, class, TTL, length and address.
    const RECORD: usize = 16;
    let (socket, mut answer) = (UdpSocket::bind("127.0.0.1:0").expect("a port is free"), [0; 512]);
    socket.set_read_timeout(Some(PATIENCE)).expect("a timeout can be set");
    socket.connect(server).and_then(|()| socket.send(QUERY)).expect("loopback accepts it");
    let length = received(|| socket.recv(&mut answer)).expect("the agent answers");
    let count = u16::from_be_bytes([answer[6], answer[7]]);
    let records = answer[QUERY.len()..length].chunks(RECORD).take(count.into());
    let mut addresses: Vec<_> =
        records.map(|record| Ipv4Addr::new(record[12], record[13], record[14], record[15])).collect();
    addresses.sort();
    addresses
}

fn drain_removes_a_service_from_dns_and_survives_a_restart(runtime: Runtime) {
    let (dns, [one, two]) = ("127.56.1.1:7353", [1, 2].map(|last| Ipv4Addr::new(127, 56, 1, last)));
    let second = "127.56.1.3:7353";
    let services = json!([{"name": "web", "port": 80, "check": "true"}]);
    let web1 = Host::new(
        "web1",
        &one.to_string(),
        runtime,
        |_| json!({"services": services, "dns_addr": [dns, second]}),
    );
    let mut web2 = Host::new("web2", &two.to_string(), runtime, |_| json!({"services": services}));
    succeeds(&web2, &format!("join {one}"));
    for host in [&web1, &web2] {
        host.sees("web=well web=well");
    }
    assert_eq!([dns, second].map(lookup), [[one, two]; 2]);

    // The command returns when the other host has applied the drain.
    succeeds(&web2, "drain -reason=new;disk");
    assert_eq!(lookup(dns), [one]);

    web2.restart("TERM");
    for host in [&web2, &web1] {
        host.sees("web=drained web=well");
    }
    assert_eq!(lookup(dns), [one]);

    for (host, command) in [(&web2, "status"), (&web1, "status"), (&web1, "status web2")] {
        first(
            "it shows the reason",
            || villein(host, command),
            |printed| printed.stdout.contains("(reason: new;disk)"),
        );
    }

    succeeds(&web2, "drain -off");
    web1.sees("web=well web=well");
    assert_eq!(lookup(dns), [one, two]);
}

fn detailed_exitcode_reports_changes_and_keeps_an_earlier_drain(runtime: Runtime) {
    let services = json!([
        {"name": "web", "id": "blue", "port": 80, "check": "true"},
        {"name": "api", "port": 81, "check": "true"},
    ]);
    let host = Host::new("web1", "127.56.2.1", runtime, |_| json!({"services": services}));
    let drain = |flags: &str, expected| {
        let printed = villein(&host, &format!("drain -force -detailed-exitcode {flags}"));
        assert_eq!(printed.status, Some(expected), "{flags}: {printed:?}");
        printed.stdout
    };

    for target in ["", " -service=WEB", " -instance=blue"] {
        drain(&format!("-reason=disk -for=1h{target}"), 2);
        let repeated = drain(&format!("-reason=reboot{target}"), 0);
        assert!(repeated.starts_with("Kept the earlier drain of "), "{repeated}");

        let status = villein(&host, "status").stdout;
        assert!(status.contains("(reason: disk)"), "{target}: {status}");
        let info = succeeds(&host, "info");
        assert!(info.contains("drained until "), "{target}: {info}");

        drain(&format!("-off{target}"), 2);
        drain(&format!("-off{target}"), 0);
        let repeated = succeeds(&host, &format!("drain -off{target}"));
        assert!(repeated.starts_with("Found no drain of "), "{repeated}");
    }

    // One new target among several is a change, and so is a drain of the host beside them.
    drain("-service=web", 2);
    drain("-service=api -service=web", 2);
    drain("-for=1h", 2);

    drain("-off -service=typo", 1);
    drain("-shutdown", 1);
}

fn undrain_in_a_pipe_reports_what_it_waits_for(runtime: Runtime) {
    let host = Host::new("web1", "127.56.3.1", runtime, |dir| {
        let check = format!("test ! -e {}", dir.path("broken").display());
        json!({"services": [{"name": "web", "port": 80, "check": check, "every": "1s", "failures": 1}]})
    });
    succeeds(&host, "wait -service=web");
    succeeds(&host, "drain -force -service=web");
    fs::write(host.dir.path("broken"), "").expect("the directory is writable");
    let info = || succeeds(&host, "info");
    wait_until("the check fails", || info().contains("fails, last run"), info);

    let errors = fs::File::create(host.dir.path("errors")).expect("the directory is writable");
    let mut command = Command::new(Program::Villein.path());
    command.args(["undrain", "-service=web", "-timeout=10m"]).env("SERF_RPC_ADDR", &host.agent.rpc);
    let mut undrain = Spawned(command.stdout(Stdio::null()).stderr(errors).spawn().expect("it runs"));
    let said = || host.dir.read("errors");
    wait_until(
        "it names the failing check",
        || said().starts_with("Note: after ") && said().contains("service web fails: exit status 1"),
        said,
    );

    fs::remove_file(host.dir.path("broken")).expect("it is there");
    assert!(undrain.0.wait().expect("it is our child").success());
}

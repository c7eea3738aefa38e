//! Registered checks and instances with real TLS, name resolution and DNS.

use super::{isolated, register, server};
use crate::harness::available;
use crate::harness::namespaces::ip;
use crate::support::host::{Host, http, succeeds};
use crate::support::{Kind, Runtime, TempDir, run, wait_until};
use nix::sched::{CloneFlags, unshare};
use serde_json::{Value, json};
use std::fs;
use std::io::ErrorKind;
use std::net::TcpListener;
use std::process::Command;

fn host() -> Host {
    Host::new(
        "n1",
        "127.0.0.1",
        Runtime::Smol,
        |_| json!({"consul_addr": ["127.0.0.1:8500"], "dns_addr": "127.0.0.1:53"}),
    )
}

fn has(program: &str, argument: &str) -> bool {
    available(&format!("`{program}`"), Command::new(program).arg(argument).output().is_ok())
}

pub(super) fn await_check(id: &str, expected: &str) {
    let check = || {
        let all: Value = serde_json::from_str(&http("127.0.0.1:8500", "GET /v1/agent/checks", "", "").1)
            .unwrap_or_default();
        all[id].to_string()
    };
    wait_until(&format!("{id} shows {expected}"), || check().contains(expected), check);
}

#[test]
fn https_check_verifies_the_certificate_by_default() {
    if !has("openssl", "version") {
        return;
    }
    isolated(|| {
        let (dir, mut host) = (TempDir::new("tls"), host());
        let openssl = |args: &str| {
            let mut command = Command::new("openssl");
            command.args(args.split(' ')).current_dir(dir.path(""));
            command
        };
        let create = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key -out cert -subj /CN=test";
        let created = run(&mut openssl(&format!(
            "{create} -addext subjectAltName=DNS:localhost -addext basicConstraints=CA:FALSE"
        )));
        assert_eq!(created.status, Some(0), "{created:?}");
        let _server = server(openssl("s_server -www -key key -cert cert -accept 127.0.0.1:443"));
        wait_until(
            "the server listens",
            || std::net::TcpStream::connect("127.0.0.1:443").is_ok(),
            String::new,
        );
        let checks = json!([
            {"CheckID": "skip", "HTTP": "https://127.0.0.1/", "Interval": "1s", "TLSSkipVerify": true},
            {"CheckID": "name", "HTTP": "https://localhost/", "Interval": "1s"},
            {"CheckID": "address", "HTTP": "https://127.0.0.1/", "Interval": "1s"},
            {"CheckID": "tcp", "TCP": "127.0.0.1:443", "Interval": "1s", "TCPUseTLS": true, "TLSServerName": "localhost"},
        ]);
        register(&host, &json!({"Name": "app", "Port": 80, "Checks": checks}));
        succeeds(&host, "register -service=own -port=443 -check=tcp -check=https:/// -tls-skip-verify");
        for (id, expected) in
            [("skip", "passing"), ("service:own:2", "passing"), ("name", "the server's certificate is")]
        {
            await_check(id, expected);
        }
        let mut trusting = Kind::from(Runtime::Smol).command();
        trusting.env("SSL_CERT_FILE", dir.path("cert"));
        host.replace("TERM", trusting);
        for (id, expected) in
            [("name", "passing"), ("tcp", "passing"), ("address", "is not valid for 127.0.0.1")]
        {
            await_check(id, expected);
        }
    });
}

#[test]
fn external_name_is_a_cname_and_is_never_probed_at_a_link_local_address() {
    if !has("dig", "-v") {
        return;
    }
    isolated(|| {
        let dir = TempDir::new("hosts");
        fs::write(dir.path("hosts"), "169.254.7.7 near.example\n127.0.0.7 db.example\n")
            .expect("it is writable");
        unshare(CloneFlags::CLONE_NEWNS).expect("root may create a namespace");
        let mount = "mount --make-rprivate / && mount --bind \"$0\" /etc/hosts";
        assert_eq!(run(Command::new("sh").args(["-c", mount]).arg(dir.path("hosts"))).status, Some(0));
        ip(&["address", "add", "169.254.7.7/32", "dev", "lo"]);
        let [near, _db] =
            ["169.254.7.7:80", "127.0.0.7:80"].map(|addr| TcpListener::bind(addr).expect("it is free"));
        let host = host();
        for name in ["near", "db"] {
            register(
                &host,
                &json!({"Name": name, "Address": format!("{name}.example"), "Port": 80, "Check": {"TCP": format!("{name}.example:80")}}),
            );
        }
        register(&host, &json!({"Name": "mail_queue.worker"}));
        await_check("service:near", "has a link-local address");
        near.set_nonblocking(true).expect("it is a socket");
        assert_eq!(near.accept().err().map(|error| error.kind()), Some(ErrorKind::WouldBlock));
        for (name, kind, expected) in [
            ("db", "A", "db.example.\n127.0.0.7"),
            ("db", "SRV", "1 1 80 db.example."),
            ("mail_queue.worker", "A", "127.0.0.1"),
            ("mail_queue.worker", "SRV", ""),
        ] {
            let answer = || {
                run(Command::new("dig").args([
                    "+short",
                    "@127.0.0.1",
                    &format!("{name}.service.cluster.internal"),
                    kind,
                ]))
                .stdout
            };
            wait_until(&format!("{name} has its {kind} record"), || answer().trim() == expected, answer);
        }
    });
}

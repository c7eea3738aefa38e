//! gRPC checks against gRPC's own server for Python.

use super::checks::await_check;
use super::{isolated, register, server};
use crate::harness::available;
use crate::support::host::{Host, succeeds};
use crate::support::{Kind, Runtime, TempDir, run};
use serde_json::json;
use std::fs;
use std::process::Command;

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/system/consul/grpc_server.py");

#[test]
fn grpc_checks_follow_a_real_server() {
    let python = std::env::var("VILLEIN_GRPC_PYTHON").unwrap_or_else(|_| "python3".to_owned());
    let import = Command::new(&python).args(["-c", "import grpc_health"]).output();
    let is_present = import.is_ok_and(|output| output.status.success());
    if !available("Python with PyPI's `grpcio-health-checking` (VILLEIN_GRPC_PYTHON names one)", is_present) {
        return;
    }

    isolated(|| {
        let dir = TempDir::new("grpc");
        let create = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key -out cert -subj /CN=test \
                      -addext subjectAltName=DNS:shop.test -addext basicConstraints=CA:FALSE";
        let created = run(Command::new("openssl").args(create.split(' ')).current_dir(dir.root()));
        assert_eq!(created.status, Some(0), "{created:?}");
        let set_status = |name: &str| fs::write(dir.path("status"), name).expect("it is writable");
        set_status("SERVING");
        let mut command = Command::new(&python);
        command.args([SCRIPT, "key", "cert", "status"]).current_dir(dir.root());
        let _server = server(command);

        let configured = json!({"name": "file", "port": 9000, "check": "grpc:///shop.v1.Cart", "every": "1s", "failures": 1});
        let config = json!({"consul_addr": ["127.0.0.1:8500"], "services": [configured]});
        let mut host = Host::new("n1", "127.0.0.1", Runtime::Smol, |_| config);
        let mut trusting = Kind::from(Runtime::Smol).command();
        trusting.env("SSL_CERT_FILE", dir.path("cert"));
        host.replace("TERM", trusting);

        let cases = [
            ("server", json!({"GRPC": "127.0.0.1:9000"}), "passing"),
            ("named", json!({"GRPC": "localhost:9000/shop.v1.Cart"}), "passing"),
            (
                "skip",
                json!({"GRPC": ":9001/shop.v1.Cart", "GRPCUseTLS": true, "TLSSkipVerify": true}),
                "passing",
            ),
            (
                "verified",
                json!({"GRPC": ":9001", "GRPCUseTLS": true, "TLSServerName": "shop.test"}),
                "passing",
            ),
            ("other-name", json!({"GRPC": ":9001", "GRPCUseTLS": true}), "is not valid for 127.0.0.1"),
            ("unknown", json!({"GRPC": ":9000/shop.v1.None"}), "does not know this service name"),
            ("bare", json!({"GRPC": ":9002"}), "lacks the service grpc.health.v1.Health"),
            ("no-tls", json!({"GRPC": ":9000", "GRPCUseTLS": true}), "TLS: "),
            ("http", json!({"GRPC": ":8500"}), "does not speak HTTP/2"),
        ];
        // The first failure stays as the output of a check, so the server must be up.
        await_check("service:file", "passing");
        for (id, mut check, expected) in cases {
            check["Interval"] = "1s".into();
            register(&host, &json!({"Name": id, "Check": check}));
            await_check(&format!("service:{id}"), expected);
        }
        succeeds(&host, "register -service=command -port=9001 -check=grpcs -tls-skip-verify");
        await_check("service:command", "passing");

        for (status, expected) in [
            ("NOT_SERVING", "status is NOT_SERVING"),
            ("SERVING", "passing"),
            ("UNKNOWN", "status is UNKNOWN"),
        ] {
            set_status(status);
            for id in ["service:file", "service:named", "service:skip"] {
                await_check(id, expected);
            }
        }
        await_check("service:server", "passing");
    });
}

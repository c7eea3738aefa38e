//! The checks of the example duties pass while a load balancer is full, and fail if it is frozen or dead.

use crate::harness::booted::packaged;
use crate::harness::has_programs;
use crate::harness::namespaces::{Hosts, can_create_namespaces};
use crate::support::{Spawned, TempDir, run, wait_until};
use serde_json::Value;
use std::fs;
use std::io::Write;
use std::net::{TcpListener, TcpStream};

const HOST: &str = "node1";

/// A load balancer with its example template. `DIR` is the directory of the test.
struct Proxy {
    duty: &'static str,
    template: &'static str,
    /// The rest of its configuration, with room for fewer than [`CLIENTS_PER_STEP`] connections.
    around: [&'static str; 2],
    start: &'static str,
}

const CLIENTS_PER_STEP: usize = 20;

const HAPROXY: Proxy = Proxy {
    duty: "address.json",
    template: "haproxy.cfg.j2",
    around: ["global\n    nbthread 1\n    maxconn 10\n", ""],
    start: "haproxy -W -db -f DIR/lb.cfg",
};

const NGINX: Proxy = Proxy {
    duty: "address-nginx.json",
    template: "nginx-services.conf.j2",
    around: ["daemon off; pid DIR/pid; events { worker_connections 16; }\nhttp {\naccess_log off;\n", "}\n"],
    start: "nginx -e stderr -c DIR/lb.cfg",
};

struct Site {
    /// It has a PID namespace of its own, so that the check sees no other test's nginx.
    namespace: Spawned,
    check: String,
    hosts: Hosts,
    _dir: TempDir,
}

impl Site {
    fn new(test: &str, proxy: &Proxy) -> Option<Site> {
        let programs = ["haproxy", "nginx", "curl", "ps", "unshare", "nsenter"];
        if !(has_programs(&programs) && can_create_namespaces()) {
            return None;
        }
        let (hosts, dir) = (Hosts::new(test), TempDir::new(test));
        let root = dir.root().display().to_string();
        let localize = |text: &str| text.replace("/var/lib/haproxy", "DIR").replace("DIR", &root);

        let template = proxy.around.join(&packaged(&format!("examples/services/{}", proxy.template)));
        fs::write(dir.path("lb.j2"), localize(&template)).expect("the directory is writable");
        let entry = r#"{"files": [{"path": "DIR/lb.cfg", "template": "DIR/lb.j2"}],
            "services": [{"name": "web", "port": 8080, "check": "none"}]}"#;
        fs::write(dir.path("agent.json"), localize(entry)).expect("the directory is writable");
        let agent = hosts.agent(HOST, &["-bind=127.0.0.1", &localize("-config-file=DIR/agent.json")]);
        wait_until("the file has the backend", || dir.read("lb.cfg").contains(":8080"), || agent.output());

        let mut command = hosts.command(HOST, "unshare");
        command.args(["--pid", "--mount-proc", "--kill-child", "sh", "-c"]);
        let script = localize(&format!("{} & echo >DIR/started; sleep infinity", proxy.start));
        let namespace = Spawned::of(command.arg(script));
        // A command that entered the namespace before this shell would become its init, and destroy it on exit.
        wait_until("the namespace has its init", || !dir.read("started").is_empty(), String::new);

        let duty = localize(&packaged(&format!("examples/duties/{}", proxy.duty)));
        let duty: String = duty.lines().filter(|line| !line.trim_start().starts_with("//")).collect();
        let duty: Value = serde_json::from_str(&duty).expect("it is JSON");
        let check = duty["duties"][0]["check"].as_str().expect("it has a check").to_owned();
        Some(Site { namespace, check, hosts, _dir: dir })
    }

    /// Whether a script succeeds beside the load balancer, within the timeout of the example duties.
    fn passes(&self, script: &str) -> bool {
        let pid = self.namespace.0.id();
        let mut command = self.hosts.command(HOST, "nsenter");
        command
            .args([format!("--pid=/proc/{pid}/ns/pid_for_children"), format!("--mount=/proc/{pid}/ns/mnt")]);
        run(command.args(["timeout", "2", "sh", "-c", script])).status == Some(0)
    }

    /// Opens connections until the load balancer no longer answers. The first requests wait for a backend that never answers.
    /// nginx needs two connections for each of those, so incomplete requests take the rest.
    fn fill(&self) -> (TcpListener, Vec<TcpStream>) {
        let backend =
            self.hosts.inside(HOST, || TcpListener::bind("127.0.0.1:8080").expect("the port is free"));
        let mut clients = Vec::new();

        // When nginx runs short, it closes the connections that it has not read yet. So no fixed number of them fills it.
        let is_full = || {
            for _ in 0..CLIENTS_PER_STEP {
                let request: &[u8] = if clients.len() < 4 { b"GET / HTTP/1.0\r\n\r\n" } else { b"GET /" };
                clients.push(self.send(request));
            }
            !self.answers()
        };
        wait_until("it is full", is_full, String::new);
        (backend, clients)
    }

    fn send(&self, request: &[u8]) -> TcpStream {
        let connect = || TcpStream::connect("127.0.0.1:80").expect("the kernel accepts it");
        let mut client = self.hosts.inside(HOST, connect);
        // nginx may have closed it already.
        let _ = client.write_all(request);
        client
    }

    fn answers(&self) -> bool {
        self.passes("curl -fs --noproxy '*' http://127.0.0.1/haproxy-health")
    }
}

fn assert_check_fails_only_if_broken(test: &str, proxy: &Proxy) {
    let Some(site) = Site::new(test, proxy) else { return };
    wait_until("the load balancer answers", || site.answers(), String::new);
    wait_until("the check passes", || site.passes(&site.check), String::new);

    let connections = site.fill();
    wait_until("the check passes while it is full", || site.passes(&site.check), String::new);
    assert!(!site.answers(), "it is no longer full");
    drop(connections);

    let (name, _) = proxy.start.split_once(' ').expect("it has arguments");
    for signal in ["STOP", "KILL"] {
        assert!(site.passes(&format!("kill -{signal} $(ps -C {name} -o pid=)")));
        assert!(!site.passes(&site.check), "it passes after SIG{signal}");
    }
}

#[test]
fn haproxy_check_passes_while_full_and_fails_if_frozen_or_dead() {
    assert_check_fails_only_if_broken("full-haproxy", &HAPROXY);
}

#[test]
fn nginx_check_passes_while_full_and_fails_if_frozen_or_dead() {
    assert_check_fails_only_if_broken("full-nginx", &NGINX);
}

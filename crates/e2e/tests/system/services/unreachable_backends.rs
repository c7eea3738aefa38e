//! A real firewall keeps a load balancer from a healthy backend.

use crate::harness::has_programs;
use crate::harness::namespaces::{Hosts, can_create_namespaces};
use crate::support::{Spawned, TempDir, wait_until, write_files_config};
use serde_json::json;
use std::thread;
use std::time::Duration;

const TEMPLATE: &str = include_str!("../../../../dist/examples/services/haproxy.cfg.j2");

#[test]
fn blocked_port_is_a_warning_until_the_firewall_allows_it() {
    if !(has_programs(&["iptables", "busybox"]) && can_create_namespaces()) {
        return;
    }
    let (hosts, dir) = (Hosts::new("blocked"), TempDir::new("blocked"));
    let firewall = |action: &str| {
        hosts.shell("node3", &format!("iptables {action} INPUT -i eth0 -p tcp --dport 8080 -j DROP"));
    };
    firewall("-A");

    let entry = json!([{"path": "DIR/lb.cfg", "template": "DIR/lb.j2", "probe_backends": true}]);
    let config = write_files_config(&dir, &[("lb.j2", TEMPLATE)], &entry);
    let lb = hosts.agent("node1", &["-bind=10.60.0.11", "-config-file", &config]);

    let service = json!({"services": [{"name": "web", "port": 8080, "check": "tcp", "every": "1s"}]});
    std::fs::write(dir.path("web.json"), service.to_string()).expect("the directory is writable");
    let service = format!("-config-file={}", dir.path("web.json").display());
    let _backend = Spawned::of(
        hosts.command("node3", "busybox").args(["httpd", "-f", "-p", "8080", "-h"]).arg(dir.root()),
    );
    let _web = hosts.agent("node3", &["-bind=10.60.0.13", "-join=10.60.0.11", &service]);

    lb.wait_for("cannot reach backend node3");
    let status = hosts.run("node3", &["status"]);
    for words in ["1 warning", "node1", "cannot reach node3 at 10.60.0.13:8080", "web 1/1 healthy"] {
        assert!(status.status == Some(1) && status.stdout.contains(words), "{words}: {status:?}");
    }
    assert!(dir.read("lb.cfg").contains("10.60.0.13:8080"));

    firewall("-D");
    let is_green = || {
        thread::sleep(Duration::from_secs(1));
        hosts.run("node3", &["status"]).status == Some(0)
    };
    wait_until("the warning ends", is_green, || lb.output());
}

#[test]
fn drain_is_refused_right_after_a_firewall_has_blocked_the_other_backend() {
    if !(has_programs(&["iptables", "busybox"]) && can_create_namespaces()) {
        return;
    }
    let (hosts, dir) = (Hosts::new("late-firewall"), TempDir::new("late-firewall"));
    let entry = json!([{"path": "DIR/lb.cfg", "template": "DIR/lb.j2", "probe_backends": true}]);
    let config = write_files_config(&dir, &[("lb.j2", TEMPLATE)], &entry);
    let lb = hosts.agent("node1", &["-bind=10.60.0.11", "-config-file", &config]);

    let service = json!({"services": [{"name": "web", "port": 8080, "check": "tcp", "every": "1s"}]});
    std::fs::write(dir.path("web.json"), service.to_string()).expect("the directory is writable");
    let service = format!("-config-file={}", dir.path("web.json").display());
    let _servers = [("node2", "-bind=10.60.0.12"), ("node3", "-bind=10.60.0.13")].map(|(host, bind)| {
        let mut server = hosts.command(host, "busybox");
        let server = Spawned::of(server.args(["httpd", "-f", "-p", "8080", "-h"]).arg(dir.root()));
        let snapshot = format!("-snapshot={}", dir.path(host).display());
        (server, hosts.agent(host, &[bind, "-join=10.60.0.11", &service, &snapshot]))
    });
    wait_until("the file has both", || dir.read("lb.cfg").matches(":8080").count() == 2, || lb.output());
    let is_known = || hosts.run("node2", &["status"]).stdout.contains("web 2/2 healthy");
    wait_until("node2 knows both", is_known, || lb.output());

    let firewall = |action: &str| {
        hosts.shell("node3", &format!("iptables {action} INPUT -i eth0 -p tcp --dport 8080 -j REJECT"));
    };
    let drain = || hosts.run("node2", &["drain", "-service=web"]);
    firewall("-A");
    let refused = drain();
    assert!(
        refused.stdout.contains("node1 cannot reach any other instance of the service web"),
        "{refused:?}"
    );
    assert_eq!(refused.status, Some(1));

    firewall("-D");
    wait_until("the drain is accepted", || drain().status == Some(0), || lb.output());
}

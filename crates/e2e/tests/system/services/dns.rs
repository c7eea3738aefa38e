//! DNS lookups with `dig`, directly and through dnsmasq.

use crate::harness::{available, exists, on_every_runtime, sorted};
use crate::support::{Agent, Program, Runtime, Spawned, TempDir, client, run, wait_until};
use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

on_every_runtime! {
    members_resolve_directly_and_through_dnsmasq,
    local_client_gets_its_edns_buffer_size,
}

/// An agent that answers DNS, once it has started.
fn agent(runtime: Runtime, name: &str, ip: &str, flags: &[&str]) -> Agent {
    let agent = Agent::on_loopback(runtime, ip, name, &[&[&*format!("-dns-addr={ip}:7353")], flags].concat());
    agent.wait_for(&format!("DNS for cluster.internal listening on {ip}:7353 (UDP and TCP)\n"));
    agent
}

fn has_program(program: &str) -> bool {
    available(&format!("{program} (Debian's package of that name, for dig: `dnsutils`)"), exists(program))
}

/// Lines of a short answer, sorted.
fn dig(server: &str, args: &[&str]) -> Vec<String> {
    let mut command = Command::new("dig");
    command.args([&format!("@{server}"), "-p", "7353", "+short", "+tries=1", "+time=5"]).args(args);
    sorted(&run(&mut command).stdout)
}

/// Asks until the answer is the wanted one.
fn finds(server: &str, args: &[&str], wanted: &[&str]) {
    wait_until(
        &format!("{args:?} are {wanted:?}"),
        || dig(server, args) == wanted,
        || dig(server, args).join(" "),
    );
}

fn members_resolve_directly_and_through_dnsmasq(runtime: Runtime) {
    if !has_program("dig") {
        return;
    }
    let [one, two, resolver] = [1, 2, 3].map(|last| runtime.here(&format!("127.79.0.{last}")));
    let _alpha = agent(runtime, "alpha", &one, &["-tag=role=web", "-tag=port=8080"]);
    let join = format!("-join={one}");
    let beta = agent(runtime, "beta.example", &two, &["-tag=role=web", "-tag=port=8081", &join]);
    let both = [&*one, &*two];
    for server in both {
        finds(server, &["web.role.cluster.internal"], &both);
        for transport in ["+notcp", "+tcp"] {
            assert_eq!(dig(server, &[transport, "Beta.cluster.internal"]), [&*two]);
            assert_eq!(dig(server, &[transport, "-x", &one]), ["alpha.cluster.internal."]);
        }
        assert_eq!(dig(server, &["beta.cluster.internal", "TXT"]), [r#""port=8081" "role=web""#]);
        let services = ["1 1 8080 alpha.cluster.internal.", "1 1 8081 beta.cluster.internal."];
        assert_eq!(dig(server, &["web.role.cluster.internal", "SRV"]), services);
    }
    if has_program("dnsmasq") {
        let _dnsmasq = dnsmasq(&resolver, &one);
        finds(&resolver, &["web.role.cluster.internal"], &both);
        assert_eq!(dig(&resolver, &["+tcp", "beta.cluster.internal"]), [&*two]);
        assert_eq!(dig(&resolver, &["gamma.cluster.internal"]), [""; 0]);
        drop(beta);
        finds(&resolver, &["web.role.cluster.internal"], &[&one]);
    }
}

fn local_client_gets_its_edns_buffer_size(runtime: Runtime) {
    if !has_program("dig") {
        return;
    }
    let ip = runtime.here("127.79.0.4");
    let dir = TempDir::new("consul-names");
    fs::write(dir.path("dns.json"), r#"{"dns_domain": "consul"}"#).expect("the directory is writable");
    let flags = [&*format!("-dns-addr={ip}:7353"), &format!("-config-dir={}", dir.root().display())];
    let agent = Agent::on_loopback(runtime, &ip, "alpha", &flags);
    let record = |port: &u16| format!("1 1 {port} alpha.consul.");
    let ports: Vec<u16> = (8000..8050).collect();
    for port in &ports {
        let (id, tag) = (format!("-id=web{port}"), format!("-tag=half={}", port % 2));
        let args = ["register", "-service=web", "-check=none", &id, &tag, &format!("-port={port}")];
        assert_eq!(client(Program::Villein, &agent, &args).status, Some(0));
    }
    // `+ignore` keeps `dig` from asking again over TCP.
    let ask = |name, size| dig(&ip, &["+notcp", "+ignore", size, name, "SRV"]);
    let all: Vec<String> = ports.iter().map(record).collect();
    let whole = || ask("_web._tcp.service.consul", "+bufsize=4096");
    wait_until("one datagram has all instances", || whole() == all, || whole().join("\n"));
    assert!((1..all.len()).contains(&ask("_web._tcp.service.consul", "+bufsize=1232").len()));
    assert_eq!(
        ask("0.web.service.dc1.consul", "+bufsize=4096"),
        ports.iter().step_by(2).map(record).collect::<Vec<_>>()
    );
    assert_eq!(dig(&ip, &["alpha.node.consul"]), [&*ip]);
}

/// Starts dnsmasq with the example for operators, which asks the agent at `server`.
fn dnsmasq(ip: &str, server: &str) -> Spawned {
    let example = Path::new(env!("CARGO_MANIFEST_DIR")).join("../dist/examples/dns/villein.conf");
    let example = fs::read_to_string(example).expect("the example is there");
    let file = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("dnsmasq-{ip}.conf"));
    fs::write(&file, example.replace("127.0.0.1#7353", &format!("{server}#7353")))
        .expect("the directory is writable");
    let mut command = Command::new("dnsmasq");
    command.args(["--no-daemon", "--no-resolv", "--no-hosts", "--bind-interfaces", "--port=7353"]);
    command.args([format!("--conf-file={}", file.display()), format!("--listen-address={ip}")]);
    Spawned::of(command.stderr(Stdio::null()))
}

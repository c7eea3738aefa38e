//! Gives Consul and dnsmasq the hosts and instances that Villein has, because no emulated member can gossip with them.

use super::steps::connect;
use crate::cluster::{Agent, Program, host};
use crate::datacenter::{DNS_PORT, consul_config};
use crate::emulator::KEY;
use crate::site::{CONSUL_PORT, Directories, Outcome};
use serde_json::{Value, json};
use std::fmt::Write;
use std::net::IpAddr;
use std::process::Command;
use std::{fs, thread};

/// A transaction of Consul has at most 64 operations, and a host with 11 instances takes 24.
const HOSTS_PER_TRANSACTION: usize = 2;

/// Clients that fill the catalog. Their transactions share syncs.
const WRITERS: usize = 4;

/// A host as a peer lists it.
pub(super) struct Listed {
    pub(super) name: String,
    pub(super) ip: IpAddr,
    /// The service and the port of each instance.
    pub(super) instances: Vec<(String, u16)>,
}

/// Starts one of so many servers. The catalog is read at a server, where Consul is at its best.
pub(super) fn start_consul(
    program: &Program,
    directories: &Directories,
    number: usize,
    servers: usize,
    services: Value,
) -> Outcome<Agent> {
    let mut config = consul_config(number, &directories.state, services);
    config["bootstrap_expect"] = json!(servers);
    config["performance"] = json!({"raft_multiplier": 1});
    config["encrypt"] = json!(KEY);
    fs::write(directories.config(), config.to_string())?;

    let mut command = Command::new(&program.path);
    command.arg("agent").arg("-config-file").arg(directories.config());
    Ok(Agent::start_with_log(&command, &directories.run.join("log"))?)
}

/// Writes these hosts into Consul's catalog.
pub(super) fn fill_catalog(hosts: &[Listed]) -> Outcome {
    thread::scope(|scope| {
        let mut writers = Vec::new();
        for share in hosts.chunks(hosts.len().div_ceil(WRITERS)) {
            writers.push(scope.spawn(move || write_hosts(share)));
        }
        writers.into_iter().try_for_each(|writer| writer.join().expect("a writer does not panic"))
    })
}

fn write_hosts(hosts: &[Listed]) -> Outcome {
    let mut client = connect(CONSUL_PORT)?;
    for group in hosts.chunks(HOSTS_PER_TRANSACTION) {
        let operations: Vec<String> = group.iter().flat_map(operations).collect();
        client.call("PUT", "/v1/txn", &format!("[{}]", operations.join(",")))?;
    }
    Ok(())
}

/// They are written as text, because a debug build would take longer over `json!` than Consul does over the result.
fn operations(host: &Listed) -> Vec<String> {
    let Listed { name, ip, instances } = host;
    let set = |kind: &str, owner: &str, fields: &str| {
        format!(r#"{{"{kind}":{{"Verb":"set",{owner}"{kind}":{{{fields}}}}}}}"#)
    };
    let node = format!(r#""Node":"{name}","#);
    let passing = format!(r#"{node}"Name":"check","Status":"passing""#);

    // Consul would remove a host that has the check `serfHealth` and is no member.
    let mut operations = vec![
        set("Node", "", &format!(r#"{node}"Address":"{ip}","Meta":{{"role":"app","zone":"a"}}"#)),
        set("Check", "", &format!(r#"{passing},"CheckID":"alive""#)),
    ];
    for (service, port) in instances {
        let id = format!("{service}-{port}");
        let fields = format!(r#""ID":"{id}","Service":"{service}","Port":{port},"Tags":["version=1.4.2"]"#);
        operations.push(set("Service", &node, &fields));
        operations.push(set("Check", "", &format!(r#"{passing},"CheckID":"{id}","ServiceID":"{id}""#)));
    }
    operations
}

/// Starts a dnsmasq without an upstream server. It has the hosts, the addresses of `db`, and the SRV records of `web`.
pub(super) fn start_dnsmasq(
    program: &Program,
    directories: &Directories,
    hosts: &[Listed],
) -> Outcome<Agent> {
    let mut config =
        format!("no-resolv\nno-hosts\nbind-interfaces\nlisten-address={}\nport={DNS_PORT}\n", host(0));
    for Listed { name, ip, instances } in hosts {
        writeln!(config, "host-record={name}.node.consul,{ip}")?;
        for (service, port) in instances {
            match service.as_str() {
                "db" => writeln!(config, "host-record=db.service.consul,{ip}")?,
                "web" => writeln!(config, "srv-host=web.service.consul,{name}.node.consul,{port}")?,
                _ => {}
            }
        }
    }
    let file = directories.run.join("dnsmasq.conf");
    fs::write(&file, config)?;

    // With `--no-daemon` it keeps its user. A change of user would let it outlive this program.
    let mut command = Command::new(&program.path);
    command.arg("--no-daemon").arg(format!("--conf-file={}", file.display()));
    Ok(Agent::start_with_log(&command, &directories.run.join("log"))?)
}

//! The configurations of hosts that share floating addresses, with equivalent settings for Villein and keepalived.
//!
//! Both elect on the first network, and hold their addresses on the second.

use crate::cluster::Program;
use crate::hosts::{self, ConfigFile};
use serde_json::{Value, json};
use std::time::Duration;
use villein_config::decoder::decode;

const CLUSTER: &str = include_str!("../../dist/examples/tutorial/cluster.json");

/// Number of hosts that share an address.
pub(crate) const HOSTS: usize = 3;
pub(crate) const PAIR: usize = 2;

/// An HTTP health check, with the tutorial's interval and number of failures, and a duty's default timeout.
const HEALTH: &str = "http://127.0.0.1:8404/health";
const EVERY_SECONDS: u32 = 1;
const FAILURES: u32 = 2;
const TIMEOUT_SECONDS: u32 = 5;

const HAPROXY: &str = "\
global
    maxconn 100
frontend health
    mode http
    timeout client 10s
    bind 127.0.0.1:8404
    monitor-uri /health
";

pub(crate) fn tutorial_lease_time() -> Duration {
    let nanos = decode(CLUSTER.as_bytes()).ok().and_then(|decoded| decoded.file.lease_time_ns);
    nanos.map_or(Duration::from_secs(5), |nanos| Duration::from_nanos(nanos.unsigned_abs()))
}

pub(crate) fn haproxy() -> Result<ConfigFile, String> {
    for program in ["haproxy", "curl"] {
        Program::find(program).ok_or_else(|| format!("the health check needs {program}; install it"))?;
    }
    Ok(("haproxy.cfg", HAPROXY.to_owned()))
}

/// A duty that holds these addresses on a host whose HAProxy is healthy.
pub(crate) fn checked_duty(name: &str, addresses: &[String]) -> Value {
    let addresses: Vec<String> = addresses.iter().map(|address| format!("{address}/24 dev eth1")).collect();
    json!({"name": name, "addresses": addresses, "check": HEALTH, "every": format!("{EVERY_SECONDS}s"), "failures": FAILURES})
}

/// The same for hosts that elect among themselves.
pub(crate) fn duty_without_quorum(name: &str, address: &str) -> Value {
    let mut duty = checked_duty(name, &[address.to_owned()]);
    duty["quorum"] = false.into();
    duty
}

/// A host of three voters, or of a pair if no duty needs a quorum.
pub(crate) fn villein(number: usize, lease_time: Duration, duties: &[Value]) -> ConfigFile {
    let (size, voters) =
        if duties.iter().all(|duty| duty["quorum"] == false) { (PAIR, 0) } else { (HOSTS, HOSTS) };
    let voters: Vec<String> = (0..voters).map(|number| format!("host{number}")).collect();
    let seeds: Vec<String> = (0..size).map(hosts::address).collect();
    let value = json!({
        "node_name": format!("host{number}"), "bind": hosts::address(number), "snapshot_path": "snapshot",
        "retry_join": seeds, "retry_interval": "1s", "rejoin_after_leave": true,
        "lease_voters": voters, "duties": duties,
        "lease_time": format!("{}ms", lease_time.as_millis()),
    });
    ("agent.json", value.to_string())
}

/// A host that returns takes nothing back, as with Villein.
pub(crate) fn keepalived(address: &str, is_checked: bool) -> ConfigFile {
    let script = format!(
        "global_defs {{\n script_user root\n}}\nvrrp_script health {{\n script \"/usr/bin/env curl -sf --noproxy 127.0.0.1 {HEALTH}\"\n \
         interval {EVERY_SECONDS}\n fall {FAILURES}\n timeout {TIMEOUT_SECONDS}\n}}\n"
    );
    let (script, tracking) = if is_checked { (&*script, " track_script {\n health\n }\n") } else { ("", "") };
    let text = format!(
        "{script}vrrp_instance floating {{\n state BACKUP\n nopreempt\n interface eth0\n virtual_router_id 77\n \
         virtual_ipaddress {{\n {address}/24 dev eth1\n }}\n{tracking}}}\n"
    );
    ("keepalived.conf", text)
}

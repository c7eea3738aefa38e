//! Tells the user of `join` which port a firewall blocks.
//!
//! A join needs only TCP, and only in one direction, so its success says little. The tests of `doctor` cover the rest.
//! Invariant: nothing here changes standard output or the exit status of a join that has succeeded.

use crate::args::RpcArgs;
use std::net::{IpAddr, SocketAddr};
use villein_client::{connect_quietly, warn};
use villein_model::text::escape;
use villein_rpc::request::Doctor;
use villein_rpc::response::{Finding, Member};
use villein_rpc::{AgentKind, Request, Text};

/// A firewall shows with a few members, and `villein doctor` tests the others.
const TESTED_MAX: usize = 3;

/// The codes of `doctor` that mean that traffic does not arrive.
const BLOCKED: [&str; 2] = ["network-blocked", "network-wrong-address"];

/// What to check after a join that could not connect. RPC has no error codes, but these texts are Serf's, and frozen (agent.md 5.3).
pub(super) fn hint(error: &str) -> Option<String> {
    let failures: Vec<(SocketAddr, &str)> = error.lines().filter_map(failed_dial).collect();
    let is_refused = |why: &str| why.ends_with("connection refused");

    // Firewalls drop packets, or answer that the host is unreachable. Few of them refuse a connection.
    let is_filtered = |why: &str| why.ends_with("i/o timeout") || why.ends_with("no route to host");
    if let Some((addr, _)) = failures.iter().find(|(_, why)| is_filtered(why)) {
        let (ip, port) = (addr.ip(), addr.port());
        return Some(format!(
            "TCP port {port} of {ip} does not answer. If that host is up, a firewall blocks the port: allow TCP and UDP to port \
             {port} between all hosts, also in your provider's firewall."
        ));
    }

    let (addr, _) = failures.iter().find(|(_, why)| is_refused(why))?;
    let (ip, port) = (addr.ip(), addr.port());
    Some(format!(
        "TCP port {port} of {ip} refuses connections. Start the agent there. If it runs at that address, allow TCP and UDP to port \
         {port} in the firewall."
    ))
}

/// The address and the reason in a line such as `* Failed to join a: dial tcp 10.0.0.1:7946: i/o timeout`.
fn failed_dial(line: &str) -> Option<(SocketAddr, &str)> {
    let (addr, why) = line.split_once("dial tcp ")?.1.split_once(": ")?;
    Some((addr.parse().ok()?, why.trim_end()))
}

/// Tests TCP and UDP in both directions with the members at these addresses, which the agent has just joined.
pub(super) fn warn_if_blocked(rpc: &RpcArgs, addresses: &[Text]) {
    let Some((port, findings)) = test(rpc, addresses) else { return };
    for Finding { what, remedy, .. } in &findings {
        warn(&format!("Warning: {}. Remedy: {}.", escape::line(what), escape::line(remedy)));
    }
    if !findings.is_empty() {
        warn(&format!(
            "The cluster needs port {port} open for TCP and UDP, in both directions. Correct the firewall, and check it with \
             'villein doctor'."
        ));
    }
}

/// The members' port, and what is blocked. `None` if there is nothing to test, or the agent cannot do it.
fn test(rpc: &RpcArgs, addresses: &[Text]) -> Option<(u16, Vec<Finding>)> {
    let mut client = connect_quietly(rpc)?;
    let stats = client.stats().ok().filter(|stats| AgentKind::of(stats) == AgentKind::Current)?;
    let own = stats.get(&b"agent"[..])?.get(&b"name"[..])?;
    let mut members = client.members().ok()?;
    members.retain(|member| member.status == "alive" && member.name != *own);

    // Only the members that were contacted are sure to know this host, which the test needs. A DNS name may match none.
    let is_contacted = |member: &Member| addresses.iter().any(|address| is_at(member, &address.to_string()));
    if members.iter().any(is_contacted) {
        members.retain(is_contacted);
    }
    members.truncate(TESTED_MAX);

    let port = members.first()?.port;
    let nodes = members.into_iter().map(|member| member.name).collect();
    let request = Request::Doctor(Doctor { nodes, only_reachability: true });
    let mut findings: Vec<Finding> = client.call(&request).ok()?;
    findings.retain(|finding| BLOCKED.iter().any(|code| finding.code == *code));
    Some((port, findings))
}

/// Whether an argument of `join` has the member's IP address, or its name as the host name.
fn is_at(member: &Member, address: &str) -> bool {
    let address = address.rsplit('/').next().unwrap_or(address);
    if let Ok(addr) = address.parse::<SocketAddr>() {
        return member.ip() == Some(addr.ip()) && member.port == addr.port();
    }
    match address.parse::<IpAddr>() {
        Ok(ip) => member.ip() == Some(ip),
        Err(_) => address.split(['.', ':']).next().is_some_and(|host| member.name == host),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hint_names_the_likeliest_cause_and_the_port() {
        let error = |lines: &[&str]| -> String {
            lines.iter().map(|line| format!("\t* Failed to join x: {line}")).collect::<Vec<_>>().join("\n")
        };
        let refused = "dial tcp 10.0.0.1:7946: connect: connection refused";
        for (lines, expected) in [
            (&[refused][..], "TCP port 7946 of 10.0.0.1 refuses connections. Start the agent"),
            (&[refused, "dial tcp [fd00::2]:7000: i/o timeout"], "TCP port 7000 of fd00::2 does not answer"),
            (&["dial tcp 10.0.0.3:7946: connect: no route to host"], "a firewall blocks the port"),
        ] {
            let hint = hint(&error(lines));
            assert!(hint.as_ref().is_some_and(|hint| hint.contains(expected)), "{lines:?}: {hint:?}");
        }

        for other in
            ["EOF", "dial tcp 10.0.0.3:7946: connect: network is unreachable", "dial tcp x: i/o timeout"]
        {
            assert_eq!(hint(&error(&[other])), None, "{other}");
        }
    }
}

//! Findings about the addresses of this agent, and about why it does not reach its cluster.

use crate::cx::Cx;
use crate::model::problem::{Problem, Severity, kind};
use villein_core::member::Status;

pub(super) fn problems(cx: &Cx<'_>) -> Vec<Problem> {
    let mut found = Vec::new();
    if let Some((what, remedy)) = isolation(cx) {
        found.push(Problem::new(Severity::Critical, kind::CONTACT, what, remedy));
    }
    let remedy = "end the program that has the port, or choose another address";
    found.extend(
        cx.counters.unopened.values().map(|line| Problem::new(Severity::Critical, kind::PORT, line, remedy)),
    );
    let is_private = cx.config.sources.merged.bind.as_ref().is_some_and(|bind| bind.starts_with(b"private"));
    if is_private && cx.config.advertised().ip().is_loopback() {
        let what =
            "this host has no private address, so the agent listens on 127.0.0.1 alone until one comes";
        found.push(Problem::new(Severity::Info, kind::SETTINGS, what, ""));
    }
    found
}

/// Says so if most members have failed: this host may be the one that is cut off.
pub(crate) fn minority(cx: &Cx<'_>) -> Option<Problem> {
    let (alive, failed) = (cx.node.live_nodes(), cx.node.stats().failed);
    let what = format!("{failed} members count as failed, and {alive} as alive");
    let remedy = "if the others run, this host is on the smaller side of a split network";
    (cx.stale.is_none() && failed > alive)
        .then(|| Problem::new(Severity::Warning, kind::CONTACT, what, remedy))
}

/// Why this agent is without its cluster, as exactly as that is known, and the remedy.
fn isolation(cx: &Cx<'_>) -> Option<(String, String)> {
    if let Some(lost) = cx.counters.lost_address {
        return Some((
            format!("this host no longer has the address {lost}, at which others look for this agent"),
            "if it has another one for good, change 'bind' or 'advertise' if they name the old one, and restart the agent".to_owned(),
        ));
    }
    let is_alone = !cx.node.others_live();
    let failed = || cx.node.members().find(|member| member.status == Status::Failed);
    if let Some((joined, member)) =
        cx.counters.joined_astray.filter(|_| is_alone).and_then(|at| Some((at, failed()?)))
    {
        let (name, announced) = (&member.name, member.socket_addr());
        return Some((
            format!(
                "the cluster was joined at {joined}, but {name} is announced at {announced}, where nothing answers"
            ),
            format!(
                "set the address that others reach on each host behind NAT: -advertise={joined} on the one that was joined"
            ),
        ));
    }
    let (_, doubt) = cx.stale?;
    Some(match cx.counters.join_failure.as_ref().filter(|_| is_alone) {
        Some(why) => (format!("{doubt}: {why}"), remedy_for_join(why)),
        None => (doubt.to_owned(), ANY_CAUSE.to_owned()),
    })
}

const ANY_CAUSE: &str = "look at the network of this host, at what it is to join, and at its key and label, which must be those of the others";

/// Remedy for a line of a failed join.
fn remedy_for_join(why: &str) -> String {
    let dialed = why.split_once("dial tcp ").and_then(|(_, rest)| rest.split_once(": "));
    let dialed = dialed.and_then(|(addr, _)| addr.parse::<std::net::SocketAddr>().ok());
    match dialed.map(|addr| format!("{} port {}", addr.ip(), addr.port())) {
        Some(place) if why.ends_with("refused") => {
            format!("start the agent at {place}; if it runs, allow TCP and UDP to that port")
        }
        Some(place) if why.ends_with("network is unreachable") => {
            format!("give this host a route to {place}")
        }
        Some(place) => format!("look whether that host runs, and allow TCP and UDP to {place}"),
        None if why.starts_with("Failed to resolve") => {
            "correct the name in retry_join, or in the name server".to_owned()
        }
        None => ANY_CAUSE.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_failure_of_a_join_has_its_remedy() {
        for (why, remedy) in [
            (
                "Failed to join 10.0.0.1: dial tcp 10.0.0.1:7946: i/o timeout",
                "allow TCP and UDP to 10.0.0.1 port 7946",
            ),
            (
                "Failed to join fd00::1: dial tcp [fd00::1]:7: connect: connection refused",
                "start the agent at fd00::1 port 7",
            ),
            (
                "Failed to join 10.0.0.1: dial tcp 10.0.0.1:7: connect: network is unreachable",
                "a route to 10.0.0.1",
            ),
            ("Failed to resolve web1: lookup web1: no such host", "correct the name"),
            ("Failed to join 10.0.0.1: remote error: No installed keys could decrypt the message", "its key"),
        ] {
            assert!(remedy_for_join(why).contains(remedy), "{why}");
        }
    }
}

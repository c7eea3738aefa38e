//! Problems with this agent's addresses, and the reasons why it cannot reach its cluster.

use crate::cx::Cx;
use crate::features::cluster::{JoinFailure, JoinFailureKind};
use crate::model::contact::ConnectFailure;
use crate::model::problem::{Problem, Severity, kind};
use crate::ops::View;
use villein_core::member::Status;

pub(super) fn problems(view: View<'_>, cx: &Cx<'_>) -> Vec<Problem> {
    let mut found = Vec::new();
    if let Some((what, remedy)) = isolation(view, cx) {
        found.push(Problem::new(Severity::Critical, kind::CONTACT, what, remedy));
    }
    let remedy = "stop the process that is using the port, bring the address up, or configure another one";
    found.extend(
        view.local
            .bind_errors
            .values()
            .map(|line| Problem::new(Severity::Critical, kind::PORT, line, remedy)),
    );
    if cx.settings.binds_private && cx.settings.advertised().ip().is_loopback() {
        let what =
            "this host has no private address, so the agent listens only on 127.0.0.1 until it gets one";
        found.push(Problem::new(Severity::Info, kind::SETTINGS, what, ""));
    }
    found
}

/// A warning if most members have failed, because this host may be the partitioned one.
pub(crate) fn minority(cx: &Cx<'_>) -> Option<Problem> {
    let (alive, failed) = (cx.node.live_nodes(), cx.node.stats().failed);
    let what = format!("most members are marked as failed: {failed} failed, {alive} alive");
    let remedy = "if those hosts are up, this host is in a minority partition: check the network";
    (cx.stale.is_none() && failed > alive)
        .then(|| Problem::new(Severity::Warning, kind::CONTACT, what, remedy))
}

/// Why this agent is without its cluster, as exactly as that is known, and the remedy.
fn isolation(view: View<'_>, cx: &Cx<'_>) -> Option<(String, String)> {
    let cluster = view.features.cluster.report();
    if let Some(lost) = cluster.lost_address {
        return Some((
            format!("this host no longer has its advertised address {lost}"),
            "if the change is permanent, replace the old address in 'bind' and 'advertise', and restart the agent".to_owned(),
        ));
    }
    let is_alone = !cx.node.others_live();
    let failed = || cx.node.members().find(|member| member.status == Status::Failed);
    if let Some((joined, member)) =
        cluster.unadvertised_seed.filter(|_| is_alone).and_then(|at| Some((at, failed()?)))
    {
        let (name, announced) = (&member.name, member.socket_addr());
        return Some((
            format!(
                "joined the cluster at {joined}, but {name} advertises {announced}, which is unreachable"
            ),
            format!(
                "advertise a reachable address on every host behind NAT: set -advertise={joined} on the host that was joined"
            ),
        ));
    }
    let stale = cx.stale?;
    Some(match cluster.join_failure.filter(|_| is_alone) {
        Some(JoinFailure { kind, message }) => (format!("{stale}: {message}"), remedy_for_join(*kind)),
        None => (stale.to_string(), ANY_CAUSE.to_owned()),
    })
}

const ANY_CAUSE: &str =
    "check this host's network and join addresses, and that its key and label match the cluster's";

fn remedy_for_join(kind: JoinFailureKind) -> String {
    let (addr, how) = match kind {
        JoinFailureKind::Resolve => {
            return "correct the name in retry_join, or its DNS record".to_owned();
        }
        JoinFailureKind::Exchange => return ANY_CAUSE.to_owned(),
        JoinFailureKind::Connect(addr, how) => (addr, how),
    };
    let place = format!("{} port {}", addr.ip(), addr.port());
    match how {
        ConnectFailure::Refused => {
            format!("start the agent at {place}; if it is running, allow TCP and UDP to that port")
        }
        ConnectFailure::NoRoute => format!("add a route to {place}"),
        ConnectFailure::Other => format!("check that the host is up, and allow TCP and UDP to {place}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use villein_core::exchange_error::ExchangeError;

    #[test]
    fn each_failure_of_a_join_has_its_remedy() {
        let connect = |addr: &str, errno: Option<&str>| {
            let error = errno
                .map_or(ExchangeError::ConnectTimedOut, |errno| ExchangeError::Connect(errno.to_owned()));
            let how = ConnectFailure::of(&error).expect("no connection was made");
            JoinFailureKind::Connect(addr.parse().expect("it is an address"), how)
        };
        for (kind, remedy) in [
            (connect("10.0.0.1:7946", None), "allow TCP and UDP to 10.0.0.1 port 7946"),
            (connect("[fd00::1]:7", Some("connection refused")), "start the agent at fd00::1 port 7"),
            (connect("10.0.0.1:7", Some("network is unreachable")), "a route to 10.0.0.1"),
            (JoinFailureKind::Resolve, "correct the name"),
            (JoinFailureKind::Exchange, "its key"),
        ] {
            assert!(remedy_for_join(kind).contains(remedy), "{kind:?}");
        }
    }
}

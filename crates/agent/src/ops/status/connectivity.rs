//! Findings about the addresses of this agent, and about why it does not reach its cluster.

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
    let remedy = "end the program that has the port, or choose another address";
    found.extend(
        view.local
            .bind_errors
            .values()
            .map(|line| Problem::new(Severity::Critical, kind::PORT, line, remedy)),
    );
    if cx.settings.binds_private && cx.settings.advertised().ip().is_loopback() {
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
fn isolation(view: View<'_>, cx: &Cx<'_>) -> Option<(String, String)> {
    let cluster = view.features.cluster.report();
    if let Some(lost) = cluster.lost_address {
        return Some((
            format!("this host no longer has the address {lost}, at which others look for this agent"),
            "if it has another one for good, change 'bind' or 'advertise' if they name the old one, and restart the agent".to_owned(),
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
                "the cluster was joined at {joined}, but {name} is announced at {announced}, where nothing answers"
            ),
            format!(
                "set the address that others reach on each host behind NAT: -advertise={joined} on the one that was joined"
            ),
        ));
    }
    let stale = cx.stale?;
    Some(match cluster.join_failure.filter(|_| is_alone) {
        Some(JoinFailure { kind, message }) => (format!("{stale}: {message}"), remedy_for_join(*kind)),
        None => (stale.to_string(), ANY_CAUSE.to_owned()),
    })
}

const ANY_CAUSE: &str = "look at the network of this host, at what it is to join, and at its key and label, which must be those of the others";

fn remedy_for_join(kind: JoinFailureKind) -> String {
    let (addr, how) = match kind {
        JoinFailureKind::Resolve => {
            return "correct the name in retry_join, or in the name server".to_owned();
        }
        JoinFailureKind::Exchange => return ANY_CAUSE.to_owned(),
        JoinFailureKind::Connect(addr, how) => (addr, how),
    };
    let place = format!("{} port {}", addr.ip(), addr.port());
    match how {
        ConnectFailure::Refused => {
            format!("start the agent at {place}; if it runs, allow TCP and UDP to that port")
        }
        ConnectFailure::NoRoute => format!("give this host a route to {place}"),
        ConnectFailure::Other => format!("look whether that host runs, and allow TCP and UDP to {place}"),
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

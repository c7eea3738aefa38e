//! Problems with this agent's addresses, and the reasons why it cannot reach its cluster.

use crate::cx::Cx;
use crate::features::cluster::{JoinFailure, JoinFailureKind};
use crate::limits::FIRST_CONTACT;
use crate::view::View;
use villein_core::member::Status;
use villein_core::text::Text;
use villein_model::contact::{ConnectFailure, StaleReason, missing_members};
use villein_model::problem::{Code, Problem, Severity, listed};
use villein_model::remedy::{self, Remedy};

/// Most hosts that a remedy names in one command.
const NAMED_HOSTS: usize = 8;

pub(super) fn problems(view: View<'_>, cx: &Cx<'_>) -> Vec<Problem> {
    let mut found = Vec::from_iter(isolation(view, cx).map(|problem| soften_at_start(problem, cx)));
    for (address, error) in &view.local.bind_errors {
        found.push(Problem::new(Code::PortUnavailable, error, remedy::busy_port()).of(address));
    }

    if cx.settings.binds_private && cx.settings.advertised().ip().is_loopback() {
        let what =
            "this host has no private address, so the agent listens only on 127.0.0.1 until it gets one";
        found.push(Problem::new(Code::HostLoopbackOnly, what, Remedy::NONE));
    }
    found
}

/// Whether this host reaches so few members that its conclusions about the others may be false. In a pair, that is so as soon as
/// the other host has failed.
pub(crate) fn may_be_partitioned(cx: &Cx<'_>) -> bool {
    cx.stale.is_some_and(|reason| reason.is_fault() || reason == StaleReason::NotJoined)
        || cx.node.stats().failed >= cx.node.live_nodes()
}

/// A warning if most members have failed, because this host may be the partitioned one.
pub(crate) fn minority(cx: &Cx<'_>) -> Option<Problem> {
    let (alive, failed) = (cx.node.live_nodes(), cx.node.stats().failed);
    let what = format!("most members are marked as failed: {failed} failed, {alive} alive");
    let remedy = remedy::minority();
    (cx.stale.is_none() && failed > alive && cx.node.others_live())
        .then(|| Problem::new(Code::HostInMinority, &what, remedy))
}

/// Why this agent is without its cluster, as exactly as that is known.
fn isolation(view: View<'_>, cx: &Cx<'_>) -> Option<Problem> {
    let cluster = view.features.cluster.report();
    if let Some(lost) = cluster.lost_address {
        let what = format!("this host no longer has its advertised address {lost}");
        return Some(Problem::new(Code::HostAddressLost, &what, remedy::lost_address()));
    }

    let is_alone = !cx.node.others_live();
    if is_alone
        && let Some(joined) = cluster.unadvertised_seed
        && let Some(member) = cx.node.members().find(|member| member.status == Status::Failed)
    {
        let advertised = member.socket_addr();
        let what = format!(
            "joined the cluster at {joined}, but {} advertises {advertised}, which is unreachable",
            member.name
        );
        return Some(Problem::new(Code::HostIsolated, &what, remedy::seed_behind_nat(joined)));
    }

    let stale = cx.stale?;
    if is_alone && let Some(problem) = last_host(stale, cluster.join_failure, cx) {
        return Some(problem);
    }
    let problem = match cluster.join_failure {
        Some(JoinFailure { kind, message }) if is_alone => {
            Problem::new(Code::HostIsolated, &format!("{stale}: {message}"), remedy_for_join(kind))
        }
        _ => Problem::new(Code::HostIsolated, stale.text(), remedy_for_silence(stale, cx)),
    };

    // The first host of a new cluster is alone until the next one boots.
    let bootstrap = if stale == StaleReason::NotJoined { super::voters::bootstrap(view, cx) } else { None };
    Some(problem.depending_on(bootstrap))
}

/// An agent that has just restarted needs a moment to reach the members that it knows, more so if they restart too.
fn soften_at_start(problem: Problem, cx: &Cx<'_>) -> Problem {
    let age = cx.clock.unix_seconds.saturating_sub(cx.counters.started_at);
    let is_finding_members = u64::try_from(age).is_ok_and(|age| age <= FIRST_CONTACT.as_secs())
        && cx.stale.is_some_and(|reason| !reason.is_fault())
        && cx.node.members().nth(1).is_some();
    if problem.code == Code::HostIsolated && is_finding_members {
        problem.with_severity(Severity::Warning)
    } else {
        problem
    }
}

/// The problem of an agent that knows other members, none of which answers. Only an operator can tell that they are down.
fn last_host(stale: StaleReason, join: Option<&JoinFailure>, cx: &Cx<'_>) -> Option<Problem> {
    // A host that rejects the join is not down.
    if join.is_some_and(|join| matches!(join.kind, JoinFailureKind::Exchange(_))) {
        return None;
    }
    let address = missing_members(cx.node).next()?.socket_addr();
    let names: Vec<Text> = missing_members(cx.node).map(|member| member.name).collect();
    let arguments: Vec<String> = names.iter().take(NAMED_HOSTS).map(|name| remedy::argument(name)).collect();
    let hosts = arguments.join(" ");

    match stale {
        StaleReason::NotJoined => {
            let verb = if names.len() == 1 { "is" } else { "are" };
            let what = format!("{stale}: {} {verb} down or unreachable", listed(&names));
            let problem = Problem::new(Code::HostIsolated, &what, remedy::missing_members(address, hosts));
            Some(problem.because(join.map_or("", |join| &join.message)))
        }
        StaleReason::Partitioned => {
            Some(Problem::new(Code::HostIsolated, stale.text(), remedy::silent_members(hosts)))
        }
        _ => None,
    }
}

/// What to do while no failed join says more.
fn remedy_for_silence(reason: StaleReason, cx: &Cx<'_>) -> Remedy {
    use StaleReason::{
        AwaitingInstances, AwaitingMembers, CannotSend, Minority, NotJoined, Partitioned, Rejoining,
    };
    match reason {
        NotJoined => known_address(cx).map_or_else(remedy::no_seed, remedy::unanswered_join),
        Partitioned | Minority | CannotSend => remedy::partitioned(),
        AwaitingMembers | AwaitingInstances | Rejoining => remedy::rejoining(),
    }
}

/// Another member's address, or else a seed. All hosts may have the same seeds, and so their own address among them.
fn known_address(cx: &Cx<'_>) -> Option<String> {
    let member = cx.node.members().find(|member| *member.name != *cx.node.name());
    let own = cx.settings.advertised();
    let is_other = |seed: &&String| seed.parse() != Ok(own) && seed.parse() != Ok(own.ip());
    let seed = || cx.settings.retry_join.iter().find(is_other).map(|seed| remedy::argument(seed.as_bytes()));
    member.map(|member| member.socket_addr().to_string()).or_else(seed)
}

fn remedy_for_join(kind: &JoinFailureKind) -> Remedy {
    let (addr, how) = match *kind {
        JoinFailureKind::Resolve(ref seed) => {
            // A seed is `[NAME/]HOST[:PORT]`.
            let place = seed.rsplit(|byte| *byte == b'/').next().unwrap_or_default();
            let host = place.split(|byte| *byte == b':').next().unwrap_or_default();
            return remedy::unresolved_seed(remedy::argument(host));
        }
        JoinFailureKind::Exchange(addr) => return remedy::rejected_join(addr),
        JoinFailureKind::Connect(addr, how) => (addr, how),
    };
    let place = format!("{} port {}", addr.ip(), addr.port());
    match how {
        ConnectFailure::Refused => remedy::refusing_seed(place),
        ConnectFailure::NoRoute => remedy::unrouted_seed(place),
        ConnectFailure::Other => remedy::silent_seed(addr.ip(), place),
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
            (JoinFailureKind::Resolve("db/db.lan:7946".into()), "'getent hosts db.lan'"),
            (JoinFailureKind::Exchange(([10, 0, 0, 1], 7).into()), "'villein join 10.0.0.1:7'"),
        ] {
            assert!(remedy_for_join(&kind).to_string().contains(remedy), "{kind:?}");
        }
    }
}

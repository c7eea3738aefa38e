//! Turns the results of network tests into diagnoses, each with its remedy.
//!
//! A test knows for each direction whether small packets, large packets and connections arrive. Invariant: one cause makes
//! one diagnosis.

use super::fault::{Ends, Fault, Kind, Way};
use super::probe::Test;
use crate::cx::Cx;
use crate::limits::CLOCK_DIFFERENCE;
use crate::problems::cluster::absence;
use crate::problems::keyless::RUNS_WITHOUT_KEY;
use crate::view::View;
use std::net::SocketAddr;
use villein_core::exchange_error::ExchangeError;
use villein_core::member::{Absence, Member, PeerKind};
use villein_core::text::Text;
use villein_model::contact::ConnectFailure;
use villein_model::limits::PROBLEM_NAMES;
use villein_model::peer::{Examined, Got};
use villein_model::presence::Presence;
use villein_model::problem::{Acceptance, Code, Problem, Severity, kind, listed};
use villein_model::remedy::{self, Remedy, argument};
use villein_model::status_items::FindingLine;
use villein_rpc::response::Finding;

/// Something that was found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Diagnosis {
    /// As text, because a later release may have reported it.
    pub(super) code: String,
    pub(super) severity: Severity,
    /// Node that it is about.
    pub(super) about: Text,
    pub(super) what: String,
    pub(super) remedy: String,
    /// The fault between this host and that node, if it is one.
    pub(super) fault: Option<Fault>,
    pub(super) rank: Rank,
}

/// Orders the diagnoses of one severity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rank {
    Cause,
    Plain,
    Effect,
}

impl Diagnosis {
    pub(super) fn new(code: Code, about: &Text, what: &str, remedy: Remedy) -> Diagnosis {
        Diagnosis::verbatim(code, about, what, &String::from(remedy))
    }

    /// A diagnosis whose remedy is text already, such as one from another agent.
    pub(super) fn verbatim(code: Code, about: &Text, what: &str, remedy: &str) -> Diagnosis {
        Diagnosis {
            code: code.row().code.to_owned(),
            severity: code.row().severities[0],
            about: about.clone(),
            what: what.to_owned(),
            remedy: remedy.to_owned(),
            fault: None,
            rank: Rank::Plain,
        }
    }

    /// A problem from `status` that these hosts share.
    pub(super) fn of_status(hosts: &[Text], problem: &Problem) -> Diagnosis {
        let what = match &hosts[1..] {
            _ if problem.is_of_cluster() => {
                FindingLine { is_of_cluster: true, sentence: &problem.sentence() }.encode()
            }
            [] => problem.sentence(),
            others => format!("{} (also on {})", problem.sentence(), listed(others)),
        };
        let diagnosis = Diagnosis::verbatim(problem.code, &hosts[0], &what, &problem.remedy);
        Diagnosis { code: problem.code_text().to_owned(), severity: problem.severity, ..diagnosis }
    }

    /// Turns a warning of `doctor` itself into information, if one of the entries covers it. `status` has judged the others.
    pub(super) fn accept(&mut self, accepted: &[Acceptance], own: &[u8]) {
        let is_covered = |code: Code| {
            // A test compares two clocks, and either may be the wrong one.
            let covers =
                |entry: &Acceptance| entry.covers(code, "", &self.about) || entry.covers(code, "", own);
            (self.fault.is_some() || code.row().kind == kind::NONE) && accepted.iter().any(covers)
        };
        if self.severity == Severity::Warning && Code::parse(&self.code).is_some_and(is_covered) {
            self.severity = Severity::Info;
            self.what += " (accepted)";
        }
    }

    /// The same as an effect of another diagnosis, whose remedy is the only one that helps.
    pub(super) fn into_effect(self) -> Diagnosis {
        let what = format!("{} (an effect of a problem above)", self.what);
        Diagnosis { what, remedy: String::new(), rank: Rank::Effect, ..self }
    }

    /// Position among others: the worst first, causes before their effects, then by name.
    pub(super) fn order(&self) -> (Severity, Rank, &Text) {
        (self.severity, self.rank, &self.about)
    }

    /// The problem for the client.
    pub(super) fn into_record(self) -> Finding {
        Finding {
            weight: self.severity.word().into(),
            node: self.about,
            what: self.what.into(),
            remedy: self.remedy.into(),
            code: self.code.into(),
        }
    }
}

/// Facts about the hosts that the status has found.
#[derive(Debug, Default)]
pub(super) struct Hosts {
    /// Those whose own problems are known already.
    pub(super) reported: Vec<Text>,
    /// Those that have lately not kept up, and so may lose packets by themselves.
    pub(super) overloaded: Vec<Text>,
}

/// About a member that has said why it went, and still has time to come back.
pub(super) fn expected(member: &Member, cx: &Cx<'_>) -> Option<Diagnosis> {
    let absence = cx
        .node
        .absence(&member.name)
        .filter(|absence| matches!(absence, Absence::Restarting | Absence::Away))?;
    Some(Diagnosis::new(Code::HostOutOfService, &member.name, absence::describe(absence).1, Remedy::NONE))
}

/// About a member whose agent cannot be asked.
pub(super) fn untested(member: &Member, cx: &Cx<'_>) -> Diagnosis {
    if let Some(failure) = absence::failure(&member.name, cx) {
        return Diagnosis::new(
            Code::HostFailed,
            &member.name,
            &failure,
            remedy::failed_host(argument(&member.name)),
        );
    }
    // The snapshot does not say which agent a member runs.
    let what = if member.versions.kind() == PeerKind::Bare {
        "is a program without an agent, so MTU, TCP and one-way connectivity were not tested"
    } else if Presence::of_member(member, cx.node) == Presence::Running {
        "runs Serf or an unsupported release of Villein, so MTU, TCP and one-way connectivity were not tested"
    } else {
        "has not answered since this agent started, so it was not tested"
    };
    Diagnosis::new(Code::NetworkUntested, &member.name, what, Remedy::NONE)
}

/// Diagnoses of a test.
pub(super) fn of_test(test: &Test, hosts: &Hosts, view: View<'_>, cx: &Cx<'_>) -> Vec<Diagnosis> {
    if view.features.cluster.report().lost_address.is_some() {
        // That explains every fault, and is a problem of its own.
        return Vec::new();
    }
    let Some(answer) = &test.answer else {
        // A partitioned agent reaches nobody, and already reports that.
        return if cx.stale.is_some() { Vec::new() } else { vec![unanswered(test, view, cx)] };
    };
    let own = String::from_utf8_lossy(cx.node.name());
    let here = cx.settings.advertised();
    let ends = Ends { own: &own, here, other: &test.name.to_string(), there: Some(test.addr) };
    let mut found: Vec<Diagnosis> = faults(test, answer, here)
        .into_iter()
        .map(|fault| {
            let (what, remedy) = fault.describe(ends);
            let busy = hosts.overloaded.iter().find(|host| **host == test.name || ***host == *cx.node.name());
            let remedy = busy.map_or(remedy, remedy::overloaded_peer);
            let diagnosis = Diagnosis::new(fault.code(), &test.name, &what, remedy);
            Diagnosis { fault: Some(fault), ..diagnosis }
        })
        .collect();
    if test.clock_difference >= CLOCK_DIFFERENCE {
        let fault = Fault { way: Way::Both, kind: Kind::Clock(test.clock_difference) };
        let (what, remedy) = fault.describe(ends);
        let odd = Diagnosis::new(Code::ClockSkew, &test.name, &what, remedy);
        found.push(Diagnosis { fault: Some(fault), ..odd });
    }
    let own =
        answer.own.iter().map(|(what, remedy)| Diagnosis::verbatim(Code::Other, &test.name, what, remedy));
    found.extend(own.filter(|_| !hosts.reported.contains(&test.name)));
    found
}

/// Faults of the network between the two hosts.
fn faults(test: &Test, answer: &Examined, here: SocketAddr) -> Vec<Fault> {
    let got = &test.got;

    // A connection needs both directions, and more time where packets get lost in one of them.
    let loses = |got: &Got| got.small > 0 && got.last.saturating_sub(got.small) >= 2;
    let is_lossy = loses(&answer.got) || loses(got);
    let sure = |kind: &Kind| !(is_lossy && matches!(kind, Kind::Tcp(_)));
    let unconnected = test.unconnected.as_ref().map(ToString::to_string);
    let out = Kind::of(&answer.got, unconnected.as_deref()).filter(sure);
    let back = Kind::of(got, answer.unconnected.as_deref().filter(|_| !test.is_greeted)).filter(sure);
    let is_closed = |kind: &Option<Kind>| *kind == Some(Kind::Closed);
    // The other agent may see this one at another address than the one that is announced.
    let odd_address = answer.got.from.filter(|seen| {
        let ip = seen.ip().to_canonical();
        let is_elsewhere = ip != here.ip().to_canonical() && !ip.is_loopback();
        // Hosts send from any of their addresses and networks translate them, which does no harm while the announced one is
        // reached.
        let is_unreached = matches!(back, Some(Kind::Closed | Kind::Udp | Kind::Tcp(_)));
        is_elsewhere && is_unreached || is_closed(&back) && seen.port() != here.port()
    });
    let address = odd_address.map(|seen| Fault { way: Way::Back, kind: Kind::Address { seen } });
    let fault = |way, kind: Option<Kind>| kind.map(|kind| Fault { way, kind });
    let between = match (is_closed(&out), is_closed(&back)) {
        (true, true) => [fault(Way::Both, out), None],
        // Nothing can arrive at an address that is not the node's.
        (false, true) if address.is_some() => [None, None],
        // A connection needs both directions, so it fails in the other one as well.
        (true, false) => [fault(Way::Out, out), None],
        (false, true) => [fault(Way::Back, back), None],
        (false, false) => [fault(Way::Out, out), fault(Way::Back, back)],
    };
    between.into_iter().flatten().chain(address).collect()
}

fn unanswered(test: &Test, view: View<'_>, cx: &Cx<'_>) -> Diagnosis {
    let critical = |code, what: String, remedy| Diagnosis {
        severity: Severity::Critical,
        ..Diagnosis::new(code, &test.name, &what, remedy)
    };
    let why = test.unconnected.clone().unwrap_or_default();
    let connect = why.0.as_ref().and_then(ConnectFailure::of);
    let (addr, ip) = (test.addr, test.addr.ip());
    if let Some(seen) = view.journal.other_port(addr, cx.clock.now) {
        let what = format!("advertises {addr}, where no agent responds, but sends packets from {seen}");
        return critical(Code::NetworkWrongAddress, what, remedy::wrong_address(&test.name, seen));
    }
    if connect == Some(ConnectFailure::Refused) {
        let what = format!("no agent is listening on {addr}: connection refused");
        return critical(Code::AgentStopped, what, remedy::stopped_agent());
    }
    if connect == Some(ConnectFailure::NoRoute) {
        let family = if ip.is_ipv4() { "IPv4" } else { "IPv6" };
        let what = format!("advertises {addr}, but this host has no {family} address or route to reach it");
        return critical(Code::NetworkBlocked, what, remedy::no_route(ip));
    }
    // A peer reports a wrong key in Serf's words, and the protocol has no code for it.
    let has_other_key = matches!(&why.0, Some(ExchangeError::Remote(text) | ExchangeError::Malformed(text)) if text.contains("decrypt"));
    if has_other_key || cx.node.strangers().any(|host| host == ip.to_canonical()) {
        return critical(
            Code::KeyMismatch,
            "has no encryption key in common with this host".to_owned(),
            remedy::missed_rotation(argument(&test.name)),
        );
    }
    // The record alone may be minutes old, and the host may be down again.
    let has_answered = matches!(why.0, Some(ExchangeError::Malformed(_)));
    if has_answered && cx.node.keyless_peers().any(|host| host == ip.to_canonical()) {
        return critical(
            Code::HostFailed,
            RUNS_WITHOUT_KEY.to_owned(),
            remedy::reinstalled_host(argument(&test.name)),
        );
    }
    if let Some(failure) = absence::failure(&test.name, cx) {
        let what = format!("{failure}: unreachable at {addr} ({why})");
        let remedy = remedy::unreachable_host(ip, argument(&test.name));
        return critical(Code::HostFailed, what, remedy);
    }
    if why.0 == Some(ExchangeError::Closed) {
        let what = format!("closed the connection to {addr} without responding");
        return critical(Code::HostUnresponsive, what, remedy::other_key_or_label());
    }
    let what =
        format!("is listed as alive, but responds neither at {addr} ({why}) nor through other members");
    match view.features.cluster.report().unadvertised_seed {
        Some(joined) => critical(Code::HostUnresponsive, what, remedy::maybe_behind_nat(joined)),
        None => critical(Code::HostUnresponsive, what, remedy::silent_host()),
    }
}

/// Makes one problem about this host of those that it has with most of the `tested` others, because it is their cause.
pub(super) fn folded(findings: &[Diagnosis], tested: usize, own: &Text, here: SocketAddr) -> Vec<Diagnosis> {
    let mut left: Vec<Diagnosis> = Vec::new();
    for finding in findings {
        let Some(fault) = &finding.fault else {
            left.push(finding.clone());
            continue;
        };
        let is_like = |other: &&Diagnosis| other.fault.as_ref().is_some_and(|other| other.is_like(fault));
        let alike: Vec<&Diagnosis> = findings.iter().filter(is_like).collect();
        // The fault lies with those hosts if this one reaches the rest.
        let is_theirs = fault.way == Way::Out && alike.len() < tested;
        if alike.len() < 2 || 2 * alike.len() <= tested || is_theirs {
            left.push(finding.clone());
        } else if !left.iter().any(|known| known.about == *own && is_like(&known)) {
            let names: Vec<String> =
                alike.iter().take(PROBLEM_NAMES).map(|finding| finding.about.to_string()).collect();
            let others = alike.len() - names.len();
            let more = if others > 0 { format!(" and {others} more") } else { String::new() };
            let other = names.join(", ") + &more;
            let (what, remedy) =
                fault.describe(Ends { own: &own.to_string(), here, other: &other, there: None });
            let remedy = format!(
                "check {own} first, because it has this problem with {} hosts; {remedy}",
                alike.len()
            );
            let common = Diagnosis::verbatim(fault.code(), own, &what, &remedy);
            left.push(Diagnosis { fault: Some(fault.clone()), ..common });
        }
    }
    left
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fault_with_most_peers_is_attributed_to_this_host() {
        let here = SocketAddr::from(([10, 0, 0, 1], 7946));
        let find = |about: &str, way| Diagnosis {
            fault: Some(Fault { way, kind: Kind::Udp }),
            ..Diagnosis::new(Code::NetworkBlocked, &about.into(), "alone", Remedy::NONE)
        };
        let other = Diagnosis::new(Code::Other, &"b".into(), "other", Remedy::NONE);
        let (back, out) = (Way::Back, Way::Out);
        let findings = vec![find("b", back), find("b", out), other.clone(), find("c", back), find("d", back)];
        let told = |tested| -> Vec<(String, String)> {
            let folded = folded(&findings, tested, &"a".into(), here);
            folded.into_iter().map(|finding| (finding.about.to_string(), finding.what)).collect()
        };
        let common = "UDP from b, c, d to a is blocked, but TCP works";
        let expected = [("a", common), ("b", "alone"), ("b", "other")];
        assert_eq!(told(5), expected.map(|(about, what)| (about.to_owned(), what.to_owned())));
        assert_eq!(told(6).len(), findings.len(), "half of them is no common cause");
    }
}

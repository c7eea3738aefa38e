//! What this agent cannot judge, because the fault may be in its own network.
//!
//! Invariant: where the silence of other hosts proves nothing, this host gets the problem and they get none.

use super::reports::gathered::Gathered;
use crate::cx::Cx;
use crate::cx::fanout::NoAnswer;
use villein_core::exchange_error::ExchangeError;
use villein_core::text::Text;
use villein_model::presence::Presence;
use villein_model::problem::{Code, Placed, Problem, listed};
use villein_model::remedy;

#[derive(Debug)]
pub(super) struct Reach {
    /// All other hosts, if this agent has lost them one by one, so that nobody can confirm their failures. Its member list
    /// stays in use, or the last host of a site would keep sending traffic to the dead ones.
    lost: Option<Vec<Text>>,
    blocked_tcp: Option<BlockedTcp>,
}

/// Calls have timed out, although datagrams prove that the called hosts run.
#[derive(Debug)]
struct BlockedTcp {
    /// Sorted by name.
    hosts: Vec<Text>,
    /// Whether their votes would decide the quorum. Leases and the store's heartbeats need no TCP, so it may well hold.
    hides_quorum: bool,
}

impl Reach {
    /// `failures` has an entry for each host that is marked as failed.
    pub(super) fn new(survey: &Gathered, failures: &[Placed], cx: &Cx<'_>) -> Reach {
        Reach { lost: lost_hosts(failures, cx), blocked_tcp: blocked_tcp(survey, cx) }
    }

    pub(super) fn is_alone(&self) -> bool {
        self.lost.is_some()
    }

    pub(super) fn lacks_tcp_to(&self, host: &Text) -> bool {
        self.blocked_tcp.as_ref().is_some_and(|blocked| blocked.hosts.binary_search(host).is_ok())
    }

    /// Whether the survey shows the quorum, and with it the leaders of the duties.
    pub(super) fn sees_quorum(&self) -> bool {
        self.blocked_tcp.as_ref().is_none_or(|blocked| !blocked.hides_quorum)
    }

    /// Whether the silence of a voter is that voter's fault. An agent that is alone would not notice the return of one that had left.
    pub(super) fn sees_voter(&self, voter: &Text, cx: &Cx<'_>) -> bool {
        **voter == *cx.node.name() || !self.is_alone() && !self.lacks_tcp_to(voter)
    }

    /// The problems of this host, which stand for all that it cannot judge.
    pub(super) fn problems(&self) -> impl Iterator<Item = Problem> {
        let blocked = self.blocked_tcp.as_ref().map(BlockedTcp::problem);
        let alone = self.lost.as_ref().map(|hosts| {
            Problem::new(Code::HostAlone, "reaches no other member", remedy::minority())
                .because(&format!("either this host is partitioned, or {} failed", listed(hosts)))
        });
        blocked.into_iter().chain(alone)
    }
}

impl BlockedTcp {
    fn problem(&self) -> Problem {
        let what = if self.hides_quorum {
            "cannot check the quorum and the duties"
        } else {
            "cannot check the other hosts"
        };
        Problem::new(Code::HostTcpBlocked, what, remedy::lost_tcp())
            .because(&format!("UDP works, but TCP to {} gets no answer", listed(&self.hosts)))
    }
}

fn lost_hosts(failures: &[Placed], cx: &Cx<'_>) -> Option<Vec<Text>> {
    // In a pair, the failure of the other host is believed. A new host may know only one of many, but has their addresses.
    let seeds = cx.settings.retry_join.len().max(cx.settings.start_join.len());
    let is_pair = failures.len() == 1 && seeds <= 2;
    if cx.node.others_live() || failures.is_empty() || is_pair {
        return None;
    }

    let mut hosts: Vec<Text> = failures.iter().map(|(host, _)| host.clone()).collect();
    hosts.sort();
    Some(hosts)
}

fn blocked_tcp(survey: &Gathered, cx: &Cx<'_>) -> Option<BlockedTcp> {
    // A host is known to run if gossip works while every call fails, or if the store's leader hears its replica.
    let probe_interval = cx.settings.node.profile.probe_interval;
    let hears_datagrams = cx.node.last_heard().is_some_and(|at| survey.at.since(at) <= probe_interval);
    let reaches_none =
        hears_datagrams && survey.reports.len() > 1 && survey.reports.values().all(Result::is_err);
    let replicas = survey.voters.iter().filter(|voters| voters.is_observed).flat_map(|voters| &voters.voters);
    let working: Vec<&Text> =
        replicas.filter(|voter| voter.why.is_empty()).map(|voter| &voter.node).collect();

    let mut hosts = Vec::new();
    for (host, answer) in &survey.reports {
        let has_timed_out =
            matches!(answer, Err(NoAnswer::TimedOut | NoAnswer::Lost(ExchangeError::ConnectTimedOut)));
        if has_timed_out
            && Presence::of(host, cx.node).is_alive()
            && (reaches_none || working.contains(&host))
        {
            hosts.push(host.clone());
        }
    }

    let voters = &survey.summary.duties.voters;
    let votes = voters.iter().filter(|voter| voter.votes).count();
    let unknown = voters.iter().filter(|voter| hosts.binary_search(&voter.node).is_ok()).count();
    let quorum = voters.len() / 2 + 1;
    let hides_quorum = votes < quorum && quorum <= votes + unknown;

    // If other calls work and a quorum answers, the fault more likely lies with the silent hosts.
    if hosts.is_empty() || !(reaches_none || hides_quorum) {
        return None;
    }
    Some(BlockedTcp { hosts, hides_quorum })
}

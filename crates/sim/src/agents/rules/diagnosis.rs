//! The rules about `status` while something is broken. It is asked only then, on every host that can know.
//!
//! What is broken comes from the world alone: from its clients, its processes, its files and its network.

use std::collections::BTreeMap;

use super::{Oracle, Rule, Verdict, serves};
use crate::agents::plan::{name, time};
use crate::agents::planted::Fault;
use crate::agents::site::clients::decode;
use crate::agents::site::frontend::Answer;
use crate::agents::site::{SiteHost, SiteWorld};
use crate::network::{HostId, Transport};
use villein_core::time::{Duration, Instant};
use villein_rpc::Request;
use villein_rpc::request::StatusOf;
use villein_rpc::response::{Status, StatusFault, verdict};

/// Pause between two rounds of questions about one problem.
const REPEAT: Duration = Duration::from_secs(15);

/// Time for which an agent holds its files after a partition.
const REJOIN: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Problem {
    /// The client of keys on this host is not served.
    Unserved(HostId),
    NoLeader,
    /// The load balancer on this host lists a server that announces that it is out.
    Outdated(HostId),
    /// This host reaches none of the others, although several run.
    Isolated(HostId),
    /// This host checks the site, which does not serve it.
    SiteDown(HostId),
}

impl Problem {
    /// Time after which `status` must show it.
    fn bound(self) -> Duration {
        Duration::from_secs(match self {
            Problem::Unserved(_) => 25,
            Problem::Isolated(_) => 30,
            Problem::NoLeader | Problem::Outdated(_) | Problem::SiteDown(_) => 45,
        })
    }

    /// An agent in Serf's dialect can neither ask others nor be asked, and nobody asks a host that is believed to have left.
    fn is_known_to(self, host: &SiteHost, world: &SiteWorld<'_>) -> bool {
        match self {
            Problem::Isolated(id) | Problem::SiteDown(id) => host.id == id,
            Problem::Unserved(id) | Problem::Outdated(id) => {
                let other = &world.hosts[id.index()];
                let is_asked = !host.role.speaks_serf
                    && !other.role.speaks_serf
                    && !other.history.has_returned_unnoticed();
                host.id == id || is_asked && !world.env.truth.has_removed(host.id, id, world.now)
            }
            // Without a store, only the hosts with the duty have the list of voters.
            Problem::NoLeader => !host.role.speaks_serf && host.has_voters(world.env.plan),
        }
    }
}

#[derive(Default)]
pub(super) struct Diagnosis {
    /// Since when each has lasted, and when it is next asked about.
    problems: BTreeMap<Problem, (Instant, Instant)>,
    /// The open questions by their connections, each with the beginning of its problem.
    questions: BTreeMap<u64, (HostId, Problem, Instant)>,
}

impl Oracle {
    /// Asks the questions that are due, and checks the answers that have come.
    pub(super) fn diagnosis(&mut self, world: &mut SiteWorld<'_>) -> Verdict {
        let (now, before) = (world.now, std::mem::take(&mut self.diagnosis.problems));
        for problem in problems(world) {
            let (since, mut ask_at) = before.get(&problem).copied().unwrap_or((now, now + problem.bound()));
            if ask_at <= now {
                ask_at = now + REPEAT;
                let hosts = world.hosts.iter().filter(|host| problem.is_known_to(host, world));
                for id in
                    hosts.map(|host| host.id).filter(|id| world.working(*id).is_some()).collect::<Vec<_>>()
                {
                    let conn = world.send_plain(id, &Request::Status(StatusOf::default()));
                    self.diagnosis.questions.extend(conn.map(|conn| (conn, (id, problem, since))));
                }
            }
            self.diagnosis.problems.insert(problem, (since, ask_at));
        }
        let ended =
            self.diagnosis.questions.extract_if(.., |conn, _| !world.is_waiting(*conn)).collect::<Vec<_>>();
        for (conn, (host, problem, since)) in ended {
            let has_lasted = self.diagnosis.problems.get(&problem).is_some_and(|(began, _)| *began == since);
            if let Some(Ok(body)) = world.env.replies.remove(&conn).filter(|_| has_lasted) {
                self.check_answer(&planted(decode(&body), world), (host, problem, since), world)?;
            }
        }
        Ok(())
    }

    fn check_answer(
        &mut self,
        status: &Status,
        (host, problem, since): (HostId, Problem, Instant),
        world: &SiteWorld<'_>,
    ) -> Verdict {
        let context = || format!("{problem:?} since {}, but status on {} reports", time(since), name(host));
        self.require(Rule::BrokenIsNotGreen, status.verdict != verdict::WELL, || {
            format!("{}: {} {:?}", context(), status.headline, status.lists)
        })?;
        if problem != Problem::Isolated(host) {
            return Ok(());
        }

        // What has become of a host since then makes no difference, because this one cannot know it.
        let history = &world.hosts[host.index()].history;
        let is_blameless = |other: &&SiteHost| {
            other.id != host
                && !history.may_have_bad_news(other.id)
                && !world.env.truth.has_removed(host, other.id, world.now)
        };
        // Of two hosts, neither can tell which one has failed.
        if world.hosts.iter().filter(is_blameless).count() < 2 {
            return Ok(());
        }
        for other in world.hosts.iter().filter(is_blameless) {
            let blame = status.faults.iter().find(|fault| fault.hosts.contains(&name(other.id).into()));
            self.require(Rule::IsolatedBlamesNobody, blame.is_none(), || format!("{} {blame:?}", context()))?;
        }
        Ok(())
    }
}

fn planted(mut status: Status, world: &SiteWorld<'_>) -> Status {
    match world.env.plan.planted {
        Some(Fault::GreenStatus) => status.verdict = verdict::WELL.into(),
        Some(Fault::BlamingStatus) => {
            let hosts = world.hosts.iter().map(|host| name(host.id).into()).collect();
            status.faults.push(StatusFault { hosts, ..StatusFault::default() });
        }
        _ => {}
    }
    status
}

fn problems(world: &SiteWorld<'_>) -> Vec<Problem> {
    let working = || world.hosts.iter().filter(|host| world.working(host.id).is_some());
    let tags: BTreeMap<String, _> =
        working().map(|host| (name(host.id), host.agent.node().local_member().tags)).collect();
    let is_out = |server: &str, service| tags.get(server).is_some_and(|tags| !serves(tags, service));
    let reaches = |one, other| {
        let is_open = |transport| {
            world.network.is_open(world.now, one, other, transport)
                || world.network.is_open(world.now, other, one, transport)
        };
        is_open(Transport::Udp) || is_open(Transport::Tcp)
    };
    let mut all = Vec::new();
    for host in working() {
        // A client that is served after each attempt has a new time to wait.
        if world.env.uses_keys
            && host
                .key_client
                .waiting_since
                .is_some_and(|since| world.now.since(since) > Duration::from_secs(1))
        {
            all.push(Problem::Unserved(host.id));
        }
        // One that is back from an isolation needs a moment to catch up, which is no problem yet.
        let isolation = world.env.truth.last_isolation(host.id);
        let is_rejoining = isolation.is_some_and(|time| (time.end..time.end + REJOIN).contains(&world.now));
        // Another host may have the files of a load balancer from its image, and nothing that reads them.
        if host.role.is_proxy
            && !is_rejoining
            && host
                .loaded
                .iter()
                .any(|(service, servers)| servers.iter().any(|server| is_out(server, *service)))
        {
            all.push(Problem::Outdated(host.id));
        }
        if world.env.plan.has_frontend(host.id)
            && world.request_site(host.id, world.address_holder()) != Answer::Served
        {
            all.push(Problem::SiteDown(host.id));
        }
        // An operator who removes all members of a host makes it the last one, even if it has never met some others.
        let is_removed = |other: &SiteHost| world.env.truth.has_removed(host.id, other.id, world.now);
        let has_removals = world.hosts.iter().any(is_removed);
        let is_missed =
            |other: &SiteHost| !has_removals || !is_removed(other) && host.must_know(other, world.now);
        // It cannot know that a host has returned after a leave.
        let others = || {
            working().filter(|other| other.id != host.id && is_missed(other) && !host.may_believe_left(other))
        };
        if !world.network.is_calm(world.now)
            && others().count() > 1
            && !others().any(|other| reaches(host.id, other.id))
        {
            all.push(Problem::Isolated(host.id));
        }
    }
    all.extend(
        (world.env.plan.has_duty && !world.hosts.iter().any(|host| host.runs_duty()))
            .then_some(Problem::NoLeader),
    );
    all
}

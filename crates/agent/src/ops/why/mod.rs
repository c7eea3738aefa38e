//! `villein why`: who last heard from a member, who suspected it and why, and when it was marked as failed.
//!
//! The [`journal`](crate::records::journal) holds this agent's own evidence. A suspicion names its sender but not the grounds, so a few other agents
//! are queried too, starting with those that suspected the member. Any other name may be that of a site, whose history only the hosts
//! with its check have. So the name of a service or a duty goes to those that announce site checks too, and an unknown name to all agents.

mod drain;
mod duty;
mod service;
mod site;

pub(crate) use self::duty::traces as duty_traces;
pub use self::duty::{duty_problems, names_duty};
pub(crate) use self::service::may_concern_service;
pub use self::service::{needs_all_reports, reporting_hosts, service_problems};
pub use self::site::{site_failures, site_problems};

use crate::cx::Cx;
use crate::cx::effect::ReplyTo;
use crate::cx::fanout::Answers;
use crate::cx::ids::FanOutOwner;
use crate::cx::part::{Input, Part};
use crate::cx::request::{RequestId, Response};
use crate::limits::WHY_DAY;
use crate::problems::cluster::absence;
use crate::records::journal::{Outlier, Trace};
use crate::view::View;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use villein_core::command::Command;
use villein_core::io::StreamId;
use villein_core::member::{CallNews, Member, Status};
use villein_core::rng::Rng;
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};
use villein_model::marker::Marker;
use villein_model::moment::Moment;
use villein_model::peer::{Observation, PeerMessage, Recalled, trailer};
use villein_model::problem::listed;
use villein_model::remedy;
use villein_model::text::time::span;
use villein_rpc::Reply as Body;
use villein_rpc::response::{Account, Finding, Trace as TraceRecord};

/// Other agents that `why` asks about a member. They include those that suspected the member, which are few.
const WHY_ASKED: usize = 8;

/// Time within which agents hear of one and the same thing.
const WHY_SAME: Duration = Duration::from_secs(10);

/// `Status` of an account that is about a duty. Its `Failures` are unplanned moves.
pub const DUTY_STATUS: &str = "duty";

/// `1 unplanned move`
pub fn unplanned_moves(count: u64) -> String {
    format!("{count} unplanned move{}", if count == 1 { "" } else { "s" })
}

/// Chooses the agents that are asked.
#[derive(Debug)]
pub(crate) struct Why {
    rng: Rng,
    /// Requests that wait for other agents, by the number of their fan-out.
    pending: BTreeMap<u64, (RequestId, Question)>,
}

/// A request of a client.
#[derive(Debug)]
pub(crate) struct Question {
    node: Text,
    failures: usize,
    traces: Vec<Trace>,
}

impl Why {
    pub(crate) fn new(seed: [u8; 32]) -> Why {
        Why { rng: Rng::new(seed), pending: BTreeMap::new() }
    }

    /// Answers a client; without a name, it wants to know which members stand out.
    pub(crate) fn begin(&mut self, client: RequestId, node: &Text, view: View<'_>, cx: &mut Cx<'_>) {
        let terms = view.features.duties.report().terms();
        if node.is_empty() {
            let findings = [suspects(view, cx), duty::outliers(terms, cx)].concat();
            return cx.respond(client, Response::Body(Body::Findings(findings)));
        }
        let (question, others) = self.question(node, view, cx);
        let questions = others.into_iter().map(|other| (other, PeerMessage::Recall { node }));
        let questions = questions.chain(drain::question(node, cx));
        self.pending.insert(cx.fan_out(FanOutOwner::Why, questions), (client, question));
    }

    /// Answers the client whose fan-out has ended.
    fn on_answers(&mut self, number: u64, answers: &Answers, view: View<'_>, cx: &mut Cx<'_>) {
        let Some((client, question)) = self.pending.remove(&number) else { return };
        let terms = view.features.duties.report().terms();

        let mut account = duty::account(&question.node, terms, cx).unwrap_or_else(|| {
            let mut account = question.account(answers, view, cx);
            account.traces.extend(drain::traces(&account.node, answers, view, cx));
            // A duty may have the name of a member.
            account.traces.extend(duty::traces(&account.node, terms, cx));
            account.traces.sort_by_key(|trace| trace.at);
            account
        });
        site::complete(&mut account, answers, view, cx);
        cx.respond(client, Response::Body(reply(account, view, cx)));
    }

    /// The evidence of this agent about a member, and the others that are to be asked.
    pub(crate) fn question(&mut self, node: &Text, view: View<'_>, cx: &Cx<'_>) -> (Question, Vec<Member>) {
        let now = cx.clock.now;
        let traces = view.journal.recall(node, addr_of(node, cx), now);
        let mut others: Vec<Member> = cx
            .node
            .members()
            .filter(|member| member.status == Status::Alive && member.versions.is_agent())
            .filter(|member| member.name != *node && *member.name != *cx.node.name())
            .filter(|member| cx.node.absence(&member.name).is_none())
            .collect();
        self.rng.shuffle(&mut others);
        others.sort_by_cached_key(|member| !traces.iter().any(|trace| trace.by == member.name));
        if cx.node.member(node).is_some() {
            others.truncate(WHY_ASKED);
        } else if is_service_or_duty(node, cx) {
            let further = others.split_off(WHY_ASKED.min(others.len()));
            others.extend(further.into_iter().filter(|member| checks_sites(&member.name, cx)));
        }
        (Question { node: node.clone(), failures: view.journal.failures(node, now), traces }, others)
    }

    /// Answers another agent.
    fn on_call(call: StreamId, news: &CallNews, view: View<'_>, cx: &mut Cx<'_>) {
        let CallNews::Heard { body, .. } = news else { return };
        let Some(PeerMessage::Recall { node }) = PeerMessage::decode(body) else { return };
        let now = cx.clock.now;
        let traces = view.journal.recall(node, addr_of(node, cx), now).into_iter().map(|trace| {
            let ago_ms = u64::try_from(trace.at.age(now).as_millis()).unwrap_or(u64::MAX);
            (trace.by.into_bytes(), trace.what, ago_ms)
        });
        let failures = u32::try_from(view.journal.failures(node, now)).unwrap_or(u32::MAX);
        let answer = Recalled { failures, traces: traces.collect() };
        let site = site::recall(node, view, cx);
        let body = trailer::with_recalled_site(&PeerMessage::Recalled(answer), site.as_ref());
        cx.command(ReplyTo::Nobody, Command::Say { call, body });
    }
}

impl Part for Why {
    type Peers<'a> = View<'a>;

    #[inline(always)]
    fn handle(&mut self, input: Input<'_>, view: Self::Peers<'_>, cx: &mut Cx<'_>) {
        match input {
            Input::Call(call, news) => Self::on_call(call, news, view, cx),
            Input::Answers(number, answers) => self.on_answers(number, answers, view, cx),
            _ => {}
        }
    }
}

impl Question {
    /// Takes the answer of another agent.
    fn take(&mut self, answer: Recalled, now: Instant) {
        self.failures = self.failures.max(answer.failures as usize);
        let traces = answer.traces.into_iter().map(|(by, what, ago_ms)| Trace {
            at: Moment::before(now, Duration::from_millis(ago_ms)),
            by: by.into(),
            what,
        });
        self.traces.extend(traces);
    }

    /// Makes one story of the answers.
    pub(crate) fn account(mut self, answers: &Answers, view: View<'_>, cx: &Cx<'_>) -> Account {
        for body in answers.values().flatten() {
            if let Some(PeerMessage::Recalled(answer)) = PeerMessage::decode(body) {
                self.take(answer, cx.clock.now);
            }
        }
        let member = cx.node.member(&self.node);
        let record = |ago: Duration, by: Text, (kind, what): (&str, &str)| TraceRecord {
            at: cx.clock.unix_seconds.saturating_sub_unsigned(((ago.as_millis() + 500) / 1000) as u64),
            offset: cx.clock.offset_seconds,
            by,
            kind: kind.into(),
            what: what.into(),
        };
        let story = merged(self.traces);
        let is_told = story.iter().any(|trace| trace.what == Observation::CalledFailed);
        // Of earlier failures only the times are known.
        let first = story
            .iter()
            .filter(|trace| trace.what != Observation::Heard)
            .map(|trace| trace.at.age(cx.clock.now))
            .max();
        let earlier = view
            .journal
            .failure_times(&self.node, cx.clock.now)
            .filter(|ago| first.is_some_and(|first| *ago > first));
        let seen = |trace: Trace| {
            record(trace.at.age(cx.clock.now), trace.by, (trace.what.kind(), trace.what.describe()))
        };
        let mut traces: Vec<TraceRecord> = story.into_iter().map(seen).collect();
        traces.extend(earlier.map(|ago| {
            record(ago, self.node.clone(), ("failed-before", "was also marked as failed at this time"))
        }));
        let gone = cx.node.gone_for(&self.node).unwrap_or_default();
        let has_failed = member.as_ref().is_some_and(|member| member.status == Status::Failed);
        if let Some(absence) = cx.node.absence(&self.node) {
            traces.push(record(gone, self.node.clone(), absence::describe(absence)));
        } else if has_failed && !is_told {
            // No agent that saw it runs any more, or it is more than a day ago.
            traces.push(record(
                gone,
                cx.node.name().into(),
                (Observation::CalledFailed.kind(), Observation::CalledFailed.describe()),
            ));
        }
        traces.sort_by_key(|trace| trace.at);
        Account {
            status: member.map_or_default(|member| member.status.name().into()),
            failures: self.failures.max(usize::from(has_failed && gone < WHY_DAY)) as u64,
            traces,
            node: self.node,
            ..Account::default()
        }
    }
}

/// The reply about a name, with the floating addresses of a duty and the changes of a service that have this name.
fn reply(account: Account, view: View<'_>, cx: &Cx<'_>) -> Body {
    let addresses = view.features.duties.report().addresses(&account.node, cx.lists);
    let service_changes = service::changes(&account.node, view.history, cx.services, cx.clock);
    let is_service = !service_changes.is_empty() || cx.services.providers_of(&account.node).next().is_some();
    Body::Account(Account { addresses, is_service, service_changes, ..account })
}

/// False while the agent lacks the lists in which hosts announce their site checks.
fn is_service_or_duty(name: &[u8], cx: &Cx<'_>) -> bool {
    cx.knows_instances && (cx.services.providers_of(name).next().is_some() || cx.is_duty(name))
}

fn checks_sites(host: &[u8], cx: &Cx<'_>) -> bool {
    cx.lists.get(host).is_some_and(|list| Marker::SiteChecks.is_in(list))
}

/// Address that a member announces.
fn addr_of(node: &[u8], cx: &Cx<'_>) -> Option<SocketAddr> {
    let member = cx.node.member(node)?;
    Some(SocketAddr::new(member.addr.ip(), member.port))
}

/// Makes one story of what several agents saw and heard. All of them hear the same messages, at nearly the same time.
fn merged(mut traces: Vec<Trace>) -> Vec<Trace> {
    traces.sort_by(|one, other| (one.at, &one.by, one.what).cmp(&(other.at, &other.by, other.what)));
    let last_heard = traces.iter().rposition(|trace| trace.what == Observation::Heard);
    let mut story: Vec<Trace> = Vec::new();
    for (place, trace) in traces.iter().enumerate() {
        let is_near = |other: &Trace| trace.at.since(other.at).max(other.at.since(trace.at)) < WHY_SAME;
        let is_told = match trace.what {
            Observation::Heard => Some(place) != last_heard,
            // The suspecting node reports its own evidence.
            Observation::Accused => traces.iter().any(|other| {
                is_near(other) && other.by == trace.by && (other.what.is_found() && other.what.accuses())
            }),
            Observation::Told => {
                traces.iter().any(|other| is_near(other) && other.what.accuses() && other != trace)
            }
            _ => false,
        };
        // Several nodes may call a member failed at the same time.
        let is_one = |other: &Trace| other.by == trace.by || trace.what == Observation::CalledFailed;
        let is_known = |other: &Trace| is_near(other) && other.what == trace.what && is_one(other);
        if !is_told && !story.iter().any(is_known) {
            story.push(trace.clone());
        }
    }
    story
}

/// Members that suspect many live ones, and members that have failed or are suspected by many.
fn suspects(view: View<'_>, cx: &Cx<'_>) -> Vec<Finding> {
    // In a small cluster two are many.
    let many = cx.node.live_nodes().saturating_sub(1).clamp(2, 3);
    let mut outliers = view.journal.outliers(many, cx.clock.now);
    outliers.sort_by_key(|one| (one.accused.is_empty(), std::cmp::Reverse(one.failures)));
    let found = outliers.into_iter().map(|one| {
        let Outlier { node, accused, accusers, failures } = one;
        let (weight, what, remedy) = if accused.is_empty() {
            let failed = match failures {
                0 => "was never marked as failed".to_owned(),
                1 => "was marked as failed once".to_owned(),
                _ => format!("was marked as failed {failures} times"),
            };
            let last = view
                .journal
                .failure_times(&node, cx.clock.now)
                .last()
                .map(|ago| format!(", most recently {} ago", span(ago)));
            let by = if accusers.is_empty() {
                String::new()
            } else {
                format!(", suspected by {}", listed(&accusers))
            };
            (
                if failures > 0 { "bad" } else { "odd" },
                failed + &by + &last.unwrap_or_default(),
                remedy::failure_history(&node),
            )
        } else {
            let what = format!("suspected {}, which other members can reach", listed(&accused));
            ("bad", what, remedy::false_suspicions(&node))
        };
        Finding {
            weight: weight.into(),
            node,
            what: what.into(),
            remedy: String::from(remedy).into(),
            ..Finding::default()
        }
    });
    found.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn traces_of_several_agents_merge_into_one_timeline() {
        let trace =
            |at: u64, by: &str, what| Trace { at: Instant::from_nanos(at).into(), by: by.into(), what };
        let traces = vec![
            trace(5, "a", Observation::Heard),
            trace(9, "b", Observation::Heard),
            trace(20, "a", Observation::Silent),
            trace(21, "a", Observation::Accused),
            trace(22, "c", Observation::Accused),
            trace(23, "c", Observation::Accused),
            trace(30, "b", Observation::CalledFailed),
            trace(31, "a", Observation::CalledFailed),
            trace(32, "b", Observation::Told),
        ];
        let expected = [
            trace(9, "b", Observation::Heard),
            trace(20, "a", Observation::Silent),
            trace(22, "c", Observation::Accused),
            trace(30, "b", Observation::CalledFailed),
        ];
        assert_eq!(merged(traces), expected);
    }
}

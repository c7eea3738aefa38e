//! Whether the cluster is well: one list of findings for `status`, `doctor`, `GET /v1/status` and the page.
//!
//! Each agent knows what is wrong on its own host (`own`, `troubles`). When somebody looks, this agent asks all others for
//! their `report`, and adds what only others can see (`cluster`). `overview` and `member` put it into words.
//!
//! Invariants: everybody who asks is answered once. Others are asked at most once in [`STATUS_PAUSE`]; what this agent sees
//! itself is always of the moment.

mod cluster;
mod connectivity;
mod duties;
mod history;
mod json;
pub(crate) mod local;
mod member;
mod overview;
mod report;

pub(crate) use self::cluster::GONE_FOR_GOOD;
pub use self::json::json;
pub use crate::text::time::span;

use self::history::History;
use self::report::{Gathered, can_report, is_there};
use crate::cx::Cx;
use crate::cx::effect::{Effect, ReplyTo, RequestId};
use crate::cx::fanout::{Answers, FanOut, Topic};
use crate::features::duties::{Duties, Listing};
use crate::features::files::departed::may_return;
use crate::limits::STATUS_PAUSE;
use crate::model::peer::{HostReport, PeerMessage};
use crate::model::problem::Placed;
use crate::ops::doctor::Examination;
use crate::ops::why::{Question, Why};
use std::sync::Arc;
use villein_core::command::Command;
use villein_core::io::StreamId;
use villein_core::member::CallNews;
use villein_core::text::Text;
use villein_core::time::Instant;
use villein_rpc::request::StatusOf;
use villein_rpc::response::Status;

/// Somebody who looks.
#[derive(Debug)]
pub(crate) enum Viewer {
    Client(RequestId),
    /// An HTTP client, by its connection.
    Http(u64),
}

/// Work about the status.
#[derive(Debug)]
pub(crate) enum StatusErrand {
    /// Tell the state of the cluster.
    Cluster(Viewer),
    /// Tell the state of this member.
    Member(Viewer, Text),
    /// Tell since when members are gone, and ask nobody.
    Gone(Viewer),
    /// Find what is wrong, and then have the doctor test the network to these members.
    Doctor(Examination),
    /// Give the doctor the findings, and the names of the hosts whose own findings are among them.
    Examine(Examination, Vec<Placed>, Vec<Text>),
    /// Answer, or say why that is not possible.
    Tell(Viewer, Result<Arc<Status>, String>),
}

impl StatusErrand {
    /// The work that a request asks for.
    pub(crate) fn of(viewer: Viewer, request: StatusOf) -> StatusErrand {
        match request {
            StatusOf { gone: true, .. } => StatusErrand::Gone(viewer),
            StatusOf { node, .. } if node.is_empty() => StatusErrand::Cluster(viewer),
            StatusOf { node, .. } => StatusErrand::Member(viewer, node),
        }
    }
}

/// State of the cluster, as far as it was asked for.
#[derive(Debug, Default)]
pub(crate) struct StatusCollector {
    pub(crate) history: History,
    gathered: Option<Gathered>,
    /// Time of the last survey's beginning.
    asked: Option<Instant>,
    /// Those who wait for the survey that is under way, if there is one.
    waiting: Option<Vec<StatusErrand>>,
    /// The last overview, with the second and the state of the member table for which it was made.
    made: Option<((i64, u64, bool), Arc<Status>)>,
}

impl StatusCollector {
    /// Answers a wish for [`Cluster`](StatusErrand::Cluster) or [`Doctor`](StatusErrand::Doctor), when the others have.
    pub(crate) fn ask(&mut self, wish: StatusErrand, duties: &Duties, cx: &mut Cx<'_>) {
        if cx.stale.is_some() {
            return self.answer(wish, cx);
        }
        if let Some(waiting) = &mut self.waiting {
            return waiting.push(wish);
        }
        if self.asked.is_some_and(|asked| cx.clock.now.since(asked) < STATUS_PAUSE) {
            return self.answer(wish, cx);
        }
        (self.asked, self.waiting) = (Some(cx.clock.now), Some(vec![wish]));
        let (listing, mut asked) = duties.listing(cx);
        asked.retain(|(voter, _)| is_there(voter, cx) && !voter.versions.can_heed());
        let mut others: Vec<_> = cx.node.members().filter(|member| can_report(member, cx)).collect();
        // The voters come first, because a large cluster may not be through in time.
        others.sort_by_key(|member| !cx.config.lease_voters.contains(&member.name));
        asked.extend(others.into_iter().map(|member| (member, PeerMessage::Report { has_details: false })));
        FanOut::begin(Topic::Status(cx.clock.unix_seconds, listing), asked, cx);
    }

    /// Takes the reports of the others, who were asked at this time of day.
    pub(crate) fn on_surveyed(&mut self, began: i64, listing: Listing, answers: &Answers, cx: &mut Cx<'_>) {
        (self.gathered, self.made) = (Some(Gathered::new(began, listing, answers, cx)), None);
        for wish in self.waiting.take().unwrap_or_default() {
            self.answer(wish, cx);
        }
    }

    fn answer(&mut self, wish: StatusErrand, cx: &mut Cx<'_>) {
        let gathered = self.gathered.as_ref();
        let errand = match wish {
            StatusErrand::Cluster(viewer) => {
                let state = (cx.clock.unix_seconds, cx.node.changes(), cx.stale.is_some());
                self.made.take_if(|(made_for, _)| *made_for != state);
                let make = || {
                    (
                        state,
                        Arc::new(overview::of_cluster(
                            cluster::problems(gathered, cx),
                            gathered,
                            &self.history,
                            cx,
                        )),
                    )
                };
                StatusErrand::Tell(viewer, Ok(self.made.get_or_insert_with(make).1.clone()))
            }
            StatusErrand::Doctor(request) => {
                let reports = gathered
                    .filter(|_| cx.stale.is_none())
                    .into_iter()
                    .flat_map(|gathered| &gathered.reports);
                let reported =
                    reports.filter(|(_, report)| report.is_ok()).map(|(name, _)| name.clone()).collect();
                let mut findings = cluster::problems(gathered, cx);
                findings.extend(connectivity::minority(cx).map(|finding| (cx.node.name().into(), finding)));
                let out = cx
                    .node
                    .members()
                    .filter(|member| is_there(member, cx))
                    .filter_map(|member| overview::out_of_service(&member, gathered, cx));
                findings.extend(out.map(|item| (item.name, overview::takes_no_work(&item.text.to_string()))));
                StatusErrand::Examine(request, findings, reported)
            }
            other => other,
        };
        cx.emit(Effect::Status(errand));
    }

    /// Asks a member for its report, and others for what they have seen of it.
    pub(crate) fn ask_member(viewer: Viewer, name: &Text, why: &mut Why, cx: &mut Cx<'_>) {
        let Some(member) = cx.node.member(name) else {
            return cx.emit(Effect::Status(unknown(viewer, name)));
        };
        let (question, others) = why.question(name, cx);
        let mut asked: Vec<_> =
            others.into_iter().map(|other| (other, PeerMessage::Recall { node: name })).collect();
        asked.extend(can_report(&member, cx).then_some((member, PeerMessage::Report { has_details: true })));
        // An agent without its cluster would get no answers.
        asked.retain(|_| cx.stale.is_none());
        FanOut::begin(Topic::Member(viewer, question), asked, cx);
    }

    pub(crate) fn on_member_surveyed(
        &self,
        viewer: Viewer,
        question: Question,
        answers: &Answers,
        cx: &mut Cx<'_>,
    ) {
        let account = question.account(answers, cx);
        let Some(member) = cx.node.member(&account.node) else {
            return cx.emit(Effect::Status(unknown(viewer, &account.node)));
        };
        let own = (*member.name == *cx.node.name()).then(|| Ok(HostReport::new(true, cx)));
        let report = own.or_else(|| answers.get(&member.name).map(HostReport::read));
        let view = member::view(&member, report.as_ref(), account, &self.history, cx);
        cx.emit(Effect::Status(StatusErrand::Tell(viewer, Ok(Arc::new(view)))));
    }

    /// Tells another agent what is wrong on this host.
    pub(crate) fn on_call(call: StreamId, news: &CallNews, duties: &Duties, cx: &mut Cx<'_>) {
        let CallNews::Heard { body, .. } = news else { return };
        let Some(PeerMessage::Report { has_details }) = PeerMessage::decode(body) else { return };
        let report = HostReport { voter: duties.knowledge(cx), ..HostReport::new(has_details, cx) };
        cx.command(
            ReplyTo::Nobody,
            Command::Say { call, body: PeerMessage::Reported(Box::new(report)).encode() },
        );
    }

    /// The times at which members have failed or left, and a second list of those that have left but may return.
    pub(crate) fn gone(cx: &Cx<'_>) -> Arc<Status> {
        let gone = cx.node.members().filter_map(|member| {
            Some(overview::timed(cx.node.gone_for(&member.name)?, member.name, member.status.name(), cx))
        });
        let gone: Vec<_> = gone.collect();
        // Clients of 0.3.0 merge all lists, so the second one repeats entries of the first.
        let returning = gone.iter().filter(|item| may_return(&item.name, cx.node)).cloned().collect();
        Arc::new(overview::status("", "", Vec::new(), [("Gone", gone), ("Returning", returning)], cx))
    }
}

fn unknown(viewer: Viewer, name: &Text) -> StatusErrand {
    StatusErrand::Tell(
        viewer,
        Err(format!("this agent knows no member named {}", villein_core::gotext::quote(name))),
    )
}

//! Cluster health: one list of problems for `status`, `doctor`, `GET /v1/status` and the web UI.
//!
//! When a client asks, this agent collects the reports of all others, the outages from before it joined, and what the store
//! commits. [`crate::problems`] derives the problems from them, and [`overview`] and [`member`] make the text.
//!
//! Invariants: every request is answered once. All other agents are asked at most once in [`STATUS_PAUSE`], unless a duty's leader
//! changes; what this agent sees itself is always current. A question about some instances asks only their hosts ([`partial`]).

mod decoder;
pub(crate) mod jobs;
pub mod json;
mod lines;
mod member;
mod overview;
mod partial;
mod probes;
mod sites;

pub use self::json::{json, problems_json, severity_name};
pub use self::lines::count_problems;

use self::decoder::Decoder;
use self::partial::PartialRounds;
use crate::cx::Cx;
use crate::cx::effect::{Effect, ReplyTo};
use crate::cx::fanout::{Answers, NoAnswer};
use crate::cx::ids::FanOutOwner;
use crate::cx::part::{Input, Part};
use crate::cx::request::{RequestId, Response};
use crate::features::duties::Listing;
use crate::features::files::departed::may_return;
use crate::limits::STATUS_PAUSE;
use crate::ops::doctor::{Doctor, Examination};
use crate::ops::why::{Question, Why};
use crate::problems::causes::assessment::Assessment;
use crate::problems::cluster::outages::{self, ReportedOutages, Witnesses};
use crate::problems::host::{files, mounts};
use crate::problems::reports::gathered::{self, Gathered, JobRecords};
use crate::problems::reports::own::{self, can_report};
use crate::problems::{cluster, connectivity};
use crate::view::View;
use std::collections::BTreeMap;
use std::sync::Arc;
use villein_core::command::Command;
use villein_core::io::StreamId;
use villein_core::member::CallNews;
use villein_core::store::kv;
use villein_core::text::Text;
use villein_core::time::{Instant, earliest};
use villein_model::out_of_service;
use villein_model::peer::{ExamKind, HostReport, PeerMessage, trailer};
use villein_model::presence::Presence;
use villein_rpc::request::StatusOf;
use villein_rpc::response::{self, Status};
use villein_rpc::voters::Voters;

/// Collects the state of the cluster on demand.
#[derive(Debug, Default)]
pub(crate) struct StatusCollector {
    gathered: Option<Gathered>,
    /// Time at which the other agents were last asked, and the earliest one for the next round.
    asked: Instant,
    next_round: Instant,
    /// Revision of the duties' terms and the voters at that time, and the earliest time for a round once either has changed.
    terms: u64,
    voters: Vec<Text>,
    early_round: Instant,
    round: Option<Round>,
    partial: PartialRounds,
    /// The newest records of jobs that the store has sent.
    jobs: Option<Arc<JobRecords>>,
    /// Requests about single members, by the number of their fan-out.
    members: BTreeMap<u64, (RequestId, Question)>,
    /// Requests that wait for probes of backends, likewise.
    probing: BTreeMap<u64, RequestId>,
    /// The last overview, with the second and the version of the members and their floating addresses for which it was made.
    cached: Option<((i64, u64, bool), Arc<Status>)>,
}

/// A fan-out to all agents that is in progress.
#[derive(Debug)]
struct Round {
    stage: Stage,
    /// Clients that want the overview, or with an [`Examination`] the problems for `doctor`.
    waiting: Vec<Waiting>,
    /// Whether the store's leader has been asked, and has not answered yet; and its answer.
    awaits_store: bool,
    voters: Option<Box<Voters>>,
    /// Until when the records of jobs are awaited.
    awaits_jobs_until: Option<Instant>,
}

#[derive(Debug)]
enum Stage {
    /// All agents were asked for their reports, at this time of day.
    Reports(i64, Listing),
    /// Their answers are being decoded.
    Decoding(Box<Decoder>),
    /// Some were then asked for the outages that they know.
    Outages(Box<Gathered>, Witnesses),
    /// Only the store is still awaited.
    Store(Box<Gathered>),
}

#[derive(Debug)]
enum Waiting {
    /// With the backends to probe first.
    Status(RequestId, Vec<Text>),
    Doctor(Examination),
    Member(RequestId, Box<AboutMember>),
}

/// The answers about one member.
#[derive(Debug)]
struct AboutMember {
    account: response::Account,
    /// `None` if it was not asked.
    report: Option<Result<HostReport, NoAnswer>>,
}

impl StatusCollector {
    /// Serves `status`.
    pub(crate) fn on_status(
        &mut self,
        client: RequestId,
        request: &StatusOf,
        why: &mut Why,
        view: View<'_>,
        cx: &mut Cx<'_>,
    ) {
        if request.gone {
            let status = gone(cx);
            cx.respond(client, Response::Status(Arc::new(status)));
        } else if !request.node.is_empty() {
            self.ask_member(client, &request.node, why, view, cx);
        } else if !request.among.is_empty() && self.partial.has_room() && self.needs_answers(view, cx) {
            self.partial.begin(client, &request.among, view, cx);
        } else if let Some(waiting) = self.refresh(view, cx) {
            waiting.push(Waiting::Status(client, request.probe.clone()));
        } else {
            self.probe_and_respond(client, &request.probe, view, cx);
        }
    }

    /// A script may run `status` in the same second as a reload, and must see its result.
    pub(crate) fn forget_overview(&mut self) {
        self.cached = None;
    }

    /// Finds the problems that the hosts know of, if the client wants them, and then has `doctor` test the network.
    pub(crate) fn on_doctor(
        &mut self,
        request: Examination,
        doctor: &mut Doctor,
        view: View<'_>,
        cx: &mut Cx<'_>,
    ) {
        if request.kind == ExamKind::Reachability {
            return doctor.begin(&request, Vec::new(), Vec::new(), Vec::new(), cx);
        }
        match self.refresh(view, cx) {
            Some(waiting) => waiting.push(Waiting::Doctor(request)),
            None => self.examine(&request, doctor, view, cx),
        }
    }

    /// Begins a round that no client waits for, unless one is under way.
    pub(crate) fn survey(&mut self, view: View<'_>, cx: &mut Cx<'_>) {
        self.refresh(view, cx);
    }

    /// The earliest time for a new round.
    pub(crate) fn next_round(&self) -> Instant {
        self.next_round
    }

    pub(crate) fn is_collecting(&self) -> bool {
        self.round.is_some()
    }

    /// The hosts that run each release, by the answers of the last round.
    pub(crate) fn releases(&self, cx: &Cx<'_>) -> Vec<(&str, Vec<Text>)> {
        gathered::releases(self.gathered.as_ref(), cx)
    }

    /// The problems, with the answers of the last round.
    pub(crate) fn assessment<'a>(&'a self, view: View<'_>, cx: &'a Cx<'_>) -> Assessment<'a> {
        Assessment::new(self.gathered.as_ref(), view, cx)
    }

    /// Whether other agents can be asked, and the answers of the last round are outdated.
    fn needs_answers(&self, view: View<'_>, cx: &Cx<'_>) -> bool {
        // The last answers would name the former leader beside the news of its move, or say nothing of a new voter.
        let terms = view.features.duties.report().terms().revision();
        let is_unchanged = terms == self.terms && cx.voters.names() == self.voters;
        let due = if is_unchanged { self.next_round } else { self.early_round };
        cx.stale.is_none() && due <= cx.clock.now
    }

    /// Asks all other agents, unless that is pointless or was just done. Returns the queue for their answers, if any are due.
    fn refresh(&mut self, view: View<'_>, cx: &mut Cx<'_>) -> Option<&mut Vec<Waiting>> {
        if cx.stale.is_some() {
            return None;
        }
        if self.round.is_none() && self.needs_answers(view, cx) {
            // The reports answer the listing's own questions too.
            let (listing, _) = view.features.duties.report().listing(cx);
            let others = cx.node.members().filter(|member| can_report(member, cx));
            let asked: Vec<_> =
                others.map(|member| (member, PeerMessage::Report { has_details: false })).collect();
            cx.fan_out(FanOutOwner::Status, asked);
            self.asked = cx.clock.now;
            self.terms = view.features.duties.report().terms().revision();
            self.voters = cx.voters.names().to_vec();

            let awaits_store = cx.voters.managed().is_some();
            if awaits_store {
                cx.emit(Effect::InspectStore);
            }
            let stage = Stage::Reports(cx.clock.unix_seconds, listing);
            let awaits_jobs_until = jobs::read_for_round(cx);
            self.round =
                Some(Round { stage, waiting: Vec::new(), awaits_store, voters: None, awaits_jobs_until });
        }
        self.round.as_mut().map(|round| &mut round.waiting)
    }

    /// Takes the answers of a fan-out: about one member, about backends, of a partial round, or else of the one round of all hosts.
    fn on_answers(
        &mut self,
        number: u64,
        answers: &Answers,
        doctor: &mut Doctor,
        view: View<'_>,
        cx: &mut Cx<'_>,
    ) {
        if let Some((client, question)) = self.members.remove(&number) {
            return self.on_member_answers(client, question, answers, view, cx);
        }
        if let Some(client) = self.probing.remove(&number) {
            let overview = Arc::unwrap_or_clone(self.overview(view, cx));
            let status = Status { unreachable: probes::failures(answers), ..overview };
            return cx.respond(client, Response::Status(Arc::new(status)));
        }
        if self.partial.on_answers(number, answers, cx) {
            return;
        }
        let Some(round) = self.round.take() else { return };
        let stage = match round.stage {
            Stage::Reports(began, listing) => {
                Stage::Decoding(Decoder::new(began, listing, answers, cx).into()).decode(view, cx)
            }
            Stage::Outages(mut gathered, witnesses) => {
                // Otherwise a witness that falls silent now would hide its outages without a trace.
                let silent = answers.iter().filter_map(|(name, answer)| Some((name, answer.as_ref().err()?)));
                gathered.reports.extend(silent.map(|(name, why)| (name.clone(), Err(why.clone()))));
                gathered.outages = ReportedOutages::merge(&witnesses, answers, view, cx);
                Stage::Store(gathered)
            }
            stage @ (Stage::Decoding(_) | Stage::Store(_)) => stage,
        };
        self.round = Some(Round { stage, ..round });
        self.finish(doctor, view, cx);
    }

    /// Takes the answer of the store's leader.
    pub(crate) fn on_store(
        &mut self,
        voters: Option<Box<Voters>>,
        doctor: &mut Doctor,
        view: View<'_>,
        cx: &mut Cx<'_>,
    ) {
        if let Some(round) = &mut self.round {
            round.awaits_store = false;
            round.voters = voters;
        }
        self.finish(doctor, view, cx);
    }

    /// Takes the records of jobs.
    pub(crate) fn on_jobs(
        &mut self,
        asked: i64,
        outcome: &kv::Outcome,
        doctor: &mut Doctor,
        view: View<'_>,
        cx: &mut Cx<'_>,
    ) {
        if let Ok(found) = outcome {
            self.jobs = Some(Arc::new(JobRecords { asked, by_name: jobs::current_records(found) }));
        }
        if let Some(round) = &mut self.round {
            round.awaits_jobs_until = None;
        }
        self.partial.on_jobs();
        self.finish(doctor, view, cx);
    }

    /// Ends the round if it has all its answers.
    fn finish(&mut self, doctor: &mut Doctor, view: View<'_>, cx: &mut Cx<'_>) {
        let is_over = |round: &mut Round| {
            matches!(round.stage, Stage::Store(_)) && !round.awaits_store && round.awaits_jobs_until.is_none()
        };
        let Some(Round { stage: Stage::Store(gathered), waiting, voters, .. }) = self.round.take_if(is_over)
        else {
            return;
        };
        let gathered = Gathered { voters, jobs: self.jobs.clone(), ..*gathered };
        self.early_round = self.asked + cx.clock.now.since(self.asked) * 2;
        self.next_round = self.early_round.max(self.asked + STATUS_PAUSE);
        self.gathered = Some(gathered);
        self.cached = None;

        for waiting in waiting {
            match waiting {
                Waiting::Status(client, backends) => self.probe_and_respond(client, &backends, view, cx),
                Waiting::Doctor(request) => self.examine(&request, doctor, view, cx),
                Waiting::Member(client, about) => self.respond_about_member(client, *about, view, cx),
            }
        }
    }

    fn probe_and_respond(&mut self, client: RequestId, backends: &[Text], view: View<'_>, cx: &mut Cx<'_>) {
        if let Some(number) = probes::ask(backends, self.gathered.as_ref(), view, cx) {
            self.probing.insert(number, client);
        } else {
            let status = self.overview(view, cx);
            cx.respond(client, Response::Status(status));
        }
    }

    fn overview(&mut self, view: View<'_>, cx: &Cx<'_>) -> Arc<Status> {
        let gathered = self.gathered.as_ref();
        let version = cx.node.changes() + view.features.duties.report().address_changes();
        let key = (cx.clock.unix_seconds, version, cx.stale.is_some());
        self.cached.take_if(|(cached_for, _)| *cached_for != key);
        let (_, status) = self.cached.get_or_insert_with(|| {
            let assessed = cluster::assess(gathered, view, cx);
            (key, Arc::new(overview::of_cluster(assessed, gathered, view, cx)))
        });
        status.clone()
    }

    fn examine(&self, request: &Examination, doctor: &mut Doctor, view: View<'_>, cx: &mut Cx<'_>) {
        let gathered = self.gathered.as_ref();
        let reports =
            gathered.filter(|_| cx.stale.is_none()).into_iter().flat_map(|gathered| &gathered.reports);
        let reported = reports.filter(|(_, report)| report.is_ok()).map(|(name, _)| name.clone()).collect();
        let (mut problems, _) = cluster::assess(gathered, view, cx);
        if let Some(mut problem) = connectivity::minority(cx) {
            problem.accept(&cx.settings.dynamic.accepted_warnings, cx.node.name());
            problems.push((cx.node.name().into(), problem));
        }
        for member in out_of_service::members(cx.node).filter(|member| {
            matches!(Presence::of_member(member, cx.node), Presence::Running | Presence::Unconfirmed)
        }) {
            problems.extend(
                overview::out_of_service_note(&member, gathered, view, cx).map(|note| (member.name, note)),
            );
        }
        let mut notes = mounts::notes(view.features.files.report(), cx.settings.dynamic.docker.is_some());
        notes.extend(files::notes(view, cx));
        problems.extend(notes.into_iter().map(|note| (cx.node.name().into(), note)));
        doctor.begin(request, problems, reported, cluster::accepted(gathered, cx), cx);
    }

    /// Asks a member for its report, and others for what they have seen of it.
    fn ask_member(&mut self, client: RequestId, name: &Text, why: &mut Why, view: View<'_>, cx: &mut Cx<'_>) {
        let Some(member) = cx.node.member(name) else { return cx.respond(client, unknown(name)) };
        let (question, others) = why.question(name, view, cx);
        let mut asked: Vec<_> =
            others.into_iter().map(|other| (other, PeerMessage::Recall { node: name })).collect();
        asked.extend(can_report(&member, cx).then_some((member, PeerMessage::Report { has_details: true })));
        // An agent without its cluster would get no answers.
        asked.retain(|_| cx.stale.is_none());
        self.members.insert(cx.fan_out(FanOutOwner::Status, asked), (client, question));

        if may_serve_sites(name, view) {
            self.survey(view, cx);
        }
    }

    fn on_member_answers(
        &mut self,
        client: RequestId,
        question: Question,
        answers: &Answers,
        view: View<'_>,
        cx: &mut Cx<'_>,
    ) {
        let account = question.account(answers, view, cx);
        let name = &account.node;
        let own = (**name == *cx.node.name()).then(|| Ok(own::report(true, view, cx)));
        let report = own.or_else(|| answers.get(name).map(own::read));

        let about = AboutMember { account, report };
        match &mut self.round {
            Some(round) if may_serve_sites(&about.account.node, view) => {
                round.waiting.push(Waiting::Member(client, Box::new(about)));
            }
            _ => self.respond_about_member(client, about, view, cx),
        }
    }

    fn respond_about_member(&self, client: RequestId, about: AboutMember, view: View<'_>, cx: &mut Cx<'_>) {
        let AboutMember { account, report } = about;
        let Some(member) = cx.node.member(&account.node) else {
            return cx.respond(client, unknown(&account.node));
        };
        let status = member::describe(&member, report.as_ref(), account, self.gathered.as_ref(), view, cx);
        cx.respond(client, Response::Status(Arc::new(status)));
    }

    /// Sends another agent the report of this host, or the outages that it knows.
    fn on_call(call: StreamId, news: &CallNews, view: View<'_>, cx: &mut Cx<'_>) {
        let CallNews::Heard { body, .. } = news else { return };
        match PeerMessage::decode(body) {
            Some(PeerMessage::Report { has_details }) => {
                let duties = view.features.duties.report();
                let report = HostReport { voter: duties.as_voter(cx), ..own::report(has_details, view, cx) };
                let body = report.encode(outages::digest(view, cx), &duties.elections(cx));
                cx.command(ReplyTo::Nobody, Command::Say { call, body });
            }
            Some(PeerMessage::ListOutages) => {
                let lists = PeerMessage::Outages(outages::own(view, cx));
                let body = trailer::with_departure_memory(&lists, &view.departures.memory(cx));
                cx.command(ReplyTo::Nobody, Command::Say { call, body });
            }
            _ => {}
        }
    }

    /// Decodes the next reports of the round, and ends it after the last.
    fn continue_round(&mut self, doctor: &mut Doctor, view: View<'_>, cx: &mut Cx<'_>) {
        let Some(mut round) = self.round.take() else { return };
        round.awaits_jobs_until.take_if(|until| *until <= cx.clock.now);
        let stage = round.stage.decode(view, cx);
        self.round = Some(Round { stage, ..round });
        self.finish(doctor, view, cx);
    }
}

impl Part for StatusCollector {
    type Peers<'a> = (&'a mut Doctor, View<'a>);

    #[inline(always)]
    fn handle(&mut self, input: Input<'_>, (doctor, view): Self::Peers<'_>, cx: &mut Cx<'_>) {
        match input {
            Input::Reload => self.forget_overview(),
            Input::Tick if self.deadline().is_some_and(|due| due <= cx.clock.now) => {
                self.partial.advance(self.jobs.as_ref(), view, cx);
                self.continue_round(doctor, view, cx);
            }
            Input::Call(call, news) => Self::on_call(call, news, view, cx),
            Input::Answers(number, answers) => self.on_answers(number, answers, doctor, view, cx),
            _ => {}
        }
    }

    #[inline]
    fn deadline(&self) -> Option<Instant> {
        let of_round = match &self.round {
            Some(Round { stage: Stage::Decoding(_), .. }) => Some(Instant::ORIGIN),
            Some(round) => round.awaits_jobs_until,
            None => None,
        };
        earliest([of_round, self.partial.deadline()])
    }
}

impl Stage {
    /// Decodes a slice of the reports. After the last one, it asks the witnesses of outages, if there are any.
    fn decode(self, view: View<'_>, cx: &mut Cx<'_>) -> Stage {
        let Stage::Decoding(mut decoder) = self else { return self };
        if !decoder.advance(cx) {
            return Stage::Decoding(decoder);
        }

        let witnesses = Witnesses::among(&decoder.digests, outages::digest(view, cx));
        if witnesses.all.is_empty() {
            return Stage::Store(decoder.gathered.into());
        }

        let members: Vec<_> = witnesses.all.iter().filter_map(|name| cx.node.member(name)).collect();
        cx.fan_out(FanOutOwner::Status, members.into_iter().map(|member| (member, PeerMessage::ListOutages)));
        Stage::Outages(decoder.gathered.into(), witnesses)
    }
}

/// The times at which members have failed or left.
fn gone(cx: &Cx<'_>) -> Status {
    let gone = cx.node.members().filter_map(|member| {
        Some(overview::timed(cx.node.gone_for(&member.name)?, member.name, member.status.name(), cx))
    });
    let gone: Vec<_> = gone.collect();
    // Clients of 0.3.0 merge all lists, so the second one repeats entries of the first.
    let returning = gone.iter().filter(|item| may_return(&item.name, cx.node)).cloned().collect();
    overview::status("", "", Vec::new(), [("Gone", gone), ("Returning", returning)], cx)
}

/// Only the reports of other hosts show whether a site fails on a host of its duty.
fn may_serve_sites(host: &Text, view: View<'_>) -> bool {
    let duties = view.features.duties.report();
    duties.offered().any(|duty| duties.is_offered_by(duty, host))
}

fn unknown(name: &Text) -> Response {
    Response::Done(Err(format!("no member is named {}", villein_core::gotext::quote(name))))
}

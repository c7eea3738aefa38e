//! `villein doctor`: two agents test the network between them, in both directions. The problems of the hosts themselves come
//! from [`status`](crate::ops::status).
//!
//! The agent that gets the request starts a [`probe`] with each member. Both ends send small and large packets and connect to
//! each other. They exchange the results in a call; if none gets through, a third member relays it. [`fault`] describes what
//! is broken, with a remedy, and [`problems`] combines the results. The agent also tests a member by itself when there are
//! signs of a network fault ([`watch`]), and logs the result.
//!
//! Invariant: each request is answered once, when all of its tests are over.

mod fault;
mod key_age;
mod probe;
mod problems;
mod settings;
mod watch;

use self::fault::Fault;
use self::probe::{Test, Visit};
use self::problems::{Diagnosis, Hosts, Rank};
use self::watch::Watch;
use crate::cx::Cx;
use crate::cx::effect::{DoctorCall, ReplyTo};
use crate::cx::part::{Input, Part};
use crate::cx::request::{RequestId, Response};
use crate::view::View;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use villein_core::command::{Command, Reply};
use villein_core::io::StreamId;
use villein_core::member::{CallNews, Member, Status};
use villein_core::note::Note;
use villein_core::rng::Rng;
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};
use villein_model::peer::{ExamKind, Examine, Got, PeerMessage, trailer};
use villein_model::presence::Presence;
use villein_model::problem::{Acceptance, Causes, Code, Placed, folded, kind};
use villein_model::remedy;
use villein_rpc::Reply as RpcReply;

/// Tests of the network that run at once, own ones and those of others.
const EXAMS: usize = 256;

/// Members that one 'doctor' tests. A fault of the network is seen with a few of them.
const EXAM_MEMBERS: usize = 64;

/// Fast tests that a link of 4 Mbit/s carries at once. More of them may cause the very loss that they look for.
const FAST_EXAMS: usize = 4;

/// Time for which packets of a test are remembered whose question has not come.
const EXAM_MEMORY: Duration = Duration::from_secs(10);

/// Tests that this agent does, for its own clients and for other agents.
#[derive(Debug)]
pub(crate) struct Doctor {
    pub(crate) settings: settings::Settings,
    pub(crate) key_age: key_age::KeyAge,
    rng: Rng,
    /// Requests of clients whose tests are not over.
    rounds: BTreeMap<u64, Round>,
    /// Own tests, by their number.
    tests: BTreeMap<u64, Test>,
    /// Tests of other agents, by their number.
    visits: BTreeMap<u64, Visit>,
    /// Packets of other agents' tests that have arrived, by the number of the test. They may come before the question.
    got: BTreeMap<u64, (Instant, Got)>,
    /// Questions that are passed on: the call to the node that is asked, and the call of the node that asks.
    passed: BTreeMap<StreamId, StreamId>,
    watch: Watch,
}

/// A client's `doctor` request.
#[derive(Debug)]
pub(crate) struct Examination {
    pub(crate) client: RequestId,
    /// Members to test; empty for all.
    pub(crate) names: Vec<Text>,
    pub(crate) kind: ExamKind,
    /// Whether the client has the right to change, and so may see commands of the configuration.
    pub(crate) may_change: bool,
}

/// Receiver of problems.
#[derive(Debug)]
enum Requester {
    /// A client, with the warnings that are accepted.
    Client(RequestId, Vec<Acceptance>),
    /// The log, about the member with this name.
    Log(Text),
}

/// Tests for one asker.
#[derive(Debug)]
struct Round {
    asker: Requester,
    findings: Vec<Diagnosis>,
    hosts: Hosts,
    /// Number of its tests.
    tests: usize,
    /// Tests that are not over.
    left: usize,
}

impl Doctor {
    pub(crate) fn new(seed: [u8; 32]) -> Doctor {
        Doctor {
            settings: settings::Settings::default(),
            key_age: key_age::KeyAge::default(),
            rng: Rng::new(seed),
            rounds: BTreeMap::new(),
            tests: BTreeMap::new(),
            visits: BTreeMap::new(),
            got: BTreeMap::new(),
            passed: BTreeMap::new(),
            watch: Watch::default(),
        }
    }

    /// Begins to test the network to these members; without a name, to all or to a random part of them. `known` are the
    /// problems of the status, in which the hosts `reported` have had their say.
    pub(crate) fn begin(
        &mut self,
        Examination { client, names, kind, may_change }: &Examination,
        known: Vec<Placed>,
        reported: Vec<Text>,
        accepted: Vec<Acceptance>,
        cx: &mut Cx<'_>,
    ) {
        let own = cx.node.name().to_vec();
        self.key_age.look(cx);
        let mut findings = self.settings.diagnoses(*may_change, cx);
        let mut members: Vec<Member> = cx.node.members().filter(|member| *member.name != *own).collect();
        let all = members.len();
        members.retain(|member| names.is_empty() || names.contains(&member.name));
        findings.extend(members.iter().filter_map(|member| problems::expected(member, cx)));
        let is_expected =
            |name: &Text| matches!(Presence::of(name, cx.node), Presence::Restarting | Presence::Away);
        members.retain(|member| {
            matches!(member.status, Status::Alive | Status::Failed) && !is_expected(&member.name)
        });
        for name in names.iter().filter(|name| ***name != *own && !is_expected(name)) {
            if !members.iter().any(|member| member.name == *name) {
                let what = "no live or failed member has this name";
                findings.push(Diagnosis::new(Code::HostUnknown, name, what, remedy::unknown_member()));
            }
        }
        if self.tests.len() + members.len().min(EXAM_MEMBERS) > EXAMS {
            let what = "too many network tests are already running";
            findings.push(Diagnosis::new(
                Code::NetworkUntested,
                &own[..].into(),
                what,
                remedy::too_many_tests(),
            ));
            members.clear();
        }
        self.rng.shuffle(&mut members);
        members.sort_by_key(|member| member.status != Status::Failed);
        if members.len() > EXAM_MEMBERS {
            let remedy = remedy::untested_members(remedy::argument(&members[EXAM_MEMBERS].name));
            members.truncate(EXAM_MEMBERS);
            let what = format!("{EXAM_MEMBERS} of {all} other members were tested");
            findings.push(Diagnosis::new(Code::NetworkUntested, &own[..].into(), &what, remedy));
        }
        let overloaded = add_known(known, names, &members, &mut findings, &own);
        let round = self.rng.u64();
        let mut left = 0;
        for member in members {
            if !member.versions.is_agent() {
                findings.push(problems::untested(&member, cx));
                continue;
            }
            self.begin_test(round, &member, *kind, cx);
            left += 1;
        }
        self.rounds.insert(
            round,
            Round {
                asker: Requester::Client(*client, accepted),
                findings,
                hosts: Hosts { reported, overloaded },
                tests: left,
                left,
            },
        );
        self.answer(round, cx);
    }

    fn begin_test(&mut self, round: u64, member: &Member, kind: ExamKind, cx: &mut Cx<'_>) {
        let number = self.rng.u64();
        self.tests.insert(number, Test::begin(round, number, member, kind, cx));
    }

    /// Tests a member for the log.
    fn test_for_log(&mut self, member: &Member, cx: &mut Cx<'_>) {
        if self.tests.len() >= EXAMS {
            return;
        }
        let round = self.rng.u64();
        self.begin_test(round, member, ExamKind::Slow, cx);
        let asker = Requester::Log(member.name.clone());
        self.rounds
            .insert(round, Round { asker, findings: Vec::new(), hosts: Hosts::default(), tests: 1, left: 1 });
    }

    /// Answers the asker if all of its tests are over.
    fn answer(&mut self, round: u64, cx: &mut Cx<'_>) {
        if self.rounds.get(&round).is_none_or(|round| round.left > 0) {
            return;
        }
        let Some(Round { asker, mut findings, tests, .. }) = self.rounds.remove(&round) else { return };
        match asker {
            Requester::Client(client, accepted) => {
                findings.extend(self.key_age.diagnosis(cx));
                findings.sort_by(|one, other| one.order().cmp(&other.order()));
                let mut findings =
                    problems::folded(&findings, tests, &cx.node.name().into(), cx.settings.advertised());
                for finding in &mut findings {
                    finding.accept(&accepted, cx.node.name());
                }
                findings.sort_by(|one, other| one.order().cmp(&other.order()));
                let found = findings.into_iter().map(Diagnosis::into_record).collect();
                cx.respond(client, Response::Body(RpcReply::Findings(found)));
            }
            Requester::Log(name) => {
                if self.watch.on_tested(&name, &findings, cx)
                    && let Some(member) = cx.node.member(&name)
                {
                    self.test_for_log(&member, cx);
                }
            }
        }
    }

    /// Looks at a note of the node for signs of a fault.
    pub(crate) fn on_note(&mut self, note: &Note, cx: &mut Cx<'_>) {
        if let Some(member) = self.watch.on_note(note, cx) {
            self.test_for_log(&member, cx);
        }
    }

    /// Records that a connection to another agent is begun.
    pub(crate) fn on_dial(&mut self, id: StreamId, to: SocketAddr, now: Instant) {
        self.watch.on_dial(id, to, now);
    }

    /// Records that a connection is made, has failed or is given up.
    pub(crate) fn on_dialed(&mut self, id: StreamId) {
        self.watch.on_dialed(id);
    }

    /// Takes a packet of a test. If no connection can be made, it holds the question or the answer.
    pub(crate) fn on_datagram(&mut self, from: SocketAddr, body: &[u8], cx: &mut Cx<'_>) {
        let Some((number, padding)) = body.split_first_chunk() else { return };
        let number = u64::from_be_bytes(*number);
        match PeerMessage::decode(padding) {
            Some(PeerMessage::Examine(question)) => return self.visit(None, &question, ExamKind::Slow, cx),
            Some(PeerMessage::Examined(answer)) => {
                if let Some(test) = self.tests.get_mut(&number) {
                    test.on_answer(answer, cx);
                }
                return;
            }
            _ => {}
        }

        let got = self.arrivals(number, cx.clock.now);
        if let [place] = padding {
            got.small = got.small.saturating_add(1);
            got.last = got.last.max(*place);
        } else {
            got.large = got.large.saturating_add(1);
        }
        got.from = Some(from);
    }

    /// The packets of a test that have arrived so far.
    fn arrivals(&mut self, number: u64, now: Instant) -> &mut Got {
        if let Some(test) = self.tests.get_mut(&number) {
            return &mut test.got;
        }
        self.got.retain(|_, (at, _)| now.since(*at) < EXAM_MEMORY);

        // Tests are short, so the oldest is probably over. Dropping the packets of a new one would look like a firewall.
        if self.got.len() >= EXAMS && !self.got.contains_key(&number) {
            let (&oldest, _) = self.got.iter().min_by_key(|(_, (at, _))| *at).expect("the table is full");
            self.got.remove(&oldest);
        }
        let (_, got) = self.got.entry(number).or_insert_with(|| (now, Got::default()));
        got
    }

    /// Handles the reply to a call that was begun.
    pub(crate) fn on_calling(&mut self, purpose: DoctorCall, reply: &Reply) {
        let Reply::Calling { call } = *reply else { return };
        match purpose {
            DoctorCall::Test(number) => {
                if let Some(test) = self.tests.get_mut(&number) {
                    test.calls.push(call);
                }
            }
            DoctorCall::Greeting(number) => {
                if let Some(visit) = self.visits.get_mut(&number) {
                    visit.greeting = Some(call);
                }
            }
            DoctorCall::PassOn(asking) => {
                // Each test asks two members for help. If they began tests of their own, one firewall would have all hosts test.
                self.watch.on_dialed(call);
                self.passed.insert(call, asking);
            }
        }
    }

    /// Handles what happens in a call.
    fn on_call(&mut self, call: StreamId, news: &CallNews, cx: &mut Cx<'_>) {
        if let Some(&asking) = self.passed.get(&call) {
            if let CallNews::Heard { body, .. } = news {
                cx.command(ReplyTo::Nobody, Command::Say { call: asking, body: body.clone() });
                cx.hang_up(call);
            } else {
                cx.hang_up(asking);
            }
            self.passed.remove(&call);
            return;
        }
        if let Some(test) = self.tests.values_mut().find(|test| test.calls.contains(&call)) {
            return test.on_call(call, news, cx);
        }
        if let Some(visit) = self.visits.values_mut().find(|visit| visit.greeting == Some(call)) {
            return visit.on_greeting(news);
        }
        let CallNews::Heard { body, .. } = news else {
            if let Some(visit) = self.visits.values_mut().find(|visit| visit.call == Some(call)) {
                visit.on_call_ended();
            }
            return;
        };
        match PeerMessage::decode(body) {
            Some(PeerMessage::Examine(question)) => {
                self.visit(Some(call), &question, trailer::exam_kind(body), cx);
            }
            Some(PeerMessage::PassOn { node, question }) => pass_on(call, node, question, cx),
            Some(PeerMessage::Greet(number)) => {
                if let Some(test) = self.tests.get_mut(&number) {
                    test.is_greeted = true;
                }
                cx.hang_up(call);
            }
            _ => {}
        }
    }

    /// Begins with what another agent asks for. Without a call, the answer is a datagram.
    fn visit(&mut self, call: Option<StreamId>, question: &Examine<'_>, kind: ExamKind, cx: &mut Cx<'_>) {
        // If the answer is late, the question comes again by other ways. It must still take the direct one, which shows that TCP works.
        if self.visits.get(&question.test).is_some_and(|visit| call.is_none() || visit.call.is_some()) {
            call.inspect(|call| cx.hang_up(*call));
            return;
        }
        let asker = cx.node.member(question.from);
        match asker.filter(|_| question.node == cx.node.name() && self.visits.len() < EXAMS) {
            Some(asker) => {
                drop(self.visits.insert(question.test, Visit::begin(call, question.test, &asker, kind, cx)));
            }
            None => {
                if let Some(call) = call {
                    cx.hang_up(call);
                }
            }
        }
    }

    #[inline]
    pub(crate) fn on_tick(&mut self, view: View<'_>, cx: &mut Cx<'_>) {
        self.settings.on_tick(cx);
        self.key_age.on_tick(cx);
        if !self.is_idle() {
            self.advance(view, cx);
        }
    }

    fn is_idle(&self) -> bool {
        self.tests.is_empty() && self.visits.is_empty() && self.watch.is_idle()
    }

    fn advance(&mut self, view: View<'_>, cx: &mut Cx<'_>) {
        let got = |number: &u64| self.got.get(number).map_or_default(|(_, got)| got.clone());
        self.visits.retain(|number, visit| !visit.on_tick(&got(number), view, cx));

        let ended: Vec<(u64, Test)> =
            self.tests.extract_if(.., |_, test| test.on_tick(&mut self.rng, cx)).collect();
        for (_, test) in ended {
            self.conclude(&test, view, cx);
        }

        if let Some(member) = self.watch.on_tick(cx) {
            self.test_for_log(&member, cx);
        }
    }

    /// Adds the findings of a test that is over to its round. A fault that the round itself may have caused must show in a
    /// slow test too.
    fn conclude(&mut self, test: &Test, view: View<'_>, cx: &mut Cx<'_>) {
        let Some(round) = self.rounds.get_mut(&test.round) else { return };
        let findings = problems::of_test(test, &round.hosts, view, cx);

        let may_have_filled_link = test.kind == ExamKind::Fast && round.tests > FAST_EXAMS;
        let has_fault =
            findings.iter().filter_map(|finding| finding.fault.as_ref()).any(Fault::is_of_network);
        if may_have_filled_link
            && has_fault
            && let Some(member) = cx.node.member(&test.name)
        {
            return self.begin_test(test.round, &member, ExamKind::Slow, cx);
        }

        round.findings.extend(findings);
        round.left -= 1;
        self.answer(test.round, cx);
    }
}

impl Part for Doctor {
    type Peers<'a> = ();

    #[inline(always)]
    fn handle(&mut self, input: Input<'_>, (): Self::Peers<'_>, cx: &mut Cx<'_>) {
        match input {
            Input::Call(call, news) => self.on_call(call, news, cx),
            Input::File(id, result) => self.key_age.on_file(id, result, cx),
            _ => {}
        }
    }

    #[inline]
    fn deadline(&self) -> Option<Instant> {
        if self.is_idle() {
            return None;
        }
        let tests = self.tests.values().map(Test::deadline);
        tests.chain(self.visits.values().map(Visit::deadline)).chain(self.watch.deadline()).min()
    }
}

/// Passes a question on to another member.
fn pass_on(asking: StreamId, node: &[u8], question: Examine<'_>, cx: &mut Cx<'_>) {
    let member = cx.node.member(node).filter(|member| member.versions.is_agent());
    match member {
        Some(member) => {
            let to = SocketAddr::new(member.addr.ip(), member.port);
            let call = Command::Call { to, body: PeerMessage::Examine(question).encode() };
            cx.command(ReplyTo::Doctor(DoctorCall::PassOn(asking)), call);
        }
        None => cx.hang_up(asking),
    }
}

/// Adds the problems of the status about these names and this host, unless a test of `members` finds out more. Returns the hosts
/// that are overloaded.
fn add_known(
    mut known: Vec<Placed>,
    names: &[Text],
    members: &[Member],
    findings: &mut Vec<Diagnosis>,
    own: &[u8],
) -> Vec<Text> {
    let is_tested = |(host, finding): &Placed| {
        let is_seen = [kind::FAILED, kind::SILENT].contains(&finding.kind())
            && members.iter().any(|member| member.name == *host);
        is_seen || finding.code == Code::ClockSkew
    };
    known.retain(|(host, _)| names.is_empty() || names.contains(host) || **host == *own);
    let (tested, known): (Vec<Placed>, Vec<Placed>) = known.into_iter().partition(is_tested);
    let overloaded = known.iter().filter(|(_, finding)| finding.kind() == kind::OVERLOAD);
    let overloaded = overloaded.map(|(host, _)| host.clone()).collect();

    // What the tests have found has its own diagnosis, but is still the cause of other problems.
    let (known, tested) = (folded(known), folded(tested));
    let all = known.iter().chain(&tested).map(|(hosts, problem)| (&hosts[..], problem));
    let causes = Causes::new(all).roots();
    for (at, (hosts, problem)) in known.iter().enumerate() {
        let diagnosis = Diagnosis::of_status(hosts, problem);
        findings.push(match causes[at] {
            Some(_) => diagnosis.into_effect(),
            None if causes.contains(&Some(at)) => Diagnosis { rank: Rank::Cause, ..diagnosis },
            None => diagnosis,
        });
    }
    overloaded
}

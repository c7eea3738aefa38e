//! Surveys: one question to several agents, each in a call of its own, and all answers together.
//!
//! The part that asks chooses the members and reads the answers. Invariant: a survey ends once, after [`SURVEY_TIME`] at the
//! latest, and has no call open then.

use crate::cx::Cx;
use crate::cx::effect::{Effect, ReplyTo, RequestId};
use crate::features::duties::Listing;
use crate::limits::{SURVEY_CALLS, SURVEY_TIME, SURVEYS};
use crate::model::peer::PeerMessage;
use crate::ops::status::Viewer;
use crate::ops::why::Question;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use villein_core::command::{Command, Reply};
use villein_core::io::StreamId;
use villein_core::member::{CallNews, Member};
use villein_core::text::Text;
use villein_core::time::Instant;

/// Purpose of a survey, with what its part needs to make a result of the answers.
#[derive(Debug)]
pub(crate) enum Topic {
    Why(RequestId, Question),
    Duties(RequestId, Listing),
    /// The reports of all hosts, which were asked at this time of day.
    Status(i64, Listing),
    Member(Viewer, Question),
}

/// Answer of each member by its name, or why there is none.
pub(crate) type Answers = BTreeMap<Text, Result<Box<[u8]>, String>>;

/// One survey.
#[derive(Debug)]
pub(crate) struct FanOut {
    pub(crate) topic: Topic,
    pub(crate) answers: Answers,
    until: Instant,
    /// Members that are not called yet, the next one last.
    waiting: Vec<(Text, Command)>,
    calls: BTreeMap<StreamId, Text>,
    /// Calls that were begun and have not ended, also those that have no number yet.
    open: usize,
}

impl FanOut {
    /// Begins to ask each of these members its question, in their order.
    pub(crate) fn begin<'a>(
        topic: Topic,
        asked: impl IntoIterator<Item = (Member, PeerMessage<'a>)>,
        cx: &mut Cx<'_>,
    ) {
        let call = |(member, question): (Member, PeerMessage<'_>)| {
            let to = SocketAddr::new(member.addr.ip(), member.port);
            (member.name, Command::Call { to, body: question.encode() })
        };
        let mut waiting: Vec<(Text, Command)> = asked.into_iter().map(call).collect();
        waiting.reverse();
        let (answers, until) = (Answers::new(), cx.clock.now + SURVEY_TIME);
        cx.emit(Effect::Survey(Box::new(FanOut {
            topic,
            answers,
            until,
            waiting,
            calls: BTreeMap::new(),
            open: 0,
        })));
    }
}

/// Surveys that are under way, the oldest first.
#[derive(Debug, Default)]
pub(crate) struct FanOuts {
    next: u64,
    all: BTreeMap<u64, FanOut>,
}

impl FanOuts {
    pub(crate) fn add(&mut self, survey: FanOut, cx: &mut Cx<'_>) {
        self.all.insert(self.next, survey);
        self.next += 1;
        if let Some((_, oldest)) = (self.all.len() > SURVEYS).then(|| self.all.pop_first()).flatten() {
            end(oldest, cx);
        }
        self.on_tick(cx);
    }

    /// Handles the reply to a call that was begun.
    pub(crate) fn on_calling(&mut self, number: u64, name: Text, reply: &Reply, cx: &mut Cx<'_>) {
        match (self.all.get_mut(&number), reply) {
            (Some(survey), Reply::Calling { call }) => drop(survey.calls.insert(*call, name)),
            (Some(survey), _) => {
                survey.open -= 1;
                survey.answers.insert(name, Err("this agent has too many calls open".to_owned()));
                self.on_tick(cx);
            }
            (None, Reply::Calling { call }) => cx.command(ReplyTo::Nobody, Command::HangUp(*call)),
            (None, _) => {}
        }
    }

    pub(crate) fn on_call(&mut self, call: StreamId, news: &CallNews, cx: &mut Cx<'_>) {
        let asked = self.all.values_mut().find_map(|survey| Some((survey.calls.remove(&call)?, survey)));
        let Some((name, survey)) = asked else { return };
        let answer = match news {
            CallNews::Heard { body, .. } => {
                cx.command(ReplyTo::Nobody, Command::HangUp(call));
                Ok(body.clone())
            }
            CallNews::Lost(why) => Err(format!("{NO_ANSWER}: {why}")),
        };
        survey.answers.insert(name, answer);
        survey.open -= 1;
        self.on_tick(cx);
    }

    /// Begins the calls for which there is room, and ends the surveys that are complete or late.
    pub(crate) fn on_tick(&mut self, cx: &mut Cx<'_>) {
        let now = cx.clock.now;
        let is_over =
            |_: &u64, survey: &mut FanOut| survey.until <= now || survey.open + survey.waiting.len() == 0;
        for (_, survey) in self.all.extract_if(.., is_over) {
            end(survey, cx);
        }
        for (number, survey) in &mut self.all {
            while survey.open < SURVEY_CALLS
                && let Some((name, call)) = survey.waiting.pop()
            {
                survey.open += 1;
                cx.command(ReplyTo::FanOut(*number, name), call);
            }
        }
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.all.values().next().map(|oldest| oldest.until)
    }
}

/// Reason why a member that was called has no answer.
pub(crate) const NO_ANSWER: &str = "it does not answer";

/// Ends a survey. Members that were never called have no entry among the answers.
fn end(mut survey: FanOut, cx: &mut Cx<'_>) {
    for (call, name) in std::mem::take(&mut survey.calls) {
        cx.command(ReplyTo::Nobody, Command::HangUp(call));
        survey.answers.insert(name, Err(NO_ANSWER.to_owned()));
    }
    cx.emit(Effect::Surveyed(Box::new(survey)));
}

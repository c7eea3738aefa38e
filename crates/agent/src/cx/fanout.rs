//! Fan-outs: a question to several agents, each in a call of its own, with all answers delivered together.
//!
//! The owner chooses the members, keeps its own state under the number of the fan-out, and decodes the answers.
//! Invariant: a fan-out ends once, after [`FAN_OUT_TIME`] at the latest, and has no call open then.

use super::Cx;
use super::effect::{Effect, ReplyTo};
use super::ids::FanOutOwner;
use crate::limits::{FAN_OUT_CALLS, FAN_OUT_TIME, FAN_OUTS};
use crate::model::peer::PeerMessage;
use std::collections::BTreeMap;
use std::fmt;
use villein_core::command::{Command, Reply};
use villein_core::exchange_error::ExchangeError;
use villein_core::io::StreamId;
use villein_core::member::{CallNews, Member};
use villein_core::text::Text;
use villein_core::time::Instant;

/// The answer of each member by its name. Members that were never called have no entry.
pub(crate) type Answers = BTreeMap<Text, Result<Box<[u8]>, NoAnswer>>;

/// Why a member has not answered.
#[derive(Clone, Debug)]
pub(crate) enum NoAnswer {
    /// This agent had no room for the call.
    Busy,
    /// The fan-out ended first.
    TimedOut,
    /// The call has failed.
    Lost(ExchangeError),
    /// The answer is not one that this release understands.
    Unknown,
}

impl fmt::Display for NoAnswer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            NoAnswer::Busy => f.write_str("this agent has too many open connections"),
            NoAnswer::TimedOut => f.write_str("no response"),
            NoAnswer::Lost(why) => write!(f, "no response: {why}"),
            NoAnswer::Unknown => f.write_str("its response is not understood by this release"),
        }
    }
}

/// One fan-out.
#[derive(Debug)]
pub(crate) struct FanOut {
    pub(crate) owner: FanOutOwner,
    pub(crate) number: u64,
    pub(crate) answers: Answers,
    until: Instant,
    /// Members that have not been called yet, the next one last.
    waiting: Vec<(Text, Command)>,
    calls: BTreeMap<StreamId, Text>,
    /// Calls in progress, including those that have no stream yet.
    open: usize,
}

impl Cx<'_> {
    /// Asks each of these members its question, in their order. Returns the number with which the answers come back.
    pub(crate) fn fan_out<'a>(
        &mut self,
        owner: FanOutOwner,
        questions: impl IntoIterator<Item = (Member, PeerMessage<'a>)>,
    ) -> u64 {
        let call = |(member, question): (Member, PeerMessage<'_>)| {
            let call = Command::Call { to: member.socket_addr(), body: question.encode() };
            (member.name, call)
        };
        let mut waiting: Vec<(Text, Command)> = questions.into_iter().map(call).collect();
        waiting.reverse();
        let number = self.ids.new_fan_out();
        self.emit(Effect::FanOut(Box::new(FanOut {
            owner,
            number,
            answers: Answers::new(),
            until: self.clock.now + FAN_OUT_TIME,
            waiting,
            calls: BTreeMap::new(),
            open: 0,
        })));
        number
    }
}

/// Fan-outs in progress by their numbers, so the oldest comes first.
#[derive(Debug, Default)]
pub(crate) struct FanOuts(BTreeMap<u64, FanOut>);

impl FanOuts {
    pub(crate) fn add(&mut self, fan_out: FanOut, cx: &mut Cx<'_>) {
        self.0.insert(fan_out.number, fan_out);
        if let Some((_, oldest)) = (self.0.len() > FAN_OUTS).then(|| self.0.pop_first()).flatten() {
            end(oldest, cx);
        }
        self.advance(cx);
    }

    /// Handles the node's reply to the command that opens a call.
    pub(crate) fn on_calling(&mut self, number: u64, name: Text, reply: &Reply, cx: &mut Cx<'_>) {
        match (self.0.get_mut(&number), reply) {
            (Some(fan_out), Reply::Calling { call }) => drop(fan_out.calls.insert(*call, name)),
            (Some(fan_out), _) => {
                fan_out.open -= 1;
                fan_out.answers.insert(name, Err(NoAnswer::Busy));
                self.advance(cx);
            }
            (None, Reply::Calling { call }) => cx.hang_up(*call),
            (None, _) => {}
        }
    }

    pub(crate) fn on_call(&mut self, call: StreamId, news: &CallNews, cx: &mut Cx<'_>) {
        let owner = self.0.values_mut().find_map(|fan_out| Some((fan_out.calls.remove(&call)?, fan_out)));
        let Some((name, fan_out)) = owner else { return };
        let answer = match news {
            CallNews::Heard { body, .. } => {
                cx.hang_up(call);
                Ok(body.clone())
            }
            CallNews::Lost(why) => Err(NoAnswer::Lost(why.clone())),
        };
        fan_out.answers.insert(name, answer);
        fan_out.open -= 1;
        self.advance(cx);
    }

    /// Ends the fan-outs that are complete or late, and opens the calls for which there is room.
    pub(crate) fn advance(&mut self, cx: &mut Cx<'_>) {
        if self.0.is_empty() {
            return;
        }
        let now = cx.clock.now;
        let is_over =
            |_: &u64, fan_out: &mut FanOut| fan_out.until <= now || fan_out.open + fan_out.waiting.len() == 0;
        for (_, fan_out) in self.0.extract_if(.., is_over) {
            end(fan_out, cx);
        }
        for (number, fan_out) in &mut self.0 {
            while fan_out.open < FAN_OUT_CALLS
                && let Some((name, call)) = fan_out.waiting.pop()
            {
                fan_out.open += 1;
                cx.command(ReplyTo::FanOut(*number, name), call);
            }
        }
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.0.values().next().map(|oldest| oldest.until)
    }
}

fn end(mut fan_out: FanOut, cx: &mut Cx<'_>) {
    for (call, name) in std::mem::take(&mut fan_out.calls) {
        cx.hang_up(call);
        fan_out.answers.insert(name, Err(NoAnswer::TimedOut));
    }
    cx.emit(Effect::FanOutEnded(Box::new(fan_out)));
}

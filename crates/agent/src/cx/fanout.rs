//! Fan-outs: a question to several agents, each in a call of its own, with all answers delivered together.
//!
//! The owner chooses the members, keeps its own state under the number of the fan-out, and decodes the answers.
//! Invariants: each member has [`FAN_OUT_TIME`] from its own call, or more if it is distant. A fan-out ends once, with an entry
//! for every member, and has no call open then.

use super::Cx;
use super::effect::{Effect, ReplyTo};
use super::ids::FanOutOwner;
use crate::limits::FAN_OUT_CALLS;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::net::SocketAddr;
use villein_core::command::{Command, Reply};
use villein_core::exchange_error::ExchangeError;
use villein_core::io::StreamId;
use villein_core::member::{CallNews, Member};
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};
use villein_model::peer::PeerMessage;

/// Time that a nearby member has to answer in a fan-out. A call to a host that is gone would take longer to fail.
const FAN_OUT_TIME: Duration = Duration::from_secs(2);

/// Round trips that a distant member has for its answer, beside half of [`FAN_OUT_TIME`]. A call needs three, and a long
/// answer one more.
const FAN_OUT_ROUND_TRIPS: u32 = 4;

/// Pause of a fan-out for whose calls the node has no room. After [`FAN_OUT_TIME`] of that, the remaining members are not asked.
const FAN_OUT_PAUSE: Duration = Duration::from_millis(50);

/// Concurrent fan-outs. The oldest ends early.
const FAN_OUTS: usize = 64;

/// The answer of each member by its name.
pub(crate) type Answers = BTreeMap<Text, Result<Box<[u8]>, NoAnswer>>;

/// Why a member has not answered.
#[derive(Clone, Debug)]
pub(crate) enum NoAnswer {
    /// This agent had no room for the call, or for the fan-out.
    NotAsked,
    /// Its time has passed.
    TimedOut,
    /// The call has failed.
    Lost(ExchangeError),
    /// The answer is not one that this release understands.
    Unknown,
}

impl fmt::Display for NoAnswer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            NoAnswer::NotAsked => f.write_str("not asked, because this agent has too many open connections"),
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
    /// Members that have not been called yet.
    waiting: VecDeque<(Text, Question)>,
    /// Those whose calls have no stream yet, and the others.
    dialling: BTreeMap<Text, Question>,
    calls: BTreeMap<StreamId, Call>,
    /// The same calls, in the order in which their time ends.
    timeouts: BTreeSet<(Instant, StreamId)>,
    /// Set while the node has no room for calls.
    refusals: Option<Refusals>,
}

#[derive(Debug)]
struct Call {
    member: Text,
    began: Instant,
    until: Instant,
}

#[derive(Clone, Debug)]
struct Question {
    to: SocketAddr,
    body: Box<[u8]>,
}

#[derive(Clone, Copy, Debug)]
struct Refusals {
    /// When a call was last possible.
    since: Instant,
    retry_at: Instant,
}

impl Cx<'_> {
    /// Asks each of these members its question, in their order. Returns the number with which the answers come back.
    pub(crate) fn fan_out<'a>(
        &mut self,
        owner: FanOutOwner,
        questions: impl IntoIterator<Item = (Member, PeerMessage<'a>)>,
    ) -> u64 {
        let questions = questions.into_iter().map(|(member, question)| (member, question.encode()));
        self.fan_out_encoded(owner, questions)
    }

    /// The same for questions that have a trailer.
    pub(crate) fn fan_out_encoded(
        &mut self,
        owner: FanOutOwner,
        questions: impl IntoIterator<Item = (Member, Box<[u8]>)>,
    ) -> u64 {
        let call = |(member, body): (Member, Box<[u8]>)| {
            let question = Question { to: member.socket_addr(), body };
            (member.name, question)
        };
        let waiting = questions.into_iter().map(call).collect();
        let number = self.ids.new_fan_out();
        self.emit(Effect::FanOut(Box::new(FanOut {
            owner,
            number,
            answers: Answers::new(),
            waiting,
            dialling: BTreeMap::new(),
            calls: BTreeMap::new(),
            timeouts: BTreeSet::new(),
            refusals: None,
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
        let now = cx.clock.now;
        let dialled =
            self.0.get_mut(&number).and_then(|fan_out| Some((fan_out.dialling.remove(&name)?, fan_out)));
        match (dialled, reply) {
            (Some((_, fan_out)), Reply::Calling { call }) => {
                fan_out.add_call(*call, Call { member: name, began: now, until: now + FAN_OUT_TIME });
                fan_out.refusals = None;
            }
            (Some((question, fan_out)), _) => {
                fan_out.waiting.push_front((name, question));
                let since = fan_out.refusals.map_or(now, |refusals| refusals.since);
                fan_out.refusals = Some(Refusals { since, retry_at: now + FAN_OUT_PAUSE });
            }
            (None, Reply::Calling { call }) => cx.hang_up(*call),
            (None, _) => {}
        }
    }

    /// Gives a distant member more time. Opening its connection has taken one round trip, which is the only measurement that
    /// every member has: probes take over an hour to reach all of a large cluster.
    pub(crate) fn on_connected(&mut self, id: StreamId, now: Instant) {
        let Some((call, fan_out)) = self.take_call(id) else { return };

        let time = FAN_OUT_TIME / 2 + now.since(call.began).min(FAN_OUT_TIME) * FAN_OUT_ROUND_TRIPS;
        let until = call.until.max(call.began + time);
        fan_out.add_call(id, Call { until, ..call });
    }

    fn take_call(&mut self, id: StreamId) -> Option<(Call, &mut FanOut)> {
        self.0.values_mut().find_map(|fan_out| Some((fan_out.take_call(id)?, fan_out)))
    }

    pub(crate) fn on_call(&mut self, call: StreamId, news: &CallNews, cx: &mut Cx<'_>) {
        let Some((Call { member, .. }, fan_out)) = self.take_call(call) else { return };
        let answer = match news {
            CallNews::Heard { body, .. } => {
                cx.hang_up(call);
                Ok(body.clone())
            }
            CallNews::Lost(why) => Err(NoAnswer::Lost(why.clone())),
        };
        fan_out.answers.insert(member, answer);
        self.advance(cx);
    }

    /// Gives up on the members that are late, ends the fan-outs that are over, and opens the calls for which there is room.
    pub(crate) fn advance(&mut self, cx: &mut Cx<'_>) {
        if self.0.is_empty() {
            return;
        }
        let is_over = |_: &u64, fan_out: &mut FanOut| fan_out.advance(cx);
        for (_, fan_out) in self.0.extract_if(.., is_over).collect::<Vec<_>>() {
            end(fan_out, cx);
        }
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.0.values().filter_map(FanOut::deadline).min()
    }
}

impl FanOut {
    fn add_call(&mut self, id: StreamId, call: Call) {
        self.timeouts.insert((call.until, id));
        self.calls.insert(id, call);
    }

    fn take_call(&mut self, id: StreamId) -> Option<Call> {
        let call = self.calls.remove(&id)?;
        self.timeouts.remove(&(call.until, id));
        Some(call)
    }

    /// Returns whether it is over.
    fn advance(&mut self, cx: &mut Cx<'_>) -> bool {
        let now = cx.clock.now;
        while let Some(&(_, id)) = self.timeouts.first().filter(|(until, _)| *until <= now) {
            let call = self.take_call(id).expect("only open calls have a timeout");
            cx.hang_up(id);
            self.answers.insert(call.member, Err(NoAnswer::TimedOut));
        }
        let is_stuck =
            self.refusals.is_some_and(|refusals| refusals.since + FAN_OUT_TIME <= refusals.retry_at);
        if self.calls.is_empty() && self.dialling.is_empty() && (self.waiting.is_empty() || is_stuck) {
            return true;
        }
        while self.has_room()
            && self.refusals.is_none_or(|refusals| refusals.retry_at <= now)
            && let Some((name, question)) = self.waiting.pop_front()
        {
            let Question { to, body } = question.clone();
            self.dialling.insert(name.clone(), question);
            cx.command(ReplyTo::FanOut(self.number, name), Command::Call { to, body });
        }
        false
    }

    fn has_room(&self) -> bool {
        self.calls.len() + self.dialling.len() < FAN_OUT_CALLS
    }

    fn deadline(&self) -> Option<Instant> {
        let retry_at = self
            .refusals
            .filter(|_| self.has_room() && !self.waiting.is_empty())
            .map(|refusals| refusals.retry_at);
        self.timeouts.first().map(|(until, _)| *until).into_iter().chain(retry_at).min()
    }
}

/// Members whose calls are cut short are not to blame either.
fn end(mut fan_out: FanOut, cx: &mut Cx<'_>) {
    for (id, call) in std::mem::take(&mut fan_out.calls) {
        cx.hang_up(id);
        fan_out.answers.insert(call.member, Err(NoAnswer::NotAsked));
    }
    let unasked =
        std::mem::take(&mut fan_out.waiting).into_iter().chain(std::mem::take(&mut fan_out.dialling));
    fan_out.answers.extend(unasked.map(|(name, _)| (name, Err(NoAnswer::NotAsked))));
    cx.emit(Effect::FanOutEnded(Box::new(fan_out)));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cx::testing::TestCx;
    use std::collections::BTreeMap;
    use villein_config::testing::config;
    use villein_core::command::CommandError;
    use villein_core::time::Duration;

    const MEMBERS: u16 = 1000;
    /// Time from a call to its answer. Eight rounds of calls take far longer than a member has.
    const ANSWER: Duration = Duration::from_millis(1200);

    /// Asks all members, of which every fiftieth is silent, through a node with room for so many calls.
    fn run(room: usize) -> Answers {
        let (mut test, mut fan_outs) = (TestCx::new(config()), FanOuts::default());
        let own = test.cx().node.local_member();
        let member = |port: u16| Member { name: port.to_string().into(), port, ..own.clone() };
        test.cx()
            .fan_out(FanOutOwner::Status, (0..MEMBERS).map(|port| (member(port), PeerMessage::ListOutages)));
        let (mut open, mut count) = (BTreeMap::<StreamId, Instant>::new(), 0);
        loop {
            let now = test.clock.now;
            match test.effects.pop_front() {
                Some(Effect::FanOut(fan_out)) => fan_outs.add(*fan_out, &mut test.cx()),
                Some(Effect::Command(ReplyTo::FanOut(number, name), _)) if open.len() >= room => {
                    fan_outs.on_calling(number, name, &Reply::Failed(CommandError::Busy), &mut test.cx());
                }
                Some(Effect::Command(ReplyTo::FanOut(number, name), Command::Call { to, .. })) => {
                    count += 1;
                    let call = StreamId::dialed(count);
                    open.insert(call, if to.port() % 50 == 0 { Instant::NEVER } else { now + ANSWER });
                    fan_outs.on_calling(number, name, &Reply::Calling { call }, &mut test.cx());
                }
                Some(Effect::Command(_, Command::HangUp(call))) => drop(open.remove(&call)),
                Some(Effect::FanOutEnded(fan_out)) => return fan_out.answers,
                Some(effect) => panic!("{effect:?}"),
                None => {
                    let next = open
                        .values()
                        .copied()
                        .chain(fan_outs.deadline())
                        .min()
                        .expect("it waits for something");
                    test.advance(next.since(now));
                    let news = CallNews::Heard { from: own.socket_addr(), body: [].into(), is_sealed: true };
                    for (call, _) in open.iter().filter(|(_, at)| **at <= next) {
                        fan_outs.on_call(*call, &news, &mut test.cx());
                    }
                    fan_outs.advance(&mut test.cx());
                }
            }
        }
    }

    #[test]
    fn only_the_silent_members_time_out() {
        for room in [FAN_OUT_CALLS, 10] {
            let answers = run(room);
            for port in 0..MEMBERS {
                let answer = &answers[port.to_string().as_bytes()];
                let is_right =
                    if port % 50 == 0 { matches!(answer, Err(NoAnswer::TimedOut)) } else { answer.is_ok() };
                assert!(is_right, "room for {room} calls, member {port}: {answer:?}");
            }
        }
    }

    #[test]
    fn members_that_cannot_be_called_are_reported_as_not_asked() {
        let not_asked = run(0).into_values().filter(|answer| matches!(answer, Err(NoAnswer::NotAsked)));
        assert_eq!(not_asked.count(), usize::from(MEMBERS));
    }
}

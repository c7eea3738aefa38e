//! Selects the handler that answers a query: the first in the configuration that prints anything (agent.md 12.6).
//!
//! Handlers run at the same time, and a later one may end before an earlier one. Its output is kept until all earlier
//! ones have ended, so that the answer does not depend on which is faster. A query has only one answer; the node
//! refuses others. When too much output is kept, the first available answer is sent. If nothing is printed and a handler
//! has failed, the asking node hears of the first failure.
//!
//! Invariant: the first handler of an open query has not ended.

use std::collections::BTreeMap;

use crate::cx::Cx;
use crate::cx::effect::ReplyTo;
use crate::features::handlers::script::Asked;
use crate::limits::HELD_ANSWERS;
use villein_core::command::{Command, CommandError, Reply};
use villein_core::member::QueryKey;
use villein_core::note::Level;
use villein_core::text::Text;
use villein_model::text::escape;

/// Queries that handlers are working on.
#[derive(Debug, Default)]
pub(crate) struct HandlerAnswers {
    open: BTreeMap<QueryKey, Open>,
    /// Bytes of output that wait for earlier handlers.
    held: usize,
}

/// A query for which handlers run.
#[derive(Debug)]
struct Open {
    turns: BTreeMap<usize, Turn>,
    has_answer: bool,
    /// Why the first handler that failed did so.
    failure: Option<String>,
}

/// Output of a handler for a query; empty output is no answer.
#[derive(Debug, Default)]
pub(crate) struct HandlerOutput {
    /// The whole output, or its beginning.
    pub(crate) text: Vec<u8>,
    /// Length of the whole output in bytes.
    pub(crate) length: u64,
    /// Why the handler has failed, if it has. Then there is no output.
    pub(crate) failure: Option<String>,
}

/// State of one handler of a query.
#[derive(Debug)]
enum Turn {
    RequestKind,
    Ended(HandlerOutput),
}

impl HandlerAnswers {
    /// Registers a query for these handlers, which are numbered in the order of the configuration.
    pub(crate) fn open(&mut self, asked: &Asked, handlers: &[usize]) {
        if !handlers.is_empty() {
            let turns = handlers.iter().map(|&handler| (handler, Turn::RequestKind)).collect();
            self.open.insert(asked.key, Open { turns, has_answer: false, failure: None });
        }
    }

    /// Records that a handler of a query has ended or will never run.
    pub(crate) fn ended(&mut self, asked: &Asked, handler: usize, printed: HandlerOutput, cx: &mut Cx<'_>) {
        let Some(Open { turns, has_answer, failure }) = self.open.get_mut(&asked.key) else { return };
        self.held += printed.text.len();
        turns.insert(handler, Turn::Ended(printed));
        while let Some(first) = turns.first_entry()
            && (matches!(first.get(), Turn::Ended(_)) || self.held > HELD_ANSWERS)
        {
            if let Turn::Ended(mut printed) = first.remove() {
                self.held -= printed.text.len();
                *has_answer |= !printed.text.is_empty();
                *failure = failure.take().or(printed.failure.take());
                respond(asked, printed, cx);
            }
        }
        if turns.is_empty() {
            let why = failure.take().filter(|_| !*has_answer);
            self.open.remove(&asked.key);
            if let Some(why) = why {
                let command = Command::RespondFailed { key: asked.key, why: why.into() };
                // It may be too late, and then nobody waits for it.
                cx.command(ReplyTo::Nobody, command);
            }
        }
    }
}

fn respond(asked: &Asked, printed: HandlerOutput, cx: &mut Cx<'_>) {
    let HandlerOutput { text, length, .. } = printed;
    if text.is_empty() {
        return;
    }
    if cx.clock.now >= asked.deadline {
        log_unanswered(&asked.name, &CommandError::PastDeadline, cx);
    } else {
        let command = Command::RespondWithOutput { key: asked.key, output: text.into(), length };
        cx.command(ReplyTo::Script(asked.name.clone(), length), command);
    }
}

/// Logs the outcome of a handler's answer of `length` bytes.
pub(crate) fn on_reply(query: &Text, length: u64, reply: &Reply, cx: &mut Cx<'_>) {
    match reply {
        Reply::Failed(why) => log_unanswered(query, why, cx),
        Reply::Cut { sent } => {
            let name = escape::line(query);
            let text = format!(
                "Response to query '{name}' is too long: sent only the first {sent} of {length} bytes"
            );
            cx.log(Level::Warn, "agent", &text);
        }
        _ => {}
    }
}

/// Logs that a handler's answer was refused (agent.md 12.6).
fn log_unanswered(query: &Text, why: &CommandError, cx: &mut Cx<'_>) {
    let name = escape::line(query);
    // The node forgets a query when its time is over.
    let why = if *why == CommandError::UnknownQuery { &CommandError::PastDeadline } else { why };
    let text = format!("Failed to respond to query 'query: {name}': failed to respond to key query: {why}");
    cx.log(Level::Warn, "agent", &text);
}

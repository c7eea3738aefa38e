//! Finds out when the target of a move has finished starting its duty (leaders.md 3).
//!
//! A failure needs no question, because it ends the term. Invariant: at most one question is under way.

use super::guards::Guards;
use crate::cx::Cx;
use crate::cx::fanout::Answers;
use crate::cx::ids::FanOutOwner;
use villein_core::backoff::Backoff;
use villein_core::time::{Duration, Instant};
use villein_model::leaders::Term;
use villein_model::peer::PeerMessage;

/// Pause before the target of a move is asked again whether the duty has started. An operator waits for the answer, and most
/// duties start within milliseconds.
const MOVE_POLL: Backoff = Backoff::new(Duration::from_millis(5), Duration::from_millis(80));

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StartWatch {
    /// The target has a release before 0.7, so its term is all that can be known.
    Unsupported,
    NotAsked,
    /// The fan-out with this number is under way.
    Asking {
        number: u64,
        pauses: Backoff,
    },
    Answered {
        started: Option<u64>,
        ask_at: Instant,
        pauses: Backoff,
    },
}

impl StartWatch {
    pub(super) fn new(is_reported: bool) -> StartWatch {
        if is_reported { StartWatch::NotAsked } else { StartWatch::Unsupported }
    }

    /// Returns whether the work of this term has started. If not, it asks again when that is due.
    pub(super) fn poll(&mut self, term: &Term, guards: &Guards, cx: &mut Cx<'_>) -> bool {
        match *self {
            StartWatch::Unsupported => true,
            _ if *term.node == *cx.node.name() => guards.started(&term.id.duty) == Some(term.token.into()),
            StartWatch::Answered { started, .. } if started == Some(term.token.into()) => true,
            StartWatch::Answered { ask_at, .. } if cx.clock.now < ask_at => false,
            StartWatch::Asking { .. } => false,
            StartWatch::NotAsked => {
                *self = StartWatch::ask(term, MOVE_POLL, cx);
                false
            }
            StartWatch::Answered { pauses, .. } => {
                *self = StartWatch::ask(term, pauses, cx);
                false
            }
        }
    }

    fn ask(term: &Term, pauses: Backoff, cx: &mut Cx<'_>) -> StartWatch {
        let question =
            cx.node.member(&term.node).map(|target| (target, PeerMessage::AskStarted(&term.id.duty)));
        StartWatch::Asking { number: cx.fan_out(FanOutOwner::Duties, question), pauses }
    }

    /// Stops asking until the next poll, because the table no longer has the term.
    pub(super) fn pause(&mut self) {
        if let StartWatch::Answered { .. } = self {
            *self = StartWatch::NotAsked;
        }
    }

    /// Takes the answers of a fan-out, if this watch has started it.
    pub(super) fn on_answers(&mut self, number: u64, answers: &Answers, now: Instant) {
        let StartWatch::Asking { number: awaited, mut pauses } = *self else { return };
        if number != awaited {
            return;
        }
        let started = match answers.values().flatten().find_map(|body| PeerMessage::decode(body)) {
            Some(PeerMessage::Started(lease)) => lease,
            _ => None,
        };
        let ask_at = now + pauses.next_delay();
        *self = StartWatch::Answered { started, ask_at, pauses };
    }

    pub(super) fn deadline(self) -> Option<Instant> {
        if let StartWatch::Answered { ask_at, .. } = self { Some(ask_at) } else { None }
    }
}

//! The side of a member: confirms when it has applied another host's health, and until then reports what blocks it.

use super::{Announcement, Blocker, Consumers};
use crate::cx::Cx;
use crate::cx::effect::ReplyTo;
use crate::limits::DRAIN_READERS;
use villein_core::command::Command;
use villein_core::io::StreamId;
use villein_core::member::CallNews;
use villein_core::time::Instant;
use villein_model::peer::{PeerMessage, trailer};

/// Questions of other hosts. Their number is that of the calls that a node takes.
#[derive(Debug, Default)]
pub(crate) struct Responder {
    questions: Vec<Question>,
}

#[derive(Debug)]
struct Question {
    call: StreamId,
    announcement: Announcement,
    /// Blocker that the host has been told.
    sent: Option<Blocker>,
    /// When readers stop counting. A host of release 0.4 or later decides that itself.
    patience: Option<Instant>,
}

impl Responder {
    pub(crate) fn on_call(&mut self, call: StreamId, news: &CallNews, now: Instant) {
        self.questions.retain(|question| question.call != call);
        if let CallNews::Heard { body, .. } = news
            && let Some(PeerMessage::AwaitDrain { node, out, services }) = PeerMessage::decode(body)
        {
            let scope = trailer::drain_scope(body);
            let patience = scope.is_none().then_some(now + DRAIN_READERS);

            let trailer::DrainScope { service, version } = scope.unwrap_or_default();
            let tags = [out, services].map(|tag| tag.map(Into::into));
            let announcement = Announcement::new(node.into(), (service, version), tags);
            self.questions.push(Question { call, announcement, sent: None, patience });
        }
    }

    pub(crate) fn has_questions(&self) -> bool {
        !self.questions.is_empty()
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.questions.iter().filter_map(|question| question.announcement.readers.next).min()
    }

    pub(crate) fn on_tick(&mut self, has_consumers: bool, consumers: &mut Consumers<'_>, cx: &mut Cx<'_>) {
        self.questions.retain_mut(|question| {
            let mut blocker = question.announcement.blocker(consumers, cx);
            let is_late = question.patience.is_some_and(|until| until <= cx.clock.now);
            blocker.take_if(|blocker| is_late && matches!(blocker, Blocker::Readers(_)));
            if blocker.is_none() || blocker != question.sent {
                let progress = PeerMessage::DrainProgress(blocker.as_ref().map(Blocker::text));
                let body = match &blocker {
                    None => trailer::with_lacks_consumers(&progress, !has_consumers),
                    Some(Blocker::Readers(who)) => trailer::with_awaited_readers(&progress, who),
                    Some(Blocker::Agent(_)) => progress.encode(),
                };
                cx.command(ReplyTo::Nobody, Command::Say { call: question.call, body });
                question.sent.clone_from(&blocker);
            }
            // The other side hangs up.
            blocker.is_some()
        });
    }
}

//! The side of a member: confirms when it has applied another host's health, and until then reports what blocks it.

use super::Announcement;
use crate::cx::Cx;
use crate::features::Features;
use crate::model::peer::PeerMessage;
use villein_core::io::StreamId;
use villein_core::member::CallNews;

/// Questions of other hosts. Their number is that of the calls that a node takes.
#[derive(Debug, Default)]
pub(crate) struct Responder {
    questions: Vec<Question>,
}

#[derive(Debug)]
struct Question {
    call: StreamId,
    announcement: Announcement,
    /// Hindrance that the host has been told.
    sent: String,
}

impl Responder {
    pub(crate) fn on_call(&mut self, call: StreamId, news: &CallNews) {
        self.questions.retain(|question| question.call != call);
        if let CallNews::Heard { body, .. } = news
            && let Some(PeerMessage::AwaitDrain { node, out, services }) = PeerMessage::decode(body)
        {
            let saying = Announcement::new(
                node.into(),
                postcard::from_bytes(PeerMessage::trailer(body)).unwrap_or_default(),
                [out, services].map(|tag| tag.map(Into::into)),
            );
            self.questions.push(Question { call, announcement: saying, sent: String::new() });
        }
    }

    pub(crate) fn on_tick(&mut self, features: &mut Features, cx: &mut Cx<'_>) {
        self.questions.retain_mut(|question| {
            let blocker = question.announcement.blocker(features, cx);
            if blocker.as_ref() != Some(&question.sent) {
                cx.send(question.call, &PeerMessage::DrainProgress(blocker.as_deref()));
                question.sent = blocker.clone().unwrap_or_default();
            }
            // The other side hangs up.
            blocker.is_some()
        });
    }
}

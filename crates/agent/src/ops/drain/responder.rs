//! The side of a member: says when it has followed, and until then what hinders it.

use super::Saying;
use crate::cx::Cx;
use crate::cx::effect::Waiter;
use crate::features::dns::Names;
use crate::features::files::Follower;
use crate::model::peer::Words;
use villein_core::command::Command;
use villein_core::io::StreamId;
use villein_core::member::CallNews;

/// Questions of other hosts. Their number is that of the calls that a node takes.
#[derive(Debug, Default)]
pub(crate) struct Answering {
    questions: Vec<Question>,
}

#[derive(Debug)]
struct Question {
    call: StreamId,
    saying: Saying,
    /// Hindrance that the host has been told.
    told: String,
}

impl Answering {
    pub(crate) fn on_call(&mut self, call: StreamId, news: &CallNews) {
        self.questions.retain(|question| question.call != call);
        if let CallNews::Heard { body, .. } = news
            && let Some(Words::Heed { node, out, services }) = Words::decode(body)
        {
            let saying = Saying::new(node.into(), [out, services].map(|tag| tag.map(Into::into)));
            self.questions.push(Question { call, saying, told: String::new() });
        }
    }

    pub(crate) fn on_tick(&mut self, (follower, names): (&mut Follower, &mut Names), cx: &mut Cx<'_>) {
        self.questions.retain_mut(|question| {
            let obstacle = question.saying.obstacle(follower, names, cx);
            if obstacle.as_ref() != Some(&question.told) {
                let body = Words::Heeded(obstacle.as_deref()).encode();
                cx.command(Waiter::Nobody, Command::Say { call: question.call, body });
                question.told = obstacle.clone().unwrap_or_default();
            }
            // The other side hangs up.
            obstacle.is_some()
        });
    }
}

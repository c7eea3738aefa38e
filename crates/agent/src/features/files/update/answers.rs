//! Asks each distinct `loaded` of a group once, and sums the replies up.

use super::evidence::Doubt;
use super::program::Program;
use super::steps::Reply;
use villein_config::entry::file::RevisionSource;
use villein_core::time::Instant;
use villein_model::render::revision::Revision;

/// The questions about the files that have a revision.
#[derive(Debug, Default)]
pub(super) struct Questions {
    sources: Vec<RevisionSource>,
    /// Files get one revision together, but an earlier release has given each its own.
    pub(super) expected: Vec<Revision>,
    /// The replies to the first of the sources, in this pass.
    replies: Vec<Answer>,
}

/// The result of one pass.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    Right,
    /// The program has only now loaded a revision that an earlier reload had asked for.
    Late(Revision),
    Wrong(Doubt),
}

impl Questions {
    pub(super) fn add(&mut self, source: &RevisionSource, revision: Revision) {
        if !self.sources.contains(source) {
            self.sources.push(source.clone());
        }
        self.expected.push(revision);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.sources.is_empty()
    }

    /// The source to ask now.
    pub(super) fn source(&self) -> &RevisionSource {
        &self.sources[self.replies.len()]
    }

    /// Takes its reply. `None` if another source must be asked.
    pub(super) fn on_reply(&mut self, reply: Reply, now: Instant, program: &mut Program) -> Option<Answer> {
        if !matches!(reply, Reply::Refused(_)) && !program.answering.contains(self.source()) {
            program.answering.push(self.source().clone());
        }
        let answer = self.evaluate(reply, now, program);
        self.replies.push(answer);
        if self.replies.len() < self.sources.len() {
            return None;
        }

        // One listener speaks for all files of its program, so another that has never answered adds nothing.
        let replies = std::mem::take(&mut self.replies);
        let has_answer = self.sources.iter().any(|source| program.answering.contains(source));
        let mut counted = self
            .sources
            .iter()
            .zip(replies)
            .filter(|(source, _)| !has_answer || program.answering.contains(source));
        Some(counted.find(|(_, answer)| *answer != Answer::Right).map_or(Answer::Right, |(_, answer)| answer))
    }

    fn evaluate(&self, reply: Reply, now: Instant, program: &mut Program) -> Answer {
        let shown = match reply {
            Reply::Revisions(shown) => shown,
            Reply::Unexpected(what) => return Answer::Wrong(Doubt::Unexpected(what)),
            Reply::Refused(why) => return Answer::Wrong(Doubt::Refused(why)),
            Reply::Silent => return Answer::Wrong(Doubt::Silent),
        };

        if let Some(right) = shown.iter().find(|revision| self.expected.contains(revision)) {
            program.on_shown(*right, now);
            return Answer::Right;
        }
        if program.on_shown(shown[0], now) {
            Answer::Late(shown[0])
        } else {
            Answer::Wrong(Doubt::Outdated(shown[0]))
        }
    }
}

impl Answer {
    /// `None` if it is right.
    pub(super) fn doubt(self) -> Option<Doubt> {
        match self {
            Answer::Right => None,
            Answer::Late(revision) => Some(Doubt::Outdated(revision)),
            Answer::Wrong(doubt) => Some(doubt),
        }
    }
}

//! The members that the reader of a generated file may still send traffic to.
//!
//! A drain waits for every file that has the host, also if the host no longer matches the file's entry.

use crate::limits::REVISIONS_KNOWN;
use std::collections::{BTreeSet, VecDeque};
use villein_core::member::Member;
use villein_core::text::Text;
use villein_model::render::revision::Revision;

#[derive(Debug, Default)]
pub(super) struct Loaded {
    present: Contents,
    /// Members of the contents that the running round has made.
    next: Option<BTreeSet<Text>>,
    /// Members of the contents that have stayed although their reload has failed. The reader may have started with any of them.
    kept: BTreeSet<Text>,
    /// The members of the latest revisions, the oldest first.
    revisions: VecDeque<(Revision, BTreeSet<Text>)>,
}

#[derive(Debug, Default)]
enum Contents {
    #[default]
    Unread,
    /// An earlier agent, or another entry, has made them, so only their text is known.
    Inherited(Vec<u8>),
    Members(BTreeSet<Text>),
}

impl Loaded {
    /// Takes the text that the reader has loaded last.
    pub(super) fn on_read(&mut self, text: &[u8]) {
        if !matches!(self.present, Contents::Members(_)) {
            self.present = Contents::Inherited(text.to_vec());
        }
    }

    pub(super) fn on_made(&mut self, members: BTreeSet<Text>) {
        self.next = Some(members);
    }

    /// Takes the revision that an update has left in the file.
    pub(super) fn on_revision(&mut self, revision: Revision) {
        let Contents::Members(present) = &self.present else { return };
        if self.revisions.iter().any(|(known, _)| *known == revision) {
            return;
        }

        if self.revisions.len() == REVISIONS_KNOWN {
            self.revisions.pop_front();
        }
        self.revisions.push_back((revision, present | &self.kept));
    }

    pub(super) fn on_kept(&mut self) {
        self.kept.extend(self.next.take().unwrap_or_default());
    }

    /// An unknown revision may have any member.
    pub(super) fn revision_may_have(&self, revision: Revision, member: &Member) -> bool {
        let known = self.revisions.iter().find(|(known, _)| *known == revision);
        known.is_none_or(|(_, members)| members.contains(&member.name))
    }

    pub(super) fn on_round_ended(&mut self, has_succeeded: bool) {
        if let Some(members) = self.next.take().filter(|_| has_succeeded) {
            self.present = Contents::Members(members);
            self.kept.clear();
        }
    }

    pub(super) fn may_have(&self, member: &Member) -> bool {
        let is_next = self.next.as_ref().is_some_and(|members| members.contains(&member.name));
        is_next
            || self.kept.contains(&member.name)
            || match &self.present {
                Contents::Unread => true,
                Contents::Inherited(text) => {
                    mentions(text, &member.name) || mentions(text, member.addr.ip().to_string().as_bytes())
                }
                Contents::Members(members) => members.contains(&member.name),
            }
    }
}

/// Whether the text has this word, and not only as a part of a longer one, such as `web1` in `web10`.
pub(super) fn mentions(text: &[u8], word: &[u8]) -> bool {
    let is_boundary =
        |at: Option<usize>| !at.and_then(|at| text.get(at)).is_some_and(u8::is_ascii_alphanumeric);
    let is_word = |(at, window): (usize, &[u8])| {
        window == word && is_boundary(at.checked_sub(1)) && is_boundary(Some(at + word.len()))
    };
    !word.is_empty() && text.windows(word.len()).enumerate().any(is_word)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mentions_match_only_whole_names_and_addresses() {
        let text = b"server web10 10.0.0.10:80\nweb2";
        for (word, is_there) in [
            ("web10", true),
            ("web2", true),
            ("10.0.0.10", true),
            ("web1", false),
            ("10.0.0.1", false),
            ("", false),
        ] {
            assert_eq!(mentions(text, word.as_bytes()), is_there, "{word}");
        }
    }
}

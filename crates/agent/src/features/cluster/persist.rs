//! Files that the agent keeps up to date: tags and keys (agent.md 13 and 14), and the enrollment.
//!
//! A change takes effect only once it is written: a change of tags waits for its file, and so does the answer to a key
//! query. Only the health tags change first and are written afterwards, so that a failing disk cannot keep a dead service
//! in service. Each change starts from the result of the one before it, so that none is lost. Invariant: one file is written
//! at a time, in the order of the changes.

use super::enrollment::Plan;
use super::lifecycle::Restart;
use crate::cx::Cx;
use crate::cx::effect::{Effect, ReplyTo};
use crate::cx::faults::{FailedFile, Fault};
use crate::cx::request::{RequestId, Response};
use crate::limits::HEALTH_PUBLISH_RETRY;
use std::collections::VecDeque;
use std::path::PathBuf;
use villein_config::enrollment::{Enrollment, KeyringOrigin};
use villein_config::kept::keys_text;
use villein_core::command::{Command, CommandError, Reply};
use villein_core::crypto::Key;
use villein_core::member::Tags;
use villein_core::note::Level;
use villein_core::text::Secret;
use villein_core::time::Instant;
use villein_model::io::SaveId;
use villein_model::tags::TagChange;
use villein_model::text::escape;
use villein_model::text::gojson::{self, Object};

/// Changes of tags and keys that wait to be written to their files: one for each client, and as many for the cluster's
/// keys. If the disk takes a second for each, this many are minutes of work.
const KEPT_CHANGES: usize = 512;

/// Changes that are to be written to files.
#[derive(Debug, Default)]
pub(crate) struct Persistence {
    /// Waiting changes in order, each with the path of its file.
    changes: VecDeque<(PathBuf, Change)>,
    /// The change that is being written.
    saving: Option<(SaveId, Saving)>,
    next_save: u64,
    /// Time from which the node's tags are to be written, if the file lacks a change of them.
    rewrite_at: Option<Instant>,
}

#[derive(Debug)]
enum Change {
    Enrollment(RequestId, Plan),
    Tags(ReplyTo, TagChange),
    Keys {
        token: u64,
        keys: Vec<Key>,
    },
    NewKeyring(NewKeyring),
    /// The contents of a file that a step of replacing the key changes.
    Expulsion(Secret),
}

/// The first change of keys on a host without a keyring file. The enrollment names that file before the file is written: after a
/// crash between the two, the next agent creates it from `encrypt_key`, which the cluster still accepts.
#[derive(Debug)]
struct NewKeyring {
    token: u64,
    keys: Vec<Key>,
    path: PathBuf,
}

/// A write that another part waits for.
pub(super) enum Saved {
    /// It has succeeded, and needs this restart.
    Enrollment(RequestId, Restart),
    /// It may have failed.
    Expulsion,
}

/// Next step after a file is written.
#[derive(Debug)]
enum Saving {
    Enrollment(RequestId, Restart),
    Tags(ReplyTo, TagChange),
    /// The tags that the node already has.
    PresentTags,
    Keys {
        token: u64,
    },
    NewKeyring(NewKeyring),
    Expulsion,
}

impl Persistence {
    /// Changes the tags, after writing them to the tags file if there is one.
    pub(crate) fn change_tags(&mut self, reply_to: ReplyTo, change: TagChange, cx: &mut Cx<'_>) {
        let Some(path) = cx.settings.tags_file.clone() else {
            let tags = change.applied_to(cx.node.local_member().tags);
            cx.command_now(reply_to, Command::SetTags(tags));
            return;
        };
        if self.changes.len() >= KEPT_CHANGES {
            cx.emit(Effect::Reply(reply_to, Reply::Failed(CommandError::Busy)));
            return;
        }
        self.changes.push_back((path, Change::Tags(reply_to, change)));
        self.advance(cx);
    }

    /// Changes the health tags, and then has the tags file follow.
    pub(crate) fn publish_health(&mut self, reply_to: ReplyTo, change: &TagChange, cx: &mut Cx<'_>) {
        cx.command_now(reply_to, Command::SetTags(change.applied_to(cx.node.local_member().tags)));
        if cx.settings.tags_file.is_some() {
            self.rewrite_at = Some(cx.clock.now);
            cx.emit(Effect::PersistNext);
        }
    }

    pub(crate) fn is_behind(&self) -> bool {
        self.rewrite_at.is_some() || matches!(self.saving, Some((_, Saving::PresentTags)))
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.rewrite_at.filter(|_| self.saving.is_none())
    }

    pub(crate) fn on_tick(&mut self, cx: &mut Cx<'_>) {
        if self.deadline().is_some_and(|due| due <= cx.clock.now) {
            cx.emit(Effect::PersistNext);
        }
    }

    /// Writes changed keys to the keyring file. A host without one gets it now.
    pub(crate) fn save_keyring(&mut self, token: u64, keys: &[Key], cx: &mut Cx<'_>) {
        if self.changes.len() >= KEPT_CHANGES {
            keys_not_saved(token, "too many changes are waiting to be written", cx);
            return;
        }

        let (settings, keys) = (cx.settings, keys.to_vec());
        if let Some(path) = settings.keyring_file.clone() {
            self.changes.push_back((path, Change::Keys { token, keys }));
        } else if let Some(keyring_file) = settings.default_keyring_file.clone()
            && let Some(path) = settings.state_file(Enrollment::EXTENSION)
        {
            self.changes
                .push_back((path, Change::NewKeyring(NewKeyring { token, keys, path: keyring_file })));
        } else {
            cx.command(ReplyTo::Nobody, Command::KeyringKept { token, result: Ok(()) });
        }
        self.advance(cx);
    }

    pub(super) fn save_enrollment(&mut self, client: RequestId, path: PathBuf, plan: Plan, cx: &mut Cx<'_>) {
        self.changes.push_back((path, Change::Enrollment(client, plan)));
        self.advance(cx);
    }

    pub(super) fn save_for_expulsion(&mut self, path: PathBuf, text: String, cx: &mut Cx<'_>) {
        self.changes.push_back((path, Change::Expulsion(text.into_bytes().into())));
        self.advance(cx);
    }

    pub(super) fn is_enrolling(&self) -> bool {
        matches!(self.saving, Some((_, Saving::Enrollment(..))))
            || self.changes.iter().any(|(_, change)| matches!(change, Change::Enrollment(..)))
    }

    /// Writes the file of the next change, unless one is being written. Tags that the node would not accept are refused
    /// before they are written.
    pub(crate) fn advance(&mut self, cx: &mut Cx<'_>) {
        while self.saving.is_none()
            && let Some((path, change)) = self.changes.pop_front()
        {
            match change {
                Change::Enrollment(client, Plan { enrollment, restart }) => {
                    self.save(path, enrollment.encode(), Saving::Enrollment(client, restart), cx);
                }
                Change::Tags(reply_to, change) => {
                    let tags = change.applied_to(cx.node.local_member().tags);
                    match cx.node.check_tags(&tags) {
                        Ok(()) => self.save(path, tags_text(&tags), Saving::Tags(reply_to, change), cx),
                        Err(why) => cx.emit(Effect::Reply(reply_to, Reply::Failed(why))),
                    }
                }
                Change::Keys { token, keys } => {
                    self.save(path, keys_text(&keys), Saving::Keys { token }, cx);
                }
                Change::NewKeyring(new) => {
                    let enrollment =
                        Enrollment { keyring: KeyringOrigin::Created, ..cx.settings.enrollment.clone() };
                    self.save(path, enrollment.encode(), Saving::NewKeyring(new), cx);
                }
                Change::Expulsion(text) => self.save(path, text.reveal(), Saving::Expulsion, cx),
            }
        }
        if let Some(path) = cx.settings.tags_file.clone()
            && self.deadline().is_some_and(|due| due <= cx.clock.now)
        {
            self.rewrite_at = None;
            self.save(path, tags_text(&cx.node.local_member().tags), Saving::PresentTags, cx);
        }
    }

    fn save(&mut self, path: PathBuf, text: impl AsRef<[u8]>, saving: Saving, cx: &mut Cx<'_>) {
        let id = SaveId(self.next_save);
        self.next_save += 1;
        self.saving = Some((id, saving));
        cx.out.save(id, path, text.as_ref());
    }

    /// Handles the outcome of a write, unless another part has to.
    pub(super) fn on_saved(
        &mut self,
        id: SaveId,
        result: Result<(), &str>,
        cx: &mut Cx<'_>,
    ) -> Option<Saved> {
        let (_, saved) = self.saving.take_if(|(saving, _)| *saving == id)?;
        // The next change starts from the result of this one, once the node has it.
        cx.emit(Effect::PersistNext);
        let is_of_keys = matches!(saved, Saving::Keys { .. } | Saving::NewKeyring(_));
        let file = if is_of_keys { FailedFile::Keyring } else { FailedFile::Tags };
        match result {
            // A failure changes nothing, and only concerns the client.
            _ if matches!(saved, Saving::Enrollment(..) | Saving::Expulsion) => {}
            Ok(()) => cx.faults.on_written(file),
            Err(why) => cx.faults.record(Fault::WriteFailed(file, why.to_owned()), cx.clock.now),
        }
        match (saved, result) {
            (Saving::Enrollment(client, restart), Ok(())) => return Some(Saved::Enrollment(client, restart)),
            (Saving::Expulsion, _) => return Some(Saved::Expulsion),
            (Saving::Enrollment(client, _), Err(why)) => {
                cx.respond(client, Response::Done(Err(why.to_owned())));
            }
            (Saving::Tags(reply_to, change), Ok(())) => {
                // The health tags may have changed during the write.
                let tags = change.applied_to(cx.node.local_member().tags);
                if cx.node.check_tags(&tags).is_err() {
                    self.rewrite_at = Some(cx.clock.now);
                }
                cx.command_now(reply_to, Command::SetTags(tags));
            }
            (Saving::Tags(reply_to, _), Err(why)) => {
                let text = log_tags_not_saved(why, cx);
                cx.emit(Effect::Reply(reply_to, Reply::Failed(CommandError::TagsNotKept(text))));
            }
            (Saving::PresentTags, Ok(())) => {}
            (Saving::PresentTags, Err(why)) => {
                log_tags_not_saved(why, cx);
                self.rewrite_at.get_or_insert(cx.clock.now + HEALTH_PUBLISH_RETRY);
            }
            (Saving::Keys { token }, Ok(())) => {
                cx.command(ReplyTo::Nobody, Command::KeyringKept { token, result: Ok(()) });
            }
            (Saving::NewKeyring(NewKeyring { token, keys, path }), Ok(())) => {
                cx.emit(Effect::UseKeyringFile(path.clone()));
                self.changes.push_front((path, Change::Keys { token, keys }));
            }
            (Saving::Keys { token } | Saving::NewKeyring(NewKeyring { token, .. }), Err(why)) => {
                keys_not_saved(token, why, cx);
            }
        }
        None
    }
}

fn tags_text(tags: &Tags) -> String {
    gojson::pretty(&Object(tags))
}

/// Logs a failed write of the tags file, and returns the message.
fn log_tags_not_saved(why: &str, cx: &mut Cx<'_>) -> String {
    let text = format!("Failed to write tags file: {}", escape::line(why.as_bytes()));
    cx.log(Level::Err, "agent", &text);
    text
}

/// Reports to the node that the keys were not written. The node uses them all the same, and tells the node that asked.
fn keys_not_saved(token: u64, why: &str, cx: &mut Cx<'_>) {
    let why = format!("Failed to write keyring file: {}", escape::line(why.as_bytes()));
    cx.command(ReplyTo::Nobody, Command::KeyringKept { token, result: Err(why) });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_written_with_the_primary_one_first() {
        let keys = [2, 1].map(|byte| Key::from_bytes(&[byte; 16]).expect("16 bytes are a key"));
        let wanted = "[\n  \"AgICAgICAgICAgICAgICAg==\",\n  \"AQEBAQEBAQEBAQEBAQEBAQ==\"\n]";
        assert_eq!(keys_text(&keys), wanted);
    }
}

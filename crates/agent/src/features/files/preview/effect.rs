//! The result of the preview of one file.

use crate::features::files::report::HoldReason;
use std::sync::Arc;
use villein_core::store::kv::Found;
use villein_model::render::template::Template;

#[derive(Debug, Default)]
pub(crate) struct FileEffect {
    /// Escaped for people.
    pub(crate) path: String,
    /// Whether its entry is new, or its entry or template differs from the running one.
    pub(crate) is_redefined: bool,
    /// Whether the running file cannot be updated already.
    pub(crate) was_failing: bool,
    /// Whether it is held already because of an encrypted value.
    pub(crate) was_unverified: bool,
    /// Whether its old or new contents may have values of the store.
    pub(crate) has_values: bool,
    /// Whether its old contents may have some from an entry or a template that is no longer known.
    pub(crate) may_hold_values: bool,
    /// Whether it would read a value below an encrypted prefix that it does not get now.
    pub(crate) gains_secret: bool,
    /// Whether every user can read it, and its entry does not end that.
    pub(crate) is_public: bool,
    /// Whether its old and its new `mode` both let every user read it, and it has no encrypted value.
    pub(super) is_declared_public: bool,
    /// The contents on the disk; `None` if there is no file.
    pub(crate) old: Option<Vec<u8>>,
    /// Whether those could be read.
    pub(crate) was_read: bool,
    /// The mode with which it would be created.
    pub(super) mode: u32,
    /// The plain values of the prefix that it would mirror.
    pub(super) keys: Option<Arc<Found>>,
    /// The template that was judged.
    pub(crate) template: Option<Template>,
    /// The services of which it would show a healthy instance, and those of which it does now, in lower case.
    pub(crate) services: Vec<String>,
    pub(crate) running_services: Vec<String>,
    /// Whether it would list members, and whether it does now.
    pub(crate) has_members: bool,
    pub(crate) has_running_members: bool,
    pub(crate) fate: Fate,
    /// The result of its `check`, if that was run.
    pub(crate) check: Option<Result<(), String>>,
    /// The services that it shows now, and would not show.
    pub(crate) lost_services: Vec<String>,
    /// Whether it lists members now, and would list none.
    pub(crate) loses_all_members: bool,
    pub(crate) warnings: Vec<String>,
}

#[derive(Debug)]
pub(crate) enum Fate {
    /// It would have these contents, which may be the present ones.
    Contents(Vec<u8>),
    Held(HoldReason),
    Failed(String),
}

impl FileEffect {
    /// Whether its contents are no secret, although it reads the store.
    pub(crate) fn may_be_shown(&self) -> bool {
        (self.is_public || self.is_declared_public) && !self.gains_secret
    }

    pub(super) fn fails_check(&self) -> bool {
        matches!(self.check, Some(Err(_)))
    }

    /// The contents with which an update would create it, if it is missing.
    pub(super) fn creates(&self) -> Option<&[u8]> {
        match &self.fate {
            Fate::Contents(new) if self.old.is_none() && !self.fails_check() => Some(new),
            _ => None,
        }
    }
}

impl Default for Fate {
    fn default() -> Fate {
        Fate::Failed("it was not rendered".to_owned())
    }
}

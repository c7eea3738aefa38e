//! Finds the files that a reload would give their first encrypted value, although every user can read them.
//!
//! Without a `mode`, an existing file keeps its own, because a service may depend on it. Invariant: a file that has had those values
//! before is not judged, because the reload exposes nothing there.

use super::findings::{Findings, HarmKind};
use crate::config::entry::file::FileRule;
use crate::cx::Cx;
use crate::features::files::{Fate, FileEffect, HoldReason};
use crate::limits::PREVIEW_WAIT;
use crate::model::remedy::argument;
use crate::text::escape;
use villein_core::time::Instant;

#[derive(Debug)]
pub(super) struct Exposure {
    /// The paths of the files that would get such a value.
    candidates: Vec<Vec<u8>>,
    /// Those that every user can read; `None` until the driver has answered.
    public: Option<Vec<Vec<u8>>>,
    /// Set while that answer is awaited.
    until: Option<Instant>,
}

impl Exposure {
    /// `effects` has one element for each of the `rules`.
    pub(super) fn begin(effects: &[FileEffect], rules: &[FileRule], cx: &mut Cx<'_>) -> Exposure {
        let at_risk = effects.iter().zip(rules).filter(|(effect, rule)| is_at_risk(effect, rule));
        let candidates: Vec<Vec<u8>> =
            at_risk.map(|(_, rule)| rule.plan.path.as_os_str().as_encoded_bytes().to_vec()).collect();
        if candidates.is_empty() {
            return Exposure { candidates, public: None, until: None };
        }

        cx.out.find_public(candidates.clone());
        Exposure { candidates, public: None, until: Some(cx.clock.now + PREVIEW_WAIT) }
    }

    /// The driver answers in order, so a late answer for an earlier preview has come before this one's configuration.
    pub(super) fn on_answer(&mut self, public: Vec<Vec<u8>>) {
        self.public = Some(public);
        self.until = None;
    }

    /// Returns whether it has ended.
    pub(super) fn advance(&mut self, now: Instant) -> bool {
        self.until.take_if(|until| *until <= now);
        self.until.is_none()
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.until
    }

    pub(super) fn evaluate(&self, findings: &mut Findings) {
        for path in self.public.as_ref().unwrap_or(&self.candidates) {
            let shown = escape::line(path);
            let why = if self.public.is_some() {
                format!(
                    "every user can read it: set \"mode\": \"0600\" for the file, or run 'chmod o-r {}'",
                    argument(path)
                )
            } else {
                "its disk does not say who can read it: try again".to_owned()
            };
            findings.harm(
                HarmKind::FileExposesSecret,
                &shown,
                format!("{shown} would get an encrypted value, and {why}"),
            );
        }
    }
}

/// Whether the reload exposes a secret if every user can read the file as it is now.
fn is_at_risk(effect: &FileEffect, rule: &FileRule) -> bool {
    let is_written = match &effect.fate {
        Fate::Contents(new) => effect.old.as_ref() != Some(new),
        Fate::Held(HoldReason::Unverified) | Fate::Failed(_) => false,
        // It is written as soon as the reason ends, and no preview precedes that.
        Fate::Held(_) => effect.is_redefined || effect.was_unverified,
    };

    effect.gains_secret && effect.old.is_some() && is_written && !rule.has_mode()
}

//! Remembers that replicas have differed, until an operator dismisses it (store.md 9).
//!
//! Both the leader's host and the other one keep a record. Invariant: a dismissal is confirmed only once it is on the disk.

use super::{Action, Cx, Link, Note};
use crate::store::{Body, Divergence, SEATS};
use crate::text::Text;

impl Link {
    pub fn divergence(&self) -> Option<&Divergence> {
        self.state.divergence.as_ref()
    }

    pub(super) fn on_diverged(&mut self, other: Text, cx: &mut Cx<'_>) {
        let first = || Divergence { hosts: [self.config.name.clone()].into(), since: cx.local.unix_seconds };
        let hosts = &mut self.state.divergence.get_or_insert_with(first).hosts;
        if hosts.len() < SEATS && hosts.insert(other.clone()) {
            cx.out.push(Action::Note(Note::Diverged(other)));
        }
    }

    pub(super) fn on_dismiss(&mut self, from: &Text, number: u64, cx: &mut Cx<'_>) {
        self.state.divergence = None;
        self.send(from, Body::ReportResponse(number, self.report(cx)), cx);
    }

    /// Whether this host reports a divergence, or may after a restart.
    pub(super) fn has_divergence(&self) -> bool {
        [&self.state, &self.saved].into_iter().chain(&self.saving).any(|stored| stored.divergence.is_some())
    }
}

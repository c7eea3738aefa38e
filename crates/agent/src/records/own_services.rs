//! The names of this host's services in `SNAPSHOT.departures`. With them, the next run can tell other agents which services this
//! host has lost while it was down. No other file has those that travel in the tag.
//!
//! Invariant: a file that has the names is rewritten when a service is added. Without them, this host denies no loss.

use std::collections::BTreeSet;

use crate::cx::Cx;
use villein_model::presence::Presence;
use villein_model::service::ServiceName;

type Names = BTreeSet<ServiceName>;

#[derive(Debug, Default)]
pub(super) struct OwnServices {
    /// Those that the previous run has stored.
    previous: Option<Names>,
    /// Those in the file.
    stored: Option<Names>,
    has_new_instance: bool,
}

impl OwnServices {
    pub(super) fn restore(&mut self, names: Option<Vec<String>>) {
        self.previous = names.map(|names| names.into_iter().map(ServiceName).collect());
        self.stored.clone_from(&self.previous);
    }

    pub(super) fn on_new_instance(&mut self) {
        self.has_new_instance = true;
    }

    /// Whether a service was added since the last call, and the file lacks it.
    #[inline]
    pub(super) fn has_outgrown_file(&mut self, cx: &Cx<'_>) -> bool {
        std::mem::take(&mut self.has_new_instance)
            && self
                .stored
                .as_ref()
                .is_some_and(|stored| current(cx).iter().any(|name| !stored.contains(name)))
    }

    /// The names for the next write.
    pub(super) fn store(&mut self, cx: &Cx<'_>) -> Option<Vec<String>> {
        if Presence::of(cx.node.name(), cx.node) == Presence::Running {
            self.stored = Some(current(cx));
        } else if let Some(stored) = &mut self.stored {
            // A host that shuts down takes its instances along, but is expected to bring them back.
            stored.extend(current(cx));
        }
        Some(self.stored.as_ref()?.iter().map(|name| name.0.clone()).collect())
    }

    pub(super) fn on_file_removed(&mut self) {
        self.stored = None;
    }

    /// The services of the previous run that this host has no more; `None` if they are unknown.
    pub(super) fn lost(&self, cx: &Cx<'_>) -> Option<Names> {
        let (previous, current) = (self.previous.as_ref()?, current(cx));
        Some(previous.iter().filter(|name| !current.contains(*name)).cloned().collect())
    }
}

fn current(cx: &Cx<'_>) -> Names {
    cx.services.on(cx.node.name()).map(|instance| ServiceName(instance.service().0.to_owned())).collect()
}

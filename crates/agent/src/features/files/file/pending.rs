//! A render that is under way, and the changes that its snapshot lacks.
//!
//! Only its outcome says what the file depends on, so those changes wait for that. Invariant: a host that is not listed here is
//! as the snapshot has it, unless the list has overflowed.

use crate::cx::Cx;
use crate::cx::ids::FileOwner;
use crate::features::files::job::{Job, Outcome};
use crate::io::render::{RenderId, RenderJob, RenderOutput};
use std::collections::BTreeMap;
use std::sync::Arc;
use villein_core::text::Text;
use villein_model::service::Provider;
use villein_model::service::changes::Change;

/// Hosts whose changes during a render are judged when it ends, within one input. If more change, the file is rendered again.
const RENDER_CHANGED_HOSTS: usize = 512;

/// The result of a request for contents.
#[derive(Debug)]
pub(in crate::features::files) enum Rendering<T> {
    Done(T),
    /// The driver renders them, and answers with this ID.
    Pending(RenderId),
}

#[derive(Debug)]
pub(super) struct Pending {
    pub(super) id: RenderId,
    pub(super) job: Arc<Job>,
    pub(super) changed: BTreeMap<Text, ChangedHost>,
    /// Whether more hosts have changed than that.
    pub(super) has_overflowed: bool,
    pub(super) has_bad_news: bool,
    /// Whether a drain waits for a later state than that of the snapshot.
    pub(super) is_behind_drain: bool,
}

#[derive(Debug)]
pub(super) struct ChangedHost {
    /// Its state in the snapshot.
    pub(super) before: Option<Provider>,
    pub(super) now: Option<Provider>,
}

impl Pending {
    /// Hands a job to the driver.
    pub(super) fn start(job: Job, owner: FileOwner, cx: &mut Cx<'_>) -> Pending {
        let id = cx.ids.new_render(owner);
        let job = Arc::new(job);
        cx.out.render(id, RenderJob(job.clone()));
        Pending {
            id,
            job,
            changed: BTreeMap::new(),
            has_overflowed: false,
            has_bad_news: false,
            is_behind_drain: false,
        }
    }

    pub(super) fn on_host(&mut self, [before, now]: [Option<&Provider>; 2], change: &Change<'_>) {
        self.has_bad_news |= change.is_bad_news();
        if let Some(known) = self.changed.get_mut(change.name) {
            known.now = now.cloned();
        } else if self.changed.len() < RENDER_CHANGED_HOSTS {
            self.changed
                .insert(change.name.clone(), ChangedHost { before: before.cloned(), now: now.cloned() });
        } else {
            self.has_overflowed = true;
        }
    }

    /// Whether the snapshot may have another state of this host than the present one.
    pub(super) fn may_be_behind_on(&self, host: &Text) -> bool {
        self.has_overflowed || self.changed.contains_key(host)
    }

    /// Runs the job here if the driver has not, as in a replay.
    pub(super) fn outcome(&self, output: RenderOutput) -> Outcome {
        output.0.map_or_else(|| self.job.run(), |outcome| *outcome)
    }
}

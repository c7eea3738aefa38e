//! The child that [`Children::spawn_next`](super::Children::spawn_next) has queued behind another one.
//!
//! Invariant: the caller and the predecessor's thread race to start it, and only one of them wins.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use villein_agent::io::{ChildId, Spawn};

/// A queue with room for one child.
#[derive(Clone, Debug, Default)]
pub(crate) struct NextChild(Arc<Mutex<Slot>>);

#[derive(Debug, Default)]
struct Slot {
    queued: Option<Queued>,
    /// The child that was last started from the queue.
    started: Option<ChildId>,
}

#[derive(Debug)]
struct Queued {
    after: ChildId,
    id: ChildId,
    spawn: Spawn,
}

impl NextChild {
    /// Queues a child in place of any other, unless it has started already.
    pub(crate) fn queue(&self, after: ChildId, id: ChildId, spawn: &Spawn) {
        let mut slot = self.lock();
        if slot.started != Some(id) {
            slot.queued = Some(Queued { after, id, spawn: spawn.clone() });
        }
    }

    /// Takes the child that is queued behind `after`, for the caller to start.
    pub(crate) fn take(&self, after: ChildId) -> Option<(ChildId, Spawn)> {
        let mut slot = self.lock();
        let Queued { id, spawn, .. } = slot.queued.take_if(|queued| queued.after == after)?;
        slot.started = Some(id);
        Some((id, spawn))
    }

    /// Makes sure that the queue does not start this child. Returns false if it has done so already.
    pub(crate) fn withdraw(&self, id: ChildId) -> bool {
        let mut slot = self.lock();
        slot.queued.take_if(|queued| queued.id == id);
        slot.started != Some(id)
    }

    fn lock(&self) -> MutexGuard<'_, Slot> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

//! Renders, which the driver runs away from its event loop.
//!
//! A render is a pure function of its job, and drivers see both ends only as opaque values. So a recording needs no output: an
//! agent that gets an empty one runs the job itself, with the same result. Invariant: neither type shows its contents, which
//! may have secrets.

use crate::features::files::job::{Job, Outcome};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::Arc;

/// Identifies a render; chosen by the agent, never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RenderId(pub u64);

/// A file to render, with the state of the cluster that it is rendered from. Clones share it.
#[derive(Clone)]
pub struct RenderJob(pub(crate) Arc<Job>);

/// The result of a [`RenderJob`]. The default is empty, and has the agent run the job within that input.
#[derive(Clone, Default)]
pub struct RenderOutput(pub(crate) Option<Box<Outcome>>);

impl RenderJob {
    /// Renders the file. That can take seconds, and needs the stack of a main thread.
    pub fn run(&self) -> RenderOutput {
        RenderOutput(Some(Box::new(self.0.run())))
    }
}

impl PartialEq for RenderJob {
    fn eq(&self, other: &RenderJob) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl fmt::Debug for RenderJob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("RenderJob").field(&self.0.path()).finish()
    }
}

impl fmt::Debug for RenderOutput {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("RenderOutput")
    }
}

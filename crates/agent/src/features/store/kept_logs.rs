//! The logs that this host's replicas have set aside. Each may be the only copy of some keys, so only an operator removes it.
//!
//! The agent looks for them itself, because a former voter runs no replica. A host without any has no timer.

use crate::cx::Cx;
use villein_core::store::{Link, ReplicaId};
use villein_core::time::{Duration, Instant};
use villein_model::text::escape;

/// Pause between two looks at whether the logs that were set aside are still there.
const STORE_KEPT_LOGS_RECHECK: Duration = Duration::from_secs(5);

/// Time for a replica to rename its log.
const RENAME: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct KeptLogs {
    pub(super) paths: Vec<String>,
    has_looked: bool,
    /// The replica ID at the last look. A replica that sets its log aside gives up its ID.
    id: Option<ReplicaId>,
    pub(super) look_at: Option<Instant>,
}

impl KeptLogs {
    /// Lists the replica's directory if it may have changed.
    pub(super) fn follow(&mut self, link: &Link, cx: &mut Cx<'_>) {
        let is_due = self.look_at.take_if(|at| *at <= cx.clock.now).is_some();
        let is_new = !self.has_looked && link.list().is_some();
        if (is_due || is_new || self.id != link.id())
            && let Some(directory) = cx.settings.state_file("store")
        {
            self.has_looked = true;
            self.id = link.id();
            cx.out.list_directory(directory);
        }
    }

    /// The replica renames the file only after it has said so.
    pub(super) fn on_set_aside(&mut self, now: Instant) {
        self.look_at = Some(now + RENAME);
    }

    pub(super) fn on_listed(&mut self, names: &[String], cx: &Cx<'_>) {
        let directory = cx.settings.state_file("store").unwrap_or_default();
        let path =
            |name: &String| escape::line(directory.join(name).as_os_str().as_encoded_bytes()).into_owned();
        self.paths = names.iter().filter(|name| name.starts_with("log.old")).map(path).collect();
        self.look_at = (!self.paths.is_empty()).then(|| cx.clock.now + STORE_KEPT_LOGS_RECHECK);
    }
}

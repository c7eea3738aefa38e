//! Raises the version of the log when a write first needs that (store.md 8).
//!
//! Invariant: the leader proposes a version only while every replica answers and supports it. One that is down may have been
//! rolled back meanwhile.

use super::{Action, Replica};
use crate::kv::UpgradeRequest;
use villein_core::time::Instant;

impl Replica {
    /// An agent repeats a request that is neither answered nor refused.
    pub(super) fn serve_upgrades(&mut self, now: Instant, out: &mut Vec<Action>) {
        for request in self.service.take_upgrade_requests() {
            if request.version > self.log().last_version() {
                self.propose_upgrade(&request, now, out);
            }
            // Every answer has the log's version.
            self.service.acknowledge(&request);
        }
    }

    fn propose_upgrade(&mut self, request: &UpgradeRequest, now: Instant, out: &mut Vec<Action>) {
        let mut supported = None;
        self.reconfigure(now, out, |reconfiguration, view| {
            supported = reconfiguration.supported_version(view);
            None
        });
        match supported {
            Some(version) if version >= request.version => request.propose(&mut self.node),
            Some(_) => self.service.refuse(request),
            None => {}
        }
    }
}

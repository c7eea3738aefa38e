//! Whether a host without an encryption key admits other hosts.
//!
//! The packages start an agent before the operator has made any decision. Without a key, any host of its network could join
//! it, take its traffic and run its handlers. So a new host is closed until `villein init` or a join token gives it a key.
//!
//! Invariant: a host that has had a peer, or is told to look for one, is never closed. So clusters without a key keep working.

use crate::cx::Cx;
use crate::cx::state_file::StateFile;
use villein_config::Settings;
use villein_core::Node;

#[derive(Debug)]
pub(super) struct Admission {
    /// Whether the host has never had a peer. [`StateFile::Unjoined`] keeps that across restarts.
    is_unjoined: bool,
    /// Whether its settings have it join or discover other hosts.
    seeks_peers: bool,
}

impl Admission {
    pub(super) fn new(settings: &Settings) -> Admission {
        let seeks_peers =
            !settings.start_join.is_empty() || !settings.retry_join.is_empty() || settings.discover.is_some();
        Admission { is_unjoined: settings.is_unjoined, seeks_peers }
    }

    pub(super) fn on_tick(&mut self, cx: &mut Cx<'_>) {
        if self.is_unjoined && cx.node.others_live() {
            self.is_unjoined = false;
            StateFile::Unjoined.remove(cx);
        }
    }

    pub(super) fn is_closed(&self, settings: &Settings, node: &Node) -> bool {
        self.is_unjoined
            && !self.seeks_peers
            && !settings.dynamic.allows_unencrypted_join
            && node.keyring().is_none()
            && !node.others_live()
    }
}

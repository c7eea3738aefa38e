//! Makes the state directory this agent's own before any part reads it, and decides how a new or cloned host finds its cluster.
//!
//! Lease files and keys are never dropped: forgetting a vote is unsafe, and an image may hold the keys on purpose.

use super::Agent;
use crate::cx::state_file::StateFile;
use crate::features::health::without_drains;
use std::net::SocketAddr;
use std::path::PathBuf;
use villein_config::Settings;
use villein_core::note::Level;
use villein_core::snapshot::{Owner, Restored, Snapshot};
use villein_model::text::escape;

pub(super) fn claim(snapshot: &mut Snapshot, settings: &mut Settings, machine: u64) {
    let node = &settings.node;
    let claimant =
        Owner { name: node.name.clone(), addr: SocketAddr::new(node.addr.ip(), node.port), machine };
    settings.state_owner = Some(claimant.clone());
    let needs_members =
        settings.start_join.is_empty() && settings.retry_join.is_empty() && settings.discover.is_none();
    let Some(Owner { name, addr, .. }) = snapshot.claim(claimant, needs_members) else { return };
    settings.is_state_copied = true;
    // The tags file may show the drains of the original.
    snapshot.restored.drained = without_drains().into();
    let tags = if settings.tags_file.is_some() { "It keeps the tags in the tags file. " } else { "" };
    let members = if needs_members {
        "It joins the members in the snapshot, because the configuration names no other way to join"
    } else {
        "It joins only through its configuration"
    };
    let text = format!(
        "the snapshot is a copy from {} ({addr}), so this agent starts as a new member, without that host's drain, \
         runtime tags and queued events. {tags}{members}",
        escape::line(&name)
    );
    settings.start_lines.push((Level::Warn, text));
}

impl Agent {
    /// The state files of another host; `None` unless this agent's snapshot is a copy.
    ///
    /// The driver removes them and empties the events file before the first input. Once the agent has rewritten the snapshot,
    /// nothing would tell the next agent that they are copies.
    pub fn copied_files(&self) -> Option<Vec<PathBuf>> {
        let paths = StateFile::PERSONAL.iter().filter_map(|file| file.path(&self.settings));
        self.settings.is_state_copied.then(|| paths.collect())
    }

    /// Where the store's log would be. The driver looks for it before the first input, so that no command can overlook its keys.
    pub fn store_log(&self) -> Option<PathBuf> {
        self.settings.state_file("store").map(|directory| directory.join("log"))
    }
}

/// Has a host that has not joined yet retry the token's addresses. Any other only checks them as seeds, because it may outlive them all.
pub(super) fn add_token_seeds(settings: &mut Settings, restored: &Restored) {
    let is_new =
        restored.seeds.is_empty() && restored.alive.iter().all(|(name, _)| *name == settings.node.name);
    if is_new || settings.is_state_copied {
        settings.retry_join.extend(settings.enrollment.seeds());
    }
}

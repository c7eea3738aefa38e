//! What the other crates of this workspace use. It is outside the compatibility promise, and may change in any release.

use crate::Node;

/// Whether the last write of the node's snapshot has failed, so that the next node would not know what this one does.
pub fn is_snapshot_behind(node: &Node) -> bool {
    node.serf.is_snapshot_behind()
}

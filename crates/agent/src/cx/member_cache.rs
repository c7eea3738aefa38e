//! All members as records, which files and responses share, and the number by which a response tells that it is outdated.

use std::sync::Arc;
use villein_core::Node;
use villein_model::records;
use villein_rpc::response::Member;

#[derive(Debug, Default)]
pub(crate) struct MemberCache {
    node_inputs: u64,
    records: Option<Records>,
}

#[derive(Debug)]
struct Records {
    /// State of the member table of which they were made.
    changes: u64,
    members: Arc<[Member]>,
    /// Whether they were used since the node's last tick.
    is_used: bool,
}

impl MemberCache {
    /// Takes note that the node gets an input. The records stay for as long as they are used.
    pub(crate) fn invalidate(&mut self, is_tick: bool) {
        self.records.take_if(|records| is_tick && !std::mem::take(&mut records.is_used));
        self.node_inputs += 1;
    }

    /// The number of the node's inputs. Any of them may change a coordinate or a protocol version, which no other counter follows.
    pub(crate) fn node_inputs(&self) -> u64 {
        self.node_inputs
    }

    /// All members, sorted by name.
    pub(crate) fn records(&mut self, node: &Node) -> Arc<[Member]> {
        let changes = node.changes();
        self.records.take_if(|records| records.changes != changes);
        let members = || node.members().map(|member| records::of_member(&member)).collect();
        let records =
            self.records.get_or_insert_with(|| Records { changes, members: members(), is_used: true });
        records.is_used = true;
        records.members.clone()
    }
}

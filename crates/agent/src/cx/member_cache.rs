//! Keeps the answers about members until the node gets its next input.
//!
//! Programs that watch a cluster ask much more often than the cluster changes, and encoding all members is most of the
//! work. Invariant: an answer is never older than the node's last input.

use crate::model::records;
use std::sync::Arc;
use villein_core::Node;
use villein_core::text::Text;
use villein_rpc::Reply;
use villein_rpc::response::Member;

/// Encoded lists of members; empty until a client asks for one.
#[derive(Debug, Default)]
pub(crate) struct MemberCache {
    /// All members, for clients of RPC.
    all: Option<Vec<u8>>,
    /// The list that a client of HTTP asked for last, with the parameters of that request.
    chosen: Option<(Vec<(Text, Text)>, Arc<[u8]>)>,
    records: Option<Records>,
}

/// All members as records, which files and answers share.
#[derive(Debug)]
struct Records {
    /// State of the member table of which they were made.
    changes: u64,
    members: Arc<[Member]>,
    /// Whether they were used since the node's last tick.
    is_used: bool,
}

impl MemberCache {
    /// Drops the answers, because the node gets an input. The records stay for as long as they are used.
    pub(crate) fn invalidate(&mut self, is_tick: bool) {
        self.records.take_if(|records| is_tick && !std::mem::take(&mut records.is_used));
        (self.all, self.chosen) = (None, None);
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

    /// Body of the answer with all members, encoded if necessary.
    pub(crate) fn of(&mut self, node: &Node) -> &[u8] {
        self.all.get_or_insert_with(|| {
            let mut bytes = Vec::new();
            let members = node.members().map(|member| records::of_member(&member)).collect();
            Reply::Members(members).encode(&mut bytes);
            bytes
        })
    }

    /// Body of the answer to a request of HTTP with these parameters, which `make` encodes if necessary.
    pub(crate) fn chosen(
        &mut self,
        parameters: &[(Text, Text)],
        make: impl FnOnce() -> Result<Vec<u8>, String>,
    ) -> Result<Arc<[u8]>, String> {
        match &self.chosen {
            Some((known, body)) if known == parameters => Ok(body.clone()),
            _ => {
                let body: Arc<[u8]> = make()?.into();
                self.chosen = Some((parameters.to_vec(), body.clone()));
                Ok(body)
            }
        }
    }
}

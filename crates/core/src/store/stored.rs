//! The agent's own file about the store (store.md 5). With it, a voter grants leases even if its replica cannot start.

use std::collections::BTreeSet;

use super::list::{ListVersion, ReplicaId, VoterList};
use super::{appended, encode};
use crate::text::Text;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh64::xxh64;

const MAGIC: &[u8] = b"villein voter 1\n";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stored {
    /// Name of the node that has written it.
    pub owner: Text,
    pub id: Option<ReplicaId>,
    pub list: Option<VoterList>,
    /// When the first list arrived, in seconds since 1970.
    pub since: i64,
    /// Set until an operator dismisses it.
    #[serde(deserialize_with = "appended::or_default", skip_serializing_if = "appended::is_default")]
    pub divergence: Option<Divergence>,
}

/// Replicas were found to have different contents after the same entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Divergence {
    /// Their hosts.
    pub hosts: BTreeSet<Text>,
    /// When this host first learned of it, in seconds since 1970.
    pub since: i64,
}

impl Stored {
    pub(super) fn version(&self) -> Option<ListVersion> {
        self.list.as_ref().map(|list| list.version)
    }

    pub fn encode(&self) -> Vec<u8> {
        let body = encode(self);
        [MAGIC, &xxh64(&body, 0).to_le_bytes(), &body].concat()
    }

    /// Returns `None` if the file is damaged.
    pub fn decode(file: &[u8]) -> Option<Stored> {
        let (sum, body) = file.strip_prefix(MAGIC)?.split_first_chunk()?;
        let stored: Stored = postcard::from_bytes(body).ok()?;
        let is_intact = u64::from_le_bytes(*sum) == xxh64(body, 0);
        let is_valid = stored.id != Some(0) && stored.list.iter().all(VoterList::is_valid);
        (is_intact && is_valid).then_some(stored)
    }
}

//! What catalogs send each other (catalog.md 3), in postcard. A new message goes at the end of its enum.

use super::list::{Change, Hash, List};
use crate::limits::CATALOG_PACKET;
use crate::text::Text;
use crate::wire::native;
use serde::{Deserialize, Serialize};

/// Orders the states of one host's list. The hash decides between two runs of an agent that have used the same version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Stamp {
    pub(super) version: u64,
    pub(super) hash: Hash,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Datagram {
    /// Name of the sender. Behind NAT, the source address does not say it.
    pub(super) from: Text,
    pub(super) message: Message,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Message {
    Delta(Delta),
    Digest(Digest),
    /// Asks the receiver for a delta about its own list, of which the sender has this stamp.
    Inquiry(Stamp),
}

/// A new state of a list. A receiver that cannot make it from its own copy fetches it from the sender.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Delta {
    pub(super) owner: Text,
    pub(super) stamp: Stamp,
    /// Whether the changes apply to an empty list, and not to the previous state.
    pub(super) is_whole: bool,
    pub(super) changes: Vec<Change>,
}

impl Delta {
    /// A delta that only announces a stamp.
    pub(super) fn bare(owner: Text, stamp: Stamp) -> Delta {
        Delta { owner, stamp, is_whole: false, changes: Vec::new() }
    }

    /// The delta from `base` to `list`, which is bare if the changes do not fit in a datagram.
    pub(super) fn between(owner: Text, stamp: Stamp, base: Option<&List>, list: &List) -> Delta {
        let changes = base.unwrap_or(&List::default()).diff(list);
        let delta = Delta { owner, stamp, is_whole: base.is_none(), changes };
        if encode(&delta).len() > CATALOG_PACKET { Delta::bare(delta.owner, stamp) } else { delta }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Digest {
    /// Covers the stamps of all live members.
    pub(super) sum: Hash,
    pub(super) is_synced: bool,
    pub(super) reply: WantsReply,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum WantsReply {
    Never,
    IfDifferent,
    Always,
}

/// The only message of the caller in a call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Request {
    /// The caller's sum for each group of members.
    Compare(Vec<[u8; 4]>),
    Fetch(Vec<Text>),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Response {
    /// The stamps in the groups that differ.
    Stamps { stamps: Vec<(Text, Stamp)>, is_synced: bool },
    /// The lists of the first `covered` owners that were asked for, as far as they are known, with their versions.
    Lists { lists: Vec<(Text, u64, List)>, covered: u32 },
}

pub(super) fn encode(message: &impl Serialize) -> Vec<u8> {
    let mut bytes = Vec::new();
    native::append(message, &mut bytes);
    bytes
}

//! The catalog's messages (catalog.md 3). They are released, so the emulated members work with every agent.

use serde::{Deserialize, Serialize};
use villein_agent::agent::catalog::CATALOG_MARK;
use villein_core::catalog::Instance;
use villein_core::text::Text;
use villein_core::wire::native;
use xxhash_rust::xxh64::xxh64;

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Stamp {
    pub(super) version: u64,
    hash: [u8; 8],
}

impl Stamp {
    /// The instances must be sorted by ID.
    pub(super) fn new(version: u64, instances: &[Instance]) -> Stamp {
        let mut bytes = Vec::new();
        for instance in instances {
            native::append(instance, &mut bytes);
        }
        Stamp { version, hash: xxh64(&bytes, 0).to_be_bytes() }
    }
}

#[derive(Serialize, Deserialize)]
pub(super) enum Datagram {
    Delta { owner: Text, stamp: Stamp, is_whole: bool, edits: Vec<Edit> },
    Digest { sum: [u8; 8], is_synced: bool, reply: WantsReply },
    Inquiry(Stamp),
}

impl Datagram {
    /// The body of a *tell* from this member.
    pub(super) fn encode(&self, from: &str) -> Vec<u8> {
        encode(&(CATALOG_MARK, from, self))
    }

    /// Returns `None` if the *tell* is not for the catalog.
    pub(super) fn decode(body: &[u8]) -> Option<Datagram> {
        let (_from, datagram): (&[u8], Datagram) =
            postcard::from_bytes(body.strip_prefix(&CATALOG_MARK)?).ok()?;
        Some(datagram)
    }
}

#[derive(Serialize, Deserialize)]
pub(super) enum Edit {
    Put(Instance),
    Remove(Text),
    State(Text, u8),
}

#[derive(Serialize, Deserialize)]
pub(super) enum WantsReply {
    Never,
    IfDifferent,
    Always,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Request {
    Compare(Vec<[u8; 4]>),
    Fetch(Vec<Text>),
}

#[derive(Serialize)]
pub(super) enum Response<'a> {
    Stamps { stamps: Vec<(&'a str, Stamp)>, is_synced: bool },
    Lists { lists: Vec<(&'a str, u64, &'a [Instance])>, covered: u32 },
}

pub(super) fn encode(value: &impl Serialize) -> Vec<u8> {
    let mut bytes = Vec::new();
    native::append(value, &mut bytes);
    bytes
}

//! IDs of children, file operations, calls and fan-outs, with their owners, so that each result reaches only its owner.
//!
//! Invariant: a child and a call are known from their start to their end. The ID of a file operation encodes its owner, and
//! each owner has its own counter.

use std::collections::BTreeMap;

use crate::io::render::RenderId;
use villein_core::io::StreamId;
use villein_model::io::{ChildId, FileId};

/// Part that starts children.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ChildOwner {
    Handlers,
    Files,
    Health,
    Exec,
    Guards,
    Lifecycle,
    Alerts,
    Reload,
    Sites,
    Backends,
    Jobs,
}

/// Part that works on files. Its place here is the first byte of its numbers, which recordings hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FileOwner {
    Files,
    Voter,
    Guards,
    Http,
    CatchUp,
    History,
    Instances,
    Catalog,
    Readers,
    Drains,
    Departures,
    Leaders,
    Store,
    KeyAge,
    Alerts,
    Exec,
    Standbys,
    Reload,
    Cluster,
    Refused,
    Jobs,
}

/// Part that talks in calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CallOwner {
    FanOut,
    Doctor,
    Duties,
    Exec,
    Drain,
    Store,
    Status,
    Why,
    Catalog,
    Expulsion,
    Alerts,
    Security,
    Backends,
}

/// Part that asks several agents at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FanOutOwner {
    Duties,
    Leaders,
    Status,
    Why,
    Catalog,
    Expulsion,
    Alerts,
    Security,
    Reload,
    Departures,
}

/// Numbers that were given out, and their owners.
#[derive(Debug, Default)]
pub(crate) struct Ids {
    next_child: u64,
    next_fan_out: u64,
    next_store_request: u64,
    next_file: BTreeMap<FileOwner, u64>,
    pub(crate) children: BTreeMap<ChildId, ChildOwner>,
    pub(crate) calls: BTreeMap<StreamId, CallOwner>,
}

impl Ids {
    /// A number for the next child.
    pub(crate) fn new_child(&mut self, owner: ChildOwner) -> ChildId {
        let id = ChildId(self.next_child);
        self.next_child += 1;
        self.children.insert(id, owner);
        id
    }

    pub(crate) fn new_fan_out(&mut self) -> u64 {
        self.next_fan_out += 1;
        self.next_fan_out
    }

    pub(crate) fn new_store_request(&mut self) -> u64 {
        self.next_store_request += 1;
        self.next_store_request
    }

    /// A number for the next operation on a file.
    pub(crate) fn new_file(&mut self, owner: FileOwner) -> FileId {
        let next = self.next_file.entry(owner).or_default();
        *next += 1;
        owner.id(*next - 1)
    }

    /// A number for the next render. It encodes its owner as that of a file operation does.
    pub(crate) fn new_render(&mut self, owner: FileOwner) -> RenderId {
        RenderId(self.new_file(owner).0)
    }
}

impl FileOwner {
    /// Number of an operation of this part, which has had so many before.
    pub(crate) fn id(self, count: u64) -> FileId {
        FileId((self as u64) << 56 | count)
    }

    pub(crate) fn of(id: FileId) -> Option<FileOwner> {
        let all = [
            FileOwner::Files,
            FileOwner::Voter,
            FileOwner::Guards,
            FileOwner::Http,
            FileOwner::CatchUp,
            FileOwner::History,
            FileOwner::Instances,
            FileOwner::Catalog,
            FileOwner::Readers,
            FileOwner::Drains,
            FileOwner::Departures,
            FileOwner::Leaders,
            FileOwner::Store,
            FileOwner::KeyAge,
            FileOwner::Alerts,
            FileOwner::Exec,
            FileOwner::Standbys,
            FileOwner::Reload,
            FileOwner::Cluster,
            FileOwner::Refused,
            FileOwner::Jobs,
        ];
        all.get((id.0 >> 56) as usize).copied()
    }
}

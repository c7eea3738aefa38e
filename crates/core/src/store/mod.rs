//! What every agent knows of the replicated log: the voter list that it decides, and the way to its replicas.
//!
//! [`Link`] is a state machine beside the node. The replica itself is in the crate `villein-store`, and runs in a process of
//! its own. `docs/protocol/store.md` specifies both.

mod appended;
pub mod kv;
mod link;
mod list;
mod message;
mod observation;
mod pipe;
mod stored;
mod version;

#[cfg(test)]
mod tests;

pub use crate::lease::managed::{LeaseStatus, adopt, lease_status, resume_leases, uses_other_list};
pub use link::{
    Action, Command, Config, Conflict, DepartureKind, Input, Inventory, Link, Local, LogCopy, Note, Outcome,
    Recovery,
};
pub use list::{ListVersion, LogId, Phase, ReplicaId, Role, SEATS, Seat, VoterList, are_related};
pub use message::{
    Body, Envelope, HostDetails, HostReport, Intent, Margin, Part, Poll, Progress, ProgressDetails, Refusal,
    Request, StaticList, Step,
};
pub use observation::{Leadership, Observation, Replication};
pub use pipe::{Frames, Host, HostChange, Open, Position, Status, ToAgent, ToReplica, UnownedLog, frame};
pub use stored::{Divergence, Stored};
pub use version::LogVersion;

/// The postcard encoding of a value.
pub fn encode(value: &impl serde::Serialize) -> Vec<u8> {
    let mut bytes = Vec::new();
    crate::wire::native::append(value, &mut bytes);
    bytes
}

//! Members and their changes.

use crate::shared::{Handle, stream};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use villein_rpc::response::{self, TextMap};

/// A member of the cluster. Bytes in its name and tags that are not UTF-8 are replaced.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Member {
    /// Unique in the cluster.
    pub name: String,
    /// Its gossip address.
    pub addr: SocketAddr,
    /// What it says about itself.
    pub tags: BTreeMap<String, String>,
    /// Whether it is there.
    pub status: MemberStatus,
    /// False while its host is drained or shuts down, or a health check of the host fails.
    pub is_in_service: bool,
}

/// Whether a [`Member`] is there.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum MemberStatus {
    /// It responds.
    Alive,
    /// It has stopped responding. It may come back.
    Failed,
    /// It has left on purpose.
    Left,
}

/// A change of a member, with its new state.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum MemberChange {
    /// It is new, or is back.
    Joined(Member),
    /// Its tags or its address have changed, or whether it is in service.
    Updated(Member),
    /// It has stopped responding.
    Failed(Member),
    /// It has left on purpose.
    Left(Member),
}

impl MemberChange {
    /// The member as it is now.
    pub fn member(&self) -> &Member {
        let (MemberChange::Joined(member)
        | MemberChange::Updated(member)
        | MemberChange::Failed(member)
        | MemberChange::Left(member)) = self;
        member
    }
}

/// The stream of [`Cluster::member_changes`](crate::Cluster::member_changes).
///
/// Applying its items in order always yields the live members. A reader that falls behind gets one net change for each member.
#[derive(Debug)]
#[must_use = "streams do nothing unless they are read"]
pub struct MemberChanges(pub(crate) Handle);

stream!(MemberChanges, MemberChange, |client, id, _| client.members.next(id));

impl Member {
    pub(crate) fn of(record: &response::Member) -> Option<Member> {
        let status = match &*record.status {
            b"alive" | b"leaving" => MemberStatus::Alive,
            b"failed" => MemberStatus::Failed,
            _ => MemberStatus::Left,
        };
        Some(Member {
            name: record.name.to_string(),
            addr: SocketAddr::new(record.ip()?, record.port),
            tags: tags(&record.tags),
            status,
            is_in_service: !record.tags.contains_key(&b"villein_out"[..]),
        })
    }
}

/// The tags without those that the agent sets itself.
pub(crate) fn tags(all: &TextMap) -> BTreeMap<String, String> {
    let own = all.iter().filter(|(name, _)| {
        !matches!(name.as_bytes(), b"villein_out" | b"villein_services" | b"villein_instance")
    });
    own.map(|(name, value)| (name.to_string(), value.to_string())).collect()
}

//! The voters of leases as this host knows them: those of the store's list, or else those of `lease_voters`.

use super::presence::Presence;
use crate::out_of_service::is_in_maintenance;
use crate::text::time::span;
use std::net::SocketAddr;
use villein_core::Node;
use villein_core::member::Member;
use villein_core::store::{Leadership, Link, Phase, ReplicaId, Seat, UnownedLog, VoterList};
use villein_core::text::Text;
use villein_core::time::Duration;

#[derive(Debug, Default)]
pub struct Voters {
    /// Whether the stored list has been read. Until then the other fields are those of the configuration.
    pub are_known: bool,
    pub lease_time: Duration,
    names: Vec<Text>,
    /// The further voters of a joint list.
    incoming: Vec<Text>,
    list: Option<VoterList>,
    id: Option<ReplicaId>,
}

impl Voters {
    pub fn configured(names: &[Text], lease_time: Duration, are_known: bool) -> Voters {
        Voters { are_known, lease_time, names: names.to_vec(), ..Voters::default() }
    }

    /// The voters of a link, on a host with this static list.
    pub fn of(link: &Link, names: &[Text], lease_time: Duration) -> Voters {
        let mut voters = Voters {
            list: link.list().cloned(),
            id: link.id(),
            ..Voters::configured(names, lease_time, true)
        };
        if !link.allows_static_list() {
            voters.names.clear();
        }
        if let Some(list) = link.list().filter(|list| list.is_in_force()) {
            let is_present = |seat: &&Seat| seat.is_outgoing || list.phase != Phase::Joint;
            let name = |seat: &Seat| seat.name.clone();
            voters.names = list.lease_voters().filter(is_present).map(name).collect();
            voters.names.sort();
            voters.incoming =
                list.lease_voters().map(name).filter(|name| !voters.names.contains(name)).collect();
            voters.lease_time = list.lease_time;
        }
        voters
    }

    /// The ID of the cluster's store.
    pub fn store(&self) -> Option<u64> {
        self.list.as_ref().map(|list| list.version.log.store)
    }

    /// The store's list once it is in force, and this host's replica ID.
    pub fn managed(&self) -> Option<(&VoterList, Option<ReplicaId>)> {
        Some((self.list.as_ref().filter(|list| list.is_in_force())?, self.id))
    }

    /// Whether this host has a list. During a recovery it has no names.
    pub fn exist(&self) -> bool {
        !self.names.is_empty() || self.managed().is_some()
    }

    /// Whether it is certain that no lease can be asked for.
    pub fn are_absent(&self) -> bool {
        self.are_known && !self.exist()
    }

    /// The voters of which a majority knows every lease. While they change, these are the old ones.
    pub fn names(&self) -> &[Text] {
        &self.names
    }

    /// All hosts that are asked for leases.
    pub fn all(&self) -> impl Iterator<Item = &Text> {
        self.names.iter().chain(&self.incoming)
    }

    pub fn includes(&self, name: &[u8]) -> bool {
        self.all().any(|voter| **voter == *name)
    }

    /// The address of a voter in the store's list.
    pub fn address(&self, name: &[u8]) -> Option<SocketAddr> {
        self.list.as_ref()?.seats.iter().rfind(|seat| *seat.name == *name).map(|seat| seat.addr)
    }

    /// The last known leader of the store's log.
    pub fn leader(&self) -> Option<&Text> {
        let (list, _) = self.managed()?;
        list.seat(list.leader).map(|seat| &seat.name)
    }

    /// How many more voters may fail, going by the member list; `None` without a quorum.
    pub fn spare(&self, node: &Node) -> Option<usize> {
        match self.managed() {
            Some((list, _)) => list.lease_spare(|seat| may_work(seat, node)),
            None => self
                .names
                .iter()
                .filter(|name| Presence::of(name, node).is_alive())
                .count()
                .checked_sub(self.names.len() / 2 + 1),
        }
    }

    /// How many more working replicas may fail, going by the leader's last word too; `None` if the store does not work.
    pub fn tolerance(&self, leadership: &Leadership, node: &Node) -> Option<usize> {
        let Some((list, _)) = self.managed() else { return self.spare(node) };
        match leadership {
            Leadership::Unknown => list.least_spare(|seat| may_work(seat, node)),
            Leadership::Held(observation) if observation.commits() => {
                list.least_spare(|seat| observation.works(seat.id) && may_work(seat, node))
            }
            Leadership::Held(_) | Leadership::Vacant => None,
        }
    }

    /// Whether the member list shows a quorum without this host, and without all others in maintenance.
    pub fn can_spare_this_host(&self, node: &Node) -> bool {
        let remains = |name: &Text| **name != *node.name() && stays(name, node);
        match self.managed() {
            Some((list, id)) => {
                !id.and_then(|id| list.seat(id)).is_some_and(Seat::is_needed)
                    || list.has_quorum(|seat| !seat.is_evicted && remains(&seat.name))
            }
            None => {
                !self.includes(node.name())
                    || self.names.iter().filter(|name| remains(name)).count() > self.names.len() / 2
            }
        }
    }

    /// Whether a host has a replica, as a voter or as a learner.
    pub fn has_seat(&self, name: &Text) -> bool {
        self.managed().is_some_and(|(list, _)| list.seats.iter().any(|seat| seat.name == *name))
    }

    /// The log line for the step from these earlier voters, if people care about it.
    pub fn news(&self, earlier: &Voters) -> Option<String> {
        let (list, _) = self.managed()?;
        if earlier.managed().is_some_and(|(old, _)| old.fingerprint() == list.fingerprint()) {
            return None;
        }
        let mut names: Vec<Text> =
            list.seats.iter().filter(|seat| seat.votes).map(|seat| seat.name.clone()).collect();
        names.sort();
        let names = names.iter().map(Text::to_string).collect::<Vec<_>>().join(", ");
        Some(match list.phase {
            Phase::Recovering(_) => {
                "an operator is recovering the quorum; the earlier voters no longer count".to_owned()
            }
            Phase::Joint => format!("voters are changing to {names}"),
            Phase::Stable | Phase::Adopting => format!("voters: {names}"),
        })
    }
}

/// Whether the managed voters have no quorum without these hosts, however well the others are.
pub fn lacks_quorum_without(absent: &[Text], voters: &Voters) -> bool {
    voters.managed().is_some_and(|(list, _)| !list.has_quorum(|seat| !absent.contains(&seat.name)))
}

/// Whether the member list leaves it possible that a replica works.
pub fn may_work(seat: &Seat, node: &Node) -> bool {
    !seat.is_evicted && Presence::of(&seat.name, node).is_alive()
}

/// Whether a voter will still be there after the maintenance that has begun.
pub fn stays(name: &[u8], node: &Node) -> bool {
    Presence::of(name, node).is_alive() && node.member(name).is_some_and(|member| !is_in_maintenance(&member))
}

/// Why a member that takes no calls cannot vote. The snapshot does not say which agent a member runs.
pub fn why_no_calls(member: &Member, node: &Node) -> &'static str {
    if Presence::of_member(member, node) == Presence::Running {
        "it runs Serf or an unsupported release of Villein, so it cannot vote"
    } else {
        "its agent has not answered"
    }
}

pub fn zone(member: &Member) -> Text {
    member.tags.get(&b"zone"[..]).cloned().unwrap_or_default()
}

/// Whose log it was, and what it holds, as a phrase. It is not escaped.
pub fn describe_unowned(log: &UnownedLog, unix_seconds: i64) -> String {
    let age = |modified| {
        span(Duration::from_secs(u64::try_from(unix_seconds.saturating_sub(modified)).unwrap_or(0)))
    };
    let when = log.modified.map_or_default(|modified| format!(" {} ago", age(modified)));
    let keys = if log.keys == 1 { "key" } else { "keys" };
    format!("last written by {}{when}, with {} {keys}", log.owner, log.keys)
}

//! The rules about keys and sessions.
//!
//! The cluster chooses its voters, so who they are comes from the hosts' disks. Whether they are healthy comes from the world.

use super::rest::present;
use super::{Oracle, Rule, Verdict};
use crate::agents::plan::{name, time};
use crate::agents::site::keys::{SETTING_FILE, TTL, stored};
use crate::agents::site::machine::SNAPSHOT;
use crate::agents::site::{SiteHost, SiteWorld};
use crate::network::{HostId, Transport};
use villein_core::store::{Role, Seat, VoterList};
use villein_core::time::Duration;

/// Time in which a client that retries is served. A leader may take 5 s to give way, and a request 6 s to fail.
const SERVED: Duration = Duration::from_secs(12);

/// The same while syncs take 2 s, which an election needs several of in a row.
const SERVED_SLOWLY: Duration = Duration::from_secs(45);

/// Longest pause before a replica that has failed starts again.
const RESTART: Duration = Duration::from_secs(16);

impl Oracle {
    pub(super) fn keys(&mut self, world: &SiteWorld<'_>) -> Verdict {
        if !world.env.uses_keys {
            return Ok(());
        }
        for host in &world.hosts {
            let client = &host.key_client;
            if let Some(read) = &client.last_read {
                self.require(Rule::KeysAreKept, read.possible.contains(&read.value), || {
                    format!("{} has read {}, expected one of {:?}", name(host.id), read.value, read.possible)
                })?;
            }
            if let Some(age) = client.session_age {
                self.require(Rule::SessionsLast, age >= TTL, || {
                    format!("the session of {} has ended {age:?} after its renewal", name(host.id))
                })?;
            }
            self.service(world, host)?;
        }
        Ok(())
    }

    fn service(&mut self, world: &SiteWorld<'_>, host: &SiteHost) -> Verdict {
        let Some(waiting_since) = host.key_client.waiting_since.filter(|_| reaches_majority(world, host))
        else {
            self.unserved.remove(&host.id);
            return Ok(());
        };
        // Each operation may cause another election.
        let since = (*self.unserved.entry(host.id).or_insert(world.now))
            .max(waiting_since)
            .max(world.env.operated_at);
        let has_slow_syncs = world.hosts.iter().any(|host| host.slow_syncs_until > since);
        self.require(
            Rule::StoreServes,
            world.now.since(since) <= if has_slow_syncs { SERVED_SLOWLY } else { SERVED },
            || {
                format!(
                    "the client on {} has been waiting since {}: {}",
                    name(host.id),
                    time(since),
                    host.key_client.last_error
                )
            },
        )
    }
}

fn is_healthy(world: &SiteWorld<'_>, host: &SiteHost) -> bool {
    world.working(host.id).is_some() && world.now > host.slow_until
}

fn are_connected(world: &SiteWorld<'_>, one: HostId, other: HostId) -> bool {
    let is_open = |transport| {
        world.network.is_open(world.now, one, other, transport)
            && world.network.is_open(world.now, other, one, transport)
    };
    one == other || is_open(Transport::Udp) && is_open(Transport::Tcp)
}

/// The host of a seat, if its replica is intact and can work.
fn healthy_voter(world: &SiteWorld<'_>, seat: &Seat) -> Option<HostId> {
    let host = world.hosts.iter().find(|host| seat.name == *name(host.id))?;
    let has_log =
        host.files.contains_key(&format!("{SNAPSHOT}.store/log")) && stored(host)?.id == Some(seat.id);
    let has_restarted = world.now > host.failing_until().max(host.replica_ended_at) + RESTART;
    let can_work = has_restarted && world.now > host.replica_frozen_until;
    (has_log && can_work && is_healthy(world, host)).then_some(host.id)
}

/// Whether a majority of these voters is healthy and connected, and has a member that the client reaches.
fn has_majority(world: &SiteWorld<'_>, list: &VoterList, client: HostId) -> bool {
    let voters = || list.seats.iter().filter(|seat| seat.role == Role::Voter);
    let healthy: Vec<HostId> = voters().filter_map(|seat| healthy_voter(world, seat)).collect();
    (0..1_u32 << healthy.len()).filter(|set| set.count_ones() as usize > voters().count() / 2).any(|set| {
        let members =
            || healthy.iter().enumerate().filter(move |(at, _)| set >> at & 1 == 1).map(|(_, id)| *id);
        members().all(|one| members().all(|other| are_connected(world, one, other)))
            && members().any(|one| are_connected(world, one, client))
    })
}

/// While the voters change, that must hold for the newest list and for the one that the client's host knows.
fn reaches_majority(world: &SiteWorld<'_>, client: &SiteHost) -> bool {
    let list = |host| stored(host)?.list;
    let newest = || world.hosts.iter().filter_map(list).max_by_key(|list| list.version);
    let has_majority =
        |list: Option<VoterList>| list.is_some_and(|list| has_majority(world, &list, client.id));
    is_healthy(world, client) && has_majority(list(client)) && has_majority(newest())
}

pub(in crate::agents) fn outdated_file(world: &SiteWorld<'_>) -> Option<String> {
    let Some(value) = &world.env.setting else { return Some("the key cannot be written".to_owned()) };
    let host = present(world).find(|host| host.role.is_proxy && host.file(SETTING_FILE) != *value)?;
    Some(format!("{SETTING_FILE} on {} has {:?}, expected {value:?}", name(host.id), host.file(SETTING_FILE)))
}

//! What an agent knows of failed hosts and vanished services, in the form in which it tells others (native.md 7).
//!
//! All times are ages in seconds, so the clocks of two hosts need not agree.

use super::service::endpoint::is_id;
use crate::limits::{OUTAGE_HOST_NAME, OUTAGE_HOSTS, SERVICES_MISSED};
use serde::{Deserialize, Serialize};
use villein_core::text::Text;

/// Instances on all failed hosts together. With `OUTAGE_HOSTS` and `OUTAGE_HOST_NAME`, the lists fit in one message of a call.
const OUTAGE_SERVICES: usize = 4096;

/// The complete lists of one agent. A new field needs a new message.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outages {
    pub failed: Vec<FailedHost>,
    /// Services that have lost an instance recently. They may have others.
    pub departed: Vec<(String, u32)>,
    pub removals: Vec<Removal>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedHost {
    pub name: Text,
    pub age: u32,
    /// The service of each of its instances.
    pub services: Vec<String>,
}

/// The last change of a host that has left or was removed. It refutes an agent that missed this and lists the host as failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Removal {
    pub name: Text,
    pub age: u32,
    /// Whether the host has joined again. The age is then that of its return.
    pub is_undone: bool,
}

/// Follows the lists, since 0.9. It says what a departure that they lack proves.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DepartureMemory {
    /// As in the [`OutageDigest`].
    pub is_established: bool,
    /// The services that the agent's own host has lost since its previous run, or at an unknown time. `None` if it cannot tell.
    pub own_losses: Option<Vec<String>>,
}

/// Stands in for the lists in every report, so that they are fetched only from a few agents.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutageDigest {
    pub failed: ListDigest,
    pub departed: ListDigest,
    pub removals: ListDigest,
    /// Whether the agent has been in contact with its cluster for as long as a departure counts.
    pub is_established: bool,
}

/// Identifies a list regardless of its order and ages. A longer list is greater.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ListDigest {
    pub count: u32,
    sum: u32,
}

impl Outages {
    /// Drops invalid names, and the oldest entries beyond the limits.
    #[must_use]
    pub fn bounded(mut self) -> Outages {
        self.failed.retain(|host| host.name.len() <= OUTAGE_HOST_NAME);
        self.failed.sort_by_key(|host| host.age);
        self.failed.truncate(OUTAGE_HOSTS);
        let mut room = OUTAGE_SERVICES;
        for FailedHost { services, .. } in &mut self.failed {
            services.retain(|name| is_id(name.as_bytes()));
            services.truncate(room);
            services.shrink_to_fit();
            room -= services.len();
        }
        self.departed.retain(|(name, _)| is_id(name.as_bytes()));
        self.departed.sort_by_key(|(_, age)| *age);
        self.departed.truncate(SERVICES_MISSED);
        self.removals.retain(|removal| removal.name.len() <= OUTAGE_HOST_NAME);
        self.removals.sort_by_key(|removal| removal.age);
        self.removals.truncate(OUTAGE_HOSTS);
        self
    }

    pub fn digest(&self, is_established: bool) -> OutageDigest {
        OutageDigest {
            failed: ListDigest::of(
                self.failed.iter().map(|host| (&host.name[..], host.services.len() as u32)),
            ),
            departed: ListDigest::of(self.departed.iter().map(|(name, _)| (name.to_ascii_lowercase(), 0))),
            removals: ListDigest::of(self.removals.iter().map(|one| (&one.name[..], one.is_undone.into()))),
            is_established,
        }
    }
}

impl ListDigest {
    fn of(entries: impl Iterator<Item = (impl AsRef<[u8]>, u32)>) -> ListDigest {
        entries.fold(ListDigest::default(), |digest, (name, detail)| {
            let mut hasher = crc32fast::Hasher::new_with_initial(detail);
            hasher.update(name.as_ref());
            ListDigest { count: digest.count + 1, sum: digest.sum.wrapping_add(hasher.finalize()) }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::INSTANCE_ID;
    use crate::peer::PeerMessage;

    #[test]
    fn largest_outage_fits_in_a_call_and_has_a_small_digest() {
        let (name, service) = (Text::from("h".repeat(OUTAGE_HOST_NAME)), "s".repeat(INSTANCE_ID));
        let outages = Outages {
            failed: vec![
                FailedHost { name: name.clone(), age: u32::MAX, services: vec![service.clone(); 20] };
                5000
            ],
            departed: vec![(service, u32::MAX); 5000],
            removals: vec![Removal { name, age: u32::MAX, is_undone: false }; 5000],
        }
        .bounded();
        assert_eq!(outages.failed.len(), OUTAGE_HOSTS);
        assert!(postcard::to_vec(&outages.digest(true)).expect("it has room").len() <= 22);
        assert!(PeerMessage::Outages(outages).encode().len() < villein_core::limits::CALL_HELD);
    }

    #[test]
    fn digest_ignores_order_age_case_and_invalid_names() {
        let digest = |departed: &[(&str, u32)]| {
            let departed = departed.iter().map(|&(name, age)| (name.to_owned(), age)).collect();
            Outages { departed, ..Outages::default() }.bounded().digest(false)
        };
        assert_eq!(digest(&[("web", 1), ("db", 2)]), digest(&[("db", 3), ("Web", 4), ("\x1b[2J", 5)]));
        assert_ne!(digest(&[("web", 1)]), digest(&[("db", 1)]));
    }
}

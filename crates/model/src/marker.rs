//! Facts about a host that travel in its list of instances, and their one encoding (catalog.md 1, leaders.md 4 and 6).
//!
//! A marker's entry has port 0 and an ID that begins with `~`. That is no valid instance, so all consumers of all releases skip
//! it. Invariant: the encoding is frozen, including the different service names that the releases have chosen.

use super::alerts::{EVENT, Group};
use super::service::retirement::Retirement;
use crate::limits::DUTY_ADDRESSES;
use std::net::IpAddr;
use villein_core::catalog::{Definition, Instance, List};
use villein_core::limits::LEASE_NAME;
use villein_core::member::Tags;
use villein_core::text::Text;

/// The first byte of each marker's ID. It sorts after those of all instances.
const MARK: &[u8] = b"~";

const ELECTION: &[u8] = b"~duty:";
const OFFER: &[u8] = b"~offer:";
const ADDRESSES: &[u8] = b"~addresses:";
const LOST: &[u8] = b"~lost:";
const REMOVED: &[u8] = b"~removed:";
const PASSING: &[u8] = b"~passing:";
const OVERLAPPING: &[u8] = b"~overlapping:";
const SHARED: &[u8] = b"~shared:";
const NOTIFIER: &[u8] = b"~problem:";
const HTTPS: &[u8] = b"~https:";
const ENCRYPTED: &[u8] = b"~encrypted:";
const WARNING: &[u8] = b"~warning:";
const MAY_FAIL: &[u8] = b"~may-fail:";
const SITES: &[u8] = b"~sites:";

/// The tag with the addresses of a duty.
const IPS: &[u8] = b"ips";

/// The state of every marker but [`Marker::Retired`].
const NO_STATE: u8 = b'n';

/// What the owner of a list says with one of its entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Marker {
    /// It offers this duty without a quorum.
    Election { duty: Text },
    /// It offers this duty with a quorum.
    Offer { duty: Text },
    /// It has these floating addresses for a duty. Without this marker they are unknown, which is not the same as having none.
    Addresses { duty: Text, ips: Vec<IpAddr> },
    /// One of its duties has lost this host.
    LostStandby { duty: Text, host: Text },
    /// Its check of this duty, which has `may_fail`, has reached a stage.
    Check { duty: Text, stage: CheckStage },
    /// An operator has removed this host.
    RemovedHost(Text),
    /// It has these handlers of `problem`.
    Notifier(Group),
    /// Its agent serves HTTPS on this port of its address.
    Https(u16),
    /// It encrypts the values below this prefix of the store, and accepts no plain ones.
    EncryptedPrefix(Text),
    /// One of its host checks has a warning.
    HostWarning,
    /// Its instance with this label has `may_fail`: its check selects a role.
    MayFail(Text),
    /// It has site checks.
    SiteChecks,
    /// This service has no instance on purpose.
    Retired { service: String, why: Retirement },
}

/// The steps by which the hosts of a duty find out that a standby can pass its check (leaders.md 4.1).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckStage {
    /// The last run has passed.
    Passing,
    /// Several runs have passed while other hosts were passing too.
    Overlapping,
    /// Other hosts have said the same, at some time.
    Shared,
}

impl Marker {
    /// The valid markers of a list. Those of later releases are skipped.
    pub fn all_in(list: &List) -> impl Iterator<Item = Marker> {
        split(list).1.iter().filter_map(Marker::decode)
    }

    /// Whether the list has an entry with this marker's ID.
    pub fn is_in(&self, list: &List) -> bool {
        let id = self.id();
        list.instances().binary_search_by(|entry| (*entry.id).cmp(&id)).is_ok()
    }

    /// The same for [`Marker::HostWarning`] without an allocation, because a response asks each host.
    pub(crate) fn has_host_warning(list: &List) -> bool {
        list.instances().binary_search_by(|entry| (*entry.id).cmp(WARNING)).is_ok()
    }

    pub fn encode(&self) -> Instance {
        let mut tags = Tags::new();
        if let Marker::Addresses { ips, .. } = self {
            let texts: Vec<String> = ips.iter().map(IpAddr::to_string).collect();
            tags.insert(IPS.into(), texts.join(",").into());
        }

        let (service, state) = match self {
            Marker::Election { .. } => (ELECTION, NO_STATE),
            Marker::Notifier(_) => (EVENT.as_bytes(), NO_STATE),
            Marker::Retired { service, why } => (service.as_bytes(), *why as u8),
            _ => (MARK, NO_STATE),
        };
        Instance {
            id: self.id().into(),
            definition: Definition::new(service, &tags),
            address: None,
            port: 0,
            state,
        }
    }

    fn id(&self) -> Vec<u8> {
        match self {
            Marker::Election { duty } => [ELECTION, duty].concat(),
            Marker::Offer { duty } => [OFFER, duty].concat(),
            Marker::Addresses { duty, .. } => [ADDRESSES, duty].concat(),
            // The length keeps the two names apart, because both may contain colons.
            Marker::LostStandby { duty, host } => {
                [LOST, format!("{}:", duty.len()).as_bytes(), duty, b":", host].concat()
            }
            Marker::Check { duty, stage: CheckStage::Passing } => [PASSING, duty].concat(),
            Marker::Check { duty, stage: CheckStage::Overlapping } => [OVERLAPPING, duty].concat(),
            Marker::Check { duty, stage: CheckStage::Shared } => [SHARED, duty].concat(),
            Marker::RemovedHost(host) => [REMOVED, host].concat(),
            Marker::Notifier(group) => [NOTIFIER, format!("{:016x}", group.0).as_bytes()].concat(),
            Marker::Https(port) => [HTTPS, port.to_string().as_bytes()].concat(),
            Marker::EncryptedPrefix(prefix) => [ENCRYPTED, prefix].concat(),
            Marker::HostWarning => WARNING.to_vec(),
            Marker::MayFail(instance) => [MAY_FAIL, instance].concat(),
            Marker::SiteChecks => SITES.to_vec(),
            Marker::Retired { service, .. } => [MARK, service.as_bytes()].concat(),
        }
    }

    /// `None` for an instance, and for a marker that is invalid or unknown.
    fn decode(entry: &Instance) -> Option<Marker> {
        let id: &[u8] = &entry.id;
        if let Some(why) = Retirement::of_state(entry.state) {
            return Some(Marker::Retired { service: text(id.strip_prefix(MARK)?)?.to_owned(), why });
        }

        let colon = id.iter().position(|byte| *byte == b':')?;
        let (prefix, rest) = id.split_at(colon + 1);
        match prefix {
            ELECTION if rest.len() <= LEASE_NAME => Some(Marker::Election { duty: rest.into() }),
            OFFER => Some(Marker::Offer { duty: rest.into() }),
            ADDRESSES => {
                let ips = decode_ips(entry.definition.tags().get(IPS)?)?;
                Some(Marker::Addresses { duty: rest.into(), ips })
            }
            LOST => decode_lost_standby(rest),
            PASSING => Some(Marker::Check { duty: rest.into(), stage: CheckStage::Passing }),
            OVERLAPPING => Some(Marker::Check { duty: rest.into(), stage: CheckStage::Overlapping }),
            SHARED => Some(Marker::Check { duty: rest.into(), stage: CheckStage::Shared }),
            REMOVED => Some(Marker::RemovedHost(rest.into())),
            NOTIFIER => u64::from_str_radix(text(rest)?, 16).ok().map(Group).map(Marker::Notifier),
            HTTPS => text(rest)?.parse().ok().map(Marker::Https),
            ENCRYPTED => Some(Marker::EncryptedPrefix(rest.into())),
            WARNING if rest.is_empty() => Some(Marker::HostWarning),
            MAY_FAIL => Some(Marker::MayFail(rest.into())),
            SITES if rest.is_empty() => Some(Marker::SiteChecks),
            _ => None,
        }
    }
}

/// The entries of a list that are instances, and those that are markers.
pub fn split(list: &List) -> (&[Instance], &[Instance]) {
    list.instances().split_at(list.instances().partition_point(|entry| *entry.id < *MARK))
}

fn text(bytes: &[u8]) -> Option<&str> {
    str::from_utf8(bytes).ok()
}

/// Reads `LENGTH:DUTY:HOST`.
fn decode_lost_standby(rest: &[u8]) -> Option<Marker> {
    let colon = rest.iter().position(|byte| *byte == b':')?;
    let length = text(&rest[..colon])?.parse().ok()?;
    let (duty, host) = rest[colon + 1..].split_at_checked(length)?;
    Some(Marker::LostStandby { duty: duty.into(), host: host.strip_prefix(b":")?.into() })
}

/// The result is sorted, so that the addresses of two hosts can be compared.
fn decode_ips(value: &[u8]) -> Option<Vec<IpAddr>> {
    let words = text(value)?.split_terminator(',');
    let mut ips: Vec<IpAddr> = words.map(|word| word.parse().ok()).collect::<Option<_>>()?;
    ips.sort_unstable();
    ips.dedup();
    (ips.len() <= DUTY_ADDRESSES).then_some(ips)
}

/// Decodes an entry that has these bytes in its ID, and then in its addresses, and checks that each marker survives encoding.
/// It is for the fuzzer.
pub fn verify_round_trip(bytes: &[u8]) {
    let tags = Tags::from([(IPS.into(), bytes.into())]);
    for prefix in [
        MARK,
        ELECTION,
        OFFER,
        ADDRESSES,
        LOST,
        PASSING,
        OVERLAPPING,
        SHARED,
        REMOVED,
        NOTIFIER,
        HTTPS,
        ENCRYPTED,
        WARNING,
        MAY_FAIL,
        SITES,
    ] {
        let id = [prefix, bytes].concat().into();
        let entry = Instance {
            id,
            definition: Definition::new(MARK, &tags),
            address: None,
            port: 0,
            state: NO_STATE,
        };
        if let Some(marker) = Marker::decode(&entry) {
            assert_eq!(Marker::decode(&marker.encode()), Some(marker));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::Provider;
    use crate::service::testing::provider;
    use proptest::prelude::*;
    use std::sync::Arc;

    fn marker() -> impl Strategy<Value = Marker> {
        let name = || "[a-z0-9:~]{0,8}".prop_map(Text::from);
        let ips = prop::collection::btree_set(any::<IpAddr>(), 0..5);
        let why = prop_oneof![Just(Retirement::Stopped), Just(Retirement::Dismissed)];
        let stage =
            prop::sample::select(vec![CheckStage::Passing, CheckStage::Overlapping, CheckStage::Shared]);
        prop_oneof![
            (name(), stage).prop_map(|(duty, stage)| Marker::Check { duty, stage }),
            name().prop_map(|duty| Marker::Election { duty }),
            name().prop_map(|duty| Marker::Offer { duty }),
            (name(), ips).prop_map(|(duty, ips)| Marker::Addresses { duty, ips: Vec::from_iter(ips) }),
            (name(), name()).prop_map(|(duty, host)| Marker::LostStandby { duty, host }),
            name().prop_map(Marker::RemovedHost),
            name().prop_map(Marker::EncryptedPrefix),
            any::<u64>().prop_map(|hash| Marker::Notifier(Group(hash))),
            any::<u16>().prop_map(Marker::Https),
            Just(Marker::HostWarning),
            Just(Marker::SiteChecks),
            name().prop_map(Marker::MayFail),
            ("[a-z]{1,8}", why).prop_map(|(service, why)| Marker::Retired { service, why }),
        ]
    }

    #[test]
    fn invalid_and_unknown_markers_are_skipped() {
        for id in [
            "~https:-1",
            "~https:65536",
            "~lost:9:a:b",
            "~lost:1:ab",
            "~problem:x",
            "~addresses:job",
            "~later:1",
            "~",
        ] {
            assert_eq!(
                Marker::decode(&Instance { id: id.into(), ..Marker::Https(0).encode() }),
                None,
                "{id}"
            );
        }
    }

    #[test]
    fn addresses_are_read_as_a_set_or_not_at_all() {
        let [first, second] = [1, 2].map(|last| IpAddr::from([10, 0, 0, last]));
        assert_eq!(decode_ips(b"10.0.0.2,10.0.0.1,10.0.0.2"), Some(vec![first, second]));
        assert_eq!(decode_ips(b"10.0.0.1,x"), None);
    }

    proptest! {
        #[test]
        fn marker_round_trips_and_is_no_instance(marker in marker()) {
            let list = Arc::new(List::new(vec![marker.encode()]).expect("it is valid"));
            prop_assert!(marker.is_in(&list));
            prop_assert_eq!(Marker::all_in(&list).collect::<Vec<_>>(), [marker]);
            prop_assert_eq!(Provider::new(provider("", "").member, Some(&list)).all_instances().count(), 0);
        }

        #[test]
        fn any_entry_is_skipped_or_round_trips(text in "[0-9a-f:,.+]{0,20}") {
            verify_round_trip(text.as_bytes());
        }
    }
}

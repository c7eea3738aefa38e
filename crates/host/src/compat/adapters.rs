//! Functions and trait implementations of earlier releases, in terms of their successors.

use crate::children::Children;
use crate::driver::writers::Writers;
use crate::fs::config_dir::Listing;
use crate::fs::files::ConfigRead;
use crate::inbox::Arrival;
use crate::net::advertise::{default_route_of, is_private};
use crate::net::interface::InterfaceAddr;
use std::cmp::Reverse;
use std::net::IpAddr;
use std::ops::{Deref, DerefMut};
use std::path::PathBuf;
use std::{fs, slice, vec};
use villein_agent::io::{ChildId, Clock, ConfigFile, Input, Spawn};

/// Name of the interface with the default IPv4 route. From release 0.1.0; the successor is
/// [`Network`](crate::net::advertise::Network).
pub fn default_route() -> Option<String> {
    default_route_of(&fs::read_to_string("/proc/net/route").ok()?, &[])
}

/// Chooses a private address to advertise, as release 0.1.0 did: it prefers the interface of the default route, then IPv4,
/// then the longer prefix. IPv6 addresses count only if `ipv6` is set.
pub fn private_address(addrs: &[InterfaceAddr], default_route: Option<&str>, ipv6: bool) -> Option<IpAddr> {
    addrs
        .iter()
        .filter(|addr| addr.up && is_private(addr.ip) && (ipv6 || addr.ip.is_ipv4()))
        .min_by_key(|addr| (default_route != Some(&addr.name), addr.ip.is_ipv6(), Reverse(addr.prefix)))
        .map(|addr| addr.ip)
}

/// Lets a result be used as its vector `files`, which is what release 0.1.0 returned.
macro_rules! as_vector {
    ($result:ty, $item:ty) => {
        #[doc(hidden)]
        impl Deref for $result {
            type Target = Vec<$item>;

            fn deref(&self) -> &Vec<$item> {
                &self.files
            }
        }

        #[doc(hidden)]
        impl DerefMut for $result {
            fn deref_mut(&mut self) -> &mut Vec<$item> {
                &mut self.files
            }
        }

        #[doc(hidden)]
        impl IntoIterator for $result {
            type Item = $item;
            type IntoIter = vec::IntoIter<$item>;

            fn into_iter(self) -> Self::IntoIter {
                self.files.into_iter()
            }
        }

        #[doc(hidden)]
        impl<'a> IntoIterator for &'a $result {
            type Item = &'a $item;
            type IntoIter = slice::Iter<'a, $item>;

            fn into_iter(self) -> Self::IntoIter {
                self.files.iter()
            }
        }

        #[doc(hidden)]
        impl From<$result> for Vec<$item> {
            fn from(result: $result) -> Vec<$item> {
                result.files
            }
        }
    };
}

as_vector!(Listing, PathBuf);
as_vector!(ConfigRead, ConfigFile);

impl Children {
    /// Queues a child that starts as soon as `after` ends, unless that has happened already. It replaces any other queued
    /// child. A later [`spawn`](Children::spawn) with this `id` starts it only if it has not started yet. From release 0.1.0.
    #[doc(hidden)]
    pub fn spawn_next(&self, after: ChildId, id: ChildId, spawn: &Spawn) {
        self.next.queue(after, id, spawn);
    }

    /// Removes a child from the queue. One that has started keeps running. From release 0.1.0.
    #[doc(hidden)]
    pub fn cancel(&self, id: ChildId) {
        self.next.withdraw(id);
    }
}

impl Writers {
    /// Records the next input of the agent. Returns the arrival that reports the end of the recording, if it ends here.
    pub fn record_input(&mut self, clock: Clock, input: &Input<'_>) -> Option<Arrival> {
        self.record(clock, &input.clone().into())
    }
}

#[cfg(test)]
mod tests {
    use crate::compat::adapters::{default_route, private_address};
    use crate::fs::files::tests::TempDir;
    use crate::fs::files::{config_files, read_config};
    use crate::net::advertise::Network;
    use crate::net::interface::InterfaceAddr;
    use std::path::PathBuf;

    #[test]
    fn private_address_matches_0_1_0() {
        let addrs = [
            ("eth0", true, "192.0.2.1", 30),
            ("eth1", false, "10.1.0.1", 30),
            ("eth2", true, "fd00::1", 64),
            ("eth3", true, "10.3.0.1", 16),
            ("eth4", true, "10.4.0.1", 24),
        ]
        .map(|(name, up, ip, prefix)| InterfaceAddr {
            name: name.to_owned(),
            up,
            ip: ip.parse().expect("an address"),
            prefix,
        });
        let cases =
            [(None, true, 4), (Some("eth3"), true, 3), (Some("eth2"), true, 2), (Some("eth2"), false, 4)];
        for (route, ipv6, chosen) in cases {
            assert_eq!(private_address(&addrs, route, ipv6), Some(addrs[chosen].ip), "{route:?} {ipv6}");
        }
        assert_eq!(private_address(&addrs[..2], Some("eth0"), true), None);
    }

    #[test]
    fn default_route_matches_successor() {
        // Only the successor falls back to IPv6.
        let (old, new) = (default_route(), Network::of_machine().default_route);
        assert!(old.is_none() || old == new, "{old:?} {new:?}");
    }

    #[test]
    fn config_files_work_as_vectors() {
        let dir = TempDir::new();
        let paths = [dir.with("a.json", "{}"), dir.with("b.json", "null")];
        let mut listed = config_files(dir.path()).expect("it is readable");
        assert!(paths.iter().eq(&listed));
        assert_eq!(listed.pop().as_ref(), Some(&paths[1]));
        assert_eq!(Vec::<PathBuf>::from(listed), paths[..1]);
        let read = read_config(&paths).expect("they are readable");
        assert_eq!((read.len(), &read[0].bytes[..]), (2, &b"{}"[..]));
        assert_eq!(read.into_iter().map(|file| file.bytes.len()).sum::<usize>(), 6);
    }
}

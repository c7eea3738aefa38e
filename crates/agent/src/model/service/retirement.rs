//! A marker in a host's list which says that a service has no instance on purpose (catalog.md 1).
//!
//! It is no valid instance, so all consumers of all releases skip it.

use serde::{Deserialize, Serialize};
use villein_core::internal::catalog::{self, Definition};
use villein_core::member::Tags;

const MARK: &str = "~";

/// Why nobody need miss a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[repr(u8)]
pub(crate) enum Retirement {
    /// Its last container was stopped, or has ended without an error.
    Stopped = b's',
    /// An operator has said so.
    Dismissed = b'x',
}

impl Retirement {
    pub(crate) fn marker(self, service: &str) -> catalog::Instance {
        let definition = Definition::new(service.as_bytes(), &Tags::new());
        catalog::Instance {
            id: format!("{MARK}{service}").into(),
            definition,
            address: None,
            port: 0,
            state: self as u8,
        }
    }

    /// The service of an entry that is a marker.
    pub(crate) fn read(entry: &catalog::Instance) -> Option<(&str, Retirement)> {
        let kind = [Retirement::Stopped, Retirement::Dismissed]
            .into_iter()
            .find(|kind| *kind as u8 == entry.state)?;
        Some((str::from_utf8(&entry.id).ok()?.strip_prefix(MARK)?, kind))
    }

    /// All markers of a list. Their IDs sort after those of its instances.
    pub(crate) fn all_in(list: &catalog::List) -> impl Iterator<Item = (&str, Retirement)> {
        let markers = list.instances().iter().rev().take_while(|entry| *entry.id >= *MARK.as_bytes());
        markers.filter_map(Retirement::read)
    }
}

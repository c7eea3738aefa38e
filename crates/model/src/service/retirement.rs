//! Why a service has no instance on purpose. A host says so with a [marker](crate::marker) in its list.

use std::collections::BTreeMap;

use super::ServiceName;
use crate::marker::Marker;
use serde::{Deserialize, Serialize};
use villein_core::catalog::{List, Lists};

/// Why nobody need miss a service. The value is the state of its marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[repr(u8)]
pub enum Retirement {
    /// Its last container was stopped, or has ended without an error; or `villein reload` has removed its last instance, and said so.
    Stopped = b's',
    /// An operator has said so.
    Dismissed = b'x',
}

impl Retirement {
    pub(crate) fn of_state(state: u8) -> Option<Retirement> {
        [Retirement::Stopped, Retirement::Dismissed].into_iter().find(|why| *why as u8 == state)
    }

    /// The services that some host has declared as removed on purpose.
    pub fn all_in(lists: &Lists) -> BTreeMap<ServiceName, Retirement> {
        Retirement::among(lists.iter().map(|(_, list)| &**list))
    }

    /// The same for some lists.
    pub fn among<'a>(lists: impl Iterator<Item = &'a List>) -> BTreeMap<ServiceName, Retirement> {
        let mut all = BTreeMap::new();
        for marker in lists.flat_map(Marker::all_in) {
            if let Marker::Retired { service, why } = marker {
                all.entry(ServiceName(service)).and_modify(|known| *known = why.max(*known)).or_insert(why);
            }
        }
        all
    }
}

//! Why a service has no instance on purpose. A host says so with a [marker](crate::model::marker) in its list.

use serde::{Deserialize, Serialize};

/// Why nobody need miss a service. The value is the state of its marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[repr(u8)]
pub(crate) enum Retirement {
    /// Its last container was stopped, or has ended without an error.
    Stopped = b's',
    /// An operator has said so.
    Dismissed = b'x',
}

impl Retirement {
    pub(crate) fn of_state(state: u8) -> Option<Retirement> {
        [Retirement::Stopped, Retirement::Dismissed].into_iter().find(|why| *why as u8 == state)
    }
}

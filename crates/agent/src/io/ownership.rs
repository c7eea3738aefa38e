//! Who a generated file belongs to.

use serde::Serialize;

/// A user, a group or both, each by name or number. The driver looks names up for each operation, because a package may add them later.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Ownership {
    /// `None` leaves the owner as it is.
    pub user: Option<String>,
    /// `None` leaves the group as it is.
    pub group: Option<String>,
    /// The configured mode. Without one, a group gets the permission to read.
    pub mode: Option<u32>,
}

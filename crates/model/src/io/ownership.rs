//! Who a generated file belongs to, and who may use it.

use serde::Serialize;

/// A user and a group, each by name or number, and a mode. The driver looks names up for each operation, because a package may add them later.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Ownership {
    /// `None` leaves the owner as it is.
    pub user: Option<String>,
    /// `None` leaves the group as it is.
    pub group: Option<String>,
    /// The configured mode. Without one, a group gets the permission to read. With neither a user nor a group, it only takes
    /// permissions away from an existing file.
    pub mode: Option<u32>,
}

impl Ownership {
    /// Whether it gives the file to a user or a group.
    pub fn has_owner(&self) -> bool {
        self.user.is_some() || self.group.is_some()
    }
}

//! What a problem depends on besides its host and its subject. Only the host that has the problem knows that, so its report says so.

use serde::{Deserialize, Serialize};
use villein_core::text::Text;

/// A new variant needs a further part of the report's trailer, because earlier releases could not decode this one.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Dependency {
    /// A service of which a generated file has too few healthy instances.
    Service(String),
    /// A member that a generated file would list if that member were in service; or the member about which a host reports
    /// what it has observed.
    Member(Text),
    /// The creation of the store, while it is not overdue.
    Bootstrap,
}

impl Dependency {
    /// Whether a name from another agent is short enough to keep.
    pub(super) fn fits(&self, longest: usize) -> bool {
        match self {
            Dependency::Service(name) => name.len() <= longest,
            Dependency::Member(name) => name.len() <= longest,
            Dependency::Bootstrap => true,
        }
    }
}

//! What the simulator's command line and tests use. It is outside the compatibility promise, and may change in any release.

pub mod agents {
    pub use crate::agents::plan::{Operation, Plan, ReaderRole, Role, Scope, Service, Step};
    pub use crate::agents::planted::Fault;
    pub use crate::agents::rollout::run as run_rollout;
    pub use crate::agents::rules::{Rule, Violation};
    pub use crate::agents::run::{Outcome, run as run_plan};
    pub use crate::agents::{ABOUT, Options, run, shrink};

    pub mod handwritten {
        pub use crate::agents::handwritten::*;
    }

    pub mod world {
        pub use crate::agents::world::*;
    }
}

pub mod leases {
    pub use crate::leases::planted::PlantedBug;
    pub use crate::leases::world::violation_with;
}

/// Random worlds of managed voters.
#[cfg(feature = "store")]
pub mod store {
    pub use crate::store::history::{Cell, History, Step};
    pub use crate::store::{ABOUT, run};
}

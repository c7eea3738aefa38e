//! What the simulator's command line and tests use. It is outside the compatibility promise, and may change in any release.

pub mod agents {
    #[cfg(feature = "tools")]
    pub use crate::agents::{
        ABOUT, Options,
        incident::{Background, Incident, IncidentKind},
        plan::{
            Ending, Features, KeyChange, Operation, Plan, ReaderRole, Role, Scope, Service, Step, Template,
        },
        planted::Fault,
        rollout::run as run_rollout,
        rules::{Rule, Violation},
        run,
        run::{Outcome, run as run_plan},
        shrink,
    };

    #[cfg(feature = "tools")]
    pub mod handwritten {
        pub use crate::agents::handwritten::*;
    }

    pub mod world {
        pub use crate::agents::world::*;
    }
}

#[cfg(feature = "tools")]
pub mod fleet {
    pub use crate::agents::fleet::{ABOUT, Options, run};
}

#[cfg(feature = "tools")]
pub mod leases {
    pub use crate::leases::faults::Fault;
    pub use crate::leases::planted::PlantedBug;
    pub use crate::leases::world::violation_with;
}

/// The search of all small cases.
#[cfg(feature = "store")]
pub mod search {
    pub use crate::search::{ABOUT, Options, run};
}

#[cfg(feature = "tools")]
pub mod settings {
    pub use crate::scenarios::settings::{Zones, run_in_zones};
}

/// Random worlds of managed voters.
#[cfg(feature = "store")]
pub mod store {
    pub use crate::store::history::{Cell, History, Step};
    pub use crate::store::{ABOUT, fault_names, run};
}

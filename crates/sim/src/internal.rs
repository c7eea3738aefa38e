//! What the simulator's command line and the tests of `agent` use. It is outside the compatibility promise, and may change in any release.

pub mod agents {
    pub use crate::agents::{ABOUT, Options, run};

    pub mod world {
        pub use crate::agents::world::*;
    }
}

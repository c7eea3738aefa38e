//! What the simulator's command line uses. It is outside the compatibility promise, and may change in any release.

pub mod agents {
    pub use crate::agents::{ABOUT, Options, run};
}

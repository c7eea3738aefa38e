//! Former names of types in modules that are still public. Each of those modules exports its list from here.

pub(crate) mod config {
    #[doc(hidden)]
    pub use crate::config::{HostFacts as Found, RecordedConfig as Recipe};
}

pub(crate) mod io {
    #[doc(hidden)]
    pub use crate::io::ProcessEnv as Surroundings;
}

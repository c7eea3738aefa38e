//! What the other crates of this workspace use. It is outside the compatibility promise, and may change in any release.
//!
//! The paths are those of the source tree.

pub use crate::children::probe::{Probed, perform as probe, perform_url as probe_url};
pub use crate::driver::console::handler_colours;
pub use villein_rpc::system::os_words;

pub mod preflight {
    pub use crate::preflight::validate::{Diagnostics, diagnose};
    pub use crate::preflight::warnings::exposed_secret;
}

pub mod start {
    pub use crate::run::embed::{EmbedError, embed};
    pub use crate::run::restart::restart;
}

pub mod replica {
    pub use crate::children::replica::REPLICA;
}

pub mod fs {
    pub mod config_dir {
        pub use crate::fs::config_dir::*;
    }

    pub mod file_ops {
        pub use crate::fs::file_ops::*;
    }

    pub mod files {
        pub use crate::fs::files::*;
    }

    pub mod path {
        pub use crate::fs::path::{Dir, Entry, open_input, remove_file};
    }

    pub mod private_copies {
        pub use crate::fs::private_copies::StagedCopies;
    }

    pub mod recorder {
        pub use crate::fs::recorder::*;
    }
}

pub mod net {
    pub mod aliases {
        pub use crate::net::aliases::find;
    }

    pub mod floating {
        pub use crate::net::floating::Kernel;
    }

    pub mod peer_uid {
        pub use crate::net::peer_uid::{Callers, UNMAPPED, listed};
    }

    pub mod resolve {
        pub use crate::net::resolve::*;
    }
}

pub mod os {
    pub use crate::os::memory::{share_heap, trim};
    pub use crate::os::*;

    pub mod clock {
        pub use crate::os::clock::*;
    }

    pub mod machine {
        pub use crate::os::machine::*;
    }

    pub mod notify {
        pub use crate::os::notify::*;
    }

    pub mod priority {
        pub use crate::os::priority::*;
    }

    pub mod process {
        pub use crate::os::process::*;
    }
}

/// For the tests of the runtimes, and for fuzzing.
#[cfg(any(test, feature = "conformance"))]
pub mod testing {
    pub use crate::children::program::run_to_end;
    pub use crate::os::alone::alone;

    pub mod grpc {
        pub use crate::children::grpc::fuzz::{check, seed};
    }

    pub mod mounts {
        pub use crate::os::mount_table::{SAMPLE, check};
    }

    pub mod netlink {
        pub use crate::net::netlink::fuzz::{check, seeds};
    }
}

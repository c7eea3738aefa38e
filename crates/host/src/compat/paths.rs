//! Paths under which earlier releases exported items that live elsewhere now.

#[doc(hidden)]
pub use crate::os::IS_STATIC;
#[doc(hidden)]
pub use crate::os::process::boot as boot_id;
#[doc(hidden)]
pub use villein_rpc::system::os_words;

#[doc(hidden)]
pub mod address {
    pub use crate::net::address::{Bind, GOSSIP_PORT, HostPort, parse_advertise};

    pub mod announced {
        pub use crate::net::advertise::Network;
    }

    pub mod interface {
        pub use crate::compat::adapters::{default_route, private_address};
        pub use crate::net::interface::{Interface, InterfaceAddr, all};
    }

    pub mod moves {
        pub use crate::run::address_watch::{Announced, Told};
    }

    pub mod place {
        pub use crate::compat::config::{hindrances, is_without_members};
        pub use crate::net::bind_plan::{Advertised, BindPlan as Place};
    }
}

#[doc(hidden)]
pub mod announced {
    pub use crate::net::advertise::Network;
}

#[doc(hidden)]
pub mod bind {
    pub use crate::net::bind::{Clients, Gossip, Listeners, Rpc, clients, dns, gossip, rpc};
}

#[doc(hidden)]
pub mod child {
    pub use crate::children::Children;
}

#[doc(hidden)]
pub mod clock {
    pub use crate::os::clock::Clock;
}

#[doc(hidden)]
pub mod console {
    pub use crate::driver::console::Console;
}

#[doc(hidden)]
pub mod events {
    pub use crate::children::events_file::Known;
}

#[doc(hidden)]
pub mod files {
    pub use crate::fs::config_dir::Listing;
    pub use crate::fs::file_ops::work_on;
    pub use crate::fs::files::{
        ConfigRead, beginning, check_distinct, check_savable, config_files, exchange, read, read_config,
        read_existing, remove, save,
    };
}

#[doc(hidden)]
pub mod interface {
    pub use crate::compat::adapters::{default_route, private_address};
    pub use crate::net::interface::{Interface, InterfaceAddr, all};
}

#[doc(hidden)]
pub mod listener {
    pub use crate::net::listener::{Listener, SocketFile, UNIX};
}

#[doc(hidden)]
pub mod machine {
    pub use crate::os::machine::{allow_open_files, host_name, keep_descriptors, machine, user_name};
}

#[doc(hidden)]
pub mod moves {
    pub use crate::run::address_watch::{Announced, Told};
}

#[doc(hidden)]
pub mod multicast {
    pub use crate::net::multicast::{Membership, Opened, Pair, check, open};
}

#[doc(hidden)]
pub mod notify {
    pub use crate::os::notify::{ServiceManager, VARIABLES, journal_reads_output, service_manager};
}

#[doc(hidden)]
pub mod outlets {
    pub use crate::driver::writers::Writers as Outlets;
}

#[doc(hidden)]
pub mod place {
    pub use crate::compat::config::{hindrances, is_without_members};
    pub use crate::net::bind_plan::{Advertised, BindPlan as Place};
}

#[doc(hidden)]
pub mod process {
    pub use crate::os::process::{Stat, all, boot, stat};
}

#[doc(hidden)]
pub mod recorder {
    pub use crate::fs::recorder::{DEFAULT_MIB, Recording, build};
}

#[doc(hidden)]
pub mod resolve {
    pub use crate::net::resolve::{Resolver, lookup, without_asking};
}

#[doc(hidden)]
pub mod signals {
    pub use crate::driver::signals::watch;
}

#[doc(hidden)]
pub mod sinks {
    pub use crate::net::sinks::{Sinks, syslog_available};
}

#[doc(hidden)]
pub mod snapshot {
    pub use crate::fs::snapshot::Snapshot;
}

//! Paths under which earlier releases exported items that live elsewhere now. The workspace does not use them.

#[doc(hidden)]
pub use crate::features::duties::supervisor::guard_file;
#[doc(hidden)]
pub use crate::text::time::{iso_time, time_text};

#[doc(hidden)]
pub mod address {
    pub use crate::config::entry::join::{check, check_host};
}

#[doc(hidden)]
pub mod ending {
    pub use crate::cx::child::timeout::{failure, reason};
}

#[doc(hidden)]
pub mod escape {
    pub use crate::text::escape::{block, line};
}

#[doc(hidden)]
pub mod exec {
    pub use crate::cx::child::timeout::failure;

    pub mod allowed {
        pub use crate::config::entry::exec::{Allowed, words};
    }
}

#[doc(hidden)]
pub mod follow {
    pub use crate::config::compat::file_faults as faults;

    pub mod choice {
        pub use crate::render::selector::{Choice, Chosen};
    }

    pub mod contents {
        pub use crate::render::{Contents, Form, OWN_PORT};
    }

    pub mod host {
        pub use crate::model::host::Host;
        pub use crate::model::tags::UNAVAILABLE_TAG as OUT;
    }

    pub mod listing {
        pub use crate::render::members::{address, json};
    }

    pub mod round {
        pub use crate::config::entry::file::Plan;
        pub use crate::features::files::round::{Answer, Change, End, Round, Step as Wish};
    }

    pub mod rule {
        pub use crate::config::entry::file::{ANY, FORMATS, Fault, FileRule, MODE, form};

        /// Origin of the form of a file.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub enum Source {
            /// A known format.
            Format(crate::render::Form),
            /// The template in this file.
            Template(std::path::PathBuf),
        }
    }

    pub mod template {
        pub use crate::render::template::{Template, rehearse, review, shell_word};
    }
}

#[doc(hidden)]
pub mod gojson {
    pub use crate::text::gojson::{Lossy, Object, pretty};
}

#[doc(hidden)]
pub mod guard {
    pub use crate::features::duties::guard::{
        Action, GUARD, GuardSpec as Order, GuardState as Course, Input, Job, LOST, NOT_NOW, Nanos, ORDER,
        Wishes, file_name,
    };
}

#[doc(hidden)]
pub mod handler {
    pub use crate::config::entry::handler::{
        EventFilter, FORM, FORM_IN_FILES, Handler, HandlerError, HandlerSpec,
    };
}

#[doc(hidden)]
pub mod judge {
    pub use crate::config::compat::{remarks, values};
    pub use crate::config::lint::{Flaw, Kind, REMEDY, Value};

    pub mod address {
        pub use crate::config::lint::address::{Purpose, flaw, meant};
    }

    pub mod command {
        pub use crate::config::lint::command::{Line, quoted, without_draft, without_shell};
    }

    pub mod expression {
        pub use crate::config::lint::expression::{NOTHING, glob, meant, of_glob};
    }

    pub mod name {
        pub use crate::config::lint::name::{address, is_like, names};
    }
}

#[doc(hidden)]
pub mod kept {
    pub use crate::features::handlers::events_file::{
        HEADER, about_child, children, is_events_file, name_of_child,
    };
}

#[doc(hidden)]
pub mod services {
    pub use crate::model::service::{SERVICES, Service, State, host_of, is_name, of, read, write};

    pub mod listing {
        pub use crate::compat::services::{json, of};
        pub use crate::render::instances::Row as Instance;

        pub mod state {
            use crate::model::service::Health;

            pub const WELL: &str = Health::Healthy.value();
            pub const ILL: &str = Health::Unhealthy.value();
            pub const STARTING: &str = Health::Starting.value();
            pub const DRAINED: &str = Health::Drained.value();
            pub const OUT: &str = Health::Out.value();
            pub const FAILED: &str = Health::Failed.value();
            pub const GONE: &str = Health::Gone.value();
        }
    }
}

#[doc(hidden)]
pub mod shebang {
    pub use crate::config::lint::shebang::{BEGINNING, Needed, needed};
}

#[doc(hidden)]
pub mod status {
    use crate::ops::status;
    pub use crate::text::time::span;

    pub fn json(released: &villein_rpc::response::Status) -> String {
        status::json(released)
    }
}

#[doc(hidden)]
pub mod work {
    /// Whether a value of the tag `villein_out` says that an operator has drained the host.
    pub fn is_drain(why: &str) -> bool {
        crate::model::out_of_service::OutOfService::parse(why.as_bytes()).is_drained()
    }

    pub mod checks {
        pub use crate::config::compat::check_faults as faults;
    }

    pub mod tags {
        pub use crate::model::tags::is_reserved as is_of_agent;
    }

    pub mod test {
        pub use crate::config::compat::Test;
    }
}

//! What the other crates of this workspace use. It is outside the compatibility promise, and may change in any release.
//!
//! The paths are those of the source tree.

pub mod agent {
    pub use crate::agent::catalog::CATALOG_MARK;
    pub use crate::agent::claim::{copied_files, store_log};
    pub use crate::agent::{has_lease, has_stale_services, knows_instances, lists};
    pub use crate::features::cluster::EXIT_RESTART;
}

pub mod api {
    pub use crate::api::consul::translate::{Translation, translate};
    pub use crate::api::consul::{CONSUL_CONN, verify_filter};
}

pub mod client {
    pub mod drain {
        pub use crate::client::drain::*;
    }

    pub mod instance_filter {
        pub use crate::client::instance_filter::*;
    }

    pub mod instances {
        pub use crate::client::instances::*;
    }

    pub mod exec {
        pub use crate::client::exec::*;
    }
}

pub mod config {
    pub mod decoder {
        pub use crate::config::decoder::*;
    }

    pub mod diagnostic {
        pub use crate::config::diagnostic::*;
    }

    pub mod enrollment {
        pub use crate::config::enrollment::*;
    }

    pub mod entry {
        pub mod check {
            pub use crate::config::entry::check::*;
            pub use crate::config::entry::http_check::HttpCheck;
        }

        pub mod duty {
            pub use crate::config::entry::duty::address_groups;
        }

        pub mod exec {
            pub use crate::config::entry::exec::*;
        }

        pub mod file {
            pub use crate::config::entry::file::*;
        }

        pub mod handler {
            pub use crate::config::entry::handler::*;
        }

        pub mod join {
            pub use crate::config::entry::join::*;
        }
    }

    pub mod lint {
        pub use crate::config::lint::*;

        pub mod address {
            pub use crate::config::lint::address::*;
        }

        pub mod check {
            pub use crate::config::lint::check::*;
        }

        pub mod command {
            pub use crate::config::lint::command::*;
        }

        pub mod expression {
            pub use crate::config::lint::expression::*;
        }

        pub mod name {
            pub use crate::config::lint::name::*;
        }

        pub mod shebang {
            pub use crate::config::lint::shebang::*;
        }
    }

    pub mod merge {
        pub use crate::config::merge::*;
    }

    pub mod listing {
        pub use crate::config::listing::*;
    }

    pub mod origins {
        pub use crate::config::origins::*;
    }

    pub mod raw {
        pub use crate::config::raw::*;
    }

    pub mod setup {
        pub use crate::config::setup::*;
    }

    pub mod values {
        pub use crate::config::values::*;
    }
}

pub mod cx {
    pub mod child {
        pub mod timeout {
            pub use crate::cx::child::timeout::*;
        }
    }
}

pub mod features {
    pub mod cached_values {
        pub use crate::features::files::values::rewrite;
    }

    pub mod docker {
        pub use crate::features::instances::docker::preview::*;
    }

    pub mod duties {
        pub mod guard {
            pub use crate::features::duties::guard::*;
        }

        pub mod standbys {
            pub use crate::features::duties::standbys::rewrite;
        }

        pub mod supervisor {
            pub use crate::features::duties::supervisor::*;
        }
    }

    pub mod files {
        pub mod round {
            pub use crate::features::files::round::*;
        }

        pub mod verdicts {
            pub use crate::features::files::verdicts::rewrite;
        }

        pub mod wanted_services {
            pub use crate::features::files::wanted_services::rewrite;
        }
    }

    pub mod handlers {
        pub mod events_file {
            pub use crate::features::handlers::events_file::*;
        }
    }
}

pub mod io {
    pub use crate::io::conn::CATALOG_PEER;
    pub use crate::io::http_response::ResponseReader;
    pub use crate::io::mounts::{CopyState, FoundMounts, MountGap, MountedCopy};
    pub use crate::io::ownership::Ownership;
    pub use crate::io::preflight::{
        AddressObstacle, Preflight, PreflightRequest, Review, ReviewRequest, SettingError,
    };
    pub use crate::io::probe::{Aliases, GrpcCall, UrlProbe, is_link_local};
    pub use crate::io::secret_files::{InspectedFiles, SecretFiles};
    pub use crate::io::tls::{TlsFiles, TlsOutcome, Validity};
    pub use crate::io::{Action, Input, Overwrite, SyncTarget, Tail};
}

pub mod model {
    pub mod domain {
        pub use crate::model::domain::Domain;
    }

    pub mod marker {
        pub use crate::model::marker::verify_round_trip;
    }

    pub mod encryption {
        pub use crate::model::encryption::{OVERHEAD, verify_envelope};
    }

    pub mod traefik {
        pub use crate::model::traefik::{Conflict, Objects, Routing};
    }

    pub mod join_token {
        pub use crate::model::join_token::*;
    }

    pub mod kv {
        pub use crate::model::kv::{cleaned, describe, from_base64};
    }

    pub mod network {
        pub use crate::model::network::*;
    }

    pub mod leaders {
        pub use crate::model::leaders::rewrite;
    }

    pub mod floating {
        pub use crate::model::floating::*;
    }

    pub mod drain {
        pub use crate::model::drain::*;
    }

    pub mod host {
        pub use crate::model::host::*;
    }

    pub mod alerts {
        pub use crate::model::alerts::rewrite;
    }

    pub mod trailer {
        pub use crate::model::peer::trailer::rewrite;
    }

    pub mod problem {
        pub use crate::model::problem::{CLUSTER_PREFIX, Description, codes, describe, listed, reference};
    }
    pub mod remedy {
        pub use crate::model::remedy::{ALL, argument};
    }

    pub mod service {
        pub use crate::model::service::*;

        pub mod endpoint {
            pub use crate::model::service::endpoint::*;
        }
    }

    pub mod ssh {
        pub use crate::model::ssh::*;
    }

    pub mod status_items {
        pub use crate::model::status_items::*;
    }

    pub mod out_of_service {
        pub use crate::model::out_of_service::*;
    }

    pub mod tags {
        pub use crate::model::tags::*;
    }
}

pub mod records {
    pub mod catalog_file {
        pub use crate::records::catalog_file::decode;
    }

    pub mod catch_up {
        pub use crate::records::catch_up::decode;
    }

    pub mod departures {
        pub use crate::records::departures::rewrite;
    }

    pub mod history_file {
        pub use crate::records::history_file::rewrite;
    }
}

pub mod ops {
    pub mod why {
        pub use crate::ops::why::*;
    }

    pub mod status {
        pub use crate::ops::status::*;
    }
}

pub mod render {
    pub use crate::render::*;

    pub mod duties {
        pub use crate::render::duties::{address_lines, addresses_json, json};
    }

    pub mod revision {
        pub use crate::render::revision::first_revision;
    }

    pub mod extras {
        pub use crate::render::extras::*;
    }

    pub mod instances {
        pub use crate::render::instances::{Reasons, json};
    }

    pub mod members {
        pub use crate::render::members::*;
    }

    pub mod mentions {
        pub use crate::render::mentions::Mentions;
    }

    pub mod selector {
        pub use crate::render::selector::*;
    }

    pub mod template {
        pub use crate::render::template::*;
    }

    pub mod voters {
        pub use crate::render::voters::json;
    }
}

pub mod text {
    pub mod colours {
        pub use crate::text::colours::Colours;
    }

    pub mod compose {
        pub use crate::text::compose::*;
    }

    pub mod encoding {
        pub use crate::text::encoding::{HAS_NUL_BYTES, utf8};
    }

    pub mod escape {
        pub use crate::text::escape::*;
    }

    pub mod gojson {
        pub use crate::text::gojson::*;
    }

    pub mod secrets {
        pub use crate::text::secrets::{hide_credentials, hide_key_as_path};
    }

    pub mod suggest {
        pub use crate::text::suggest::nearest;
    }

    pub mod time {
        pub use crate::text::time::*;
    }
}

//! What a registration through the Consul API asks for beyond one of `villein register`.

use serde::{Deserialize, Serialize};
use villein_core::time::Duration;

/// It is stored with its registration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Terms {
    pub(crate) ttl_check: Option<TtlCheck>,
    /// Time after which an instance that stays unhealthy is removed.
    pub(crate) remove_after: Option<Duration>,
}

/// A check whose results the instance reports itself, and that fails when they stop.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TtlCheck {
    pub(crate) id: String,
    pub(crate) ttl: Duration,
    pub(crate) last: Option<Heartbeat>,
}

/// A result of a [`TtlCheck`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Heartbeat {
    Passing,
    /// The instance counts as healthy, and has the tag [`WARNING_TAG`](super::endpoint::WARNING_TAG).
    Warning,
    Critical(String),
}

//! Whether an instance gets traffic. Nothing else decides that.

use super::State;
use crate::out_of_service::OutOfService;
use villein_core::member::{Status, Tags};

/// The state of an instance together with that of its host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Health {
    /// It gets traffic.
    Healthy,
    /// Its check fails.
    Unhealthy,
    /// Its check has no result yet.
    Starting,
    /// It or its host is drained.
    Drained,
    /// Its host is out of service for another reason.
    Out,
    /// Its host has failed.
    Failed,
    /// Its host has left, or no longer has it. Only events show this.
    Gone,
}

impl Health {
    /// The values that a listed instance can have.
    pub const PRESENT: [Health; 6] =
        [Health::Healthy, Health::Unhealthy, Health::Starting, Health::Drained, Health::Out, Health::Failed];

    /// The health of a host, which is the best that its instances can have.
    pub fn of_host(status: Status, tags: &Tags) -> Health {
        match (status, OutOfService::of(tags)) {
            (Status::Left, _) => Health::Gone,
            (Status::Failed, _) => Health::Failed,
            (_, Some(out)) if out.is_drained() => Health::Drained,
            (Status::Alive, None) => Health::Healthy,
            _ => Health::Out,
        }
    }

    /// The health of an instance in the state `own`, on a host with this health.
    #[must_use]
    pub fn with(self, own: State) -> Health {
        match (self, own) {
            (Health::Healthy | Health::Out, State::Drained) => Health::Drained,
            (Health::Healthy, State::Ill) => Health::Unhealthy,
            (Health::Healthy, State::Unknown) => Health::Starting,
            (host, _) => host,
        }
    }

    /// Whether load balancers and DNS use the instance.
    pub fn gets_traffic(self) -> bool {
        self == Health::Healthy
    }

    /// The word in messages and metrics.
    pub const fn word(self) -> &'static str {
        match self {
            Health::Healthy => "healthy",
            Health::Unhealthy => "unhealthy",
            Health::Starting => "starting",
            Health::Drained => "drained",
            Health::Out => "out",
            Health::Failed => "failed",
            Health::Gone => "gone",
        }
    }

    /// The released value in JSON and in the input of handlers.
    pub const fn value(self) -> &'static str {
        match self {
            Health::Healthy => "well",
            Health::Unhealthy => "ill",
            other => other.word(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tags::UNAVAILABLE_TAG;

    #[test]
    fn instance_health_combines_host_and_own_state() {
        for (status, out, expected) in [
            (Status::Alive, None, "well ill starting drained"),
            (Status::Alive, Some("check disk fails"), "out out out drained"),
            (Status::Alive, Some("drained"), "drained drained drained drained"),
            (Status::Leaving, None, "out out out drained"),
            (Status::Failed, Some("drained"), "failed failed failed failed"),
            (Status::Left, None, "gone gone gone gone"),
        ] {
            let tags = out.map(|why| (UNAVAILABLE_TAG.into(), why.into())).into_iter().collect();
            let all = [State::Well, State::Ill, State::Unknown, State::Drained];
            assert_eq!(all.map(|own| Health::of_host(status, &tags).with(own).value()).join(" "), expected);
        }
    }
}

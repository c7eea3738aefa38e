//! Mistakes that the rules must find.

use super::faults::{Climate, Fault};

/// A mistake that is made on purpose, to see that the rules find it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mistake {
    /// A voter that has restarted votes at once.
    VoteAtOnce,
    /// A holder counts the time of its lease from the answer, not from the request.
    CountFromAnswer,
    /// Voters do not care about the list under which they are asked, and the operator changes it in one step.
    AnyList,
    /// Clocks are four times as wrong as they may be.
    WrongClocks,
    /// A voter that changes its list forgets its grants.
    ForgetGrants,
    /// A guard takes a `stop` that has failed for a good one.
    TrustStop,
    /// An agent gives the lease of a killed guard back.
    FreeWithoutWord,
    /// A new guard does not end what a dead one has left.
    LeaveRest,
    /// A new guard ends it, but lets its lease run out.
    DropLease,
    /// A lease is not longer by the time that its work needs to end.
    ShortLease,
}

impl Mistake {
    /// Faults with which the mistake shows.
    pub(super) fn faults(self) -> (Climate, &'static [Fault]) {
        let whole = |climate: Climate| (climate, climate.faults());
        let faults: &[Fault] = match self {
            Mistake::VoteAtOnce => &[Fault::Unplug, Fault::Part],
            Mistake::CountFromAnswer => &[Fault::Delay, Fault::Cut, Fault::Drift, Fault::Pause],
            Mistake::AnyList => &[Fault::Relist, Fault::Part],
            Mistake::WrongClocks | Mistake::ShortLease => &[Fault::Drift, Fault::Part],
            Mistake::ForgetGrants => return whole(Climate::Switching),
            Mistake::TrustStop | Mistake::FreeWithoutWord | Mistake::LeaveRest | Mistake::DropLease => {
                return whole(Climate::Connected);
            }
        };
        (Climate::Rough, faults)
    }
}

//! Which problems only follow from another one. People see those folded under their cause, and programs get every entry.
//!
//! It needs only what a client has of a problem, so the command line decides the same as the agent.

use crate::model::problem::{Problem, Severity, kind};
use crate::model::remedy;
use villein_core::text::Text;
use villein_rpc::response::StatusFault;
use villein_sorted::internal::SortedMap;

/// Subject of the problems of the store as a whole.
pub(super) const STORE: &str = "the store";

/// What decides the place of a problem.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Facts<'a> {
    is_critical: bool,
    kind: &'a [u8],
    subject: &'a [u8],
    remedy: &'a [u8],
    hosts: &'a [Text],
}

impl<'a> Facts<'a> {
    pub(crate) fn new(hosts: &'a [Text], problem: &'a Problem) -> Facts<'a> {
        Facts {
            is_critical: problem.severity == Severity::Critical,
            kind: problem.kind.as_bytes(),
            subject: problem.subject.as_bytes(),
            remedy: problem.remedy.as_bytes(),
            hosts,
        }
    }

    fn is(self, kind: &str) -> bool {
        self.kind == kind.as_bytes()
    }

    /// Whether it says that no write can be committed.
    pub(crate) fn stops_store(self) -> bool {
        self.is_critical
            && self.subject == STORE.as_bytes()
            && (self.is(kind::STOPPED) || self.is(kind::VOTERS))
    }

    /// Whether it is that of a file which cannot read its keys.
    fn lacks_keys(self) -> bool {
        remedy::unreadable_keys().is(self.remedy)
    }

    /// Whether it is that of a host which cannot use the store.
    fn is_without_store(self) -> bool {
        remedy::unreachable_store().is(self.remedy)
    }

    fn needs_store(self) -> bool {
        self.stops_store()
            || self.lacks_keys()
            || self.is_without_store()
            || remedy::unfinished_change().is(self.remedy)
    }

    fn needs_quorum(self) -> bool {
        let is_elected =
            [remedy::no_elected_leader(), remedy::no_elected_standby()].iter().any(|one| one.is(self.remedy));
        self.needs_store()
            || !is_elected && [kind::NO_HOLDER, kind::STANDBY, kind::VOTER].iter().any(|kind| self.is(kind))
    }
}

/// For each problem, the place of its cause. A cause has none itself.
pub(crate) fn of<'a>(problems: impl Iterator<Item = Facts<'a>>) -> Vec<Option<usize>> {
    let all: Vec<Facts<'a>> = problems.collect();
    let quorum = all.iter().position(|one| one.is(kind::QUORUM));
    let quorum = quorum
        .or_else(|| all.iter().position(|one| one.is_critical && remedy::awaited_store().is(one.remedy)));
    let store = all.iter().position(|one| one.is(kind::STOPPED));
    let of_hosts = |is_meant: fn(Facts<'a>) -> bool| -> SortedMap<&Text, usize> {
        let places = all.iter().enumerate().filter(|(_, one)| is_meant(**one));
        places.flat_map(|(at, one)| one.hosts.iter().map(move |host| (host, at))).collect()
    };
    let isolated = of_hosts(|one| one.is_critical && one.is(kind::CONTACT));
    let without_store = of_hosts(Facts::is_without_store);
    let shared = |one: Facts<'_>, causes: &SortedMap<&Text, usize>| {
        let first = causes.get(one.hosts.first()?)?;
        one.hosts.iter().all(|host| causes.contains_key(host)).then_some(*first)
    };
    let cause = |(at, one): (usize, &Facts<'_>)| {
        let cause = match () {
            () if quorum.is_some() && one.needs_quorum() => quorum,
            () if store.is_some() && one.needs_store() => store,
            () if one.needs_store() => {
                shared(*one, &isolated).or_else(|| shared(*one, &without_store).filter(|_| one.lacks_keys()))
            }
            () => None,
        };
        cause.filter(|cause| *cause != at)
    };
    all.iter().enumerate().map(cause).collect()
}

/// The same for the problems of a status.
pub fn of_faults(faults: &[StatusFault]) -> Vec<Option<usize>> {
    of(faults.iter().map(|StatusFault { weight, kind, subject, remedy, hosts, .. }| Facts {
        is_critical: *weight == Severity::Critical.word(),
        kind,
        subject,
        remedy,
        hosts,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::remedy::Remedy;

    #[test]
    fn effects_point_to_the_deepest_cause() {
        let critical =
            |kind, subject: &str| Problem::new(Severity::Critical, kind, "", Remedy::NONE).of(subject);
        let warning = |kind, remedy| Problem::new(Severity::Warning, kind, "", remedy);
        let all = [
            ("a", critical(kind::QUORUM, "quorum")),
            ("a", critical(kind::STOPPED, STORE)),
            ("a", critical(kind::NO_HOLDER, "job")),
            ("b", warning(kind::VOTERS, remedy::unreachable_store())),
            ("b", warning(kind::FILE, remedy::unreadable_keys())),
            ("c", warning(kind::FILE, remedy::unreadable_keys())),
            ("c", critical(kind::FAILED, "")),
        ]
        .map(|(host, problem)| ([Text::from(host)], problem));
        let causes =
            |first: usize| of(all[first..].iter().map(|(hosts, problem)| Facts::new(hosts, problem)));
        assert_eq!(causes(0), [None, Some(0), Some(0), Some(0), Some(0), Some(0), None]);
        assert_eq!(causes(1), [None, None, Some(0), Some(0), Some(0), None]);
        assert_eq!(causes(2), [None, None, Some(1), None, None]);
    }
}

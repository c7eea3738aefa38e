//! Which registrations and containers are announced.
//!
//! Invariants: the services of the configuration always come first. An instance that is announced keeps its place against
//! one that is not. A rejected instance affects no other.

use crate::config::entry::service::{ServiceRule, Source};
use crate::cx::Cx;
use crate::cx::request::RegisterError;
use crate::model::service::ServiceName;
use crate::model::service::endpoint::{Endpoint, cluster_limit, host_limit};
use crate::text::escape;
use villein_core::internal::catalog::{Lists, Size};
use villein_core::note::Level;
use villein_sorted::internal::{SortedMap, SortedSet, StableSort};

/// An instance, or why its description is invalid.
pub(super) type Candidate = Result<ServiceRule, Rejection>;

/// An instance that is not announced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Rejection {
    /// `container NAME` or `registration ID`.
    pub(crate) subject: String,
    pub(crate) error: RegisterError,
    /// The reason, with the remedy.
    pub(crate) why: String,
}

#[derive(Debug, Default)]
pub(super) struct Admission {
    pub(super) admitted: Vec<ServiceRule>,
    pub(super) rejected: Vec<Rejection>,
    /// Whether an instance was rejected because the cluster is full, which other hosts can change.
    awaits_room: bool,
}

/// What the instances so far have taken.
#[derive(Default)]
struct Taken {
    size: Size,
    /// The subject that has each ID, and each address of a service.
    ids: SortedMap<String, String>,
    places: SortedMap<(ServiceName, String), String>,
}

fn subject(rule: &ServiceRule) -> String {
    let kind = match rule.source {
        Source::File => "configured service",
        Source::Registration => "registration",
        Source::Container { .. } => "container",
    };
    format!("{kind} {}", rule.endpoint.id)
}

/// The service of an instance, and its address and port as messages show them.
pub(super) fn place(endpoint: &Endpoint, cx: &Cx<'_>) -> (ServiceName, String) {
    let at = match (endpoint.address_text(cx.settings.node.addr.ip()), endpoint.service.port) {
        (address, 0) => address,
        (address, port) if address.contains(':') => format!("[{address}]:{port}"),
        (address, port) => format!("{address}:{port}"),
    };
    (ServiceName(endpoint.service.name.clone()), at)
}

impl Admission {
    /// The admission of an agent that starts. Its instances were there before it, so the limit of the cluster spares them.
    pub(super) fn first(candidates: Vec<Candidate>, cx: &mut Cx<'_>) -> Admission {
        let known =
            Admission { admitted: candidates.iter().flatten().cloned().collect(), ..Admission::default() };
        let admission = known.next(candidates, cx);
        admission
            .log_changes(&Admission { admitted: admission.admitted.clone(), ..Admission::default() }, cx);
        admission
    }

    /// The admission that follows this one.
    pub(super) fn next(&self, mut candidates: Vec<Candidate>, cx: &Cx<'_>) -> Admission {
        let (mut next, mut taken) = (Admission::default(), Taken::default());
        for rule in &cx.settings.dynamic.services {
            taken.add(rule, cx);
        }
        let known: SortedSet<String> = self.admitted.iter().map(subject).collect();
        candidates.stable_sort_by_key(|candidate| {
            !candidate.as_ref().is_ok_and(|rule| known.contains(&subject(rule)))
        });
        let elsewhere =
            cx.lists.total() - cx.lists.get(cx.node.name()).map(|own| own.size()).unwrap_or_default();
        for candidate in candidates {
            let checked = candidate.and_then(|rule| {
                let size = taken.size + Size::of(&rule.endpoint.listed());
                let (id, place) = (&rule.endpoint.id, place(&rule.endpoint, cx));
                let (error, why) = if let Some(owner) = taken.ids.get(id) {
                    (RegisterError::Conflict, format!("the {owner} has the same ID: choose another one"))
                } else if let Some(owner) = taken.places.get(&place) {
                    (
                        RegisterError::Conflict,
                        format!("the {owner} offers {} at {} already", place.0, place.1),
                    )
                } else if !size.fits(Size::HOST) {
                    (
                        RegisterError::Full,
                        format!("the limit is {}: remove instances, or shorten their tags", host_limit()),
                    )
                } else if !known.contains(&subject(&rule)) && !(elsewhere + size).fits(Lists::LIMIT) {
                    next.awaits_room = true;
                    (
                        RegisterError::Full,
                        format!("the limit is {}: remove instances on any host", cluster_limit()),
                    )
                } else {
                    return Ok(rule);
                };
                Err(Rejection { subject: subject(&rule), error, why })
            });
            match checked {
                Ok(rule) => {
                    taken.add(&rule, cx);
                    next.admitted.push(rule);
                }
                Err(rejection) => next.rejected.push(rejection),
            }
        }
        next.admitted.stable_sort_by(|one, other| one.endpoint.id.cmp(&other.endpoint.id));
        next
    }

    pub(super) fn awaits_room(&self) -> bool {
        self.awaits_room
    }

    /// Why a registration is refused: it is not admitted, or would displace an instance that was.
    pub(super) fn refusal(&self, rule: &ServiceRule, before: &Admission) -> Option<(RegisterError, String)> {
        let harmed: SortedSet<String> = before.admitted.iter().chain([rule]).map(subject).collect();
        let rejection = self.rejected.iter().find(|rejection| harmed.contains(&rejection.subject))?;
        Some((rejection.error, rejection.why.clone()))
    }

    pub(super) fn log_changes(&self, before: &Admission, cx: &mut Cx<'_>) {
        let places = |admission: &Admission| -> SortedSet<_> {
            admission.admitted.iter().map(|rule| (subject(rule), place(&rule.endpoint, cx))).collect()
        };
        let (old, new) = (places(before), places(self));
        for (subject, (service, addr)) in old.difference(&new) {
            cx.log(Level::Info, "agent", &format!("{subject} no longer offers {service} at {addr}"));
        }
        for (subject, (service, addr)) in new.difference(&old) {
            cx.log(Level::Info, "agent", &format!("{subject} offers {service} at {addr}"));
        }
        for Rejection { subject, why, .. } in
            self.rejected.iter().filter(|one| !before.rejected.contains(one))
        {
            cx.log(
                Level::Warn,
                "agent",
                &escape::line(format!("{subject} is not announced: {why}").as_bytes()),
            );
        }
    }
}

impl Taken {
    fn add(&mut self, rule: &ServiceRule, cx: &Cx<'_>) {
        self.size = self.size + Size::of(&rule.endpoint.listed());
        self.ids.insert(rule.endpoint.id.clone(), subject(rule));
        // Any number of workers can run on one host.
        if rule.endpoint.service.port > 0 {
            self.places.insert(place(&rule.endpoint, cx), subject(rule));
        }
    }
}

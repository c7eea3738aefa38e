//! Which registrations and containers are announced.
//!
//! Invariants: the services of the configuration always come first. An instance that is announced keeps its place against
//! one that is not. A rejected instance affects no other.

use std::collections::{BTreeMap, BTreeSet};

use crate::cx::Cx;
use crate::cx::request::RegisterError;
use villein_config::entry::service::{ServiceRule, Source};
use villein_core::catalog::{Lists, Size};
use villein_core::note::Level;
use villein_model::marker;
use villein_model::service::ServiceName;
use villein_model::service::endpoint::{Endpoint, cluster_limit, host_limit};
use villein_model::text::escape;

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
    /// The subject that has each ID.
    ids: BTreeMap<String, String>,
    /// The instances by the IDs under which they are announced.
    instances: BTreeMap<String, Announced>,
    /// The ID of the instance at each address of a service.
    places: BTreeMap<(ServiceName, String), String>,
}

struct Announced {
    subject: String,
    /// For twins, the room for the entry that they share. Any of them may come to speak for all.
    shared: Option<Size>,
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

/// The room that a rule takes in the list, without any entry that it shares with twins.
pub(super) fn own_size(rule: &ServiceRule) -> Size {
    match &rule.twin {
        Some(twin) => Size::of(&twin.own_entry(rule.endpoint.clone()).listed()),
        None => Size::of(&rule.endpoint.listed()),
    }
}

/// Whether instances of this size fit, and leave the markers their room. Abandoned twins must not push out a duty.
pub(super) fn has_room(size: Size, cx: &Cx<'_>) -> bool {
    let markers = cx.lists.get(cx.node.name()).map_or_default(|own| marker::split(own).1);
    let size = markers.iter().fold(size, |size, marker| size + Size::of(marker));
    size.fits(Size::HOST) && (elsewhere(cx) + size).fits(Lists::LIMIT)
}

/// What the other hosts have announced.
fn elsewhere(cx: &Cx<'_>) -> Size {
    cx.lists.total() - cx.lists.get(cx.node.name()).map_or_default(|own| own.size())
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
        let known: BTreeSet<String> = self.admitted.iter().map(subject).collect();
        candidates.sort_by_cached_key(|candidate| {
            !candidate.as_ref().is_ok_and(|rule| known.contains(&subject(rule)))
        });
        let elsewhere = elsewhere(cx);
        for candidate in candidates {
            let checked = candidate.and_then(|rule| {
                let size = taken.size + taken.growth(&rule);
                let (error, why) = if let Some(why) = taken.conflict(&rule, cx) {
                    (RegisterError::Conflict, why)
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
        next.admitted.sort_by(|one, other| one.endpoint.id.cmp(&other.endpoint.id));
        next
    }

    /// The room that the registration with this ID needs, together with the configuration and all that is admitted now.
    pub(super) fn demand(&self, candidates: &[Candidate], id: &str, cx: &Cx<'_>) -> Size {
        let known: BTreeSet<String> = self.admitted.iter().map(subject).collect();
        let wanted = candidates
            .iter()
            .flatten()
            .filter(|rule| rule.endpoint.id == id || known.contains(&subject(rule)));

        let mut taken = Taken::default();
        cx.settings.dynamic.services.iter().chain(wanted).for_each(|rule| taken.add(rule, cx));
        taken.size
    }

    pub(super) fn awaits_room(&self) -> bool {
        self.awaits_room
    }

    /// Why a registration is refused: it is not admitted, or would displace an instance that was.
    pub(super) fn refusal(&self, rule: &ServiceRule, before: &Admission) -> Option<(RegisterError, String)> {
        let harmed: BTreeSet<String> = before.admitted.iter().chain([rule]).map(subject).collect();
        let rejection = self.rejected.iter().find(|rejection| harmed.contains(&rejection.subject))?;
        Some((rejection.error, rejection.why.clone()))
    }

    pub(super) fn log_changes(&self, before: &Admission, cx: &mut Cx<'_>) {
        let places = |admission: &Admission| -> BTreeSet<_> {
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
    /// Why the rule cannot be admitted beside these, with the remedy.
    fn conflict(&self, rule: &ServiceRule, cx: &Cx<'_>) -> Option<String> {
        let namesake =
            self.instances.get(rule.instance_id()).filter(|one| one.shared.is_none() || rule.twin.is_none());
        if let Some(owner) = self.ids.get(&rule.endpoint.id).or(namesake.map(|one| &one.subject)) {
            return Some(format!("the {owner} has the same ID: choose another one"));
        }

        let place = place(&rule.endpoint, cx);
        let other = self.places.get(&place).filter(|other| *other != rule.instance_id())?;
        Some(format!("the {} offers {} at {} already", self.instances[other].subject, place.0, place.1))
    }

    fn growth(&self, rule: &ServiceRule) -> Size {
        let Some(twin) = &rule.twin else { return own_size(rule) };
        let needed = Size::of(&twin.shared_entry(rule.endpoint.clone()).listed());
        let reserved = self.instances.get(&twin.instance).and_then(|one| one.shared).unwrap_or_default();
        own_size(rule) + (needed - reserved)
    }

    fn add(&mut self, rule: &ServiceRule, cx: &Cx<'_>) {
        let growth = self.growth(rule);
        self.size = self.size + growth;
        self.ids.insert(rule.endpoint.id.clone(), subject(rule));

        let id = rule.instance_id().to_owned();
        // Any number of workers can run on one host.
        if rule.endpoint.service.port > 0 {
            self.places.insert(place(&rule.endpoint, cx), id.clone());
        }
        let announced =
            self.instances.entry(id).or_insert_with(|| Announced { subject: subject(rule), shared: None });
        if rule.twin.is_some() {
            announced.shared = Some(announced.shared.unwrap_or_default() + (growth - own_size(rule)));
        }
    }
}

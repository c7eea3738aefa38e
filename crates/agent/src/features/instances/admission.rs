//! Which registrations and containers are announced.
//!
//! Invariants: the services of the configuration always come first. An instance that is announced keeps its place against
//! one that is not. A rejected instance affects no other.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::cx::Cx;
use crate::cx::request::RegisterError;
use villein_config::entry::service::{ServiceRule, Source};
use villein_core::catalog::{Lists, Size};
use villein_core::note::Level;
use villein_model::marker;
use villein_model::service::ServiceName;
use villein_model::service::endpoint::{Endpoint, cluster_limit, host_limit};
use villein_model::text::escape;
use xxhash_rust::xxh64::xxh64;

/// An instance, or why its description is invalid.
pub(super) type Candidate = Result<ServiceRule, Rejection>;

/// The same with its footprint.
pub(super) type Measured = Result<Arc<Footprint>, Rejection>;

/// An instance with all that it takes on this host. Each admission visits all instances, so this is worked out beforehand.
#[derive(Debug)]
pub(super) struct Footprint {
    pub(super) rule: Arc<ServiceRule>,
    subject: Key,
    id: Key,
    /// The ID under which it is announced.
    instance: Key,
    /// Its service in lower case, its address and its port.
    place: Key,
    /// Its room in the list, without any entry that it shares with twins.
    pub(super) own_size: Size,
    /// The room of that entry, while this twin speaks for all.
    shared_size: Option<Size>,
}

/// A text for lookups. The IDs and places of one host have long common prefixes, so keys are ordered by a hash first.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    hash: u64,
    text: String,
}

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
    /// Sorted by ID.
    admitted: Vec<Arc<Footprint>>,
    pub(super) rejected: Vec<Rejection>,
    /// Whether an instance was rejected because the cluster is full, which other hosts can change.
    awaits_room: bool,
    /// Whether the admitted instances are known to have no conflict with each other.
    is_checked: bool,
}

/// What the instances so far have taken.
#[derive(Default)]
struct Taken<'a> {
    size: Size,
    /// The IDs and places of the instances that may cause a conflict. The maps omit an instance that has none of them.
    contested: BTreeSet<&'a Key>,
    /// The subject that has each ID.
    ids: BTreeMap<&'a Key, &'a str>,
    /// The instances by the IDs under which they are announced.
    instances: BTreeMap<&'a Key, Announced<'a>>,
    /// The ID of the instance at each address of a service.
    places: BTreeMap<&'a Key, &'a Key>,
}

struct Announced<'a> {
    subject: &'a str,
    /// For twins, the room for the entry that they share. Any of them may come to speak for all.
    shared: Option<Size>,
}

impl Footprint {
    pub(super) fn new(rule: ServiceRule, cx: &Cx<'_>) -> Footprint {
        let own_size = match &rule.twin {
            Some(twin) => Size::of(&twin.own_entry(rule.endpoint.clone()).listed()),
            None => Size::of(&rule.endpoint.listed()),
        };
        let shared_size =
            rule.twin.as_ref().map(|twin| Size::of(&twin.shared_entry(rule.endpoint.clone()).listed()));
        let (service, address) = place(&rule.endpoint, cx);
        Footprint {
            subject: Key::new(subject(&rule)),
            id: Key::new(rule.endpoint.id.clone()),
            instance: Key::new(rule.instance_id().to_owned()),
            place: Key::new(format!("{} {address}", service.0.to_ascii_lowercase())),
            own_size,
            shared_size,
            rule: Arc::new(rule),
        }
    }

    fn id(&self) -> &str {
        &self.id.text
    }

    /// Two instances can conflict only if they share one of these.
    fn claims(&self) -> [&Key; 3] {
        [&self.id, &self.instance, &self.place]
    }
}

impl Key {
    fn new(text: String) -> Key {
        Key { hash: xxh64(text.as_bytes(), 0), text }
    }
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

fn configured(cx: &Cx<'_>) -> Vec<Footprint> {
    cx.settings.dynamic.services.iter().map(|rule| Footprint::new(rule.clone(), cx)).collect()
}

impl Admission {
    /// The admission of an agent that starts. Its instances were there before it, so the limit of the cluster spares them.
    pub(super) fn first(candidates: &[Measured], cx: &mut Cx<'_>) -> Admission {
        let known =
            Admission { admitted: candidates.iter().flatten().cloned().collect(), ..Admission::default() };
        let admission = known.next(candidates, cx);
        admission
            .log_changes(&Admission { admitted: admission.admitted.clone(), ..Admission::default() }, cx);
        admission
    }

    /// The admission that follows this one.
    pub(super) fn next(&self, candidates: &[Measured], cx: &Cx<'_>) -> Admission {
        let configured = configured(cx);
        let mut taken = Taken::default();
        taken.contested.extend(configured.iter().flat_map(Footprint::claims));

        let admitted = self.by_subject();
        let (mut known, mut new) = (Vec::new(), Vec::new());
        for candidate in candidates {
            let Ok(one) = candidate else {
                new.push(candidate);
                continue;
            };

            // Instances that were admitted together, and have not changed since, cannot conflict with each other.
            let before = admitted.get(&one.subject);
            if !self.is_checked || before.is_none_or(|before| !Arc::ptr_eq(before, one)) {
                taken.contested.extend(one.claims());
            }
            if before.is_some() {
                known.push(candidate);
            } else {
                new.push(candidate);
            }
        }

        for one in &configured {
            taken.add(one);
        }
        let mut next = Admission { is_checked: true, ..Admission::default() };
        let elsewhere = elsewhere(cx);
        for (position, &candidate) in known.iter().chain(&new).enumerate() {
            let one = match candidate {
                Ok(one) => one,
                Err(rejection) => {
                    next.rejected.push(rejection.clone());
                    continue;
                }
            };

            let is_new = position >= known.len();
            let size = taken.size + taken.growth(one);
            let (error, why) = if let Some(why) = taken.conflict(one, cx) {
                (RegisterError::Conflict, why)
            } else if !size.fits(Size::HOST) {
                (
                    RegisterError::Full,
                    format!("the limit is {}: remove instances, or shorten their tags", host_limit()),
                )
            } else if is_new && !(elsewhere + size).fits(Lists::LIMIT) {
                next.awaits_room = true;
                (
                    RegisterError::Full,
                    format!("the limit is {}: remove instances on any host", cluster_limit()),
                )
            } else {
                taken.add(one);
                next.admitted.push(one.clone());
                continue;
            };
            next.rejected.push(Rejection { subject: one.subject.text.clone(), error, why });
        }
        next.admitted.sort_by(|one, other| one.id().cmp(other.id()));
        next
    }

    /// The admitted instances, sorted by ID.
    pub(super) fn rules(&self) -> impl Iterator<Item = &ServiceRule> {
        self.admitted.iter().map(|one| &*one.rule)
    }

    /// The same for the health feature.
    pub(super) fn shared_rules(&self) -> Vec<Arc<ServiceRule>> {
        self.admitted.iter().map(|one| one.rule.clone()).collect()
    }

    /// Whether both have admitted equal instances.
    pub(super) fn has_same_rules(&self, other: &Admission) -> bool {
        let is_same = |(one, other): (&Arc<Footprint>, &Arc<Footprint>)| {
            Arc::ptr_eq(one, other) || one.rule == other.rule
        };
        self.admitted.len() == other.admitted.len() && self.admitted.iter().zip(&other.admitted).all(is_same)
    }

    fn by_subject(&self) -> BTreeMap<&Key, &Arc<Footprint>> {
        self.admitted.iter().map(|one| (&one.subject, one)).collect()
    }

    /// The room that the registration with this ID needs, together with the configuration and all that is admitted now.
    pub(super) fn demand(&self, candidates: &[Measured], id: &str, cx: &Cx<'_>) -> Size {
        let admitted = self.by_subject();
        let wanted =
            candidates.iter().flatten().filter(|one| one.id() == id || admitted.contains_key(&one.subject));

        let configured = configured(cx);
        let mut taken = Taken::default();
        for one in configured.iter().chain(wanted.map(|one| &**one)) {
            taken.add(one);
        }
        taken.size
    }

    pub(super) fn awaits_room(&self) -> bool {
        self.awaits_room
    }

    /// Why a registration is refused: it is not admitted, or would displace an instance that was.
    pub(super) fn refusal(&self, rule: &ServiceRule, before: &Admission) -> Option<(RegisterError, String)> {
        let own = subject(rule);
        let rejection = self.rejected.iter().find(|rejection| {
            rejection.subject == own
                || before.admitted.iter().any(|one| one.subject.text == rejection.subject)
        })?;
        Some((rejection.error, rejection.why.clone()))
    }

    /// The subjects and places of the instances that the other admission lacks, or has as another rule.
    fn places_beyond(&self, other: &Admission, cx: &Cx<'_>) -> BTreeSet<(&str, (ServiceName, String))> {
        let mut others = other.admitted.iter().peekable();
        let mut places = BTreeSet::new();
        for one in &self.admitted {
            while others.next_if(|other| !Arc::ptr_eq(other, one) && other.id() < one.id()).is_some() {}
            if others.next_if(|other| Arc::ptr_eq(other, one)).is_none() {
                places.insert((&*one.subject.text, place(&one.rule.endpoint, cx)));
            }
        }
        places
    }

    pub(super) fn log_changes(&self, before: &Admission, cx: &mut Cx<'_>) {
        let old = before.places_beyond(self, cx);
        let new = self.places_beyond(before, cx);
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

impl<'a> Taken<'a> {
    /// Why the instance cannot be admitted beside these, with the remedy.
    fn conflict(&self, one: &Footprint, cx: &Cx<'_>) -> Option<String> {
        let rule = &one.rule;
        let namesake =
            self.instances.get(&one.instance).filter(|other| other.shared.is_none() || rule.twin.is_none());
        if let Some(owner) = self.ids.get(&one.id).or(namesake.map(|other| &other.subject)) {
            return Some(format!("the {owner} has the same ID: choose another one"));
        }

        let other = *self.places.get(&one.place).filter(|other| ***other != one.instance)?;
        let (service, address) = place(&rule.endpoint, cx);
        Some(format!("the {} offers {service} at {address} already", self.instances[other].subject))
    }

    fn growth(&self, one: &Footprint) -> Size {
        let Some(needed) = one.shared_size else { return one.own_size };
        let reserved = self.instances.get(&one.instance).and_then(|other| other.shared);
        one.own_size + (needed - reserved.unwrap_or_default())
    }

    fn add(&mut self, one: &'a Footprint) {
        let growth = self.growth(one);
        self.size = self.size + growth;

        // Twins are always recorded, because they share the room of one entry.
        if one.rule.twin.is_none() && !one.claims().iter().any(|key| self.contested.contains(*key)) {
            return;
        }
        self.ids.insert(&one.id, &one.subject.text);
        // Any number of workers can run on one host.
        if one.rule.endpoint.service.port > 0 {
            self.places.insert(&one.place, &one.instance);
        }
        let announced = self
            .instances
            .entry(&one.instance)
            .or_insert(Announced { subject: &one.subject.text, shared: None });
        if one.rule.twin.is_some() {
            announced.shared = Some(announced.shared.unwrap_or_default() + (growth - one.own_size));
        }
    }
}

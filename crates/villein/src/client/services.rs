//! The services that the program watches, and the instances that it keeps registered.
//!
//! The agent only says which service has changed, and the client fetches it. Invariant: each watch and each registration has at
//! most one request under way.

use super::Id;
use super::io::{Io, Purpose, Reply};
use crate::error::Error;
use crate::service::{self, Instance};
use std::collections::BTreeMap;
use std::time::Duration;
use villein_rpc::instances::{Deregister, Register};
use villein_rpc::{Request, Text};

/// Time after which the agent removes the instance of a program that has crashed, and the time between two renewals.
const TTL: &str = "30s";
const RENEWAL: Duration = Duration::from_secs(10);

/// Pause while the agent does not know all instances. It reports no changes meanwhile.
const RETRY: Duration = Duration::from_millis(250);

#[derive(Debug, Default)]
pub(crate) struct Services {
    watches: BTreeMap<Id, Watch>,
    registrations: BTreeMap<Id, Registered>,
}

#[derive(Debug, Default)]
struct Watch {
    service: String,
    /// When to fetch the instances, which may have changed.
    due: Option<Duration>,
    is_fetching: bool,
    latest: Option<Vec<Instance>>,
    /// What its reader has got last.
    seen: Option<Vec<Instance>>,
}

#[derive(Debug)]
struct Registered {
    request: Register,
    due: Duration,
    is_sending: bool,
    is_confirmed: bool,
}

impl Services {
    pub(crate) fn watch(&mut self, id: Id, service: &str, io: &mut Io) {
        self.watches.insert(id, Watch { service: service.to_owned(), due: Some(io.now), ..Watch::default() });
        self.on_tick(io);
    }

    pub(super) fn unwatch(&mut self, id: Id) {
        self.watches.remove(&id);
    }

    pub(crate) fn next(&mut self, id: Id) -> Option<Vec<Instance>> {
        let watch = self.watches.get_mut(&id)?;
        let latest = watch.latest.take().filter(|latest| watch.seen.as_ref() != Some(latest))?;
        Some(watch.seen.insert(latest).clone())
    }

    pub(super) fn on_changed<'a>(&mut self, services: impl Iterator<Item = &'a Text>, io: &Io) {
        for service in services {
            for watch in self
                .watches
                .values_mut()
                .filter(|watch| service.eq_ignore_ascii_case(watch.service.as_bytes()))
            {
                watch.due = Some(io.now);
            }
        }
    }

    pub(super) fn on_instances(&mut self, id: Id, reply: &Reply, own: &str, io: &mut Io) {
        let Some(watch) = self.watches.get_mut(&id) else { return };
        watch.is_fetching = false;
        let found = reply.as_ref().ok().and_then(|body| service::decode(body).ok());
        if !matches!(found, Some((_, None))) {
            watch.due.get_or_insert(io.now + RETRY);
        }
        match found {
            Some((all, None)) => watch.latest = Some(all),
            Some((certain, _)) => watch.merge(certain, own),
            None => {}
        }
        io.wake(id);
    }

    pub(super) fn register(&mut self, id: Id, request: Register, io: &mut Io) {
        let request = Register { ttl: TTL.into(), ..request };
        self.registrations
            .insert(id, Registered { request, due: io.now, is_sending: false, is_confirmed: false });
        self.on_tick(io);
    }

    pub(super) fn on_registered(&mut self, id: Id, reply: &Reply, io: &mut Io) {
        let Some(one) = self.registrations.get_mut(&id) else { return };
        one.is_sending = false;
        match reply {
            Ok(_) => {
                one.is_confirmed = true;
                // The handle of an instance that this one replaces must neither renew nor remove it.
                let instance = one.request.id.clone();
                self.registrations.retain(|other, one| *other >= id || one.request.id != instance);
            }
            Err(_) if !one.is_confirmed => drop(self.registrations.remove(&id)),
            Err(Error::Disconnected | Error::Closed) => {}
            Err(error) => {
                io.log
                    .push((true, format!("cannot renew the registration of '{}': {error}", one.request.id)));
            }
        }
    }

    /// Stops renewing a registration, and returns the request that removes it.
    pub(super) fn withdraw(&mut self, id: Id, io: &mut Io) -> Option<Request> {
        let Registered { request, is_sending, .. } = self.registrations.remove(&id)?;
        if is_sending {
            // The reply to a renewal must not be taken for that to the removal.
            io.purposes.retain(|_, purpose| *purpose != Purpose::Register(id));
        }
        let is_replaced = self.registrations.values().any(|other| other.request.id == request.id);
        (!is_replaced).then_some(Request::Deregister(Deregister { id: request.id }))
    }

    pub(super) fn deregister_all(&mut self, io: &mut Io) {
        for Registered { request, .. } in
            std::mem::take(&mut self.registrations).into_values().filter(|_| io.is_ready).collect::<Vec<_>>()
        {
            io.send(&Request::Deregister(Deregister { id: request.id }), Purpose::Nobody);
        }
    }

    pub(super) fn refresh(&mut self, io: &Io) {
        self.watches.values_mut().for_each(|watch| watch.due = Some(io.now));
    }

    /// The ID of a registration, unless another one has replaced it.
    pub(crate) fn instance(&self, id: Id) -> Option<Text> {
        self.registrations.get(&id).map(|one| one.request.id.clone())
    }

    /// The agent may be a new one, and anything may have changed.
    pub(super) fn on_connected(&mut self, io: &Io) {
        self.refresh(io);
        self.registrations.values_mut().for_each(|one| one.due = io.now);
    }

    pub(super) fn on_tick(&mut self, io: &mut Io) {
        if !io.is_ready {
            return;
        }
        for (id, watch) in &mut self.watches {
            if !watch.is_fetching && watch.due.take_if(|due| *due <= io.now).is_some() {
                watch.is_fetching = true;
                io.send(&service::request(&watch.service), Purpose::Service(*id));
            }
        }
        for (id, one) in &mut self.registrations {
            if !one.is_sending && one.due <= io.now {
                (one.is_sending, one.due) = (true, io.now + RENEWAL);
                io.send(&Request::Register(one.request.clone()), Purpose::Register(*id));
            }
        }
    }

    pub(super) fn deadline(&self, io: &Io) -> Option<Duration> {
        let watches = self.watches.values().filter(|watch| !watch.is_fetching).filter_map(|watch| watch.due);
        let renewals = self.registrations.values().filter(|one| !one.is_sending).map(|one| one.due);
        watches.chain(renewals).min().filter(|_| io.is_ready)
    }
}

impl Watch {
    /// Updates this member and those in `certain`, and keeps the instances of all others.
    fn merge(&mut self, mut certain: Vec<Instance>, own: &str) {
        let known = self.latest.as_ref().or(self.seen.as_ref());
        // An empty list would say that there are no instances.
        if known.is_some() || !certain.is_empty() {
            let is_kept =
                |old: &&Instance| old.member != own && certain.iter().all(|new| new.member != old.member);
            certain.extend(known.into_iter().flatten().filter(is_kept).cloned().collect::<Vec<_>>());
            certain.sort_by(|one, other| one.member.cmp(&other.member));
            self.latest = Some(certain);
        }
    }
}

//! One instance of a service, as all consumers see it. It borrows from its host, and decodes tags only on request.

use super::endpoint::{self, Endpoint};
use super::{Health, Provider, SERVICES, ServiceName, State, twin};
use crate::marker::Marker;
use crate::out_of_service::{self, OutOfService};
use std::net::SocketAddr;
use villein_core::catalog::{self, Definition};
use villein_core::member::{Member, Tags};

/// One address and port of a service.
#[derive(Clone, Copy, Debug)]
pub struct Instance<'a> {
    /// Whether it gets traffic.
    pub health: Health,
    service: &'a str,
    pub(super) provider: &'a Provider,
    pub(super) entry: &'a catalog::Instance,
}

impl<'a> Instance<'a> {
    /// `None` if the entry is invalid.
    pub(super) fn new(provider: &'a Provider, entry: &'a catalog::Instance) -> Option<Instance<'a>> {
        let health = provider.health.with(State::of_sign(entry.state));
        Some(Instance { health, service: provider.service_of(entry)?, provider, entry })
    }

    /// The registrations that it stands for; none unless they are twins. `all` has the entries of all twins of its host.
    pub(super) fn twins(self, all: &'a [catalog::Instance]) -> impl Iterator<Item = Instance<'a>> {
        twin::of_instance(all, &self.entry.id).iter().filter_map(move |entry| {
            let service = endpoint::valid_service_as(entry, twin::registration_id(&entry.id)?)?;
            let health = self.provider.health.with(State::of_sign(entry.state));
            self.service().is(service).then_some(Instance { health, service, entry, ..self })
        })
    }

    /// Whether it has this ID, or stands for a registration that has it.
    pub fn answers_to(self, id: &[u8]) -> bool {
        self.raw_id() == id || self.twins(self.provider.twin_entries()).any(|twin| twin.raw_id() == id)
    }

    pub(super) fn raw_id(self) -> &'a [u8] {
        twin::registration_id(&self.entry.id).unwrap_or(&self.entry.id)
    }

    /// Its service, as its host spells it.
    pub fn service(self) -> ServiceName<&'a str> {
        ServiceName(self.service)
    }

    /// Unique on its host. The default is the name of the service.
    pub fn id(self) -> &'a str {
        str::from_utf8(self.raw_id()).expect("a valid ID is ASCII")
    }

    /// Whether its ID is not the default.
    pub fn has_own_id(self) -> bool {
        self.raw_id() != self.service.as_bytes()
    }

    /// The [`label`](endpoint::label) under which its host reports it.
    pub fn label(self) -> String {
        endpoint::label(self.service, self.id())
    }

    /// Whether its host says that its check selects a role. Releases up to 0.9 never do.
    pub fn may_fail(self) -> bool {
        self.provider.list().is_some_and(|list| Marker::MayFail(self.label().into()).is_in(list))
    }

    /// The member that announces it.
    pub fn host(self) -> &'a Member {
        &self.provider.member
    }

    /// Its address, which is usually that of its host, and its port.
    pub fn addr(self) -> SocketAddr {
        let ip = self.entry.address.unwrap_or_else(|| self.host().addr.ip());
        SocketAddr::new(ip.to_canonical(), self.entry.port)
    }

    /// See [`Endpoint::is_routable`]. If it is not, its [`addr`](Instance::addr) has port 0.
    pub fn is_routable(self) -> bool {
        self.entry.port > 0
    }

    /// Whether traffic can be sent to it: it has a port, at an IP address or a DNS name.
    pub fn is_backend(self) -> bool {
        self.is_routable() || self.port() > 0 && !self.watches_job()
    }

    /// The name that it has in place of an address.
    pub fn dns_name(self) -> Option<String> {
        self.target()?.0
    }

    /// Its port, also at a DNS name; 0 if it has none.
    pub fn port(self) -> u16 {
        self.target().map_or(self.entry.port, |(_, port)| port)
    }

    /// Its DNS name or its IP address.
    pub fn address_text(self) -> String {
        self.dns_name().unwrap_or_else(|| self.addr().ip().to_string())
    }

    /// The same with its port, as clients write it.
    pub fn socket_text(self) -> String {
        match self.dns_name() {
            Some(name) => format!("{name}:{}", self.port()),
            None => self.addr().to_string(),
        }
    }

    /// Whether it has the address of its host.
    pub fn is_on_host(self) -> bool {
        self.dns_name().is_none() && self.addr().ip() == self.host().addr.ip()
    }

    /// The DNS name and the port that the entry of an instance has among its tags, unless it is routable.
    pub(super) fn target(self) -> Option<(Option<String>, u16)> {
        if self.is_routable() { None } else { endpoint::target(&self.entry.definition.tags()) }
    }

    /// Whether the tag of its host has it, which all releases read.
    pub fn is_in_tag(self) -> bool {
        let is_same =
            |tagged: &super::Service| self.service().is(&tagged.name) && tagged.port == self.entry.port;
        self.entry.address.is_none() && super::of(&self.host().tags).iter().any(is_same)
    }

    /// Whether both are announced alike, apart from their health.
    pub fn is_defined_as(self, other: Instance<'_>) -> bool {
        let defined = |one: Instance<'_>| {
            let Endpoint { host_name, sent_address, service, .. } = one.endpoint();
            (host_name, sent_address, service.name, service.port, service.tags)
        };
        self.definition() == other.definition() || defined(self) == defined(other)
    }

    /// Whether both have the service and the address by which handlers know an instance. Scripts compare the spelling.
    pub fn is_at(self, other: Instance<'_>) -> bool {
        self.service == other.service && self.addr() == other.addr() && self.target() == other.target()
    }

    /// Its own state, whatever that of its host is.
    pub fn state(self) -> State {
        State::of_sign(self.entry.state)
    }

    /// Whether its checks pass without a warning, and it is not drained itself. It saves decoding the tags.
    pub fn is_passing(self) -> bool {
        endpoint::is_passing(self.entry)
    }

    /// Its service and its own tags, in the encoding that replicas share.
    pub fn definition(self) -> &'a Definition {
        &self.entry.definition
    }

    /// What its host has announced.
    pub fn endpoint(self) -> Endpoint {
        Endpoint::read_as(self.entry, self.raw_id()).expect("the entry of an instance is valid")
    }

    /// The tags of its host, with its own and `port` on top.
    pub fn tags(self) -> Tags {
        let mut tags = self.host().tags.clone();
        tags.retain(|name, _| *name != SERVICES && !out_of_service::is_tag(name));
        tags.extend(self.endpoint().service.tags);
        tags.insert("port".into(), self.port().to_string().into());
        tags
    }

    /// Why it gets no traffic, as far as all members know; empty if it is healthy or gone.
    pub fn why(self) -> String {
        let text = match (self.health, OutOfService::of(&self.host().tags)) {
            (Health::Healthy | Health::Gone, _) => "",
            (Health::Unhealthy, _) => "check failed",
            (Health::Starting, _) => "its check has not passed yet",
            (Health::Drained, Some(why)) if self.state() != State::Drained => &format!("the host is {why}"),
            (Health::Drained, _) => "drained",
            (Health::Out, Some(why)) if why.is_shortened() => "the host is out of service",
            (Health::Out, Some(why)) => &format!("the host is out of service: {why}"),
            (Health::Out, None) => "the host is leaving",
            (Health::Failed, _) => "the host has failed",
        };
        text.to_owned()
    }

    /// The event for its removal.
    pub(super) fn gone(mut self) -> Instance<'a> {
        self.health = Health::Gone;
        self
    }
}

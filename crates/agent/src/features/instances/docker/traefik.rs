//! Turns the labels for Traefik's Docker provider into tags for its Consul provider.
//!
//! That provider has one health for all tags of an instance, so each port gets the routers that lead to it. Invariant: no
//! instance gets a service without its routers, because Traefik would make up a router without any middleware.

use std::collections::{BTreeMap, BTreeSet};

use super::labels::Lint;
use super::ports::{Obstacle, Port, Ports};
use villein_core::member::Tags;
use villein_core::text::Text;
use villein_model::traefik::{DOCKER, ENABLE, Key};
use villein_rpc::instances::Register;

const PORT: &str = "loadbalancer.server.port";

/// Traefik's labels of one container.
pub(super) struct Routes<'a> {
    labels: Vec<(&'a str, &'a str)>,
    /// The labels that belong to an object.
    keys: Vec<(Key<'a>, &'a str)>,
    /// The services that name a port, by protocol and name, in the order of their labels.
    ports: Vec<((String, &'a str), Port)>,
    pub(super) lints: Vec<Lint>,
}

impl<'a> Routes<'a> {
    pub(super) fn new(labels: impl Iterator<Item = (&'a str, &'a str)>) -> Result<Routes<'a>, String> {
        let labels: Vec<_> = labels.filter(|(name, _)| name.starts_with("traefik.")).collect();
        let (mut keys, mut ports, mut lints) = (Vec::new(), Vec::new(), Vec::new());
        for &(label, value) in &labels {
            lints.extend(lint(label, value));
            let Some(key) = Key::read(label) else { continue };
            if key.option == PORT {
                ports.push(((key.protocol.clone(), key.name), Port::parse(label, value)?));
            }
            keys.push((key, value));
        }
        Ok(Routes { labels, keys, ports, lints })
    }

    pub(super) fn first_port(&self) -> Option<Port> {
        self.ports.first().map(|(_, port)| *port)
    }

    pub(super) fn is_udp(&self) -> bool {
        !self.keys.is_empty() && self.keys.iter().all(|(key, _)| key.protocol == "udp")
    }

    /// Without a label for the port, the Docker provider takes the lowest one, even if it is not published.
    pub(super) fn doubt_default(&mut self, main: Port, ports: &Ports<'_>) {
        if let Some(&lowest) =
            ports.exposed(main.is_udp).first().filter(|lowest| **lowest != main && !ports.is_on_host())
        {
            let what = format!(
                "routes to port {}, because the lower port {} is not published",
                main.number, lowest.number
            );
            let remedy = "name the port in the label traefik.http.services.NAME.loadbalancer.server.port";
            self.lints.push(Lint { lacks: Some(lowest), ..Lint::warning(ENABLE, what, remedy) });
        }
    }

    fn names(&self, protocol: &str, kind: &str) -> BTreeSet<&'a str> {
        self.keys
            .iter()
            .filter(|(key, _)| key.protocol == protocol && key.kind == kind)
            .map(|(key, _)| key.name)
            .collect()
    }

    /// The port whose instance gets each router and service of a protocol, by [`Key::object`].
    fn assign(&mut self, protocol: &str, main: Port) -> BTreeMap<String, Port> {
        let services = self.names(protocol, "services");
        let port_of = |name: &str| {
            self.ports
                .iter()
                .find(|((known, service), _)| known == protocol && *service == name)
                .map_or(main, |(_, port)| *port)
        };
        let mut assigned = BTreeMap::new();
        for router in self.names(protocol, "routers") {
            let object = format!("{protocol}.routers.{router}");
            let named = self
                .keys
                .iter()
                .find(|(key, _)| key.name == router && key.option == "service" && key.object() == object);
            let named = named
                .map(|(_, name)| name.trim().trim_end_matches(DOCKER).trim_end_matches("@consulcatalog"));
            if named.is_none() && services.len() > 1 {
                let what = "names none of the container's services";
                self.lints.push(Lint::warning(
                    &format!("traefik.{object}"),
                    what,
                    "add the router's label 'service'",
                ));
            } else if let Some(service) =
                named.or(services.first().copied()).filter(|name| services.contains(name))
            {
                assigned.extend(
                    [object, format!("{protocol}.services.{service}")]
                        .map(|object| (object, port_of(service))),
                );
            }
        }
        // A service without a port means that of its instance.
        let home = assigned.values().min_by_key(|port| **port != main).copied().unwrap_or(main);
        for (key, _) in
            self.keys.iter().filter(|(key, _)| key.protocol == protocol && key.kind != "middlewares")
        {
            assigned.entry(key.object()).or_insert(home);
        }
        assigned
    }

    /// The tags for each port. One that only other providers' routers lead to has none, and only its health is reported.
    pub(super) fn split(&mut self, main: Port, ports: &Ports<'_>) -> Result<BTreeMap<Port, Tags>, Obstacle> {
        let assigned: BTreeMap<_, _> =
            ["http", "tcp", "udp"].iter().flat_map(|protocol| self.assign(protocol, main)).collect();
        let mut split = BTreeMap::<Port, Tags>::new();
        for (label, value, key) in
            self.labels.iter().filter_map(|(label, value)| Some((*label, *value, Key::read(label)?)))
        {
            // A proxy on another host must use the published port.
            let value: Text = match &*key.option {
                PORT => ports.place(Port::parse(label, value)?, Register::default())?.port.to_string().into(),
                _ => value.into(),
            };
            // Each port needs the middlewares, in case the others fail.
            let prefix = if key.kind == "middlewares" { key.protocol.clone() } else { key.object() };
            let all = assigned
                .iter()
                .filter(|(object, _)| **object == prefix || object.split('.').next() == Some(&prefix));
            let all: BTreeSet<Port> = all.map(|(_, port)| *port).collect();
            for port in all.iter().chain(all.is_empty().then_some(&main)) {
                split.entry(*port).or_default().insert(label.into(), value.clone());
            }
        }
        split.extend(self.keys.is_empty().then(|| (main, Tags::new())));
        for tags in split.values_mut() {
            let common = self.labels.iter().filter(|(label, _)| Key::read(label).is_none());
            tags.extend(common.map(|(label, value)| ((*label).into(), (*value).into())));
        }
        for (_, port) in &self.ports {
            split.entry(*port).or_default();
        }
        Ok(split)
    }
}

pub(super) fn is_router(label: &str) -> bool {
    Key::read(label).is_some_and(|key| key.kind == "routers")
}

/// What a label does differently for a Traefik on another host. The value may be secret.
fn lint(label: &str, value: &str) -> Option<Lint> {
    if ["traefik.frontend.rule", "traefik.port"].contains(&label) {
        return Some(Lint::warning(
            label,
            "only Traefik 1 reads",
            "use traefik.http.routers and traefik.http.services",
        ));
    }
    let authority = value.split_once("://").and_then(|(_, rest)| rest.split('/').next()?.rsplit('@').next());
    let is_local = authority.and_then(|authority| authority.split(':').next()).is_some_and(|host| {
        !host.contains(['.', '[']) || host.starts_with("127.") || host.ends_with(".docker.internal")
    });
    let unreachable = "names a host that only containers beside it can reach";
    match &*Key::read(label)?.option {
        "loadbalancer.server.url" if is_local => {
            Some(Lint::warning(label, unreachable, "replace it with loadbalancer.server.port and .scheme"))
        }
        "forwardauth.address" if is_local => Some(Lint::note(
            label,
            unreachable,
            "run that service beside each Traefik, or use its name in the cluster's DNS",
        )),
        "loadbalancer.healthcheck.port" => Some(Lint::warning(
            label,
            "Traefik takes for a port of the host",
            "remove it, and use villein.check or a HEALTHCHECK",
        )),
        _ => None,
    }
}

/// Each tag that refers to an object with `@docker`, and that object.
pub(super) fn references(tags: &Tags) -> Vec<(&str, String)> {
    let texts =
        tags.iter().filter_map(|(label, value)| str::from_utf8(label).ok().zip(str::from_utf8(value).ok()));
    let keys = texts
        .filter(|(_, value)| value.contains(DOCKER))
        .filter_map(|(label, value)| Some((label, Key::read(label)?, value)));
    keys.flat_map(|(label, key, value)| {
        value.split(',').filter_map(move |name| Some((label, key.target(name)?)))
    })
    .collect()
}

/// The objects that an instance defines. Without a service in its tags, Traefik names one after it.
pub(super) fn definitions(service: &[u8], tags: &Tags) -> impl Iterator<Item = String> + use<> {
    let keys = tags.keys().filter_map(|label| Key::read(str::from_utf8(label).ok()?));
    let mut all: Vec<String> = keys.map(|key| key.object()).collect();
    if tags.contains_key(ENABLE.as_bytes()) && !all.iter().any(|object| object.starts_with("http.services."))
    {
        all.push(format!("http.services.{}", String::from_utf8_lossy(service)));
    }
    all.into_iter()
}

/// Removes `@docker` from the references to these objects, so that they stay within the provider.
pub(super) fn rewrite(tags: &mut Tags, resolved: &BTreeSet<String>) {
    for (label, value) in tags.iter_mut().filter(|_| !resolved.is_empty()) {
        let Some(key) = str::from_utf8(label).ok().and_then(Key::read) else { continue };
        let text = value.to_string();
        let names = text.split(',').map(|name| match key.target(name) {
            Some(target) if resolved.contains(&target) => name.trim().trim_end_matches(DOCKER),
            _ => name,
        });
        *value = names.collect::<Vec<_>>().join(",").into();
    }
}

pub(super) fn unresolved(tags: &Tags, resolved: &BTreeSet<String>) -> impl Iterator<Item = Lint> {
    references(tags).into_iter().filter(|(_, target)| !resolved.contains(target)).map(|(label, target)| {
        let what = format!(
            "refers to {}{DOCKER}, but no announced container defines that",
            target.rsplit('.').next().unwrap_or_default()
        );
        Lint::warning(
            label,
            what,
            "publish a port of the container that defines it, or move it to Traefik's file provider",
        )
    })
}

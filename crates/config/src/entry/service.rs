//! Parses the entries of `services`.

use super::Entry;
use crate::diagnostic::Diagnostic;
use crate::entry::check::{CheckRule, CheckTarget, Method, ProbeOptions, Url};
use crate::entry::http_check::HttpCheck;
use crate::raw::{RawService, RawServiceCheck};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::net::IpAddr;
use villein_core::text::Text;
use villein_model::limits::CHECKS_PER_INSTANCE;
use villein_model::service::check_state::CheckIdentity;
use villein_model::service::endpoint::{Endpoint, is_host_name, is_id};
use villein_model::service::twin::Twin;
use villein_model::service::{Service, ServiceName, State, is_name};
use villein_model::tags::is_reserved;

/// An instance on this host, with its health checks.
#[derive(Clone, Debug, PartialEq)]
pub struct ServiceRule {
    /// Its `state` means nothing here.
    pub endpoint: Endpoint,
    /// At least one. It is healthy while all pass.
    pub checks: Vec<CheckRule>,
    /// Whether a failing check is normal on this host.
    pub may_fail: bool,
    pub source: Source,
    /// Set for a registration that has or has had twins, so that it is announced under another ID than its own too.
    pub twin: Option<Twin>,
}

/// Where an instance comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    File,
    Registration,
    Container {
        /// Fingerprint of the container's ID, and the index among its instances. A restart or a new name changes neither.
        identity: (u64, usize),
        /// Differs for each start of the container.
        run: String,
        state: ReportedState,
        /// Whether Docker has confirmed its ports since it was last away.
        is_verified: bool,
        /// For a further port that Traefik routes to: the container's first instance, whose drains cover it too.
        main: Option<Box<Endpoint>>,
    },
}

impl ServiceRule {
    /// The ID by which all but the Consul API know it.
    pub fn instance_id(&self) -> &str {
        self.twin.as_ref().map_or(&self.endpoint.id, |twin| &twin.instance)
    }

    /// Whether it must give way to one of these entries of the configuration.
    pub fn is_shadowed_by(&self, files: &[ServiceRule]) -> bool {
        files.iter().any(|file| [&*self.endpoint.id, self.instance_id()].contains(&&*file.endpoint.id))
    }

    /// The IDs under which an operator's drain takes it out of service.
    pub fn drain_ids(&self) -> impl Iterator<Item = &str> {
        [self.instance_id()].into_iter().chain(self.drained_with().skip(1).map(|main| &*main.id))
    }

    /// The instances whose drains take this one out of service.
    pub fn drained_with(&self) -> impl Iterator<Item = &Endpoint> {
        let main = if let Source::Container { main, .. } = &self.source { main.as_deref() } else { None };
        [&self.endpoint].into_iter().chain(main)
    }
}

/// What Docker says of a container. Its checks decide only while it is running.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReportedState {
    #[default]
    Running,
    Starting,
    Unhealthy(String),
}

/// The instances that the tag can carry if it has room: of each service the first one at the address of its host.
pub fn for_tag<'a>(rules: impl IntoIterator<Item = &'a ServiceRule>) -> Vec<&'a ServiceRule> {
    let mut names = BTreeSet::new();
    let plain =
        rules.into_iter().filter(|rule| rule.source == Source::File && rule.endpoint.is_port_of_host());
    let mut plain: Vec<&ServiceRule> = plain.collect();
    // An entry of the tag has the name of its service as its ID, so the instance with that ID must be the one.
    let defaults: BTreeSet<&str> = plain
        .iter()
        .map(|rule| &rule.endpoint)
        .filter(|one| one.id == one.service.name)
        .map(|one| &*one.id)
        .collect();
    plain.retain(|ServiceRule { endpoint: Endpoint { id, service, .. }, .. }| {
        (*id == service.name || !defaults.contains(&*service.name))
            && names.insert(ServiceName(service.name.clone()))
    });
    plain
}

impl Entry for RawService {
    const LIST: &'static str = "services";
    const NOUN: &'static str = "service";
    // Services have names in DNS.
    const IGNORES_CASE: bool = true;

    const IF_DUPLICATE: &'static str = "remove one of them, or give each instance its own 'id'";

    fn id(&self) -> Option<Text> {
        self.name.clone()
    }

    fn own_id(&self) -> Option<(&'static str, Text)> {
        Some(("id", self.id.clone().filter(|id| !id.is_empty())?))
    }
}

pub fn parse(spec: &RawService) -> Result<ServiceRule, Diagnostic> {
    let rule = parse_any(spec)?;
    // It is probably the name of a member, and would hide the instance from templates.
    if rule.endpoint.host_name.as_ref().is_some_and(|name| !name.contains('.')) {
        return Err(Diagnostic::fatal(
            "address",
            "is a name without a domain: omit it for this host, or write an IP address or a full name",
        ));
    }
    Ok(rule)
}

/// Applies the rules that instances of all sources share.
pub(super) fn parse_any(spec: &RawService) -> Result<ServiceRule, Diagnostic> {
    let name = spec.name.as_ref().filter(|name| !name.is_empty());
    let name = name.ok_or_else(|| Diagnostic::missing("name", "is missing"))?;
    if !is_name(name) {
        return Err(Diagnostic::fatal(
            "name",
            "is not a valid DNS name: write up to 63 letters, digits, '-' and '_', or several such labels with dots",
        ));
    }
    let port = port(spec)?;
    if spec.tags.iter().any(|(tag, _)| *tag == "port" || is_reserved(tag)) {
        let reason = "has a reserved tag: the agent sets port, villein_out and villein_services itself";
        return Err(Diagnostic::fatal("tags", reason));
    }
    let id = spec.own_id().map_or_else(|| name.clone(), |(_, id)| id);
    if !is_id(&id) {
        return Err(Diagnostic::fatal(
            "id",
            "is not a valid ID: write up to 128 letters, digits, '-', '_' and '.'",
        ));
    }
    let (address, host_name) = address(&text(spec.address.as_ref()))?;
    let tags = spec.tags.iter().cloned().collect();
    let service = Service { name: name.to_string(), port, tags, state: State::Unknown };
    let endpoint =
        Endpoint { id: id.to_string(), address, host_name, sent_address: None, service, failure: None };
    let checks = checks(spec, &endpoint)?;
    Ok(ServiceRule {
        endpoint,
        checks,
        may_fail: spec.may_fail == Some(true),
        source: Source::File,
        twin: None,
    })
}

fn text(value: Option<&Text>) -> String {
    value.map_or_default(Text::to_string)
}

fn port(spec: &RawService) -> Result<u16, Diagnostic> {
    match (spec.port, spec.portless == Some(true)) {
        (None, true) => Ok(0),
        (Some(_), true) => Err(Diagnostic::fatal("portless", "contradicts 'port': remove one of them")),
        (None, false) => Err(Diagnostic::missing("port", "is missing: set the port that clients connect to")),
        (Some(port @ 1..=65535), false) => Ok(port as u16),
        (Some(_), false) => Err(Diagnostic::fatal("port", "must be between 1 and 65535")),
    }
}

/// An IP address, or the name of an external host, or neither for this host.
fn address(text: &str) -> Result<(Option<IpAddr>, Option<String>), Diagnostic> {
    let name = text.strip_suffix('.').unwrap_or(text);
    match text.parse::<IpAddr>().map(|ip| ip.to_canonical()) {
        Ok(ip) if !ip.is_unspecified() && !ip.is_multicast() => Ok((Some(ip), None)),
        _ if text.is_empty() || name.eq_ignore_ascii_case("localhost") => Ok((None, None)),
        _ if is_host_name(name) => Ok((None, Some(name.to_owned()))),
        _ => Err(Diagnostic::fatal(
            "address",
            "is not the IP address or name of a machine: write one such as \"10.0.0.21\", without a port",
        )),
    }
}

/// The service's own `check`, which has a default if there is no other, and then its `checks`.
fn checks(spec: &RawService, endpoint: &Endpoint) -> Result<Vec<CheckRule>, Diagnostic> {
    let mut all = Vec::new();
    if spec.checks.is_empty() || !text(spec.check.as_ref()).is_empty() {
        all.push(check(
            &RawServiceCheck { check: spec.check.clone(), ..RawServiceCheck::default() },
            spec,
            endpoint,
        )?);
    }
    if all.len() + spec.checks.len() > CHECKS_PER_INSTANCE {
        return Err(Diagnostic::fatal(
            "checks",
            format!("has too many entries: an instance has at most {CHECKS_PER_INSTANCE} checks"),
        ));
    }
    for (at, own) in spec.checks.iter().enumerate() {
        let is_taken = |id: &str| !id.is_empty() && all.iter().any(|other| other.identity.id == id);
        let parsed = match check(own, spec, endpoint) {
            _ if own.check.is_none() => Err(Diagnostic::missing("check", "is missing")),
            Ok(rule) if is_taken(&rule.identity.id) => {
                Err(Diagnostic::fatal("id", "duplicates an earlier entry: change or remove it"))
            }
            Ok(rule) => {
                require_http(&own.headers, own.statuses.as_ref(), std::slice::from_ref(&rule)).map(|()| rule)
            }
            error => error,
        };
        all.push(parsed.map_err(|error| Diagnostic { key: format!("checks[{at}].{}", error.key), ..error })?);
    }
    require_http(&spec.headers, spec.statuses.as_ref(), &all)?;
    if all.len() > 1 {
        for (rule, number) in all.iter_mut().zip(1..).filter(|(rule, _)| rule.identity.id.is_empty()) {
            rule.identity.number = number;
        }
    }
    Ok(all)
}

pub(super) fn require_http(
    headers: &[(Text, Text)],
    statuses: Option<&Text>,
    rules: &[CheckRule],
) -> Result<(), Diagnostic> {
    let key = match () {
        () if rules.iter().any(|rule| matches!(rule.method, Method::Http(..))) => return Ok(()),
        () if !headers.is_empty() => "headers",
        () if !text(statuses).is_empty() => "statuses",
        () => return Ok(()),
    };
    Err(Diagnostic::fatal(key, "needs an HTTP check: remove it, or start 'check' with http://"))
}

fn check(own: &RawServiceCheck, spec: &RawService, endpoint: &Endpoint) -> Result<CheckRule, Diagnostic> {
    let port = endpoint.service.port;
    let written = own.check.as_deref().unwrap_or_default();
    let keyword = Method::of_keyword(written, port);

    let method = match keyword.map_or_else(|| Method::of_service(written, port), Ok) {
        Err(why) => return Err(Diagnostic::fatal("check", why)),
        Ok(Method::Http(url, _)) => {
            let headers = if own.headers.is_empty() { &spec.headers } else { &own.headers };
            Method::Http(url, HttpCheck::new(headers, own.statuses.as_ref().or(spec.statuses.as_ref()))?)
        }
        Ok(Method::Listens(0)) => Method::Nothing,
        // The kernel knows only the sockets of this host.
        Ok(Method::Listens(_)) if !endpoint.is_port_of_host() => Method::Tcp(Url::own(port)),
        Ok(method) => method,
    };
    let timing = [
        own.every_ns.or(spec.every_ns),
        own.timeout_ns.or(spec.timeout_ns),
        own.failures.or(spec.failures),
        own.successes.or(spec.successes),
    ];
    let mut rule = CheckRule::new(CheckTarget::Service, String::new(), method, timing)?;
    rule.identity = CheckIdentity {
        id: text(own.id.as_ref()),
        name: text(own.name.as_ref()),
        ..CheckIdentity::default()
    };
    rule.options = ProbeOptions {
        tls_skip_verify: own.tls_skip_verify.or(spec.tls_skip_verify) == Some(true),
        tls_server_name: Some(text(own.tls_server_name.as_ref())).filter(|name| !name.is_empty()),
        follows_redirects: own.follow_redirects.or(spec.follow_redirects) == Some(true),
        ..ProbeOptions::default()
    };
    Ok(rule.of_instance(endpoint))
}

impl CheckRule {
    /// Makes it a check of this instance, which a URL without a host then means.
    pub(super) fn of_instance(mut self, endpoint: &Endpoint) -> CheckRule {
        if let Some(url) = self.method.url_mut().filter(|url| url.host.is_empty()) {
            url.host = endpoint.host_name.clone().unwrap_or_default();
        }
        CheckRule { target: CheckTarget::Service, name: endpoint.label(), address: endpoint.address, ..self }
    }
}

//! Parses the entries of `services`.

use super::Entry;
use crate::config::diagnostic::Diagnostic;
use crate::config::entry::check::{CheckRule, CheckTarget, Method, Url};
use crate::config::entry::http_check::HttpCheck;
use crate::config::raw::RawService;
use crate::model::service::endpoint::{Endpoint, is_id};
use crate::model::service::{Service, ServiceName, State, is_name};
use crate::model::tags::is_reserved;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::net::IpAddr;
use villein_core::text::Text;

/// An instance on this host, with its health check.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ServiceRule {
    /// Its `state` means nothing here.
    pub(crate) endpoint: Endpoint,
    pub(crate) check: CheckRule,
    /// Whether a failing check is normal on this host.
    pub(crate) may_fail: bool,
    pub(crate) source: Source,
}

/// Where an instance comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    File,
    Registration,
    /// A registration with a TTL check.
    Heartbeats(ReportedState),
    Container {
        /// Fingerprint of the container's ID, and the index among its instances. A restart or a new name changes neither.
        identity: (u64, usize),
        /// Differs for each start of the container.
        run: String,
        state: ReportedState,
    },
}

impl Source {
    pub(crate) fn is_registration(&self) -> bool {
        matches!(self, Source::Registration | Source::Heartbeats(_))
    }

    pub(crate) fn reported(&self) -> Option<&ReportedState> {
        match self {
            Source::Heartbeats(state) | Source::Container { state, .. } => Some(state),
            Source::File | Source::Registration => None,
        }
    }
}

/// What Docker says of a container, or an instance of itself. The check decides only while it is running.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ReportedState {
    #[default]
    Running,
    Starting,
    Unhealthy(String),
}

/// The instances that the tag can carry if it has room: of each service the first one at the address of its host.
pub(crate) fn for_tag<'a>(rules: impl IntoIterator<Item = &'a ServiceRule>) -> Vec<&'a ServiceRule> {
    let mut names = BTreeSet::new();
    let plain =
        rules.into_iter().filter(|rule| rule.source == Source::File && rule.endpoint.address.is_none());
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

pub(crate) fn parse(spec: &RawService) -> Result<ServiceRule, Diagnostic> {
    let name = spec.name.as_ref().filter(|name| !name.is_empty());
    let name = name.ok_or_else(|| Diagnostic::missing("name", "is missing"))?;
    if !is_name(name) {
        return Err(Diagnostic::fatal(
            "name",
            "is not a valid DNS label: write up to 63 letters, digits and '-'",
        ));
    }
    let no_port = || Diagnostic::missing("port", "is missing: set the port that clients connect to");
    let port = u16::try_from(spec.port.ok_or_else(no_port)?).ok().filter(|port| *port > 0);
    let port = port.ok_or_else(|| Diagnostic::fatal("port", "must be between 1 and 65535"))?;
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
    let address = spec.address.as_ref().filter(|text| !text.is_empty()).map(address).transpose()?;
    let tags = spec.tags.iter().cloned().collect();
    let service = Service { name: name.to_string(), port, tags, state: State::Unknown };
    let endpoint = Endpoint { id: id.to_string(), address, service };
    let method = match method(spec, port)? {
        // The kernel knows only the sockets of this host.
        Method::Listens(_) if address.is_some() => Method::Tcp(Url::own(port)),
        method => method,
    };
    let timing = [spec.every_ns, spec.timeout_ns, spec.failures, spec.successes];
    let check =
        CheckRule { address, ..CheckRule::new(CheckTarget::Service, endpoint.label(), method, timing)? };
    Ok(ServiceRule { endpoint, check, may_fail: spec.may_fail == Some(true), source: Source::File })
}

fn address(text: &Text) -> Result<IpAddr, Diagnostic> {
    let ip = text.to_string().parse::<IpAddr>().map(|ip| ip.to_canonical());
    ip.ok().filter(|ip| !ip.is_unspecified() && !ip.is_multicast()).ok_or_else(|| {
        Diagnostic::fatal(
            "address",
            "is not the IP address of a machine: write one such as \"10.0.0.21\", without a port",
        )
    })
}

fn method(spec: &RawService, port: u16) -> Result<Method, Diagnostic> {
    let (headers, statuses) = (&spec.headers, spec.statuses.as_ref());
    let needs_http =
        |key| Diagnostic::fatal(key, "needs an HTTP check: remove it, or start 'check' with http://");
    match Method::of_service(spec.check.as_deref().unwrap_or_default(), port) {
        Err(why) => Err(Diagnostic::fatal("check", why)),
        Ok(Method::Http(url, _)) => Ok(Method::Http(url, HttpCheck::new(headers, statuses)?)),
        Ok(_) if !headers.is_empty() => Err(needs_http("headers")),
        Ok(_) if statuses.is_some_and(|text| !text.is_empty()) => Err(needs_http("statuses")),
        Ok(method) => Ok(method),
    }
}

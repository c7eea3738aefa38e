//! Parses the entries of `services`.

use super::Entry;
use crate::config::diagnostic::Diagnostic;
use crate::config::entry::check::{CheckRule, CheckTarget, Method};
use crate::config::entry::http_check::HttpCheck;
use crate::config::extension::NewEntryKeys;
use crate::config::table::ServiceSpec;
use crate::model::service::{Service, State, is_name};
use crate::model::tags::is_reserved;
use villein_core::text::Text;

/// A service of this host, with its health check.
#[derive(Clone, Debug)]
pub(crate) struct ServiceRule {
    pub(crate) service: Service,
    pub(crate) check: CheckRule,
    /// Whether a failing check is normal on this host.
    pub(crate) may_fail: bool,
}

impl Entry for ServiceSpec {
    const LIST: &'static str = "services";
    const NOUN: &'static str = "service";
    // Services have names in DNS.
    const IGNORES_CASE: bool = true;

    fn id(&self) -> Option<Text> {
        self.name.clone()
    }
}

pub(crate) fn parse(spec: &ServiceSpec, new_keys: &NewEntryKeys) -> Result<ServiceRule, Diagnostic> {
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
    let timing = [spec.every_ns, spec.timeout_ns, spec.failures, new_keys.service_successes];
    let check =
        CheckRule::new(CheckTarget::Service, name.to_string(), method(spec, new_keys, port)?, timing)?;
    let tags = spec.tags.iter().cloned().collect();
    let service = Service { name: name.to_string(), port, tags, state: State::Unknown };
    Ok(ServiceRule { service, check, may_fail: new_keys.service_may_fail == Some(true) })
}

fn method(spec: &ServiceSpec, new_keys: &NewEntryKeys, port: u16) -> Result<Method, Diagnostic> {
    let (headers, statuses) = (&new_keys.service_headers, new_keys.service_statuses.as_ref());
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

//! Parses the entries of `services`.

use super::Entry;
use crate::config::diagnostic::Diagnostic;
use crate::config::entry::check::{CheckKind, CheckRule, CheckTarget};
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
}

impl Entry for ServiceSpec {
    const LIST: &'static str = "services";
    const NOUN: &'static str = "service of this host";
    // Services have names in DNS.
    const IGNORES_CASE: bool = true;

    fn id(&self) -> Option<Text> {
        self.name.clone()
    }
}

pub(crate) fn parse(spec: &ServiceSpec, _new_keys: &NewEntryKeys) -> Result<ServiceRule, Diagnostic> {
    let name = spec.name.as_ref().filter(|name| !name.is_empty());
    let name = name.ok_or_else(|| Diagnostic::missing("name", "is missing"))?;
    if !is_name(name) {
        return Err(Diagnostic::fatal("name", "is no name for DNS: write up to 63 letters, digits and '-'"));
    }
    let no_port = || Diagnostic::missing("port", "is missing: the port at which others reach the service");
    let port = u16::try_from(spec.port.ok_or_else(no_port)?).ok().filter(|port| *port > 0);
    let port = port.ok_or_else(|| Diagnostic::fatal("port", "is no port: 1 to 65535"))?;
    if spec.tags.iter().any(|(tag, _)| *tag == "port" || is_reserved(tag)) {
        let reason = "has a tag that the agent sets: leave out port, villein_out and villein_services";
        return Err(Diagnostic::fatal("tags", reason));
    }
    let method = CheckKind::of_service(spec.check.as_deref().unwrap_or_default(), port)
        .map_err(|why| Diagnostic::fatal("check", why))?;
    let timing = [spec.every_ns, spec.timeout_ns, spec.failures];
    let check = CheckRule::new(CheckTarget::Service, name.to_string(), method, timing)?;
    let tags = spec.tags.iter().cloned().collect();
    Ok(ServiceRule { service: Service { name: name.to_string(), port, tags, state: State::Unknown }, check })
}

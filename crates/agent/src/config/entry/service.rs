//! Parses the entries of `services`.

use crate::config::entry::check::{CheckKind, CheckRule, CheckTarget};
use crate::config::table::ServiceSpec;
use crate::model::service::{Service, State, is_name};
use std::collections::BTreeSet;

/// Finds everything that is wrong with the entries of `services`: the place of each fault, and the reason.
pub(crate) fn faults(specs: &[ServiceSpec]) -> Vec<(String, String)> {
    let (mut found, mut names) = (Vec::new(), BTreeSet::new());
    for (index, spec) in specs.iter().enumerate() {
        if let Err((key, why)) = read(spec) {
            found.push((format!("services[{index}].{key}"), why));
        }
        // DNS does not tell capitals from small letters.
        if spec.name.as_ref().is_some_and(|name| !names.insert(name.to_ascii_lowercase())) {
            found.push((format!("services[{index}].name"), "stands in an earlier entry too".to_owned()));
        }
    }
    found
}

/// The services of those entries that are right.
pub(crate) fn services(specs: &[ServiceSpec]) -> Vec<Service> {
    specs.iter().filter_map(|spec| Some(read(spec).ok()?.0)).collect()
}

pub(crate) fn read(spec: &ServiceSpec) -> Result<(Service, CheckRule), (&'static str, String)> {
    let name = spec.name.as_ref().filter(|name| !name.is_empty()).ok_or(("name", "is missing".to_owned()))?;
    if !is_name(name) {
        return Err(("name", "is no name for DNS: write up to 63 letters, digits and '-'".to_owned()));
    }
    let port =
        spec.port.ok_or(("port", "is missing: the port at which others reach the service".to_owned()))?;
    let port = u16::try_from(port)
        .ok()
        .filter(|port| *port > 0)
        .ok_or(("port", "is no port: 1 to 65535".to_owned()))?;
    if spec.tags.iter().any(|(tag, _)| *tag == "port" || crate::model::tags::is_reserved(tag)) {
        return Err((
            "tags",
            "has a tag that the agent sets: leave out port, villein_out and villein_services".to_owned(),
        ));
    }
    let test = CheckKind::of_service(spec.check.as_deref().unwrap_or_default(), port)
        .map_err(|why| ("check", why))?;
    let rule = CheckRule::new(
        CheckTarget::Service,
        name.to_string(),
        test,
        [spec.every_ns, spec.timeout_ns, spec.failures],
    )?;
    let tags = spec.tags.iter().cloned().collect();
    Ok((Service { name: name.to_string(), port, tags, state: State::Unknown }, rule))
}

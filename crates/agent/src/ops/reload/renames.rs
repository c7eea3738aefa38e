//! Whether a service that a file loses has only got another name.
//!
//! Invariant: only what a template reads counts, and never its text. Two sites may share their servers and their port.

use crate::features::files::FileEffect;
use std::collections::BTreeSet;
use villein_core::text::Text;
use villein_model::service::Services;

/// Whether the file begins to read another service that has all healthy instances of this one. `before` has the lost service,
/// and `after` is the cluster from which the file would be made.
pub(super) fn follows_rename(effect: &FileEffect, lost: &str, before: &Services, after: &Services) -> bool {
    let backends = backends(lost, before);
    let mut gained = effect.services.iter().filter(|service| !effect.running_services.contains(service));
    !backends.is_empty() && gained.any(|service| backends.is_subset(&self::backends(service, after)))
}

/// Whether the file would read another service that has all healthy instances of this one, both before and after the reload.
pub(super) fn reads_other_name(
    effect: &FileEffect,
    service: &str,
    before: &Services,
    after: &Services,
) -> bool {
    let backends = backends(service, before);
    let mut others = effect.services.iter().filter(|other| !other.eq_ignore_ascii_case(service));
    others.any(|other| {
        [before, after].iter().all(|services| backends.is_subset(&self::backends(other, services)))
    })
}

/// The host and the address of each instance of a service that gets traffic.
fn backends(service: &str, services: &Services) -> BTreeSet<(Text, String)> {
    let healthy = services.named(service.as_bytes()).filter(|one| one.health.gets_traffic());
    healthy.map(|one| (one.host().name.clone(), one.socket_text())).collect()
}

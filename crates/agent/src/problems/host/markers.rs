//! The problem of a host whose instances leave no room in its list for what else it has to announce.

use villein_core::text::Text;
use villein_model::marker::Marker;
use villein_model::problem::{Code, Problem, listed};
use villein_model::remedy;
use villein_model::service::endpoint::host_limit;

pub(super) fn problem(left_out: &[Marker]) -> Option<Problem> {
    if left_out.is_empty() {
        return None;
    }

    let lost: Vec<Text> = left_out.iter().map(|marker| describe(marker).into()).collect();
    let what = format!("has no room beside its instances to announce {}", listed(&lost));
    let why = format!("the limit is {}", host_limit());
    Some(Problem::new(Code::HostListFull, &what, remedy::full_list()).because(&why))
}

/// What other hosts do not learn without this marker.
fn describe(marker: &Marker) -> String {
    match marker {
        Marker::Election { duty } | Marker::Offer { duty } => format!("its duty {duty}"),
        Marker::Addresses { duty, .. } => format!("the addresses of {duty}"),
        Marker::Check { duty, .. } => format!("how it passes the check of {duty}"),
        Marker::LostStandby { duty, host } => format!("that {duty} has lost its standby {host}"),
        Marker::RemovedHost(host) => format!("the removal of {host}"),
        Marker::Notifier(_) => "that it sends notifications".to_owned(),
        Marker::Https(port) => format!("HTTPS on port {port}"),
        Marker::EncryptedPrefix(prefix) => format!("that it encrypts {prefix}"),
        Marker::HostWarning => "the warning of a host check".to_owned(),
        Marker::MayFail(instance) => format!("that {instance} has may_fail"),
        Marker::SiteChecks => "its site checks".to_owned(),
        Marker::Retired { service, .. } => format!("that {service} was stopped on purpose"),
    }
}

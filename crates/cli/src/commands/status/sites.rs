//! Words the results of site checks for the summary of `status`.
//!
//! Invariant: only a site that answers at its address has `answers` right after its name, because scripts search for that.

use villein_model::problem::listed;
use villein_model::status_items::title;
use villein_rpc::Text;
use villein_rpc::response::{HostHealth, SiteStatus, Status, StatusItem, StatusList, site_health};

/// The list of all sites, if there are any.
pub(super) fn list(status: &Status) -> Option<StatusList> {
    if status.sites.is_empty() {
        return None;
    }
    let item = |site: &SiteStatus| StatusItem { name: site.name.clone(), text: describe(site).into(), at: 0 };
    Some(StatusList { title: title::SITES.into(), items: status.sites.iter().map(item).collect() })
}

fn describe(site: &SiteStatus) -> String {
    let on_hosts = |words: &str, health| match names(&site.hosts, health) {
        Some(hosts) => format!(", {words} {hosts}"),
        None => String::new(),
    };
    let (up, down) = (site_health::HEALTHY, site_health::UNHEALTHY);

    if site.health == up {
        return format!("answers{}{}", on_hosts("also on", up), on_hosts("but fails on", down));
    }
    if site.health != down {
        return format!("has no result yet{}{}", on_hosts("answers on", up), on_hosts("fails on", down));
    }

    // If the observers disagree, the cause is probably in the network of those that fail.
    let from = match (names(&site.observers, down), names(&site.observers, up)) {
        (Some(failing), Some(_)) => format!(" (seen only from {failing})"),
        _ => String::new(),
    };
    let place = if site.hosts.is_empty() { "" } else { " at its address" };
    let failing = names(&site.hosts, down).map_or_default(|hosts| format!(" and on {hosts}"));
    format!("fails{place}{from}{failing}{}", on_hosts("but answers on", up))
}

fn names(all: &[HostHealth], health: &str) -> Option<String> {
    let names: Vec<Text> =
        all.iter().filter(|host| host.health == health).map(|host| host.node.clone()).collect();
    (!names.is_empty()).then(|| listed(&names))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each sign is the result of one host: `+` passes, `-` fails, and `?` is unknown.
    fn hosts(prefix: &str, signs: &str) -> Vec<HostHealth> {
        let host = |(at, sign)| {
            let health = match sign {
                '+' => site_health::HEALTHY,
                '-' => site_health::UNHEALTHY,
                _ => site_health::UNKNOWN,
            };
            HostHealth { node: format!("{prefix}{at}").into(), health: health.into() }
        };
        (1..).zip(signs.chars()).map(host).collect()
    }

    #[test]
    fn site_has_its_result_on_each_load_balancer() {
        for (health, observers, load_balancers, expected) in [
            ("healthy", "+", "", "answers"),
            ("healthy", "+", "++?", "answers, also on lb1 and lb2"),
            ("healthy", "+", "+-", "answers, also on lb1, but fails on lb2"),
            ("unhealthy", "--", "", "fails"),
            ("unhealthy", "--", "-+", "fails at its address and on lb1, but answers on lb2"),
            (
                "unhealthy",
                "+-",
                "++",
                "fails at its address (seen only from web2), but answers on lb1 and lb2",
            ),
            ("unknown", "", "+-", "has no result yet, answers on lb1, fails on lb2"),
        ] {
            let site = SiteStatus {
                health: health.into(),
                observers: hosts("web", observers),
                hosts: hosts("lb", load_balancers),
                ..SiteStatus::default()
            };
            assert_eq!(describe(&site), expected);
        }
    }
}

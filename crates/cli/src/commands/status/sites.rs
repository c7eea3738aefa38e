//! Words the results of site checks for the summary of `status`.
//!
//! Invariant: only a site that answers at its address has `answers` right after its name, because scripts search for that.

use villein_model::problem::listed;
use villein_model::status_items::title;
use villein_rpc::Text;
use villein_rpc::response::{HostHealth, SiteStatus, Status, StatusItem, StatusList, site_health};

/// Most sites that are listed one by one.
const SITES_APART: usize = 8;

/// The list of all sites, if there are any. In a long list, those with the same results share an item.
pub(super) fn list(status: &Status) -> Option<StatusList> {
    if status.sites.is_empty() {
        return None;
    }

    let is_long = status.sites.len() > SITES_APART;
    let mut groups: Vec<(String, Vec<Text>)> = Vec::new();
    for site in &status.sites {
        let text = describe(site);
        match groups.iter_mut().find(|(other, _)| is_long && *other == text) {
            Some((_, names)) => names.push(site.name.clone()),
            None => groups.push((text, vec![site.name.clone()])),
        }
    }

    let item = |(text, names): (String, Vec<Text>)| {
        let name = match &names[..] {
            [only] => only.clone(),
            _ => format!("each of {}", listed(&names)).into(),
        };
        StatusItem { name, text: text.into(), at: 0 }
    };
    Some(StatusList { title: title::SITES.into(), items: groups.into_iter().map(item).collect() })
}

/// The rest of a sentence that begins with the site.
pub(in crate::commands) fn describe(site: &SiteStatus) -> String {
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
    fn many_sites_with_the_same_results_share_an_item() {
        let site = |number: usize| SiteStatus {
            name: format!("s{number}").into(),
            health: if number == 0 { site_health::UNHEALTHY } else { site_health::HEALTHY }.into(),
            ..SiteStatus::default()
        };
        let status = Status { sites: (0..100).map(site).collect(), ..Status::default() };

        let items = list(&status).expect("there are sites").items;
        let lines: Vec<String> = items.iter().map(|item| format!("{} {}", item.name, item.text)).collect();
        assert_eq!(lines, ["s0 fails", "each of s1, s2, s3, s4, s5 and 94 more answers"]);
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

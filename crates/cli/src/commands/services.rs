//! `services`: lists the services of all hosts.

use std::io::Write;

use villein_agent::internal::model::service::instance::{self, Instance, state};
use villein_agent::internal::text::escape;
use villein_agent::internal::text::suggest::nearest;
use villein_rpc::Client;
use villein_rpc::response::Member;

use super::catalog::Catalog;
use super::{Failure, Format, Outcome, connect, failed, members, output_format, warn};
use crate::args::ServicesArgs;
use crate::terminal::{Colour, Terminal};

/// Maximum hosts listed by name per port, unless the service is named on the command line.
const NAMED: usize = 4;

pub(crate) fn run(args: &ServicesArgs, terminal: Option<Terminal>, out: &mut impl Write) -> Outcome {
    let format = output_format(&args.format)?;
    let mut client = connect(&args.rpc)?;
    let Catalog { members, lists, incomplete, .. } =
        Catalog::fetch(&mut client, &[]).map_err(failed("Error retrieving members"))?;
    let mut all = instance::among(&members, &lists, |_| true);
    let offered: Vec<String> = all.iter().map(|one| one.service.clone()).collect();
    all.retain(|one| args.words.is_empty() || args.words.iter().any(|name| *name == *one.service));
    add_reasons(&mut all, &mut client);
    match format {
        Format::Json => writeln!(out, "{}", serde_json::json!({"services": instance::json(&all)}))?,
        Format::Text if all.is_empty() => {}
        Format::Text => writeln!(
            out,
            "{}",
            terminal.unwrap_or(Terminal::PLAIN).table(&rows(&all, &members, !args.words.is_empty()))
        )?,
    }
    members::incomplete_warning(&incomplete).into_iter().for_each(warn);
    if all.is_empty() && args.words.is_empty() {
        warn(
            "No services are registered. Define them under 'services' in a host's configuration, label a container, or run 'villein register'.",
        );
    }
    let mut outcome = Ok(());
    for name in args
        .words
        .iter()
        .filter(|name| !all.iter().any(|one| **name == *one.service && one.state == state::WELL))
    {
        warn(&unavailable(&escape::line(name), &offered));
        outcome = Err(Failure::AlreadyReported);
    }
    outcome
}

/// Distinguishes an outage from an unknown service.
fn unavailable(name: &str, offered: &[String]) -> String {
    let offered: Vec<&str> = offered.iter().map(String::as_str).collect();
    if offered.contains(&name) {
        return format!("The service '{name}' has no healthy instance.");
    }
    match nearest(name, &offered) {
        Some(meant) => format!("No host has the service '{name}'. Did you mean '{meant}'?"),
        None => format!("No host has the service '{name}'. Run 'villein services' to list services."),
    }
}

/// Asks why checks fail. An agent of Serf or of an older release cannot say.
fn add_reasons(all: &mut [Instance], client: &mut Client) {
    if all.iter().any(|one| one.state == state::ILL)
        && let Ok(status) = client.status("".into())
    {
        instance::add_reasons(all, &status.faults);
    }
}

/// `web1:8080`, and for an instance with an ID or an address of its own `web1:8080 (shop-1)` or `10.0.0.9:80 (db on web1)`.
fn place(one: &Instance, members: &[Member]) -> String {
    let host =
        members.binary_search_by(|member| member.name.cmp(&one.host)).ok().and_then(|at| members[at].ip());
    match instance::id(one) {
        id if host.is_some_and(|ip| ip != one.addr.ip()) => format!("{} ({id} on {})", one.addr, one.host),
        id if id == one.service => format!("{}:{}", one.host, one.addr.port()),
        id => format!("{}:{} ({id})", one.host, one.addr.port()),
    }
}

/// For each service, one row of healthy instances, then one row for each other instance or for many with the same
/// reason.
fn rows(all: &[Instance], members: &[Member], is_whole: bool) -> Vec<Vec<(String, Option<Colour>)>> {
    let place = |one: &Instance| place(one, members);
    let is_plain = |one: &&Instance| instance::id(one) == one.service;
    let counted = |all: &[&Instance]| {
        format!("{} {}", all.len(), if all.iter().all(is_plain) { "hosts" } else { "instances" })
    };
    let mut rows = Vec::new();
    for hosts in all.chunk_by(|one, other| one.service == other.service) {
        let (well, mut out): (Vec<&Instance>, Vec<&Instance>) =
            hosts.iter().partition(|one| one.state == state::WELL);
        // Instances with IDs have a port each, so they are not grouped by it.
        let (mut well, named): (Vec<&Instance>, Vec<&Instance>) = well.into_iter().partition(is_plain);
        well.sort_by_key(|one| one.addr.port());
        let group = |group: &[&Instance]| match group.len() {
            count if count > NAMED && !is_whole => format!("{count} hosts, port {}", group[0].addr.port()),
            _ => group.iter().map(|one| place(one)).collect::<Vec<_>>().join("  "),
        };
        let groups: Vec<String> =
            well.chunk_by(|one, other| one.addr.port() == other.addr.port()).map(group).collect();
        out.sort_by_key(|one| &one.why);
        let out = out.chunk_by(|one, other| one.why == other.why).flat_map(|alike| {
            let colour =
                if [state::ILL, state::FAILED].contains(&alike[0].state) { Colour::Bad } else { Colour::Odd };
            let places = match alike.len() {
                count if count > NAMED && !is_whole => vec![counted(alike)],
                count if count > NAMED => {
                    vec![alike.iter().map(|one| place(one)).collect::<Vec<_>>().join("  ")]
                }
                _ => alike.iter().map(|one| place(one)).collect(),
            };
            places.into_iter().map(move |place| (format!("{place} out: {}", alike[0].why), Some(colour)))
        });
        let named = if named.len() > NAMED && !is_whole {
            vec![counted(&named)]
        } else {
            named.into_iter().map(place).collect()
        };
        let healthy = (!groups.is_empty()).then(|| groups.join("  ")).into_iter().chain(named);
        let cells = healthy.map(|text| (text, None)).chain(out);
        let mut name = hosts[0].service.clone();
        rows.extend(cells.map(|cell| vec![(std::mem::take(&mut name), None), cell]));
    }
    rows
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hundred_failed_hosts_take_one_row() {
        let failed = |at| Instance {
            service: "web".to_owned(),
            host: format!("web{at}").into(),
            addr: ([10, 0, 0, at], 80).into(),
            tags: [].into(),
            state: state::FAILED,
            why: "the host has failed".to_owned(),
        };
        let all: Vec<Instance> = (1..=120).map(failed).collect();
        assert_eq!(rows(&all, &[], false).concat()[1].0, "120 hosts out: the host has failed");
        assert_eq!([rows(&all, &[], true).len(), rows(&all[..NAMED], &[], false).len()], [1, NAMED]);
    }

    #[test]
    fn mistyped_service_name_is_not_reported_as_an_outage() {
        let offered = ["web".to_owned()];
        assert_eq!(unavailable("web", &offered), "The service 'web' has no healthy instance.");
        assert_eq!(unavailable("Web", &offered), "No host has the service 'Web'. Did you mean 'web'?");
        assert!(unavailable("list", &offered).ends_with("to list services."));
    }
}

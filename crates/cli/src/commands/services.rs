//! `services`: lists the services of all hosts. It reads them from the members, so any agent will do, also one of Serf.

use std::io::Write;

use villein_agent::internal::model::service::instance::{self, Instance, state};
use villein_agent::internal::text::escape;
use villein_agent::internal::text::suggest::nearest;
use villein_rpc::Client;
use villein_rpc::request::MemberFilter;
use villein_rpc::response::Listing;

use super::{Failure, Format, Outcome, connect, failed, members, output_format, warn};
use crate::args::ServicesArgs;
use crate::terminal::{Colour, Terminal};

/// Maximum hosts listed by name per port, unless the service is named on the command line.
const NAMED: usize = 4;

pub(crate) fn run(args: &ServicesArgs, terminal: Option<Terminal>, out: &mut impl Write) -> Outcome {
    let format = output_format(&args.format)?;
    let mut client = connect(&args.rpc)?;
    let Listing { mut members, incomplete } =
        client.members_filtered(MemberFilter::default()).map_err(failed("Error retrieving members"))?;
    members.sort_by(|one, other| one.name.cmp(&other.name));
    let mut all = instance::of(&members);
    let offered: Vec<String> = all.iter().map(|one| one.service.clone()).collect();
    all.retain(|one| args.words.is_empty() || args.words.iter().any(|name| *name == *one.service));
    add_reasons(&mut all, &mut client);
    match format {
        Format::Json => writeln!(out, "{}", serde_json::json!({"services": instance::json(&all)}))?,
        Format::Text if all.is_empty() => {}
        Format::Text => writeln!(
            out,
            "{}",
            terminal.unwrap_or(Terminal::PLAIN).table(&rows(&all, !args.words.is_empty()))
        )?,
    }
    members::incomplete_warning(&incomplete).into_iter().for_each(warn);
    if all.is_empty() && args.words.is_empty() {
        warn("No services are registered. Define them under 'services' in a host's configuration.");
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
    let mut ill = all.iter_mut().filter(|one| one.state == state::ILL).peekable();
    let Some(status) = ill.peek().and_then(|_| client.status("".into()).ok()) else { return };
    for one in ill {
        let subject = format!("service {}", one.service);
        if let Some(fault) =
            status.faults.iter().find(|fault| fault.subject == *subject && fault.hosts.contains(&one.host))
        {
            one.why = format!("{}: {}", one.why, fault.why);
        }
    }
}

/// For each service, one row of healthy instances, then one row for each other instance or for many with the same
/// reason.
fn rows(all: &[Instance], is_whole: bool) -> Vec<Vec<(String, Option<Colour>)>> {
    let place = |one: &Instance| format!("{}:{}", one.host, one.addr.port());
    let mut rows = Vec::new();
    for hosts in all.chunk_by(|one, other| one.service == other.service) {
        let (mut well, mut out): (Vec<&Instance>, Vec<&Instance>) =
            hosts.iter().partition(|one| one.state == state::WELL);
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
                count if count > NAMED && !is_whole => vec![format!("{count} hosts")],
                count if count > NAMED => {
                    vec![alike.iter().map(|one| place(one)).collect::<Vec<_>>().join("  ")]
                }
                _ => alike.iter().map(|one| place(one)).collect(),
            };
            places.into_iter().map(move |place| (format!("{place} out: {}", alike[0].why), Some(colour)))
        });
        let cells = (!groups.is_empty()).then(|| (groups.join("  "), None)).into_iter().chain(out);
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
        assert_eq!(rows(&all, false).concat()[1].0, "120 hosts out: the host has failed");
        assert_eq!([rows(&all, true).len(), rows(&all[..NAMED], false).len()], [1, NAMED]);
    }

    #[test]
    fn a_mistyped_name_is_no_outage() {
        let offered = ["web".to_owned()];
        assert_eq!(unavailable("web", &offered), "The service 'web' has no healthy instance.");
        assert_eq!(unavailable("Web", &offered), "No host has the service 'Web'. Did you mean 'web'?");
        assert!(unavailable("list", &offered).ends_with("to list services."));
    }
}

//! `services`: lists the services of all hosts. It reads them from the members, so any agent will do, also one of Serf.

use std::io::Write;

use villein_agent::internal::model::service::instance::{self, Instance, state};
use villein_agent::internal::text::escape;
use villein_rpc::Client;
use villein_rpc::request::MemberFilter;
use villein_rpc::response::Listing;

use super::{Failure, Format, Outcome, connect, failed, members, output_format, warn};
use crate::args::ServicesArgs;
use crate::terminal::{Colour, Terminal};

/// Most hosts of one port that are named, unless the service was asked for.
const NAMED: usize = 4;

pub(crate) fn run(args: &ServicesArgs, terminal: Option<Terminal>, out: &mut impl Write) -> Outcome {
    let format = output_format(&args.format)?;
    let mut client = connect(&args.rpc)?;
    let Listing { mut members, incomplete } =
        client.members_filtered(MemberFilter::default()).map_err(failed("Error retrieving members"))?;
    members.sort_by(|one, other| one.name.cmp(&other.name));
    let mut all = instance::of(&members);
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
        warn("No host offers a service. 'services' in the configuration of a host names them.");
    }
    let mut outcome = Ok(());
    for name in args
        .words
        .iter()
        .filter(|name| !all.iter().any(|one| **name == *one.service && one.state == state::WELL))
    {
        warn(&format!("The service '{}' is well on no host.", escape::line(name)));
        outcome = Err(Failure::AlreadyReported);
    }
    outcome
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

/// For each service the hosts that get work in one row, and a row for each other one.
fn rows(all: &[Instance], is_whole: bool) -> Vec<Vec<(String, Option<Colour>)>> {
    let place = |one: &Instance| format!("{}:{}", one.host, one.addr.port());
    let mut rows = Vec::new();
    for hosts in all.chunk_by(|one, other| one.service == other.service) {
        let (mut well, out): (Vec<&Instance>, Vec<&Instance>) =
            hosts.iter().partition(|one| one.state == state::WELL);
        well.sort_by_key(|one| one.addr.port());
        let group = |group: &[&Instance]| match group.len() {
            count if count > NAMED && !is_whole => format!("{count} hosts, port {}", group[0].addr.port()),
            _ => group.iter().map(|one| place(one)).collect::<Vec<_>>().join("  "),
        };
        let groups: Vec<String> =
            well.chunk_by(|one, other| one.addr.port() == other.addr.port()).map(group).collect();
        let out = out.into_iter().map(|one| {
            let colour =
                if [state::ILL, state::FAILED].contains(&one.state) { Colour::Bad } else { Colour::Odd };
            (format!("{} out: {}", place(one), one.why), Some(colour))
        });
        let cells = (!groups.is_empty()).then(|| (groups.join("  "), None)).into_iter().chain(out);
        let mut name = hosts[0].service.clone();
        rows.extend(cells.map(|cell| vec![(std::mem::take(&mut name), None), cell]));
    }
    rows
}

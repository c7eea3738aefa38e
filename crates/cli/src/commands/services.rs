//! `services`: lists the services of all hosts.

use std::collections::BTreeSet;
use std::io::{self, BufWriter, Write};

use villein_agent::client::instance_filter::{InstanceFilter, states};
use villein_client::catalog::{Catalog, scoped};
use villein_client::{Failure, Outcome, connect_without_secrets, failed, warn};
use villein_model::render::instances::{self, Reasons};
use villein_model::service::job::{Job, JobState};
use villein_model::service::{Health, Instance, ServiceName, Services, is_name};
use villein_model::text::escape;
use villein_model::text::suggest::nearest;
use villein_rpc::instances::{Dismiss, InstancesOf, scope};
use villein_rpc::{Client, Request, Text};

use super::{Format, members, output_format, register, tag_filter, unknown_member};
use crate::args::{ServicesArgs, is_bare_tag};
use crate::habits::commands::service_action;
use crate::terminal::{Colour, Terminal};

/// Maximum hosts listed by name per port, unless the command line selects services or instances.
const NAMED: usize = 4;

const FETCHING: &str = "Error retrieving members";

const NO_SERVICES: &str = "No services are registered. Define them under 'services' in a host's configuration, \
                           label a container, or run 'villein register'.";

pub(crate) fn run(args: &ServicesArgs, terminal: Option<Terminal>, out: &mut impl Write) -> Outcome {
    let format = output_format(&args.format)?;
    if let Some(name) = &args.dismiss {
        return dismiss(name, args, out);
    }
    let (filter, states) = filters(args)?;
    let mut client = connect_without_secrets(&args.rpc)?;
    let Catalog { services, incomplete, .. } = fetch(&mut client, args)?;
    let named = services.of(&args.words);
    let selected: Vec<_> = named.iter().copied().filter(|one| filter.matches(*one)).collect();
    let all: Vec<_> =
        selected.iter().copied().filter(|one| states.is_empty() || states.contains(&one.health)).collect();
    // A job has no address, so programs that read the list must not get it.
    let lists_jobs =
        format == Format::Text && terminal.is_some() && args.words.is_empty() && !has_filter(args);
    let jobs = if lists_jobs { Job::all(&services) } else { Vec::new() };

    // The messages about what is missing depend on the services that were not fetched.
    let unserved: Vec<&Text> = args.words.iter().filter(|name| !serves(&selected, name)).collect();
    let mut offered = Vec::new();
    if all.is_empty() || !unserved.is_empty() {
        let names = Catalog::of_names(&mut client).map_err(failed(FETCHING))?;
        offered.extend(names.backend_names().map(str::to_owned));
    }

    // This comes last, because Serf closes the connection at it.
    let reasons = fetch_reasons(&mut client, &all);
    match format {
        Format::Json => write_json(&all, &reasons, out)?,
        Format::Text if all.is_empty() && jobs.is_empty() => {}
        Format::Text => {
            let mut rows = rows(&all, &reasons, !args.words.is_empty() || has_filter(args), terminal);
            rows.extend(jobs.iter().map(job_row));
            writeln!(out, "{}", terminal.unwrap_or(Terminal::PLAIN).table(&rows))?;
        }
    }
    members::incomplete_warning(&incomplete).into_iter().for_each(warn);
    let has_instances = if args.words.is_empty() { !offered.is_empty() } else { !named.is_empty() };
    if all.is_empty() && has_instances {
        warn("No instance matches the filters.");
    } else if all.is_empty() && jobs.is_empty() && args.words.is_empty() {
        warn(NO_SERVICES);
    }
    if format == Format::Text && states == [Health::Out] {
        warn_of_other_states(&selected);
    }

    for name in &unserved {
        warn(&why_unserved(name, &services, &offered));
    }
    if unserved.is_empty() { Ok(()) } else { Err(Failure::AlreadyReported) }
}

/// Fetches the services that the command line names, or else the hosts that it names, or else everything.
fn fetch(client: &mut Client, args: &ServicesArgs) -> Result<Catalog, Failure> {
    let request = if args.words.is_empty() && args.nodes.is_empty() {
        InstancesOf::default()
    } else {
        InstancesOf { services: args.words.clone(), nodes: args.nodes.clone(), ..scoped(scope::PROVIDERS) }
    };
    let catalog = Catalog::select(client, request).map_err(failed(FETCHING))?;

    // Only a suggestion needs all members.
    if args.nodes.iter().any(|name| catalog.members.iter().all(|member| member.name != *name)) {
        let members = client.members().map_err(failed(FETCHING))?;
        if let Some(why) = args.nodes.iter().find_map(|name| unknown_member(&members, name)) {
            return Err(Failure::Remark(why.into()));
        }
    }
    Ok(catalog)
}

/// Only its host knows why a check fails. Serf cannot ask.
fn fetch_reasons(client: &mut Client, all: &[Instance<'_>]) -> Reasons {
    let failing = all.iter().filter(|one| one.health == Health::Unhealthy);
    let hosts: BTreeSet<Text> = failing.map(|one| one.host().name.clone()).collect();
    if hosts.is_empty() {
        return Reasons::default();
    }
    Reasons::new(&client.status_among(hosts).unwrap_or_default().faults)
}

/// Writes one instance at a time, because a tree of all would take twenty times the memory of its text.
fn write_json(all: &[Instance<'_>], reasons: &Reasons, out: &mut impl Write) -> io::Result<()> {
    let mut out = BufWriter::new(out);
    out.write_all(br#"{"services":["#)?;
    for (at, one) in all.iter().enumerate() {
        if at > 0 {
            out.write_all(b",")?;
        }
        serde_json::to_writer(&mut out, &instances::json(*one, reasons))?;
    }
    out.write_all(b"]}\n")?;
    out.flush()
}

fn serves(among: &[Instance<'_>], name: &Text) -> bool {
    among.iter().any(|one| one.service().is(name) && one.health.gets_traffic())
}

/// Explains why the list has no healthy instance of a service. `offered` has all services with a backend.
fn why_unserved(name: &Text, services: &Services, offered: &[String]) -> String {
    let backends: Vec<Instance<'_>> = services.named(name).collect();
    let mut instances = services.providers_of(name).flat_map(|host| host.all_instances());
    if serves(&backends, name) {
        format!("The service '{name}' has healthy instances, but none matches the filters.")
    } else if backends.is_empty() && instances.any(|one| one.service().is(name)) {
        unlisted(name)
    } else {
        unavailable(&escape::line(name), &offered.iter().map(String::as_str).collect::<Vec<_>>())
    }
}

/// In a pipe, all instances without traffic are marked `out:`, so people expect `-state=out` to select them.
fn warn_of_other_states(selected: &[Instance<'_>]) {
    let hidden =
        selected.iter().filter(|one| !one.health.gets_traffic() && one.health != Health::Out).count();
    if hidden > 0 {
        warn(&format!(
            "-state=out selects only instances whose host is out of service. Use -state=unavailable to see {hidden} more without traffic."
        ));
    }
}

fn dismiss(name: &Text, args: &ServicesArgs, out: &mut impl Write) -> Outcome {
    if has_filter(args) {
        return Err(Failure::Misuse(Some(
            "-dismiss applies to a whole service: omit -node, -tag and -state",
        )));
    }
    for service in [name].into_iter().chain(&args.words) {
        let request = Request::Dismiss(Dismiss { service: service.clone() });
        register::perform(&args.rpc, &request, "Error dismissing the service")?;
        writeln!(out, "Dismissed the service {}.", escape::line(service))?;
    }
    Ok(())
}

fn has_filter(args: &ServicesArgs) -> bool {
    !(args.nodes.is_empty() && args.tags.is_empty() && args.states.is_empty())
}

/// The states are separate, because hiding the healthy instances must not look like an outage.
fn filters(args: &ServicesArgs) -> Result<(InstanceFilter, Vec<Health>), Failure> {
    let (present, pairs): (Vec<Text>, Vec<Text>) =
        args.tags.iter().cloned().partition(|tag| is_bare_tag(tag));
    let filter = InstanceFilter::new(args.nodes.clone(), present, tag_filter(&pairs)?)
        .map_err(|why| Failure::Remark(why.into()))?;
    let words = args.states.iter().flat_map(|list| list.split(|byte| *byte == b','));
    let states: Vec<_> = words
        .map(states)
        .collect::<Result<_, _>>()
        .map_err(|known| Failure::Remark(format!("-state must be {known}.").into()))?;
    Ok((filter, states.concat()))
}

/// Explains a service that exists, but to which no traffic can be sent.
fn unlisted(name: &Text) -> String {
    format!(
        "The service '{name}' is not listed, because it has no port. Run 'villein why {name}' for its health."
    )
}

/// Distinguishes an outage from an unknown service.
fn unavailable(name: &str, offered: &[&str]) -> String {
    if offered.iter().any(|known| ServiceName(known).is(name)) {
        return format!("The service '{name}' has no healthy instance.");
    }
    if let Some(hint) = service_action(name) {
        return format!("No host has the service '{name}'. {hint}");
    }
    if !is_name(name.as_bytes()) {
        return format!("No host has the service '{name}'. Write each name in full, as a separate argument.");
    }
    let of_dns_name = name.split_once(".service").map_or(name, |(service, _)| service);
    match nearest(of_dns_name, offered) {
        Some(meant) => format!("No host has the service '{name}'. Did you mean '{meant}'?"),
        None => format!("No host has the service '{name}'. Run 'villein services' to list services."),
    }
}

/// `web1:8080`, and for an instance with an ID or an address of its own `web1:8080 (shop-1)` or `10.0.0.9:80 (db on web1)`.
fn place(one: &Instance<'_>) -> String {
    let (host, addr, id) = (&one.host().name, one.addr(), one.id());
    if !one.is_on_host() {
        format!("{} ({id} on {host})", one.socket_text())
    } else if one.has_own_id() {
        format!("{host}:{} ({id})", addr.port())
    } else {
        format!("{host}:{}", addr.port())
    }
}

/// The colour of an instance that gets no traffic.
pub(super) fn colour(health: Health) -> Colour {
    if matches!(health, Health::Unhealthy | Health::Failed) { Colour::Bad } else { Colour::Odd }
}

/// People see the word that `-state` takes. Scripts search for `out:`, whatever the state is.
fn state_text(health: Health, why: &str, terminal: Option<Terminal>) -> String {
    match terminal {
        None => format!("out: {why}"),
        Some(_) if why == health.word() => why.to_owned(),
        Some(_) => format!("{}: {why}", health.word()),
    }
}

/// For each service, one row of healthy instances, then one row for each other instance or a count of many with the same
/// reason. An instance without traffic never shares a row, because its state would seem to be that of the last one only.
fn rows(
    all: &[Instance<'_>],
    reasons: &Reasons,
    is_whole: bool,
    terminal: Option<Terminal>,
) -> Vec<Vec<(String, Option<Colour>)>> {
    let is_plain = |one: &&Instance<'_>| !one.has_own_id();
    let counted = |all: &[&Instance<'_>]| {
        format!("{} {}", all.len(), if all.iter().all(is_plain) { "hosts" } else { "instances" })
    };
    let mut rows = Vec::new();
    for hosts in all.chunk_by(|one, other| one.service() == other.service()) {
        let (healthy, mut out): (Vec<&Instance<'_>>, Vec<&Instance<'_>>) =
            hosts.iter().partition(|one| one.health.gets_traffic());
        // Instances with IDs have a port each, so they are not grouped by it.
        let (mut healthy, named): (Vec<&Instance<'_>>, Vec<&Instance<'_>>) =
            healthy.into_iter().partition(is_plain);
        healthy.sort_by_key(|one| one.port());
        let group = |group: &[&Instance<'_>]| match group.len() {
            count if count > NAMED && !is_whole => format!("{count} hosts, port {}", group[0].port()),
            _ => group.iter().map(|one| place(one)).collect::<Vec<_>>().join("  "),
        };
        let groups: Vec<String> =
            healthy.chunk_by(|one, other| one.port() == other.port()).map(group).collect();
        out.sort_by_cached_key(|one| reasons.why(**one));
        let out = out.chunk_by(|one, other| reasons.why(**one) == reasons.why(**other)).flat_map(|alike| {
            let health = alike[0].health;
            let state = state_text(health, &reasons.why(*alike[0]), terminal);
            let places = match alike.len() {
                count if count > NAMED && !is_whole => vec![counted(alike)],
                _ => alike.iter().map(|one| place(one)).collect(),
            };
            places.into_iter().map(move |place| (format!("{place} {state}"), Some(colour(health))))
        });
        let named = if named.len() > NAMED && !is_whole {
            vec![counted(&named)]
        } else {
            named.into_iter().map(place).collect()
        };
        let healthy = (!groups.is_empty()).then(|| groups.join("  ")).into_iter().chain(named);
        let cells = healthy.map(|text| (text, None)).chain(out);
        let mut name = hosts.iter().map(|one| one.service().0).max().unwrap_or_default().to_owned();
        rows.extend(cells.map(|cell| vec![(std::mem::take(&mut name), None), cell]));
    }
    rows
}

fn job_row(job: &Job<'_>) -> Vec<(String, Option<Colour>)> {
    let state = job.state();
    let colour = (state != JobState::OnTime).then_some(Colour::Odd);
    vec![(job.name.to_owned(), None), (format!("scheduled job, {}", state.describe()), colour)]
}

#[cfg(test)]
mod tests {
    use super::*;
    use villein_core::catalog::Lists;
    use villein_model::service::SERVICES;
    use villein_rpc::response::Member;

    #[test]
    fn failed_hosts_are_counted_or_each_marked() {
        let failed = |at| Member {
            name: format!("web{at}").into(),
            addr: vec![10, 0, 0, at],
            tags: [(SERVICES.into(), "+web:80".into())].into(),
            status: "failed".into(),
            ..Member::default()
        };
        let services = Services::of_records(&(1..=120).map(failed).collect::<Vec<_>>(), &Lists::default());
        let (all, none) = (services.of(&[]), Reasons::default());
        assert_eq!(rows(&all, &none, false, None).concat()[1].0, "120 hosts out: the host has failed");
        let on_terminal = rows(&all, &none, false, Some(Terminal::PLAIN));
        assert_eq!(on_terminal.concat()[1].0, "120 hosts failed: the host has failed");
        let marked =
            |rows: Vec<Vec<(String, _)>>| rows.iter().filter(|row| row[1].0.contains(":80 out: ")).count();
        assert_eq!(
            [rows(&all, &none, true, None), rows(&all[..NAMED], &none, false, None)].map(marked),
            [120, NAMED]
        );
    }

    #[test]
    fn mistyped_service_name_is_not_reported_as_an_outage() {
        let offered = ["web"];
        assert_eq!(unavailable("web", &offered), "The service 'web' has no healthy instance.");
        assert_eq!(unavailable("Web", &offered), "The service 'Web' has no healthy instance.");
        assert_eq!(unavailable("webb", &offered), "No host has the service 'webb'. Did you mean 'web'?");
        assert!(unavailable("list", &offered).ends_with("to list services."));
    }
}

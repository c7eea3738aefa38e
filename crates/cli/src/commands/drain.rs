//! `drain`: takes the host out of service while it stays a member. Returns once every live member has applied the
//! change, the host's duties have stopped, and the quorum holds without it. `drain -off` returns once the host is back in service.
//! [`safe`] refuses a drain that would cause an outage.

use std::io::{self, IsTerminal, Write};
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use villein_agent::client::drain::{self, Order, Target};
use villein_client::catalog::Catalog;
use villein_client::drain::safe::{self, Lifetime};
use villein_client::drain::{Agent, Change, as_listed, described, drain_all, fail_if_unconfirmed, line};
use villein_client::{Failure, Outcome, OwnerCheck, connect_quietly_with, connect_without_secrets, warn};
use villein_model::drain::{DrainReason, FINAL_PAUSE};
use villein_model::problem::listed;
use villein_model::service::Instance;
use villein_model::text::escape;
use villein_rpc::drain::AwaitDrain;
use villein_rpc::response::Finding;
use villein_rpc::{Client, Request, Text};

use super::succeed;
use super::waiting::Reminder;
use crate::args::DrainArgs;

/// Time for the agent to find a container that has only just been started.
const DISCOVERY: Duration = Duration::from_secs(2);

/// Time that the load balancers of a healthy site may need to apply a change. Until then, a pipe hears nothing of them.
const USUAL_WAIT: Duration = Duration::from_secs(10);

/// Obstacles that a slow drain names while it waits.
const REMINDER_LINES: usize = 5;

const NO_ARGUMENTS: &str = "\
drain takes no arguments: it drains the host of the agent that it connects to.
To drain another host, run 'ssh HOST villein drain'. If that host's exec.allow
permits it, 'villein exec -node=HOST -- villein drain' works too.
To drain one service, use -service=NAME or -instance=ID. To end a drain, use -off.";

pub(crate) fn run(args: &DrainArgs, out: &mut impl Write) -> Outcome {
    let seconds = seconds(args)?;
    let Some(timeout) = u64::try_from(args.timeout_ns).ok().filter(|nanos| *nanos > 0) else {
        return Err(Failure::Misuse(Some("-timeout must be greater than 0")));
    };
    if args.shutdown && !shuts_down() {
        return Ok(());
    }
    let services = args.services.iter().cloned().map(Target::Service);
    let mut targets: Vec<Target> =
        services.chain(args.instances.iter().cloned().map(Target::Instance)).collect();
    if targets.is_empty() {
        targets.push(if args.shutdown { Target::Shutdown } else { Target::Host });
    }
    let is_whole_host = targets == [Target::Host];
    let mut client = connect_without_secrets(&args.rpc)?;
    // A shutdown must not wait for the catalog.
    let agent = if args.shutdown { None } else { look_ahead(&mut client, args, &targets)? };
    let is_known = agent.is_some();
    let agent = agent.unwrap_or_else(Agent::unknown);
    let is_checked = !(args.force || args.off || args.shutdown);
    let reservation =
        is_checked.then(|| safe::check(&mut client, &targets, Lifetime::MustLast)).transpose()?;

    let mut orders = Vec::new();
    for target in targets {
        let order = Order {
            target,
            off: args.off,
            seconds,
            reason: DrainReason::new(&args.reason),
            timeout_ns: timeout,
        };
        let compares = args.detailed_exitcode || (args.off && is_known);
        let change = if compares { Change::of(&order, &mut client)? } else { Change::Needed };
        orders.push((order, change));
    }

    let reminder = |order: &Order| is_known.then(|| remind(args, order, &agent.host));
    let ending = drain_all(&mut client, &orders, &agent, reservation.as_ref(), reminder, out);
    safe::release(&mut client, reservation.as_ref());
    let unconfirmed = ending?;
    if is_whole_host && !args.off {
        warn_of_duties(args, &agent);
    }

    fail_if_unconfirmed(&unconfirmed)?;
    let has_changed = orders.iter().any(|(_, change)| *change == Change::Needed);
    succeed(args.detailed_exitcode && has_changed)
}

/// Says what a slow drain waits for. A second barrier that ends at once shares the answers of the first.
fn remind(args: &DrainArgs, order: &Order, host: &str) -> Reminder {
    let (rpc, barrier) = (args.rpc.clone(), order.barrier());
    let blockers = move || {
        let mut client = connect_quietly_with(&rpc, OwnerCheck::ForToken)?;
        let request = AwaitDrain { timeout: 0, unasked: false, ..barrier.clone() };
        let mut findings: Vec<Finding> = client.call(&Request::AwaitDrain(request)).ok()?;
        findings.retain(|finding| finding.weight.is_empty());
        Some(findings)
    };
    if !order.off || io::stderr().is_terminal() {
        return Reminder::new(move || waiting_for("Waiting for:", &blockers()?));
    }

    // A deployment that ends its drain waits for a broken release until the timeout, and its log must say so.
    let host = host.to_owned();
    Reminder::also_in_pipe(move |waited| {
        let mut blockers = blockers()?;
        blockers.retain(|blocker| waited >= USUAL_WAIT || escape::line(&blocker.node) == host);
        // Every successful run ends with this pause.
        blockers.retain(|blocker| blocker.what != FINAL_PAUSE);
        // `exec` shows standard error after the result, so the heading must still be true then.
        let seconds = waited.as_secs();
        waiting_for(
            &format!("Note: after {seconds} s, the end of the drain was still waiting for:"),
            &blockers,
        )
    })
}

fn waiting_for(heading: &str, blockers: &[Finding]) -> Option<String> {
    let lines: String = blockers.iter().take(REMINDER_LINES).map(line).collect();
    (!lines.is_empty()).then(|| format!("{heading}{lines}"))
}

/// Rejects a list of targets unless this host has them all, and warns of what the drain cannot do. Returns `None` if the
/// agent does not say who it is.
fn look_ahead(client: &mut Client, args: &DrainArgs, named: &[Target]) -> Result<Option<Agent>, Failure> {
    // Only the warning of a forced drain depends on the instances of other hosts.
    let fetch = if args.force && !args.off { Catalog::of_own_services } else { Catalog::of_own_host };
    let began = Instant::now();
    loop {
        // If this fails, so does the drain itself, with a better message.
        let Ok(catalog) = fetch(client) else { return Ok(None) };
        let Some(host) = catalog.stat("agent", "name") else { return Ok(None) };
        let targets = &as_listed(named, &catalog);
        let (all, own) = (catalog.services.of(&[]), catalog.services.provider(host));
        let is_there =
            |target: &Target| own.is_some_and(|own| own.all_instances().any(|one| target.covers(&one)));
        let unknown = targets.iter().find_map(|target| described(target).filter(|_| !is_there(target)));
        let has_docker = catalog.stat("catalog", "docker").is_some_and(|state| *state == "connected");
        if unknown.is_some() && has_docker && began.elapsed() < DISCOVERY {
            thread::sleep(DISCOVERY / 40);
            continue;
        }
        if let Some(unknown) = unknown.filter(|_| targets.len() > 1) {
            return Err(Failure::Message(format!("This host has no {unknown}. Nothing was changed.").into()));
        }
        for service in
            drain::last_healthy(&all, host, targets, &[]).iter().filter(|_| args.force && !args.off)
        {
            warn(&format!(
                "Warning: this is the last healthy instance of the service {service}, which will be unavailable."
            ));
        }
        warn_of_unaware(&catalog, host, targets);
        let own: Vec<_> = own.iter().flat_map(|own| own.all_instances()).collect();
        if !args.off {
            note_whole_services(&own, targets);
        }
        let mut remaining = Vec::new();
        for (name, target) in named.iter().zip(targets).filter(|_| args.off) {
            for other in drain::remaining(&catalog.stats, &own, target, targets) {
                remaining.push((name.clone(), other));
            }
        }
        let leases = catalog.stats.get(&b"duties"[..]).into_iter().flat_map(|leases| leases.keys().cloned());
        let host = escape::line(host).into_owned();
        let mut external = own.iter().filter(|one| !args.off && one.place().is_some());
        let has_external_target = external.any(|one| targets.iter().any(|target| target.covers(one)));
        return Ok(Some(Agent { host, remaining, leases: Some(leases.collect()), has_external_target }));
    }
}

/// Targets add up, although `-service=web -instance=green` reads as if the second narrowed the first.
fn note_whole_services(own: &[Instance<'_>], targets: &[Target]) {
    for instance in own.iter().filter(|one| targets.contains(&Target::Instance(one.id().into()))) {
        if targets.iter().any(|target| matches!(target, Target::Service(_)) && target.covers(instance)) {
            let (service, id) = (instance.service().0, instance.id());
            warn(&format!(
                "Note: -service={service} drains all instances of {service} on this host. To drain only {id}, omit -service."
            ));
        }
    }
}

/// Names the members without the catalog, if a target has an instance that is not in the host's tag.
fn warn_of_unaware(catalog: &Catalog, host: &Text, targets: &[Target]) {
    let Some(own) = catalog.services.provider(host) else { return };
    let tagged = own.without_list();
    let is_hidden = |one: &Instance<'_>| !tagged.instances().any(|other| other.is_at(*one));
    let hidden =
        own.instances().filter(is_hidden).filter(|one| targets.iter().any(|target| target.covers(one)));
    let hidden: Vec<Text> = hidden.map(|one| one.id().into()).collect();
    if !hidden.is_empty() && !catalog.unaware.is_empty() {
        let (hosts, hidden) = (listed(&catalog.unaware), listed(&hidden));
        warn(&format!(
            "Note: {} cannot see {hidden}. That needs Villein 0.9 or later.",
            escape::line(hosts.as_bytes())
        ));
    }
}

/// Warns of this host's duties that no standby takes over.
fn warn_of_duties(args: &DrainArgs, agent: &Agent) {
    let duties = connect_quietly_with(&args.rpc, OwnerCheck::ForToken)
        .and_then(|mut client| client.duties().ok())
        .unwrap_or_default();
    let own =
        duties.leases.iter().filter(|duty| agent.leases.as_ref().is_none_or(|own| own.contains(&duty.name)));
    for duty in own.filter(|duty| duty.holders.is_empty() && duty.waiting.is_empty()) {
        let (name, why) = (escape::line(&duty.name), escape::line(&duty.why));
        warn(&format!("Warning: the duty {name} has no leader now, because no standby can run it: {why}"));
    }
}

/// Checks the flags. Returns the drain's duration in seconds; 0 means indefinite.
fn seconds(args: &DrainArgs) -> Result<u64, Failure> {
    let Ok(nanos) = u64::try_from(args.time_ns) else {
        return Err(Failure::Misuse(Some("-for cannot be negative")));
    };
    if args.off && nanos > 0 {
        return Err(Failure::Misuse(Some("-for cannot be combined with -off")));
    }
    if args.shutdown && (args.off || nanos > 0) {
        return Err(Failure::Misuse(Some(
            "-shutdown cannot be combined with -for or -off: the drain ends at the next boot",
        )));
    }
    if args.shutdown && (!args.services.is_empty() || !args.instances.is_empty()) {
        return Err(Failure::Misuse(Some("-shutdown drains the whole host: omit -service and -instance")));
    }
    if args.detailed_exitcode && args.shutdown {
        return Err(Failure::Misuse(Some("-detailed-exitcode cannot be combined with -shutdown")));
    }
    if !args.reason.is_empty() && (args.off || args.shutdown) {
        return Err(Failure::Misuse(Some("-reason cannot be combined with -off or -shutdown")));
    }
    if args.reason.len() > DrainReason::MAX {
        return Err(Failure::Message(
            format!("-reason is too long: write at most {} bytes.", DrainReason::MAX).into(),
        ));
    }
    if !args.reason.is_empty() && !args.words.is_empty() {
        warn("If the reason has several words, put it in quotes.");
    }
    if !args.words.is_empty() {
        return Err(Failure::Message(NO_ARGUMENTS.into()));
    }
    Ok(nanos.div_ceil(1_000_000_000))
}

/// Whether systemd has begun to shut this machine down.
fn shuts_down() -> bool {
    let asked = Command::new("systemctl").arg("is-system-running").stdin(Stdio::null()).output();
    asked.is_ok_and(|answer| answer.stdout.trim_ascii() == b"stopping")
}

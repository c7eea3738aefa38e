//! Performs a drain over a connection, and says how it has ended. [`safe`] refuses one that would cause an outage.

pub mod safe;

use std::io::{self, Write};
use std::time::{Duration, Instant};

use villein_agent::client::drain::{self, Answer, DrainClient, Order, Step, Target};
use villein_core::gotext::duration;
use villein_model::problem::listed;
use villein_model::text::escape;
use villein_rpc::response::Finding;
use villein_rpc::{Client, RpcError, Text};

use self::safe::Lifetime;
use crate::catalog::Catalog;
use crate::{Failure, Outcome, failed, warn};

/// What is known of the agent.
pub struct Agent {
    /// The name of its host, for messages.
    pub host: String,
    /// For each target of `-off`, the other drains that still apply to it.
    pub remaining: Vec<(Target, Target)>,
    /// The names of its leases before the drain; `None` if they are unknown.
    pub leases: Option<Vec<Text>>,
}

impl Agent {
    /// An agent that has not said who it is.
    pub fn unknown() -> Agent {
        Agent { host: "this host".to_owned(), remaining: Vec::new(), leases: None }
    }
}

/// Whether an order changes the agent's drains.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Change {
    /// It begins, renews or ends a drain.
    Needed,
    /// The target is in the wanted state. The order only waits for the members, so an earlier drain keeps its reason and expiry.
    AlreadyMade,
}

impl Change {
    /// Compares an order with the drains that are in force.
    pub fn of(order: &Order, client: &mut Client) -> Result<Change, Failure> {
        let stats = client.stats().map_err(failed("Error querying the agent"))?;

        // The end of a drain also ends those of the target's twins. But the maintenance of one twin is no drain of another.
        let in_force = drain::in_force(&stats);
        let is_needed = if order.off {
            in_force.iter().any(|drained| drained.as_listed(&stats).is(&order.target.as_listed(&stats)))
        } else {
            !in_force.iter().any(|drained| drained.is(&order.target))
        };
        Ok(if is_needed { Change::Needed } else { Change::AlreadyMade })
    }
}

/// Performs one order for another command, and prints only warnings.
pub fn quietly(client: &mut Client, order: &Order) -> Outcome {
    drain_one(client, order, Change::Needed, &Agent::unknown(), None, &mut io::sink())?
        .map_or(Ok(()), |why| Err(Failure::Message(why.into())))
}

/// The same for several drains, unless they would cause an outage. Returns whether they are in force.
pub fn quietly_if_safe(client: &mut Client, orders: &[Order]) -> Result<bool, Failure> {
    // A broken connection is no refusal.
    let refused =
        |client: &mut Client| client.stats().map(|_| false).map_err(failed("Error querying the agent"));
    let targets: Vec<Target> = orders.iter().map(|order| order.target.clone()).collect();
    let Ok(reservation) = safe::check(client, &targets, Lifetime::Brief) else { return refused(client) };

    let agent = Agent::unknown();
    let first_error = orders.iter().find_map(|order| {
        drain_one(client, order, Change::Needed, &agent, Some(&reservation), &mut io::sink()).transpose()
    });
    safe::release(client, Some(&reservation));

    match first_error {
        None => Ok(true),
        Some(Ok(unconfirmed)) => Err(Failure::Message(unconfirmed.into())),
        Some(Err(_)) => refused(client),
    }
}

/// Performs one order on the agent's host. Returns the error message if the change was made but not confirmed.
pub fn drain_one(
    client: &mut Client,
    order: &Order,
    change: Change,
    Agent { host, remaining, .. }: &Agent,
    reservation: Option<&safe::Reservation>,
    out: &mut impl Write,
) -> Result<Option<String>, Failure> {
    let (subject, context) = subject(&order.target, host);
    let context = if order.off { "Error ending the drain" } else { context };
    let (is_off, timeout, began) = (order.off, Duration::from_nanos(order.timeout_ns), Instant::now());
    let done = summary(order, change, &subject);
    let state = if is_off { "back in service" } else { "out of the load balancers" };
    let remaining: Vec<&Target> =
        remaining.iter().filter(|(of, _)| *of == order.target).map(|(_, other)| other).collect();
    // The barrier may wait for them until its timeout, so the operator hears of them first.
    remaining.iter().copied().for_each(warn_of_remaining);

    // No service returns while its host is drained, so the barrier gets the shortest timeout.
    let is_blocked = remaining.contains(&&Target::Host);
    let timeout_ns = if is_blocked { 1 } else { order.timeout_ns };
    let outcome = perform(client, Order { timeout_ns, ..order.clone() }, change, context)?;
    if let Some(reservation) = reservation {
        reservation.confirm(client, order, &outcome)?;
    }
    match outcome {
        drain::Outcome::Confirmed { passed_over, left, unsupported, late, needs_vote } => {
            if !is_off {
                warn_of_unasked(&passed_over, &left, &unsupported);
            }
            if let Some(warning) = needs_vote {
                warn(&format!("Warning: {}", escape::line(&warning)));
            }
            if late.is_empty() && !remaining.is_empty() {
                let names: Vec<Text> = remaining
                    .iter()
                    .map(|other| described(other).as_ref().unwrap_or(host).as_str().into())
                    .collect();
                writeln!(out, "{done}. Still drained: {}.", listed(&names))?;
            } else if late.is_empty() {
                writeln!(out, "{done}. It is {state} on all live members.")?;
            } else {
                let late: String = late.iter().map(line).collect();
                warn(&format!(
                    "Warning: stopped waiting for clients of the Consul API, which may still use the old state:{late}\n\
                     If they are running, shorten their refresh interval. Prometheus waits 30 s by default."
                ));
                writeln!(out, "{done}.")?;
            }
        }
        drain::Outcome::Refused(why) => return Err(failed(context)(RpcError::Refused(why))),
        drain::Outcome::Unconfirmed(_) if is_blocked => {
            return Ok(Some(format!("{done}, but it stays out of service while the host is drained.")));
        }
        drain::Outcome::Unconfirmed(blockers) => {
            let outcome = if began.elapsed() < timeout {
                "the change is not confirmed".to_owned()
            } else {
                format!("timed out after {} waiting for", duration(timeout))
            };
            let blockers: String = blockers.iter().map(line).collect();
            return Ok(Some(format!("{done}, but {outcome}:{blockers}")));
        }
    }
    Ok(None)
}

/// An indented line that continues a message.
pub fn line(Finding { node, what, .. }: &Finding) -> String {
    format!("\n  {}: {}", escape::line(node), escape::line(what))
}

/// `service 'web'` or `instance 'shop-1'`; `None` for the host.
pub fn described(target: &Target) -> Option<String> {
    match target {
        Target::Service(name) => Some(format!("service '{}'", escape::line(name))),
        Target::Instance(id) => Some(format!("instance '{}'", escape::line(id))),
        Target::Host | Target::Shutdown => None,
    }
}

fn warn_of_remaining(drain: &Target) {
    let (subject, command) = how_to_end(drain);
    warn(&format!("Warning: {subject} has a separate drain. To end it, run '{command}'."));
}

/// What is drained, and the command that ends that.
pub fn how_to_end(drain: &Target) -> (String, String) {
    let flag = match drain {
        Target::Service(name) => format!(" -service={}", escape::line(name)),
        Target::Instance(id) => format!(" -instance={}", escape::line(id)),
        Target::Host | Target::Shutdown => String::new(),
    };
    (described(drain).unwrap_or_else(|| "this host".to_owned()), format!("villein drain -off{flag}"))
}

/// Names every member that the barrier has not asked.
fn warn_of_unasked(failed: &[Text], left: &[Text], unsupported: &[Text]) {
    for (members, heading) in [
        (failed, "Warning: not confirmed by failed members"),
        (left, "Note: not confirmed by members that have left"),
        (unsupported, "Note: not confirmed by members that run Serf, an old Villein or no agent"),
    ] {
        let mut names: Vec<_> = members.iter().map(|name| escape::line(name)).collect();
        names.sort();
        if !names.is_empty() {
            warn(&format!("{heading}: {}. A load balancer there may still send traffic.", names.join(", ")));
        }
    }
}

/// What an order has done on the agent's host, as the beginning of a sentence.
fn summary(order: &Order, change: Change, subject: &str) -> String {
    match change {
        Change::Needed if order.off => format!("Ended the drain of {subject}"),
        Change::Needed => format!("Drained {subject}"),
        Change::AlreadyMade if order.off => format!("Found no drain of {subject}"),
        Change::AlreadyMade => format!("Kept the earlier drain of {subject}, with its reason and expiry"),
    }
}

/// What is drained, and the beginning of an error about that.
fn subject(target: &Target, host: &str) -> (String, &'static str) {
    match target {
        Target::Service(name) => {
            (format!("service {} on {host}", escape::line(name)), "Error draining the service")
        }
        Target::Instance(id) => {
            (format!("instance {} on {host}", escape::line(id)), "Error draining the instance")
        }
        Target::Host | Target::Shutdown => (host.to_owned(), "Error draining this host"),
    }
}

/// Drives the client to its outcome. `Err` means that the connection has broken.
fn perform(
    client: &mut Client,
    order: Order,
    change: Change,
    context: &'static str,
) -> Result<drain::Outcome, Failure> {
    // The end of a drain is always requested, so that the agent refuses a misspelt target.
    let keeps_drain = change == Change::AlreadyMade && !order.off;

    let (mut drain, mut step) = DrainClient::start(order);
    loop {
        let (reply, context) = match step {
            Step::Change(_) if keeps_drain => (Ok(Answer::Done), context),
            Step::Change(request) => (client.perform(&request).map(|()| Answer::Done), context),
            Step::Await(barrier) => {
                (client.await_drain(barrier).map(Answer::Blockers), "Error waiting for the members")
            }
            Step::End(outcome) => return Ok(outcome),
        };
        step = drain.handle(match reply {
            Err(RpcError::Refused(why)) => Answer::Refused(why),
            reply => reply.map_err(failed(context))?,
        });
    }
}

/// The targets by the IDs that the catalog has.
pub fn as_listed(targets: &[Target], catalog: &Catalog) -> Vec<Target> {
    targets.iter().map(|target| target.as_listed(&catalog.stats)).collect()
}

//! Performs a drain over a connection, and says how it has ended. [`safe`] refuses one that would cause an outage.

mod batch;
pub mod safe;

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::time::Duration;

use villein_agent::client::drain::{self, Order, Target};
use villein_core::gotext::duration;
use villein_model::problem::listed;
use villein_model::service::Instance;
use villein_model::text::escape;
use villein_rpc::response::Finding;
use villein_rpc::{Client, Text};

use self::batch::{Batch, Ended};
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
    /// Whether a drained service or instance has a backend that other hosts can declare too.
    pub has_external_target: bool,
}

impl Agent {
    /// An agent that has not said who it is.
    pub fn unknown() -> Agent {
        Agent {
            host: "this host".to_owned(),
            remaining: Vec::new(),
            leases: None,
            has_external_target: false,
        }
    }

    /// The other drains that still apply to the target of this order.
    fn remaining_of(&self, order: &Order) -> Vec<&Target> {
        self.remaining.iter().filter(|(of, _)| *of == order.target).map(|(_, other)| other).collect()
    }

    /// Whether this order cannot return its target to service, because the host stays drained.
    fn blocks(&self, order: &Order) -> bool {
        self.remaining_of(order).contains(&&Target::Host)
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

/// Performs orders for another command, and prints only warnings.
pub fn quietly(client: &mut Client, orders: &[Order]) -> Outcome {
    let orders: Vec<_> = orders.iter().map(|order| (order.clone(), Change::Needed)).collect();
    let unconfirmed = drain_all(client, &orders, &Agent::unknown(), None, |_| (), &mut io::sink())?;
    fail_if_unconfirmed(&unconfirmed)
}

/// The same for drains, unless they would cause an outage. Returns whether they are in force.
pub fn quietly_if_safe(client: &mut Client, orders: &[Order]) -> Result<bool, Failure> {
    // A broken connection is no refusal.
    let refused =
        |client: &mut Client| client.stats().map(|_| false).map_err(failed("Error querying the agent"));
    let targets: Vec<Target> = orders.iter().map(|order| order.target.clone()).collect();
    let Ok(reservation) = safe::check(client, &targets, Lifetime::Brief) else { return refused(client) };

    let orders: Vec<_> = orders.iter().map(|order| (order.clone(), Change::Needed)).collect();
    let ending = drain_all(client, &orders, &Agent::unknown(), Some(&reservation), |_| (), &mut io::sink());
    safe::release(client, Some(&reservation));

    match ending {
        Ok(unconfirmed) => fail_if_unconfirmed(&unconfirmed).map(|()| true),
        Err(_) => refused(client),
    }
}

/// Turns the result of [`drain_all`] into that of a command.
pub fn fail_if_unconfirmed(unconfirmed: &[String]) -> Outcome {
    if unconfirmed.is_empty() { Ok(()) } else { Err(Failure::Message(unconfirmed.join("\n").into())) }
}

/// Performs orders on the agent's host. Returns an error message for each change that was made but not confirmed.
///
/// `while_waiting` is called before each barrier, and its result is dropped afterwards.
pub fn drain_all<T>(
    client: &mut Client,
    orders: &[(Order, Change)],
    agent: &Agent,
    reservation: Option<&safe::Reservation>,
    while_waiting: impl Fn(&Order) -> T,
    out: &mut impl Write,
) -> Result<Vec<String>, Failure> {
    // The barrier may wait for them until its timeout, so the operator hears of them first.
    for (order, _) in orders {
        agent.remaining_of(order).into_iter().for_each(warn_of_remaining);
    }

    let Batch { ended, refusal } = Batch::perform(client, orders, agent, while_waiting)?;
    if let Some(reservation) = reservation {
        reservation.confirm(client, &ended)?;
    }

    // Hosts that drain a backend at the same time know of each other by now.
    let catalog = (agent.has_external_target.then(|| Catalog::of_own_services(client)).transpose())
        .map_err(failed("Error checking the other hosts that declare the backend"))?;

    for warning in unasked_warnings(ended.iter().filter(|one| !one.order.off).map(|one| &one.outcome)) {
        warn(&warning);
    }

    let mut unconfirmed = Vec::new();
    for one in ended {
        let others = catalog.as_ref().map_or_default(|catalog| other_declarations(one.order, catalog));
        unconfirmed.extend(report(one, &others, agent, out)?);
    }
    if let Some(refusal) = refusal {
        for text in unconfirmed.iter().map(String::as_str) {
            warn(text);
        }
        return Err(refusal);
    }
    Ok(unconfirmed)
}

/// A line for each declaration that still brings traffic to a backend which this order has drained.
fn other_declarations(order: &Order, catalog: &Catalog) -> String {
    if order.off || described(&order.target).is_none() {
        return String::new();
    }

    let (target, services) = (order.target.as_listed(&catalog.stats), &catalog.services);
    let own = catalog.stat("agent", "name").into_iter().flat_map(|host| services.on(host));
    let others = own.filter(|one| target.covers(one)).flat_map(|one| services.undrained_declarations(one));
    let line = |other: Instance<'_>| {
        let (host, health) = (escape::line(&other.host().name), other.health.word());
        format!(
            "\n  {host}: {} ({health}): run 'villein drain -instance={}' there",
            other.socket_text(),
            other.id()
        )
    };
    others.map(line).collect::<BTreeSet<_>>().into_iter().collect()
}

/// Says how an order has ended. Returns the error message if the change was not confirmed, or `others` still declare its backend.
fn report(
    Ended { order, change, outcome, waited }: Ended<'_>,
    others: &str,
    agent: &Agent,
    out: &mut impl Write,
) -> Result<Option<String>, Failure> {
    let (host, is_off, timeout) = (&agent.host, order.off, Duration::from_nanos(order.timeout_ns));
    let done = summary(order, change, &subject(&order.target, host));
    let state = if is_off { "back in service" } else { "out of the load balancers" };
    let remaining = agent.remaining_of(order);

    match outcome {
        drain::Outcome::Confirmed { late, needs_vote, .. } => {
            if let Some(warning) = needs_vote {
                warn(&format!("Warning: {}", escape::line(&warning)));
            }
            if !others.is_empty() {
                return Ok(Some(format!(
                    "{done}, but the backend can get traffic until its other declarations are drained too:{others}"
                )));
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
        drain::Outcome::Refused(_) => unreachable!("a refused order has no barrier"),
        drain::Outcome::Unconfirmed(_) if agent.blocks(order) => {
            return Ok(Some(format!("{done}, but it stays out of service while the host is drained.")));
        }
        drain::Outcome::Unconfirmed(blockers) => {
            let outcome = if waited < timeout {
                "the change is not confirmed".to_owned()
            } else {
                format!("timed out after {} waiting for", duration(timeout))
            };
            let blockers: String = blockers.iter().map(line).collect();
            return Ok(Some(format!("{done}, but {outcome}:{blockers}{others}")));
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

/// Messages that name, once, every member that the barrier of a confirmed drain has not asked.
fn unasked_warnings<'a>(outcomes: impl Iterator<Item = &'a drain::Outcome>) -> Vec<String> {
    let (mut all_failed, mut all_left, mut all_unsupported) =
        (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
    for outcome in outcomes {
        if let drain::Outcome::Confirmed { passed_over, left, unsupported, .. } = outcome {
            all_failed.extend(passed_over.iter().map(|name| escape::line(name)));
            all_left.extend(left.iter().map(|name| escape::line(name)));
            all_unsupported.extend(unsupported.iter().map(|name| escape::line(name)));
        }
    }

    let mut warnings = Vec::new();
    for (names, heading) in [
        (all_failed, "Warning: not confirmed by failed members"),
        (all_left, "Note: not confirmed by members that have left"),
        (all_unsupported, "Note: not confirmed by members that run Serf, an old Villein or no agent"),
    ] {
        if !names.is_empty() {
            let names = Vec::from_iter(names).join(", ");
            warnings.push(format!("{heading}: {names}. A load balancer there may still send traffic."));
        }
    }
    warnings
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

/// What is drained.
fn subject(target: &Target, host: &str) -> String {
    match target {
        Target::Service(name) => format!("service {} on {host}", escape::line(name)),
        Target::Instance(id) => format!("instance {} on {host}", escape::line(id)),
        Target::Host | Target::Shutdown => host.to_owned(),
    }
}

/// The targets by the IDs that the catalog has.
pub fn as_listed(targets: &[Target], catalog: &Catalog) -> Vec<Target> {
    targets.iter().map(|target| target.as_listed(&catalog.stats)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unasked_members_of_several_barriers_are_named_once() {
        let confirmed = |names: &[&str]| drain::Outcome::Confirmed {
            passed_over: Vec::new(),
            left: Vec::new(),
            unsupported: names.iter().map(|&name| name.into()).collect(),
            late: Vec::new(),
            needs_vote: None,
        };
        assert_eq!(
            unasked_warnings([confirmed(&["b"]), confirmed(&["b", "a"])].iter()),
            ["Note: not confirmed by members that run Serf, an old Villein or no agent: a, b. \
              A load balancer there may still send traffic."]
        );
    }
}

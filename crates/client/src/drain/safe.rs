//! Refuses a drain that would take the last instance of a service, the last host of a duty, or a vote that the quorum needs.
//!
//! The store's leader orders such commands, and each allows for the earlier ones. Without a leader, two at once may both pass the
//! check. So each checks again once all members know of its drain, and then ends it. Invariant: after a refusal, the same
//! things are drained as before.

use std::slice;

use villein_agent::client::drain::{self, AddressLoss, Target};
use villein_model::problem::listed;
use villein_model::service::Instance;
use villein_model::text::escape;
use villein_rpc::response::{Duties, Duty, Status};
use villein_rpc::voters::{Margin, intent};
use villein_rpc::{Client, Text};

use super::batch::Ended;
use crate::catalog::Catalog;
use crate::{Failure, Outcome, failed, margin};

const CHECKING: &str = "Error checking whether the drain is safe";

const NOT_STORED: &str = "\
Not safe: a restart of the agent would end this drain, because the agent has no place to store it.
Nothing was changed. Set snapshot_path or run_dir and restart the agent, or pass -force.";

/// The code of the problem of a load balancer that does not serve its site.
const SITE_HOST_FAILING: &str = "site-host-failing";

/// The code of the problem that names the hosts which no longer count as standbys of a duty.
const DUTY_NO_STANDBY: &str = "duty-no-standby";

/// Whether a drain has to outlast a restart of the agent.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Lifetime {
    /// The operator relies on it until `-off`.
    MustLast,
    /// The command that begins it also ends it.
    Brief,
}

/// A check that has passed.
pub struct Reservation {
    /// The services of which the targets have a healthy instance.
    services: Vec<String>,
    /// The targets that are drained already.
    drained: Vec<Target>,
    /// This host, and the duties that it has to leave to others.
    host: Text,
    duties: Vec<Text>,
}

/// Refuses the drain of these targets if it would cause an outage. The caller must [`release`] the result.
pub fn check(client: &mut Client, targets: &[Target], lifetime: Lifetime) -> Result<Reservation, Failure> {
    let intent = if targets == [Target::Host] { intent::DRAIN } else { intent::DRAIN_SERVICES };
    let Some(margin) = margin::ask(client, intent, true).map_err(failed(CHECKING))? else {
        return Err(Failure::Message(
            "The agent cannot drain: if it is Serf, replace it with Villein. Nothing was changed.".into(),
        ));
    };

    let checked = if margin.forgets_drains && lifetime == Lifetime::MustLast {
        Err(Failure::Message(NOT_STORED.into()))
    } else {
        evaluate(client, &margin, targets)
    };
    if checked.is_err() {
        let _ = margin::ask(client, intent::NONE, false);
    }
    checked
}

/// If this fails, the reservation expires by itself.
pub fn release(client: &mut Client, reservation: Option<&Reservation>) {
    if reservation.is_some() {
        let _ = margin::ask(client, intent::NONE, false);
    }
}

/// An earlier drain keeps its reservation until all members know of it. So each is either among the earlier ones, or in the catalog.
fn evaluate(client: &mut Client, margin: &Margin, targets: &[Target]) -> Result<Reservation, Failure> {
    let catalog = Catalog::of_own_services(client).map_err(failed(CHECKING))?;
    let targets = &super::as_listed(targets, &catalog)[..];
    let all = catalog.services.of(&[]);
    let host = catalog.stat("agent", "name").cloned().unwrap_or_default();
    let drained = drain::in_force(&catalog.stats);

    let is_taken = |one: &&Instance<'_>| {
        one.host().name == host
            && one.health.gets_traffic()
            && targets.iter().any(|target| target.covers(one))
    };
    let services: Vec<String> = all.iter().filter(is_taken).map(|one| one.service().to_string()).collect();
    let leaves_duties = targets == [Target::Host] && !drained.contains(&Target::Host);
    let mut duties = if leaves_duties { margin.duties.clone() } else { Vec::new() };

    // Only the other hosts know what they can reach and serve. Asking them all is needless if nothing moves.
    let status = if services.is_empty() && duties.is_empty() {
        Status::default()
    } else {
        let backends = drain::remaining_backends(&all, &host, targets, &margin.earlier);
        client.status_with_probes(backends).map_err(failed(CHECKING))?
    };

    let mut reasons: Vec<String> = Vec::new();
    if !catalog.incomplete.is_empty() {
        reasons
            .push(format!("the agent does not know all instances: {}.", escape::line(&catalog.incomplete)));
    }

    let last = drain::last_healthy(&all, &host, targets, &margin.earlier);
    reasons.extend(last.iter().map(last_instance));
    for (service, balancers) in drain::last_reachable(&all, &host, targets, &margin.earlier, &status) {
        if !last.contains(&service) {
            reasons.push(unreachable_others(&service, &balancers));
        }
    }

    if !duties.is_empty() {
        let listed = client.duties().map_err(failed(CHECKING))?;
        duties.retain(|duty| !is_vacant(duty, &listed));
        reasons.extend(harm_to_duties(&duties, &listed, &host, &margin.earlier, &status));
    }
    reasons.extend((!margin.warning.is_empty()).then(|| escape::line(&margin.warning).into_owned()));

    if !reasons.is_empty() {
        return Err(refusal(&reasons, &margin.earlier));
    }
    Ok(Reservation { services, drained, host, duties })
}

/// A duty that no host runs or waits for loses nothing by a drain.
fn is_vacant(name: &Text, listed: &Duties) -> bool {
    let is_unused = |duty: &Duty| duty.name == *name && duty.holders.is_empty() && duty.waiting.is_empty();
    listed.leases.iter().any(is_unused)
}

/// Why the other hosts cannot take over these duties. The hosts that are `going` do not count.
fn harm_to_duties(
    duties: &[Text],
    listed: &Duties,
    host: &Text,
    going: &[Text],
    status: &Status,
) -> Vec<String> {
    let vacated = drain::last_candidate(listed, duties, host, going);
    let mut reasons: Vec<String> = vacated.iter().map(last_host).collect();

    let losses = AddressLoss::all(listed, host, going);
    let refused = losses.iter().filter(|loss| !loss.is_accepted(status));
    reasons.extend(refused.map(|loss| escape::line(loss.describe().as_bytes()).into_owned()));

    // Such a standby passes the duty's own check, so it would take over.
    let failing = status.faults.iter().filter(|fault| fault.code == SITE_HOST_FAILING);
    let unfit: Vec<Text> = failing.flat_map(|fault| &fault.hosts).chain(going).cloned().collect();
    let unserved = drain::last_candidate(listed, duties, host, &unfit);
    reasons.extend(unserved.iter().filter(|duty| !vacated.contains(duty)).map(failing_standbys));

    // With `may_fail`, a standby that fails the duty's check still waits, and would take over too.
    for duty in duties.iter().filter(|duty| !unserved.contains(duty)) {
        let lost = status.faults.iter().filter(|fault| fault.code == DUTY_NO_STANDBY && fault.name == *duty);
        let unfit: Vec<Text> = lost.flat_map(|fault| &fault.hosts).chain(&unfit).cloned().collect();
        reasons.extend(
            drain::last_candidate(listed, slice::from_ref(duty), host, &unfit).iter().map(unhealthy_standbys),
        );
    }
    reasons
}

impl Reservation {
    /// Checks drains that are in force, and ends them all if another one has made them unsafe.
    pub(super) fn confirm(&self, client: &mut Client, ended: &[Ended<'_>]) -> Outcome {
        // Only the drain of a host can need a vote, and it comes alone.
        let confirmed = ended.iter().find_map(|one| match &one.outcome {
            drain::Outcome::Confirmed { needs_vote, .. } => Some(needs_vote),
            _ => None,
        });
        let Some(needs_vote) = confirmed else { return Ok(()) };

        let catalog = Catalog::of_services(client, &self.services).map_err(failed(CHECKING))?;
        let all = catalog.services.of(&[]);
        let is_served = |service: &&String| {
            all.iter().any(|one| one.health.gets_traffic() && one.service().is(service.as_bytes()))
        };
        let mut reasons: Vec<String> =
            self.services.iter().filter(|service| !is_served(service)).map(last_instance).collect();
        reasons.dedup();
        if !self.duties.is_empty() {
            // The hosts of a duty without a quorum may have no store to order their drains.
            let listed = client.duties().map_err(failed(CHECKING))?;
            let mut names = listed.without_quorum.clone();
            names.retain(|name| self.duties.contains(name));
            reasons.extend(drain::last_candidate(&listed, &names, &self.host, &[]).iter().map(last_host));
        }
        reasons.extend(needs_vote.iter().map(|warning| escape::line(warning).into_owned()));
        if reasons.is_empty() {
            return Ok(());
        }
        for Ended { order, .. } in ended {
            if !self.drained.iter().any(|drained| drained.is(&order.target)) {
                client
                    .perform(&order.target.request(true, 0, &order.reason))
                    .map_err(failed("Error ending an unsafe drain"))?;
            }
        }
        Err(refusal(&reasons, &[]))
    }
}

fn last_instance(service: &String) -> String {
    format!("this is the last healthy instance of the service {service}.")
}

fn unreachable_others(service: &str, balancers: &[Text]) -> String {
    let balancers = listed(balancers);
    let balancers = escape::line(balancers.as_bytes());
    format!(
        "{balancers} cannot reach any other instance of the service {service}; check the firewalls between them."
    )
}

fn last_host(duty: &Text) -> String {
    format!("no other host can run the duty {}.", escape::line(duty))
}

fn failing_standbys(duty: &Text) -> String {
    format!("a site check fails on each other host of the duty {}; see 'villein status'.", escape::line(duty))
}

fn unhealthy_standbys(duty: &Text) -> String {
    format!("no other host passes the check of the duty {}; see 'villein status'.", escape::line(duty))
}

fn refusal(reasons: &[String], earlier: &[Text]) -> Failure {
    let mut lines: Vec<String> = reasons.iter().map(|reason| format!("Not safe: {reason}")).collect();
    if !earlier.is_empty() {
        let names: Vec<_> = earlier.iter().map(|name| escape::line(name)).collect();
        lines.push(format!("This counts the drains that have just begun on {}.", names.join(", ")));
    }
    lines.push(
        "Nothing was changed. Try again when other hosts are back in service, or pass -force.".to_owned(),
    );
    Failure::Message(lines.join("\n").into())
}

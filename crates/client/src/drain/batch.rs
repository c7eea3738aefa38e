//! Makes the changes of several orders, and only then waits for the members, so that load balancers apply them together.
//!
//! A barrier waits until the files of one service have the host's whole list. So the drains of a service share one. The end of a
//! drain needs its own, because it also waits for the checks of its target. Only the last barrier waits for consumers, and for
//! members that cannot confirm: they have all changes by then, and if it fails, so does the command.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use villein_agent::client::drain::{self, Answer, DrainClient, Order, Step, Target};
use villein_model::service::ServiceName;
use villein_rpc::drain::AwaitDrain;
use villein_rpc::{Client, Request, RpcError};

use super::{Agent, Change};
use crate::catalog::Catalog;
use crate::{Failure, failed};

/// What has become of some orders.
pub(super) struct Batch<'a> {
    /// Those whose changes are in force.
    pub(super) ended: Vec<Ended<'a>>,
    /// Why the next one was refused. The later ones were not tried.
    pub(super) refusal: Option<Failure>,
}

/// An order whose barrier is over.
pub(super) struct Ended<'a> {
    pub(super) order: &'a Order,
    pub(super) change: Change,
    pub(super) outcome: drain::Outcome,
    /// For how long the barrier has waited.
    pub(super) waited: Duration,
}

impl<'a> Batch<'a> {
    /// `Err` means that the connection has broken.
    pub(super) fn perform<T>(
        client: &mut Client,
        orders: &'a [(Order, Change)],
        agent: &Agent,
        while_waiting: impl Fn(&Order) -> T,
    ) -> Result<Batch<'a>, Failure> {
        // Without the catalog, each order has its own barrier.
        let catalog = if orders.len() > 1 { Catalog::of_own_host(client).ok() } else { None };

        let mut batch = Batch { ended: Vec::new(), refusal: None };
        let mut begun = Vec::new();
        for (at, (order, change)) in orders.iter().enumerate() {
            let has_more = orders[at + 1..].iter().any(|(order, change)| is_requested(order, *change));

            // No service returns while its host is drained, so the barrier gets the shortest timeout.
            let timeout_ns = if agent.blocks(order) { 1 } else { order.timeout_ns };
            let (mut drain, step) = DrainClient::start(Order { timeout_ns, ..order.clone() });
            match drain.handle(make_change(client, step, (order, *change), has_more)?) {
                Step::Await(barrier) => begun.push((order, *change, drain, barrier)),
                Step::End(drain::Outcome::Refused(why)) => {
                    batch.refusal = Some(failed(context(order))(RpcError::Refused(why)));
                    break;
                }
                step => unreachable!("a change is followed by its barrier, and not by {step:?}"),
            }
        }

        let service_of = |order: &Order| catalog.as_ref().and_then(|catalog| drained_service(order, catalog));
        let services: Vec<_> = begun.iter().map(|(order, ..)| service_of(order)).collect();
        let last = last_barrier(&services);

        let mut by_service = BTreeMap::<ServiceName, (drain::Outcome, Duration)>::new();
        for (at, ((order, change, drain, barrier), service)) in begun.into_iter().zip(services).enumerate() {
            let (outcome, waited) =
                if let Some(shared) = service.as_ref().and_then(|service| by_service.get(service)) {
                    shared.clone()
                } else {
                    let _guard = while_waiting(order);
                    wait(client, drain, AwaitDrain { has_more: Some(at) != last, ..barrier })?
                };
            if let Some(service) = service {
                by_service.insert(service, (outcome.clone(), waited));
            }
            batch.ended.push(Ended { order, change, outcome, waited });
        }
        Ok(batch)
    }
}

/// The end of a drain is always requested, so that the agent refuses a misspelt target.
fn is_requested(order: &Order, change: Change) -> bool {
    change == Change::Needed || order.off
}

fn make_change(
    client: &mut Client,
    step: Step,
    (order, change): (&Order, Change),
    has_more: bool,
) -> Result<Answer, Failure> {
    let Step::Change(mut request) = step else { unreachable!("a drain begins with its change") };
    if !is_requested(order, change) {
        return Ok(Answer::Done);
    }

    // A load balancer would reload for the first change alone, and apply the others a second later.
    match &mut request {
        Request::DrainService(body) => body.has_more = has_more,
        Request::DrainWithReason(body) => body.has_more = has_more,
        _ => {}
    }
    answer(client.perform(&request).map(|()| Answer::Done), context(order))
}

fn wait(
    client: &mut Client,
    mut drain: DrainClient,
    barrier: AwaitDrain,
) -> Result<(drain::Outcome, Duration), Failure> {
    let began = Instant::now();
    let reply = client.await_drain(barrier).map(Answer::Blockers);
    match drain.handle(answer(reply, "Error waiting for the members")?) {
        Step::End(outcome) => Ok((outcome, began.elapsed())),
        step => unreachable!("a drain ends with its barrier, and not with {step:?}"),
    }
}

fn answer(reply: Result<Answer, RpcError>, context: &'static str) -> Result<Answer, Failure> {
    match reply {
        Err(RpcError::Refused(why)) => Ok(Answer::Refused(why)),
        reply => reply.map_err(failed(context)),
    }
}

/// The service whose barrier confirms this order; `None` if it needs its own.
fn drained_service(order: &Order, catalog: &Catalog) -> Option<ServiceName> {
    if order.off || matches!(order.target, Target::Host | Target::Shutdown) {
        return None;
    }
    let target = order.target.as_listed(&catalog.stats);
    let one = catalog.services.all_on(catalog.stat("agent", "name")?).find(|one| target.covers(one))?;
    Some(ServiceName(one.service().0.to_owned()))
}

/// The place of the last order that does not share the barrier of an earlier one, given the [`drained_service`] of each.
fn last_barrier(services: &[Option<ServiceName>]) -> Option<usize> {
    (0..services.len()).rfind(|&at| services[at].is_none() || !services[..at].contains(&services[at]))
}

/// The beginning of an error about an order.
fn context(order: &Order) -> &'static str {
    match order.target {
        _ if order.off => "Error ending the drain",
        Target::Service(_) => "Error draining the service",
        Target::Instance(_) => "Error draining the instance",
        Target::Host | Target::Shutdown => "Error draining this host",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_barrier_is_never_a_shared_one() {
        for (names, expected) in [
            (&[][..], None),
            (&[Some("web"), Some("WEB")], Some(0)),
            (&[Some("web"), Some("db"), Some("web")], Some(1)),
            (&[None, Some("web"), None], Some(2)),
        ] {
            let services: Vec<_> =
                names.iter().map(|name| name.map(|name| ServiceName(name.to_owned()))).collect();
            assert_eq!(last_barrier(&services), expected, "{names:?}");
        }
    }
}

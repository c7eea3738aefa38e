//! Leases, for leader election.

use crate::cluster::Cluster;
use crate::error::Error;
use crate::shared::Handle;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;
use std::{fmt, future};
use villein_rpc::request::Lock;

/// A lease that has not been requested. See [`Cluster::lease`].
#[derive(Clone, Debug)]
#[must_use = "call `acquire` or `try_acquire`"]
pub struct LeaseRequest {
    cluster: Cluster,
    request: Lock,
}

impl LeaseRequest {
    pub(crate) fn new(cluster: &Cluster, name: &str) -> LeaseRequest {
        LeaseRequest {
            cluster: cluster.clone(),
            request: Lock { name: name.into(), at_most: 1, ..Lock::default() },
        }
    }

    /// Lets up to this many members hold the lease at once, from 1 to 64. All must ask for the same number.
    pub fn holders(mut self, count: u8) -> LeaseRequest {
        self.request.at_most = count;
        self
    }

    /// Of the members that wait, the one with the highest priority comes first. The default is 0.
    pub fn priority(mut self, priority: i32) -> LeaseRequest {
        self.request.priority = priority;
        self
    }

    /// Has a holder with a lower priority stop.
    pub fn preempt(mut self) -> LeaseRequest {
        self.request.take_back = true;
        self
    }

    /// Adds to the time that the work has to stop, which is 30 % of the lease time. A failover takes that much longer.
    ///
    /// Voters must store that promise. If most of them are programs without a `state_dir`, the request is [`Error::Rejected`].
    pub fn time_to_stop(mut self, time: Duration) -> LeaseRequest {
        self.request.ends_in = u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        self
    }

    /// Waits until this member holds the lease, through partitions and restarts of the agent. Dropping the future withdraws the
    /// request.
    pub async fn acquire(self) -> Result<Lease, Error> {
        loop {
            if let Some(lease) = self.send(true).await? {
                return Ok(lease);
            }
        }
    }

    /// Acquires the lease if it is free. `None` if another member holds it or is next in line, and [`Error::NotReady`] if
    /// no majority of the voters can tell.
    pub async fn try_acquire(self) -> Result<Option<Lease>, Error> {
        self.send(false).await
    }

    async fn send(&self, wait: bool) -> Result<Option<Lease>, Error> {
        self.check().map_err(|why| Error::InvalidConfig(why.to_owned()))?;
        let request = Lock { wait, ..self.request.clone() };
        let handle = Handle::new(&self.cluster, |client, id| client.acquire(id, request));
        let token = handle.wait(|client, id| client.leases.outcome(id)).await?;
        // It may be over already if this task has not run for a while.
        Ok(token.map(|token| Lease { handle, token }).filter(Lease::is_held))
    }

    fn check(&self) -> Result<(), &'static str> {
        match &self.request {
            Lock { name, .. } if !(1..=128).contains(&name.len()) => {
                Err("the name of a lease must have 1 to 128 bytes")
            }
            Lock { at_most: 0 | 65.., .. } => Err("a lease must have 1 to 64 holders"),
            Lock { ends_in, .. } if Duration::from_nanos(*ends_in) > Duration::from_hours(1) => {
                Err("the time to stop must be at most an hour")
            }
            _ => Ok(()),
        }
    }
}

/// A lease that this member has acquired. The agent renews it. Dropping it releases it, so stop the work first.
///
/// No two members hold it at once, provided that each stops its work in time: after [`must_stop`](Lease::must_stop), and within
/// [`remaining`](Lease::remaining). A process that is paused cannot do that, so have your storage check the
/// [`token`](Lease::token). Its lease is no longer renewed.
///
/// # Limits
///
/// Two members can also hold it at once, so that only the token protects your data, if:
///
/// - A voter of a static list is started elsewhere while its old copy still runs. An orchestrator does that in a partition. The
///   voters of `villein init` are safe from it.
/// - A voter starts without its state while a lease has a [`time_to_stop`](LeaseRequest::time_to_stop), and hears of that time from
///   no member. If it does hear of it, it waits for that long before it grants a new lease, even in a new cluster.
/// - Members that cannot reach each other have different lists of voters.
/// - The rates of their clocks differ by more than 10 %.
/// - `villein voters recover` has run while the lost voters were still on.
///
/// A thread of this crate keeps the lease, so a program that is deadlocked still holds it.
#[derive(Debug)]
#[must_use = "the lease is released when this is dropped"]
pub struct Lease {
    handle: Handle,
    token: u64,
}

impl Lease {
    /// The fencing token, which is higher for each later lease of the same name.
    pub fn token(&self) -> u64 {
        self.token
    }

    /// Completes when the work must stop. That follows from the clock, so it happens even if the agent hangs, and it is final.
    ///
    /// Drop the lease once the work has stopped. Until then the agent may renew it, and no other member gets it.
    pub async fn must_stop(&self) -> StopReason {
        self.handle.wait(|client, id| client.leases.stop_reason(id)).await
    }

    /// True until the work [must stop](Lease::must_stop). Use it in code that cannot await.
    pub fn is_held(&self) -> bool {
        self.handle.with(|client, id| client.leases.stop_reason(id).is_none())
    }

    /// Time until the lease expires unless it is renewed. After that, another member may hold it.
    pub fn remaining(&self) -> Duration {
        self.handle.with(|client, id| client.leases.remaining(id, client.io.now))
    }

    /// Runs the work until it completes, or drops it as soon as it must stop.
    ///
    /// That happens only where the work awaits, and does not end the tasks or threads that it has spawned.
    pub async fn run<T>(&self, work: impl Future<Output = T>) -> Result<T, StopReason> {
        let (mut stop, mut work) = (pin!(self.must_stop()), pin!(work));
        future::poll_fn(|cx| match stop.as_mut().poll(cx) {
            Poll::Ready(reason) => Poll::Ready(Err(reason)),
            Poll::Pending => work.as_mut().poll(cx).map(Ok),
        })
        .await
    }
}

/// Why the work under a [`Lease`] must stop.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StopReason {
    /// The lease was not renewed in time: the agent is partitioned from the voters, hangs or is gone.
    NotRenewed,
    /// The agent has ended it, for this reason: a member with a higher priority wants it, for instance.
    Revoked(String),
    /// The program leaves the cluster, or its embedded agent has exited.
    Leaving,
}

impl fmt::Display for StopReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            StopReason::NotRenewed => "the lease was not renewed in time",
            StopReason::Revoked(why) => why,
            StopReason::Leaving => "this program is leaving the cluster",
        })
    }
}

impl std::error::Error for StopReason {}

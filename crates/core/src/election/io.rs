//! The inputs and actions of an election.

use super::advert::{Advert, Bid};
use crate::text::Text;
use crate::time::{Duration, Instant};

/// Event that the driver reports.
#[derive(Clone, Copy, Debug)]
pub enum Input<'a> {
    /// The deadline has probably been reached.
    Tick,
    /// These hosts offer the duty, as far as the driver knows. Others take part while their adverts arrive.
    Hosts(&'a [Text]),
    /// An advert of this host has arrived.
    Advert(&'a [u8], Advert),
    /// This host can lead from now on.
    Want(Bid),
    /// Work still runs under this lease, which an earlier run of the agent may have got.
    Resume(Bid, Lease),
    /// Nothing runs any more, and this host cannot lead.
    Release,
    /// Nobody can tell whether something runs. The term expires.
    Abandon,
    /// Renew the lease now, because the agent may exit.
    Extend,
    /// Whether this host must not begin to lead.
    Veto(bool),
    /// This machine will begin no further term.
    Leave,
}

/// Task for the driver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Send a host a datagram.
    Send(Text, Advert),
    /// Contact the seeds now: they may lead to a leader.
    Dial,
    /// This host leads. The work must begin to stop at this time, unless the action is repeated.
    Lead(Lease, Instant),
    /// The work must stop.
    Stop(Cause),
    /// Announce the addresses again, because another host may have had them.
    Announce,
}

/// The time for which a leader's work may run without its agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    /// A random number, which converts to [`LeaseNumber::Elected`](super::LeaseNumber::Elected).
    pub term: u64,
    /// Beginning of the term.
    pub since: Instant,
    /// Time by which the work must have stopped.
    pub until: Instant,
}

/// Why a leader must stop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cause {
    /// A standby with a higher priority takes the duty back.
    Preempted,
    /// This other host has led too, for so long, and goes on.
    Outranked(Text, Duration),
    /// The agent has stalled for so long that another host may lead.
    Expired,
}

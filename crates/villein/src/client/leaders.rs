//! The leases whose holders the program watches.
//!
//! Only the voters know them, and they notify no one. So all watches share one question, which is repeated, and sooner after
//! anything that hints at a change.

use super::Id;
use super::io::{Io, Purpose, Reply};
use super::members::Members;
use crate::cluster::decode;
use crate::error::Error;
use crate::leader::Leader;
use std::collections::BTreeMap;
use std::time::Duration;
use villein_rpc::Request;
use villein_rpc::response::Duties;

/// Pause between two questions after a hint, and otherwise.
const SOON: Duration = Duration::from_millis(200);
const PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct Leaders {
    watches: BTreeMap<Id, Watch>,
    asked_at: Duration,
    is_asking: bool,
    has_hint: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Known(pub(crate) Option<Leader>);

#[derive(Debug)]
struct Watch {
    lease: String,
    latest: Option<Known>,
    seen: Option<Known>,
}

impl Leaders {
    pub(crate) fn watch(&mut self, id: Id, lease: &str, io: &mut Io) {
        self.watches.insert(id, Watch { lease: lease.to_owned(), latest: None, seen: None });
        (self.has_hint, io.has_work) = (true, true);
    }

    pub(super) fn unwatch(&mut self, id: Id) {
        self.watches.remove(&id);
    }

    pub(crate) fn next(&mut self, id: Id) -> Option<Known> {
        let watch = self.watches.get_mut(&id).filter(|watch| watch.latest != watch.seen)?;
        watch.seen.clone_from(&watch.latest);
        watch.seen.clone()
    }

    pub(super) fn on_hint(&mut self) {
        self.has_hint = true;
    }

    pub(super) fn on_reply(&mut self, reply: Reply, members: &Members, io: &mut Io) {
        self.is_asking = false;
        let duties: Duties = reply.and_then(|body| decode(&body)).unwrap_or_default();
        for (id, watch) in &mut self.watches {
            watch.latest = Some(Known(members.leader(&watch.lease, &duties).unwrap_or(None)));
            io.wake(*id);
        }
    }

    pub(super) fn on_tick(&mut self, io: &mut Io) {
        if self.deadline(io).is_some_and(|due| due <= io.now) {
            (self.asked_at, self.is_asking, self.has_hint) = (io.now, true, false);
            io.send(&Request::Duties, Purpose::Leaders);
        }
    }

    pub(super) fn deadline(&self, io: &Io) -> Option<Duration> {
        (io.is_ready && !self.is_asking && !self.watches.is_empty())
            .then(|| self.asked_at + if self.has_hint { SOON } else { PAUSE })
    }
}

impl Members {
    /// The live member that has held the lease longest, by the voters' answers.
    pub(crate) fn leader(
        &self,
        lease: &str,
        Duties { leases, voters, .. }: &Duties,
    ) -> Result<Option<Leader>, Error> {
        let holders = leases.iter().filter(|one| one.name == lease).flat_map(|one| &one.holders);
        let live = holders.filter_map(|holder| {
            Some(Leader { member: self.get(&holder.node.to_string())?.clone(), token: holder.number })
        });
        if voters.iter().filter(|voter| voter.votes).count() > voters.len() / 2 {
            Ok(live.min_by_key(|leader| leader.token))
        } else {
            Err(Error::NotReady("no majority of the voters can tell who leads".to_owned()))
        }
    }
}

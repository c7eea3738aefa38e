//! The keys that the program watches. Each watch has one read at a time, which the agent answers after a change.

use super::Id;
use super::io::{Io, Purpose, Reply};
use crate::error::Error;
use crate::kv::{self, Entry};
use std::collections::BTreeMap;
use std::time::Duration;
use villein_rpc::Request;
use villein_rpc::kv::KvRequest;
use villein_rpc::request::Stop;

/// Longest wait of one read, and the pause after a failure.
const WAIT: Duration = Duration::from_mins(5);
const RETRY: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
pub(crate) struct Keys(BTreeMap<Id, Watch>);

#[derive(Debug, Default)]
struct Watch {
    request: KvRequest,
    /// Number of the read that is under way, or else when the next one is due.
    seq: Option<u64>,
    due: Duration,
    latest: Option<Result<Vec<Entry>, Error>>,
    is_unread: bool,
}

impl Keys {
    pub(crate) fn watch(&mut self, id: Id, request: KvRequest, io: &mut Io) {
        self.0.insert(
            id,
            Watch { request: KvRequest { wait: WAIT.as_nanos() as u64, ..request }, ..Watch::default() },
        );
        io.has_work = true;
    }

    pub(super) fn unwatch(&mut self, id: Id, io: &mut Io) {
        if let Some(seq) = self.0.remove(&id).and_then(|watch| watch.seq) {
            io.purposes.remove(&seq);
            io.send(&Request::Stop(Stop { stop: seq }), Purpose::Nobody);
        }
    }

    pub(crate) fn next(&mut self, id: Id) -> Option<Result<Vec<Entry>, Error>> {
        let watch = self.0.get_mut(&id)?;
        std::mem::take(&mut watch.is_unread).then(|| watch.latest.clone())?
    }

    pub(super) fn on_reply(&mut self, id: Id, reply: Reply, io: &mut Io) {
        if let Some(watch) = self.0.get_mut(&id) {
            watch.on_reply(id, reply, io);
        }
    }

    pub(super) fn on_tick(&mut self, io: &mut Io) {
        for (id, watch) in &mut self.0 {
            if !io.is_ready || watch.seq.is_some() || io.now < watch.due {
                continue;
            }
            match io.untrusted.clone() {
                Some(error) => watch.on_reply(*id, Err(error), io),
                None => watch.seq = Some(io.send(&Request::Kv(watch.request.clone()), Purpose::Keys(*id))),
            }
        }
    }

    pub(super) fn deadline(&self, io: &Io) -> Option<Duration> {
        self.0.values().filter(|watch| io.is_ready && watch.seq.is_none()).map(|watch| watch.due).min()
    }
}

impl Watch {
    fn on_reply(&mut self, id: Id, reply: Reply, io: &mut Io) {
        let reply = reply.and_then(|body| kv::decode(&body));
        self.seq = None;
        (self.request.index, self.due) =
            reply.as_ref().map_or((0, io.now + RETRY), |reply| (reply.index, io.now));
        let new = reply.map(kv::entries);
        let is_same = self.latest.as_ref().is_some_and(|old| old.as_ref().ok() == new.as_ref().ok());
        if !is_same && !matches!(new, Err(Error::Closed)) {
            (self.latest, self.is_unread) = (Some(new), true);
            io.wake(id);
        }
    }
}

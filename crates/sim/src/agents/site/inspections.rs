//! The commands that only read. They run at any moment, and so meet each half-finished state of an agent.

use super::SiteWorld;
use crate::agents::plan::name;
use crate::agents::planted::Fault;
use crate::agents::world::Message;
use crate::network::HostId;
use villein_core::time::Instant;
use villein_model::io::Conn;
use villein_rpc::Request;
use villein_rpc::instances::InstancesOf;
use villein_rpc::request::{CoordinateOf, Doctor, MemberFilter, Monitor, Query, Stream, Why};

/// A command that waits for its agent.
pub(in crate::agents) struct Inspection {
    conn: u64,
    pub(in crate::agents) host: HostId,
    pub(in crate::agents) command: String,
    pub(in crate::agents) sent: Instant,
}

impl SiteWorld<'_> {
    pub(super) fn inspect(&mut self, id: HostId, choice: u8) {
        let node = || name(HostId(u32::from(choice) % self.hosts.len() as u32)).into();
        let all = [
            Request::Members,
            Request::MembersFiltered(MemberFilter { status: "alive|left".into(), ..MemberFilter::default() }),
            Request::Instances(InstancesOf::default()),
            Request::Resolve(InstancesOf::default()),
            Request::Doctor(Doctor::default()),
            Request::Audit(Doctor::default()),
            Request::Why(Why { node: node() }),
            Request::GetCoordinate(CoordinateOf { node: node() }),
            Request::Duties,
            Request::Voters,
            Request::Stats,
            Request::Config,
            Request::ListKeys,
            Request::Watch,
            Request::Stream(Stream { filter: "*".into() }),
            Request::Monitor(Monitor { log_level: "debug".into() }),
            Request::Query(Query { name: "load".into(), request_ack: true, ..Query::default() }),
        ];
        self.await_answer(id, &all[usize::from(choice) % all.len()]);
    }

    /// Sends a request that only reads, and expects its answer. Returns the number of its connection.
    pub(super) fn await_answer(&mut self, id: HostId, request: &Request) -> Option<u64> {
        let conn = self.send_plain(id, request)?;
        let command = String::from_utf8_lossy(request.command()).into_owned();
        self.env.inspections.push(Inspection { conn, host: id, command, sent: self.now });
        Some(conn)
    }

    /// Forgets the commands that have ended.
    pub(in crate::agents) fn follow_inspections(&mut self) {
        for inspection in std::mem::take(&mut self.env.inspections) {
            if self.is_waiting(inspection.conn) {
                self.env.inspections.push(inspection);
            } else {
                self.env.replies.remove(&inspection.conn);
            }
        }
    }

    /// Whether a planted fault keeps this message from its agent. The handshake passes, or the agent would hang up.
    pub(super) fn swallows(&self, message: &Message) -> bool {
        let (true, Message::Data(Conn::Rpc(conn), bytes)) = (self.has(Fault::LostRequests), message) else {
            return false;
        };
        let is_request = |inspection: &Inspection| {
            inspection.conn == *conn && String::from_utf8_lossy(bytes).contains(&inspection.command)
        };
        self.env.inspections.iter().any(is_request)
    }
}

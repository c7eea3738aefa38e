//! What each partial failure does to a site.

use super::keys::stored;
use super::machine::{KV_TOKEN, SNAPSHOT};
use super::{Event, SiteWorld};
use crate::agents::partial::{Partial, Victim};
use crate::agents::plan::name;
use crate::agents::world::Message;
use crate::network::{Change, HostId, Transport};
use std::net::SocketAddr;
use villein_agent::api::consul::CONSUL_CONN;
use villein_agent::io::Input;
use villein_core::store::Seat;
use villein_core::time::{Duration, Instant};
use villein_model::io::{Conn, ConnEvent};

/// Marks the number of a connection whose client never reads.
pub(super) const STALLED_CLIENT: u64 = 1 << 42;
const STALLED_CLIENTS: usize = 100;

/// Longest wait of a busy host's processes for the CPU, and longest time for which they then run.
const STARVED: Duration = Duration::from_millis(400);
const SLICE: Duration = Duration::from_millis(50);

/// Most bytes that a log loses: several batches.
const TAIL: usize = 4000;

impl SiteWorld<'_> {
    pub(super) fn fail_partially(&mut self, id: HostId, partial: Partial, victim: Victim, time: Duration) {
        let leader = self.store_leader().unwrap_or(id);
        let id = if victim == Victim::Leader { leader } else { id };
        self.trace(id, format_args!("is struck, while {} leads the store", name(leader)));
        self.count(partial.counter());
        self.note_eligible(id);
        let (now, until, host) = (self.now, self.now + time, &mut self.hosts[id.index()]);
        match partial {
            Partial::HungDisk => {
                host.hung_until = host.hung_until.max(until);
                host.slow_until = host.slow_until.max(until);
            }
            Partial::SlowSyncs => {
                for host in &mut self.hosts {
                    host.slow_syncs_until = host.slow_syncs_until.max(until);
                }
            }
            Partial::LostLog | Partial::KilledReplica => {
                host.files.retain(|path, _| {
                    partial != Partial::LostLog || *path != format!("{SNAPSHOT}.store/log")
                });
                host.replica_ended_at = now;
                self.kill_replica(id);
            }
            Partial::LostTail => self.cut_log(id),
            Partial::BusyHost => self.starve(id, until),
            Partial::StalledClients => self.stall_clients(id, time),
            Partial::FrozenReplica => host.replica_frozen_until = host.replica_frozen_until.max(until),
            Partial::SlowLink => host.slow_link_until = host.slow_link_until.max(until),
            Partial::LostTcp => self.network.change(&Change::Block(id, Transport::Tcp, until)),
            Partial::LostUdp => self.network.change(&Change::Block(id, Transport::Udp, until)),
            Partial::CutLink if id == leader => {}
            Partial::CutLink => {
                self.network.change(&Change::Cut(id, leader, until));
                self.network.change(&Change::Cut(leader, id, until));
            }
        }
        if matches!(partial, Partial::SlowLink | Partial::LostTcp | Partial::LostUdp | Partial::CutLink) {
            self.env.truth.on_partition(None, now..until);
        }
    }

    /// On the only voter, or beside one that is behind, this would be outside the guarantee.
    fn cut_log(&mut self, id: HostId) {
        let path = format!("{SNAPSHOT}.store/log");
        let Some(list) = stored(&self.hosts[id.index()]).and_then(|stored| stored.list) else { return };
        let has_caught_up = |seat: &Seat| {
            let host =
                self.hosts.iter().find(|host| stored(host).is_some_and(|stored| stored.id == Some(seat.id)));
            host.is_some_and(|host| self.log_position(host.id, &path) >= self.log_position(id, &path))
        };
        if list.log_spare(|_| true) < Some(1) || !list.seats.iter().all(has_caught_up) {
            return;
        }
        let (lost, host) = (1 + self.rng.below(TAIL), &mut self.hosts[id.index()]);
        if let Some(log) = host.files.get_mut(&path) {
            *log = log[..log.len().saturating_sub(lost)].into();
        }
        host.replica_ended_at = self.now;
        self.kill_replica(id);
    }

    pub(super) fn starve(&mut self, id: HostId, until: Instant) {
        if self.now >= until {
            return;
        }
        let (wait, slice) = (self.rng.duration_below(STARVED), self.rng.duration_below(SLICE));
        let host = &mut self.hosts[id.index()];
        host.history.has_frozen = true;
        host.replica_frozen_until = host.replica_frozen_until.max(self.now + wait);
        self.freeze(id, wait);
        self.plan(wait + slice, Event::Starve(id, until));
    }

    fn stall_clients(&mut self, id: HostId, time: Duration) {
        let Some(host) = self.working(id).filter(|host| host.role.has_apis) else { return };
        let (run, from) = (host.run.number, SocketAddr::from(([127, 0, 0, 1], 40_001)));
        let request =
            format!("GET /v1/kv/?recurse HTTP/1.1\r\nHost: localhost\r\nX-Consul-Token: {KV_TOKEN}\r\n\r\n");
        for _ in 0..STALLED_CLIENTS {
            let conn = Conn::Http(CONSUL_CONN | STALLED_CLIENT | self.new_number());
            self.post(id, Duration::ZERO, Input::Conn { conn, event: ConnEvent::Accepted { from } });
            self.post(id, Duration::ZERO, Message::Data(conn, request.clone().into_bytes()));
            self.plan(time, Event::HangUp(id, run, conn));
        }
    }

    pub(super) fn hang_up_stalled(&mut self, id: HostId, run: u64, conn: Conn) {
        if self.hosts[id.index()].run.number == run {
            self.post(
                id,
                Duration::ZERO,
                Input::Conn { conn, event: ConnEvent::Failed("connection reset by peer") },
            );
        }
    }
}

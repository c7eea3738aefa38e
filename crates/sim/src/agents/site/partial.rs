//! What each partial failure does to a site.

use super::SiteWorld;
use super::machine::SNAPSHOT;
use crate::agents::partial::{Partial, Victim};
use crate::agents::plan::name;
use crate::network::{Change, HostId, Transport};
use villein_core::time::Duration;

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
}

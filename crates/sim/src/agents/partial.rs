//! The partial failures of worlds with a store: the host goes on gossiping, and looks healthy to the others.

use super::plan::{FIRST_STEP, Operation, Plan, Role, Step, Store};
use crate::network::HostId;
use clap::ValueEnum;
use serde::{Deserialize, Serialize};
use villein_core::rng::Rng;
use villein_core::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
pub enum Partial {
    /// No operation on a file ends
    HungDisk,
    /// Each sync of the log takes 2 s, on all hosts
    SlowSyncs,
    /// The replica dies, and its log is gone
    LostLog,
    /// A firewall drops all TCP of the host
    LostTcp,
    /// A firewall drops all UDP of the host
    LostUdp,
    /// The link between the host and the store's leader is cut in both directions
    CutLink,
    /// The host has 4 Mbit/s, and round trips of 400 ms
    SlowLink,
    /// The replica dies
    KilledReplica,
    /// The replica is suspended
    FrozenReplica,
    /// The replica dies, and its log loses entries at its end, which all other voters have
    LostTail,
    /// The agent and its replica get the CPU only now and then
    BusyHost,
    /// Clients of the Consul API ask for all keys, and never read
    StalledClients,
}

/// Whom a partial failure strikes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Victim {
    /// The host of the step.
    Host,
    /// The store's leader at that time.
    Leader,
}

impl Partial {
    pub(super) fn draw(time: Duration, rng: &mut Rng) -> Operation {
        let partial = Partial::value_variants()[rng.below(Partial::value_variants().len())];
        let strikes_leader = partial != Partial::CutLink && rng.below(3) > 0;
        Operation::Partial(partial, if strikes_leader { Victim::Leader } else { Victim::Host }, time)
    }

    /// Name under which the failures of this kind are counted.
    pub(super) fn counter(self) -> String {
        format!("partial failure {self:?}")
    }
}

impl Plan {
    /// The same plan in a cluster with managed voters.
    pub(super) fn with_store(mut self, store: Store) -> Plan {
        if self.store == Some(store) {
            return self;
        }
        (self.store, self.has_duty) = (Some(store), true);
        match store {
            Store::Managed => {
                // A voter's disk that is restored under the same name is outside the guarantee.
                self.steps.retain(|step| !matches!(step.operation, Operation::Restore(_)));
                if self.seed.rng("has secrets").below(4) > 0 {
                    self.add_secrets();
                }
                self.draw_partial_failures();
                if self.seed.rng("has mirror").below(3) > 0 {
                    self.add_mirror();
                }
                if self.seed.rng("has job").below(3) == 0 {
                    self.add_job();
                }
            }
            Store::Lost => {
                let host = HostId(self.roles.len() as u32);
                self.roles.push(Role::default());
                self.steps
                    .insert(0, Step { number: 0, at: FIRST_STEP, host, operation: Operation::Retire(false) });
            }
        }
        self
    }

    /// Two come shortly after other operations. The last one follows them all, and lasts longer than any client waits.
    fn draw_partial_failures(&mut self) {
        let rng = &mut self.seed.rng("partial failures");
        let times: Vec<_> = self.steps.iter().map(|step| step.at).chain([FIRST_STEP]).collect();
        let last = times.iter().copied().max().unwrap_or(FIRST_STEP);
        let first_number = self.steps.iter().map(|step| step.number).max().unwrap_or(0) + 1;
        for (number, is_last) in (first_number..).zip([false, false, true]) {
            let (at, time) = if is_last {
                (
                    last + rng.duration_below(Duration::from_secs(40)),
                    Duration::from_secs(25 + rng.below(50) as u64),
                )
            } else {
                let near = times[rng.below(times.len())];
                (
                    near + rng.duration_below(Duration::from_secs(1)),
                    rng.duration_below(Duration::from_secs(20)),
                )
            };
            let host = HostId(rng.below(self.roles.len()) as u32);
            self.steps.push(Step { number, at, host, operation: Partial::draw(time, rng) });
        }
        self.steps.sort_by_key(|step| step.at);
    }
}

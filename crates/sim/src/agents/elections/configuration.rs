//! Episodes in which the duty's configuration changes, by a reload or by a restart.
//!
//! Invariant: a standby is drained while it disagrees with the leader about `quorum`, as the manual demands. Nothing here
//! excuses two leaders.

use super::episodes::{HANDOVER, RESTART};
use super::{REUNION, Trial, Verdict};
use crate::agents::plan::{Operation, Scope};
use crate::network::HostId;
use serde_json::json;
use villein_agent::io::Input;
use villein_core::time::Duration;
use villein_model::io::Signal;

/// Time after which the offer of a live and silent host has expired (elections.md 5).
const OFFER_EXPIRY: Duration = Duration::from_secs(31);

/// Time in which gossip usually marks a dead host as failed.
const DETECTION: Duration = Duration::from_secs(15);

/// How a host has configured the duty.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Offer {
    WithoutQuorum,
    WithQuorum,
    Dropped,
}

/// How an agent gets its new configuration.
#[derive(Clone, Copy, Debug)]
enum Method {
    Reload,
    Restart,
}

const METHODS: [Method; 2] = [Method::Reload, Method::Restart];

pub(super) fn counters() -> impl Iterator<Item = String> {
    let offers = [Offer::WithoutQuorum, Offer::WithQuorum, Offer::Dropped];
    offers.into_iter().flat_map(|offer| METHODS.map(|method| counter(offer, method)))
}

fn counter(offer: Offer, method: Method) -> String {
    format!("duty {offer:?} by {method:?}")
}

impl Trial<'_> {
    pub(super) fn change_priority(&mut self, id: HostId) {
        self.duties[id.index()]["priority"] = self.rng.below(3).into();
        self.apply_offer(id, Offer::WithoutQuorum);
    }

    /// A host drops the duty and later dies. Nothing that it once offered may then keep the others from a new term.
    pub(super) fn withdraw(&mut self, id: HostId) -> Verdict {
        if self.pick([false, true, true, true]) {
            self.offer_quorum_and_drop(id)?;
        } else {
            self.change_offer(id, Offer::Dropped)?;
        }
        self.await_leader(self.election_time(), |leader| leader != id)?;

        self.switch_off(id);
        self.pass(DETECTION)?;

        let leader = self.await_leader(self.lease_time, |_| true)?;
        if self.world.hosts.len() > 2 {
            self.switch_off(leader);
        } else {
            // The only host must begin its next term with the same agent, because a new one has heard no offer.
            self.drain(&[leader])?;
            self.operate(leader, Operation::Undrain(Scope::Host));
        }
        self.await_leader(self.election_time(), |_| true)?;

        self.write_offer(id, Offer::WithoutQuorum);
        self.switch_on(id);
        self.switch_on(leader);
        self.await_agents()
    }

    fn offer_quorum_and_drop(&mut self, id: HostId) -> Verdict {
        self.drain(&[id])?;
        self.change_offer(id, Offer::WithQuorum)?;

        let is_superseded = self.pick([false, false, true]);
        if is_superseded {
            self.change_offer(id, Offer::WithoutQuorum)?;
        }
        self.change_offer(id, Offer::Dropped)?;
        self.operate(id, Operation::Undrain(Scope::Host));

        // An offer that is current when its sender fails rightly stays. Even a reload's withdrawal may be lost.
        self.pass(if is_superseded { REUNION } else { OFFER_EXPIRY })
    }

    /// Follows "Switch an existing duty" in the manual, to a quorum and back.
    pub(super) fn switch_quorum(&mut self) -> Verdict {
        for offer in [Offer::WithQuorum, Offer::WithoutQuorum] {
            let leader = self.await_leader(self.election_time(), |_| true)?;
            let standbys: Vec<HostId> = self.others(leader).collect();
            self.drain(&standbys)?;

            for id in standbys.iter().chain([&leader]) {
                self.change_offer(*id, offer)?;
            }
            self.await_leader(self.election_time(), |id| id == leader)?;

            for id in standbys {
                self.operate(id, Operation::Undrain(Scope::Host));
            }
            self.pass(self.lease_time)?;
        }
        Ok(())
    }

    fn drain(&mut self, hosts: &[HostId]) -> Verdict {
        for id in hosts {
            self.operate(*id, Operation::Drain(Scope::Host, 0));
        }
        self.pass(HANDOVER)
    }

    /// Returns once the other hosts have had the time to hear of the change.
    fn change_offer(&mut self, id: HostId, offer: Offer) -> Verdict {
        self.apply_offer(id, offer);
        self.await_agents()?;
        self.pass(REUNION)
    }

    fn apply_offer(&mut self, id: HostId, offer: Offer) {
        let method = self.pick(METHODS);
        self.world.trace(id, format_args!("OPERATION {}", counter(offer, method)));
        self.world.count(counter(offer, method));

        self.write_offer(id, offer);
        match method {
            Method::Reload => self.world.post(id, Duration::ZERO, Input::Signal(Signal::Hangup)),
            Method::Restart => self.operate(id, Operation::Restart(RESTART)),
        }
    }

    fn write_offer(&mut self, id: HostId, offer: Offer) {
        let mut duty = self.duties[id.index()].clone();
        duty["quorum"] = (offer == Offer::WithQuorum).into();

        let settings = self.world.hosts[id.index()].settings.as_mut().expect("each host has settings");
        settings["duties"] = if offer == Offer::Dropped { json!([]) } else { json!([duty]) };
    }
}

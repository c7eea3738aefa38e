//! The leases of an agent. All hosts want the first one, and keep it. Some want the second one, and pass it around.
//! The [`Workload`] of a world may give that one several slots, or add a duty with a floating address.

use super::agent::AgentEvent;
use super::rules::Check;
use super::world::World;
use crate::holders::Claim;
use villein_core::lease::{Action, Event, Grip, Input, Leases, Past, Terms, Want, WantId};
use villein_core::rng::Rng;
use villein_core::store::{adopt, resume_leases};

const NAMES: [&str; 2] = ["duty", "lock"];

/// Most slots of a lease.
pub(super) const SLOTS: usize = 3;

/// The leases of a world.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Workload {
    Plain,
    /// All hosts also have the guard of a floating address.
    Address,
    /// All hosts want the second lease, and so many may hold it.
    Slots(u8),
}

impl Workload {
    pub(super) fn draw(rng: &mut Rng) -> Workload {
        match rng.below(3) {
            0 => Workload::Plain,
            1 => Workload::Address,
            _ => Workload::Slots(2 + rng.below(SLOTS - 1) as u8),
        }
    }

    pub(super) fn slots(self, lease: usize) -> u8 {
        match self {
            Workload::Slots(slots) if lease == 1 => slots,
            _ => 1,
        }
    }
}

impl World {
    /// Follows the link's list and ID.
    pub(super) fn update_leases(&mut self, at: usize) {
        let (now, clock, seed) = (self.clock(at), self.unix_time().as_micros() as u64, self.rng.seed());
        let machine = &mut self.machines[at];
        let Some(agent) = &mut machine.agent else { return };
        let (config, files) = (&machine.config, &machine.files);
        let past = Past {
            bound: files.bound,
            clock,
            longest: files.longest,
            boot: b"boot",
            memory: &machine.memory,
        };
        let list = agent.link.list().filter(|list| list.is_in_force()).map(|list| (list, agent.link.id()));
        agent.leases = Some(match (&mut agent.leases, list) {
            (Some(leases), Some(list)) => {
                let mut out = Vec::new();
                adopt(leases, now, list, &mut out);
                return self.on_lease_actions(at, out);
            }
            (None, Some(list)) => resume_leases(config.name.clone(), list, seed, past, now),
            (None, None) if agent.link.allows_static_list() && !config.static_voters.is_empty() => {
                let terms = Terms::new(config.name.clone(), config.static_voters.clone(), config.lease_time);
                Leases::new(terms.expect("the list is valid"), seed, past, now)
            }
            (_, None) => return,
        });
        self.want(at, 0);
        if at.is_multiple_of(2) || self.workload.slots(1) > 1 {
            self.want(at, 1);
        }
        if self.workload == Workload::Address {
            self.start_guard(at);
        }
    }

    fn want(&mut self, at: usize, lease: usize) {
        let (id, name, ends_in) = (self.new_id(), NAMES[lease].into(), self.ends_in);
        let at_most = self.workload.slots(lease);
        let want = Want { name, at_most, priority: 0, takes_back: false, waits: true, ends_in };
        self.agent(at).wants[lease] = id;
        match self.machines[at].grips[lease] {
            Some(grip) => {
                self.oracle.count(Check::Resumed);
                self.give_leases(at, Input::Resume { id, want, grip });
            }
            None => self.give_leases(at, Input::Want { id, want }),
        }
    }

    /// Gives a lease back, and wants it again.
    pub(super) fn release(&mut self, at: usize, id: WantId) {
        let Some(lease) = self.agent(at).wants.iter().position(|want| *want == id) else { return };
        self.machines[at].grips[lease] = None;
        self.give_leases(at, Input::GiveBack { id });
        self.machines[at].grips[lease] = None;
        self.want(at, lease);
    }

    pub(super) fn give_leases(&mut self, at: usize, input: Input<'_>) {
        let (now, mut out) = (self.clock(at), Vec::new());
        if let Some(leases) = &mut self.agent(at).leases {
            leases.handle(now, input, &mut out);
        }
        self.on_lease_actions(at, out);
    }

    fn on_lease_actions(&mut self, at: usize, actions: Vec<Action>) {
        for action in actions {
            match action {
                Action::Send { to, bytes } => self.send(at, &to, true, bytes),
                Action::Spread(bytes) => self.broadcast(at, true, &bytes),
                Action::Save(bound) => {
                    let due = self.sync_end(at);
                    self.notify(at, due, AgentEvent::SavedBound(bound));
                }
                Action::SaveTime(longest) => {
                    let due = self.sync_end(at);
                    self.notify(at, due, AgentEvent::SavedLongest(longest));
                }
                Action::Event(id, event) => self.on_lease_event(at, id, &event),
            }
        }
    }

    fn on_lease_event(&mut self, at: usize, id: WantId, event: &Event) {
        let Some(lease) = self.agent(at).wants.iter().position(|want| *want == id) else {
            return self.on_guard_event(at, id, event);
        };
        let name = NAMES[lease];
        match *event {
            Event::Held { ref receipt, place, ballot, until, .. } => {
                let grip = Grip { life: receipt.life, number: receipt.number, place, ballot, until };
                let before = self.machines[at].grips[lease].replace(grip);
                if before.is_none() {
                    self.trace(at, || format!("holds the {name} with token {}", grip.number));
                }
                if before.is_none() && lease == 1 {
                    let due = self.within(4000);
                    self.notify(at, due, AgentEvent::Release(id));
                }
                self.check_holder(at, lease, grip, before.map(|before| before.number));
            }
            Event::Stop { .. } | Event::Lost | Event::Refused(_) => {
                self.trace(at, || format!("{name}: {event:?}"));
                self.oracle
                    .check(Check::Undisturbed, !self.is_gentle, || format!("h{at} must stop the {name}"));
                // The work takes all the time that it has to stop.
                if !matches!(event, Event::Stop { .. }) {
                    self.notify(at, self.now, AgentEvent::Release(id));
                }
            }
            Event::GiveWay | Event::Waiting(_) => {}
        }
    }

    /// The leases that a machine relies on. They may have expired.
    pub(super) fn claims(&self, at: usize) -> impl Iterator<Item = Claim<'_>> {
        let machine = &self.machines[at];
        let holder = &machine.config.name[..];
        let claim = move |(name, grip): (&'static str, Option<Grip>)| {
            let Grip { number: token, until, .. } = grip?;
            Some(Claim { name: name.as_bytes(), holder, token, until: machine.drift.world(until) })
        };
        NAMES.into_iter().zip(machine.grips).filter_map(claim).chain(self.address_claim(at))
    }

    pub(super) fn holders(&self, lease: usize) -> impl Iterator<Item = usize> {
        let holds = move |at: &usize| {
            self.machines[*at].grips[lease].is_some_and(|grip| self.clock(*at) < grip.until)
        };
        (0..self.machines.len()).filter(holds)
    }
}

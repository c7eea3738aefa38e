//! The leader's answers to operators. A request is repeated until the committed list satisfies it.

use super::{Decision, Reconfiguration, SILENT, View};
use std::collections::VecDeque;
use villein_core::internal::store::{
    ListVersion, Phase, Progress, Refusal, Request, Role, Seat, ToAgent, VoterList,
};
use villein_core::limits::LEASE_VOTERS;
use villein_core::text::Text;
use villein_core::time::Duration;

/// Time in which a replica that runs has answered a heartbeat.
const ANSWERING: Duration = Duration::from_millis(200);

/// `Ok(None)` if it is too early to tell.
type Wanted = Result<Option<VoterList>, Refusal>;

/// Committed requests that a leader remembers.
const REMEMBERED: usize = 64;

/// The requests that this leader has carried out. Two that contradict each other would otherwise take turns.
#[derive(Debug, Default)]
pub(super) struct Served {
    proposed: Option<(u64, VoterList)>,
    committed: VecDeque<u64>,
}

impl Served {
    pub(super) fn follow(&mut self, view: &View<'_>) {
        if let Some((number, list)) = self.proposed.take_if(|_| view.is_settled)
            && *view.list == (VoterList { version: view.list.version, ..list })
        {
            self.committed.push_front(number);
            self.committed.truncate(REMEMBERED);
        }
    }
}

impl Reconfiguration {
    pub(crate) fn on_request(
        &mut self,
        (from, number): (Text, u64),
        version: ListVersion,
        request: Request,
        view: &mut View<'_>,
    ) -> Option<Decision> {
        let wanted = match request {
            _ if self.served.committed.contains(&number) => Ok(Some(view.list.clone())),
            _ if !view.is_settled || view.hosts.is_empty() => Ok(None),
            Request::Describe => Ok(Some(view.list.clone())),
            Request::Pin(names) => self.pin(names, view),
            Request::Evict(name) => self.evict(name, view),
        };
        let response = match wanted.transpose()? {
            Ok(list) if list != *view.list => {
                self.served.proposed = (version == list.version).then_some((number, list));
                return self.served.proposed.clone().map(|(_, list)| Decision::Propose(list));
            }
            result => result.map(|_| self.progress(view)),
        };
        view.outputs.push(ToAgent::Response(from, number, response));
        None
    }

    fn progress(&self, view: &View<'_>) -> Progress {
        let silent =
            view.list.seats.iter().filter(|seat| seat.role != Role::Survivor && !self.is_up(seat, view.now));
        Progress {
            silent: silent.map(|seat| (seat.id, self.silence(seat, view.now))).collect(),
            step: self.step.clone(),
        }
    }

    fn pin(&mut self, pins: Vec<Text>, view: &mut View<'_>) -> Wanted {
        let (list, hosts, now) = (view.list, view.hosts, view.now);
        if pins.len() > LEASE_VOTERS
            || pins.len().is_multiple_of(2) && !pins.is_empty()
            || !pins.is_sorted_by(|a, b| a < b)
        {
            return Err(Refusal::Count);
        }
        if let (Phase::Adopting | Phase::Recovering(_), Some(own)) = (list.phase, list.seat(view.own)) {
            return Err(Refusal::Busy(own.name.clone()));
        }
        if pins != list.pins {
            let is_alive = |name: &&Text| hosts.get(*name).is_some_and(|host| host.is_alive);
            if self.contacts.survey(pins.iter().filter(is_alive), view) {
                return Ok(None);
            }
            let voter = |name: &Text| list.seats.iter().find(|seat| seat.votes && seat.name == *name);
            let answers = |name: &&Text| is_alive(name) && self.contacts.of_host(name).is_some();
            let down: Vec<Text> = pins
                .iter()
                .filter(|name| !voter(name).map_or(answers(name), |seat| self.silence(seat, now) < SILENT))
                .cloned()
                .collect();
            // A voter that is down may stay, unless that costs the quorum.
            if down.len() > pins.len() / 2 || down.iter().any(|name| voter(name).is_none()) {
                return Err(Refusal::Unreachable(down));
            }
            if let Some(name) =
                pins.iter().find(|name| self.contacts.of_host(name).is_some_and(|report| !report.is_eligible))
            {
                return Err(Refusal::Ineligible(name.clone()));
            }
        }
        Ok(Some(VoterList { size: VoterList::SIZE.max(pins.len() as u8), pins, ..list.clone() }))
    }

    fn evict(&self, name: Text, view: &View<'_>) -> Wanted {
        let mut list = view.list.clone();
        let is_meant =
            |seat: &&mut Seat| seat.name == name && seat.role != Role::Survivor && !seat.is_evicted;
        let mut seats = list.seats.iter_mut().filter(is_meant).collect::<Vec<_>>();
        for seat in &mut seats {
            match self.silence(seat, view.now) {
                silence if silence < ANSWERING && self.is_up(seat, view.now) => {
                    return Err(Refusal::Answers(name));
                }
                silence if silence < SILENT => return Ok(None),
                _ => seat.is_evicted = true,
            }
        }
        Ok(Some(list))
    }
}

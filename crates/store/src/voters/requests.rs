//! The leader's answers to operators. A request is repeated until the committed list satisfies it.

use super::selection::useful_size;
use super::{Decision, Reconfiguration, SILENT, View};
use std::collections::{BTreeMap, VecDeque};
use villein_core::limits::LEASE_VOTERS;
use villein_core::store::{
    Intent, ListVersion, Margin, Phase, Progress, ProgressDetails, Refusal, Request, Role, Seat, ToAgent,
    VoterList,
};
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};

/// Time in which a replica that runs has answered a heartbeat.
const ANSWERING: Duration = Duration::from_millis(200);

/// `Ok(None)` if it is too early to tell.
type Wanted = Result<Option<VoterList>, Refusal>;

/// Committed requests that a leader remembers.
const REMEMBERED: usize = 64;

/// The requests that this leader has carried out. Two that contradict each other would otherwise take turns.
#[derive(Clone, Debug, Default)]
pub(super) struct Served {
    proposed: Option<Proposal>,
    /// Their numbers, the latest first.
    committed: VecDeque<u64>,
    /// When each of the latest evictions was first asked for.
    arrivals: VecDeque<(u64, Instant)>,
}

/// The list that satisfies the request with this number.
#[derive(Clone, Debug)]
struct Proposal {
    number: u64,
    list: VoterList,
}

impl Served {
    fn first_arrival(&mut self, number: u64, now: Instant) -> Instant {
        if let Some((_, at)) = self.arrivals.iter().find(|(known, _)| *known == number) {
            return *at;
        }
        self.arrivals.push_front((number, now));
        self.arrivals.truncate(REMEMBERED);
        now
    }

    pub(super) fn follow(&mut self, view: &View<'_>) {
        // The engine may have dropped the proposal.
        if view.is_settled
            && let Some(Proposal { number, list }) = self.proposed.take()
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
        from: Text,
        number: u64,
        version: ListVersion,
        request: Request,
        view: &mut View<'_>,
    ) -> Option<Decision> {
        let mut details = ProgressDetails { log_version: view.log_version, ..ProgressDetails::default() };
        let unchanged = Ok(Some(view.list.clone()));
        let wanted = match request {
            _ if self.served.committed.contains(&number) => unchanged,
            _ if !view.is_settled || view.hosts.is_empty() => Ok(None),
            Request::Describe => unchanged,
            Request::Margin => {
                details.margin = Some(self.margin(&from, view).unwrap_or(Margin::Pending));
                unchanged
            }
            Request::Reserve(intent) => {
                self.reservations.add(&from, intent, view.now).then_some(())?;
                details.earlier = self.reservations.before(&from);
                details.margin = Some(if intent == Intent::DrainServices {
                    Margin::Holds
                } else {
                    self.margin(&from, view)?
                });
                unchanged
            }
            Request::Release => {
                self.reservations.release(&from);
                unchanged
            }
            Request::Pin(names) => self.pin(names, view),
            Request::Evict(name) => {
                let asked_at = self.served.first_arrival(number, view.now);
                self.evict(name, asked_at, view)
            }
        };
        let result = match wanted.transpose()? {
            Ok(list) if list != *view.list => {
                // A request that was made under another list may be a late copy, which must not undo a later one.
                if version != view.list.version {
                    self.served.proposed = None;
                    return None;
                }
                self.served.proposed = Some(Proposal { number, list: list.clone() });
                return Some(Decision::Propose(list));
            }
            result => result.map(|_| self.progress(details, view)),
        };
        view.outputs.push(ToAgent::Response { to: from, number, result });
        None
    }

    fn progress(&self, details: ProgressDetails, view: &View<'_>) -> Progress {
        // A host can be rebuilt before its old replica has been silent for long enough to count as down.
        let is_down = |seat: &Seat| !self.is_up(seat, view.now) || self.contacts.may_be_rebuilt(seat);
        let silent = view.list.seats.iter().filter(|seat| seat.role != Role::Survivor && is_down(seat));
        Progress {
            silent: silent.map(|seat| (seat.id, self.silence(seat, view.now))).collect(),
            step: self.step.clone(),
            details,
        }
    }

    fn pin(&mut self, pins: Vec<Text>, view: &mut View<'_>) -> Wanted {
        let list = view.list;
        let is_odd_or_automatic = pins.is_empty() || !pins.len().is_multiple_of(2);
        let are_distinct = pins.is_sorted_by(|a, b| a < b);
        if pins.len() > LEASE_VOTERS || !is_odd_or_automatic || !are_distinct {
            return Err(Refusal::Count);
        }
        let is_founding = matches!(list.phase, Phase::Adopting | Phase::Recovering(_));
        if is_founding && let Some(own) = list.seat(view.own) {
            return Err(Refusal::Busy(own.name.clone()));
        }
        if pins != list.pins {
            let alive: Vec<&Text> = pins.iter().filter(|name| view.is_alive(name)).collect();
            if self.contacts.poll_pending(alive.into_iter(), view) {
                return Ok(None);
            }
            self.check_pins(&pins, view)?;
        }
        Ok(Some(VoterList { size: VoterList::SIZE.max(pins.len() as u8), pins, ..list.clone() }))
    }

    /// Refuses voters that could not take over.
    fn check_pins(&self, pins: &[Text], view: &View<'_>) -> Result<(), Refusal> {
        let voter = |name: &Text| view.list.seats.iter().find(|seat| seat.votes && seat.name == *name);
        let answers = |name: &Text| match voter(name) {
            Some(seat) => self.silence(seat, view.now) < SILENT,
            None => view.is_alive(name) && self.contacts.of_host(name).is_some(),
        };
        let down: Vec<Text> = pins.iter().filter(|name| !answers(name)).cloned().collect();
        // A voter that is down may stay, unless that costs the quorum.
        let costs_quorum = down.len() > pins.len() / 2;
        let adds_host_that_is_down = down.iter().any(|name| voter(name).is_none());
        if costs_quorum || adds_host_that_is_down {
            return Err(Refusal::Unreachable(down));
        }
        let is_ineligible = |name: &&Text| {
            let report = self.contacts.of_host(name);
            report.is_some_and(|report| !view.may_vote(report))
                || voter(name).is_none() && self.is_in_maintenance(name, report, view)
        };
        pins.iter().find(is_ineligible).map_or(Ok(()), |name| Err(Refusal::Ineligible(name.clone())))
    }

    fn evict(&mut self, name: Text, asked_at: Instant, view: &mut View<'_>) -> Wanted {
        let mut list = view.list.clone();
        // A host that has just stopped has answered a moment ago, so only later answers count.
        let has_waited = view.now.since(asked_at) >= ANSWERING * 2;

        let is_meant =
            |seat: &&mut Seat| seat.name == name && seat.role != Role::Survivor && !seat.is_evicted;
        let mut seats = list.seats.iter_mut().filter(is_meant).collect::<Vec<_>>();
        for seat in &mut seats {
            match self.silence(seat, view.now) {
                silence if has_waited && silence < ANSWERING && self.is_up(seat, view.now) => {
                    return Err(Refusal::Answers(name));
                }
                silence if silence < SILENT => return Ok(None),
                _ => seat.is_evicted = true,
            }
        }
        Ok(self.size_without(&name, &list, view).map(|size| VoterList { size, ..list }))
    }

    /// The number of voters to keep, once this list has evicted a host; `None` if it is too early to tell.
    fn size_without(&mut self, host: &Text, list: &VoterList, view: &mut View<'_>) -> Option<u8> {
        let votes = list.seats.iter().any(|seat| seat.name == *host && seat.votes);
        if !votes || !list.pins.is_empty() {
            return Some(list.size);
        }
        let (matched, copied_at) = (view.matched.clone(), BTreeMap::new());
        let mut after = View { list, matched, copied_at, outputs: Vec::new(), ..*view };
        let target = self.target(&mut after);
        view.outputs.append(&mut after.outputs);
        let is_irreplaceable = target.voters.iter().any(|one| one.name == host && one.is_unfit);
        let fit = target.voters.iter().filter(|one| !one.is_unfit).count();
        (!target.lacks_reports).then(|| if is_irreplaceable { useful_size(fit) as u8 } else { list.size })
    }
}

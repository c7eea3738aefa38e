//! The terms of this host: when one begins, and why it has ended.
//!
//! Invariant: only its own host reports a term. Each renewal of the lease corrects a table that names another leader.

use super::Replica;
use crate::cx::Cx;
use crate::features::duties::{Client, Duties};
use villein_core::election::LeaseNumber;
use villein_core::lease::{Event, WantId};
use villein_model::leaders::{End, Reason, Term, TermId};
use villein_model::out_of_service::OutOfService;
use villein_model::presence::Presence;

/// What the agent knows about the guard of a duty that asks for its lease.
#[derive(Debug)]
pub(in crate::features::duties) struct Candidacy {
    /// Identifies the configuration that the guard runs.
    fingerprint: u64,
    /// Why the voters have made it stop.
    stopped: Option<Reason>,
    /// Why the host was last out of service. It may be back by the time that the guard has stopped.
    out_of_service: Option<Reason>,
    /// The token with which it has come from an earlier agent. It may give that up before the voters have answered.
    inherited: Option<u64>,
}

impl Candidacy {
    /// `None` for a client of `villein lock`, which has no fingerprint.
    pub(in crate::features::duties) fn new(fingerprint: u64, inherited: Option<u64>) -> Option<Candidacy> {
        (fingerprint != 0).then_some(Candidacy {
            fingerprint,
            stopped: None,
            out_of_service: None,
            inherited,
        })
    }
}

impl Duties {
    /// Follows an event of a lease, before its client hears of it.
    pub(in crate::features::duties) fn track_term(&mut self, id: WantId, event: &Event, cx: &Cx<'_>) {
        let Some(Client { candidacy: Some(candidacy), name, request, .. }) = self.clients.get_mut(&id) else {
            return;
        };
        match event {
            Event::Held { receipt, place, .. } => {
                // Such a guard keeps working while a renewal is overdue.
                if self.guards.stops_at_once(request.conn) {
                    candidacy.stopped.take_if(|reason| *reason == Reason::NoQuorum);
                }
                let term = Term {
                    id: TermId { duty: name.clone(), slot: *place, rank: receipt.number },
                    node: cx.node.name().into(),
                    token: receipt.number.into(),
                    began: cx.clock.unix_seconds,
                    is_claimed: self.guards.is_claimed(request.conn),
                    end: None,
                };
                self.leaders.lead(term, cx);
            }
            Event::Stop { .. } => _ = candidacy.stopped.get_or_insert(Reason::NoQuorum),
            Event::GiveWay => _ = candidacy.stopped.get_or_insert(Reason::Preempted),
            Event::Lost | Event::Refused(_) => {
                candidacy.stopped.get_or_insert(Reason::Expired);
                self.end_term(id, cx);
            }
            Event::Waiting(_) => {}
        }
    }

    /// Records that this host leads a duty without a quorum.
    pub(in crate::features::duties) fn track_elected_term(&mut self, id: WantId, token: u64, cx: &Cx<'_>) {
        let Some(Client { name, request, held, .. }) = self.clients.get(&id) else { return };
        // Two leaders that only a third host hears would otherwise replace each other's terms for ever.
        let is_rival = |last: &Term| {
            last.end.is_none()
                && *last.node != *cx.node.name()
                && Presence::of(&last.node, cx.node).is_alive()
        };
        if held.is_some() && self.leaders.table.slot(name, 0).last().is_some_and(is_rival) {
            return;
        }
        // Ranks count microseconds, as tokens do. The random part keeps the terms of two partitions apart.
        let began = cx.clock.unix_seconds;
        let rank = u64::try_from(began).unwrap_or(0).saturating_mul(1_000_000);
        let after = self.leaders.table.slot(name, 0).last().map_or(0, |last| last.id.rank);
        let id = TermId { duty: name.clone(), slot: 0, rank: rank.max(after).saturating_add(token % 1000) };
        let token = LeaseNumber::Elected(token);

        // An operator's move explains only the first record of a lease. It must not dismiss a later overlap.
        let is_first = self.leaders.table.slot(name, 0).iter().all(|term| term.token != token);
        let is_claimed = is_first && self.guards.is_claimed(request.conn);
        self.leaders.lead(Term { id, node: cx.node.name().into(), token, began, is_claimed, end: None }, cx);
    }

    /// Ends a term before its work has stopped, because another host has the traffic already.
    pub(in crate::features::duties) fn concede_term(&mut self, id: WantId, why: &str, cx: &Cx<'_>) {
        if let Some(candidacy) = self.clients.get_mut(&id).and_then(|client| client.candidacy.as_mut()) {
            candidacy.stopped = Some(Reason::of_guard(why));
        }
        self.end_term(id, cx);
    }

    /// Ends the term of a client that has released or lost its lease.
    pub(in crate::features::duties) fn end_term(&mut self, id: WantId, cx: &Cx<'_>) {
        let Some(client @ Client { candidacy: Some(candidacy), .. }) = self.clients.get(&id) else { return };
        let reason = self.end_reason(client, candidacy, cx);
        let is_inherited =
            |term: &Term| term.id.duty == client.name && candidacy.inherited == Some(term.token.into());
        let term = self.leaders.table.terms().iter().rfind(|term| holds(client, term) || is_inherited(term));
        if let Some(term) = term.filter(|term| term.end.is_none()).cloned() {
            self.leaders.end(term, reason, cx);
        }
    }

    fn end_reason(&self, client: &Client, candidacy: &Candidacy, cx: &Cx<'_>) -> Reason {
        let fingerprint = self.guards.fingerprint(client.request.conn, candidacy.fingerprint);
        let mut rules = cx.settings.dynamic.duties.iter();
        let is_configured = rules.any(|rule| rule.name == client.name && rule.matches(fingerprint));
        match (self.guards.release_reason(client.request.conn), &candidacy.stopped, &candidacy.out_of_service)
        {
            // The guard notices this too, but only as a late renewal.
            (_, Some(Reason::NoQuorum), _) => Reason::NoQuorum,
            (Some(phrase), ..) => Reason::of_guard(phrase),
            (_, Some(reason), _) | (.., Some(reason)) => reason.clone(),
            _ if self.shutdown.is_some() => Reason::AgentStopped,
            _ if !is_configured => Reason::Reconfigured,
            // Guards of earlier releases report only their state.
            _ => match self.guards.blocker(&client.name) {
                Some((why, _)) => Reason::of_guard(&String::from_utf8_lossy(why)),
                None => Reason::of_guard("its guard released it"),
            },
        }
    }

    pub(in crate::features::duties) fn tick_terms(&mut self, cx: &mut Cx<'_>) {
        if !self.is_in_service && self.shutdown.is_none() {
            for candidacy in self.clients.values_mut().filter_map(|client| client.candidacy.as_mut()) {
                candidacy.out_of_service = why_out_of_service(cx);
            }
        }
        // The guard has died, or has not survived a restart of the host.
        if self.leaders.expire_at.take_if(|at| *at <= cx.clock.now).is_some() {
            let is_held = |term: &Term| self.clients.values().any(|client| holds(client, term));
            self.leaders.end_interrupted_terms(is_held, cx);

            let own = self.leaders.table.open().filter(|term| *term.node == *cx.node.name());
            let orphans: Vec<Term> = own.filter(|term| !is_held(term)).cloned().collect();
            for term in orphans {
                self.leaders.end(term, Reason::Expired, cx);
            }
        }
        self.leaders.on_tick(cx);
    }
}

impl Replica {
    /// Gives the next guard the time to resume a lease whose guard has disconnected.
    pub(in crate::features::duties) fn await_resume(&mut self, cx: &Cx<'_>) {
        self.expire_at = Some(cx.clock.now + cx.voters.lease_time);
    }

    /// Makes this the newest term of its slot, unless its lease already has that.
    fn lead(&mut self, mut term: Term, cx: &Cx<'_>) {
        self.schedule_heartbeat(cx);

        let previous = self.table.slot(&term.id.duty, term.id.slot).last();
        if previous
            .is_some_and(|last| last.token == term.token && last.node == term.node && last.end.is_none())
        {
            return;
        }
        let previous = previous.map(|last| last.id.clone());
        term.id.rank = previous.as_ref().map_or(0, |id| id.rank.saturating_add(1)).max(term.id.rank);
        let id = term.id.clone();
        if self.merge(vec![term], cx) {
            // The previous term has the reason for the move.
            previous.into_iter().chain([id]).for_each(|id| self.announcer.add(id));
        }
    }

    fn end(&mut self, term: Term, reason: Reason, cx: &Cx<'_>) {
        self.announcer.add(term.id.clone());
        self.merge(vec![Term { end: Some(End { reason, at: cx.clock.unix_seconds }), ..term }], cx);
    }
}

fn holds(client: &Client, term: &Term) -> bool {
    client.name == term.id.duty && client.held.as_ref().is_some_and(|held| term.token == held.number.into())
}

fn why_out_of_service(cx: &Cx<'_>) -> Option<Reason> {
    let tags = cx.node.local_member().tags;
    Some(match OutOfService::of(&tags)? {
        out if out.is_shutting_down() => Reason::ShutDown,
        out if out.is_drained() => Reason::Drained,
        _ => Reason::Unhealthy,
    })
}

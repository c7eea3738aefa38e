//! What the leader has heard from the agents of hosts. It polls those with a seat, and others only while it could use them.

use super::View;
use std::collections::BTreeMap;
use villein_core::internal::store::{HostReport, Poll, Seat, ToAgent};
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};

/// Pause between two polls of a host that something waits for.
pub(super) const URGENT: Duration = Duration::from_millis(250);

/// Polls without an answer after which a host is not waited for.
const TRIES: u32 = 6;

/// Hosts that are polled in one step.
const BATCH: usize = 256;

/// Time for which the answer of a host without a seat counts, and what each host of the cluster adds to it.
const FRESH: Duration = Duration::from_secs(10);
const FRESH_PER_HOST: Duration = Duration::from_millis(50);

/// Time that a host has to become ready, beside its abstention; and for which it is passed over if it does not.
const PATIENCE: Duration = Duration::from_secs(20);

#[derive(Debug, Default)]
pub(super) struct Contacts(BTreeMap<Text, Contact>);

#[derive(Debug, Default)]
struct Contact {
    report: Option<HostReport>,
    asked: Option<Instant>,
    unanswered: u32,
    awaited_since: Option<Instant>,
    shunned_until: Instant,
}

impl Contacts {
    /// Returns whether the host has changed its mind about voting or leading.
    pub(super) fn on_report(&mut self, host: &Text, report: HostReport) -> bool {
        let Some(contact) = self.0.get_mut(host) else { return false };
        let attitude = |report: &HostReport| (report.is_eligible, report.yields);
        let has_changed = contact.report.as_ref().is_some_and(|old| attitude(old) != attitude(&report));
        (contact.report, contact.unanswered) = (Some(report), 0);
        has_changed
    }

    /// The last answer of a host that still answers.
    pub(super) fn of_host(&self, host: &Text) -> Option<&HostReport> {
        self.0.get(host).filter(|contact| contact.unanswered < TRIES)?.report.as_ref()
    }

    /// The last answer of the agent that has this seat, however old.
    pub(super) fn of_seat(&self, seat: &Seat) -> Option<&HostReport> {
        self.0.get(&seat.name)?.report.as_ref().filter(|report| report.id == Some(seat.id))
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &Text> {
        self.0.keys()
    }

    /// Whether the first answer of a host may still come.
    pub(super) fn is_pending(&self, host: &Text) -> bool {
        self.0.get(host).is_none_or(|contact| contact.report.is_none() && contact.unanswered < TRIES)
    }

    pub(super) fn is_shunned(&self, host: &Text, now: Instant) -> bool {
        self.0.get(host).is_some_and(|contact| now < contact.shunned_until)
    }

    /// Polls a host, unless it was polled within this pause.
    pub(super) fn poll(&mut self, host: &Text, poll: Poll, pause: Duration, view: &mut View<'_>) {
        let contact = self.0.entry(host.clone()).or_default();
        if contact.asked.is_none_or(|asked| view.now.since(asked) >= pause) && view.outputs.len() < BATCH {
            (contact.asked, contact.unanswered) = (Some(view.now), contact.unanswered.saturating_add(1));
            view.outputs.push(ToAgent::Poll(host.clone(), poll));
        }
    }

    /// Polls those of these hosts that have not answered. Returns whether there are any.
    pub(super) fn survey<'a>(&mut self, hosts: impl Iterator<Item = &'a Text>, view: &mut View<'_>) -> bool {
        let pending: Vec<&Text> = hosts.filter(|host| self.is_pending(host)).collect();
        for host in &pending {
            self.poll(host, Poll::default(), URGENT, view);
        }
        !pending.is_empty()
    }

    /// Records which hosts a change waits for. One that takes too long makes way for another, since its disk may be full.
    pub(super) fn await_only(&mut self, hosts: &[Text], view: &View<'_>) {
        for (host, contact) in &mut self.0 {
            let abstention =
                contact.report.as_ref().map_or(Duration::ZERO, |report| report.lease_status.longest);
            contact.awaited_since = contact.awaited_since.or(Some(view.now)).filter(|_| hosts.contains(host));
            if contact.awaited_since.take_if(|since| view.now.since(*since) > PATIENCE + abstention).is_some()
            {
                contact.shunned_until = view.now + PATIENCE * 3;
            }
        }
    }

    /// Forgets old answers.
    pub(super) fn expire(&mut self, view: &View<'_>) {
        let fresh = FRESH + FRESH_PER_HOST * view.hosts.len() as u32;
        self.0.retain(|_, contact| {
            view.now < contact.shunned_until
                || contact.asked.is_some_and(|asked| view.now.since(asked) < fresh)
        });
    }
}

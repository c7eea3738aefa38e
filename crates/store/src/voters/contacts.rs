//! What the leader has heard from the agents of hosts. It polls those with a seat, and others only while it could use them.

use std::collections::BTreeMap;

use super::View;
use villein_core::store::{HostReport, Poll, Seat, Status, ToAgent};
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

/// Time for which a replica is certain to outlast its invitation.
const INVITED: Duration = Duration::from_secs(5);

/// Time that a host has to become ready, beside its abstention and its copy; and for which it is passed over if it does not.
const PATIENCE: Duration = Duration::from_secs(20);

#[derive(Clone, Debug, Default)]
pub(super) struct Contacts(BTreeMap<Text, Contact>);

#[derive(Clone, Debug, Default)]
struct Contact {
    report: Option<HostReport>,
    /// The last poll, and the polls since the last answer.
    asked: Option<Instant>,
    unanswered: u32,
    /// The last poll that has invited it to run a replica.
    invited_at: Option<Instant>,
    /// Since when a change of voters has been waiting for this host.
    awaited_since: Option<Instant>,
    passed_over_until: Instant,
    /// Its host has come back since the contact began.
    has_returned: bool,
}

impl Contact {
    /// A replica that was reported before the invitation may be gone by now, and its ID with it.
    fn on_invitation(&mut self, now: Instant) {
        let is_first = self.invited_at.replace(now).is_none_or(|at| now.since(at) >= INVITED);
        if let Some(report) = self.report.as_mut().filter(|_| is_first) {
            report.replica = None;
        }
    }
}

impl Contacts {
    /// Returns whether the host has changed its mind about voting or leading.
    pub(super) fn on_report(&mut self, host: &Text, report: HostReport) -> bool {
        let Some(contact) = self.0.get_mut(host) else { return false };
        let differs = |old: &HostReport| old.is_eligible != report.is_eligible || old.yields != report.yields;
        let has_changed = contact.report.as_ref().is_some_and(differs);
        contact.report = Some(report);
        contact.unanswered = 0;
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

    /// Whether the host of a seat has come back, and has not said yet that it still has that replica.
    pub(super) fn may_be_rebuilt(&self, seat: &Seat) -> bool {
        self.0.get(&seat.name).is_some_and(|contact| contact.has_returned) && self.of_seat(seat).is_none()
    }

    /// The replica that a host runs because it was invited to.
    pub(super) fn invited_replica(&self, host: &Text, now: Instant) -> Option<Status> {
        self.0.get(host)?.invited_at.filter(|at| now.since(*at) < INVITED)?;
        self.of_host(host)?.replica
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &Text> {
        self.0.keys()
    }

    /// Whether the first answer of a host may still come.
    pub(super) fn is_pending(&self, host: &Text) -> bool {
        self.0.get(host).is_none_or(|contact| contact.report.is_none() && contact.unanswered < TRIES)
    }

    pub(super) fn is_passed_over(&self, host: &Text, now: Instant) -> bool {
        self.0.get(host).is_some_and(|contact| now < contact.passed_over_until)
    }

    /// Polls a host, unless it was polled within this pause.
    pub(super) fn poll(&mut self, host: &Text, poll: Poll, pause: Duration, view: &mut View<'_>) {
        let contact = self.0.entry(host.clone()).or_default();
        let is_due = contact.asked.is_none_or(|asked| view.now.since(asked) >= pause);
        if is_due && view.outputs.len() < BATCH {
            if poll.invites {
                contact.on_invitation(view.now);
            }
            contact.asked = Some(view.now);
            contact.unanswered = contact.unanswered.saturating_add(1);
            view.outputs.push(ToAgent::Poll { to: host.clone(), poll });
        }
    }

    /// Polls those of these hosts that have not answered. Returns whether there are any.
    pub(super) fn poll_pending<'a>(
        &mut self,
        hosts: impl Iterator<Item = &'a Text>,
        view: &mut View<'_>,
    ) -> bool {
        let pending: Vec<&Text> = hosts.filter(|host| self.is_pending(host)).collect();
        for host in &pending {
            self.poll(host, Poll::default(), URGENT, view);
        }
        !pending.is_empty()
    }

    /// Records which hosts a change waits for. One that takes too long makes way for another, since its disk may be full.
    pub(super) fn await_only(&mut self, hosts: &[Text], view: &View<'_>) {
        for (host, contact) in &mut self.0 {
            if !hosts.contains(host) {
                contact.awaited_since = None;
                continue;
            }
            let abstention =
                contact.report.as_ref().map_or(Duration::ZERO, |report| report.lease_status.longest);
            let seats = view.list.seats.iter().filter(|seat| seat.name == *host);
            let copied_at = seats.filter_map(|seat| view.copied_at.get(&seat.id)).max();
            let since = contact.awaited_since.get_or_insert(view.now);
            // A copy that makes progress is not abandoned, however slow it is.
            *since = copied_at.map_or(*since, |copied_at| (*since).max(*copied_at));
            if view.now.since(*since) > PATIENCE + abstention {
                contact.awaited_since = None;
                contact.passed_over_until = view.now + PATIENCE * 3;
            }
        }
    }

    /// Forgets what a host has said before it came back.
    pub(super) fn on_return(&mut self, host: &Text) {
        if let Some(contact) = self.0.get_mut(host) {
            *contact = Contact {
                passed_over_until: contact.passed_over_until,
                has_returned: true,
                ..Contact::default()
            };
        }
    }

    /// Forgets old answers.
    pub(super) fn expire(&mut self, view: &View<'_>) {
        let fresh = FRESH + FRESH_PER_HOST * view.hosts.len() as u32;
        self.0.retain(|host, contact| {
            view.now < contact.passed_over_until
                || contact.has_returned && view.list.seats.iter().any(|seat| seat.name == *host)
                || contact.asked.is_some_and(|asked| view.now.since(asked) < fresh)
        });
    }
}

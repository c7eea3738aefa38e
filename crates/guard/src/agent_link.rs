//! What a guard knows of its agent: whether there is one, and what that agent knows of the guard.
//!
//! It decides who must notify the voters of a release, but not when. Invariant: a new agent is assumed to know nothing.

use super::Action;
use villein_config::guard::Nanos;
use villein_rpc::request::Ability;

#[derive(Clone, Debug, Default)]
pub(super) struct AgentLink {
    /// Time at which the connection was lost, while there is none.
    lost_at: Option<Nanos>,
    request: Request,
    /// The report that the current agent has got last.
    reported: Report,
}

impl AgentLink {
    pub(super) fn is_connected(&self) -> bool {
        self.lost_at.is_none()
    }

    pub(super) fn lost_at(&self) -> Option<Nanos> {
        self.lost_at
    }

    /// An open request stays open, because the voters still know it and the next agent can resume it.
    pub(super) fn on_lost(&mut self, now: Nanos) {
        self.lost_at = Some(now);
    }

    /// `resumes` says whether the new agent is asked to continue the open request.
    pub(super) fn on_connected(&mut self, resumes: bool) {
        self.lost_at = None;
        self.request = if resumes { Request::Sent } else { Request::None };
        self.reported = Report::default();
    }

    /// Whether the lease is wanted, as far as this agent or the voters know.
    pub(super) fn has_open_request(&self) -> bool {
        matches!(self.request, Request::Sent | Request::Granted)
    }

    pub(super) fn open_request(&mut self) {
        if !self.has_open_request() {
            self.request = Request::Sent;
        }
    }

    pub(super) fn on_granted(&mut self) {
        self.request = Request::Granted;
    }

    /// Closes the request. If the agent has granted it, the lease is that agent's concern from now on.
    pub(super) fn withdraw_request(&mut self) {
        self.request = match self.request {
            Request::None | Request::Sent => Request::None,
            Request::Granted | Request::Withdrawn => Request::Withdrawn,
        };
    }

    /// Closes the request because the agent has refused it, or because it has no lease.
    pub(super) fn forget_request(&mut self) {
        self.request = Request::None;
    }

    /// Whether the guard itself must notify the voters of a release, because no agent does.
    pub(super) fn needs_direct_release(&self) -> bool {
        self.request != Request::Withdrawn
    }

    /// Sends a report, unless the agent has it already.
    pub(super) fn report(&mut self, report: Report, out: &mut Vec<Action>) {
        if report != self.reported {
            out.push(Action::State(report.ability, report.reason.clone()));
            self.reported = report;
        }
    }
}

/// What this host can do, and why not. An agent assumes the default until it gets a report.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Report {
    pub(super) ability: Ability,
    pub(super) reason: String,
}

/// The state of the guard's request for the lease.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Request {
    /// The agent knows of no request, so it cannot release a lease either.
    #[default]
    None,
    /// The request is open, but this agent has not reported a lease for it.
    Sent,
    /// The request is open, and this agent has reported the lease.
    Granted,
    /// The request was closed after this agent had reported the lease.
    Withdrawn,
}

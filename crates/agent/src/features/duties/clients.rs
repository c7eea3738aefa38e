//! The clients that want leases: their requests, releases and lost connections.

use super::leaders::Candidacy;
use super::{Client, Duties, LockRequest, notify, voters};
use crate::cx::Cx;
use crate::cx::request::{RequestId, Response};
use villein_core::election::{self, LeaseNumber};
use villein_core::lease::{self, Grip, Want, WantId};
use villein_core::note::Level;
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};
use villein_model::io::Conn;
use villein_model::text::escape;
use villein_rpc::request::{Lock, Resume};
use villein_rpc::response::{Held, LeaseRecord};

const TOO_MANY_LOCKS: &str = "this host has too many locks, and keeps the last leases for its duties";
const VOTERS_EXPECTED: &str = "this host has not heard from the voters of its cluster yet";

impl Duties {
    /// Whether another lease of this name leaves one for each duty. Without duties, the limit is that of the leases.
    fn has_room_for(&self, name: &Text, cx: &Cx<'_>) -> bool {
        let duties = &cx.settings.dynamic.duties;
        let is_duty = |name: &Text| duties.iter().any(|duty| duty.name == *name);
        let locks = self.clients.values().filter(|client| !is_duty(&client.name));
        duties.is_empty()
            || is_duty(name)
            || locks.count() + duties.len() < villein_core::limits::LEASES_WANTED
    }

    /// Serves a request for a lease, or keeps it until this host can.
    pub(super) fn lock(&mut self, request: LockRequest, cx: &mut Cx<'_>) {
        let is_elected = self.is_for_election(&request);
        let is_ready =
            if is_elected { self.ahead.is_some() } else { self.leases.is_some() || cx.voters.are_absent() };
        if !is_ready {
            return self.early.push(request);
        }

        // A host that has joined with a token learns its members first, and the voters a moment later.
        let expects_voters = self.leases.is_none() && cx.settings.expected_store().is_some();
        if expects_voters && !is_elected && request.lock.wait {
            cx.respond(request.id, Response::Lease(LeaseRecord::Waiting(VOTERS_EXPECTED.into())));
            return self.early.push(request);
        }

        self.ask(request, is_elected, cx);
    }

    /// Begins to ask for a lease for this client.
    fn ask(&mut self, request: LockRequest, is_elected: bool, cx: &mut Cx<'_>) {
        let LockRequest { id: ticket, lock, may_hold_duty } = request;
        let id = self.next_want;
        self.next_want += 1;
        // A guard changes the terms of its lease by resuming it.
        let is_resumed = |held: &Held| lock.resume.as_ref().is_some_and(|lease| lease.number == held.number);
        let earlier = self.wants_of(|client| {
            client.request.conn == ticket.conn
                && client.name == lock.name
                && client.held.as_ref().is_some_and(is_resumed)
        });
        if earlier.is_empty() && !self.has_room_for(&lock.name, cx) {
            return cx.respond(ticket, Response::Lease(LeaseRecord::Refused(TOO_MANY_LOCKS.into())));
        }
        let (held, candidacy) = match earlier.first().and_then(|earlier| self.clients.remove(earlier)) {
            Some(client) => (client.held, client.candidacy),
            None => (None, Candidacy::new(lock.duty, lock.resume.as_ref().map(|lease| lease.number))),
        };
        let name = lock.name.clone();
        self.clients
            .insert(id, Client { request: ticket, name, held, blocker: None, candidacy, may_hold_duty });
        if lock.duty != 0 {
            self.supervisor.on_guard_request(
                ticket,
                (&lock.name, self.guards.fingerprint(ticket.conn, lock.duty)),
                cx,
            );
        }
        let Lock { name, at_most, priority, take_back: takes_back, wait: waits, ends_in, resume, .. } = lock;
        for voter in resume.iter().flat_map(|lease| &lease.voters) {
            if let Ok(to) = voter.to.to_string().parse() {
                self.routes.learn(&voter.node, to);
            }
        }
        let ends_in = Duration::from_nanos(ends_in);
        let want = Want { name, at_most, priority, takes_back, waits, ends_in };
        if is_elected {
            self.enter_election(id, &want, resume.as_ref(), cx);
        } else if self.leases.is_some() {
            let input = match resume {
                None => lease::Input::Want { id, want },
                Some(lease) if !voters::can_resume(&lease, cx) => {
                    let client = &self.clients[&id];
                    notify(
                        &mut self.states,
                        client,
                        LeaseRecord::Refused("the voters have changed".into()),
                        cx,
                    );
                    self.remove(id);
                    return;
                }
                Some(Resume { number, life, place, ballot, until, .. }) => {
                    let until = Instant::from_nanos(until);
                    lease::Input::Resume { id, want, grip: Grip { life, number, place, ballot, until } }
                }
            };
            self.drive(input, cx);
        } else {
            self.on_event(id, lease::Event::Refused(lease::Why::NoVoters), cx);
        }
    }

    /// Gives a lease back: its client does nothing under it any more.
    pub(super) fn release(&mut self, ticket: RequestId, cx: &mut Cx<'_>) {
        self.early.retain(|early| early.id != ticket);
        for id in self.wants_of(|client| client.request == ticket) {
            self.end_term(id, cx);
            if let Some((name, lease)) = self.remove(id) {
                cx.log(Level::Info, "agent", &format!("released {name} ({lease})"));
            }
            self.leave_election(id, election::Input::Release, cx);
            self.drive(lease::Input::GiveBack { id }, cx);
        }
    }

    /// Lets the leases of a client run out that is gone without a word.
    pub(super) fn forget(&mut self, conn: Conn, cx: &mut Cx<'_>) {
        self.early.retain(|early| early.id.conn != conn);
        self.supervisor.on_gone(conn, cx);
        self.guards.forget(conn);
        self.handovers.forget(conn);
        for id in self.wants_of(|client| client.request.conn == conn) {
            if let Some((name, lease)) = self.remove(id) {
                let text = format!("the client that held {name} disconnected: {lease} will expire");
                cx.log(Level::Warn, "agent", &text);
                self.leaders.await_resume(cx);
            }
            self.leave_election(id, election::Input::Abandon, cx);
            self.drive(lease::Input::Abandon { id }, cx);
        }
    }

    /// Ends the locks that were requested before this agent knew a duty of their name, unless their clients may hold one. The lease
    /// expires, because such a client cannot be relied on to release it.
    pub(super) fn revoke_locks_on_duties(&mut self, cx: &mut Cx<'_>) {
        for id in self.wants_of(|client| !client.may_hold_duty && cx.is_duty(&client.name)) {
            let client = &self.clients[&id];
            let why = format!("{} is now the name of a duty", escape::line(&client.name));
            cx.log_sparingly("revoked locks", (Level::Warn, "agent"), &format!("revoking a lock: {why}"));
            let record = LeaseRecord::Quit(format!("{why}: choose another name, or use sudo").into());
            notify(&mut self.states, client, record, cx);
            self.remove(id);
            self.drive(lease::Input::Abandon { id }, cx);
        }
    }

    /// Forgets a client. Returns the name of the lease for people, and the lease if the client has held it.
    pub(super) fn remove(&mut self, id: WantId) -> Option<(String, LeaseNumber)> {
        let Client { name, held, .. } = self.clients.remove(&id)?;
        if !self.clients.values().any(|client| client.name == name) {
            self.states.remove(&name);
        }
        Some((escape::line(&name).into_owned(), held?.number.into()))
    }

    fn wants_of(&self, is_meant: impl Fn(&Client) -> bool) -> Vec<WantId> {
        self.clients.iter().filter(|(_, client)| is_meant(client)).map(|(id, _)| *id).collect()
    }
}

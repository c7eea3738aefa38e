//! The inputs of the duties feature, and where each goes.

use super::{Duties, Standbys};
use crate::cx::Cx;
use crate::cx::fanout::Answers;
use crate::cx::ids::FanOutOwner;
use crate::cx::request::{RequestId, Response};
use std::net::SocketAddr;
use villein_core::command::Reply;
use villein_core::io::StreamId;
use villein_core::lease::WantId;
use villein_core::member::{CallNews, Member, MemberEventKind};
use villein_core::text::Text;
use villein_core::time::Duration;
use villein_model::io::{ChildId, ChildStatus, Conn, FileContents, FileId, Printed};
use villein_model::shutdown::Departure;
use villein_rpc::duties::{GuardReport, MoveDuty};
use villein_rpc::request::{Lock, LockState};

/// Inputs of [`Duties`].
pub(crate) enum Input<'a> {
    Start,
    Reload,
    Stop,
    Tick,
    /// The process has started. Voting does not wait for the start join.
    ProcessStarted,
    /// The time by which `CLOCK_BOOTTIME` is ahead of the agent's clock.
    Boottime(Duration),
    VotersChanged,
    /// This agent has sent its list of managed voters.
    Announced(&'a Text),
    /// Whether this host is in service, and so may run duties.
    InService(bool),
    /// A client asks for a lease.
    Lock(LockRequest),
    /// The client releases it.
    Release(RequestId),
    /// A guard reports whether it can run its duty.
    GuardState(RequestId, LockState),
    /// It reports the rest of its status.
    GuardStatus(RequestId, GuardReport),
    /// An operator confirms that nothing runs under this lease any more.
    ConfirmEnded(RequestId, &'a Text),
    /// A client asks for all leases of the cluster.
    List(RequestId),
    /// An operator moves a duty.
    Move(RequestId, MoveDuty),
    /// An operator declares that the recent failovers of this duty were no fault.
    DismissMoves(RequestId, &'a Text),
    /// Another agent has answered with its terms, or has failed to.
    TermsExchanged(&'a Answers),
    TermsFile(FileId, &'a Result<Option<FileContents>, &'a str>),
    /// The voters' answers to the fan-out with this number.
    Answers(u64, &'a Answers),
    Disconnected(Conn),
    Members(MemberEventKind, &'a [Member]),
    MemberRestarted(&'a Text),
    /// An operator has run `force-leave` for this name on this agent.
    ForcedOut(&'a Text),
    /// This member had failed, and now counts as left.
    MemberForcedLeft(&'a Text),
    StandbysFile(FileId, &'a Result<Option<FileContents>, &'a str>),
    /// The list of this host has changed, and has or had a marker that concerns duties.
    ListChanged(&'a Text),
    /// A list may have been withheld or confirmed, which changes none of its markers.
    ListRestamped,
    /// A lease message of another agent.
    Datagram(SocketAddr, &'a [u8]),
    Call(StreamId, &'a CallNews),
    /// The node has encrypted the packet that releases this lease.
    Sealed(WantId, &'a Reply),
    VoterFile(FileId, &'a Result<Option<FileContents>, &'a str>),
    GuardFile(FileId, &'a Result<Option<FileContents>, &'a str>),
    /// A guard has exited, with this on its standard error.
    GuardExited(ChildId, &'a ChildStatus, &'a Printed<'a>),
    /// The agent may exit soon.
    ExtendLeases,
    /// The agent shuts down: stop the duties, or leave them to the next agent.
    Depart(Departure),
    /// The process is about to exit.
    Close,
}

/// A client's request for a lease.
#[derive(Debug)]
pub(crate) struct LockRequest {
    pub(crate) id: RequestId,
    pub(crate) lock: Lock,
    /// Whether the client may keep the lease if its name turns out to be that of a duty.
    pub(crate) may_hold_duty: bool,
}

impl Duties {
    pub(crate) fn handle(&mut self, input: Input<'_>, cx: &mut Cx<'_>) {
        match input {
            Input::Start => {
                self.awaits_voters = true;
                self.begin_guards(cx);
            }
            Input::Stop => {}
            Input::VotersChanged => self.on_voters(cx),
            Input::Announced(voter) => self.on_announced(voter, cx),
            Input::Reload => self.reload(cx),
            Input::Tick => self.on_tick(cx),
            Input::ProcessStarted => {
                self.leaders.start(cx);
                Standbys::open_file(cx);
                self.begin(cx);
            }
            Input::Boottime(ahead) => self.on_clock(ahead, cx),
            Input::InService(is_in_service) => self.is_in_service = is_in_service,
            Input::Lock(request) => self.lock(request, cx),
            Input::Release(client) => self.release(client, cx),
            Input::GuardStatus(client, report) => self.guards.on_status(client, report, cx),
            Input::GuardState(client, state) => self.on_state(client, state, cx),
            Input::ConfirmEnded(client, name) => self.confirm_ended(client, name, cx),
            Input::List(client) => {
                let (listing, questions) = self.report().listing(cx);
                self.listings.insert(cx.fan_out(FanOutOwner::Duties, questions), (client, listing));
            }
            Input::DismissMoves(client, name) => {
                let result = self.leaders.dismiss(name, cx);
                cx.respond(client, Response::Done(result));
            }
            Input::Move(client, request) => self.begin_handover(client, request, cx),
            Input::TermsExchanged(answers) => self.leaders.on_answers(answers, cx),
            Input::TermsFile(id, result) => self.leaders.on_file(id, result, cx),
            Input::Answers(number, answers) => {
                self.continue_handover(number, answers, cx);
                self.guards.on_answers(number, answers, cx);
                if let Some((client, listing)) = self.listings.remove(&number) {
                    let reply = listing.merged(answers, cx).into_reply(self.report(), cx);
                    cx.respond(client, Response::Body(reply));
                }
            }
            Input::Disconnected(conn) => self.forget(conn, cx),
            Input::Members(kind, members) => self.on_members(kind, members, cx),
            Input::MemberRestarted(name) => {
                self.on_joined(name, cx);
                self.leaders.greet([name], cx);
            }
            Input::ForcedOut(host) => self.standbys.announce_removal(host, &self.offers.table, cx),
            Input::MemberForcedLeft(host) => self.standbys.on_forced_left(host, cx),
            Input::StandbysFile(id, result) => self.standbys.on_file(id, result, &self.offers.table, cx),
            Input::ListChanged(host) => {
                self.offers.table.on_list(host, cx.lists);
                self.standbys.follow(host, cx.lists);
            }
            Input::ListRestamped => self.standbys.invalidate(),
            Input::Datagram(from, message) => self.on_datagram(from, message, cx),
            Input::Call(call, news) => self.on_call(call, news, cx),
            Input::Sealed(want, reply) => self.on_sealed(want, reply, cx),
            Input::VoterFile(id, result) => self.on_file(id, result, cx),
            Input::GuardFile(id, result) => self.supervisor.on_file(id, result, cx),
            Input::GuardExited(id, status, errors) => self.supervisor.on_ended((id, status), errors, cx),
            Input::ExtendLeases => self.extend(cx),
            Input::Depart(departure) => self.depart(departure, cx),
            Input::Close => self.close(cx),
        }
    }
}

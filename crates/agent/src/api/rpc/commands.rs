//! Carries out the requests of clients (rpc.md 4 and 6).
//!
//! A request is answered at once, or it is handed to the node and answered when the node is done. Error texts are those
//! that client libraries know.

use super::lists::Wanted;
use super::selection::Selection;
use super::session::{Outcome, Session};
use super::streams::{Monitor, Stream};
use crate::api::access::Need;
use crate::cx::Cx;
use crate::cx::effect::{Effect, ReplyTo};
use crate::cx::log::level_named;
use crate::cx::request::{RequestId, RequestKind};
use crate::cx::throttle::Throttle;
use crate::limits::{RPC_QUERY_TIMEOUT, RPC_STREAMS, WRONG_TOKENS};
use crate::problems::instances::unaware;
use villein_config::entry::handler::EventFilter;
use villein_core::command::{Command, CommandError, KeyRequest, QueryParams};
use villein_core::election::LeaseNumber;
use villein_core::member::Status;
use villein_core::note::Level;
use villein_core::text::Text;
use villein_core::time::Duration;
use villein_model::filter::Filter;
use villein_model::io::Conn;
use villein_model::service::counts::ServiceCount;
use villein_model::service::{self, SERVICES};
use villein_model::tags::UNAVAILABLE_TAG;
use villein_model::text::escape;
use villein_model::{https, records};
use villein_rpc::instances::{Instances, InstancesOf, Leader, scope};
use villein_rpc::request::{self, Lock, Query, Respond, TagChange, UserEvent, VERSION};
use villein_rpc::response::{incomplete, refusal};
use villein_rpc::voters::NO_VOTERS;
use villein_rpc::{Reply as Body, Request, ResponseHeader};

/// Delay between the last answer to a query and the end of the query. Some clients lose answers that they have not
/// printed when the end arrives. Serf's own client does, and Serf's agent always sends the end late.
const QUERY_LINGER: Duration = Duration::from_millis(200);

impl Session {
    /// Handles one request.
    pub(super) fn evaluate(&mut self, seq: u64, request: Request, cx: &mut Cx<'_>) -> Outcome {
        cx.telemetry.count("agent.ipc.command", cx.clock);
        if !self.greeted && !matches!(request, Request::Handshake(_)) {
            self.refuse(seq, refusal::HANDSHAKE_REQUIRED, cx);
            return Outcome::Refused("Failed to evaluate request: Handshake required".to_owned());
        }
        if self.is_revoked {
            return self.evaluate_revoked(seq, request, cx);
        }
        let needs_admission = match &request {
            Request::Handshake(_) | Request::Auth(_) => false,
            // An entry of `kv_tokens` admits the request that has it, and nothing else.
            Request::Kv(body) => body.token.is_empty(),
            Request::Stop(_) => !self.has_shown_kv_token,
            _ => true,
        };
        if needs_admission && !self.is_admitted(cx.settings) {
            let text = "Client sending commands before auth";
            cx.log_sparingly("commands before auth", (Level::Warn, "agent.ipc"), text);
            return self.refuse(seq, refusal::AUTHENTICATION_REQUIRED, cx);
        }
        self.decide(seq, request, cx)
    }

    /// Carries out a request that this client may make.
    pub(super) fn carry_out(&mut self, seq: u64, request: Request, cx: &mut Cx<'_>) -> Outcome {
        match request {
            Request::Handshake(body) => self.handshake(seq, &body, cx),
            Request::Auth(body) => self.auth(seq, &body.auth_key, cx),
            Request::Event(body) => self.event(seq, body, cx),
            Request::Members => Outcome::Lists(seq, Wanted::Members),
            Request::MembersFiltered(body) => self.members_filtered(seq, body, cx),
            Request::Instances(body) => Outcome::Lists(seq, instances(body, cx)),
            Request::State(body) => self.await_state(seq, body.state, cx),
            Request::Ack => {
                self.program.acknowledges = true;
                self.accept(seq, None, cx)
            }
            Request::Watch if self.watch.is_some() => self.refuse(seq, refusal::STREAM_EXISTS, cx),
            Request::Watch => {
                self.accept(seq, None, cx);
                self.begin_watch(seq, cx)
            }
            Request::ForceLeave(body) => self.force_leave(seq, &body, cx),
            Request::Tags(body) => self.tags(seq, body, cx),
            Request::Lock(lock) if lacks_voters(&lock, cx) => self.refuse(seq, NO_VOTERS, cx),
            Request::Duties | Request::MoveDuty(_) if cx.lacks_leases() => self.refuse(seq, NO_VOTERS, cx),

            // These are acknowledged at once, and records follow.
            Request::Exec(_)
            | Request::ExecSigned(_)
            | Request::ExecProof(_)
            | Request::Lock(_)
            | Request::LockState(_)
            | Request::GuardReport(_)
            | Request::JobReport(_) => {
                self.has_commands = true;
                self.note_holdings(seq, &request, cx);
                self.forward(seq, request, cx);
                self.accept(seq, None, cx)
            }
            // The new key must not cross the network, and a thief may have the token.
            Request::Expel(_) if !self.is_local() => {
                self.refuse(seq, "this works only on the agent's own host: run it there, over SSH", cx)
            }
            Request::Reload(_) => self.reload(seq, request, cx),
            Request::Kv(body) => self.kv(seq, body, cx),
            Request::Stream(body) => self.stream(seq, &body.filter, cx),
            Request::Monitor(body) => self.monitor(seq, &body.log_level, cx),
            Request::Stop(body) => self.stop(seq, body.stop, cx),
            Request::InstallKey(key) => {
                self.change_keys(seq, &key, ("key installation", KeyRequest::Install), cx)
            }
            Request::UseKey(key) => self.change_keys(seq, &key, ("primary key change", KeyRequest::Use), cx),
            Request::RemoveKey(key) => self.change_keys(seq, &key, ("key removal", KeyRequest::Remove), cx),
            Request::ListKeys => self.list_keys(seq, cx),
            Request::Query(body) => self.query(seq, body, cx),
            Request::Respond(body) => self.answer_query(seq, body, cx),

            Request::GetCoordinate(body) => {
                let body = Body::Coordinate(records::of_coordinate(cx.node.coordinate(&body.node)));
                self.accept(seq, Some(&body), cx)
            }
            Request::Unknown(name) => {
                self.refuse(seq, refusal::UNSUPPORTED_COMMAND, cx);
                Outcome::Refused(format!("Failed to evaluate request: command '{name}' not recognized"))
            }
            request => {
                if !self.program.may_overtake(seq, &request) {
                    self.wait(seq);
                }
                self.forward(seq, request, cx);
                Outcome::Answered
            }
        }
    }

    /// Hands a request to the agent, which routes it to a feature or an operation.
    pub(super) fn forward(&self, seq: u64, body: Request, cx: &mut Cx<'_>) {
        let (id, may_change) =
            (RequestId { conn: Conn::Rpc(self.conn), seq }, self.may(Need::Change, cx.settings));
        cx.emit(Effect::Request(Box::new(crate::cx::request::Request { id, may_change, body })));
    }

    fn accept(&mut self, seq: u64, body: Option<&Body>, cx: &mut Cx<'_>) -> Outcome {
        self.respond(&ResponseHeader::ok(seq), body, cx);
        Outcome::Answered
    }

    pub(super) fn refuse(&mut self, seq: u64, why: &str, cx: &mut Cx<'_>) -> Outcome {
        self.respond(&ResponseHeader::error(seq, why), None, cx);
        Outcome::Answered
    }

    fn handshake(&mut self, seq: u64, body: &request::Handshake, cx: &mut Cx<'_>) -> Outcome {
        if self.greeted {
            return self.refuse(seq, refusal::HANDSHAKE_ALREADY_PERFORMED, cx);
        }
        if body.version != VERSION {
            return self.refuse(seq, refusal::UNSUPPORTED_VERSION, cx);
        }
        self.greeted = true;
        self.accept(seq, None, cx)
    }

    fn auth(&mut self, seq: u64, token: &[u8], cx: &mut Cx<'_>) -> Outcome {
        if !equal_in_constant_time(token, cx.settings.dynamic.rpc_auth.reveal()) {
            let outcome = self.count_wrong_token(cx);
            self.refuse(seq, refusal::INVALID_TOKEN, cx);
            return outcome;
        }
        // Serf accepts an empty token where none is set, but that proves nothing about the client.
        self.authenticated = !token.is_empty();
        self.accept(seq, None, cx)
    }

    pub(super) fn count_wrong_token(&mut self, cx: &mut Cx<'_>) -> Outcome {
        cx.count_wrong_token(self.peer);
        self.wrong_tokens += 1;
        if self.wrong_tokens < WRONG_TOKENS { Outcome::Answered } else { Outcome::Finished }
    }

    fn event(&mut self, seq: u64, body: UserEvent, cx: &mut Cx<'_>) -> Outcome {
        let (name, payload) =
            (escape::line(&body.name), escape::quoted(body.payload.as_deref().unwrap_or_default()));
        let coalesced = body.coalesce;
        cx.log(
            Level::Debug,
            "agent",
            &format!("Requesting user event send: {name}. Coalesced: {coalesced}. Payload: {payload}"),
        );
        let command =
            Command::UserEvent { name: body.name, payload: if_any(body.payload), coalesce: body.coalesce };
        self.hand_over(seq, RequestKind::Event, command, cx)
    }

    pub(super) fn hand_over(
        &mut self,
        seq: u64,
        awaited: RequestKind,
        command: Command,
        cx: &mut Cx<'_>,
    ) -> Outcome {
        let ticket = self.wait(seq);
        cx.command(ReplyTo::Client(ticket, awaited), command);
        Outcome::Answered
    }

    fn members_filtered(&mut self, seq: u64, request: request::MemberFilter, cx: &mut Cx<'_>) -> Outcome {
        match Filter::new(&request) {
            Ok(filter) => {
                Outcome::Lists(seq, Wanted::Filtered { request, filter, incomplete: why_incomplete(cx) })
            }
            Err(why) => {
                self.respond(&ResponseHeader::error(seq, why), Some(&Body::Members(Vec::new())), cx);
                Outcome::BadFilter
            }
        }
    }

    fn force_leave(&mut self, seq: u64, body: &request::ForceLeave, cx: &mut Cx<'_>) -> Outcome {
        let prune = if body.prune { " (prune)" } else { "" };
        cx.log(Level::Info, "agent", &format!("Force leaving node{prune}: {}", escape::line(&body.node)));
        let command = Command::ForceLeave { name: body.node.clone(), prune: body.prune };
        self.hand_over(seq, RequestKind::Plain, command, cx)
    }

    fn tags(&mut self, seq: u64, body: TagChange, cx: &mut Cx<'_>) -> Outcome {
        let out = Text::from(UNAVAILABLE_TAG);
        if body.tags.contains_key(&out) || body.delete_tags.contains(&out) {
            return self.refuse(
                seq,
                &format!("the tag {UNAVAILABLE_TAG} is reserved: only 'drain' and health checks change it"),
                cx,
            );
        }
        if body.tags.keys().chain(&body.delete_tags).any(|name| *name == *SERVICES) {
            return self.refuse(
                seq,
                &format!("the tag {SERVICES} is reserved: only 'services' in the configuration changes it"),
                cx,
            );
        }
        let change = villein_model::tags::TagChange { delete: body.delete_tags, set: body.tags };
        let tags = change.applied_to(cx.node.local_member().tags);
        let services = service::of(&tags);
        let excess = villein_model::tags::excess(&tags, &services, cx.settings.node.protocol);
        if !services.is_empty() && excess > 0 {
            return self.refuse(
                seq,
                &format!("these tags and this host's services exceed the size limit by {excess} bytes"),
                cx,
            );
        }
        let reply_to = ReplyTo::Tagged(self.wait(seq), cx.clock.now);
        cx.emit(Effect::ChangeTags(reply_to, change));
        Outcome::Answered
    }

    fn stream(&mut self, seq: u64, filter: &[u8], cx: &mut Cx<'_>) -> Outcome {
        let Some(filter) = EventFilter::parse(filter) else {
            return self.refuse(seq, refusal::INVALID_EVENT_FILTER, cx);
        };
        if self.streams.contains_key(&seq) {
            return self.refuse(seq, refusal::STREAM_EXISTS, cx);
        }
        if self.streams.len() >= RPC_STREAMS {
            return self.refuse(seq, "Too many streams on this connection", cx);
        }
        self.streams.insert(seq, Stream::new(filter));
        self.accept(seq, None, cx)
    }

    fn monitor(&mut self, seq: u64, level: &[u8], cx: &mut Cx<'_>) -> Outcome {
        let name = String::from_utf8_lossy(level).to_uppercase();
        let Some(level) = level_named(&name) else {
            return self.refuse(seq, &format!("Unknown log level: {name}"), cx);
        };
        if self.monitor.is_some() {
            return self.refuse(seq, refusal::MONITOR_EXISTS, cx);
        }
        let outcome = self.accept(seq, None, cx);
        self.monitor = Some(Monitor { seq, level, next: cx.log.recent(), missed: Throttle::default() });
        self.pump_monitor(cx);
        outcome
    }

    fn reload(&mut self, seq: u64, request: Request, cx: &mut Cx<'_>) -> Outcome {
        self.has_commands = true;
        self.holdings.on_reload(seq);
        self.wait(seq);
        self.forward(seq, request, cx);
        Outcome::Answered
    }

    fn stop(&mut self, seq: u64, stopped: u64, cx: &mut Cx<'_>) -> Outcome {
        self.streams.remove(&stopped);
        self.kv_calls.remove(&stopped);
        self.holdings.on_stop(stopped);
        if self.has_commands {
            self.forward(seq, Request::Stop(request::Stop { stop: stopped }), cx);
        }
        self.monitor.take_if(|monitor| monitor.seq == stopped);
        self.watch.take_if(|watch| watch.seq == stopped);
        self.accept(seq, None, cx)
    }

    fn query(&mut self, seq: u64, body: Query, cx: &mut Cx<'_>) -> Outcome {
        let (name, payload) =
            (escape::line(&body.name), escape::quoted(body.payload.as_deref().unwrap_or_default()));
        cx.log(Level::Debug, "agent", &format!("Requesting query send: {name}. Payload: {payload}"));
        let Ok(nanoseconds) = u64::try_from(body.timeout) else {
            return self.refuse(seq, "The timeout of a query cannot be negative", cx);
        };
        let params = QueryParams {
            name: body.name,
            payload: if_any(body.payload),
            nodes: body.filter_nodes,
            tags: body.filter_tags.into_iter().collect(),
            ack: body.request_ack,
            relay_factor: body.relay_factor,
            timeout: (nanoseconds > 0).then(|| Duration::from_nanos(nanoseconds).min(RPC_QUERY_TIMEOUT)),
            linger: if body.in_order { Duration::ZERO } else { QUERY_LINGER },
            failures: body.failures,
        };
        self.hand_over(seq, RequestKind::Query, Command::Query(params), cx)
    }

    fn answer_query(&mut self, seq: u64, body: Respond, cx: &mut Cx<'_>) -> Outcome {
        let Some(key) = self.open_query(body.id, cx.clock.now) else {
            return self.refuse(seq, &CommandError::UnknownQuery.to_string(), cx);
        };
        let payload = body.payload.unwrap_or_default().into_boxed_slice();
        self.hand_over(seq, RequestKind::Respond, Command::Respond { key, payload }, cx)
    }
}

/// Error text for the client if the node refused its command, and the log line about it (agent.md 17.1).
pub(super) fn refusal(awaited: RequestKind, why: &CommandError, cx: &mut Cx<'_>) -> String {
    // Both texts may contain names from outside: that of a member, or the client's own input.
    let quoted = |what: &str| escape::line(format!("failed to {what}: {why}").as_bytes()).into_owned();
    match awaited {
        RequestKind::Event => cx.log(Level::Warn, "agent", &quoted("send user event")),
        RequestKind::Query => cx.log(Level::Warn, "agent", &quoted("start user query")),
        RequestKind::Respond if *why != CommandError::UnknownQuery => {
            return format!("failed to respond to key query: {why}");
        }
        RequestKind::Respond | RequestKind::Plain | RequestKind::KeyChange | RequestKind::KeyList => {}
    }
    why.to_string()
}

fn instances(request: InstancesOf, cx: &Cx<'_>) -> Wanted {
    let incomplete = match why_incomplete(cx) {
        "" if !cx.knows_instances => incomplete::AWAITING,
        reason => reason,
    };
    let leaders = cx.leaders.live(cx.node).map(|(duty, host)| Leader { duty: duty.clone(), node: host.name });
    let mut rest = Instances {
        leaders: leaders.collect(),
        unaware: unaware(cx),
        expelled: cx.node.barred().cloned().collect(),
        https: https::listeners(cx.services),
        incomplete: incomplete.into(),
        ..Instances::default()
    };
    if request.scope == scope::NAMES {
        rest.names = cx.services.counts().iter().flat_map(ServiceCount::spellings).map(Text::from).collect();
        rest.other_names = cx.services.without_backends().into_iter().map(Text::from).collect();
    }

    let selection = Selection::of(request, cx);
    rest.https.retain(|listener| selection.has(&listener.node));
    Wanted::Instances { selection, rest: rest.into() }
}

/// Reason why this agent cannot know all members; empty if it can.
fn why_incomplete(cx: &Cx<'_>) -> &'static str {
    let settings = cx.settings;
    let seeks =
        !settings.start_join.is_empty() || !settings.retry_join.is_empty() || settings.discover.is_some();
    let is_alone = cx.node.members().nth(1).is_none();
    if matches!(cx.node.local_member().status, Status::Leaving | Status::Left) {
        incomplete::LEAVING
    } else if cx.node.awaited() > 0 {
        incomplete::AWAITING
    } else if cx.stale.is_some() {
        if is_alone { incomplete::ALONE } else { incomplete::CUT_OFF }
    } else if seeks && is_alone {
        incomplete::FIRST
    } else {
        ""
    }
}

/// Turns an empty payload into none, because nodes do not distinguish the two, and Serf does not either.
fn if_any(payload: Option<Vec<u8>>) -> Option<Box<[u8]>> {
    payload.filter(|payload| !payload.is_empty()).map(Vec::into_boxed_slice)
}

/// Compares tokens in a time that does not depend on how many bytes are right. The length is not secret.
pub(crate) fn equal_in_constant_time(given: &[u8], wanted: &[u8]) -> bool {
    let difference = given.iter().zip(wanted).fold(0, |bits, (left, right)| bits | (left ^ right));
    given.len() == wanted.len() && std::hint::black_box(difference) == 0
}

/// Only the guard of a duty without a quorum needs none. It may still have to stop one that is no longer configured.
fn lacks_voters(lock: &Lock, cx: &Cx<'_>) -> bool {
    let resumes_term = lock.resume.as_ref().is_some_and(|lease| LeaseNumber::from(lease.number).is_elected());
    cx.voters.are_absent() && (lock.duty == 0 || !(resumes_term || cx.settings.dynamic.elects(&lock.name)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_comparison_covers_all_bytes() {
        assert!(equal_in_constant_time(b"", b""));
        assert!(equal_in_constant_time(b"sekret", b"sekret"));
        for wrong in [&b"sekre"[..], b"sekret1", b"sekres", b""] {
            assert!(!equal_in_constant_time(wrong, b"sekret"));
        }
    }
}

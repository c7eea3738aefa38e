//! The side of the drained host: asks every live member whether it has applied the change, and answers its clients when all
//! have.
//!
//! Agents of Serf and of older releases cannot confirm, so they get a fixed time ([`DRAIN_UNCONFIRMED`]). Invariant: each client is
//! answered once, at its timeout at the latest.

use super::{Announcement, HealthTags};
use crate::cx::Cx;
use crate::cx::effect::ReplyTo;
use crate::cx::request::{RequestId, Response};
use crate::features::Features;
use crate::features::health;
use crate::io::Conn;
use crate::limits::{DRAIN_CALLS, DRAIN_LAG, DRAIN_NAMED, DRAIN_RETRY, DRAIN_UNCONFIRMED};
use crate::model::peer::PeerMessage;
use crate::text::escape;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use villein_core::command::{Command, Reply};
use villein_core::io::StreamId;
use villein_core::member::{CallNews, Status};
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};
use villein_rpc::response::Finding;
use villein_rpc::{Reply as Body, request};

#[derive(Debug, Default)]
pub(crate) struct Barrier {
    clients: BTreeMap<RequestId, Client>,
    inquiry: Option<Inquiry>,
}

/// A client that waits.
#[derive(Debug)]
struct Client {
    until: Instant,
    /// The service that it means; empty for the host.
    service: Text,
    /// Whether it waits until this host takes work, or until it takes none.
    wants_in_service: bool,
    /// Whether it also waits for the end of duties.
    wants_duties: bool,
}

/// Questions to all members about one thing that this host says.
#[derive(Debug)]
struct Inquiry {
    announcement: Announcement,
    began: Instant,
    /// State of the member table when it was last looked at.
    changes: u64,
    others: BTreeMap<Text, Other>,
    /// Time at which all had followed.
    applied_at: Option<Instant>,
    /// Time of the next look.
    next: Option<Instant>,
}

#[derive(Debug)]
struct Other {
    to: SocketAddr,
    step: Step,
    /// What hinders it.
    why: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// It cannot say.
    Unsupported,
    /// It is to be called from this time on.
    Waiting(Instant),
    Calling,
    Asked(StreamId),
    Applied,
}

impl Barrier {
    pub(crate) fn begin(&mut self, client: RequestId, wanted: &request::Heed, now: Instant) {
        let until = now + Duration::from_nanos(wanted.timeout);
        let client_of = Client {
            until,
            service: wanted.service.clone(),
            wants_in_service: wanted.work,
            wants_duties: wanted.duties,
        };
        self.clients.insert(client, client_of);
    }

    pub(crate) fn awaits_service(&self) -> bool {
        self.clients.values().any(|client| client.wants_in_service)
    }

    pub(crate) fn forget(&mut self, conn: Conn) {
        self.clients.retain(|client, _| client.conn != conn);
    }

    pub(crate) fn on_calling(&mut self, name: &Text, reply: &Reply, cx: &mut Cx<'_>) {
        let other = self.inquiry.as_mut().and_then(|inquiry| inquiry.others.get_mut(name));
        match (other.filter(|other| other.step == Step::Calling), reply) {
            (Some(other), Reply::Calling { call }) => other.step = Step::Asked(*call),
            (Some(other), _) => other.step = Step::Waiting(cx.clock.now + DRAIN_RETRY),
            // What this host says has changed meanwhile.
            (None, Reply::Calling { call }) => cx.hang_up(*call),
            (None, _) => {}
        }
    }

    pub(crate) fn on_call(&mut self, call: StreamId, news: &CallNews, cx: &mut Cx<'_>) {
        let others = self.inquiry.iter_mut().flat_map(|inquiry| inquiry.others.values_mut());
        let Some(other) = others.into_iter().find(|other| other.step == Step::Asked(call)) else {
            return;
        };
        let answer = match news {
            CallNews::Heard { body, .. } => match PeerMessage::decode(body) {
                Some(PeerMessage::DrainProgress(blocker)) => Some(blocker.map(str::to_owned)),
                _ => None,
            },
            CallNews::Lost(_) => None,
        };
        match answer {
            Some(Some(blocker)) => {
                other.why = blocker;
                return;
            }
            Some(None) => other.step = Step::Applied,
            None => {
                "does not answer".clone_into(&mut other.why);
                other.step = Step::Waiting(cx.clock.now + DRAIN_RETRY);
            }
        }
        cx.hang_up(call);
    }

    pub(crate) fn on_tick(&mut self, features: &mut Features, cx: &mut Cx<'_>) {
        if self.clients.is_empty() {
            self.inquiry.take().iter().for_each(|inquiry| inquiry.hang_up(cx));
            return;
        }
        let tags = super::health_tags(&cx.node.local_member());
        if self.inquiry.as_ref().is_none_or(|inquiry| inquiry.announcement.tags != tags) {
            self.inquiry.take().iter().for_each(|inquiry| inquiry.hang_up(cx));
            self.inquiry = Some(Inquiry::new(tags, cx));
        }
        let Some(inquiry) = &mut self.inquiry else { return };
        let now = cx.clock.now;
        let blockers = inquiry.blockers(features, cx);
        inquiry.next = inquiry.next_poll(now);
        let own = |client: &Client| client.local_blockers(features);
        let is_over = |_: &RequestId, client: &mut Client| {
            blockers.is_empty() && own(client).is_empty() || client.until <= now
        };
        for (client, wanted) in self.clients.extract_if(.., is_over) {
            let mut left = blockers.clone();
            left.extend(own(&wanted).into_iter().map(|why| (Text::from(cx.node.name()), why)));
            let finding =
                |(node, what): (Text, String)| Finding { node, what: what.into(), ..Finding::default() };
            let left = left.into_iter().map(finding).take(DRAIN_NAMED).collect();
            cx.respond(client, Response::Body(Body::Findings(left).into()));
        }
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        let until = self.clients.values().map(|client| client.until).min()?;
        let inquiry = self.inquiry.as_ref().and_then(|inquiry| inquiry.next);
        Some(inquiry.map_or(until, |due| due.min(until)))
    }
}

impl Client {
    /// Why this host itself has not reached the state that the client waits for.
    fn local_blockers(&self, features: &Features) -> Vec<String> {
        let describe = |blocker| match blocker {
            health::Blocker::Host(reason) => reason.to_string(),
            health::Blocker::Service(name, state) => {
                format!("service {name} {}", state.reason().unwrap_or_default())
            }
            health::Blocker::Publishing => "tells the cluster".to_owned(),
            health::Blocker::BackInService => "takes work again".to_owned(),
        };
        let of_health =
            features.health.report().blockers(&self.service, self.wants_in_service).into_iter().map(describe);
        let duties = features.duties.report().running().filter(|_| self.wants_duties);
        of_health
            .chain(duties.map(|duty| format!("the duty {} still runs here", escape::line(duty))))
            .collect()
    }
}

impl Inquiry {
    fn new(tags: HealthTags, cx: &Cx<'_>) -> Inquiry {
        let now = cx.clock.now;
        let name = Text::from(cx.node.name());
        let live = cx.node.members().filter(|member| member.status == Status::Alive && member.name != name);
        let other = |member: villein_core::member::Member| {
            let step = if member.versions.can_heed() { Step::Waiting(now) } else { Step::Unsupported };
            let to = SocketAddr::new(member.addr.ip(), member.port);
            (member.name, Other { to, step, why: "has not answered yet".to_owned() })
        };
        let others = live.map(other).collect();
        let announcement = Announcement::new(name, tags);
        Inquiry { announcement, began: now, changes: cx.node.changes(), others, applied_at: None, next: None }
    }

    /// Asks those that can be asked now. Returns who has not followed, and why; nobody when this is known for so long that
    /// services have followed as well.
    fn blockers(&mut self, features: &mut Features, cx: &mut Cx<'_>) -> Vec<(Text, String)> {
        let now = cx.clock.now;
        if self.changes != cx.node.changes() {
            self.changes = cx.node.changes();
            // A member that has failed will never know. One that comes gets the state of all members first.
            let is_alive =
                |name: &Text| cx.node.member(name).is_some_and(|member| member.status == Status::Alive);
            self.others.retain(|name, _| is_alive(name));
        }
        self.call(cx);
        let is_behind = |other: &Other| match other.step {
            Step::Unsupported => now < self.began + DRAIN_UNCONFIRMED,
            step => step != Step::Applied,
        };
        let behind = self.others.iter().filter(|(_, other)| is_behind(other));
        let mut behind: Vec<(Text, String)> =
            behind.map(|(name, other)| (name.clone(), other.why.clone())).collect();
        let own = self.announcement.blocker(features, cx);
        behind.extend(own.map(|why| (self.announcement.node.clone(), why)));
        if !behind.is_empty() {
            self.applied_at = None;
            return behind;
        }
        let applied_at = *self.applied_at.get_or_insert(now);
        let is_alone = self.others.is_empty() && !features.files.report().has_files();
        if is_alone || applied_at + DRAIN_LAG <= now {
            return Vec::new();
        }
        vec![(self.announcement.node.clone(), "services and resolvers may still follow".to_owned())]
    }

    fn call(&mut self, cx: &mut Cx<'_>) {
        let now = cx.clock.now;
        let is_called = |other: &&Other| matches!(other.step, Step::Calling | Step::Asked(_));
        let room = DRAIN_CALLS.saturating_sub(self.others.values().filter(is_called).count());
        let is_due = |other: &Other| matches!(other.step, Step::Waiting(at) if at <= now);
        for (name, other) in self.others.iter_mut().filter(|(_, other)| is_due(other)).take(room) {
            other.step = Step::Calling;
            let [out, services] = self.announcement.tags.each_ref().map(Option::as_deref);
            let body = PeerMessage::AwaitDrain { node: &self.announcement.node, out, services }.encode();
            cx.command(ReplyTo::Drain(name.clone()), Command::Call { to: other.to, body });
        }
    }

    fn hang_up(&self, cx: &mut Cx<'_>) {
        for other in self.others.values() {
            if let Step::Asked(call) = other.step {
                cx.hang_up(call);
            }
        }
    }

    /// Time at which something changes although nobody says anything.
    fn next_poll(&self, now: Instant) -> Option<Instant> {
        let due = |other: &Other| match other.step {
            Step::Waiting(at) => Some(at),
            Step::Unsupported => Some(self.began + DRAIN_UNCONFIRMED),
            _ => None,
        };
        // A member that waits for a free call gets it when another one has ended.
        let others = self.others.values().filter_map(due);
        others.chain(self.applied_at.map(|applied_at| applied_at + DRAIN_LAG)).filter(|at| *at > now).min()
    }
}

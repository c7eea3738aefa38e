//! The drain barrier: `drain` returns only when every member has applied the health of this host.
//!
//! A host announces in its tags whether it and its services are in service. A member has applied that when its generated
//! files are written, their services have reloaded them, its DNS answers accordingly, and the
//! clients of its Consul API have fetched it. [`barrier`] is the side of the
//! host, which calls each live member; [`responder`] is the side of the members. Both use [`Announcement`], because the host
//! has files of its own as well.
//!
//! A consumer may still send a request after that, so a drain ends with a pause unless no member has one.
//!
//! Invariant: no member confirms before it has applied the change. Only clients are given up on, and then they are named.

mod barrier;
mod readers;
mod responder;
mod roster;

use self::barrier::Barrier;
use self::readers::ReaderWait;
use self::responder::Responder;
use crate::cx::Cx;
use crate::cx::effect::Effect;
use crate::cx::part::{Input, Part};
use crate::cx::request::RequestId;
use crate::features::{Features, dns, files};
use crate::records::catalog_file::CatalogFile;
use crate::records::discovery::Discovery;
use villein_core::command::Reply;
use villein_core::io::StreamId;
use villein_core::member::{CallNews, Member};
use villein_core::text::Text;
use villein_core::time::{Instant, earliest};
use villein_model::io::Conn;
use villein_model::out_of_service::OutOfService;
use villein_model::peer::trailer::DrainScope;
use villein_model::service::SERVICES;
use villein_rpc::drain::AwaitDrain;

/// Both sides of this agent.
#[derive(Debug, Default)]
pub(crate) struct DrainBarrier {
    barrier: Barrier,
    responder: Responder,
    /// Whether anything on this host follows drains. The agent keeps it current while [`is_active`](DrainBarrier::is_active).
    pub(crate) has_consumers: bool,
}

/// The parts of this agent that must follow a drain.
pub(crate) struct Consumers<'a> {
    pub(crate) features: &'a mut Features,
    pub(crate) discovery: &'a mut Discovery,
    pub(crate) catalog_file: &'a mut CatalogFile,
    /// Whether the snapshot has been synced with all drains.
    pub(crate) are_changes_stored: bool,
}

/// Why a member has not applied a change yet.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Blocker {
    Agent(String),
    /// Only clients of its Consul API are behind. The text is empty if they have the change and are applying it.
    Readers(String),
}

impl Blocker {
    fn text(&self) -> &str {
        match self {
            Blocker::Readers(why) if why.is_empty() => "clients of its Consul API are applying the change",
            Blocker::Agent(why) | Blocker::Readers(why) => why,
        }
    }
}

impl DrainBarrier {
    /// Makes a client wait until all members have applied the health of this host.
    pub(crate) fn begin(&mut self, client: RequestId, request: &AwaitDrain, wants_notes: bool, now: Instant) {
        self.barrier.begin(client, request, wants_notes, now);
    }

    /// Whether a client waits for this host to be back in service.
    pub(crate) fn awaits_service(&self) -> bool {
        self.barrier.awaits_service()
    }

    /// Whether a client or another host waits for this agent.
    pub(crate) fn is_active(&self) -> bool {
        self.barrier.has_clients() || self.responder.has_questions()
    }

    pub(crate) fn on_disconnected(&mut self, conn: Conn) {
        self.barrier.forget(conn);
    }

    pub(crate) fn on_host_changed(&mut self, name: &Text) {
        self.barrier.on_host_changed(name);
    }

    /// Handles the node's reply to the command that opens a call to this member.
    pub(crate) fn on_calling(&mut self, service: &Text, member: &Text, reply: &Reply, cx: &mut Cx<'_>) {
        self.barrier.on_calling(service, member, reply, cx);
    }

    fn on_call(&mut self, call: StreamId, news: &CallNews, cx: &mut Cx<'_>) {
        if call.is_dialed() {
            self.barrier.on_call(call, news, cx);
        } else {
            self.responder.on_call(call, news, cx.clock.now);
        }
    }
}

impl Part for DrainBarrier {
    type Peers<'a> = Consumers<'a>;

    #[inline(always)]
    fn handle(&mut self, input: Input<'_>, mut consumers: Self::Peers<'_>, cx: &mut Cx<'_>) {
        match input {
            Input::Tick => {
                self.responder.on_tick(self.has_consumers, &mut consumers, cx);
                self.barrier.on_tick(self.has_consumers, &mut consumers, cx);
            }
            Input::Call(call, news) => self.on_call(call, news, cx),
            _ => {}
        }
    }

    #[inline]
    fn deadline(&self) -> Option<Instant> {
        earliest([self.barrier.deadline(), self.responder.deadline()])
    }
}

/// Why a host is out of service, and its tag [`SERVICES`].
type HealthTags = [Option<Text>; 2];

fn health_tags(member: &Member) -> HealthTags {
    [OutOfService::of(&member.tags).map(|out| out.to_tag()), member.tags.get(SERVICES.as_bytes()).cloned()]
}

/// What a host says of its work, and how far this agent has followed.
#[derive(Debug)]
struct Announcement {
    node: Text,
    /// The service whose files must follow; empty for all.
    service: Text,
    tags: HealthTags,
    /// The version of its list in the catalog that has the change; 0 if the tags have it all.
    version: u64,
    /// State of the member table in which this agent knew it first.
    known: Option<u64>,
    readers: ReaderWait,
}

impl Announcement {
    fn new(node: Text, (service, version): (Text, u64), tags: HealthTags) -> Announcement {
        Announcement { node, service, tags, version, known: None, readers: ReaderWait::default() }
    }

    fn scope(&self) -> DrainScope {
        DrainScope { service: self.service.clone(), version: self.version }
    }

    /// Why this agent has not followed yet; `None` if it has.
    fn blocker(&mut self, consumers: &mut Consumers<'_>, cx: &mut Cx<'_>) -> Option<Blocker> {
        let of_agent = self.agent_blocker(consumers, cx);
        if self.known.is_none() {
            self.readers = ReaderWait::default();
            return of_agent.map(Blocker::Agent);
        }
        let of_readers = self.readers.blocker(&self.service, consumers.discovery, cx);
        of_agent.map(Blocker::Agent).or(of_readers.map(Blocker::Readers))
    }

    fn agent_blocker(&mut self, consumers: &mut Consumers<'_>, cx: &mut Cx<'_>) -> Option<String> {
        let Consumers { features, catalog_file, .. } = consumers;
        let member = cx.node.member(&self.node);
        // The instances of a host that returns to service stay out until it has confirmed its list.
        let is_returning = self.tags[0].is_none() && cx.lists.is_unconfirmed(&self.node);
        let has_list = cx.lists.version(&self.node) >= self.version && !is_returning;
        // The store's leader judges the next drain by what its replica knows of this one.
        let is_passed_on = has_list && !features.store.report().has_unsent_change(&self.node);
        let Some(member) = member.filter(|member| is_passed_on && health_tags(member) == self.tags) else {
            self.known = None;
            return Some("has not received the change yet".to_owned());
        };
        let known = *self.known.get_or_insert_with(|| {
            features.handle(dns::Input::Refresh, cx);
            features.handle(files::Input::Hurry(&member), cx);
            // After a crash, this agent makes its files from what it has stored until it has synced with another.
            if self.version > 0 {
                catalog_file.hurry(cx.file_stamps, cx.clock.now);
            }
            if features.files.report().has_files() {
                cx.emit(Effect::HurrySnapshot);
            }
            cx.changes()
        });
        let blocker = features
            .files
            .report()
            .blocker(&member, &self.service, known, cx.services)
            .filter(|_| !cx.settings.dynamic.files.is_empty())?;
        Some(match blocker {
            files::Blocker::NotRunning => "its agent is starting or stopping".to_owned(),
            files::Blocker::Held { path, reason } => format!("{path} is not updated: {reason}"),
            files::Blocker::Failed { path, why } => format!("cannot update {path}: {why}"),
            files::Blocker::OutdatedCopy { path, holder } => {
                format!(
                    "{path} is outdated in {}, which mounts it singly",
                    villein_model::text::escape::line(holder.as_bytes())
                )
            }
            files::Blocker::NotLoaded { path, evidence } => {
                format!("{path} is not loaded: the program {evidence}")
            }
            files::Blocker::Writing { path } => format!("{path} is being updated"),
        })
    }
}

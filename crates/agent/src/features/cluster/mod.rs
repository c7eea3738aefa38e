//! This agent's membership in its cluster: how it joins, whether it is connected, its tags and keys, and how it leaves.
//!
//! This file only dispatches. The node does the gossip; the parts here decide what an operator sees of it.

mod admission;
mod banner;
mod connectivity;
mod discovery;
mod enrollment;
mod expulsion;
mod join;
mod lifecycle;
mod persist;
mod runtime_tags;
mod seeds;
mod send_failures;
mod solitude;

pub(crate) use self::banner::details as banner;
pub(crate) use self::enrollment::EnrollmentChange;
pub(crate) use self::join::{JoinFailure, JoinFailureKind};
pub(crate) use self::lifecycle::LifecycleState;
pub use self::lifecycle::{EXIT_MISCONFIGURED, EXIT_RESTART};
pub(crate) use self::runtime_tags::RuntimeTags;

use self::admission::Admission;
use self::connectivity::Connectivity;
use self::discovery::Discovery;
use self::expulsion::Expulsion;
use self::join::Joins;
use self::lifecycle::Lifecycle;
use self::persist::{Persistence, Saved};
use self::seeds::Seeds;
use self::send_failures::SendFailures;
use crate::cx::Cx;
use crate::cx::effect::{JoinOutcome, JoinPurpose, ReplyTo};
use crate::cx::fanout::Answers;
use crate::cx::request::{RequestId, Response};
use crate::cx::state_file::StateFile;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use villein_config::Settings;
use villein_core::command::Reply;
use villein_core::crypto::Key;
use villein_core::io::StreamId;
use villein_core::member::{CallNews, Tags};
use villein_core::snapshot::Snapshot;
use villein_core::text::Text;
use villein_core::time::{Instant, earliest};
use villein_core::{Node, mdns};
use villein_model::contact::StaleReason;
use villein_model::io::{ChildId, FileContents, FileId, Printed, ResolveId, SaveId, Signal};
use villein_model::tags::TagChange;
use villein_rpc::expel::Expel;

/// The cluster feature.
#[derive(Debug)]
pub(crate) struct Cluster {
    lifecycle: Lifecycle,
    admission: Admission,
    joins: Joins,
    seeds: Seeds,
    discovery: Option<Discovery>,
    connectivity: Connectivity,
    send_failures: SendFailures,
    persistence: Persistence,
    expulsion: Expulsion,
    runtime_tags: RuntimeTags,
    lost_address: Option<IpAddr>,
}

/// Inputs of [`Cluster`].
pub(crate) enum Input<'a> {
    Start,
    Reload,
    Stop,
    Tick,
    /// The process has started; the node has had no input yet.
    ProcessStarted,
    /// The node runs, so the start join can begin.
    NodeStarted,
    Signal(Signal),
    /// The files of a reload have been applied or rejected.
    ConfigRead,
    /// The program that asks systemd about a signal has exited.
    Child(ChildId, &'a Printed<'a>),
    /// A client asks the agent to leave.
    Leave(RequestId),
    /// A client asks for a join token.
    Token(RequestId),
    Enroll(RequestId, &'a EnrollmentChange),
    /// A client takes a step of replacing the key. Here and below, the flag says whether this host's voter abstains.
    Expel(RequestId, Box<Expel>, bool),
    /// Another agent asks how far this one is with that.
    Call(StreamId, &'a CallNews, bool),
    Answers(u64, &'a Answers),
    /// An expelled host has come back with the new key.
    Readmitted,
    /// The duties of this host have stopped, or are left to the next agent.
    DutiesStopped,
    DialSeeds,
    /// The members know that this agent will come back.
    AbsenceAnnounced,
    LeaveReply(&'a Reply),
    /// Another node has won the vote on this node's name.
    NameLost {
        matching: usize,
        responses: usize,
    },
    Join {
        purpose: JoinPurpose,
        texts: &'a [Text],
        replay: bool,
    },
    Resolved(ResolveId, Result<&'a [SocketAddr], &'a str>),
    JoinReply(u64, &'a Reply),
    JoinEnded(JoinOutcome),
    Mdns(mdns::Input<'a>),
    /// The node is about to handle an input. All failures of earlier packets are known by now.
    Gossip,
    /// A gossip packet was handed to the driver.
    Sent(SocketAddr),
    SendFailed(SocketAddr, &'a str),
    /// Nothing listens at the address of this embedded member.
    ProgramRefuses(Text),
    /// An operator is about to remove a member.
    ForcedOut,
    /// Whether this host leads a duty without a quorum, while it has no cluster.
    LeadsWithoutQuorum(bool),
    /// The host has lost the advertised address, and may have another one `now`.
    AddressLost {
        lost: IpAddr,
        now: Option<IpAddr>,
    },
    AddressBack,
    ChangeTags(ReplyTo, TagChange),
    PublishHealth(ReplyTo, TagChange),
    /// The node has been given new tags.
    TagsChanged,
    /// A reload has found these tags in the configuration.
    ConfiguredTags(Tags),
    KeyringChanged {
        token: u64,
        keys: &'a [Key],
    },
    Saved(SaveId, Result<(), &'a str>),
    PersistNext,
    File(FileId, &'a Result<Option<FileContents>, &'a str>),
}

/// State of the cluster feature.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Report<'a> {
    pub(crate) state: LifecycleState,
    /// Whether the agent is stopping, and the next one will run in the same process.
    pub(crate) restarts_in_place: bool,
    /// Whether the agent runs and has tried to join, successfully or not.
    pub(crate) is_ready: bool,
    /// Why the member list may be wrong.
    pub(crate) stale: Option<StaleReason>,
    /// Why generated files must not take other hosts from it.
    pub(crate) incomplete: Option<StaleReason>,
    /// The embedded members that are known to have exited.
    pub(crate) exited: &'a BTreeMap<Text, Instant>,
    /// Whether no member is missing from it.
    pub(crate) is_complete: bool,
    pub(crate) runtime_tags: &'a RuntimeTags,
    /// Whether the only peer counts as failed merely because this host leads without it.
    pub(crate) presumes_failure: bool,
    pub(crate) partitioned_since: Option<Instant>,
    /// Time from which hearing nobody means a partition. Probes wake the agent often enough, so it is no deadline.
    pub(crate) silence_limit: Option<Instant>,
    /// Why the last attempt of `retry_join` reached no node.
    pub(crate) join_failure: Option<&'a JoinFailure>,
    /// Address at which a node answered the last join, if no member advertises it. That points to NAT.
    pub(crate) unadvertised_seed: Option<SocketAddr>,
    /// Advertised address that this host no longer has.
    pub(crate) lost_address: Option<IpAddr>,
    /// Whether the tags file lacks a change of the health tags.
    pub(crate) is_tags_file_behind: bool,
}

impl Cluster {
    pub(crate) fn new(
        settings: &Settings,
        snapshot: &Snapshot,
        runtime_tags: RuntimeTags,
        [discovery_seed, healing_seed]: [[u8; 32]; 2],
        now: Instant,
    ) -> Cluster {
        let discovery = |discover| Discovery::new(discover, &settings.node, discovery_seed, now);
        let seeds: Vec<Text> = settings
            .enrollment
            .seeds()
            .map(Text::from)
            .chain(snapshot.restored.seeds.iter().cloned())
            .collect();
        Cluster {
            lifecycle: Lifecycle::new(),
            admission: Admission::new(settings),
            joins: Joins::default(),
            seeds: Seeds::new(&seeds, healing_seed),
            discovery: settings.discover.as_ref().map(discovery),
            connectivity: Connectivity::new(settings, snapshot),
            send_failures: SendFailures::new(settings),
            persistence: Persistence::default(),
            expulsion: Expulsion::new(&settings.enrollment),
            runtime_tags,
            lost_address: None,
        }
    }

    pub(crate) fn handle(&mut self, input: Input<'_>, cx: &mut Cx<'_>) {
        match input {
            Input::Start => {
                self.connectivity.begin();
                self.seeds.begin(cx);
            }
            Input::Reload => {}
            Input::Stop => self.seeds.stop(),
            Input::DialSeeds => self.seeds.dial(cx.clock.now),
            Input::Tick => self.on_tick(cx),
            Input::ProcessStarted => Lifecycle::start(cx),
            Input::NodeStarted => {
                self.runtime_tags.persist(cx);
                self.lifecycle.begin_start_join(cx);
            }
            Input::Signal(signal) => self.lifecycle.on_signal(signal, cx),
            Input::ConfigRead => self.lifecycle.on_config_read(cx),
            Input::Child(id, output) => self.lifecycle.on_program(id, output, cx),
            Input::Leave(client) => self.lifecycle.on_leave_wanted(client, cx),
            Input::Token(client) => cx.respond(client, enrollment::token(cx)),
            Input::Enroll(client, change) => self.enroll(client, change, cx),
            Input::Expel(client, request, abstains) => match self.check_steady() {
                Ok(()) => self.expulsion.begin(client, &request, abstains, &mut self.persistence, cx),
                Err(why) => cx.respond(client, Response::Done(Err(why))),
            },
            Input::Readmitted => self.on_readmitted(cx),
            Input::Call(call, news, abstains) => self.expulsion.on_call(call, news, abstains, cx),
            Input::Answers(number, answers) => {
                self.expulsion.on_answers(number, answers, &mut self.persistence, cx);
            }
            Input::DutiesStopped => self.lifecycle.on_duties_stopped(cx),
            Input::AbsenceAnnounced => self.lifecycle.on_announced(cx),
            Input::LeaveReply(reply) => self.lifecycle.on_left(reply, cx),
            Input::NameLost { matching, responses } => self.lifecycle.on_name_lost(matching, responses, cx),
            Input::Join { purpose, texts, replay } => self.joins.begin(purpose, texts, replay, cx),
            Input::Resolved(id, result) => self.joins.on_resolved(id, result, cx),
            Input::JoinReply(number, reply) => self.joins.on_reply(number, reply, cx),
            Input::JoinEnded(outcome) => self.on_join_ended(outcome, cx),
            Input::Mdns(input) => {
                if let Some(discovery) = &mut self.discovery {
                    discovery.handle(input, cx);
                }
            }
            Input::Gossip => self.send_failures.poll(cx),
            Input::Sent(to) => self.send_failures.on_sent(cx.clock.now, to),
            Input::ForcedOut => self.connectivity.solitude.has_removed = true,
            Input::LeadsWithoutQuorum(leads) => self.connectivity.solitude.leads = leads,
            Input::ProgramRefuses(name) => self.connectivity.on_program_refuses(name, cx),
            Input::SendFailed(to, why) => self.send_failures.on_failed(to, why, cx),
            Input::AddressLost { lost, now } => self.on_address_lost(lost, now, cx),
            Input::AddressBack => self.lost_address = None,
            Input::ChangeTags(reply_to, change) => {
                if matches!(reply_to, ReplyTo::Tagged(..)) {
                    self.runtime_tags.on_command(&change);
                }
                self.persistence.change_tags(reply_to, change, cx);
            }
            Input::PublishHealth(reply_to, change) => self.persistence.publish_health(reply_to, &change, cx),
            Input::TagsChanged => self.runtime_tags.persist(cx),
            Input::ConfiguredTags(tags) => self.runtime_tags.on_reload(tags, cx),
            Input::KeyringChanged { token, keys } => self.persistence.save_keyring(token, keys, cx),
            Input::Saved(id, result) => match self.persistence.on_saved(id, result, cx) {
                Some(Saved::Enrollment(client, restart)) => self.lifecycle.restart(client, restart, cx),
                Some(Saved::Expulsion) => self.expulsion.on_saved(result, &mut self.persistence, cx),
                None => {}
            },
            Input::PersistNext => self.persistence.advance(cx),
            Input::File(id, result) => _ = StateFile::Unjoined.on_file(id, result, cx),
        }
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        let discovery = self.discovery.as_ref().map(Discovery::deadline);
        earliest([
            discovery,
            self.lifecycle.deadline(),
            self.seeds.deadline(),
            self.connectivity.deadline(),
            self.persistence.deadline(),
        ])
    }

    #[inline(always)]
    #[expect(clippy::inline_always, reason = "each input reads single fields of it a dozen times")]
    pub(crate) fn report(&self) -> Report<'_> {
        Report {
            state: self.lifecycle.state(),
            restarts_in_place: self.lifecycle.restarts_in_place(),
            is_ready: self.connectivity.is_ready(),
            stale: self.connectivity.stale_reason(),
            incomplete: self.connectivity.incomplete_reason(),
            exited: &self.connectivity.exited,
            is_complete: self.connectivity.misses_no_member(),
            runtime_tags: &self.runtime_tags,
            presumes_failure: self.connectivity.solitude.presumes_failure(),
            partitioned_since: self.connectivity.partitioned_since,
            silence_limit: self.connectivity.silence_limit,
            join_failure: self.joins.last_failure.as_ref(),
            unadvertised_seed: self.joins.unadvertised_seed,
            lost_address: self.lost_address,
            is_tags_file_behind: self.persistence.is_behind(),
        }
    }

    /// Whether the node must refuse all other hosts. A join opens it until that has failed.
    pub(crate) fn is_closed(&self, settings: &Settings, node: &Node) -> bool {
        self.admission.is_closed(settings, node) && !self.joins.is_running()
    }

    /// Refuses a change of the enrollment that another one, or the agent's exit, could overtake.
    fn check_steady(&self) -> Result<(), String> {
        if self.lifecycle.state() != LifecycleState::Running || self.persistence.is_enrolling() {
            return Err("the agent is starting or stopping: try again".to_owned());
        }
        if self.expulsion.is_busy() {
            return Err("a step of 'villein expel' is running on this host: try again".to_owned());
        }
        Ok(())
    }

    /// If that cannot be stored now, the next agent finds it out again.
    fn on_readmitted(&mut self, cx: &mut Cx<'_>) {
        if self.check_steady().is_ok() {
            self.expulsion.store_barred(&mut self.persistence, cx);
        }
    }

    fn enroll(&mut self, client: RequestId, change: &EnrollmentChange, cx: &mut Cx<'_>) {
        match self.check_steady().and_then(|()| enrollment::plan(change, cx)) {
            Ok(Some((path, mut plan))) => {
                // The settings have the seal of the agent's start.
                plan.enrollment.seal = self.expulsion.seal().cloned();
                plan.enrollment.barred = self.expulsion.barred_with(None, cx);
                self.persistence.save_enrollment(client, path, plan, cx);
            }
            other => cx.respond(client, Response::Done(other.map(drop))),
        }
    }

    fn on_tick(&mut self, cx: &mut Cx<'_>) {
        if let Some(discovery) = self.discovery.as_mut().filter(|mdns| mdns.deadline() <= cx.clock.now) {
            discovery.handle(mdns::Input::Tick, cx);
        }
        self.lifecycle.on_tick(cx);
        self.admission.on_tick(cx);
        self.seeds.on_tick(cx);
        self.persistence.on_tick(cx);
        self.joins.forget_rejection(cx);
        self.connectivity.poll(self.send_failures.cannot_send(), cx);
    }

    fn on_address_lost(&mut self, lost: IpAddr, now: Option<IpAddr>, cx: &mut Cx<'_>) {
        self.lost_address = now.is_none().then_some(lost);
        if let Some((discovery, now)) = self.discovery.as_mut().zip(now) {
            discovery.relocate(now);
        }
        self.send_failures.on_address_lost(lost, now, cx);
    }

    fn on_join_ended(&mut self, outcome: JoinOutcome, cx: &mut Cx<'_>) {
        let (purpose, has_joined) = (outcome.purpose, outcome.result.is_ok());
        // A join that had no address to contact succeeds.
        if matches!(purpose, JoinPurpose::Bootstrap { .. }) && outcome.reached.is_empty() {
            return;
        }
        if has_joined {
            self.connectivity.on_joined(outcome.missed);
        }
        if purpose == JoinPurpose::Retry || (purpose == JoinPurpose::Early && has_joined) {
            self.connectivity.on_tried();
        }
        // Multicast discovery finds its hosts again by itself, so they are not kept as seeds.
        if purpose != JoinPurpose::Discovery {
            self.seeds.on_reached(&outcome.reached, cx);
        }
        match purpose {
            JoinPurpose::Start => self.lifecycle.on_start_join(outcome.result, cx),
            JoinPurpose::Retry | JoinPurpose::Early => {
                if self.seeds.on_retried(&outcome, cx) {
                    self.lifecycle.fail(cx);
                }
            }
            JoinPurpose::Healing { .. } => self.seeds.on_healed(cx),
            JoinPurpose::Bootstrap { .. } => {}
            JoinPurpose::Rpc(client) => cx.respond(client, Response::Joined(outcome.result)),
            JoinPurpose::Discovery => Discovery::on_joined(outcome.result, cx),
        }
    }
}

#[cfg(test)]
mod tests;

//! The catalog inside the agent: it follows the node's members, and its messages travel in the node's datagrams and calls.

use std::collections::{BTreeMap, BTreeSet};

use super::Agent;
use crate::cx::effect::{ListPart, ReplyTo};
use crate::cx::fanout::Answers;
use crate::cx::ids::FanOutOwner;
use crate::io::Outbox;
use crate::records::catalog_file::WITHHELD;
use villein_core::catalog::{Action, Input, List, Peer, RequestId};
use villein_core::command::Command;
use villein_core::io::StreamId;
use villein_core::member::CallNews;
use villein_core::text::Text;
use villein_core::time::{Duration, Instant, earliest};
use villein_model::peer::PeerMessage;

/// Time between two looks of the catalog at a member list that keeps changing. Each look reads all members.
const CATALOG_GLANCE: Duration = Duration::from_millis(100);

/// First bytes of a datagram of the catalog. Those of leases are all zero, and those of `doctor` are random.
pub const CATALOG_MARK: [u8; 8] = [0, 0, 0, 0, 0, 0, 0, 1];

/// What the catalog has been told, and what it waits for.
#[derive(Debug, Default)]
pub(super) struct Link {
    /// The members that have changed since, and when it hears of them at the latest. It greets those of a burst together.
    changed: BTreeSet<Text>,
    next_update: Instant,
    /// Whether it knows that these members are all.
    knows_all: bool,
    /// Its requests, by the numbers of their fan-outs.
    requests: BTreeMap<u64, RequestId>,
}

impl Agent {
    /// Whether no instance or leader is missing because this agent has just started.
    pub fn knows_instances(&self) -> bool {
        self.catalog.is_complete()
            && self.parts.catalog_file.is_read()
            && !self.features.duties.report().is_loading_leaders()
    }

    /// Gives the catalog an input, after the members if they have changed.
    pub(super) fn drive_catalog(&mut self, input: Input<'_>, out: &mut Outbox) {
        let (now, mut actions) = (self.clock.now, Vec::new());
        if !self.link.changed.is_empty() {
            self.update_catalog_members(&mut actions);
        }
        self.catalog.handle(now, input, &mut actions);
        self.follow_lists(out);
        with_cx!(self, out, |cx| for action in actions {
            match action {
                Action::Send { to, bytes } => {
                    cx.command(
                        ReplyTo::Nobody,
                        Command::Tell { to, body: [&CATALOG_MARK[..], &bytes].concat().into() },
                    );
                }
                Action::Request { id, to, bytes } => {
                    // Without a member, the fan-out ends at once.
                    let question = cx.node.member(&to).map(|member| (member, PeerMessage::Catalog(&bytes)));
                    self.link.requests.insert(cx.fan_out(FanOutOwner::Catalog, question), id);
                }
            }
        });
    }

    /// Publishes this host's list, if this part has changed it.
    pub(super) fn announce(&mut self, part: ListPart, unix_seconds: u64, out: &mut Outbox) {
        if let Some(list) = with_cx!(self, out, |cx| self.parts.own_list.update(part, cx)) {
            self.drive_catalog(Input::Publish { list, unix_seconds }, out);
        }
    }

    /// Notes that the catalog must hear of a change of this member.
    pub(super) fn queue_for_catalog(&mut self, name: Text) {
        // Nobody may see a returned member with its old list.
        if self.catalog.is_failed_owner(&name) && !self.node.is_gone(&name) {
            self.link.next_update = self.clock.now;
        }
        self.link.changed.insert(name);
    }

    fn update_catalog_members(&mut self, actions: &mut Vec<Action>) {
        self.link.next_update = self.clock.now + CATALOG_GLANCE;
        self.link.knows_all = false;

        let changes = std::mem::take(&mut self.link.changed).into_iter().map(|name| {
            let peer = Peer::named(&self.node, &name);
            (name, peer)
        });
        self.catalog.handle(self.clock.now, Input::MembersChanged(changes.collect()), actions);

        if self.node.verifies_views() {
            let missed = self.catalog.differences_from(Peer::all(&self.node));
            assert!(missed.is_empty(), "the catalog has missed changes of members: {missed:?}");
        }
    }

    /// Gives the catalog an entry of its file.
    pub(super) fn restore_list(&mut self, owner: Text, version: u64, list: List, out: &mut Outbox) {
        if version == WITHHELD {
            // The catalog must know the member first.
            self.drive_catalog(Input::Tick, out);
            self.catalog.reconfirm(self.clock.now, &owner);
            self.follow_lists(out);
        } else {
            self.drive_catalog(Input::Restore(owner, version, list), out);
        }
    }

    pub(super) fn catalog_deadline(&self) -> Option<Instant> {
        if !self.has_started {
            return None;
        }
        // An agent that has just joined must not wait for its first comparison.
        let update_time = if self.catalog.is_syncing() { self.clock.now } else { self.link.next_update };
        let update = (!self.link.changed.is_empty()).then_some(update_time);
        let all_known = self.must_announce_complete().then_some(self.clock.now);
        earliest([update, all_known, self.catalog.deadline()])
    }

    fn must_announce_complete(&self) -> bool {
        self.catalog.is_syncing() && !self.link.knows_all && self.features.cluster.report().is_complete
    }

    pub(super) fn tick_catalog(&mut self, out: &mut Outbox) {
        if self.catalog_deadline().is_none_or(|due| due > self.clock.now) {
            return;
        }
        self.drive_catalog(Input::Tick, out);
        if self.must_announce_complete() {
            self.drive_catalog(Input::MembersComplete, out);
            self.link.knows_all = true;
        }
    }

    /// Answers the request of another catalog.
    pub(super) fn on_catalog_call(&mut self, call: StreamId, news: &CallNews, out: &mut Outbox) {
        let CallNews::Heard { body, .. } = news else { return };
        let response = match PeerMessage::decode(body) {
            Some(PeerMessage::Catalog(request)) => self.catalog.answer(request),
            _ => None,
        };
        with_cx!(self, out, |cx| {
            response.inspect(|response| cx.send(call, &PeerMessage::Catalog(response)));
            cx.hang_up(call);
        });
    }

    pub(super) fn on_catalog_answers(&mut self, number: u64, answers: &Answers, out: &mut Outbox) {
        let Some(id) = self.link.requests.remove(&number) else { return };
        let response = answers.values().flatten().find_map(|body| match PeerMessage::decode(body)? {
            PeerMessage::Catalog(response) => Some(response),
            _ => None,
        });
        self.drive_catalog(Input::Response(id, response), out);
    }
}

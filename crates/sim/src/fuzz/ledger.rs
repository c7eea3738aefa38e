//! Records of a run: commands without an answer, events that each host has delivered, and notes about failed
//! communication.
//!
//! Two rules are checked here: a command is answered once, and an event is delivered once to each process.

use std::collections::{BTreeMap, BTreeSet};

use crate::network::HostId;
use crate::world::{Deed, Sight, Watcher, World};
use villein_core::command::{CommandId, Reply};
use villein_core::io::Action;
use villein_core::member::Event;
use villein_core::note::Note;
use villein_core::text::Text;

/// Notes of a node that cannot read the messages of another, or whose messages the other cannot read.
const COMPLAINTS: [&str; 5] =
    ["PacketRefused", "ProbeTcpFailed", "PushPullFailed", "RejoinRefused", "StreamRefused"];

#[derive(Debug, Default)]
pub(super) struct Ledger {
    waiting: BTreeMap<CommandId, HostId>,
    answered: BTreeSet<CommandId>,
    /// Events and queries by host, Lamport time and name.
    heard: BTreeSet<(HostId, u64, Text)>,
    /// Hosts that have reported why they cannot communicate with another.
    complained: BTreeSet<HostId>,
    notes: Vec<(HostId, Note)>,
}

impl Ledger {
    /// Whether all commands have been answered, apart from those of processes that have ended.
    pub(super) fn is_settled(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Whether an event or a query of this name was delivered to this host.
    pub(super) fn has_heard(&self, host: HostId, name: &str) -> bool {
        self.heard.iter().any(|(by, _, heard)| *by == host && heard.as_bytes() == name.as_bytes())
    }

    /// Whether this host has reported why it cannot communicate with another, since the last call of
    /// [`forget`](Ledger::forget).
    pub(super) fn has_complained(&self, host: HostId) -> bool {
        self.complained.contains(&host)
    }

    /// Removes all notes and reports.
    pub(super) fn forget(&mut self) {
        self.notes.clear();
        self.complained.clear();
    }

    fn on_action(&mut self, host: HostId, action: &Action<'_>) {
        match action {
            Action::Reply { id, reply } => {
                assert!(self.answered.insert(*id), "a command was answered twice");
                self.waiting.remove(id);
                if matches!(reply, Reply::Joined { failures, .. } if !failures.is_empty()) {
                    self.complained.insert(host);
                }
            }
            Action::Event(Event::User { ltime, name, .. }) => {
                assert!(self.heard.insert((host, *ltime, name.clone())), "{name} was delivered twice");
            }
            Action::Event(Event::Query { key, name, .. }) => {
                self.heard.insert((host, key.ltime, name.clone()));
            }
            Action::Note(note) => {
                if COMPLAINTS.contains(&note.name()) {
                    self.complained.insert(host);
                }
                self.notes.push((host, (*note).clone()));
            }
            _ => {}
        }
    }
}

impl Watcher for Ledger {
    fn see(&mut self, world: &World, sight: &Sight<'_>) {
        match sight {
            Sight::Deed(Deed::Tell(host, id, _)) if world.node(*host).is_some() => {
                self.waiting.insert(*id, *host);
            }
            Sight::Action(host, action) => self.on_action(*host, action),
            Sight::Ended(ended) => {
                self.waiting.retain(|_, host| host != ended);
                self.heard.retain(|(host, ..)| host != ended);
            }
            _ => {}
        }
    }
}

//! Knowledge about one member that only the Serf layer has.
//!
//! A member has two statuses. The plain one follows Serf's rules, from intents and from the membership layer, and is what
//! other nodes are told. The other one is what the application sees; it differs only while the member has announced an
//! [absence](super::absence), or while its leave is [only concluded](Entry::is_leave_concluded). The invariant: `status` is what [`Entry::show`] makes of the other fields.

use super::intents::{By, IntentTime, Kind};
use crate::member::Status;
use xxhash_rust::xxh64::xxh64;

/// One member. There may be very many entries, so they have 16 bytes.
#[derive(Clone, Debug)]
pub(super) struct Entry {
    /// Status that the application sees.
    pub(super) status: Status,
    /// Status by Serf's rules.
    pub(super) plain: Status,
    pub(super) phase: Phase,
    pub(super) memory: Memory,
    /// Kind of the last accepted intent about the member. `by` and `ltime` say how late it was [`intent_time`](Entry::intent_time).
    pub(super) kind: Kind,
    by: By,
    /// Whether no message has said that the member leaves. The state of a partitioned node may list it by mistake.
    is_unannounced: bool,
    pub(super) ltime: u64,
}

/// How this node knows a member that is here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Memory {
    /// The membership layer has found the member.
    Found,
    /// Only the snapshot names the member.
    Old,
    /// The snapshot names the member, and so does another node.
    Shared,
}

/// Progress of the last absence that a member has announced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// There is none, or a leave has followed it.
    None,
    /// The next agent is expected.
    Restarting,
    /// The member has just said that its host shuts down, and is still here.
    Going,
    /// The host is expected.
    Away,
    /// The member was expected in vain.
    Overdue,
    /// The next agent has just announced itself. Accusations against the one before it may still arrive.
    Returning,
    /// The member has announced that it is back, or its leave may belong to a word that has not arrived yet.
    Back,
}

impl Phase {
    /// Status that the application sees of a member with this plain one.
    pub(super) fn shows(self, plain: Status) -> Status {
        match (self, plain.is_here()) {
            (Phase::None, _) | (Phase::Back, false) => plain,
            (Phase::Going, true) => Status::Leaving,
            // Nodes that have not heard of a return go on saying that the member left. A real leave ends the phase.
            (Phase::Restarting | Phase::Returning, _)
            | (Phase::Away | Phase::Overdue | Phase::Back, true) => Status::Alive,
            (Phase::Going | Phase::Away, false) => Status::Left,
            (Phase::Overdue, false) => Status::Failed,
        }
    }

    /// Whether the member still has time to come back.
    pub(super) fn is_expected(self) -> bool {
        matches!(self, Phase::Restarting | Phase::Going | Phase::Away)
    }

    /// Whether the member has announced an absence, and not yet its end.
    pub(super) fn is_open(self) -> bool {
        self.is_expected() || self == Phase::Overdue
    }
}

impl Entry {
    /// A member without an absence, whose last intent was this one.
    pub(super) fn new(
        plain: Status,
        memory: Memory,
        kind: Kind,
        IntentTime { ltime, by }: IntentTime,
    ) -> Entry {
        let is_unannounced = by == By::Conclusion;
        let mut entry =
            Entry { status: plain, plain, phase: Phase::None, memory, kind, by, is_unannounced, ltime };
        entry.show();
        entry
    }

    pub(super) fn intent_time(&self) -> IntentTime {
        IntentTime { ltime: self.ltime, by: self.by }
    }

    /// Records an accepted intent.
    pub(super) fn hear(&mut self, kind: Kind, intent_time: IntentTime) {
        (self.kind, self.by, self.ltime) = (kind, intent_time.by, intent_time.ltime);
    }

    /// Records an accepted intent to leave.
    pub(super) fn hear_leave(&mut self, intent_time: IntentTime) {
        // A state repeats an announced leave at a later time, which does not make it less certain.
        let is_announced = self.kind == Kind::Leave && self.plain == Status::Leaving && !self.is_unannounced;
        self.is_unannounced = intent_time.by == By::Conclusion && !is_announced;
        self.hear(Kind::Leave, intent_time);
        self.plain = if self.plain.is_here() { Status::Leaving } else { Status::Left };
    }

    /// Records a leave that is too old to count. It may be the announcement from which the known one was concluded.
    pub(super) fn hear_old_leave(&mut self, intent_time: IntentTime) {
        if intent_time.by == By::Message && intent_time.ltime == self.status_ltime() {
            self.is_unannounced = false;
        }
    }

    /// Lets the last intent count again if it is a leave, and the member was found after it. The application sees no change
    /// until the member goes.
    pub(super) fn resume_leave(&mut self) {
        if self.kind == Kind::Leave && self.plain == Status::Alive {
            self.plain = Status::Leaving;
            self.is_unannounced = true;
        }
    }

    /// Whether the member is still here, and only another node's state says that it has left. It stays alive for the
    /// application until it refutes that or goes, because an operator may have forced it out on the other side of a partition.
    pub(super) fn is_leave_concluded(&self) -> bool {
        self.plain == Status::Leaving && self.is_unannounced
    }

    /// Whether the member has joined after this Lamport time. A state does not say whether its time is that of a join:
    /// the next one after a leave may be what its sender has concluded.
    pub(super) fn has_joined_after(&self, ltime: u64) -> bool {
        self.kind == Kind::Join && self.ltime > ltime.saturating_add(u64::from(self.by != By::Message))
    }

    /// Sets the status that the application sees. A member of an earlier life is alive until it is found or gone, or says
    /// itself that its host shuts down.
    pub(super) fn show(&mut self) {
        let plain = if self.is_leave_concluded() { Status::Alive } else { self.plain };
        let is_heard = self.memory == Memory::Found || self.phase == Phase::Going;
        self.status = if is_heard { self.phase.shows(plain) } else { Status::Alive };
    }

    /// Whether a state lists the member among those that left. A member that has announced its return is not listed,
    /// even if the membership layer has not found it yet. Readers of the state would conclude that it left after its
    /// return.
    pub(super) fn is_listed_as_left(&self) -> bool {
        self.plain == Status::Left && self.kind == Kind::Leave
    }

    /// Fingerprint of what is known about the member. Not every node knows the members that are gone, so these count
    /// only if `departed` is set. Members of an earlier life do not count.
    pub(super) fn fingerprint(&self, name: &[u8], gone: bool) -> u64 {
        if self.memory != Memory::Found {
            return 0;
        }
        let kind = u64::from(self.plain == Status::Leaving || self.is_listed_as_left());
        if self.plain.is_here() || gone { xxh64(name, self.status_ltime() << 1 | kind) } else { 0 }
    }

    /// Lamport time that a state gives for the member. Readers add one for a member that left (gossip.md 13.13). If
    /// this node has added one itself, that is taken back here. Otherwise any two nodes would drive each other's clocks
    /// on forever. That holds while the member is still leaving too: a reader that has missed the leave would take the
    /// later time for a return, ignore the leave from then on, and report the member as failed.
    pub(super) fn status_ltime(&self) -> u64 {
        let is_later = matches!(self.plain, Status::Leaving | Status::Left) && self.by == By::Conclusion;
        self.ltime.saturating_sub(u64::from(is_later))
    }
}

//! This agent's replica of the terms of all duties (leaders.md): it stores them, and logs and counts each move.
//!
//! `own` reports the terms of this host, `announce` sends them to all members, and `repair` finds what was missed.
//! `downtime` ends the terms that this host could not end because it died.
//!
//! Invariant: an agent that knows no term has no timer and writes no file.

mod announce;
mod downtime;
mod own;
mod repair;

pub(super) use self::own::Candidacy;

use self::announce::Announcer;
use self::downtime::Downtime;
use self::repair::Repair;
use super::LEASE_MARK;
use crate::cx::Cx;
use crate::cx::effect::ReplyTo;
use crate::cx::fanout::Answers;
use crate::cx::state_file::{Outcome, StateFile};
use crate::limits::SPREAD_AT_ONCE;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use villein_core::command::Command;
use villein_core::member::{MemberHead, Status};
use villein_core::note::Level;
use villein_core::text::Text;
use villein_core::time::{Duration, Instant, earliest};
use villein_model::io::{FileContents, FileId};
use villein_model::leaders::{Table, Term, TermId};
use villein_model::peer::PeerMessage;
use villein_model::text::escape;

/// Time for which a move waits for the previous leader's reason before it is logged, and a change before it is stored. An
/// announcement reaches 5,000 members sooner.
const MOVE_SETTLE: Duration = Duration::from_secs(3);

#[derive(Debug)]
pub(super) struct Replica {
    pub(super) table: Table,
    /// Moves since this agent started, by duty.
    pub(super) counts: BTreeMap<Text, MoveCounts>,
    phase: Phase,
    announcer: Announcer,
    repair: Repair,
    /// New terms, each with the time at which its move is logged even without a reason.
    unlogged: BTreeMap<TermId, Instant>,
    save_at: Option<Instant>,
    /// Time at which this host ends those of its terms that no guard holds.
    expire_at: Option<Instant>,
    downtime: Option<Downtime>,
}

/// Numbers of moves of one duty.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct MoveCounts {
    pub(crate) planned: u64,
    pub(crate) unplanned: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// The agent has not started, or does not announce this protocol.
    Off,
    Reading,
    Running,
}

impl Replica {
    pub(super) fn new(seed: [u8; 32]) -> Replica {
        Replica {
            table: Table::default(),
            counts: BTreeMap::new(),
            phase: Phase::Off,
            announcer: Announcer::default(),
            repair: Repair::new(seed),
            unlogged: BTreeMap::new(),
            save_at: None,
            expire_at: None,
            downtime: None,
        }
    }

    pub(super) fn start(&mut self, cx: &mut Cx<'_>) {
        if cx.node.local_member().versions.is_agent() {
            self.phase = if StateFile::Leaders.open(true, cx) { Phase::Reading } else { Phase::Running };
        }
    }

    /// Whether leaders may be missing because this agent has just started.
    #[inline]
    pub(super) fn is_loading(&self) -> bool {
        self.phase == Phase::Reading || self.repair.is_loading()
    }

    /// Whether some members have not been sent the last change of this host yet.
    pub(super) fn is_announcing(&self) -> bool {
        self.announcer.is_in_first_pass()
    }

    /// A missing or damaged file counts as empty.
    pub(super) fn on_file(
        &mut self,
        id: FileId,
        result: &Result<Option<FileContents>, &str>,
        cx: &mut Cx<'_>,
    ) {
        if let Some(Outcome::Read(file)) = StateFile::Leaders.on_file(id, result, cx) {
            let stored = file.and_then(Table::decode).unwrap_or_default();
            self.merge(stored.terms, cx);
            if let Some(heartbeat) = stored.heartbeat {
                self.restore_heartbeat(heartbeat, cx);
            }
            self.phase = Phase::Running;
        }
    }

    /// Adds reports of terms, and returns whether they have changed anything.
    pub(super) fn merge(&mut self, terms: Vec<Term>, cx: &Cx<'_>) -> bool {
        if self.phase == Phase::Off {
            return false;
        }
        let (now, revision) = (cx.clock.now, self.table.revision());
        let new = self.table.merge(terms);
        if self.table.revision() == revision {
            return false;
        }
        self.unlogged.extend(new.into_iter().map(|id| (id, now + MOVE_SETTLE)));
        self.save_at = earliest([self.save_at, Some(now + MOVE_SETTLE)]);
        self.expire_at.get_or_insert(now + cx.voters.lease_time);
        self.repair.on_change(now);
        true
    }

    /// Marks the unplanned moves and the overlaps of a duty, so that no host warns of them any more.
    pub(super) fn dismiss(&mut self, duty: &Text, cx: &mut Cx<'_>) -> Result<(), String> {
        let name = escape::line(duty);
        if !self.table.terms().iter().any(|term| term.id.duty == *duty) {
            return Err(format!("no duty is named '{name}'; see 'villein duties'"));
        }
        let moves = self.table.moves().filter(|one| one.to.id.duty == *duty);
        let counted = moves.filter(|one| one.counts_as_failure() || one.counts_as_overlap());
        let marked: Vec<Term> = counted.map(|one| Term { is_claimed: true, ..one.to.clone() }).collect();
        for term in &marked {
            self.announcer.add(term.id.clone());
        }
        if self.merge(marked, cx) {
            cx.log(Level::Info, "agent", &format!("an operator has dismissed the failovers of duty {name}"));
        }
        Ok(())
    }

    /// Lets new or restarted members compare their terms at once. Only leaders do so, or thousands of agents would.
    pub(super) fn greet<'a>(&self, names: impl IntoIterator<Item = &'a Text>, cx: &mut Cx<'_>) {
        if self.table.open().any(|term| *term.node == *cx.node.name()) {
            for name in names.into_iter().take(SPREAD_AT_ONCE) {
                repair::send_digest(name, &self.table, cx);
            }
        }
    }

    pub(super) fn on_digest(&mut self, from: &[u8], digest: u32, cx: &mut Cx<'_>) {
        if self.phase == Phase::Running && digest != self.table.digest() {
            self.repair.exchange(from, &self.table, cx);
        }
    }

    /// Ends the exchange that this agent has started.
    pub(super) fn on_answers(&mut self, answers: &Answers, cx: &Cx<'_>) {
        self.repair.on_exchanged(cx.clock.now);
        for body in answers.values().flatten() {
            if let Some(PeerMessage::Terms(terms)) = PeerMessage::decode(body) {
                self.merge(terms, cx);
            }
        }
    }

    fn on_tick(&mut self, cx: &mut Cx<'_>) {
        self.announcer.on_tick(&self.table, cx);
        if self.phase != Phase::Running {
            return;
        }
        self.repair.on_tick(&self.table, cx);
        self.log_moves(cx.clock.now, cx);
        if self.save_at.is_some_and(|at| at <= cx.clock.now) {
            self.save(cx);
        }
    }

    /// Logs the moves whose reason is known, or that are due by this time.
    fn log_moves(&mut self, until: Instant, cx: &mut Cx<'_>) {
        self.unlogged.retain(|id, due| {
            let Some(one) = self.table.move_to(id) else { return false };
            if one.from.end.is_none() && until < *due {
                return true;
            }
            let counts = self.counts.entry(id.duty.clone()).or_default();
            *(if one.is_planned() { &mut counts.planned } else { &mut counts.unplanned }) += 1;
            let text = format!("duty {} {}", id.duty, one.describe());
            cx.log(Level::Warn, "agent", &escape::line(text.as_bytes()));
            false
        });
    }

    fn save(&mut self, cx: &mut Cx<'_>) {
        if self.save_at.take().is_some() {
            StateFile::Leaders.write(self.table.encode(self.heartbeat(cx)), cx);
            self.counts.retain(|duty, _| self.table.terms().iter().any(|term| term.id.duty == *duty));
        }
    }

    /// The process is about to exit.
    pub(super) fn close(&mut self, cx: &mut Cx<'_>) {
        if self.phase == Phase::Running {
            self.log_moves(Instant::NEVER, cx);
            self.save(cx);
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        let running = earliest([self.repair.deadline(), self.save_at, self.unlogged.values().min().copied()]);
        earliest([
            self.announcer.deadline(),
            self.expire_at,
            running.filter(|_| self.phase == Phase::Running),
        ])
    }
}

/// Whether a member is another agent that replicates terms now.
fn is_peer(member: &MemberHead<'_>, cx: &Cx<'_>) -> bool {
    member.status == Status::Alive && member.versions.is_agent() && *member.name != *cx.node.name()
}

fn send(to: SocketAddr, message: &[u8], cx: &mut Cx<'_>) {
    cx.command(ReplyTo::Nobody, Command::Tell { to, body: [&LEASE_MARK[..], message].concat().into() });
}

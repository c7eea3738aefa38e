//! Notes of the node: they become log lines, counters, and the journal of failures.

use super::Agent;
use crate::cx::faults::{FailedFile, Fault};
use crate::features::{duties, store};
use crate::io::Outbox;
use crate::problems::cluster::absence;
use std::net::SocketAddr;
use villein_core::note::{Component, Level, Note};
use villein_core::text::Text;
use villein_core::time::Duration;
use villein_model::text::escape;

/// Shortest stall of a host that is reported as a problem. Its peers mark it as failed well before.
const STANDSTILL: Duration = Duration::from_secs(5);

impl Agent {
    pub(super) fn on_note(&mut self, note: &Note, out: &mut Outbox) {
        let (kind, count) = match note {
            Note::MoreAlike { name, count } => (*name, *count as u64),
            Note::QueueFull { dropped, .. } => (note.name(), *dropped as u64),
            _ => (note.name(), 1),
        };
        *self.counters.notes.entry(kind).or_default() += count;
        let component = match note.component() {
            Component::Memberlist => "memberlist",
            Component::Serf => "serf",
        };
        self.parts.history.journal.on_note(note, |name| self.node.absence(name), self.clock.now);
        with_cx!(self, out, |cx| self.parts.doctor.on_note(note, cx));
        match note {
            Note::SnapshotFailed { why } => {
                self.faults.record(Fault::WriteFailed(FailedFile::Snapshot, why.clone()), self.clock.now);
            }
            Note::Overslept { late } if *late >= STANDSTILL => {
                self.faults.record(Fault::Stalled(*late), self.clock.now);
                self.parts.departures.on_stall(*late, self.clock.now);
            }
            _ => {}
        }
        if let Some(observer) = &mut self.observer {
            observer.on_note(note, component, self.clock, &self.log);
        }
        // Changes of the cluster are all logged. Faults of other nodes are limited, because they could go on without
        // end.
        let speaker = (note.level(), component);
        if note.level() == Level::Info || self.log.admits(note.name(), speaker, self.clock.now) {
            let mut text = note.to_string();
            if let Some(path) = &self.settings.snapshot_path
                && note.is_about_snapshot()
            {
                text = format!("{text} in {}", path.display());
            }
            self.log(note.level(), component, &escape::line(text.as_bytes()), out);
        }
        match note {
            Note::MemberFailed { name, .. } => self.log_failure(name, out),
            Note::MemberForcedLeft { name, .. } => self.send(duties::Input::MemberForcedLeft(name), out),
            Note::MemberRestarted { name } => {
                self.parts.history.changes.on_restarted(name, self.clock.now);
                self.send(duties::Input::MemberRestarted(name), out);
                self.send(store::Input::Joined(name), out);
            }
            _ => {}
        }
    }

    /// Says who noticed a failure, and by what. Serf's line about it has no room for that.
    fn log_failure(&mut self, name: &Text, out: &mut Outbox) {
        with_cx!(self, out, |cx| {
            let Some(member) = cx.node.member(name) else { return };
            let why = match (cx.stale, cx.node.absence(name)) {
                (Some(stale), _) => format!("the cause is unknown, because {stale}"),
                (None, Some(absence)) => format!("it {}", absence::describe(absence).1),
                (None, None) => self.parts.history.journal.describe(
                    name,
                    SocketAddr::new(member.addr.ip(), member.port),
                    cx.clock.now,
                ),
            };
            let text = format!("{name} has failed: {why}");
            cx.log_sparingly("failures", (Level::Warn, "agent"), &escape::line(text.as_bytes()));
        });
    }
}

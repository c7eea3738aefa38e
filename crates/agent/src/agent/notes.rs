//! Notes of the node: they become log lines, counters, and the journal of failures.

use super::Agent;
use crate::cx::Cx;
use crate::io::Outbox;
use crate::ops::why::absence;
use crate::text::escape;
use std::net::SocketAddr;
use villein_core::note::{Component, Level, Note};
use villein_core::text::Text;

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
        self.journal.on_note(note, |name| self.node.absence(name), self.clock.now);
        with_cx!(self, out, |cx| {
            self.doctor.on_note(note, cx);
            crate::ops::status::local::on_note(note, cx);
        });
        if let Some(witness) = &mut self.witness {
            witness.on_note(note, component, self.clock, &self.log);
        }
        // Changes of the cluster are all logged. Faults of other nodes are limited, because they could go on without
        // end.
        let speaker = (note.level(), component);
        if note.level() == Level::Info || self.log.admits(note.name(), speaker, self.clock.now) {
            let mut text = note.to_string();
            if let Some(path) = &self.config.sources.merged.snapshot_path
                && note.is_about_snapshot()
            {
                text = format!("{text} in {}", path.display());
            }
            with_cx!(self, out, |cx| cx.log(note.level(), component, &escape::line(text.as_bytes())));
        }
        match note {
            Note::MemberFailed { name, .. } => self.tell_failure(name, out),
            Note::MemberRestarted { name } => {
                self.overseer.history.add(name, "restarted", self.clock.now);
                with_cx!(self, out, |cx| self.duties.on_joined(name, cx));
            }
            _ => {}
        }
    }

    /// Says who noticed a failure, and by what. Serf's line about it has no room for that.
    fn tell_failure(&mut self, name: &Text, out: &mut Outbox) {
        with_cx!(self, out, |cx| {
            let member = cx.node.members().find(|member| member.name == *name);
            let Some(member) = member else { return };
            let why = match (cx.stale, cx.node.absence(name)) {
                (Some((_, doubt)), _) => format!("but {doubt}"),
                (None, Some(absence)) => format!("it {}", absence::describe(absence).1),
                (None, None) => {
                    cx.journal.describe(name, SocketAddr::new(member.addr.ip(), member.port), cx.clock.now)
                }
            };
            let text = format!("{name} has failed: {why}");
            cx.log_sparingly("failures", (Level::Warn, "agent"), &escape::line(text.as_bytes()));
        });
    }
}

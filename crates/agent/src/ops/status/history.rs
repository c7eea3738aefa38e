//! Changes of members during the last day, apart from events, which would push them out.
//!
//! Invariant: the history is bounded, and in the order of time.

use crate::cx::Cx;
use crate::limits::{HISTORY, HISTORY_TOGETHER, WHY_DAY};
use crate::model::service::{self, SERVICES};
use crate::model::tags::UNAVAILABLE_TAG;
use std::collections::{BTreeMap, VecDeque};
use villein_core::member::{Absence, Event, Member, MemberEventKind};
use villein_core::text::Text;
use villein_core::time::Instant;

#[derive(Debug, Default)]
pub(crate) struct History {
    changes: VecDeque<Change>,
    /// The last user event.
    pub(super) event: Option<(Instant, Text)>,
    /// Why members take no work, as last seen.
    out: BTreeMap<Text, Text>,
    /// The tags with the services of members, as last seen.
    services: BTreeMap<Text, Text>,
    /// Time at which this agent met its first other member.
    met: Option<Instant>,
}

#[derive(Clone, Debug)]
pub(super) struct Change {
    pub(super) at: Instant,
    pub(super) name: Text,
    pub(super) what: ChangeKind,
}

/// What has happened to a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ChangeKind {
    Started,
    Restarted,
    Joined,
    ShutDown,
    Left,
    Failed,
    Reaped,
    Tags,
    /// Its services have changed in this way.
    Services(String),
    InService,
    /// It is out of service, with this value of its tag.
    OutOfService(Text),
}

impl ChangeKind {
    /// The predicate of a sentence about one member, or about several.
    pub(super) fn describe(&self, is_plural: bool) -> String {
        let (was, its, takes) = if is_plural { ("were", "their", "take") } else { ("was", "its", "takes") };
        match self {
            ChangeKind::Started => "started its agent".to_owned(),
            ChangeKind::Restarted => "restarted".to_owned(),
            ChangeKind::Joined => "joined".to_owned(),
            ChangeKind::ShutDown => format!("{was} shut down"),
            ChangeKind::Left => "left".to_owned(),
            ChangeKind::Failed => "failed".to_owned(),
            ChangeKind::Reaped => format!("{was} forgotten"),
            ChangeKind::Tags => format!("changed {its} tags"),
            ChangeKind::Services(changes) => format!("(service {changes})"),
            ChangeKind::InService => format!("{takes} work again"),
            ChangeKind::OutOfService(why) => format!("{takes} no work: {why}"),
        }
    }
}

impl History {
    /// Records the start of this agent.
    pub(crate) fn on_started(&mut self, name: &[u8], now: Instant) {
        self.add(name, ChangeKind::Started, now);
    }

    pub(crate) fn on_restarted(&mut self, name: &[u8], now: Instant) {
        self.add(name, ChangeKind::Restarted, now);
    }

    fn add(&mut self, name: &[u8], what: ChangeKind, now: Instant) {
        self.changes.push_back(Change { at: now, name: name.into(), what });
        self.changes.drain(..self.changes.len().saturating_sub(HISTORY));
    }

    pub(crate) fn on_event(&mut self, event: &Event, cx: &Cx<'_>) {
        match event {
            Event::User { name, .. } => {
                self.event = Some((cx.clock.now, name.clone()));
            }
            Event::Members { kind, members } => {
                for member in members {
                    if let Some(what) = self.change(*kind, member, cx) {
                        self.add(&member.name, what, cx.clock.now);
                    }
                }
            }
            _ => {}
        }
    }

    fn change(&mut self, kind: MemberEventKind, member: &Member, cx: &Cx<'_>) -> Option<ChangeKind> {
        let out = member.tags.get(UNAVAILABLE_TAG.as_bytes()).filter(|_| kind != MemberEventKind::Reap);
        let before = match out {
            Some(why) => self.out.insert(member.name.clone(), why.clone()),
            None => self.out.remove(&member.name),
        };
        let (now, services) = (cx.clock.now, self.change_of_services(kind, member));
        Some(match kind {
            MemberEventKind::Join if *member.name == *cx.node.name() => return None,
            // The first members that an agent meets were there before it.
            MemberEventKind::Join if now.since(*self.met.get_or_insert(now)) < HISTORY_TOGETHER => {
                return None;
            }
            MemberEventKind::Join => ChangeKind::Joined,
            MemberEventKind::Leave if cx.node.absence(&member.name) == Some(Absence::Away) => {
                ChangeKind::ShutDown
            }
            MemberEventKind::Leave => ChangeKind::Left,
            MemberEventKind::Failed => ChangeKind::Failed,
            MemberEventKind::Reap => ChangeKind::Reaped,
            MemberEventKind::Update if before.as_ref() == out => {
                services.map_or(ChangeKind::Tags, ChangeKind::Services)
            }
            MemberEventKind::Update => out.cloned().map_or(ChangeKind::InService, ChangeKind::OutOfService),
        })
    }

    fn change_of_services(&mut self, kind: MemberEventKind, member: &Member) -> Option<String> {
        let before = match member.tags.get(SERVICES.as_bytes()).filter(|_| kind != MemberEventKind::Reap) {
            Some(tag) => self.services.insert(member.name.clone(), tag.clone()),
            None => self.services.remove(&member.name),
        };
        let (before, now) = (service::read(&before.unwrap_or_default()), service::of(&member.tags));
        let changed = now
            .iter()
            .filter(|new| !before.iter().any(|old| (&old.name, old.state) == (&new.name, new.state)));
        let changed = changed.map(|new| format!("{} {}", new.name, new.state.reason().unwrap_or("is well")));
        let gone = before.iter().filter(|old| !now.iter().any(|new| new.name == old.name));
        let all: Vec<String> = changed.chain(gone.map(|old| format!("{} is removed", old.name))).collect();
        (!all.is_empty()).then(|| all.join(", "))
    }

    /// The changes of the last day, the newest first.
    pub(super) fn recent(&self, now: Instant) -> impl Iterator<Item = &Change> {
        self.changes.iter().rev().take_while(move |change| now.since(change.at) < WHY_DAY)
    }
}

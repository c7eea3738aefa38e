//! Reports to handlers and `/v1/events` the members and services that disappeared while no agent was running.
//!
//! A new agent reports every member and service that it finds, but it cannot report what it never sees. So the members known
//! to listeners are saved in `SNAPSHOT.members`, and the next agent compares them with its member list once that is reliable.
//!
//! Invariant: applying the events of all runs in order yields the present members and services.

use crate::cx::Cx;
use crate::cx::ids::FileOwner;
use crate::io::{Contents, FileContents, FileId, FileOp};
use crate::model::records;
use crate::model::service::SERVICES;
use crate::model::service::changes::{self, Changes};
use crate::model::service::instance::{self, Instance};
use crate::ops::Input;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use villein_core::internal::holds_member_events;
use villein_core::member::{Event, Member, MemberEventKind, Status, Tags, Versions, WireAddr};
use villein_core::text::Text;
use villein_core::wire::native;

/// First bytes of the file. The members follow in postcard.
const MAGIC: &[u8] = b"villein members 1\n";

#[derive(Debug, Default)]
pub(crate) struct CatchUp {
    /// The operation on the file that is under way.
    busy: Option<FileId>,
    is_reading: bool,
    /// Whether the present input is the start of the agent.
    is_starting: bool,
    /// Whether handlers know of a change that the file lacks.
    is_outdated: bool,
    /// Members as listeners knew them before the start, until they are compared.
    inherited: BTreeMap<Text, Inherited>,
    /// Members that this agent has reported, while any are inherited.
    reported: BTreeSet<Text>,
    /// Members whose events are still being coalesced, with the services that listeners know. The file has them as alive, so
    /// that the next agent reports a departure that this one did not get to.
    unreported: BTreeMap<Text, Member>,
    /// Whether the file lacks a change of services, which does not wait for those events.
    has_early_change: bool,
    /// Tags with which failed members were reported. A change just before the failure is in the node, but in no event.
    failed_with: BTreeMap<Text, Tags>,
    /// State of the node at the last comparison.
    compared: Option<(u64, usize, usize, bool)>,
}

#[derive(Debug)]
struct Inherited {
    member: Member,
    /// Otherwise only the snapshot has it, from which a client of `/v1/events` gets its first record.
    is_known_to_handlers: bool,
    /// The member in the snapshot, if the file has it too. After a power failure, either may be older.
    restored: Option<Member>,
}

/// What one kind of listeners has missed.
#[derive(Debug, Default)]
pub(crate) struct Missed {
    pub(crate) is_for_handlers: bool,
    pub(crate) members: Vec<Event>,
    pub(crate) services: Vec<Instance>,
}

/// A member in the file.
#[derive(Serialize, Deserialize)]
struct Stored {
    name: Text,
    addr: SocketAddr,
    has_failed: bool,
    tags: Tags,
    versions: [u8; 6],
}

impl CatchUp {
    #[inline]
    pub(crate) fn handle(&mut self, input: Input, cx: &mut Cx<'_>) {
        match input {
            Input::Restore => self.start(cx),
            Input::Exit => self.close(cx),
            _ => {}
        }
    }

    /// Begins to read the file. The node has restored the members of its snapshot.
    fn start(&mut self, cx: &mut Cx<'_>) {
        self.is_starting = true;
        let Some(path) = cx.settings.state_file("members") else { return };
        if cx.settings.answers_http {
            let restored = cx
                .node
                .members()
                .filter(|member| member.status != Status::Left && *member.name != *cx.node.name());
            let inherit = |member: Member| {
                (member.name.clone(), Inherited { member, is_known_to_handlers: false, restored: None })
            };
            self.inherited = restored.map(inherit).collect();
        }
        if cx.settings.is_state_copied || cx.settings.answers_http || handlers_keep_lists(cx) {
            let id = cx.ids.new_file(FileOwner::CatchUp);
            cx.out.file(id, path, if cx.settings.is_state_copied { FileOp::Remove } else { FileOp::Read });
            (self.busy, self.is_reading) = (Some(id), true);
        }
    }

    /// Whether reports must wait for the next input. That brings the events that the previous agent has left queued, which
    /// handlers must get first.
    pub(crate) fn defers_reports(&mut self) -> bool {
        std::mem::take(&mut self.is_starting)
    }

    /// A file that cannot be read counts as empty. A failed write is not repeated before the next change.
    pub(crate) fn on_file(&mut self, id: FileId, result: &Result<Option<FileContents>, &str>) {
        if self.busy.take_if(|busy| *busy == id).is_some()
            && std::mem::take(&mut self.is_reading)
            && let Ok(Some(FileContents(file))) = result
        {
            for member in decode(file) {
                let restored = self.inherited.remove(&member.name).map(|inherited| inherited.member);
                self.inherited
                    .insert(member.name.clone(), Inherited { member, is_known_to_handlers: true, restored });
            }
        }
    }

    /// Takes note of a change that only `service-change` has reported so far, and of whether it has changed any service.
    pub(crate) fn on_changed(&mut self, kind: MemberEventKind, mut member: Member, changes_services: bool) {
        self.has_early_change |= changes_services;
        if kind == MemberEventKind::Failed {
            self.failed_with.insert(member.name.clone(), member.tags.clone());
        } else {
            self.failed_with.remove(&member.name);
        }
        if matches!(kind, MemberEventKind::Leave | MemberEventKind::Reap) {
            member.tags.remove(SERVICES.as_bytes());
        }
        self.unreported.insert(member.name.clone(), Member { status: Status::Alive, ..member });
    }

    /// Takes note of a member event that listeners have got.
    pub(crate) fn on_reported(&mut self, kind: MemberEventKind, members: &[Member]) {
        self.is_outdated |= kind != MemberEventKind::Update;
        if self.is_reading || !self.inherited.is_empty() {
            self.reported.extend(members.iter().map(|member| member.name.clone()));
        }
    }

    /// Compares the inherited members of which the node knows the truth by now, and keeps the file up to date.
    pub(crate) fn on_tick(&mut self, changes: &mut Changes, cx: &mut Cx<'_>) -> Vec<Missed> {
        if self.is_reading {
            return Vec::new();
        }
        let (is_settled, mut missed) = (!holds_member_events(cx.node), Vec::new());
        if is_settled {
            self.unreported.clear();
            let state = || (cx.node.changes(), cx.node.awaited(), self.reported.len(), cx.node.others_live());
            if let Some(state) = (!self.inherited.is_empty() || !self.reported.is_empty()).then(state)
                && self.compared.replace(state) != Some(state)
            {
                missed = self.compare(changes, cx);
            }
        }
        if self.busy.is_none() && (self.has_early_change || is_settled && self.is_outdated) {
            (self.has_early_change, self.is_outdated) = (false, false);
            // Without handlers, the write at the exit is enough: after a crash, clients of `/v1/events` start anew.
            if handlers_keep_lists(cx) {
                self.write(cx);
            }
        }
        missed
    }

    /// Writes the file before the process exits.
    fn close(&mut self, cx: &mut Cx<'_>) {
        if !holds_member_events(cx.node) {
            self.unreported.clear();
        }
        let is_outdated = self.is_outdated || self.has_early_change;
        if !self.is_reading && (cx.settings.answers_http || is_outdated && handlers_keep_lists(cx)) {
            self.write(cx);
        }
    }

    fn compare(&mut self, changes: &mut Changes, cx: &Cx<'_>) -> Vec<Missed> {
        let (node, reported) = (cx.node, &self.reported);
        // An agent that has met nobody cannot tell who is gone. A member that is alive will be reported.
        let is_decided = |name: &Text, _: &mut Inherited| {
            let is_alive = || {
                node.member(name)
                    .is_some_and(|member| matches!(member.status, Status::Alive | Status::Leaving))
            };
            reported.contains(name) || node.others_live() && !is_alive()
        };
        let mut missed = [false, true].map(|is_for_handlers| Missed { is_for_handlers, ..Missed::default() });
        for (name, Inherited { member: before, is_known_to_handlers, restored }) in
            self.inherited.extract_if(.., is_decided)
        {
            let now = node.member(&name).filter(|member| member.status != Status::Left);
            let covered = [instances(Some(&before)), instances(now.as_ref())].concat();
            missed[0].services.extend(changes::gone(&instances(restored.as_ref()), &covered));
            missed[usize::from(is_known_to_handlers)].add(before, now, reported.contains(&name), changes);
            self.is_outdated = true;
        }
        if self.inherited.is_empty() {
            self.reported.clear();
        }
        missed.into()
    }

    fn write(&mut self, cx: &mut Cx<'_>) {
        let Some(path) = cx.settings.state_file("members") else { return };
        let is_reported = |member: &Member| member.status != Status::Left && !cx.node.awaits(&member.name);
        let mut known: BTreeMap<Text, Member> =
            cx.node.members().filter(is_reported).map(|member| (member.name.clone(), member)).collect();
        for (name, tags) in &self.failed_with {
            known.entry(name.clone()).and_modify(|member| member.tags.clone_from(tags));
        }
        known.extend(self.unreported.clone());
        for (name, Inherited { member, .. }) in &self.inherited {
            let now = known.insert(name.clone(), member.clone());
            // Listeners may know both the old services and the new ones.
            let has_news = self.unreported.contains_key(name) || self.reported.contains(name);
            if let Some(tag) =
                now.filter(|_| has_news).and_then(|mut now| now.tags.remove(SERVICES.as_bytes()))
            {
                let old =
                    known.get_mut(name).expect("it was just added").tags.entry(SERVICES.into()).or_default();
                *old = [&old[..], b";", &tag].concat().into();
            }
        }
        let id = cx.ids.new_file(FileOwner::CatchUp);
        cx.out.file(id, path, FileOp::Keep(Contents(&encode(known.into_values()))));
        self.busy = Some(id);
    }
}

impl Missed {
    /// Adds the difference between what listeners knew of a member, and what they are told otherwise.
    fn add(&mut self, before: Member, now: Option<Member>, is_reported: bool, changes: &mut Changes) {
        let known = instances(Some(&before));
        self.services.extend(changes::gone(&known, &instances(now.as_ref())));
        if is_reported {
            return;
        }
        // A member that is there and was not reported has failed.
        let failed = changes.on_members(MemberEventKind::Failed, now.as_slice());
        self.services.extend(failed.into_iter().filter(|instance| !known.contains(instance)));
        let (kind, member) = match (before.status, now) {
            (Status::Failed, Some(_)) => return,
            (_, Some(now)) => (MemberEventKind::Failed, now),
            (Status::Failed, None) => (MemberEventKind::Reap, before),
            (_, None) => (MemberEventKind::Leave, Member { status: Status::Left, ..before }),
        };
        let same_kind = self.members.iter_mut().find_map(|event| match event {
            Event::Members { kind: other, members } if *other == kind => Some(members),
            _ => None,
        });
        match same_kind {
            Some(members) => members.push(member),
            None => self.members.push(Event::Members { kind, members: vec![member] }),
        }
    }
}

fn instances(member: Option<&Member>) -> Vec<Instance> {
    instance::of(&member.map(records::of_member))
}

/// Whether any handler is told when a member or a service goes.
fn handlers_keep_lists(cx: &Cx<'_>) -> bool {
    let departures = [MemberEventKind::Leave, MemberEventKind::Failed]
        .map(|kind| Event::Members { kind, members: Vec::new() });
    let mut filters = cx.settings.dynamic.handlers.iter().map(|handler| &handler.filter);
    filters.any(|filter| filter.names_services() || departures.iter().any(|event| filter.matches(event)))
}

fn encode(members: impl Iterator<Item = Member>) -> Vec<u8> {
    let stored = |member: Member| Stored {
        addr: member.socket_addr(),
        has_failed: member.status == Status::Failed,
        name: member.name,
        tags: member.tags,
        versions: member.versions.0,
    };
    let mut file = MAGIC.to_vec();
    native::append(&members.map(stored).collect::<Vec<_>>(), &mut file);
    file
}

/// The members in a file; none if it is damaged.
pub fn decode(file: &[u8]) -> Vec<Member> {
    let stored = file.strip_prefix(MAGIC).and_then(|rest| postcard::from_bytes::<Vec<Stored>>(rest).ok());
    let member = |Stored { name, addr, has_failed, tags, versions }| Member {
        name,
        addr: WireAddr::from_ip(addr.ip()),
        port: addr.port(),
        tags,
        status: if has_failed { Status::Failed } else { Status::Alive },
        versions: Versions(versions),
    };
    stored.unwrap_or_default().into_iter().map(member).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn member() -> impl Strategy<Value = Member> {
        let text = || prop::collection::vec(any::<u8>(), 0..6).prop_map(Text::from);
        let parts = (
            text(),
            any::<[u8; 4]>(),
            any::<u16>(),
            prop::collection::btree_map(text(), text(), 0..3),
            any::<bool>(),
        );
        parts.prop_map(|(name, ip, port, tags, has_failed)| Member {
            name,
            addr: WireAddr::from_ip(ip.into()),
            port,
            tags,
            status: if has_failed { Status::Failed } else { Status::Alive },
            versions: Versions::ours(5),
        })
    }

    proptest! {
        #[test]
        fn a_file_is_read_whole_or_not_at_all(members in prop::collection::vec(member(), 0..4), cut in 1..200_usize) {
            let file = encode(members.iter().cloned());
            prop_assert_eq!(decode(&file), members);
            prop_assert_eq!(decode(&file[..file.len().saturating_sub(cut)]), []);
        }
    }
}

//! Reports to handlers and `/v1/events` the members that disappeared while no agent was running.
//!
//! A new agent reports every member that it finds, but it cannot report what it never sees. So the members known
//! to listeners are saved in `SNAPSHOT.members`, and the next agent compares them with its member list once that is reliable.
//! The file also stores the tags of which [`ServiceEvents`] has reported the services.
//!
//! Invariant: applying the events of all runs in order yields the present members.

use super::service_events::{Audience, ServiceEvents};
use crate::cx::part::{Input, Part};
use crate::cx::state_file::{Outcome, StateFile};
use crate::cx::{Cx, host_records};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use villein_core::Node;
use villein_core::member::{Event, Member, MemberEventKind, MemberHead, Status, Tags, Versions, WireAddr};
use villein_core::text::Text;
use villein_model::io::{FileContents, FileId};
use villein_model::service::{Provider, SERVICES};

/// First bytes of the file. The members follow in postcard.
const MAGIC: &[u8] = b"villein members 1\n";

#[derive(Debug, Default)]
pub(crate) struct CatchUp {
    is_reading: bool,
    /// Whether handlers know of a change that the file lacks.
    is_outdated: bool,
    /// The members whose entries in the file may be outdated.
    changed: BTreeSet<Text>,
    /// Whether one of them has joined. If a power loss undid that, handlers would miss its departure.
    has_arrival: bool,
    written: Written,
    has_appended: bool,
    /// Members as listeners knew them before the start, until they are compared.
    inherited: BTreeMap<Text, (Member, Audience)>,
    /// Members that this agent has reported, while any are inherited.
    reported: BTreeSet<Text>,
    /// Members whose events are still being coalesced. The file has them as alive, so
    /// that the next agent reports a departure that this one did not get to.
    unreported: BTreeMap<Text, Member>,
    /// State of the node at the last comparison.
    compared: Option<(u64, usize, usize, bool)>,
}

/// What this run has done to the file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Written {
    /// It has not kept the file up to date, so the next write must be complete.
    #[default]
    Nothing,
    /// The file lacks at most the `changed` members.
    Maintained,
    /// A write has failed.
    Lost,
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
    /// Begins to read the file. The node has restored the members of its snapshot.
    fn start(&mut self, events: &mut ServiceEvents, cx: &mut Cx<'_>) {
        if cx.settings.answers_http {
            let is_restored =
                |member: &Member| member.status != Status::Left && *member.name != *cx.node.name();
            for member in cx.node.members().filter(is_restored) {
                self.inherit(member, Audience::Streams, events);
            }
        }
        self.is_reading = StateFile::Members.open(cx.settings.answers_http || handlers_keep_lists(cx), cx);
    }

    pub(crate) fn is_read(&self) -> bool {
        !self.is_reading
    }

    /// Whether changes that were handed to the disk must be written again.
    pub(crate) fn has_lost_changes(&self) -> bool {
        self.written == Written::Lost
    }

    fn on_file(
        &mut self,
        id: FileId,
        result: &Result<Option<FileContents>, &str>,
        events: &mut ServiceEvents,
        cx: &mut Cx<'_>,
    ) {
        let outcome = StateFile::Members.on_file(id, result, cx);
        if let Some(Outcome::Written(_, Err(_))) = outcome {
            self.written = Written::Lost;
            self.is_outdated = true;
        }

        if let Some(Outcome::Read(file)) = outcome {
            self.is_reading = false;
            for member in decode(file.unwrap_or_default()) {
                self.inherit(member, Audience::All, events);
            }
        }
    }

    fn inherit(&mut self, member: Member, audience: Audience, events: &mut ServiceEvents) {
        events.inherit(Provider::new(member.clone(), None), audience);
        self.inherited.insert(member.name.clone(), (member, audience));
    }

    /// Takes note of a change whose member event is still being coalesced.
    pub(crate) fn on_changed(&mut self, member: Member) {
        self.touch(&member.name);
        self.unreported.insert(member.name.clone(), Member { status: Status::Alive, ..member });
    }

    /// Takes note of a member event that listeners have got.
    pub(crate) fn on_reported(&mut self, kind: MemberEventKind, members: &[Member]) {
        self.is_outdated |= kind != MemberEventKind::Update;
        self.has_arrival |= kind == MemberEventKind::Join;
        for member in members {
            self.touch(&member.name);
        }

        if self.is_reading || !self.inherited.is_empty() {
            self.reported.extend(members.iter().map(|member| member.name.clone()));
        }
    }

    fn touch(&mut self, name: &Text) {
        if self.written == Written::Maintained {
            self.changed.insert(name.clone());
        }
    }

    /// The events for the inherited members of which the node knows the truth by now.
    pub(crate) fn missed(&mut self, node: &Node) -> Vec<(Event, Audience)> {
        if self.is_reading || node.holds_member_events() {
            return Vec::new();
        }
        while let Some((name, _)) = self.unreported.pop_last() {
            self.touch(&name);
        }
        if self.inherited.is_empty() {
            self.reported.clear();
            return Vec::new();
        }
        let state = (node.changes(), node.awaited(), self.reported.len(), node.others_live());
        if self.compared.replace(state) == Some(state) { Vec::new() } else { self.compare(node) }
    }

    fn compare(&mut self, node: &Node) -> Vec<(Event, Audience)> {
        // An agent that has met nobody cannot tell who is gone. A member that is alive will be reported.
        let is_decided = |name: &Text, _: &mut (Member, Audience)| {
            self.reported.contains(name)
                || node.others_live()
                    && !MemberHead::named(node, name).is_some_and(|member| member.status.is_here())
        };
        let mut missed: Vec<((MemberEventKind, Audience), Vec<Member>)> = Vec::new();
        for (name, (before, audience)) in self.inherited.extract_if(.., is_decided).collect::<Vec<_>>() {
            self.is_outdated = true;
            self.touch(&name);

            // A member that is there and was not reported has failed.
            let (kind, member) =
                match (before.status, node.member(&name).filter(|now| now.status != Status::Left)) {
                    _ if self.reported.contains(&name) => continue,
                    (Status::Failed, Some(_)) => continue,
                    (_, Some(now)) => (MemberEventKind::Failed, now),
                    (Status::Failed, None) => (MemberEventKind::Reap, before),
                    (_, None) => (MemberEventKind::Leave, Member { status: Status::Left, ..before }),
                };
            match missed.iter_mut().find(|(group, _)| *group == (kind, audience)) {
                Some((_, members)) => members.push(member),
                None => missed.push(((kind, audience), vec![member])),
            }
        }
        missed
            .into_iter()
            .map(|((kind, audience), members)| (Event::Members { kind, members }, audience))
            .collect()
    }

    /// Brings the file up to date. A change of services does not wait for member events.
    fn save(&mut self, events: &mut ServiceEvents, cx: &mut Cx<'_>) {
        let can_wait = events.unsaved.tags.is_empty() && !self.has_lost_changes();
        let is_blocked = events.unsaved.must_wait || !StateFile::Members.is_at_rest(cx);
        if is_blocked || can_wait && cx.node.holds_member_events() {
            return;
        }

        let mut unsaved = std::mem::take(&mut events.unsaved.tags);
        unsaved.names.extend(std::mem::take(&mut self.changed));
        unsaved.has_arrival |= std::mem::take(&mut self.has_arrival);
        self.is_outdated = false;

        if !handlers_keep_lists(cx) {
            // The write at the exit is enough: after a crash, clients of `/v1/events` start anew.
            self.written = Written::Nothing;
        } else if self.written == Written::Maintained && StateFile::Members.can_append(cx) {
            let bytes = host_records::amendment(&unsaved.names, &self.entries(&unsaved.names, events, cx));
            StateFile::Members.append(bytes, unsaved.has_arrival, cx);
            self.has_appended = true;
        } else {
            self.write(events, cx);
            self.written = Written::Maintained;
        }
    }

    /// Writes the file before the process exits.
    fn close(&mut self, events: &ServiceEvents, cx: &mut Cx<'_>) {
        if !cx.node.holds_member_events() {
            self.unreported.clear();
        }

        // An earlier release reads no amendments.
        let is_outdated = self.is_outdated || !events.unsaved.tags.is_empty();
        let is_needed =
            self.has_appended || cx.settings.answers_http || is_outdated && handlers_keep_lists(cx);
        if is_needed && !self.is_reading {
            self.write(events, cx);
        }
    }

    fn write(&self, events: &ServiceEvents, cx: &mut Cx<'_>) {
        if StateFile::Members.path(cx.settings).is_none() {
            return;
        }
        let others = self.unreported.keys().chain(self.inherited.keys()).chain(events.hosts()).cloned();
        let hosts = MemberHead::all(cx.node).map(|member| member.name.into()).chain(others).collect();
        StateFile::Members.write(host_records::whole(MAGIC, &self.entries(&hosts, events, cx)), cx);
    }

    fn entries(&self, hosts: &BTreeSet<Text>, events: &ServiceEvents, cx: &Cx<'_>) -> Vec<Stored> {
        hosts.iter().filter_map(|name| self.as_reported(name, events, cx)).map(Stored::from).collect()
    }

    /// A member as listeners know it.
    fn as_reported(&self, name: &Text, events: &ServiceEvents, cx: &Cx<'_>) -> Option<Member> {
        let is_reported = |member: &Member| member.status != Status::Left && !cx.node.awaits(name);
        let pending = self.inherited.get(name).map(|(member, _)| member).or(self.unreported.get(name));
        let known = pending.cloned().or_else(|| cx.node.member(name).filter(is_reported));

        // Its services are reported apart from its status.
        if let Some(Provider { member, .. }) = events.known(name).filter(|host| host.tag().is_some()).last() {
            return Some(Member { status: known.as_ref().unwrap_or(member).status, ..member.clone() });
        }
        let mut member = known?;
        member.tags.remove(SERVICES.as_bytes());
        Some(member)
    }
}

impl Part for CatchUp {
    type Peers<'a> = &'a mut ServiceEvents;

    #[inline(always)]
    fn handle(&mut self, input: Input<'_>, events: Self::Peers<'_>, cx: &mut Cx<'_>) {
        match input {
            Input::Restore => self.start(events, cx),
            Input::Tick if self.is_outdated || !events.unsaved.tags.is_empty() => self.save(events, cx),
            Input::Exit => self.close(events, cx),
            Input::File(id, result) => self.on_file(id, result, events, cx),
            _ => {}
        }
    }
}

/// Whether any handler is told when a member or a service goes.
fn handlers_keep_lists(cx: &Cx<'_>) -> bool {
    let departures = [MemberEventKind::Leave, MemberEventKind::Failed]
        .map(|kind| Event::Members { kind, members: Vec::new() });
    let mut filters = cx.settings.dynamic.handlers.iter().map(|handler| &handler.filter);
    filters.any(|filter| filter.names_services() || departures.iter().any(|event| filter.matches(event)))
}

impl From<Member> for Stored {
    fn from(member: Member) -> Stored {
        Stored {
            addr: member.socket_addr(),
            has_failed: member.status == Status::Failed,
            name: member.name,
            tags: member.tags,
            versions: member.versions.0,
        }
    }
}

/// The members in a file; none if it is damaged.
pub fn decode(file: &[u8]) -> Vec<Member> {
    let member = |Stored { name, addr, has_failed, tags, versions }| Member {
        name,
        addr: WireAddr::from_ip(addr.ip()),
        port: addr.port(),
        tags,
        status: if has_failed { Status::Failed } else { Status::Alive },
        versions: Versions(versions),
    };
    host_records::decode(MAGIC, file, |stored: &Stored| &stored.name).into_iter().map(member).collect()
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
            let file = host_records::whole(MAGIC, &members.iter().cloned().map(Stored::from).collect::<Vec<_>>());
            prop_assert_eq!(decode(&file), members);
            prop_assert_eq!(decode(&file[..file.len().saturating_sub(cut)]), []);
        }
    }
}

//! Reports the changes of the catalog's instances to listeners, and keeps what they know in `SNAPSHOT.catalog`.
//!
//! The next agent starts its catalog from that file, so the instances of failed and restarting hosts are not lost when all
//! agents restart together. It reports all instances that it finds, and those of the file that are gone.
//!
//! Invariant: applying the events of all runs in order yields the instances of the catalog.

use super::status::history::History;
use crate::cx::Cx;
use crate::cx::ids::FileOwner;
use crate::io::{Contents, FileContents, FileId, FileOp};
use crate::limits::{CATALOG_REPORTED, CATALOG_WRITE_DELAY, CATALOG_WRITE_RATE};
use crate::model::records;
use crate::model::service::endpoint::Endpoint;
use crate::model::service::instance::{self, Instance, state};
use crate::model::service::{State, changes};
use crate::ops::Input;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use villein_core::internal::catalog::{List, Lists, Size};
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};
use villein_core::wire::native;
use villein_rpc::response::Member;

/// First bytes of the file. For each host, its name, its address, and the version and instances of its list follow in postcard.
const MAGIC: &[u8] = b"villein catalog 1\n";

#[derive(Debug, Default)]
pub(crate) struct CatalogWatch {
    /// The hosts with instances, as they were last reported.
    seen: BTreeMap<Text, Seen>,
    /// The hosts that may differ from that.
    backlog: BTreeSet<Text>,
    /// Whether everything that was there at the start has been reported.
    has_caught_up: bool,
    /// The operation on the file that is under way, and whether that reads it.
    busy: Option<FileId>,
    is_reading: bool,
    /// When the file should be written, if it lacks a change, and the earliest time that its size allows.
    due: Option<Instant>,
    next_write: Instant,
}

#[derive(Debug)]
struct Seen {
    member: Member,
    list: Arc<List>,
    /// Whether only an earlier run has reported it.
    is_inherited: bool,
}

impl Seen {
    /// Its endpoints, except those that are the same in `other`. Decoding is expensive, and most changes affect one instance.
    fn endpoints_except(&self, other: Option<&Seen>) -> impl Iterator<Item = Endpoint> {
        let others = other.map_or(&[][..], |other| other.list.instances());
        let differing = self.list.instances().iter().filter(|one| {
            !others.binary_search_by(|other| other.id.cmp(&one.id)).is_ok_and(|at| others[at] == **one)
        });
        differing.filter_map(Endpoint::read)
    }

    fn instances_except(&self, other: Option<&Seen>) -> Vec<Instance> {
        self.endpoints_except(other).filter_map(|endpoint| instance::on(&self.member, &endpoint)).collect()
    }
}

impl CatalogWatch {
    #[inline]
    pub(crate) fn handle(&mut self, input: Input, cx: &mut Cx<'_>) {
        match input {
            Input::Restore => self.start(cx),
            Input::Exit => self.flush(cx),
            _ => {}
        }
    }

    /// Begins to read the file. One that was copied from another host is removed instead.
    fn start(&mut self, cx: &mut Cx<'_>) {
        let has_room = cx.settings.catalog_room != Size::default();
        let Some(path) = cx.settings.state_file("catalog").filter(|_| has_room) else {
            return;
        };
        let id = cx.ids.new_file(FileOwner::Catalog);
        cx.out.file(id, path, if cx.settings.is_state_copied { FileOp::Remove } else { FileOp::Read });
        (self.busy, self.is_reading) = (Some(id), true);
    }

    pub(crate) fn is_read(&self) -> bool {
        !self.is_reading
    }

    /// Returns the lists in the file, if it has just been read. A failed write is not repeated before the next change.
    pub(crate) fn on_file(
        &mut self,
        id: FileId,
        result: &Result<Option<FileContents>, &str>,
    ) -> Vec<(Text, u64, List)> {
        let was_reading =
            self.busy.take_if(|busy| *busy == id).is_some() && std::mem::take(&mut self.is_reading);
        let (true, Ok(Some(FileContents(file)))) = (was_reading, result) else { return Vec::new() };
        let inherit = |(name, addr, version, list): (Text, Vec<u8>, u64, List)| {
            let member = Member { name: name.clone(), addr, status: "alive".into(), ..Member::default() };
            self.seen.insert(name.clone(), Seen { member, list: Arc::new(list.clone()), is_inherited: true });
            self.backlog.insert(name.clone());
            (name, version, list)
        };
        decode(file).into_iter().map(inherit).collect()
    }

    pub(crate) fn on_changed(&mut self, owners: BTreeSet<Text>) {
        self.backlog.extend(owners);
    }

    /// The state of an instance depends on that of its host.
    pub(crate) fn on_members(&mut self, lists: &Lists) {
        self.backlog.extend(lists.iter().map(|(owner, _)| owner.clone()));
    }

    pub(crate) fn deadline(&self, knows_instances: bool) -> Option<Instant> {
        (!self.backlog.is_empty() || !self.has_caught_up)
            .then_some(Instant::ORIGIN)
            .or(self.write_time())
            .filter(|_| knows_instances)
    }

    fn write_time(&self) -> Option<Instant> {
        self.due.filter(|_| self.busy.is_none()).map(|due| due.max(self.next_write))
    }

    /// Returns the next changes, and writes the file when there are no more.
    pub(crate) fn on_tick(&mut self, history: &mut History, cx: &mut Cx<'_>) -> Vec<Instance> {
        let (mut changes, mut work) = (Vec::new(), 0);
        while work < CATALOG_REPORTED
            && let Some(owner) = self.backlog.pop_first()
        {
            work += self.compare(&owner, &mut changes, history, cx);
        }
        self.has_caught_up |= self.backlog.is_empty();
        if self.backlog.is_empty() && self.write_time().is_some_and(|at| at <= cx.clock.now) {
            self.flush(cx);
        }
        changes
    }

    /// Appends the changes of one host. Returns the number of instances that it had to look at.
    fn compare(
        &mut self,
        owner: &Text,
        changes: &mut Vec<Instance>,
        history: &mut History,
        cx: &Cx<'_>,
    ) -> usize {
        let member = cx
            .node
            .member(owner)
            .map(|member| records::of_member(&member))
            .filter(|member| member.status != "left");
        let list = cx.lists.get(owner).filter(|list| !list.instances().is_empty());
        let now = member.clone().zip(list.cloned()).map(|(member, list)| Seen {
            member,
            list,
            is_inherited: false,
        });
        let before = self.seen.remove(owner);
        let [old_list, new_list] =
            [&before, &now].map(|seen| seen.as_ref().map(|seen| (&seen.list, &seen.member.addr)));
        let is_same_list = old_list == new_list;
        let is_same_host =
            before.iter().zip(&now).all(|(old, new)| !old.is_inherited && old.member == new.member);
        let mut work = 1;
        if !(is_same_list && is_same_host) {
            let [old, new] = [(&before, &now), (&now, &before)].map(|(seen, other)| {
                let other = other.as_ref().filter(|_| is_same_host);
                seen.as_ref().map(|seen| seen.instances_except(other)).unwrap_or_default()
            });
            work += before.iter().chain(&now).map(|seen| seen.list.instances().len()).sum::<usize>();
            let found = if before.as_ref().is_some_and(|before| before.is_inherited) {
                [changes::gone(&old, &new), new].concat()
            } else {
                let retagged = retagged(before.as_ref(), now.as_ref());
                changes::between(&old, new, |one| retagged.contains(instance::id(one).as_bytes()))
            };
            // An instance that has moved to the tag is still there.
            let tagged = instance::of(&member);
            let moved = |one: &Instance| {
                tagged.iter().find(|other| one.state == state::GONE && is_same_place(one, other))
            };
            changes.extend(found.into_iter().map(|one| moved(&one).cloned().unwrap_or(one)));
        }
        if !is_same_list && self.has_caught_up && member.is_some() {
            history.on_instances(owner, states_between(before.as_ref(), now.as_ref()), cx.clock.now);
        }
        if !is_same_list {
            // After a crash, a stream begins anew, but a handler must hear that an instance has gone.
            let has_handler =
                cx.settings.dynamic.handlers.iter().any(|handler| handler.filter.names_services());
            let due = if has_handler { cx.clock.now } else { cx.clock.now + CATALOG_WRITE_DELAY };
            self.due = Some(self.due.map_or(due, |earlier| earlier.min(due)));
        }
        self.seen.extend(now.map(|now| (owner.clone(), now)));
        work
    }

    /// Whether listeners know an instance from the catalog, so that its entry in the tag must not be reported too.
    pub(crate) fn covers(&self, tagged: &Instance) -> bool {
        self.seen
            .get(&tagged.host)
            .is_some_and(|seen| seen.instances_except(None).iter().any(|one| is_same_place(one, tagged)))
    }

    /// Writes the file if it lacks a change.
    fn flush(&mut self, cx: &mut Cx<'_>) {
        let is_outdated = self.due.take().is_some();
        let Some(path) = cx.settings.state_file("catalog").filter(|_| is_outdated) else { return };
        // The version must be that of these very instances.
        let version =
            |name: &Text, list| if cx.lists.get(name) == Some(list) { cx.lists.version(name) } else { 1 };
        let hosts = self
            .seen
            .iter()
            .map(|(name, Seen { member, list, .. })| (name, &member.addr, version(name, list), &**list));
        let mut file = MAGIC.to_vec();
        native::append(&hosts.collect::<Vec<_>>(), &mut file);
        let id = cx.ids.new_file(FileOwner::Catalog);
        cx.out.file(id, path, FileOp::Keep(Contents(&file)));
        self.busy = Some(id);
        self.next_write =
            cx.clock.now + Duration::from_millis(250) * (file.len() * 4 / CATALOG_WRITE_RATE) as u32;
    }
}

fn is_same_place(one: &Instance, other: &Instance) -> bool {
    one.addr == other.addr && one.service == other.service
}

/// The IDs of the instances whose own tags have changed.
fn retagged<'a>(before: Option<&'a Seen>, now: Option<&'a Seen>) -> BTreeSet<&'a [u8]> {
    let all = |seen: Option<&'a Seen>| seen.into_iter().flat_map(|seen| seen.list.instances());
    let before: BTreeMap<_, _> = all(before).map(|one| (&one.id, &one.definition)).collect();
    all(now)
        .filter(|one| before.get(&one.id).is_some_and(|old| **old != one.definition))
        .map(|one| &*one.id)
        .collect()
}

/// The labels of the instances whose own state has changed, with the new one.
fn states_between(before: Option<&Seen>, now: Option<&Seen>) -> Vec<(String, Option<State>)> {
    let [before, now]: [BTreeMap<String, State>; 2] = [(before, now), (now, before)].map(|(seen, other)| {
        let differing = seen.into_iter().flat_map(|seen| seen.endpoints_except(other));
        differing.map(|one| (one.label(), one.service.state)).collect()
    });
    let changed = now.iter().filter(|(label, state)| before.get(*label) != Some(state));
    let gone = before.keys().filter(|label| !now.contains_key(*label));
    changed
        .map(|(label, state)| (label.clone(), Some(*state)))
        .chain(gone.map(|label| (label.clone(), None)))
        .collect()
}

/// The hosts in a file; none if it is damaged.
pub fn decode(file: &[u8]) -> Vec<(Text, Vec<u8>, u64, List)> {
    file.strip_prefix(MAGIC).and_then(|rest| postcard::from_bytes(rest).ok()).unwrap_or_default()
}

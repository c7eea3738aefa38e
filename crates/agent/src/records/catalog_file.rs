//! `SNAPSHOT.catalog`: the lists of the catalog, as listeners know them.
//!
//! The next agent starts its catalog from it, so the instances of failed and restarting hosts are not lost when all agents
//! restart together. It also tells that agent which instances listeners must hear are gone.
//!
//! Invariant: a power loss undoes neither a drain, nor the arrival of an instance that a handler knows, once they are written.

use super::service_events::{Audience, ServiceEvents};
use crate::cx::file_stamps::{FileKey, FileStamp, FileStamps};
use crate::cx::part::{Input, Part};
use crate::cx::state_file::{Outcome, StateFile};
use crate::cx::{Cx, host_records};
use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;
use villein_core::catalog::List;
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};
use villein_model::io::{FileContents, FileId};
use villein_model::records;
use villein_model::service::Provider;
use villein_rpc::response::Member;

/// Hosts whose new versions wait for the next write of the catalog's file. Beyond that, it is written whole.
const CATALOG_RESTAMPED: usize = 2048;

/// Time before the catalog's file is written, so that a change is passed on first and several share a write.
const CATALOG_WRITE_DELAY: Duration = Duration::from_secs(1);

/// First bytes of the file. For each host, its name, its address, and the version and instances of its list follow in postcard.
const MAGIC: &[u8] = b"villein catalog 1\n";

/// Version of an entry which only says that the list of its host is withheld. It is invalid, so release 0.4 skips the entry.
pub(crate) const WITHHELD: u64 = 0;

/// Begins the name of an entry that has the stamp of a generated file in place of an address. Its version is [`WITHHELD`], and
/// no member has its name, so earlier releases ignore it.
const STAMP_PREFIX: &str = "\0file ";

/// A host's name and address, and the version and instances of its list.
type Entry<Name, Instances> = (Name, Vec<u8>, u64, Instances);

#[derive(Debug, Default)]
pub(crate) struct CatalogFile {
    is_reading: bool,
    /// The lists that have just been read, each with its host and version, until the catalog takes them.
    restored: Vec<(Text, u64, List)>,
    /// When the file should be written, if it lacks a change.
    due: Option<Instant>,
    /// Whether that write waits for the previous one, or for handlers.
    is_blocked: bool,
    /// Whether the next write is for a drain that this agent confirms, or for what a generated file shows.
    is_urgent: bool,
    /// Whether a power loss could drop what was appended.
    has_volatile_tail: bool,
    /// The hosts whose versions or marks have changed. That causes no event, and waits for the next write.
    restamped: BTreeSet<Text>,
    /// Whether they have become too many, so that the next write must be complete.
    has_lost_track: bool,
}

impl CatalogFile {
    pub(crate) fn take_restored(&mut self) -> Vec<(Text, u64, List)> {
        std::mem::take(&mut self.restored)
    }

    /// Stores and syncs all changes without the usual delay. After a crash, no other member may be left that knows of them.
    pub(crate) fn hurry(&mut self, stamps: &FileStamps, now: Instant) {
        self.is_urgent = true;
        if self.is_outdated() || self.has_volatile_tail || stamps.has_news_for_catalog() {
            self.due = Some(now);
        }
    }

    pub(crate) fn on_restamped(&mut self, hosts: BTreeSet<Text>) {
        self.restamped.extend(hosts);
        if self.restamped.len() > CATALOG_RESTAMPED {
            self.restamped.clear();
            self.has_lost_track = true;
        }
    }

    pub(crate) fn is_urgent(&self) -> bool {
        self.is_urgent
    }

    pub(crate) fn is_outdated(&self) -> bool {
        self.due.is_some()
    }

    pub(crate) fn is_read(&self) -> bool {
        !self.is_reading
    }

    /// Returns the lists in the file, if it has just been read.
    fn on_file(
        &mut self,
        id: FileId,
        result: &Result<Option<FileContents>, &str>,
        events: &mut ServiceEvents,
        cx: &mut Cx<'_>,
    ) -> Vec<(Text, u64, List)> {
        let outcome = StateFile::Catalog.on_file(id, result, cx);
        if let Some(Outcome::Written(_, Err(_))) = outcome {
            self.due = Some(cx.clock.now);
        }

        let Some(Outcome::Read(file)) = outcome else { return Vec::new() };
        self.is_reading = false;
        let inherit = |(name, addr, version, list): (Text, Vec<u8>, u64, List)| {
            let member = records::to_member(&Member { name: name.clone(), addr, ..Member::default() });
            events.inherit(Provider::new(member, Some(&Arc::new(list.clone()))), Audience::All);
            (name, version, list)
        };

        let (stamps, hosts) = split_stamps(file.unwrap_or_default());
        for (file, stamp) in stamps {
            cx.file_stamps.on_read_from_catalog(file, stamp);
        }
        hosts.into_iter().map(inherit).collect()
    }

    fn save(&mut self, events: &mut ServiceEvents, cx: &mut Cx<'_>) {
        let mut unsaved = std::mem::take(&mut events.unsaved.lists);
        unsaved.names.extend(std::mem::take(&mut self.restamped));
        let is_durable = self.is_urgent || unsaved.has_drain || unsaved.has_arrival && has_handler(cx);
        let stamped = cx.file_stamps.commit_to_catalog();
        self.due = None;
        self.is_urgent = false;

        if !std::mem::take(&mut self.has_lost_track) && StateFile::Catalog.can_append(cx) {
            let mut entries = entries(&unsaved.names, events, cx);
            entries.extend(stamped.iter().filter_map(|file| stamp_entry(*file, cx)));
            let names = unsaved.names.iter().cloned().chain(stamped.into_iter().map(stamp_name)).collect();
            let bytes = host_records::amendment(&names, &entries);
            StateFile::Catalog.append(bytes, is_durable, cx);
            self.has_volatile_tail = !is_durable;
        } else {
            write_whole(events, cx);
            self.has_volatile_tail = false;
        }
    }
}

impl Part for CatalogFile {
    type Peers<'a> = &'a mut ServiceEvents;

    #[inline(always)]
    fn handle(&mut self, input: Input<'_>, events: Self::Peers<'_>, cx: &mut Cx<'_>) {
        if let Input::File(id, result) = input {
            self.restored = self.on_file(id, result, events, cx);
            return;
        }

        let now = cx.clock.now;
        if !events.unsaved.lists.is_empty() {
            let is_prompt = self.is_urgent || events.unsaved.lists.has_drain || has_handler(cx);
            self.due = if is_prompt { Some(now) } else { self.due.or(Some(now + CATALOG_WRITE_DELAY)) };
        }

        match input {
            Input::Restore => {
                self.is_reading = StateFile::Catalog.open(true, cx);
            }
            Input::Tick if self.due.is_some_and(|at| at <= now) && !events.has_backlog() => {
                self.is_blocked = events.unsaved.must_wait || !StateFile::Catalog.is_at_rest(cx);
                if !self.is_blocked {
                    self.save(events, cx);
                }
            }
            // Versions change, and lists are withheld, without any event. An earlier release reads no amendments.
            Input::Exit => {
                // A generated file may show instances that are still in the backlog, and so not in this file.
                if !events.has_backlog() {
                    cx.file_stamps.commit_to_catalog();
                }
                let knows_own_version = events.is_ready() || cx.lists.version(&cx.settings.node.name) > 0;
                if self.is_outdated() || knows_own_version && StateFile::Catalog.exists(cx) {
                    write_whole(events, cx);
                }
            }
            _ => {}
        }
    }

    fn deadline(&self) -> Option<Instant> {
        if self.is_blocked { None } else { self.due }
    }
}

/// After a crash, a stream begins anew, but a handler must hear that an instance has gone.
fn has_handler(cx: &Cx<'_>) -> bool {
    cx.settings.dynamic.handlers.iter().any(|handler| handler.filter.names_services())
}

fn write_whole(events: &ServiceEvents, cx: &mut Cx<'_>) {
    if StateFile::Catalog.path(cx.settings).is_none() {
        return;
    }
    let hosts = events.hosts().chain(cx.lists.emptied()).chain(cx.lists.withheld());
    let hosts = hosts.chain([&cx.settings.node.name]).cloned().collect();
    let mut entries = entries(&hosts, events, cx);
    entries.extend(cx.file_stamps.in_catalog().keys().filter_map(|file| stamp_entry(*file, cx)));
    StateFile::Catalog.write(host_records::whole(MAGIC, &entries), cx);
}

fn stamp_name(file: FileKey) -> Text {
    format!("{STAMP_PREFIX}{:x}", file.0).into()
}

/// `None` if the file has no stamp any more.
fn stamp_entry<'a>(file: FileKey, cx: &Cx<'_>) -> Option<Entry<Cow<'a, Text>, Cow<'a, List>>> {
    let stamp = cx.file_stamps.in_catalog().get(&file)?;
    Some((Cow::Owned(stamp_name(file)), stamp.to_string().into_bytes(), WITHHELD, Cow::default()))
}

/// The entries of these hosts.
fn entries<'a>(
    hosts: &'a BTreeSet<Text>,
    events: &'a ServiceEvents,
    cx: &Cx<'_>,
) -> Vec<Entry<Cow<'a, Text>, Cow<'a, List>>> {
    let mut lists = Vec::new();
    let mut marks = Vec::new();
    for name in hosts {
        let current = cx.lists.get(name);
        let version = cx.lists.version(name);
        for host in events.known(name) {
            let Some(list) = host.list() else { continue };
            // The version must be that of these very instances.
            let version = if current == Some(list) { version } else { 1 };
            lists.push((
                Cow::Borrowed(name),
                records::octets(host.member.addr.ip()),
                version,
                Cow::Borrowed(&**list),
            ));
        }

        // Without these, the next agent would accept an outdated list from a member that has been absent.
        let is_emptied = current.is_some_and(|list| list.instances().is_empty());
        if version > 0 && (is_emptied || *name == cx.settings.node.name) {
            marks.push((Cow::Borrowed(name), Vec::new(), version, Cow::default()));
        }
        if cx.lists.is_withheld(name) {
            marks.push((Cow::Borrowed(name), Vec::new(), WITHHELD, Cow::default()));
        }
    }
    lists.extend(marks);
    lists
}

/// The hosts in a file; none if it is damaged.
pub fn decode(file: &[u8]) -> Vec<(Text, Vec<u8>, u64, List)> {
    split_stamps(file).1
}

/// The stamps and the hosts in a file.
fn split_stamps(file: &[u8]) -> (Vec<(FileKey, FileStamp)>, Vec<Entry<Text, List>>) {
    let mut hosts: Vec<Entry<Text, List>> = host_records::decode(MAGIC, file, |(name, ..)| name);
    let stamps = hosts.extract_if(.., |(name, ..)| name.starts_with(STAMP_PREFIX.as_bytes()));
    // A stamp that cannot be read only makes its file wait for the cluster.
    let stamps = stamps.filter_map(|(name, text, ..)| {
        let key = u64::from_str_radix(str::from_utf8(&name[STAMP_PREFIX.len()..]).ok()?, 16).ok()?;
        Some((FileKey(key), FileStamp::parse(&text)?))
    });
    (stamps.collect(), hosts)
}

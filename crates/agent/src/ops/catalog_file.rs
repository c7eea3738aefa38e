//! `SNAPSHOT.catalog`: the lists of the catalog, as listeners know them.
//!
//! The next agent starts its catalog from it, so the instances of failed and restarting hosts are not lost when all agents
//! restart together. It also tells that agent which instances listeners must hear are gone.

use super::Input;
use super::service_events::{Audience, ServiceEvents};
use crate::cx::Cx;
use crate::cx::state_file::{Outcome, StateFile};
use crate::io::{FileContents, FileId};
use crate::limits::{CATALOG_WRITE_DELAY, CATALOG_WRITE_RATE};
use crate::model::records;
use crate::model::service::Provider;
use std::sync::Arc;
use villein_core::internal::catalog::{List, Size};
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};
use villein_core::wire::native;
use villein_rpc::response::Member;

/// First bytes of the file. For each host, its name, its address, and the version and instances of its list follow in postcard.
const MAGIC: &[u8] = b"villein catalog 1\n";

/// Version of an entry which only says that the list of its host is withheld. It is invalid, so release 0.4 skips the entry.
pub(crate) const WITHHELD: u64 = 0;

#[derive(Debug, Default)]
pub(crate) struct CatalogFile {
    is_reading: bool,
    /// When the file should be written, if it lacks a change, and the earliest time that its size allows.
    due: Option<Instant>,
    next_write: Instant,
    /// Whether the next change is a drain that this agent confirms.
    is_urgent: bool,
}

impl CatalogFile {
    #[inline]
    pub(crate) fn handle(&mut self, input: Input, events: &mut ServiceEvents, cx: &mut Cx<'_>) {
        if std::mem::take(&mut events.unsaved.lists) {
            // After a crash, a stream begins anew, but a handler must hear that an instance has gone.
            let has_handler =
                cx.settings.dynamic.handlers.iter().any(|handler| handler.filter.names_services());
            self.due.get_or_insert(if has_handler || self.is_urgent {
                cx.clock.now
            } else {
                cx.clock.now + CATALOG_WRITE_DELAY
            });
        }
        match input {
            Input::Restore => {
                self.is_reading = StateFile::Catalog.open(cx.settings.catalog_room != Size::default(), cx);
            }
            Input::Tick if self.deadline().is_some_and(|at| at <= cx.clock.now) && !events.has_backlog() => {
                self.write(events, cx);
            }
            Input::Exit => {
                // Versions change, and lists are withheld, without any event.
                if events.is_ready() && StateFile::Catalog.exists(cx) {
                    self.due = Some(cx.clock.now);
                }
                self.write(events, cx);
            }
            _ => {}
        }
    }

    /// Stores a confirmed drain without the usual delay. After a crash, no other member may be left that knows of it.
    pub(crate) fn hurry(&mut self, now: Instant) {
        self.is_urgent = true;
        self.due = self.due.map(|due| due.min(now));
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.due.map(|due| due.max(self.next_write))
    }

    pub(crate) fn is_read(&self) -> bool {
        !self.is_reading
    }

    /// Returns the lists in the file, if it has just been read.
    pub(crate) fn on_file(
        &mut self,
        id: FileId,
        result: &Result<Option<FileContents>, &str>,
        events: &mut ServiceEvents,
        cx: &mut Cx<'_>,
    ) -> Vec<(Text, u64, List)> {
        let Some(Outcome::Read(file)) = StateFile::Catalog.on_file(id, result, cx) else { return Vec::new() };
        self.is_reading = false;
        let inherit = |(name, addr, version, list): (Text, Vec<u8>, u64, List)| {
            let member = records::to_member(&Member { name: name.clone(), addr, ..Member::default() });
            events.inherit(Provider::new(member, Some(&Arc::new(list.clone()))), Audience::All);
            (name, version, list)
        };
        decode(file.unwrap_or_default()).into_iter().map(inherit).collect()
    }

    /// Writes the file if it lacks a change.
    fn write(&mut self, events: &ServiceEvents, cx: &mut Cx<'_>) {
        if self.due.take().is_none() || StateFile::Catalog.path(cx.settings).is_none() {
            return;
        }
        self.is_urgent = false;
        let hosts = events.known().filter_map(|host| {
            let (name, list) = (&host.member.name, host.list()?);
            // The version must be that of these very instances.
            let version = if cx.lists.get(name) == Some(list) { cx.lists.version(name) } else { 1 };
            Some((name, records::octets(host.member.addr.ip()), version, &**list))
        });
        // Without these, the next agent would accept an outdated list from a member that has been absent.
        let (own, empty) = (&cx.settings.node.name, List::default());
        let versions = cx.lists.emptied().filter(|name| *name != own).chain([own]);
        let versions =
            versions.map(|name| (name, cx.lists.version(name))).filter(|(_, version)| *version > 0);
        let marks = versions.chain(cx.lists.withheld().map(|name| (name, WITHHELD)));
        let marks = marks.map(|(name, version)| (name, Vec::new(), version, &empty));
        let mut file = MAGIC.to_vec();
        native::append(&hosts.chain(marks).collect::<Vec<_>>(), &mut file);
        self.next_write =
            cx.clock.now + Duration::from_millis(250) * (file.len() * 4 / CATALOG_WRITE_RATE) as u32;
        StateFile::Catalog.write(file, cx);
    }
}

/// The hosts in a file; none if it is damaged.
pub fn decode(file: &[u8]) -> Vec<(Text, Vec<u8>, u64, List)> {
    file.strip_prefix(MAGIC).and_then(|rest| postcard::from_bytes(rest).ok()).unwrap_or_default()
}

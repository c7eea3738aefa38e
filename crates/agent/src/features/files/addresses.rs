//! The addresses of the DNS names that instances have in place of an address. It looks up those that templates read, repeats that,
//! and keeps the results in `SNAPSHOT.addresses` for a start without a resolver.
//!
//! Invariant: while a file needs a name, only a successful lookup replaces its addresses.

use super::groups::Groups;
use super::schedule::Urgency;
use crate::cx::Cx;
use crate::cx::state_file::{self, StateFile};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use villein_core::note::Level;
use villein_core::time::{Duration, Instant};
use villein_model::io::{FileContents, FileId, Lookup, ResolveId};
use villein_model::render::external::{Addresses, usable_addresses};
use villein_model::render::extras::Extras;
use villein_model::render::selector::Chosen;
use villein_model::text::escape;

/// Pause between two lookups of a name. The system's resolver does not tell the TTL, and each new address costs a reload.
const LOOKUP_PAUSE: Duration = Duration::from_secs(10);

/// The least pause for each name that files need, so that more than a hundred names still cost ten lookups a second.
const LOOKUP_PAUSE_PER_NAME: Duration = Duration::from_millis(100);

/// Time for which a file waits for the first lookup of a name. Drains wait for that file.
const FIRST_LOOKUP_WAIT: Duration = Duration::from_secs(3);

/// Lookups at a time. Joins and the DNS server share the driver's threads.
const LOOKUPS: usize = 8;

/// Time for which the addresses of a name outlast the need for them. Its host may be rebooting, while the resolver is down too.
const UNNEEDED_KEPT: Duration = Duration::from_hours(1);

/// Names that are kept so. The catalog bounds the others.
const UNNEEDED_NAMES: usize = 1024;

/// Time for which the names of a preview count as needed. It covers the reload that follows.
const PREVIEW_KEPT: Duration = Duration::from_mins(1);

/// The first ID of these lookups. Joins count theirs from 0, and DNS from twice this number.
const FIRST_ID: u64 = 1 << 62;

const HEADER: &str = "villein addresses 1\n";

#[derive(Debug, Default)]
pub(super) struct Cache {
    stage: Stage,
    slots: BTreeMap<String, Slot>,
    /// What files get. It lacks the names for which they have to wait.
    table: Arc<Addresses>,
    /// The names that a preview has asked for, and until when they count.
    previewed: BTreeMap<String, Instant>,
    lookups: BTreeMap<ResolveId, String>,
    lookup_count: u64,
    due: Option<Instant>,
}

/// The names that one file needs, and the table from which it was last rendered.
#[derive(Clone, Debug, Default)]
pub(super) struct Needs {
    pub(super) table: Arc<Addresses>,
    /// Also those of instances that get no traffic, so that their return waits for no lookup.
    pub(super) names: BTreeSet<String>,
    /// Whether the table lacks the name of an instance that gets traffic.
    pub(super) is_waiting: bool,
    /// The names of such instances that have no address, each with the reason.
    pub(super) unresolved: BTreeMap<String, String>,
    /// Whether the cache has not seen the last render yet.
    has_news: bool,
}

#[derive(Debug, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Unused,
    Loading,
    Ready,
}

#[derive(Debug)]
struct Slot {
    /// The result of the last lookup that has succeeded.
    addresses: Vec<IpAddr>,
    /// Why the last one has failed.
    failure: Option<String>,
    ask_at: Instant,
    demand: Demand,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Demand {
    /// Its addresses may be old, so files wait for a lookup.
    Awaited {
        until: Instant,
    },
    Needed,
    Unneeded {
        until: Instant,
    },
}

/// Whether this is the ID of a lookup that the files have begun.
pub(crate) fn is_address_lookup(id: ResolveId) -> bool {
    (FIRST_ID..2 * FIRST_ID).contains(&id.0)
}

impl Cache {
    pub(super) fn table(&self) -> &Arc<Addresses> {
        &self.table
    }

    pub(super) fn on_file(
        &mut self,
        id: FileId,
        result: &Result<Option<FileContents>, &str>,
        cx: &mut Cx<'_>,
    ) {
        if let Some(state_file::Outcome::Read(file)) = StateFile::Addresses.on_file(id, result, cx) {
            let now = cx.clock.now;
            let stored = file.and_then(decode).unwrap_or_default();
            self.slots = stored.into_iter().map(|(name, ips)| (name, Slot::new(ips, now))).collect();
            self.stage = Stage::Ready;
            self.due = Some(now);
        }
    }

    /// A preview needs these names.
    pub(super) fn on_preview(&mut self, names: BTreeSet<String>, now: Instant) {
        self.previewed.extend(names.into_iter().map(|name| (name, now + PREVIEW_KEPT)));
        self.due = Some(now);
    }

    pub(super) fn on_resolved(
        &mut self,
        id: ResolveId,
        result: Result<&[SocketAddr], &str>,
        cx: &mut Cx<'_>,
    ) {
        let Some(name) = self.lookups.remove(&id) else { return };
        self.due = Some(cx.clock.now);
        let Some(slot) = self.slots.get_mut(&name) else { return };

        let count = u32::try_from(self.table.len()).expect("the catalog is bounded");
        slot.ask_at = cx.clock.now + LOOKUP_PAUSE.max(LOOKUP_PAUSE_PER_NAME * count);
        if let Demand::Awaited { .. } = slot.demand {
            slot.demand = Demand::Needed;
        }

        let found = result.map_err(|why| escape::line(why.as_bytes()).into_owned());
        match found.and_then(|found| usable_addresses(found, cx.settings.node.addr.ip())) {
            Ok(addresses) => {
                if slot.failure.take().is_some() || slot.addresses != addresses {
                    cx.log(Level::Info, "agent", &format!("{name} resolves to {}", joined(&addresses)));
                }
                slot.addresses = addresses;
            }
            Err(why) => {
                if slot.failure.is_none() {
                    let effect =
                        if slot.addresses.is_empty() { "omit it" } else { "keep its last addresses" };
                    let text = format!("cannot resolve {name}, so generated files {effect}: {why}");
                    cx.log(Level::Warn, "agent", &text);
                }
                slot.failure = Some(why);
            }
        }
    }

    /// Looks up what the templates read, and gives them what has arrived.
    pub(super) fn on_tick(&mut self, groups: &mut Groups, cx: &mut Cx<'_>) {
        let now = cx.clock.now;
        if self.due.is_none_or(|due| now < due) && !groups.files().any(|file| file.addresses.has_news) {
            return;
        }
        if self.stage == Stage::Unused {
            self.stage = if StateFile::Addresses.open(true, cx) { Stage::Loading } else { Stage::Ready };
        }
        if self.stage == Stage::Loading {
            self.due = None;
            return;
        }

        self.follow_demand(groups, now);
        self.begin_lookups(cx);
        StateFile::Addresses.write(self.encode(), cx);

        let entries = self.slots.iter().filter(|(_, slot)| slot.demand == Demand::Needed);
        self.table = Arc::new(entries.map(|(name, slot)| (name.clone(), slot.entry())).collect());
        groups.change(|group| {
            let news = group.files.iter_mut().filter_map(|file| file.addresses.update(&self.table));
            for urgency in news.collect::<Vec<_>>() {
                group.change(urgency, now);
            }
        });
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.due
    }

    fn follow_demand(&mut self, groups: &Groups, now: Instant) {
        self.previewed.retain(|_, until| now < *until);
        let of_files = groups.files().flat_map(|file| &file.addresses.names);
        let needed: BTreeSet<&String> = of_files.chain(self.previewed.keys()).collect();
        for name in &needed {
            self.slots.entry((*name).clone()).or_insert_with(|| Slot::new(Vec::new(), now));
        }

        let mut unneeded = 0;
        self.slots.retain(|name, slot| {
            slot.follow(needed.contains(name), now);
            let Demand::Unneeded { until } = slot.demand else { return true };
            unneeded += 1;
            now < until && unneeded <= UNNEEDED_NAMES
        });
    }

    /// Begins the lookups that have been due for the longest time, and notes when anything is due next.
    fn begin_lookups(&mut self, cx: &mut Cx<'_>) {
        let is_idle = |name: &String| !self.lookups.values().any(|open| open == name);
        let wanted = self.slots.iter().filter(|(_, slot)| !matches!(slot.demand, Demand::Unneeded { .. }));
        let mut queue: BTreeSet<(Instant, &String)> =
            wanted.filter(|(name, _)| is_idle(name)).map(|(name, slot)| (slot.ask_at, name)).collect();

        while self.lookups.len() < LOOKUPS
            && let Some(&(ask_at, name)) = queue.first()
            && ask_at <= cx.clock.now
        {
            queue.pop_first();
            let id = ResolveId(FIRST_ID + self.lookup_count);
            self.lookup_count += 1;
            cx.out.resolve(id, name.clone(), 0, Lookup::Host);
            self.lookups.insert(id, name.clone());
        }

        // Without room for another lookup, the next answer continues here.
        let next = queue.first().filter(|_| self.lookups.len() < LOOKUPS).map(|(ask_at, _)| *ask_at);
        let ends = self.slots.values().filter_map(|slot| match slot.demand {
            Demand::Awaited { until } | Demand::Unneeded { until } => Some(until),
            Demand::Needed => None,
        });
        self.due = ends.chain(next).min();
    }

    /// A line for each name that has addresses.
    fn encode(&self) -> Vec<u8> {
        let known = self.slots.iter().filter(|(_, slot)| !slot.addresses.is_empty());
        let lines = known.map(|(name, slot)| format!("{name} {}\n", joined(&slot.addresses)));
        std::iter::once(HEADER.to_owned()).chain(lines).collect::<String>().into_bytes()
    }
}

impl Needs {
    /// Notes the names in what a template has been given.
    pub(super) fn on_rendered(&mut self, extras: &Extras, chosen: &Chosen) {
        let had_names = !std::mem::take(&mut self.names).is_empty();
        self.is_waiting = false;
        self.unresolved.clear();

        for (name, host) in extras.dns_names(chosen) {
            self.names.insert(name.to_owned());
            match self.table.get(name) {
                _ if !host.takes_work() => {}
                None => self.is_waiting = true,
                Some(Err(why)) => _ = self.unresolved.insert(name.to_owned(), why.clone()),
                Some(Ok(_)) => {}
            }
        }
        self.has_news = had_names || !self.names.is_empty();
    }

    /// Takes the present table, and returns whether the file needs a round.
    fn update(&mut self, table: &Arc<Addresses>) -> Option<Urgency> {
        let old = std::mem::replace(&mut self.table, table.clone());
        self.has_news = false;

        let has_changed = self.names.iter().any(|name| old.get(name) != table.get(name));
        has_changed.then_some(if self.is_waiting { Urgency::Unblocked } else { Urgency::Usual })
    }
}

impl Slot {
    fn new(addresses: Vec<IpAddr>, now: Instant) -> Slot {
        Slot {
            addresses,
            failure: None,
            ask_at: now,
            demand: Demand::Unneeded { until: now + UNNEEDED_KEPT },
        }
    }

    fn follow(&mut self, is_needed: bool, now: Instant) {
        self.demand = match self.demand {
            Demand::Unneeded { .. } if !is_needed => return,
            _ if !is_needed => Demand::Unneeded { until: now + UNNEEDED_KEPT },
            Demand::Unneeded { .. } if self.ask_at <= now => {
                Demand::Awaited { until: now + FIRST_LOOKUP_WAIT }
            }
            Demand::Awaited { until } if now < until => return,
            _ => Demand::Needed,
        };
    }

    fn entry(&self) -> Result<Vec<IpAddr>, String> {
        if self.addresses.is_empty() {
            return Err(self.failure.clone().unwrap_or_else(|| "the resolver does not answer".to_owned()));
        }
        Ok(self.addresses.clone())
    }
}

/// The addresses with spaces between them.
pub(super) fn joined(addresses: &[IpAddr]) -> String {
    addresses.iter().map(IpAddr::to_string).collect::<Vec<_>>().join(" ")
}

/// `None` if the file is damaged. A line without its end may have half an address.
fn decode(file: &[u8]) -> Option<BTreeMap<String, Vec<IpAddr>>> {
    let lines = str::from_utf8(file).ok()?.strip_prefix(HEADER)?.split_inclusive('\n');
    let entry = |line: &str| {
        let (name, ips) = line.strip_suffix('\n')?.split_once(' ')?;
        let ips: Option<Vec<IpAddr>> = ips.split(' ').map(|ip| ip.parse().ok()).collect();
        Some((name.to_owned(), ips?))
    };
    lines.map(entry).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_addresses_are_read_whole_or_not_at_all() {
        let ips: Vec<IpAddr> = vec![[10, 0, 0, 12].into(), [10, 0, 0, 13].into()];
        let slots = [("db.example".to_owned(), Slot::new(ips.clone(), Instant::ORIGIN))].into();
        let file = Cache { slots, ..Cache::default() }.encode();

        assert_eq!(decode(&file), Some([("db.example".to_owned(), ips)].into()));
        assert_eq!(decode(&file[..file.len() - 2]), None);
    }
}

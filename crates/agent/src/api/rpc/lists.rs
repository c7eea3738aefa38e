//! The replies that list the cluster or the store.
//!
//! A reply is an outline with gaps, and a section for each gap. A list in msgpack begins with its length, so every section is
//! counted before the first byte.

use super::kv;
use super::selection::Selection;
use crate::api::listing::by_service::ByService;
use crate::api::listing::{List, Listings, Reader, Step};
use crate::client::instances;
use crate::cx::Cx;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use villein_core::catalog;
use villein_core::member::Member;
use villein_core::store::kv::{Found, Item};
use villein_core::text::Text;
use villein_model::filter::Filter;
use villein_model::records;
use villein_model::service::{Instance, Provider, ServiceName};
use villein_rpc::instances::{Instances, Listed};
use villein_rpc::kv::KvReply;
use villein_rpc::outline::{self, Element, append_list_head};
use villein_rpc::request::MemberFilter;
use villein_rpc::response::{self, Listing, MemberEvent};
use villein_rpc::watch::MEMBER_LIST;
use villein_rpc::{Record, Reply};

/// Bytes of the snapshots that nobody reads, for RPC. Each has a copy of all members, so a large cluster keeps only the latest.
const RPC_SNAPSHOT_BYTES: usize = 1 << 20;

pub(super) type Lists = Listings<RpcList>;

/// Names of services; empty for all.
type Names = BTreeSet<ServiceName<Text>>;

/// What a request lists.
#[derive(Debug)]
pub(super) enum Wanted {
    Members,
    Filtered {
        request: MemberFilter,
        filter: Filter,
        incomplete: &'static str,
    },
    /// The first record of `watch`.
    Watch,
    /// `rest` is the reply without its members and instances.
    Instances {
        selection: Selection,
        rest: Box<Instances>,
    },
    /// The instances of these services on these hosts, which are sorted by name.
    Resolved {
        services: Vec<Text>,
        hosts: Vec<Arc<Provider>>,
        incomplete: &'static str,
    },
    Keys(Arc<Found>),
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Key {
    Members,
    Filtered { name: Text, status: Text, tags: Vec<(Text, Text)>, incomplete: &'static str },
    Watch,
    Instances { selection: Selection, outline: Vec<u8> },
    Resolved(Vec<Text>),
}

#[derive(Debug)]
pub(super) struct RpcList {
    /// The bytes before each section, and after the last one.
    outline: Vec<Vec<u8>>,
    sections: Vec<Section>,
}

#[derive(Debug)]
struct Section {
    source: Source,
    /// The units whose elements have been counted, and the number of those.
    counted: usize,
    elements: usize,
}

#[derive(Debug)]
enum Source {
    Members(Vec<Member>, Option<Filter>),
    Records(Arc<[response::Member]>),
    Catalog { hosts: Arc<[(Text, Arc<catalog::List>)]>, services: Names, is_routable: bool },
    Resolved(ByService, Names),
    Keys(Arc<Found>),
}

impl Wanted {
    pub(super) fn open(self, lists: &mut Lists, cx: &mut Cx<'_>) -> Reader {
        let node_inputs = [cx.member_cache.node_inputs(), 0];
        match self {
            Wanted::Members => lists.open(Key::Members, node_inputs, || {
                let members = Source::Members(cx.node.members().collect(), None);
                RpcList::new(&encoded(&Reply::Members(Vec::new())), [("Members", members)])
            }),
            Wanted::Filtered { request: MemberFilter { name, status, tags }, filter, incomplete } => {
                let key = Key::Filtered { name, status, tags: tags.into_iter().collect(), incomplete };
                lists.open(key, node_inputs, || {
                    let rest = Reply::Listing(Listing { members: Vec::new(), incomplete: incomplete.into() });
                    let members = Source::Members(filter.candidates(cx.node), Some(filter));
                    RpcList::new(&encoded(&rest), [("Members", members)])
                })
            }
            Wanted::Watch => lists.open(Key::Watch, [cx.node.changes(), 0], || {
                let mut rest = Vec::new();
                Record::Members(MemberEvent { event: MEMBER_LIST.into(), members: Vec::new() })
                    .encode(&mut rest);
                RpcList::new(&rest, [("Members", Source::Records(cx.member_cache.records(cx.node)))])
            }),
            Wanted::Instances { selection, rest } => {
                let outline = encoded(&Reply::Instances(*rest));
                let key = Key::Instances { selection: selection.clone(), outline: outline.clone() };
                lists.open(key, [cx.changes(), 0], || RpcList::of_catalog(&outline, &selection, cx))
            }
            Wanted::Resolved { services, hosts, incomplete } => {
                let snapshot = || {
                    let rest = Instances { incomplete: incomplete.into(), ..Instances::default() };
                    let instances = Source::Resolved(ByService::new(hosts), names(&services));
                    RpcList::new(&encoded(&Reply::Instances(rest)), [("Instances", instances)])
                };
                if incomplete.is_empty() {
                    lists.open(Key::Resolved(services.clone()), [cx.services.revision(), 0], snapshot)
                } else {
                    // No counter says which hosts are certain while the view is stale.
                    lists.share(|_| false, snapshot)
                }
            }
            Wanted::Keys(found) => lists.share(
                |list| matches!(&list.sections[0].source, Source::Keys(other) if Arc::ptr_eq(other, &found)),
                || {
                    let rest = Reply::Kv(KvReply { index: found.index, ..KvReply::default() });
                    RpcList::new(&encoded(&rest), [("Entries", Source::Keys(found.clone()))])
                },
            ),
        }
    }
}

impl RpcList {
    /// The sections fill the lists with these keys, which are sorted.
    fn new<const N: usize>(rest: &[u8], sections: [(&str, Source); N]) -> RpcList {
        let outline = outline::split(rest, &sections.each_ref().map(|(key, _)| *key));
        let sections = sections.into_iter().map(|(_, source)| Section { source, counted: 0, elements: 0 });
        RpcList { outline, sections: sections.collect() }
    }

    fn of_catalog(rest: &[u8], selection: &Selection, cx: &mut Cx<'_>) -> RpcList {
        let (hosts, services): (Arc<[_]>, Names) = match selection {
            Selection::Members => (Arc::default(), Names::new()),
            Selection::Services(services) => {
                (cx.lists.iter().map(|(node, list)| (node.clone(), list.clone())).collect(), names(services))
            }
            Selection::Hosts { hosts, services } => {
                let lists = hosts.iter().filter_map(|node| Some((node.clone(), cx.lists.get(node)?.clone())));
                (lists.collect(), names(services))
            }
        };
        let members = match selection {
            Selection::Members | Selection::Services(_) => Source::Records(cx.member_cache.records(cx.node)),
            Selection::Hosts { hosts, .. } => {
                Source::Members(hosts.iter().filter_map(|name| cx.node.member(name)).collect(), None)
            }
        };

        let catalog =
            |is_routable| Source::Catalog { hosts: hosts.clone(), services: services.clone(), is_routable };
        RpcList::new(
            rest,
            [("Instances", catalog(true)), ("Members", members), ("Unroutable", catalog(false))],
        )
    }

    /// The units of a section follow one for its head, and the end of the outline is the last unit.
    fn encode(&self, mut unit: usize, step: &mut Step) {
        for (before, section) in self.outline.iter().zip(&self.sections) {
            let units = section.source.units();
            if unit == 0 {
                step.bytes.extend_from_slice(before);
                return append_list_head(section.elements, &mut step.bytes);
            } else if unit <= units {
                return section.source.encode(unit - 1, step);
            }
            unit -= 1 + units;
        }
        step.bytes.extend_from_slice(&self.outline[self.sections.len()]);
    }
}

impl List for RpcList {
    type Key = Key;

    const KEPT_BYTES: usize = RPC_SNAPSHOT_BYTES;

    fn step(&mut self, step: &mut Step) -> bool {
        if !self.sections.iter_mut().all(|section| section.count(step)) {
            return false;
        }
        let units: usize = self.sections.iter().map(|section| 1 + section.source.units()).sum();
        step.encode(units + 1, |unit, step| self.encode(unit, step))
    }

    fn weight(&self) -> usize {
        let outline: usize = self.outline.iter().map(Vec::len).sum();
        2 * outline + self.sections.iter().map(|section| section.source.weight()).sum::<usize>()
    }
}

impl Section {
    /// Returns whether all elements are counted.
    fn count(&mut self, step: &mut Step) -> bool {
        let Section { source, counted, elements } = self;
        if let Source::Resolved(sorted, services) = source
            && !sorted.prepare(step, |one| {
                one.is_routable()
                    && (services.is_empty() || services.contains(&ServiceName(one.service().0.into())))
            })
        {
            return false;
        }
        step.prepare(counted, source.units(), |unit, step| *elements += source.count(unit, step))
    }
}

impl Source {
    fn units(&self) -> usize {
        match self {
            Source::Members(all, _) => all.len(),
            Source::Records(all) => all.len(),
            Source::Catalog { hosts, .. } => hosts.len(),
            Source::Resolved(sorted, _) => sorted.len(),
            Source::Keys(found) => found.items.len(),
        }
    }

    /// The number of elements that [`encode`](Source::encode) appends for a unit.
    fn count(&self, unit: usize, step: &mut Step) -> usize {
        match self {
            Source::Members(all, Some(filter)) => {
                step.spend(1);
                step.scan(filter.work(&all[unit]));
                filter.matches(&all[unit]).into()
            }
            Source::Catalog { hosts, services, is_routable } => {
                let (_, list) = &hosts[unit];
                step.scan(list.instances().len());
                instances::wanted(list, services, *is_routable).count()
            }
            Source::Keys(found) => matches!(found.items[unit], Item::Key(..)).into(),
            Source::Members(_, None) | Source::Records(_) | Source::Resolved(..) => 1,
        }
    }

    fn encode(&self, unit: usize, step: &mut Step) {
        match self {
            Source::Members(all, filter) => {
                step.spend(1);
                step.scan(filter.as_ref().map_or(0, |filter| filter.work(&all[unit])));
                if filter.as_ref().is_none_or(|filter| filter.matches(&all[unit])) {
                    records::of_member(&all[unit]).append(&mut step.bytes);
                }
            }
            Source::Records(all) => append(&all[unit], step),
            Source::Catalog { hosts, services, is_routable } => {
                let (node, list) = &hosts[unit];
                step.scan(list.instances().len());
                for entry in instances::wanted(list, services, *is_routable) {
                    append(&instances::listed(node, entry), step);
                }
            }
            Source::Resolved(sorted, _) => append(&resolved(sorted.get(unit)), step),
            Source::Keys(found) => {
                if let Item::Key(key, entry) = &found.items[unit] {
                    append(&kv::entry(key, entry), step);
                }
            }
        }
    }

    fn weight(&self) -> usize {
        let of_names =
            |names: &Names| names.iter().map(|name| 2 * (name.0.len() + size_of::<Text>())).sum::<usize>();
        match self {
            Source::Members(all, _) => all.iter().map(|member| records::weight(&member.tags)).sum(),
            Source::Records(all) => all.iter().map(|member| records::weight(&member.tags)).sum(),
            Source::Catalog { hosts, services, .. } => size_of_val(&hosts[..]) + of_names(services),
            Source::Resolved(sorted, services) => sorted.weight() + of_names(services),
            Source::Keys(found) => found.weight(),
        }
    }
}

/// The hosts of these services, or all hosts if none is named, sorted by name.
pub(super) fn providers(services: &[Text], cx: &Cx<'_>) -> Vec<Arc<Provider>> {
    if services.is_empty() {
        return cx.services.providers().cloned().collect();
    }

    let mut by_name = BTreeMap::new();
    for name in names(services) {
        by_name.extend(cx.services.providers_of(&name.0).map(|host| (&host.member.name, host)));
    }
    by_name.into_values().cloned().collect()
}

fn names(services: &[Text]) -> Names {
    services.iter().cloned().map(ServiceName).collect()
}

fn append(element: &impl Element, step: &mut Step) {
    step.spend(1);
    element.append(&mut step.bytes);
}

fn encoded(reply: &Reply) -> Vec<u8> {
    let mut bytes = Vec::new();
    reply.encode(&mut bytes);
    bytes
}

/// Unlike the record of `instances`, it has the host's tags, and the health that follows from the host's state too.
fn resolved(one: Instance<'_>) -> Listed {
    Listed {
        id: one.id().into(),
        node: one.host().name.clone(),
        service: one.service().0.into(),
        address: one.addr().ip().to_string().into(),
        port: one.addr().port(),
        tags: one.tags(),
        state: one.health.value().into(),
    }
}

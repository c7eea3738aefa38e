//! The responses of the Consul API that list the cluster or the store.

use super::catalog::{Catalog, Read};
use super::json::Context;
use super::store::responses::Results;
use crate::api::listing::{Frame, List, Listings, Reader, Step};
use crate::cx::Cx;
use villein_core::member::Member;
use villein_model::records;

pub(super) type Lists = Listings<ConsulList>;

#[derive(Debug)]
pub(super) enum ConsulList {
    Catalog(Box<Catalog>),
    Members(Members),
    Results(Results),
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Key {
    Catalog(Read),
    Members { is_pretty: bool },
}

/// `agent/members`.
#[derive(Debug)]
pub(super) struct Members {
    all: Vec<Member>,
    datacenter: String,
    is_pretty: bool,
}

impl List for ConsulList {
    type Key = Key;

    fn step(&mut self, step: &mut Step) -> bool {
        match self {
            ConsulList::Catalog(list) => list.step(step),
            ConsulList::Members(list) => list.step(step),
            ConsulList::Results(list) => list.step(step),
        }
    }

    fn weight(&self) -> usize {
        match self {
            ConsulList::Catalog(list) => list.weight(),
            ConsulList::Members(list) => list.all.iter().map(|member| records::weight(&member.tags)).sum(),
            ConsulList::Results(list) => list.weight(),
        }
    }
}

impl Members {
    pub(super) fn open(is_pretty: bool, lists: &mut Lists, cx: &Cx<'_>) -> Reader {
        lists.open(Key::Members { is_pretty }, [cx.member_cache.node_inputs(), 0], || {
            let datacenter = cx.settings.consul_datacenter.clone();
            ConsulList::Members(Members { all: cx.node.members().collect(), datacenter, is_pretty })
        })
    }

    fn step(&self, step: &mut Step) -> bool {
        step.json(Frame::array(self.is_pretty), self.all.len(), |unit, step| {
            step.spend(1);
            step.element(&Context::member(&self.all[unit], &self.datacenter));
        })
    }
}

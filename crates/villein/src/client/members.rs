//! The live members, and for each of the program's streams those that it has not seen as they are.
//!
//! Invariant: a stream holds at most one change for each member.

use super::Id;
use super::io::Io;
use crate::member::{Member, MemberChange, MemberStatus};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use villein_rpc::response::MemberEvent;
use villein_rpc::watch::MEMBER_LIST;

#[derive(Debug, Default)]
pub(crate) struct Members {
    alive: BTreeMap<String, Arc<Member>>,
    streams: BTreeMap<Id, Stream>,
}

#[derive(Debug, Default)]
struct Stream {
    /// The members that its reader takes for alive.
    seen: BTreeMap<String, Arc<Member>>,
    /// The latest state of those that have changed, and their names in the order of their first change.
    changed: BTreeMap<String, Arc<Member>>,
    order: VecDeque<String>,
}

impl Members {
    pub(crate) fn subscribe(&mut self, id: Id) {
        let stream = self.streams.entry(id).or_default();
        self.alive.values().for_each(|member| stream.note(member));
    }

    pub(super) fn get(&self, name: &str) -> Option<&Member> {
        self.alive.get(name).map(Arc::as_ref)
    }

    pub(super) fn unsubscribe(&mut self, id: Id) {
        self.streams.remove(&id);
    }

    pub(crate) fn next(&mut self, id: Id) -> Option<MemberChange> {
        let Stream { seen, changed, order } = self.streams.get_mut(&id)?;
        while let Some((name, member)) = order.pop_front().and_then(|name| changed.remove_entry(&name)) {
            let before = if member.status == MemberStatus::Alive {
                seen.insert(name, member.clone())
            } else {
                seen.remove(&name)
            };
            let change = match (before, member.status) {
                (None, MemberStatus::Alive) => MemberChange::Joined,
                (Some(before), MemberStatus::Alive) if before != member => MemberChange::Updated,
                (Some(_), MemberStatus::Failed) => MemberChange::Failed,
                (Some(_), MemberStatus::Left) => MemberChange::Left,
                _ => continue,
            };
            return Some(change(Arc::unwrap_or_clone(member)));
        }
        None
    }

    pub(super) fn on_event(&mut self, event: &MemberEvent, io: &mut Io) {
        let mut members: Vec<Member> = event.members.iter().filter_map(Member::of).collect();
        if event.event == MEMBER_LIST {
            let listed: BTreeSet<String> = members.iter().map(|member| member.name.clone()).collect();
            let gone = self.alive.values().filter(|member| !listed.contains(&member.name));
            members.extend(gone.map(|member| Member { status: MemberStatus::Left, ..Member::clone(member) }));
        }
        for member in members.into_iter().map(Arc::new) {
            if member.status == MemberStatus::Alive {
                self.alive.insert(member.name.clone(), member.clone());
            } else if self.alive.remove(&member.name).is_none() {
                continue;
            }
            self.streams.values_mut().for_each(|stream| stream.note(&member));
        }
        self.streams.keys().for_each(|id| io.wake(*id));
    }
}

impl Stream {
    fn note(&mut self, member: &Arc<Member>) {
        // Members that come and go unseen would pile up.
        if member.status != MemberStatus::Alive && !self.seen.contains_key(&member.name) {
            self.changed.remove(&member.name);
            self.order.retain(|name| *name != member.name);
        } else if self.changed.insert(member.name.clone(), member.clone()).is_none() {
            self.order.push_back(member.name.clone());
        }
    }
}

//! The event `service-change`: the difference between the services of members as last published, and as they are now.
//!
//! Invariant: applying all changes in order yields the services of the members, as of their last change.

use super::instance::{self, Instance, state};
use crate::model::records;
use crate::text::escape;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use villein_core::member::{Member, MemberEventKind};
use villein_core::text::Text;

/// Name of the event.
pub(crate) const EVENT: &str = "service-change";

/// The members that have services, as they were last told.
#[derive(Debug, Default)]
pub(crate) struct Changes(BTreeMap<Text, Member>);

impl Changes {
    /// Returns the services whose state or address this event changes. One that moves is gone from its old place first.
    pub(crate) fn on_members(&mut self, kind: MemberEventKind, members: &[Member]) -> Vec<Instance> {
        let instances = |member: Option<&Member>| instance::of(&member.map(records::of_member));
        let mut changes = Vec::new();
        for member in members {
            let is_there = !matches!(kind, MemberEventKind::Leave | MemberEventKind::Reap);
            let now = (is_there && member.tags.contains_key(super::SERVICES.as_bytes())).then_some(member);
            let before = match now {
                Some(now) => self.0.insert(member.name.clone(), now.clone()),
                None => self.0.remove(&member.name),
            };
            changes.extend(between(&instances(before.as_ref()), instances(now), |_| false));
        }
        changes
    }
}

/// The changes that lead from some instances of a host to others. Those that `has_changed` selects count in any case.
pub(crate) fn between(
    before: &[Instance],
    now: Vec<Instance>,
    has_changed: impl Fn(&Instance) -> bool,
) -> Vec<Instance> {
    let mut changes = gone(before, &now);
    let states: BTreeMap<_, _> = before.iter().map(|old| (key(old), old.state)).collect();
    changes
        .extend(now.into_iter().filter(|new| states.get(&key(new)) != Some(&new.state) || has_changed(new)));
    changes
}

fn key(one: &Instance) -> (SocketAddr, String) {
    (one.addr, instance::label(one))
}

/// The instances of one host that it no longer has, as an event shows them.
pub(crate) fn gone(before: &[Instance], now: &[Instance]) -> Vec<Instance> {
    let present: BTreeSet<_> = now.iter().map(key).collect();
    let gone = before.iter().filter(|old| !present.contains(&key(old)));
    gone.map(|old| Instance { state: state::GONE, why: String::new(), ..old.clone() }).collect()
}

/// Standard input of a handler: host, address, service, port and state, with tabs between them.
pub(crate) fn lines(changes: &[Instance]) -> Vec<u8> {
    let line = |Instance { service, host, addr, state, .. }: &Instance| {
        format!(
            "{}\t{}\t{service}\t{}\t{state}\n",
            escape::line(host).replace('\t', "\\t"),
            addr.ip(),
            addr.port()
        )
    };
    changes.iter().map(line).collect::<String>().into_bytes()
}

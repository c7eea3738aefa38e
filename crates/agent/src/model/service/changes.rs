//! The event `service-change`: the difference between the services of members as last published, and as they are now.
//!
//! Invariant: applying all changes in order yields the services of the members, as of the last member event.

use super::instance::{self, Instance, state};
use crate::model::records;
use crate::text::escape;
use std::collections::BTreeMap;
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
            let (before, now) = (instances(before.as_ref()), instances(now));
            changes.extend(gone(&before, &now));
            changes.extend(
                now.into_iter()
                    .filter(|new| !before.iter().any(|old| is_same(old, new) && old.state == new.state)),
            );
        }
        changes
    }
}

fn is_same(one: &Instance, other: &Instance) -> bool {
    (&one.service, one.addr) == (&other.service, other.addr)
}

/// The instances of one host that it no longer has, as an event shows them.
pub(crate) fn gone(before: &[Instance], now: &[Instance]) -> Vec<Instance> {
    let gone = before.iter().filter(|old| !now.iter().any(|new| is_same(old, new)));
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

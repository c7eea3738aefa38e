//! Keeps a leading replica informed of the members. It gets all of them once, and then those that change.
//!
//! Invariant: after each update, the replica has what a whole list would give it.

use std::collections::{BTreeMap, BTreeSet};

use super::{Report, Store};
use crate::cx::Cx;
use villein_core::member::{Member, Status};
use villein_core::store::{self, Host, HostChange, Link};
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};
use villein_model::out_of_service::is_in_maintenance;
use villein_model::presence::Presence;
use villein_model::voters::zone;

/// Pause between two updates of members for the leading replica, for each member and at most. In a large cluster, members change all the
/// time. In a small one, a host that has just joined may be the only one that can take a vote.
const STORE_HOSTS_PAUSE: [Duration; 2] = [Duration::from_micros(250), Duration::from_millis(250)];

/// The members as the leading replica has them.
#[derive(Debug)]
pub(super) struct SentHosts {
    hosts: BTreeMap<Text, Host>,
    /// The voters at the last update. A voter is listed even if it has left.
    voters: Vec<Text>,
    /// The members that have changed since then.
    changed: BTreeSet<Text>,
    /// The earliest time for an update.
    next_at: Instant,
}

impl SentHosts {
    pub(super) fn deadline(&self) -> Option<Instant> {
        (!self.changed.is_empty()).then_some(self.next_at)
    }

    /// What differs for the replica. Most changes of tags do not concern it.
    fn take_changes(&mut self, maintenance: &mut BTreeSet<Text>, cx: &Cx<'_>) -> Vec<HostChange> {
        let mut names = std::mem::take(&mut self.changed);
        names.extend(std::mem::replace(&mut self.voters, cx.voters.all().cloned().collect()));
        names.extend(self.voters.iter().cloned());

        let mut changes = Vec::new();
        for name in names {
            let member = cx.node.member(&name);
            let in_maintenance = member.as_ref().is_some_and(|member| gets_no_vote(member, cx));
            let maintenance_differs =
                if in_maintenance { maintenance.insert(name.clone()) } else { maintenance.remove(&name) };

            let host = member.and_then(|member| host(member, cx));
            let before = match &host {
                Some(host) => self.hosts.insert(name.clone(), host.clone()),
                None => self.hosts.remove(&name),
            };
            if maintenance_differs || host != before {
                changes.push(HostChange { name, host, in_maintenance });
            }
        }

        debug_assert!(
            !cx.node.verifies_views()
                || self.hosts.values().eq(&hosts(cx)) && maintenance.iter().eq(&without_vote(cx)),
            "the replica's hosts follow the members"
        );
        changes
    }
}

impl Report<'_> {
    /// Whether this host's replica leads, and has not been told of the last change of this member.
    pub(crate) fn has_unsent_change(self, name: &Text) -> bool {
        self.hosts.is_some_and(|sent| sent.changed.contains(name))
    }
}

impl Store {
    pub(super) fn on_member_changed(&mut self, name: &Text) {
        if let Some(sent) = &mut self.hosts {
            sent.changed.insert(name.clone());
        }
    }

    pub(super) fn send_hosts(&mut self, cx: &mut Cx<'_>) {
        if !self.link.as_deref().is_some_and(Link::leads) {
            self.hosts = None;
            return;
        }
        let Some(sent) = &mut self.hosts else { return self.send_all_hosts(cx) };
        if sent.deadline().is_some_and(|due| due <= cx.clock.now) {
            sent.next_at = next_update(cx);
            let changes = sent.take_changes(&mut self.maintenance, cx);
            if !changes.is_empty() {
                self.drive(store::Input::HostChanges(changes), cx);
            }
        }
    }

    fn send_all_hosts(&mut self, cx: &mut Cx<'_>) {
        let hosts = hosts(cx);
        self.hosts = Some(SentHosts {
            hosts: hosts.iter().map(|host| (host.name.clone(), host.clone())).collect(),
            voters: cx.voters.all().cloned().collect(),
            changed: BTreeSet::new(),
            next_at: next_update(cx),
        });

        let names = without_vote(cx);
        if self.maintenance.iter().ne(&names) {
            self.maintenance = names.iter().cloned().collect();
            self.drive(store::Input::Maintenance(names), cx);
        }
        self.drive(store::Input::Hosts(hosts), cx);
    }
}

/// The members that know of stores, and the voters, unless they have left for good.
pub(super) fn hosts(cx: &Cx<'_>) -> Vec<Host> {
    cx.node.members().filter_map(|member| host(member, cx)).collect()
}

/// The members that may have a copy of the store. The snapshot does not say which agent a member runs, so that includes
/// all members that have not answered yet.
pub(super) fn possible_holders(cx: &Cx<'_>) -> Vec<Host> {
    let is_silent = |member: &Member| {
        member.status != Status::Left && Presence::of_member(member, cx.node) != Presence::Running
    };
    let members = cx.node.members().filter(|member| takes_part(member, cx) || is_silent(member));
    members.map(|member| to_host(member, cx)).collect()
}

fn host(member: Member, cx: &Cx<'_>) -> Option<Host> {
    takes_part(&member, cx).then(|| to_host(member, cx))
}

fn takes_part(member: &Member, cx: &Cx<'_>) -> bool {
    member.versions.is_agent() && member.status != Status::Left || cx.voters.includes(&member.name)
}

fn to_host(member: Member, cx: &Cx<'_>) -> Host {
    Host {
        addr: member.socket_addr(),
        zone: zone(&member),
        is_alive: Presence::of_member(&member, cx.node) == Presence::Running
            && !cx.node.is_expelled(&member.name),
        name: member.name,
    }
}

fn without_vote(cx: &Cx<'_>) -> Vec<Text> {
    cx.node.members().filter(|member| gets_no_vote(member, cx)).map(|member| member.name).collect()
}

fn gets_no_vote(member: &Member, cx: &Cx<'_>) -> bool {
    is_in_maintenance(member) || cx.node.is_expelled(&member.name)
}

fn next_update(cx: &Cx<'_>) -> Instant {
    let [for_each_member, longest] = STORE_HOSTS_PAUSE;
    cx.clock.now + (for_each_member * cx.node.live_nodes() as u32).min(longest)
}

//! The state of the cluster from which one render is made.
//!
//! Invariant: taking it visits each host at most a few times, and no instance.

use crate::cx::Cx;
use crate::features::files::basis::{Basis, View, revived};
use crate::features::files::{Lost, departed};
use std::collections::{BTreeMap, BTreeSet};
use villein_config::entry::file::FileRule;
use villein_core::member::{MemberHead, Status};
use villein_core::text::Text;
use villein_model::host::Host;
use villein_model::records::of_member;
use villein_model::render::Form;
use villein_rpc::response;

#[derive(Debug)]
pub(in crate::features::files) struct Snapshot {
    pub(in crate::features::files) view: View,
    /// The count of changes that it has seen.
    pub(in crate::features::files) changes: u64,
    /// Whether the dependencies of its render are to be verified.
    pub(in crate::features::files) is_verified: bool,
    /// Whether the view is the cluster as it is, so that later changes apply to it.
    pub(super) is_present: bool,
    /// Whether no instance may be missing from it.
    pub(super) knows_services: bool,
    pub(super) own_host: Host,
    /// The round trips in milliseconds. Only templates get them.
    distances: BTreeMap<Text, f64>,
    /// The only peer as if it were alive, while it is merely presumed to have failed.
    pub(super) presumed_peer: Option<response::Member>,
    pub(super) barred: Vec<Text>,
    /// The members that have left and may return, if the file omits the others.
    pub(super) returning: BTreeSet<Text>,
    /// The members whose targets stay as the present file has them, while there can be any.
    pub(super) lost: Option<BTreeSet<String>>,
}

impl Snapshot {
    pub(in crate::features::files) fn take(
        basis: &Basis,
        rule: &FileRule,
        form: &Form,
        lost: &Lost,
        cx: &mut Cx<'_>,
    ) -> Snapshot {
        let view = basis.view(rule, form, cx);
        let distances =
            if matches!(form, Form::Template(_)) { distances(&view, cx) } else { BTreeMap::new() };
        let returning = if rule.omits_departed() { returning(&view, cx) } else { BTreeSet::new() };
        let presumed_peer = if basis.presumes_failure() { revived(cx).next() } else { None };
        let keeps_targets = matches!(form, Form::Prometheus { .. }) && cx.clock.now < lost.until;

        Snapshot {
            view,
            changes: cx.changes(),
            is_verified: cx.node.verifies_views(),
            is_present: matches!(basis, Basis::Present),
            knows_services: basis.stale().is_none() && cx.stale_services().is_none(),
            own_host: basis.own_host(cx),
            distances,
            presumed_peer: presumed_peer.as_ref().map(of_member),
            barred: cx.node.barred().cloned().collect(),
            returning,
            lost: keeps_targets.then(|| still_lost(lost, cx)),
        }
    }

    pub(super) fn distance(&self, member: &Text) -> Option<f64> {
        self.distances.get(member).copied()
    }
}

fn distances(view: &View, cx: &Cx<'_>) -> BTreeMap<Text, f64> {
    let names = view.members.iter().map(|member| &member.name);
    names.filter_map(|name| Some((name.clone(), Host::distance(name, cx.node)?))).collect()
}

fn returning(view: &View, cx: &Cx<'_>) -> BTreeSet<Text> {
    let left = view.members.iter().filter(|member| member.status == Status::Left.name());
    left.map(|member| member.name.clone()).filter(|name| departed::may_return(name, cx.node)).collect()
}

/// Those of the lost members that have neither come back nor been expelled.
fn still_lost(lost: &Lost, cx: &Cx<'_>) -> BTreeSet<String> {
    let mut names = lost.names.clone();
    names.retain(|name| {
        MemberHead::named(cx.node, name.as_bytes()).is_none_or(|member| member.status == Status::Failed)
    });
    cx.node.barred().for_each(|name| _ = names.remove(&name.to_string()));
    names
}

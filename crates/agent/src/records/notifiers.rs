//! Which hosts run the handlers of `problem`. Every host derives the same from the catalog, so that needs no quorum.

use std::collections::BTreeSet;

use crate::cx::Cx;
use villein_core::member::MemberHead;
use villein_core::text::Text;
use villein_model::limits::ALERT_HOSTS;
use villein_model::marker::Marker;
use villein_model::presence::Presence;
use villein_model::service::Provider;
use villein_model::service::changes::Change;

/// The hosts that have the same handlers as this one, whatever their status.
#[derive(Debug, Default)]
pub(crate) struct Candidates {
    /// The marker in their lists; `None` if this host has no handler.
    marker: Option<Marker>,
    hosts: BTreeSet<Text>,
}

impl Candidates {
    /// Searches all lists.
    pub(crate) fn new(cx: &Cx<'_>) -> Candidates {
        let Some(group) = cx.settings.dynamic.alert_group() else { return Candidates::default() };

        let marker = Marker::Notifier(group);
        let marked = cx.lists.iter().filter(|(_, list)| marker.is_in(list));
        Candidates { hosts: marked.map(|(name, _)| name.clone()).collect(), marker: Some(marker) }
    }

    pub(crate) fn on_change(&mut self, change: &Change<'_>) {
        let Some(marker) = &self.marker else { return };

        if change.now.and_then(Provider::list).is_some_and(|list| marker.is_in(list)) {
            self.hosts.insert(change.name.clone());
        } else {
            self.hosts.remove(change.name);
        }
    }

    /// The first live ones by name, counting this host; none if it has no handler.
    pub(crate) fn notifiers(&self, cx: &Cx<'_>) -> Vec<Text> {
        if self.marker.is_none() {
            return Vec::new();
        }

        let own = cx.node.name();
        let others = self.hosts.iter().filter_map(|name| MemberHead::named(cx.node, name));
        let live = others.filter(|member| {
            member.name != own
                && matches!(Presence::of_member(*member, cx.node), Presence::Running | Presence::Unconfirmed)
        });

        let mut names: Vec<Text> =
            live.take(ALERT_HOSTS).map(|member| member.name).chain([own]).map(Text::from).collect();
        names.sort();
        names.truncate(ALERT_HOSTS);
        names
    }
}

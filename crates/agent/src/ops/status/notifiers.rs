//! Which hosts run the handlers of `problem`. Every host derives the same from the catalog, so that needs no quorum.

use super::report::is_there;
use crate::cx::Cx;
use crate::limits::ALERT_HOSTS;
use villein_core::text::Text;
use villein_sorted::internal::StableSort;

/// The first live hosts by name that have this host's handlers; none if it has none.
pub(crate) fn notifiers(cx: &Cx<'_>) -> Vec<Text> {
    let Some(group) = cx.settings.dynamic.alert_group() else { return Vec::new() };
    let (own, marker) = (cx.node.name(), group.marker());
    let is_up =
        |name: &Text| **name != *own && cx.node.member(name).is_some_and(|member| is_there(&member, cx));
    let others = cx.lists.iter().filter(|(name, list)| {
        list.instances().binary_search_by(|entry| entry.id.cmp(&marker.id)).is_ok() && is_up(name)
    });
    let mut names: Vec<Text> =
        others.take(ALERT_HOSTS).map(|(name, _)| name.clone()).chain([own.into()]).collect();
    names.stable_sort();
    names.truncate(ALERT_HOSTS);
    names
}

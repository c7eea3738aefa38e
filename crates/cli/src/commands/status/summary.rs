//! Chooses what `status` prints of a large cluster.
//!
//! Invariants: what is left out is counted, and many problems of one kind never hide another kind.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use villein_model::problem::listed;
use villein_model::status_items::ServiceCounts;
use villein_rpc::Text;
use villein_rpc::response::{StatusFault, StatusItem};

/// Lines for problems, unless there are so many kinds that two lines for each need more.
const PROBLEM_LINES: usize = 20;
/// Most items of a list.
const ITEMS: usize = 8;
/// Most services that are listed one by one.
const SERVICES: usize = 5;

const HINT: &str = "-format=json lists all";

/// `weight` of a line that follows its cause.
pub(super) const EFFECT: &[u8] = b"effect";

/// Lines for the effects of one cause.
const EFFECT_LINES: usize = 5;

/// The problems to print, each followed by its effects.
pub(super) fn folded(all: &[StatusFault]) -> Vec<StatusFault> {
    let mut effects = BTreeMap::<usize, Vec<&StatusFault>>::new();
    let mut roots = Vec::new();
    for fault in all {
        match fault.cause_in(all) {
            Some(at) => effects.entry(at).or_default().push(fault),
            None => roots.push(fault.clone()),
        }
    }
    let mut lines = Vec::new();
    for root in problems(&roots) {
        let own = effects.iter().find(|(at, _)| all[**at] == root).map_or(&[][..], |(_, effects)| effects);
        let (shown, rest) = own.split_at(if own.len() > EFFECT_LINES { EFFECT_LINES - 1 } else { own.len() });
        let more = (!rest.is_empty()).then(|| StatusFault {
            subject: format!("{} more", rest.len()).into(),
            text: format!("({HINT})").into(),
            ..StatusFault::default()
        });
        lines.push(root);
        let effects = shown.iter().copied().cloned().chain(more);
        lines.extend(effects.map(|effect| StatusFault { weight: EFFECT.into(), ..effect }));
    }
    lines
}

/// The agent has sorted them by severity; within a kind, those of the most hosts come first.
fn problems(all: &[StatusFault]) -> Vec<StatusFault> {
    let mut groups = BTreeMap::new();
    for (at, fault) in all.iter().enumerate() {
        groups.entry((&fault.weight, &fault.kind)).or_insert((at, Vec::new())).1.push(fault);
    }
    let groups: BTreeMap<usize, Vec<&StatusFault>> = groups.into_values().collect();
    let lines = |quota: usize| groups.values().map(|group| group.len().min(quota)).sum::<usize>();
    let quota = (2..=PROBLEM_LINES).rfind(|quota| lines(*quota) <= PROBLEM_LINES).unwrap_or(2);
    let mut shown = Vec::new();
    for mut group in groups.into_values() {
        group.sort_by_key(|fault| Reverse(fault.hosts.len()));
        let (first, rest) = group.split_at(if group.len() > quota { quota - 1 } else { group.len() });
        shown.extend(first.iter().copied().cloned());
        shown.extend(rest.first().map(|next| StatusFault {
            weight: next.weight.clone(),
            subject: format!("{} more", rest.len()).into(),
            text: format!("of this kind ({HINT})").into(),
            ..StatusFault::default()
        }));
    }
    shown
}

/// The first items of a list, and the number of the others.
pub(super) fn first(items: impl ExactSizeIterator<Item = String>) -> Vec<String> {
    if items.len() <= ITEMS {
        return items.collect();
    }
    let more = format!("and {} more ({HINT})", items.len() - (ITEMS - 1));
    items.take(ITEMS - 1).chain([more]).collect()
}

/// The services, the least healthy first; of many, their totals and the worst. `None` if the agent gives no counts.
pub(super) fn services(items: &[StatusItem]) -> Option<Vec<String>> {
    let mut all = Vec::new();
    for item in items {
        let ServiceCounts { healthy, total } = ServiceCounts::decode(&item.text)?;
        all.push((u64::from(healthy), u64::from(total), item));
    }
    all.sort_by_cached_key(|&(healthy, total, _)| {
        ((healthy << 32) / total.max(1), Reverse(total.saturating_sub(healthy)))
    });
    if all.len() <= SERVICES {
        return Some(all.iter().map(|(.., item)| format!("{} {}", item.name, item.text)).collect());
    }
    let down = all.iter().filter(|(healthy, ..)| *healthy == 0).count();
    let worst: Vec<Text> = all
        .iter()
        .filter(|(healthy, total, _)| *healthy == 0 || healthy < total)
        .map(|(healthy, total, item)| format!("{} {healthy}/{total}", item.name).into())
        .collect();
    let states =
        [(down, "down"), (worst.len() - down, "partly healthy"), (all.len() - worst.len(), "healthy")];
    let states: Vec<String> = states
        .iter()
        .filter(|(count, _)| *count > 0)
        .map(|(count, state)| format!("{count} {state}"))
        .collect();
    let (healthy, total) = all.iter().fold((0, 0), |sum, one| (sum.0 + one.0, sum.1 + one.1));
    let mut parts = vec![format!("{} ({healthy}/{total} instances)", states.join(", "))];
    parts.extend((!worst.is_empty()).then(|| format!("worst: {}", listed(&worst))));
    Some(parts)
}

//! The health of one instance over the last day, derived from the [history](super::history) of its host.
//!
//! The walk goes back from the present state, which is certain. Invariant: a state that no record gives is unknown, and
//! never guessed.

use super::history::{Before, Change, ChangeKind, health_while_out};
use crate::limits::HISTORY_SHOWN;
use crate::model::moment::Moment;
use crate::model::service::{Health, State};
use std::sync::Arc;

/// The health of an instance from one moment until the next period.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Period {
    pub(crate) since: Moment,
    /// `None` if it is unknown.
    pub(crate) health: Option<Health>,
}

/// What is known of an instance's own state, apart from its host's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Own {
    Unknown,
    Absent,
    In(State),
}

/// The periods of the instance with this label, oldest first. `changes` are those of its host, newest first, and cover the
/// time since `began`. `host` and `state` are the present values.
pub(crate) fn periods(
    changes: &[Arc<Change>],
    began: Moment,
    label: &str,
    host: Health,
    state: State,
) -> Vec<Period> {
    let mut host = Some(host);
    let mut own = Own::In(state);
    let mut periods = Vec::new();

    for (at, change) in changes.iter().enumerate() {
        let period = Period { since: change.at, health: health(host, own) };
        let older = &changes[at + 1..];
        if host_after(change).is_some() {
            host = host_before(change, older);
        } else if own_after(change, label).is_some() {
            own = own_before(change, older, label);
        } else {
            continue;
        }

        periods.push(period);
        if periods.len() == HISTORY_SHOWN {
            break;
        }
    }

    if periods.len() < HISTORY_SHOWN {
        periods.push(Period { since: began, health: health(host, own) });
    }
    periods.reverse();
    periods.dedup_by_key(|period| period.health);
    periods
}

fn health(host: Option<Health>, own: Own) -> Option<Health> {
    match own {
        Own::In(state) => Some(host?.with(state)),
        Own::Absent => Some(Health::Gone),
        Own::Unknown => host.filter(|host| *host != Health::Healthy),
    }
}

/// `None` if the change does not concern the whole host.
fn host_after(change: &Change) -> Option<Health> {
    match &change.what {
        ChangeKind::Joined | ChangeKind::InService => Some(Health::Healthy),
        ChangeKind::OutOfService(why) => Some(health_while_out(why)),
        ChangeKind::Failed => Some(Health::Failed),
        ChangeKind::ShutDown | ChangeKind::Left | ChangeKind::Reaped => Some(Health::Gone),
        ChangeKind::Started | ChangeKind::Restarted | ChangeKind::Tags | ChangeKind::Services(_) => None,
    }
}

fn host_before(change: &Change, older: &[Arc<Change>]) -> Option<Health> {
    let recorded = older.iter().find_map(|change| host_after(change));
    match change.before {
        // `before` comes from the host's tags, which do not show that it had failed before a `force-leave`.
        Before::Host(health) if recorded != Some(Health::Failed) => Some(health),
        _ => recorded,
    }
}

/// `None` if the change does not name the instance.
fn own_after(change: &Change, label: &str) -> Option<Own> {
    let ChangeKind::Services(states) = &change.what else { return None };
    find(states, label)
}

fn own_before(change: &Change, older: &[Arc<Change>], label: &str) -> Own {
    let known = match &change.before {
        Before::Instances(states) => find(states, label),
        _ => older.iter().find_map(|change| own_after(change, label)),
    };
    known.unwrap_or(Own::Unknown)
}

fn find(states: &[(String, Option<State>)], label: &str) -> Option<Own> {
    let (_, state) = states.iter().find(|(other, _)| other == label)?;
    Some(state.map_or(Own::Absent, Own::In))
}

#[cfg(test)]
mod tests {
    use super::*;
    use Health::{Drained, Failed, Gone, Healthy, Unhealthy};
    use villein_core::time::Instant;

    fn states(label: &str, state: Option<State>) -> Vec<(String, Option<State>)> {
        vec![(label.to_owned(), state)]
    }

    fn reported(label: &str, state: State) -> ChangeKind {
        ChangeKind::Services(states(label, Some(state)))
    }

    /// The timeline of a healthy `web` after these changes, which happen at the times 1, 2 and so on.
    fn timeline(changes: Vec<(ChangeKind, Before)>) -> Vec<(u128, Option<Health>)> {
        let at = |time: u64| Moment::from(Instant::from_nanos(time));
        let change =
            |((what, before), time)| Arc::new(Change { at: at(time), name: "a".into(), what, before });
        let mut changes: Vec<_> = changes.into_iter().zip(1..).map(change).collect();
        changes.reverse();

        let periods = periods(&changes, at(0), "web", Healthy, State::Well);
        periods.iter().map(|period| (period.since.since(at(0)).as_nanos(), period.health)).collect()
    }

    #[test]
    fn timeline_without_own_changes_is_one_period() {
        assert_eq!(timeline(vec![(reported("db", State::Ill), Before::Unknown)]), [(0, Some(Healthy))]);
    }

    #[test]
    fn timeline_combines_the_instance_and_its_host() {
        let changes = vec![
            (reported("web", State::Ill), Before::Instances(states("web", None))),
            (ChangeKind::OutOfService("drained".into()), Before::Host(Healthy)),
            (reported("web", State::Well), Before::Instances(states("web", Some(State::Ill)))),
            (ChangeKind::Failed, Before::Host(Drained)),
            (ChangeKind::Left, Before::Host(Drained)),
            (ChangeKind::Joined, Before::Unknown),
        ];
        let expected = [(0, Gone), (1, Unhealthy), (2, Drained), (4, Failed), (5, Gone), (6, Healthy)];
        assert_eq!(timeline(changes), expected.map(|(time, health)| (time, Some(health))));
    }

    #[test]
    fn timeline_before_the_first_restored_change_is_unknown() {
        let changes = [State::Ill, State::Well].map(|state| (reported("web", state), Before::Unknown));
        assert_eq!(timeline(changes.into()), [(0, None), (1, Some(Unhealthy)), (2, Some(Healthy))]);
    }

    #[test]
    fn timeline_beyond_the_limit_keeps_the_latest() {
        let flap = [State::Ill, State::Well].map(|state| (reported("web", state), Before::Unknown));
        let periods = timeline(flap.into_iter().cycle().take(2 * HISTORY_SHOWN).collect());
        assert_eq!((periods.len(), periods[0].0), (HISTORY_SHOWN, HISTORY_SHOWN as u128 + 1));
    }
}

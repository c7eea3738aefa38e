//! The health of one instance over the last day, derived from the [history](super::history) of its host.
//!
//! The walk goes back from the present state, which is certain. Invariant: a state that no record gives is unknown, and
//! never guessed.

use super::history::{Before, Change, ChangeKind};
use crate::limits::HISTORY_SHOWN;
use std::sync::Arc;
use villein_model::moment::Moment;
use villein_model::out_of_service::OutOfService;
use villein_model::service::{Health, State};

/// The health of an instance from one moment until the next period.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Period {
    pub(crate) since: Moment,
    /// `None` if it is unknown.
    pub(crate) health: Option<Health>,
}

/// The periods of the instance with this label, oldest first. `changes` are those of its host, newest first. None
/// is missing since `began`. `host` and `state` are the present values.
pub(crate) fn periods(
    changes: &[Arc<Change>],
    began: Moment,
    label: &str,
    host: Health,
    state: State,
) -> Vec<Period> {
    let mut host = Some(host);
    let mut own = Some(state);
    let mut periods = Vec::new();

    for (at, change) in changes.iter().enumerate().take_while(|(_, change)| change.at >= began) {
        let period = Period { since: change.at, health: health(host, own) };
        if is_of_host(&change.what) {
            host = host_before(change, &changes[at + 1..]);
        } else if let Some(before) = own_before(change, label) {
            own = before;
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

/// `own` is `None` while the host did not have the instance.
fn health(host: Option<Health>, own: Option<State>) -> Option<Health> {
    match own {
        Some(state) => Some(host?.with(state)),
        None => Some(Health::Gone),
    }
}

fn is_of_host(what: &ChangeKind) -> bool {
    !matches!(
        what,
        ChangeKind::Started
            | ChangeKind::Restarted
            | ChangeKind::Tags
            | ChangeKind::Services(_)
            | ChangeKind::Sites(_)
    )
}

/// The health of the host before a change; `None` if it is unknown.
fn host_before(change: &Change, older: &[Arc<Change>]) -> Option<Health> {
    // The tag does not show that the host had failed or left.
    let previous = older.iter().map(|change| &change.what).find(|what| is_of_host(what));
    match (previous, &change.before) {
        (Some(ChangeKind::Failed), _) => Some(Health::Failed),
        (Some(ChangeKind::ShutDown | ChangeKind::Left | ChangeKind::Reaped), _) => Some(Health::Gone),
        (_, Before::Host(None)) => Some(Health::Healthy),
        (_, Before::Host(Some(why))) if OutOfService::parse(why).is_drained() => Some(Health::Drained),
        (_, Before::Host(Some(_))) => Some(Health::Out),
        (_, Before::Unknown | Before::Instances(_)) => None,
    }
}

/// The instance's own state before a change, if the change concerns it.
#[expect(
    clippy::option_option,
    reason = "the inner value is the history's state, which a new instance lacks"
)]
fn own_before(change: &Change, label: &str) -> Option<Option<State>> {
    let (Before::Instances(states), ChangeKind::Services(changed)) = (&change.before, &change.what) else {
        return None;
    };
    match states.iter().find(|(other, _)| other == label) {
        Some((_, state)) => Some(*state),
        None => changed.iter().any(|(other, _)| other == label).then_some(None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Health::{Drained, Failed, Gone, Healthy, Unhealthy};
    use villein_core::time::Instant;

    fn reported(label: &str, before: Option<State>, after: State) -> (ChangeKind, Before) {
        (
            ChangeKind::Services(vec![(label.to_owned(), Some(after))]),
            Before::Instances(vec![(label.to_owned(), before)]),
        )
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
        assert_eq!(timeline(vec![reported("db", None, State::Ill)]), [(0, Some(Healthy))]);
    }

    #[test]
    fn timeline_combines_the_instance_and_its_host() {
        let drained = Before::Host(Some("drained".into()));
        let changes = vec![
            reported("web", None, State::Ill),
            (ChangeKind::OutOfService("drained".into()), Before::Host(None)),
            reported("web", Some(State::Ill), State::Well),
            (ChangeKind::Failed, drained.clone()),
            (ChangeKind::Left, drained.clone()),
            (ChangeKind::Joined, Before::Unknown),
            (ChangeKind::InService, drained),
        ];
        let expected =
            [(0, Gone), (1, Unhealthy), (2, Drained), (4, Failed), (5, Gone), (6, Drained), (7, Healthy)];
        assert_eq!(timeline(changes), expected.map(|(time, health)| (time, Some(health))));
    }

    #[test]
    fn instance_without_an_earlier_state_is_new() {
        let (what, _) = reported("web", None, State::Well);
        assert_eq!(
            timeline(vec![(what, Before::Instances(Vec::new()))]),
            [(0, Some(Gone)), (1, Some(Healthy))]
        );
    }

    #[test]
    fn timeline_before_the_first_join_is_unknown() {
        assert_eq!(timeline(vec![(ChangeKind::Joined, Before::Unknown)]), [(0, None), (1, Some(Healthy))]);
    }

    #[test]
    fn timeline_beyond_the_limit_keeps_the_latest() {
        let flap =
            [reported("web", Some(State::Well), State::Ill), reported("web", Some(State::Ill), State::Well)];
        let periods = timeline(flap.into_iter().cycle().take(2 * HISTORY_SHOWN).collect());
        assert_eq!((periods.len(), periods[0].0), (HISTORY_SHOWN, HISTORY_SHOWN as u128 + 1));
    }
}

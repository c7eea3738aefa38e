//! Decides when news become alerts: a change must last, those that come together go together, and flapping is damped.

use std::collections::BTreeMap;

use crate::limits::{ALERT_BATCH, ALERT_ENDS, ALERT_SETTLE};
use villein_core::time::{Duration, Instant};
use villein_model::alerts::{Alert, AlertId, Ledger, State};

/// The differences between the last assessment and the ledger.
#[derive(Debug, Default)]
pub(super) struct Changes(BTreeMap<AlertId, Pending>);

#[derive(Debug)]
struct Pending {
    alert: Alert,
    since: Instant,
    /// For how long it must last.
    hold: Duration,
}

impl Pending {
    fn due(&self) -> Instant {
        self.since + self.hold
    }
}

impl Changes {
    /// Takes the news of an assessment that began at this time, and returns those that are due.
    pub(super) fn follow(
        &mut self,
        news: Vec<(AlertId, Alert)>,
        at: Instant,
        ledger: &Ledger,
    ) -> Vec<(AlertId, Alert)> {
        let before = std::mem::take(&mut self.0);
        for (id, alert) in news {
            let hold = hold(&alert, ledger.get(id));
            let mut pending = Pending { alert, since: at, hold };

            // The times are those of the first sight, so that the wait does not count in the length of an outage.
            if let Some(first) = before.get(&id)
                && first.alert.state == pending.alert.state
                && first.alert.severity == pending.alert.severity
            {
                pending.since = first.since;
                pending.alert.began = first.alert.began;
                pending.alert.time = first.alert.time;
            }
            self.0.insert(id, pending);
        }

        if self.deadline().is_none_or(|due| at < due) {
            return Vec::new();
        }
        let due = self.0.extract_if(.., |_, pending| pending.due() <= at).collect::<Vec<_>>();
        due.into_iter().map(|(id, pending)| (id, pending.alert)).collect()
    }

    /// Whether the last assessment contradicts the ledger's alert with this ID.
    pub(super) fn contradict(&self, id: AlertId) -> bool {
        self.0.contains_key(&id)
    }

    /// When an assessment can lead to the next alerts. The first change waits a little for those that have followed it.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let first = self.0.values().map(Pending::due).min()?;
        let last = self.0.values().filter(|pending| pending.hold == ALERT_SETTLE).map(Pending::due).max();
        Some(last.unwrap_or(first).min(first + ALERT_BATCH).max(first))
    }
}

/// Good news about a problem that flaps must last longer.
fn hold(alert: &Alert, known: Option<&Alert>) -> Duration {
    let is_milder = known.is_some_and(|known| known.is_open() && alert.severity > known.severity);
    if alert.state == State::Ended || is_milder {
        ALERT_ENDS[usize::from(alert.flaps).min(ALERT_ENDS.len() - 1)]
    } else {
        ALERT_SETTLE
    }
}

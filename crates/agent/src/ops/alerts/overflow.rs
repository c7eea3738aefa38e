//! What happens to new problems while the ledger is nearly full: those with one code and severity share an alert.
//!
//! A shared alert has a short hash of each of its problems, so it can tell a new one from those that it has reported.
//!
//! Invariant: every new problem leads to a message, which names or counts it.

use std::collections::BTreeMap;

use super::news;
use crate::cx::Cx;
use crate::problems::causes::assessment::Finding;
use villein_model::alerts::{Alert, AlertId, End, Ledger, Shared};
use villein_model::limits::ALERT_SHARED_KEYS;
use villein_model::problem::{Code, Severity};

/// Live alerts from which new problems share an alert. A critical problem whose code has few alerts may use a reserve.
const ALERTS_SEPARATE: usize = 400;
const ALERTS_CRITICAL: usize = 460;
const ALERTS_OF_RARE_CODE: usize = 20;

pub(super) struct Overflow<'a> {
    /// The alerts that cannot be dropped: in all, and for each code.
    live: usize,
    live_by_code: BTreeMap<Code, usize>,
    /// The findings of each shared alert, by their keys.
    shared: BTreeMap<AlertId, BTreeMap<u32, &'a Finding>>,
}

impl<'a> Overflow<'a> {
    pub(super) fn new(ledger: &Ledger) -> Overflow<'a> {
        let mut overflow = Overflow { live: 0, live_by_code: BTreeMap::new(), shared: BTreeMap::new() };
        for (id, alert) in ledger.iter().filter(|(_, alert)| alert.is_live()) {
            overflow.live += 1;
            *overflow.live_by_code.entry(alert.problem().code).or_default() += 1;
            if alert.is_open() && alert.shared().is_some() {
                overflow.shared.insert(id, BTreeMap::new());
            }
        }
        overflow
    }

    /// Keeps a finding in the shared alert that has reported it. Returns whether there is one.
    pub(super) fn keep(&mut self, finding: &'a Finding, ledger: &Ledger) -> bool {
        let is_reported = reported(shared_id(finding), ledger).is_some_and(|shared| shared.has(key(finding)));
        if is_reported {
            self.share(finding);
        }
        is_reported
    }

    /// Returns whether a new finding gets an alert of its own. Otherwise it joins the shared one.
    pub(super) fn admit(&mut self, finding: &'a Finding) -> bool {
        // Hundreds of failed hosts must leave room for the outage of a service.
        let alike = self.live_by_code.entry(finding.problem.code).or_default();
        let may_use_reserve = finding.problem.severity == Severity::Critical && *alike < ALERTS_OF_RARE_CODE;
        let has_room = self.live < if may_use_reserve { ALERTS_CRITICAL } else { ALERTS_SEPARATE };

        if has_room {
            *alike += 1;
            self.live += 1;
        } else {
            self.share(finding);
        }
        has_room
    }

    fn share(&mut self, finding: &'a Finding) {
        self.shared.entry(shared_id(finding)).or_default().insert(key(finding), finding);
    }

    /// The shared alerts that have new problems, or none any more. One that has only lost some is updated without a message.
    pub(super) fn into_news(self, ledger: &mut Ledger, cx: &Cx<'_>) -> Vec<(AlertId, Alert)> {
        let mut all = Vec::new();
        for (id, findings) in self.shared {
            let keys = findings.keys().copied().take(ALERT_SHARED_KEYS).collect();
            let now = Shared { count: findings.len() as u32, keys };
            let before = reported(id, ledger).cloned().unwrap_or_default();

            // Past the limit of the keys, only the count shows a new problem.
            let has_grown = now.count > before.count || now.keys.iter().any(|key| !before.has(*key));
            let newest = findings.iter().find(|(key, _)| !before.has(**key));

            match (newest, ledger.get(id)) {
                (Some((_, finding)), known) if has_grown => {
                    let mut alert = news::of_problem(&finding.host, &finding.problem, known, cx);
                    alert.details.get_or_insert_default().shared = Some(now);
                    all.push((id, alert));
                }
                // This host does not see the problems of the others at the moment.
                _ if cx.stale.is_some() => {}
                (_, Some(open)) if findings.is_empty() => {
                    all.push((id, news::ended(open, End::Unobservable, cx)));
                }
                (_, Some(open)) if now != before && open.unsent == 0 => {
                    let mut alert = Alert { sequence: open.sequence.saturating_add(1), ..open.clone() };
                    alert.details.get_or_insert_default().shared = Some(now);
                    ledger.put(id, alert);
                }
                _ => {}
            }
        }
        all
    }
}

fn reported(id: AlertId, ledger: &Ledger) -> Option<&Shared> {
    ledger.get(id).filter(|alert| alert.is_open())?.shared()
}

fn shared_id(Finding { problem, .. }: &Finding) -> AlertId {
    AlertId::of(&[b"shared", problem.row().code.as_bytes(), problem.severity.name().as_bytes()])
}

fn key(finding: &Finding) -> u32 {
    finding.problem.alert_id(&finding.host).0 as u32
}

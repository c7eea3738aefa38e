//! Finds the alert of each finding.
//!
//! Invariant: an open alert keeps its ID until it ends, whichever release has opened it.

use std::collections::{BTreeMap, BTreeSet};

use crate::problems::causes::assessment::Finding;
use villein_model::alerts::{Alert, AlertId, Ledger};
use villein_model::problem::Severity;
use villein_model::problem::row::Subject;

pub(super) struct Matching {
    /// For each alert, the index of its most severe finding. Of equally severe ones, a cause comes before an effect.
    pub(super) findings: BTreeMap<AlertId, usize>,
    /// The IDs that the findings have by their codes.
    identities: BTreeSet<AlertId>,
}

impl Matching {
    pub(super) fn new(findings: &[Finding], ledger: &Ledger) -> Matching {
        let open = ledger.iter().filter(|(_, alert)| alert.is_open() && alert.shared().is_none());
        let open: BTreeMap<AlertId, AlertId> = open.map(|(id, alert)| (identity(alert), id)).collect();

        let mut matching = Matching { findings: BTreeMap::new(), identities: BTreeSet::new() };
        for (at, Finding { host, problem, .. }) in findings.iter().enumerate() {
            // An alert that release 0.6 has stored does not say which listener or file is meant, so it stands for all of them.
            let mut identities = vec![problem.alert_id(host)];
            if matches!(problem.row().subject, Subject::Listener | Subject::FileContents) {
                identities.push(problem.clone().of("").alert_id(host));
            }

            let open_id = identities.iter().find_map(|identity| open.get(identity));
            let id = open_id.copied().unwrap_or(identities[0]);
            matching.identities.extend(identities);

            let worst = matching.findings.entry(id).or_insert(at);
            if rank(&findings[at]) < rank(&findings[*worst]) {
                *worst = at;
            }
        }
        matching
    }

    /// Whether the problem of this alert is among the findings.
    pub(super) fn is_found(&self, id: AlertId, alert: &Alert) -> bool {
        self.findings.contains_key(&id) || self.identities.contains(&identity(alert))
    }
}

/// An effect can share the alert of its cause, and would silence that alert if it stood for both.
fn rank(finding: &Finding) -> (Severity, bool) {
    (finding.problem.severity, finding.cause.is_some())
}

fn identity(alert: &Alert) -> AlertId {
    alert.problem().alert_id(&alert.host)
}

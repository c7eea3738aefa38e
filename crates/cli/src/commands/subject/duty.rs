//! The state of one duty or lock: who runs it, who stands by, its problems and its moves.

use std::time::Duration;

use villein_agent::ops::why::{DUTY_STATUS, duty_problems, names_duty};
use villein_model::problem::listed;
use villein_model::text::escape;
use villein_model::text::time::span;
use villein_rpc::response::{Account, Duties, Duty, DutyAddresses, Status, StatusFault, StatusItem, Trace};
use villein_rpc::{Client, RpcError, Text};

use crate::commands::why::sections;
use crate::terminal::Terminal;

/// What the agent and the voters know of one duty.
pub(super) struct DutyState {
    name: Text,
    /// `None` if the voters know no host that holds it or waits for it, or do not answer.
    lease: Option<Duty>,
    is_lock: bool,
    addresses: Vec<DutyAddresses>,
    pub(super) problems: Vec<StatusFault>,
    /// Its starts, moves and stops, oldest first.
    pub(super) history: Vec<Trace>,
}

impl DutyState {
    /// Completes the agent's reply to `why`. `None` if the name is not that of a duty or a lock.
    pub(super) fn fetch(
        client: &mut Client,
        account: &Account,
        cluster: &Status,
    ) -> Result<Option<DutyState>, RpcError> {
        let name = &account.node;
        let duties = match client.duties() {
            // A cluster without voters still has services.
            Err(RpcError::Refused(_)) => Duties::default(),
            reply => reply?,
        };

        let lease = duties.leases.iter().find(|duty| duty.name == *name).cloned();
        let is_current = lease.is_some() || cluster.faults.iter().any(|problem| names_duty(problem, name));
        let has_history = account.status == DUTY_STATUS;
        // The name of a service must not inherit the state of a duty that was removed.
        if !is_current && (!has_history || account.is_service) {
            return Ok(None);
        }

        Ok(Some(DutyState {
            name: name.clone(),
            lease,
            is_lock: duties.locks.contains(name),
            addresses: duties.addresses.iter().filter(|set| set.duty == *name).cloned().collect(),
            problems: duty_problems(name, &duties, cluster),
            history: if has_history { account.traces.clone() } else { Vec::new() },
        }))
    }

    pub(super) fn is_running(&self) -> bool {
        self.lease.as_ref().is_some_and(|lease| !lease.holders.is_empty())
    }

    pub(super) fn is_free_lock(&self) -> bool {
        self.is_lock && !self.is_running()
    }

    /// Its state as a sentence, which is not escaped.
    pub(super) fn summary(&self) -> String {
        let holders = self.lease.iter().flat_map(|lease| &lease.holders);
        let holders = listed(&holders.map(|holder| holder.node.clone()).collect::<Vec<_>>());
        let state = match &self.lease {
            None => "no host is known to run or offer it".to_owned(),
            Some(_) if self.is_running() && self.is_lock => format!("it is held on {holders}"),
            Some(_) if self.is_running() => format!("it runs on {holders}"),
            Some(_) if self.is_lock => "it has no holder".to_owned(),
            Some(_) => "it has no leader".to_owned(),
        };
        format!("{} is a {}; {state}.", self.name, if self.is_lock { "lock" } else { "duty" })
    }

    /// Its hosts and addresses.
    pub(super) fn facts(&self) -> Vec<StatusItem> {
        let (holder, waiting) = if self.is_lock { ("holder", "waiting") } else { ("leader", "standbys") };
        let or_none = |text: String| if text.is_empty() { "none".to_owned() } else { text };
        let mut facts = Vec::new();

        if let Some(lease) = &self.lease {
            for one in &lease.holders {
                facts.push((holder, format!("{}, for {}", one.node, span(Duration::from_secs(one.seconds)))));
            }
            if lease.holders.is_empty() {
                let colon = if lease.why.is_empty() { "" } else { ": " };
                facts.push((holder, format!("none{colon}{}", lease.why)));
            }
            facts.push((waiting, or_none(listed(&lease.waiting))));
        }

        for set in &self.addresses {
            let ips: Vec<String> = set.ips.iter().map(ToString::to_string).collect();
            let hosts =
                if self.addresses.len() > 1 { format!(" on {}", listed(&set.hosts)) } else { String::new() };
            facts.push(("addresses", or_none(ips.join(", ")) + &hosts));
        }
        facts
            .into_iter()
            .map(|(name, text)| StatusItem { name: name.into(), text: text.into(), at: 0 })
            .collect()
    }

    /// The text of `doctor`.
    pub(super) fn text(&self, terminal: Option<Terminal>) -> String {
        let row = |fact: &StatusItem| vec![(format!("  {}", fact.name), None), (fact.text.to_string(), None)];
        let rows: Vec<_> = self.facts().iter().map(row).collect();

        let mut head = escape::line(self.summary().as_bytes()).into_owned() + "\n";
        if !rows.is_empty() {
            head += &(Terminal::PLAIN.table(&rows) + "\n");
        }
        let mut parts = vec![head];
        if !self.problems.is_empty() {
            parts.push(sections::problems(&self.problems, terminal));
        }
        if !self.history.is_empty() {
            parts.push(sections::changes(&self.history));
        }
        parts.join("\n")
    }
}

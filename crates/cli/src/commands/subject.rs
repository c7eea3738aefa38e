//! Finds the service or the duty that a name stands for, and judges its health for `status` and `doctor`.
//!
//! A singleton often has one name for both, and then both count.
//! Invariant: the verdict is never good for something that no host offers.

mod duty;

use villein_agent::ops::status::count_problems;
use villein_model::status_items::title;
use villein_model::text::escape;
use villein_rpc::response::{Finding, Status, StatusFault, StatusItem, Trace, verdict};
use villein_rpc::{Client, RpcError, Text};

use self::duty::DutyState;
use super::why;
use super::why::service::Explanation;
use crate::terminal::Terminal;

/// A service, a duty, or both.
pub(super) struct Subject {
    service: Option<Explanation>,
    duty: Option<DutyState>,
    cluster: Status,
}

impl Subject {
    /// `None` if no service or duty has this name. The caller must prefer a member of that name.
    pub(super) fn fetch(client: &mut Client, name: &Text) -> Result<Option<Subject>, RpcError> {
        let account = why::fetch(client, name)?;
        // The verdict needs all hosts. Their answers then serve the explanation too.
        let cluster = client.status(Text::default())?;
        let service = Explanation::fetch(client, &account)?;
        let mut duty = DutyState::fetch(client, &account, &cluster)?;

        // A job's lock is free between its runs, although a voter may still list a host that has asked for it.
        if service.as_ref().is_some_and(Explanation::is_job) {
            duty.take_if(|duty| duty.is_free_lock());
        }
        Ok((service.is_some() || duty.is_some()).then_some(Subject { service, duty, cluster }))
    }

    /// Whether it is known to have no problem, for the exit status of `doctor`.
    pub(super) fn is_healthy(&self) -> bool {
        let is_sure = self.cluster.verdict != verdict::UNSURE;
        self.service.as_ref().is_none_or(Explanation::is_well)
            && self.duty.as_ref().is_none_or(|duty| is_sure && duty.is_running() && duty.problems.is_empty())
    }

    /// The text of `doctor`.
    pub(super) fn diagnosis(&self, terminal: Option<Terminal>) -> String {
        let mut parts = Vec::from_iter(self.service.as_ref().map(|service| service.text(terminal)));
        if let Some(duty) = &self.duty {
            parts.push(duty.text(terminal));
            if self.cluster.verdict == verdict::UNSURE {
                parts.push(escape::line(&self.cluster.headline).into_owned() + "\n");
            }
        }
        parts.join("\n")
    }

    /// The problems, for the JSON of `doctor`.
    pub(super) fn findings(&self) -> Vec<Finding> {
        let problems = self.problems();
        // A failure needs a reason, also for a duty that was removed, or whose state is unknown.
        if problems.is_empty() && self.duty.is_some() && !self.is_healthy() {
            return vec![Finding {
                weight: "odd".into(),
                what: self.status().headline,
                ..Finding::default()
            }];
        }

        let finding = |problem: &StatusFault| Finding {
            weight: problem.weight.clone(),
            node: problem.hosts.first().cloned().unwrap_or_default(),
            what: format!("{} {}", problem.subject, problem.text).into(),
            remedy: problem.cause_in(&problems).map_or(problem, |at| &problems[at]).remedy.clone(),
            code: problem.code.clone(),
        };
        problems.iter().map(finding).collect()
    }

    /// Its status, in the form that the agent gives the status of a member.
    pub(super) fn status(&self) -> Status {
        let (service, duty) = (self.service.as_ref(), self.duty.as_ref());
        let faults = self.problems();
        let states: Vec<String> =
            service.map(Explanation::summary).into_iter().chain(duty.map(DutyState::summary)).collect();
        let state = states.join(" ");

        // No problem says that something was retired, or that a leader has gone since the last survey.
        let is_present = match duty {
            Some(duty) => duty.is_running(),
            None => service.is_some_and(Explanation::is_offered),
        };
        let (verdict, headline) = if self.cluster.verdict == verdict::UNSURE {
            (verdict::UNSURE, self.cluster.headline.to_string())
        } else if !faults.is_empty() {
            (verdict::FAULTS, format!("{} {state}", count_problems(&faults)))
        } else if is_present {
            (verdict::WELL, format!("{} {state}", count_problems(&faults)))
        } else {
            (verdict::UNSURE, state)
        };

        let lists = [
            ("Duty", duty.map_or_default(DutyState::facts)),
            ("Instances", service.map_or_default(Explanation::instance_items)),
            (title::CHANGES, self.changes()),
        ];
        Status {
            time: self.cluster.time,
            offset: self.cluster.offset,
            ..Status::new(verdict, &headline, faults, lists)
        }
    }

    /// The duty's problems come first, because their causes are positions in the list.
    fn problems(&self) -> Vec<StatusFault> {
        let of_duty = self.duty.as_ref().map_or(&[][..], |duty| &duty.problems);
        let of_service = self.service.as_ref().map_or(&[][..], Explanation::problems);
        let is_new = |problem: &&StatusFault| !of_duty.iter().any(|other| is_same(problem, other));
        of_duty.iter().chain(of_service.iter().filter(is_new)).cloned().collect()
    }

    /// The newest first, as for a member.
    fn changes(&self) -> Vec<StatusItem> {
        let of_service = self.service.iter().flat_map(Explanation::changes);
        let of_duty = self.duty.iter().flat_map(|duty| &duty.history);
        let item =
            |trace: &Trace| StatusItem { name: trace.by.clone(), text: trace.what.clone(), at: trace.at };

        let mut items: Vec<StatusItem> = of_service.chain(of_duty).map(item).collect();
        items.sort_by_key(|item| item.at);
        items.reverse();
        items
    }
}

/// The texts are not compared, because they have an age.
fn is_same(one: &StatusFault, other: &StatusFault) -> bool {
    one.code == other.code && one.name == other.name && one.hosts == other.hosts
}

//! The commands of operators: each repeats its messages until it has an outcome, or its time is over.
//!
//! `init` and `recover` first ask all members for a report. A host reports that it runs one from before its first question on, so of
//! two that overlap, at least one sees the other and refuses.

use std::collections::BTreeMap;

use super::founding::{self, Founder, Recovery};
use super::inventory::{Conflict, Inventory, Reports, Respondent, awaits_replica, is_busy};
use super::{Action, Cx, Link};
use crate::store::list::successor;
use crate::store::{Body, Host, HostReport, Progress, Refusal, ReplicaId, Request, SEATS, VoterList};
use crate::text::Text;
use crate::time::{Duration, Instant};

/// Pause before a message is repeated.
const REPEAT: Duration = Duration::from_millis(250);

/// Members that are asked for a report at once, the pause before the next ones, and how often each is asked.
const BATCH: usize = 128;
const BATCH_PAUSE: Duration = Duration::from_millis(20);
const ROUNDS: u32 = 12;

/// The rounds of a survey, which must end within [`RESERVE`] because the same client waits for both.
const SURVEY_ROUNDS: u32 = 6;

/// Time for an answer of the log's leader, which covers an election; for a change; and for a new log.
const DESCRIBE: Duration = Duration::from_secs(2);
const CHANGE: Duration = Duration::from_secs(8);
const FOUND: Duration = Duration::from_secs(15);

/// Time for the answer to a reservation. The leader may have to find out that a voter is down.
const RESERVE: Duration = Duration::from_secs(3);

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Creates the store, with the consent of all these members. They include this one.
    Init(Vec<Host>),
    /// The same, if so many of them are eligible. The log begins on this host.
    Bootstrap {
        hosts: Vec<Host>,
        expected: usize,
    },
    /// Begins a new epoch, if the operator has confirmed that all voters which do not answer are off. If no member has a list, it
    /// founds a new store instead.
    Recover {
        hosts: Vec<Host>,
        confirmed: Option<Vec<Text>>,
        /// The host whose log the operator has chosen.
        source: Option<Text>,
    },
    /// Asks these members, which include this one, and the hosts of all seats for their copies, until one is found that covers this host's.
    Survey(Vec<Host>),
    Ask(Request),
    /// Has those of these members that report a divergence forget it.
    Dismiss(Vec<Host>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The store, or the new epoch, exists. Its voters may still be changing.
    Founded,
    /// What a recovery would do. Nothing has changed.
    Unconfirmed(Box<Recovery>),
    /// The operator must name the source of the recovery. Nothing has changed.
    Conflict(Box<Conflict>),
    Surveyed(Inventory),
    /// The request is committed.
    Answered(Progress),
    /// No leader has answered a [`Request::Describe`]. The agents of these hosts have, each with the replica that it runs.
    Leaderless(BTreeMap<Text, Option<ReplicaId>>),
    /// No member that answers reports a divergence any more.
    Dismissed,
    Refused(Refusal),
    /// The outcome is unknown.
    TimedOut,
}

#[derive(Debug)]
pub(super) struct Pending {
    /// The driver's number.
    id: u64,
    stage: Stage,
    send_at: Instant,
    until: Instant,
}

#[derive(Debug)]
enum Stage {
    /// Collects the members' reports, in rounds.
    Collecting {
        purpose: Purpose,
        reports: Reports,
        unasked: Vec<Text>,
        round: u32,
    },
    /// Waits until the founder has begun the log.
    Founding {
        founder: Founder,
        list: VoterList,
    },
    Asking(Request),
    /// Asks the leader, and the agents of all replicas too once it has had to repeat that.
    Describing {
        is_repeated: bool,
        agents: BTreeMap<Text, Option<ReplicaId>>,
    },
}

#[derive(Debug, PartialEq)]
enum Purpose {
    Init,
    Bootstrap(usize),
    Recover { confirmed: Option<Vec<Text>>, source: Option<Text> },
    Survey,
    Dismiss,
}

impl Purpose {
    /// The hosts to ask in the next round.
    fn open_hosts(&self, reports: &Reports, own: &Text) -> Vec<Text> {
        match self {
            Purpose::Init | Purpose::Bootstrap(_) => silent_or(reports, |_, _| false),
            Purpose::Recover { .. } => founding::inconclusive(reports),
            Purpose::Survey if !Inventory::of(reports).has_last_copy(own) => Vec::new(),
            // This host's first position stands, so that the other replicas can reach it although writes go on.
            Purpose::Survey => silent_or(reports, |name, report| {
                awaits_replica(report) || name != own && report.id.is_some()
            }),
            Purpose::Dismiss => silent_or(reports, |_, report| report.details.has_divergence),
        }
    }

    fn rounds(&self) -> u32 {
        if *self == Purpose::Survey { SURVEY_ROUNDS } else { ROUNDS }
    }

    /// Only a host that has reported a divergence is known to understand a dismissal.
    fn question(&self, number: u64, respondent: &Respondent) -> Body {
        if *self == Purpose::Dismiss && has_divergence(respondent) {
            Body::Dismiss(number)
        } else {
            Body::ReportRequest(number)
        }
    }
}

/// The hosts that have not answered, or whose answer is not final.
fn silent_or(reports: &Reports, is_open: impl Fn(&Text, &HostReport) -> bool) -> Vec<Text> {
    let is_meant = |name: &&Text| founding::answer(reports, name).is_none_or(|report| is_open(name, report));
    reports.keys().filter(is_meant).cloned().collect()
}

fn has_divergence(respondent: &Respondent) -> bool {
    respondent.report.as_ref().is_some_and(|report| report.details.has_divergence)
}

impl Pending {
    pub(super) fn deadline(&self) -> Instant {
        self.send_at.min(self.until)
    }
}

impl Link {
    /// Whether an `init` or a recovery runs here.
    pub(super) fn coordinates(&self) -> bool {
        self.commands.values().any(|pending| {
            matches!(
                pending.stage,
                Stage::Founding { .. }
                    | Stage::Collecting {
                        purpose: Purpose::Init | Purpose::Bootstrap(_) | Purpose::Recover { .. },
                        ..
                    }
            )
        })
    }

    pub(super) fn begin_command(&mut self, id: u64, command: Command, cx: &mut Cx<'_>) {
        let collect = |purpose, hosts: Vec<Host>| {
            let reports = hosts
                .into_iter()
                .map(|host| (host.name, Respondent { addr: host.addr, report: None }))
                .collect();
            Ok((Stage::Collecting { purpose, reports, unasked: Vec::new(), round: 0 }, Instant::NEVER))
        };
        let begun = match (command, self.list()) {
            (Command::Init(_) | Command::Bootstrap { .. }, Some(_)) => {
                return cx.out.push(Action::Done(id, Outcome::Founded));
            }
            (Command::Recover { hosts, confirmed, source }, _) if !self.begins_log() => {
                collect(Purpose::Recover { confirmed, source }, hosts)
            }
            (Command::Recover { .. }, _) => Err(Refusal::Busy(self.config.name.clone())),
            (Command::Survey(hosts), _) => collect(Purpose::Survey, hosts),
            (_, None) if self.unowned.is_some() => Err(Refusal::UnownedLog(self.config.name.clone())),
            (_, None) if self.config.token_store.is_some() => Err(Refusal::Invited),
            (Command::Ask(_) | Command::Dismiss(_), None) => Err(Refusal::NoStore),
            (Command::Ask(Request::Describe), _) => {
                Ok((Stage::Describing { is_repeated: false, agents: BTreeMap::new() }, cx.now + DESCRIBE))
            }
            (Command::Ask(request @ Request::Release), _) => Ok((Stage::Asking(request), cx.now + DESCRIBE)),
            (Command::Ask(request @ Request::Reserve(_)), _) => {
                Ok((Stage::Asking(request), cx.now + RESERVE))
            }
            (Command::Ask(request), _) => Ok((Stage::Asking(request), cx.now + CHANGE)),
            (Command::Dismiss(hosts), _) => collect(Purpose::Dismiss, hosts),
            _ if self.is_founding() => Err(Refusal::Busy(self.config.name.clone())),
            (Command::Bootstrap { hosts, expected }, _) => collect(Purpose::Bootstrap(expected), hosts),
            (Command::Init(hosts), _) => collect(Purpose::Init, hosts),
        };
        match begun {
            Ok((stage, until)) => {
                _ = self.commands.insert(self.rng.u64(), Pending { id, stage, send_at: cx.now, until });
            }
            Err(refusal) => cx.out.push(Action::Done(id, Outcome::Refused(refusal))),
        }
    }

    pub(super) fn on_report_response(&mut self, number: u64, from: &Text, mut report: HostReport) {
        // The command that asks does not stand in its own way, but a replica that is still starting does.
        if *from == self.config.name {
            report.is_founding = self.is_opening_log();
        }
        match self.commands.get_mut(&number).map(|pending| &mut pending.stage) {
            Some(Stage::Collecting { reports, .. }) => {
                if let Some(respondent) = reports.get_mut(from) {
                    respondent.report = Some(report);
                }
            }
            Some(Stage::Describing { agents, .. }) if agents.len() < SEATS => {
                agents.insert(from.clone(), report.replica.map(|status| status.id));
            }
            _ => {}
        }
    }

    pub(super) fn on_response(&mut self, number: u64, result: Result<Progress, Refusal>, cx: &mut Cx<'_>) {
        if let Some(pending) = self.commands.remove(&number) {
            cx.out.push(Action::Done(pending.id, result.map_or_else(Outcome::Refused, Outcome::Answered)));
        }
    }

    pub(super) fn advance_commands(&mut self, cx: &mut Cx<'_>) {
        for (number, mut pending) in std::mem::take(&mut self.commands) {
            match self.advance_command(number, &mut pending, cx) {
                Ok(()) => _ = self.commands.insert(number, pending),
                Err(outcome) => cx.out.push(Action::Done(pending.id, outcome)),
            }
        }
    }

    /// Returns `Err` once the command is over.
    fn advance_command(
        &mut self,
        number: u64,
        pending: &mut Pending,
        cx: &mut Cx<'_>,
    ) -> Result<(), Outcome> {
        let epoch = self.version().map(|version| version.log.epoch);
        let mut pause = REPEAT;
        match &mut pending.stage {
            Stage::Collecting { purpose: Purpose::Init | Purpose::Bootstrap(_), .. } if epoch.is_some() => {
                return Err(Outcome::Founded);
            }
            Stage::Founding { list, .. } if epoch >= Some(list.version.log.epoch) => {
                return Err(Outcome::Founded);
            }
            Stage::Describing { agents, .. } if pending.until <= cx.now => {
                return Err(Outcome::Leaderless(std::mem::take(agents)));
            }
            // An operator waits for these, so they go on without the pause after a round.
            Stage::Collecting {
                purpose: purpose @ (Purpose::Init | Purpose::Survey),
                reports,
                round: 1..,
                ..
            } if purpose.open_hosts(reports, &self.config.name).is_empty() => {
                pending.stage = self.conclude(purpose, reports, cx)?;
                pending.until = cx.now + FOUND;
                pending.send_at = cx.now;
                return self.advance_command(number, pending, cx);
            }
            _ if pending.until <= cx.now => return Err(Outcome::TimedOut),
            _ if pending.send_at > cx.now => return Ok(()),
            Stage::Asking(request) => self.send_to_leader(&Body::Request(number, request.clone()), cx),
            Stage::Describing { is_repeated, .. } => {
                self.send_to_leader(&Body::Request(number, Request::Describe), cx);
                if std::mem::replace(is_repeated, true) {
                    self.send_to_leader(&Body::ReportRequest(number), cx);
                }
            }
            Stage::Founding { founder, list } => {
                self.send(&founder.name, Body::Found(founder.run, list.clone()), cx);
            }
            Stage::Collecting { purpose, reports, unasked, round } => {
                if unasked.is_empty() {
                    // A report may have brought a newer list, with voters that are not among the members.
                    for seat in self.list().iter().flat_map(|list| &list.seats) {
                        reports
                            .entry(seat.name.clone())
                            .or_insert(Respondent { addr: seat.addr, report: None });
                    }
                    *unasked = purpose.open_hosts(reports, &self.config.name);
                    *round += 1;
                }
                if unasked.is_empty() || *round > purpose.rounds() {
                    pending.stage = self.conclude(purpose, reports, cx)?;
                    pending.until = cx.now + FOUND;
                    return self.advance_command(number, pending, cx);
                }
                for name in unasked.split_off(unasked.len().saturating_sub(BATCH)) {
                    self.send(&name, purpose.question(number, &reports[&name]), cx);
                }
                pause = if unasked.is_empty() { REPEAT } else { BATCH_PAUSE };
            }
        }
        pending.send_at = cx.now + pause;
        Ok(())
    }

    fn conclude(&mut self, purpose: &Purpose, reports: &Reports, cx: &Cx<'_>) -> Result<Stage, Outcome> {
        if *purpose == Purpose::Survey {
            return Err(Outcome::Surveyed(Inventory::of(reports)));
        }
        if *purpose == Purpose::Dismiss {
            let remaining = reports.iter().filter(|(_, one)| has_divergence(one));
            let names: Vec<Text> = remaining.map(|(name, _)| name.clone()).collect();
            return Err(if names.is_empty() {
                Outcome::Dismissed
            } else {
                Outcome::Refused(Refusal::Unsaved(names))
            });
        }
        let own = &self.config.name;
        if let Some((name, _)) = founding::answers(reports).find(|(_, report)| is_busy(report)) {
            return Err(Outcome::Refused(Refusal::Busy(name.clone())));
        }
        let Purpose::Recover { confirmed, source } = purpose else {
            let founder = match purpose {
                Purpose::Bootstrap(expected) => founding::bootstrapper(reports, own, *expected),
                _ => founding::founder(reports, own, &[]),
            };
            let founder = founder.map_err(Outcome::Refused)?;
            let list =
                founding::init(self.rng.u64(), self.config.lease_time, reports).map_err(Outcome::Refused)?;
            return Ok(Stage::Founding { founder, list });
        };
        let (founder, recovery, list) = self.plan_recovery(reports, source.as_ref(), cx)?;
        // A lost voter that still runs could go on granting leases of the old epoch.
        let are_all_off =
            confirmed.as_ref().is_some_and(|names| recovery.lost.iter().all(|name| names.contains(name)));
        if are_all_off {
            Ok(Stage::Founding { founder, list })
        } else {
            Err(Outcome::Unconfirmed(recovery.into()))
        }
    }

    fn plan_recovery(
        &mut self,
        reports: &Reports,
        named: Option<&Text>,
        cx: &Cx<'_>,
    ) -> Result<(Founder, Recovery, VoterList), Outcome> {
        let old = self.state.list.as_ref();
        let damage = old.map(|old| founding::assess(old, reports)).transpose().map_err(Outcome::Refused)?;

        let inventory = Inventory::of(reports);
        let current = old.map(|old| old.version.log);
        let store = current.map(|log| log.store).or_else(|| founding::lost_store(reports, &inventory));
        let store = store.ok_or(Outcome::Refused(Refusal::NoStore))?;
        let sources = match named {
            Some(host) => vec![inventory.named_source(host, store, current).map_err(Outcome::Refused)?],
            None => inventory.best_sources(store, current),
        };

        // Without a list no log has an owner, as after a restore from images. The new store then supersedes no other one.
        if named.is_none()
            && current.is_some()
            && let Some(conflict) = sources.first().and_then(|best| inventory.conflict_with(best))
        {
            return Err(Outcome::Conflict(conflict.into()));
        }

        let founder = founding::founder(reports, &self.config.name, &sources).map_err(Outcome::Refused)?;
        let (recovery, list) = if let Some((old, damage)) = old.zip(damage) {
            founding::recover(old, &damage, reports, &founder, cx.local.unix_seconds)
        } else {
            let store = successor(store, self.rng.u64() as u32);
            founding::refound(store, self.config.lease_time, reports, &founder, cx.local.unix_seconds)
        };
        Ok((founder, recovery, list))
    }
}

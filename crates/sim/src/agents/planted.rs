//! Faults that are planted on purpose, to show that the rules notice them.
//!
//! Production code has no test hooks, so each fault is made in the agent's environment, with the effect that the fault in the
//! agent would have.

use super::plan::{Ending, Kind, Operation, Plan, Store};
use super::rules::Rule;
use super::site::SiteHost;
use super::site::machine::SNAPSHOT;
use crate::disk::Disk;
use crate::seed::Seed;
use villein_core::time::Duration;

const RARE_ISOLATION: [Kind; 16] = rarely(Kind::Isolate);
const RARE_FORCE_LEAVE: [Kind; 16] = rarely(Kind::ForceLeave);

/// Operations among which this one is often the only fault of its world.
const fn rarely(kind: Kind) -> [Kind; 16] {
    let mut kinds = [Kind::Tag; 16];
    kinds[0] = kind;
    kinds
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// A load balancer confirms a file that it has not loaded.
    EarlyConfirmation,
    /// A drain is not stored.
    DrainNotStored,
    /// An agent that has restarted believes its snapshot, and leaves its files as they are for half a minute.
    SnapshotOverridesCluster,
    /// The last success of a service's check goes on counting.
    OldResult,
    /// `exec` takes a host whose result is lost for done.
    LostRunIsOver,
    /// An agent forgets in a restart what it has told its listeners.
    ForgottenListeners,
    /// An agent forgets in a restart which events it has run.
    ForgottenEvents,
    /// An agent that starts knows only the time of the last event, and not which ones it has run.
    OnlyEventClock,
    /// Children ignore all signals.
    DeafChildren,
    /// So do the commands of the duty and of the scheduled job.
    DeafJob,
    /// Agents are signalled without an operation.
    StraySignal,
    /// An agent forgets its containers in a restart.
    ForgottenContainers,
    /// An agent only lists containers, and ignores Docker's events.
    LostDockerEvents,
    /// An agent takes each request of the Consul API for that of a new client.
    UnseenReaders,
    /// An agent that has restarted gives its first list the index that a watcher has, so the watcher does not get it.
    ReusedIndex,
    /// DNS never drops a record.
    CachedDns,
    /// DNS keeps the duty's first leader.
    CachedLeader,
    /// An agent takes its instances and results from before a boot for current.
    UnnoticedBoot,
    /// The Consul API refuses after a restart.
    LateConsulApi,
    /// `drain` does not name the members that it has passed over.
    SilentDrain,
    /// `status` omits its problems.
    SilentStatus,
    /// `status` is always green.
    GreenStatus,
    /// `status` names every host.
    BlamingStatus,
    /// No alert reaches a handler.
    MuteHandler,
    /// A host that was isolated reports the others as failed when it is back.
    UnreviewedAlerts,
    /// No message says that its sender may be partitioned.
    ConcealedPartition,
    /// A failed host is forgotten, and then reported as repaired.
    FalseRepair,
    /// Requests for keys get no answer while the leader's disk hangs.
    StubbornLeader,
    /// An agent acknowledges every third write without passing it on.
    LostWrites,
    /// An agent does so with all renewals.
    LostRenewals,
    /// A host takes the removals in a partitioned host's state for gossip.
    BelievedRemovals,
    /// A file with a key is written only once.
    UnwatchedKey,
    /// A mirrored file is removed before the file that lists it has changed.
    HastyRemoval,
    /// An empty prefix empties its directory.
    EmptyPrefixRemoves,
    /// No mirrored file is ever removed.
    IgnoredRemoval,
    /// A guard gives its addresses a lifetime of a minute, leaves them to expire, and looks for no other holder.
    StickyAddress,
    /// An agent takes the revision in its file for the one that the program runs.
    UnconfirmedRevision,
    /// A reload that is refused is applied all the same.
    RefusalApplies,
    /// A rollback restores all settings.
    SettingsTakenBack,
    /// Each reload acts as with `-force`.
    AlwaysForced,
    /// An agent stores a secret without encrypting it.
    PlainSecrets,
    /// An agent imports a value that it cannot decrypt.
    ForcedImport,
    /// A drain goes to another twin than the one that it names.
    WrongTwin,
    /// An agent ignores the commands that only read.
    LostRequests,
    /// A listener keeps a certificate that is about to expire.
    StuckCertificate,
    /// An agent takes a job for due again after its run.
    ForgottenClaim,
    /// An agent ignores the guards of jobs.
    LostJobReports,
    /// An agent learns too late that a backend has accepted its connection.
    LateProbeResults,
}

impl Fault {
    /// Each fault with the rule that must notice it.
    pub(super) const ALL: [(Fault, Rule); 57] = [
        (Fault::EarlyConfirmation, Rule::DrainedGetsNoTraffic),
        (Fault::DrainNotStored, Rule::OutcomeIsTrue),
        (Fault::SnapshotOverridesCluster, Rule::BalancersFollow),
        (Fault::OldResult, Rule::UnhealthyIsOut),
        (Fault::LostRunIsOver, Rule::KeepHolds),
        (Fault::ForgottenListeners, Rule::StreamsAddUp),
        (Fault::ForgottenEvents, Rule::NoEventTwice),
        (Fault::OnlyEventClock, Rule::NoEventLost),
        (Fault::DeafChildren, Rule::TimeoutsHold),
        (Fault::DeafJob, Rule::NoDutyTwice),
        (Fault::StraySignal, Rule::KeepsRunning),
        (Fault::ForgottenContainers, Rule::InstancesStay),
        (Fault::LostDockerEvents, Rule::StoppedIsOut),
        (Fault::UnseenReaders, Rule::DrainsReachReaders),
        (Fault::ReusedIndex, Rule::ReadersConverge),
        (Fault::CachedDns, Rule::OutInTime),
        (Fault::CachedDns, Rule::ConsumersAgree),
        (Fault::CachedLeader, Rule::LeaderIsKnown),
        (Fault::UnnoticedBoot, Rule::StaysOut),
        (Fault::BelievedRemovals, Rule::HeardStaysIn),
        (Fault::LateConsulApi, Rule::ReadyTogether),
        (Fault::SilentDrain, Rule::DrainNamesUnasked),
        (Fault::SilentStatus, Rule::WriteFailuresShow),
        (Fault::SilentStatus, Rule::StatusIsTrue),
        (Fault::SilentStatus, Rule::OutagesAreCritical),
        (Fault::GreenStatus, Rule::BrokenIsNotGreen),
        (Fault::BlamingStatus, Rule::IsolatedBlamesNobody),
        (Fault::MuteHandler, Rule::FailuresAreNotified),
        (Fault::MuteHandler, Rule::ProblemsAreNotified),
        (Fault::UnreviewedAlerts, Rule::MessagesAreTrue),
        (Fault::ConcealedPartition, Rule::MessagesAreTrue),
        (Fault::FalseRepair, Rule::MessagesAreTrue),
        (Fault::StubbornLeader, Rule::StoreServes),
        (Fault::LostWrites, Rule::KeysAreKept),
        (Fault::LostRenewals, Rule::SessionsLast),
        (Fault::UnwatchedKey, Rule::FilesFollowKeys),
        (Fault::HastyRemoval, Rule::ListedFilesExist),
        (Fault::EmptyPrefixRemoves, Rule::MirrorsKeepFiles),
        (Fault::IgnoredRemoval, Rule::MirrorsFollowKeys),
        (Fault::StickyAddress, Rule::NoAddressTwice),
        (Fault::UnconfirmedRevision, Rule::DrainIsLoaded),
        (Fault::RefusalApplies, Rule::RefusedIsUnapplied),
        (Fault::SettingsTakenBack, Rule::RollbackIsPartial),
        (Fault::AlwaysForced, Rule::ReloadIsTrue),
        (Fault::AlwaysForced, Rule::SecretsStayReadable),
        (Fault::ForcedImport, Rule::SecretsStayReadable),
        (Fault::PlainSecrets, Rule::SecretsStaySecret),
        (Fault::WrongTwin, Rule::NamedInstanceIsMeant),
        (Fault::LostRequests, Rule::CommandsAnswer),
        (Fault::SilentStatus, Rule::StatusNamesSteps),
        (Fault::StuckCertificate, Rule::RemediesWork),
        (Fault::ForgottenClaim, Rule::JobRunsOnce),
        (Fault::DeafJob, Rule::NoJobTwice),
        (Fault::DrainNotStored, Rule::JobAvoidsOut),
        (Fault::LostJobReports, Rule::JobRunsAgain),
        (Fault::SilentStatus, Rule::JobStatusIsTrue),
        (Fault::LateProbeResults, Rule::ProbesAreTrue),
    ];

    /// A world in which the fault may break this rule.
    pub(super) fn draw(self, seed: Seed, rule: Rule) -> Plan {
        let plan = match rule {
            Rule::SecretsStaySecret | Rule::SecretsStayReadable => {
                Plan::draw_aimed(seed, Some(Rule::SecretsStayReadable))
            }
            Rule::RollbackIsPartial | Rule::ReloadIsTrue | Rule::NamedInstanceIsMeant => {
                Plan::draw_aimed(seed, Some(rule))
            }
            Rule::CommandsAnswer | Rule::ProbesAreTrue => Plan::draw_random(seed),
            Rule::NoAddressTwice
            | Rule::DrainIsLoaded
            | Rule::RefusedIsUnapplied
            | Rule::StatusNamesSteps
            | Rule::RemediesWork => {
                let mut plan = Plan::draw_from(seed, &[Kind::Drain, Kind::Undrain, Kind::Tag]);
                plan.add_site();
                plan
            }
            Rule::ListedFilesExist | Rule::MirrorsKeepFiles | Rule::MirrorsFollowKeys => {
                let mut plan = Plan::draw_from(seed, &[Kind::Tag]).with_store(Store::Managed);
                if plan.features.mirror.is_none() {
                    plan.add_mirror();
                }
                plan
            }
            _ if Rule::OF_JOB.contains(&rule) => Plan::draw_with_job(seed, rule),
            _ if Rule::OF_STORE.contains(&rule) => {
                Plan::draw_from(seed, self.operations()).with_store(Store::Managed)
            }
            _ => Plan::draw_from(seed, self.operations()),
        };
        let ending = if rule.needs_full_ending() { Ending::Full } else { Ending::Brief };
        Plan { planted: Some(self), only_rule: Some(rule), ending, ..self.adapt(plan) }
    }

    /// The world at which the search for this fault begins. With the default seed it shows there, which saves CI most of the search.
    /// If the generator changes, the search only takes longer again; `--planted` prints the new numbers.
    pub(super) fn first_world(self) -> u64 {
        match self {
            Fault::OnlyEventClock | Fault::DeafJob | Fault::LostDockerEvents | Fault::StubbornLeader => 6,
            Fault::UnnoticedBoot => 7,
            Fault::EarlyConfirmation
            | Fault::DrainNotStored
            | Fault::SnapshotOverridesCluster
            | Fault::SilentDrain
            | Fault::ForcedImport => 8,
            Fault::MuteHandler | Fault::ConcealedPartition | Fault::FalseRepair => 10,
            Fault::ForgottenEvents => 11,
            Fault::UnseenReaders => 13,
            Fault::UnreviewedAlerts => 15,
            Fault::LostRunIsOver => 20,
            Fault::ReusedIndex | Fault::SilentStatus => 21,
            Fault::ForgottenListeners => 22,
            Fault::StickyAddress => 30,
            Fault::ForgottenContainers => 35,
            _ => 1,
        }
    }

    /// The kinds of operations to which the search for this fault is limited, to keep it short; empty for all.
    fn operations(self) -> &'static [Kind] {
        match self {
            Fault::OnlyEventClock => &[Kind::Event, Kind::Event, Kind::Isolate, Kind::Restart],
            Fault::ForgottenContainers => &[Kind::Kill],
            Fault::ReusedIndex => &[Kind::Kill, Kind::ToggleService],
            Fault::UnseenReaders => &[Kind::Drain, Kind::Tag],
            Fault::UnnoticedBoot => &[Kind::PowerLoss, Kind::Tag, Kind::Tag, Kind::Tag],
            Fault::CachedLeader => &[Kind::PowerLoss, Kind::Drain],
            Fault::StubbornLeader | Fault::LostWrites | Fault::LostRenewals | Fault::UnwatchedKey => {
                &[Kind::Tag]
            }
            Fault::SilentStatus | Fault::MuteHandler | Fault::FalseRepair => &[Kind::Retire, Kind::Tag],
            Fault::GreenStatus | Fault::BlamingStatus | Fault::ConcealedPartition => {
                &[Kind::Isolate, Kind::Tag]
            }
            Fault::BelievedRemovals => &RARE_FORCE_LEAVE,
            Fault::UnreviewedAlerts => &RARE_ISOLATION,
            _ => &[],
        }
    }

    /// Makes a random plan fit to show the fault.
    fn adapt(self, mut plan: Plan) -> Plan {
        for step in &mut plan.steps {
            // Most isolations end before their host has entered an alert.
            if let (Fault::UnreviewedAlerts, Operation::Isolate(time)) = (self, &mut step.operation) {
                *time = Duration::from_secs(40);
            }
        }
        plan
    }

    /// Damages the disk of a host whose agent is about to start.
    pub(super) fn before_start(self, host: &mut SiteHost) {
        let lost: &[&str] = match self {
            Fault::DrainNotStored => &["# drained:"],
            Fault::ForgottenEvents => {
                host.events.clear();
                &["event-clock:", "# delivered"]
            }
            Fault::OnlyEventClock => &["# delivered"],
            Fault::ForgottenContainers => return drop(host.files.remove(&format!("{SNAPSHOT}.instances"))),
            Fault::ForgottenListeners => return drop(host.files.remove(&format!("{SNAPSHOT}.members"))),
            _ => return,
        };
        let lines = host.snapshot.bytes().split_inclusive(|byte| *byte == b'\n');
        let kept: Vec<&[u8]> =
            lines.filter(|line| !lost.iter().any(|key| line.starts_with(key.as_bytes()))).collect();
        host.snapshot = Disk::with(&kept.concat());
    }
}

//! The operations of a plan, and their kinds.

use super::{
    KeyChange, MIRRORED, Payload, RENEWING, REPORTING, SECRETS, SLOTS, Scope, Service, TWIN_PORTS, TWINS,
    Template,
};
use crate::agents::partial::{Partial, Victim};
use crate::agents::site::damage::FORCE_LEAVE_ISOLATION;
use crate::network::HostId;
use clap::ValueEnum;
use serde::{Deserialize, Serialize};
use villein_core::rng::Rng;
use villein_core::time::Duration;

/// Declares each operation with its kind.
macro_rules! operations {
    ($($(#[doc = $doc:literal])+ $name:ident$(($($field:ty),+))?,)+) => {
        /// Something that happens to a host. A duration says for how long.
        #[derive(Clone, Copy, Debug, Serialize, Deserialize)]
        pub enum Operation {
            $($(#[doc = $doc])+ $name$(($($field),+))?,)+
        }

        #[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
        pub(in crate::agents) enum Kind {
            $($(#[doc = $doc])+ $name,)+
        }

        impl Operation {
            pub(in crate::agents) fn kind(self) -> Kind {
                match self {
                    $(Operation::$name { .. } => Kind::$name,)+
                }
            }
        }
    };
}

operations! {
    /// `villein drain`, with `-for` unless the seconds are 0
    Drain(Scope, u64),
    /// `villein drain -off`
    Undrain(Scope),
    /// `villein tags -set`
    Tag(u8),
    /// `villein event`, which may be coalesced or not
    Event(bool),
    /// `villein exec -service=web -keep=1`, on so many hosts at once
    Exec(usize),
    /// `systemctl restart villein`
    Restart(Duration),
    /// `systemctl stop villein`, and a start
    Stop(Duration),
    /// `kill -9`, and a start
    Kill(Duration),
    /// A shutdown and a boot
    Reboot(Duration),
    /// A power failure, which loses what was not synced
    PowerLoss(Duration),
    /// A power failure, after which the disk is empty
    Wipe(Duration),
    /// A copy of the disk is made
    Backup,
    /// A power failure, after which the disk is its last copy
    Restore(Duration),
    /// A power failure, after which the disk is a copy of another host's
    Clone(HostId, Duration),
    /// The host leaves, or dies, for good
    Retire(bool),
    /// The agent is suspended
    Freeze(Duration),
    /// The host reaches no other
    Isolate(Duration),
    /// Packets of the host do not reach one other
    Cut(HostId, Duration),
    /// A service dies, or the host's check fails
    Outage(Scope, Duration),
    /// The host's check hangs
    Hang(Duration),
    /// Every write fails
    FullDisk(Duration),
    /// Operations on files take up to a second
    SlowDisk(Duration),
    /// The load balancer's present reload command takes seconds, and fails; on every second host it succeeds, and loads nothing
    BadReload(Duration),
    /// SIGHUP, with another reload command for the load balancer
    ChangeReload,
    /// SIGHUP, with another timeout for all checks
    ChangeTimeout,
    /// SIGHUP, with a service added or removed
    ToggleService(Service),
    /// `docker run`, or `docker restart`, which gives the container another port
    RunContainer(u8),
    /// `docker stop`, which takes so long, and `docker rm`
    StopContainer(u8, Duration),
    /// The process of a container dies
    CrashContainer(u8),
    /// Docker does not answer, and its containers run on
    DockerOutage(Duration),
    /// `villein register`, with a TTL unless the seconds are 0
    Register(u8, u64),
    /// `villein deregister`
    Deregister(u8),
    /// `villein drain -instance` for a container, or the end of that
    DrainInstance(u8, bool),
    /// `villein drain -instance` for a registration, or the end of that
    DrainRegistration(u8, bool),
    /// `villein drain -service=app`, or the end of that
    DrainApp(bool),
    /// An application starts, now and with each boot, and keeps renewing its registration or its TTL check
    RunApplication(u8),
    /// That application dies
    KillApplication(u8),
    /// `villein register` for a service that no generated file names
    RegisterBatch,
    /// The network drops all packets of all hosts
    Blackout(Duration),
    /// A power failure, after which Docker accepts requests, but does not answer for the second duration
    SlowBoot(Duration, Duration),
    /// The time of day is set to so many seconds after the true time
    StepClock(i64),
    /// SIGHUP, after which the host writes the names of its services in another case
    Respell,
    /// The state files beside the snapshot cannot be written
    Unwritable(Duration),
    /// From now on, `villein drain` pauses for so long between two requests
    SlowCommands(Duration),
    /// No sync of the snapshot or the events file returns
    HungSyncs(Duration),
    /// A power failure that loses `SNAPSHOT.catalog`, after which the host is isolated for the second duration
    LoseCatalog(Duration, Duration),
    /// The host is isolated for a minute, and its operator runs `force-leave` for all others
    ForceLeave,
    /// A partial failure, in a world with a store
    Partial(Partial, Victim, Duration),
    /// A command that only reads, by its position among those
    Inspect(u8),
    /// An edit of the frontend's template, and `villein reload`, with `-force` or without
    EditTemplate(Template, bool),
    /// The frontend ignores the signal to reload
    DeafFrontend(Duration),
    /// The frontend crashes, and is started again
    CrashFrontend(Duration),
    /// SIGHUP, with a certificate that expires after this time
    ShortCertificate(Duration),
    /// SIGHUP, with a certificate that lasts
    RenewCertificate,
    /// A link that has a floating address loses its carrier
    Unplug(Duration),
    /// `villein duties -move`
    MoveDuty,
    /// An edit of `kv_keys`, and `villein reload`, with `-force` or without
    ChangeKeys(KeyChange, bool),
    /// `villein kv put` below the encrypted prefix
    PutSecret(u8),
    /// `villein kv get` there
    GetSecret(u8),
    /// `villein kv export` of that value
    ExportSecret(u8),
    /// `villein kv import` of its last export
    ImportSecret(u8),
    /// `villein kv put` below the mirrored prefix
    PutMirrored(u8, Payload),
    /// `villein kv delete` there
    DeleteMirrored(u8),
    /// All keys there are deleted at once
    ClearMirrored,
    /// A client of the Consul API registers this ID at the port with this index
    RegisterTwin(u8, u8),
    /// That ID is removed, by `villein deregister` or else through the Consul API
    DeregisterTwin(u8, bool),
    /// `villein drain -instance` for that ID, or the end of that
    DrainTwin(u8, bool),
    /// `villein jobs -run`
    RunJob,
    /// `villein jobs`
    ListJobs,
    /// SIGHUP, with the job added or removed
    ToggleJob,
    /// The request with which `villein drain` has the load balancers probe their backends
    ProbeBackends,
}

impl Kind {
    pub(super) const OF_INSTANCES: [Kind; 7] = [
        Kind::RunContainer,
        Kind::StopContainer,
        Kind::CrashContainer,
        Kind::DockerOutage,
        Kind::Register,
        Kind::Deregister,
        Kind::DrainInstance,
    ];

    /// The kinds of `Plan::draw_extras` for worlds with instances.
    pub(super) const OF_APPLICATIONS: [Kind; 6] = [
        Kind::DrainRegistration,
        Kind::DrainApp,
        Kind::RunApplication,
        Kind::KillApplication,
        Kind::RegisterBatch,
        Kind::SlowBoot,
    ];

    /// Its kinds for all worlds.
    pub(super) const OF_ENVIRONMENT: [Kind; 5] =
        [Kind::Blackout, Kind::StepClock, Kind::Respell, Kind::Unwritable, Kind::SlowCommands];

    /// The kinds of `Plan::draw_damage`.
    pub(super) const OF_DAMAGE: [Kind; 3] = [Kind::HungSyncs, Kind::LoseCatalog, Kind::ForceLeave];

    /// The kinds that need a [feature](super::Features).
    pub(super) const OF_SITE: [Kind; 7] = [
        Kind::EditTemplate,
        Kind::DeafFrontend,
        Kind::CrashFrontend,
        Kind::ShortCertificate,
        Kind::RenewCertificate,
        Kind::Unplug,
        Kind::MoveDuty,
    ];
    pub(super) const OF_SECRETS: [Kind; 5] =
        [Kind::ChangeKeys, Kind::PutSecret, Kind::GetSecret, Kind::ExportSecret, Kind::ImportSecret];
    pub(super) const OF_MIRROR: [Kind; 3] = [Kind::PutMirrored, Kind::DeleteMirrored, Kind::ClearMirrored];
    pub(super) const OF_JOB: [Kind; 3] = [Kind::RunJob, Kind::ListJobs, Kind::ToggleJob];
    pub(super) const OF_TWINS: [Kind; 3] = [Kind::RegisterTwin, Kind::DeregisterTwin, Kind::DrainTwin];

    /// Whether `Plan::draw_features` adds it, or the like for a store.
    pub(in crate::agents) fn is_of_feature(self) -> bool {
        let groups = [
            &Kind::OF_SITE[..],
            &Kind::OF_SECRETS,
            &Kind::OF_MIRROR,
            &Kind::OF_TWINS,
            &Kind::OF_JOB,
            &[Kind::Inspect, Kind::ProbeBackends],
        ];
        groups.iter().any(|kinds| kinds.contains(&self))
    }

    pub(in crate::agents) fn needs_instances(self) -> bool {
        Kind::OF_INSTANCES.contains(&self) || Kind::OF_APPLICATIONS.contains(&self)
    }

    /// Name under which the operations of this kind are counted.
    pub(in crate::agents) fn counter(self) -> String {
        format!("operation {}", self.to_possible_value().expect("no kind is hidden").get_name())
    }
}

impl Operation {
    /// Time for which it goes on changing the world.
    pub(super) fn length(self) -> Duration {
        match self {
            Operation::Restart(time)
            | Operation::Stop(time)
            | Operation::Kill(time)
            | Operation::Reboot(time)
            | Operation::PowerLoss(time)
            | Operation::Wipe(time)
            | Operation::Restore(time)
            | Operation::Clone(_, time)
            | Operation::Freeze(time)
            | Operation::Isolate(time)
            | Operation::Cut(_, time)
            | Operation::Outage(_, time)
            | Operation::Hang(time)
            | Operation::FullDisk(time)
            | Operation::SlowDisk(time)
            | Operation::BadReload(time)
            | Operation::StopContainer(_, time)
            | Operation::DockerOutage(time)
            | Operation::Blackout(time)
            | Operation::Unwritable(time)
            | Operation::HungSyncs(time)
            | Operation::DeafFrontend(time)
            | Operation::CrashFrontend(time)
            | Operation::ShortCertificate(time)
            | Operation::Unplug(time)
            | Operation::Partial(_, _, time) => time,
            Operation::SlowBoot(pause, time) | Operation::LoseCatalog(pause, time) => pause + time,
            Operation::Drain(_, seconds) | Operation::Register(_, seconds) => Duration::from_secs(seconds),
            Operation::ForceLeave => FORCE_LEAVE_ISOLATION,
            _ => Duration::ZERO,
        }
    }

    pub(super) fn draw(kind: Kind, hosts: usize, rng: &mut Rng) -> Operation {
        let longest = Duration::from_secs([1, 5, 15, 40][rng.below(4)]);
        let time = rng.duration_below(longest);
        let service = [Service::Web, Service::Web, Service::Db][rng.below(3)];
        let scope = if rng.below(2) == 0 { Scope::Host } else { Scope::Service(service) };
        let slot = |rng: &mut Rng| rng.below(SLOTS.into()) as u8;
        match kind {
            Kind::Drain => Operation::Drain(scope, [0, 0, 3, 8][rng.below(4)]),
            Kind::Undrain => Operation::Undrain(scope),
            Kind::Tag => Operation::Tag(rng.below(100) as u8),
            Kind::Event => Operation::Event(rng.below(2) == 0),
            Kind::Exec => Operation::Exec(1 + rng.below(2)),
            Kind::Restart => Operation::Restart(time / 8),
            Kind::Stop => Operation::Stop(time),
            Kind::Kill => Operation::Kill(time),
            Kind::Reboot => Operation::Reboot(time),
            Kind::PowerLoss => Operation::PowerLoss(time),
            Kind::Wipe => Operation::Wipe(time),
            Kind::Backup => Operation::Backup,
            Kind::Restore => Operation::Restore(time),
            Kind::Clone => Operation::Clone(HostId(rng.below(hosts) as u32), time),
            Kind::Retire => Operation::Retire(rng.below(2) == 0),
            Kind::Freeze => Operation::Freeze(time / 2),
            Kind::Isolate => Operation::Isolate(time),
            Kind::Cut => Operation::Cut(HostId(rng.below(hosts) as u32), time),
            Kind::Outage => Operation::Outage(scope, time * 2),
            Kind::Hang => Operation::Hang(time * 2),
            Kind::FullDisk => Operation::FullDisk(time),
            Kind::SlowDisk => Operation::SlowDisk(time),
            Kind::BadReload => Operation::BadReload(time),
            Kind::ChangeReload => Operation::ChangeReload,
            Kind::ChangeTimeout => Operation::ChangeTimeout,
            Kind::ToggleService => Operation::ToggleService(service),
            Kind::RunContainer => Operation::RunContainer(slot(rng)),
            Kind::StopContainer => Operation::StopContainer(slot(rng), time / 4),
            Kind::CrashContainer => Operation::CrashContainer(slot(rng)),
            Kind::DockerOutage => Operation::DockerOutage(time),
            Kind::Register => Operation::Register(slot(rng), [0, 0, 5][rng.below(3)]),
            Kind::Deregister => Operation::Deregister(slot(rng)),
            Kind::DrainInstance => Operation::DrainInstance(slot(rng), rng.below(3) > 0),
            Kind::DrainRegistration => {
                Operation::DrainRegistration([0, RENEWING, REPORTING][rng.below(3)], rng.below(4) > 0)
            }
            Kind::DrainApp => Operation::DrainApp(rng.below(3) > 0),
            Kind::RunApplication => Operation::RunApplication([RENEWING, REPORTING][rng.below(2)]),
            Kind::KillApplication => Operation::KillApplication([RENEWING, REPORTING][rng.below(2)]),
            Kind::RegisterBatch => Operation::RegisterBatch,
            Kind::Blackout => Operation::Blackout(Duration::from_millis(500 + rng.below(1000) as u64)),
            Kind::SlowBoot => Operation::SlowBoot(time, rng.duration_below(Duration::from_secs(10))),
            Kind::StepClock => Operation::StepClock([-3600, -40, 0, 40, 3600][rng.below(5)]),
            Kind::Respell => Operation::Respell,
            Kind::Unwritable => Operation::Unwritable(time),
            Kind::SlowCommands => Operation::SlowCommands(rng.duration_below(Duration::from_secs(4))),
            Kind::HungSyncs => Operation::HungSyncs(time + Duration::from_secs(10)),
            Kind::LoseCatalog => Operation::LoseCatalog(time / 4, time),
            Kind::ForceLeave => Operation::ForceLeave,
            Kind::Partial => Partial::draw(time, rng),
            _ => Operation::draw_of_feature(kind, time, rng),
        }
    }

    fn draw_of_feature(kind: Kind, time: Duration, rng: &mut Rng) -> Operation {
        let is_forced = rng.below(6) == 0;
        let [secret, twin] = [SECRETS, TWINS].map(|count| rng.below(count.into()) as u8);
        match kind {
            Kind::Inspect => Operation::Inspect(rng.below(256) as u8),
            Kind::EditTemplate => {
                let template = Template::ALL.get(rng.below(Template::ALL.len() + 3));
                Operation::EditTemplate(template.copied().unwrap_or_default(), is_forced)
            }
            Kind::DeafFrontend => Operation::DeafFrontend(time),
            Kind::CrashFrontend => Operation::CrashFrontend(time),
            Kind::ShortCertificate => Operation::ShortCertificate(time),
            Kind::RenewCertificate => Operation::RenewCertificate,
            Kind::Unplug => Operation::Unplug(time),
            Kind::MoveDuty => Operation::MoveDuty,
            Kind::ChangeKeys => {
                let changes = [KeyChange::Add, KeyChange::Use, KeyChange::Drop, KeyChange::Replace];
                Operation::ChangeKeys(changes[rng.below(7) / 2], is_forced)
            }
            Kind::PutSecret => Operation::PutSecret(secret),
            Kind::GetSecret => Operation::GetSecret(secret),
            Kind::ExportSecret => Operation::ExportSecret(secret),
            Kind::ImportSecret => Operation::ImportSecret(secret),
            Kind::PutMirrored => {
                let payload = [Payload::FailsCheck, Payload::Unloadable].get(rng.below(8)).copied();
                Operation::PutMirrored(rng.below(MIRRORED.into()) as u8, payload.unwrap_or(Payload::Sound))
            }
            Kind::DeleteMirrored => Operation::DeleteMirrored(rng.below(MIRRORED.into()) as u8),
            Kind::ClearMirrored => Operation::ClearMirrored,
            Kind::RegisterTwin => Operation::RegisterTwin(twin, rng.below(TWIN_PORTS.len()) as u8),
            Kind::DeregisterTwin => Operation::DeregisterTwin(twin, rng.below(2) == 0),
            Kind::DrainTwin => Operation::DrainTwin(twin, rng.below(3) > 0),
            Kind::RunJob => Operation::RunJob,
            Kind::ListJobs => Operation::ListJobs,
            Kind::ToggleJob => Operation::ToggleJob,
            Kind::ProbeBackends => Operation::ProbeBackends,
            _ => unreachable!("{kind:?} needs no feature"),
        }
    }
}

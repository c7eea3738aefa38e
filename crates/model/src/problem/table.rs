//! The table of problems. Folding, suppression, the identity of alerts and the reference page all follow from it.
//!
//! A row is `Variant = "code": severities, kind, subject, [remedies]`, followed by the fields of [`Row`] that differ from
//! their defaults. Its comment is the explanation for users.
//!
//! Invariant: a released row keeps its code, kind and subject.

use super::row::Cause::{Anywhere, SameHost, SameHostAndDuty, SameSubject};
use super::row::Maintenance::{Never, OfBootstrap, OfInstances, OfRestart, OfSources, OfVoters};
use super::row::Scope::{Cluster, Remote};
use super::row::{Cause, Repair, Row, Subject};
use super::{Severity, kind};
use crate::remedy::template;

macro_rules! problems {
    ($($section:literal {$(
        $(#[doc = $meaning:literal])+
        $variant:ident = $code:literal: $($severity:ident)|+, $kind:ident, $subject:ident $(($label:literal))?,
        [$($remedy:ident),*] $(, $field:ident: $value:expr)*;
    )+})+) => {
        /// Identifies a problem, whatever its sentences say.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Code {$($($variant,)+)+}

        /// The sections of the reference page.
        pub(super) const SECTIONS: &[(&str, &[Code])] = &[$(($section, &[$(Code::$variant),+])),+];

        static ROWS: &[Row] = &[$($(Row {
            code: $code,
            meaning: concat!($($meaning),+),
            severities: &[$(Severity::$severity),+],
            kind: kind::$kind,
            subject: Subject::$subject $(($label))?,
            remedies: &[$(template::$remedy()),*],
            $($field: $value,)*
            ..Row::DEFAULT
        },)+)+];
    };
}

// The observer of a problem of the cluster has no part in it, so its maintenance must never silence that problem.
const _: () = {
    let mut at = 0;
    while at < ROWS.len() {
        assert!(!(matches!(ROWS[at].scope, Cluster) && ROWS[at].maintenance.refers_to_host()));
        at += 1;
    }
};

impl Code {
    pub fn all() -> impl Iterator<Item = Code> {
        SECTIONS.iter().flat_map(|(_, codes)| codes.iter().copied())
    }

    pub fn parse(text: &str) -> Option<Code> {
        Code::all().find(|code| code.row().code == text)
    }

    pub fn row(self) -> &'static Row {
        &ROWS[self as usize]
    }
}

/// The causes of a file that lacks its keys. Each shorter list below is a beginning of this one.
const NO_KEYS: &[Cause] = &[
    Anywhere(Code::QuorumLost),
    Anywhere(Code::QuorumBlocked),
    Anywhere(Code::StoreAwaited),
    Anywhere(Code::StoreStopped),
    SameHost(Code::HostAddressLost),
    SameHost(Code::HostIsolated),
    SameHost(Code::HostAlone),
    SameHost(Code::StoreUnreachable),
];
const NO_STORE: &[Cause] = NO_KEYS.split_at(7).0;
const NO_QUORUM: &[Cause] = NO_KEYS.split_at(3).0;

/// A host without the cluster's key sees all others as down.
const LOCKED_OUT: &[Cause] = &[SameHost(Code::KeyMismatch)];

const NO_STANDBY: &[Cause] = &[
    Anywhere(Code::QuorumLost),
    Anywhere(Code::QuorumBlocked),
    Anywhere(Code::StoreAwaited),
    SameHost(Code::HostFailed),
];

/// The problem of a duty quotes the reasons of its hosts, so those need no alert of their own.
const DUTY_PROBLEM: &[Cause] = &[
    SameSubject(Code::DutyNoLeader),
    SameHostAndDuty(Code::DutyStuck),
    SameHostAndDuty(Code::DutyNoStandby),
];

/// The problem of a voter says whether its agent answers.
const SILENT_VOTER: &[Cause] = &[SameHost(Code::VoterUnavailable)];

const SILENT_REPLICA: &[Cause] = &[
    Anywhere(Code::QuorumLost),
    Anywhere(Code::QuorumBlocked),
    Anywhere(Code::StoreAwaited),
    SameHost(Code::VoterUnavailable),
    SameHost(Code::ReplicaFailed),
];

problems! {
    "Hosts" {
        /// A host does not answer, or is not back in time after a restart or reboot. Gossip forgets a failed host after
        /// `reconnect_timeout`.
        HostFailed = "host-failed": Critical, FAILED, Host, [failed_host, failed_hosts, reinstalled_host],
            scope: Remote, maintenance: Never, repair: Repair::HostAlive;
        /// A host has failed and recovered three times in the last hour.
        HostFlapping = "host-flapping": Warning, FLAPPING, Host, [flapping_host],
            scope: Remote, causes: &[SameHost(Code::AgentStalled), SameHost(Code::AgentOverloaded)], repair: Repair::HostAlive;
        /// Gossip lists a host as alive, but its agent has not answered the request for its status.
        HostUnresponsive = "host-unresponsive": Warning | Critical, SILENT, Host, [unresponsive_host],
            scope: Remote, causes: SILENT_VOTER;
        /// The agent that collects the status has too many open connections to ask this host.
        HostNotAsked = "host-not-asked": Warning, SILENT, Host, [not_asked], scope: Remote, causes: SILENT_VOTER;
        /// An agent has not joined its cluster, or is partitioned from it. It does not trust its member list. For five seconds
        /// after a restart, this is only a warning.
        HostIsolated = "host-isolated": Critical | Warning, CONTACT, Host, [
            partitioned, rejoining, no_seed, unanswered_join, rejected_join, unresolved_seed, refusing_seed, unrouted_seed,
            silent_seed, seed_behind_nat, missing_members, silent_members
        ], causes: LOCKED_OUT, maintenance: OfRestart, repair: Repair::MemberReached;
        /// All other hosts have become unreachable, one by one. This host may be the partitioned one, so it blames none.
        HostAlone = "host-alone": Critical, CONTACT, Host, [minority],
            causes: LOCKED_OUT, maintenance: OfRestart, repair: Repair::MemberReached;
        /// A host reaches at most half of the members, so it may be the partitioned one. This is critical if the host cannot
        /// deliver its notifications either.
        HostInMinority = "host-in-minority": Warning | Critical, CONTACT, Host, [minority], repair: Repair::MajorityReached;
        /// A host no longer has the address that it advertises.
        HostAddressLost = "host-address-lost": Critical, CONTACT, Host, [lost_address];
        /// A host reaches others over UDP but not over TCP, so it cannot check them. It blames none of them.
        HostTcpBlocked = "host-tcp-blocked": Warning, CONTACT, Host, [lost_tcp];
        /// A host has no private address, so its agent listens only on loopback.
        HostLoopbackOnly = "host-loopback-only": Info, SETTINGS, Host, [], has_own_alert: true;
        /// The clock of a host differs from the clocks of most hosts.
        ClockSkew = "clock-skew": Warning, CLOCK, Host, [clock], scope: Remote;
        /// An agent has not run for 5 s or more, within the last 10 minutes.
        AgentStalled = "agent-stalled": Warning, OVERLOAD, Host, [overload], has_own_alert: true;
        /// An agent has dropped incoming packets within the last 10 minutes, because it could not keep up.
        AgentOverloaded = "agent-overloaded": Warning, OVERLOAD, Part("the agent"), [overload];
        /// An agent cannot listen on one of its HTTP or DNS addresses.
        PortUnavailable = "port-unavailable": Critical, PORT, Listener, [busy_port], has_own_alert: true;
        /// An address with [TLS](../guides/tls.md) refuses all clients, because its certificate, key or client authorities are missing or invalid.
        TlsUnavailable = "tls-unavailable": Critical, PORT, Listener, [tls_files, hung_disk], has_own_alert: true;
        /// A file for [TLS](../guides/tls.md) has become unusable. The address keeps the file's previous contents, but only until the agent restarts.
        TlsOutdated = "tls-outdated": Warning, PORT, Listener, [tls_files, hung_disk], has_own_alert: true;
        /// The certificate of a listener, or one that an HTTPS check verifies, [is about to expire](../guides/tls.md#expiry). This is
        /// critical once it has expired.
        CertificateExpiry = "certificate-expiry": Warning | Critical, PORT, Certificate,
            [own_certificate, checked_certificate, site_certificate],
            maintenance: Never, has_own_alert: true, repair: Repair::CertificateRenewed;
        /// A host or a service has been drained for more than a week, and the drain has no expiry.
        DrainForgotten = "drain-forgotten": Info, SETTINGS, Host, [forgotten_drain], has_own_alert: true;
        /// A recent write of the snapshot, the keyring, the tags or a voter's state has failed.
        StateWriteFailed = "state-write-failed": Warning, WRITE, Described, [write_failure], repair: Repair::Unknowable;
        /// A [state file](state-files.md#write-failures) cannot be written.
        StateNotSaved = "state-not-saved": Warning, WRITE, File, [write_failure];
        /// A state file has waited 20 s for its disk.
        DiskHung = "disk-hung": Warning, WRITE, File, [hung_disk];
    }
    "Configuration and handlers" {
        /// The last reload was rejected, so the previous configuration is still in effect.
        ReloadFailed = "reload-failed": Warning, SETTINGS, Part("reload"), [rejected_config];
        /// A reload has refused a change or rolled it back, and the files on disk [still hold it](commands.md#a-change-that-waits-on-disk). The warning ends when
        /// a reload succeeds, or when the files and templates equal what runs.
        ChangePending = "change-pending": Warning, SETTINGS, Part("reload"), [pending_change], hidden_by: &[Code::ReloadFailed, Code::ConfigInvalid];
        /// The last reload found an error in a setting that only a restart applies, or the files have been invalid for ten minutes.
        ConfigInvalid = "config-invalid": Warning, SETTINGS, Part("configuration"), [rejected_config],
            hidden_by: &[Code::ReloadFailed, Code::ChangePending];
        /// The last reload found changes that [need a restart](configuration.md#reloading). Edits without a reload go unnoticed.
        ConfigNeedsRestart = "config-needs-restart": Warning, SETTINGS, Part("configuration"), [pending_restart, pending_voters],
            hidden_by: &[Code::ReloadFailed, Code::ChangePending];
        /// An event handler has failed, or its full queue has dropped events. The warning ends after an hour, or for a failure when
        /// the handler succeeds.
        HandlerFailed = "handler-failed": Warning, HANDLER, Handler, [failed_handler, dropped_events], repair: Repair::Unknowable;
        /// An event handler has been running for a long time, and delays later events.
        HandlerSlow = "handler-slow": Warning, HANDLER, Handler, [slow_handler];
    }
    "Encryption" {
        /// Two members have no encryption key in common.
        KeyMismatch = "key-mismatch": Critical, KEY, Host, [missed_rotation, other_key],
            has_own_alert: true, repair: Repair::Unknowable;
        /// An agent is alone and has no key, while an encrypted cluster keeps calling it. Its host was probably reinstalled. That
        /// cluster reports the host as failed.
        KeyMissing = "key-missing": Warning | Info, KEY, Host, [missing_key, reinstalled_host], has_own_alert: true;
        /// A host that is not a member sends packets with another key.
        KeyLockedOut = "key-locked-out": Info, KEY, Host, [locked_out], has_own_alert: true;
        /// `encrypt_key` is not the key that the cluster uses, and the host has no keyring file.
        KeyOutdated = "key-outdated": Warning, KEY, Host, [old_key], has_own_alert: true;
        /// `villein expel` has begun but not finished, so the compromised key still works.
        KeyCompromised = "key-compromised": Warning, KEY, Host, [sealed], has_own_alert: true;
        /// This host allows `exec`, and members that run Serf or an old release give the key to any local user.
        KeyExposed = "key-exposed": Warning, KEY, Host, [open_keys], has_own_alert: true, repair: Repair::Unknowable;
        /// Every user of a host can read a file with the cluster's key or a token, judged by the permissions of its whole path.
        SecretFileReadable = "secret-file-readable": Warning, KEY, File, [readable_secret], has_own_alert: true;
        /// A host has a key, but still sends or accepts unencrypted gossip. This is critical if it keeps the host from the store.
        EncryptionUnfinished = "encryption-unfinished": Warning | Critical, KEY, Host, [unfinished_encryption],
            has_own_alert: true;
    }
    "Services and checks" {
        /// A service has instances, but none is healthy. `status` reports this even if a drain is the reason.
        ServiceDown = "service-down": Critical, UNAVAILABLE, Service, [no_healthy_instance, all_drained],
            scope: Cluster, maintenance: OfInstances, repair: Repair::ServiceAvailable;
        /// The last instance of a service has gone, and it was not [retired](../guides/changing-configuration.md#retire-a-service). The service is forgotten after 10 minutes.
        ServiceVanished = "service-vanished": Critical, UNAVAILABLE, Service, [vanished_service],
            scope: Cluster, maintenance: OfInstances, repair: Repair::ServiceAvailable;
        /// A generated file [needs a service that no host offers](templates.md#services-that-no-host-offers).
        ServiceMissing = "service-missing": Critical, UNAVAILABLE, Service, [unknown_service],
            scope: Cluster, maintenance: OfInstances, repair: Repair::ServiceAvailable;
        /// A run of a [job](../guides/cron-jobs.md#report-a-job-that-has-failed-or-not-run) has failed, was lost or was missed, or its record
        /// is from the future. For work that Villein does not start, its check passes on no host. The next success ends the warning.
        JobOverdue = "job-overdue": Warning, SERVICE, Service,
            [failed_job, missed_job, locked_job, future_job, overdue_job],
            scope: Cluster, causes: NO_KEYS.split_at(4).0, maintenance: OfVoters, repair: Repair::JobSucceeded, has_own_alert: true;
        /// A host cannot run one of its [jobs](jobs.md), because the cluster has no store, the store is full, the host lacks the job's time zone, or a duty has the job's name.
        JobCannotRun = "job-cannot-run": Warning, SETTINGS, Job, [job_without_store, job_without_zone, job_without_record, job_named_as_duty],
            causes: NO_QUORUM;
        /// Hosts spell the name of one service with different capitals.
        ServiceSpellings = "service-spellings": Info, SETTINGS, Instance, [spellings];
        /// The services of a host do not fit into its tags.
        ServicesNotAdvertised = "services-not-advertised": Critical, SETTINGS, Part("services"), [tags_too_long];
        /// The check of an instance fails, so the instance gets no traffic.
        InstanceFailing = "instance-failing": Warning, SERVICE, Instance, [failing_service, failing_job_check, held_container, path_as_service_check],
            repair: Repair::InstanceHealthy;
        /// The check of an instance keeps failing and recovering.
        InstanceFlapping = "instance-flapping": Warning, SERVICE, Instance, [flapping_check], repair: Repair::InstanceHealthy;
        /// An instance does not listen on the address to which clients are sent.
        InstanceWrongAddress = "instance-wrong-address": Warning, SERVICE, Instance, [listens_elsewhere],
            has_own_alert: true, repair: Repair::InstanceHealthy;
        /// A MySQL server has [banned the host](services.md#mysql-and-mariadb) that checks it. The instance stays in service.
        InstanceBansHost = "instance-bans-host": Warning, SERVICE, Instance, [mysql_ban, probed_mysql],
            has_own_alert: true, repair: Repair::Unknowable;
        /// A container or registration [is not announced](../guides/containers.md#troubleshooting), because it is invalid, conflicts
        /// with another instance or exceeds a limit.
        InstanceRejected = "instance-rejected": Warning, SETTINGS, Described, [rejected_instance];
        /// Members that run Serf or an old release cannot see all instances.
        InstancesUnseen = "instances-unseen": Info, SETTINGS, Described, [unseen_instances];
        /// A host check fails, so the host is out of service.
        CheckFailing = "check-failing": Warning, CHECK, Check, [failing_check, path_as_host_check], repair: Repair::HostInService;
        /// A host check keeps failing and recovering.
        CheckFlapping = "check-flapping": Warning, CHECK, Check, [flapping_check], repair: Repair::HostInService;
        /// An agent has dropped instances, because the cluster is far above its [limit](services.md#limits).
        CatalogFull = "catalog-full": Critical, SETTINGS, Host, [full_catalog], has_own_alert: true;
        /// A host is at its [limit](services.md#limits) of instances, so it cannot announce its duties, its handlers of
        /// `problem` or its HTTPS ports. Other hosts may then miss a duty's leader or standby, notify twice, or scrape plain HTTP.
        HostListFull = "host-list-full": Warning, SETTINGS, Host, [full_list], has_own_alert: true;
        /// A reboot has dropped instances of `villein register`.
        RegistrationsDropped = "registrations-dropped": Info, SETTINGS, Host, [dropped_registrations], has_own_alert: true;
        /// A registration has removed another one of the same service at the same address and port, during the last day. One of the
        /// two came through the [Consul API](consul-api.md#twins), where Consul would have kept both.
        RegistrationReplaced = "registration-replaced": Info, SETTINGS, Host,
            [replaced_by_register, shared_check_id, abandoned_twins], has_own_alert: true;
        /// A host is at its limit, and a new registration has removed a [twin](consul-api.md#twins) that may have been in use. The
        /// warning ends when each of those has been registered again or deregistered through that API, after a day, or with a restart of the agent.
        RegistrationEvicted = "registration-evicted": Warning, SETTINGS, Host, [evicted_twins],
            has_own_alert: true, repair: Repair::Unknowable;
        /// A [reader of the Consul API](consul-api.md#drains) has not returned a minute after the agent's start. The warning
        /// expires after a day.
        ConsulReaderMissing = "consul-reader-missing": Warning, SETTINGS, Part("the Consul API"), [missing_reader],
            repair: Repair::Unknowable;
        /// The Consul API has refused a request.
        ConsulRequestRefused = "consul-request-refused": Info, SETTINGS, Part("the Consul API"), [], has_own_alert: true;
        /// A client has created a [session](consul-api.md#keys-and-sessions) with an empty list of checks and no TTL. It ends with its host, whereas Consul would keep it.
        SessionEndsWithHost = "session-ends-with-host": Info, SETTINGS, Part("the Consul API"), [unchecked_session], has_own_alert: true;
        /// During the last day, a client has sent a [filter](consul-api.md#filters) on a field of checks that an agent knows only for its own host.
        FilterSeesOneHost = "filter-sees-one-host": Info, SETTINGS, Part("the Consul API"), [partial_filter], has_own_alert: true;
    }
    "Sites" {
        /// A [site check](../guides/monitoring.md#site-checks) fails. This is a warning while it fails only intermittently. If many sites of a
        /// check with a `tag` fail together, they share one problem, which has the name of that check.
        SiteDown = "site-down": Critical | Warning, SITE, Site,
            [site_that_answered, failing_site, redirecting_site, refusing_site, erring_site, site_without_text, compressed_site, site_with_tls_error,
                tagged_site_with_tls_error, unresolved_site, silent_site, unreachable_site_address],
            scope: Cluster, maintenance: Never, repair: Repair::SiteAnswers;
        /// A site answers at its address, but not on one host of its duty. A failover to that host would take the site down.
        SiteHostFailing = "site-host-failing": Warning, SITE, Site, [failing_site_host],
            scope: Remote, causes: &[SameSubject(Code::SiteDown), SameHostAndDuty(Code::DutyNoStandby)], repair: Repair::SiteAnswers;
        /// A site check names a duty that no host offers, so it requests no load balancer at its own address.
        SiteDutyUnknown = "site-duty-unknown": Warning, SETTINGS, Site, [unknown_site_duty];
        /// The `tag` of a site check names more than 100 sites, so some are not checked. This is information if it names none.
        SitesUnchecked = "sites-unchecked": Warning | Info, SETTINGS, Site, [too_many_sites, unused_site_tag], has_own_alert: true;
    }
    "Containers" {
        /// Docker or Podman does not answer.
        DockerUnreachable = "docker-unreachable": Warning, SETTINGS, Engine, [silent_docker];
        /// A container keeps being restarted.
        ContainerCrashLoop = "container-crash-loop": Warning, SERVICE, Container, [crash_loop], repair: Repair::Unknowable;
        /// A container publishes a port on a public address.
        ContainerPublic = "container-public": Warning, SETTINGS, Container, [public_port], has_own_alert: true;
        /// A label of a container has no effect, or cannot work.
        ContainerLabel = "container-label": Warning | Info, SETTINGS, Container, [labels], has_own_alert: true;
        /// A container has no address that other hosts can reach, so it is not announced.
        ContainerUnpublished = "container-unpublished": Info, SETTINGS, Container, [unpublished, labels], has_own_alert: true;
        /// The Traefik labels of two instances contradict each other, so Traefik drops the route.
        RouteConflict = "route-conflict": Critical, ROUTE, Route, [route_conflict], scope: Cluster, maintenance: Never;
        /// A Traefik middleware is defined only on unhealthy instances, so Traefik drops the routers that use it.
        RouteMiddlewareMissing = "route-middleware-missing": Critical, ROUTE, Route, [unhealthy_middleware],
            scope: Cluster, maintenance: Never;
    }
    "Generated files" {
        /// A generated file cannot be rendered, checked, written or reloaded, or its program has rejected it.
        FileFailing = "file-failing": Critical, FILE, File, [
            failing_file, failing_file_with_keys, failing_copy, rejected_file, unloaded_file, frozen_program,
            stopped_program
        ];
        /// A program [may not run](generated-files.md#confirming-a-reload) its generated file: it has another revision, is frozen, or
        /// has a leftover process. It is a warning if HAProxy or nginx has been gone for 15 s, or if `loaded` is refused although the program runs.
        FileNotLoaded = "file-not-loaded": Critical | Warning, FILE, File, [
            unloaded_file, edited_file, frozen_program, second_program, vanished_program, unconfirmed_file
        ], has_own_alert: true;
        /// A generated file fails its `check` as it is on the disk, so its program would not start again.
        FileCheckFailing = "file-check-failing": Warning, FILE, File, [invalid_on_disk], has_own_alert: true;
        /// The program of a generated file is not running, or the agent cannot tell what HAProxy or nginx has loaded. Only `doctor` on
        /// that host says so.
        FileUnconfirmed = "file-unconfirmed": Info, FILE, File, [unconfirmed_file, unobserved_program], has_own_alert: true;
        /// The agent cannot write a generated file, so the next update will fail.
        FileUnwritable = "file-unwritable": Warning, FILE, File, [unwritable_file];
        /// A generated file is not updated, because it would have fewer members than `at_least`.
        FileTooFewMembers = "file-too-few-members": Warning, FILE, File, [too_few_members], maintenance: OfSources;
        /// A generated file keeps the last known instances of a service that has no healthy one.
        FileKeepsInstances = "file-keeps-instances": Warning, FILE, File, [kept_instances], maintenance: OfSources;
        /// A generated file is not updated until the agent has rejoined its cluster.
        FileRejoining = "file-rejoining": Warning, FILE, File, [rejoining];
        /// A generated file cannot read its keys, or has not followed them for 15 s. This is critical if it cannot be rendered.
        FileKeysUnreadable = "file-keys-unreadable": Warning | Critical, FILE, File, [unreadable_keys], causes: NO_KEYS;
        /// A template reads a service that no host offers, and a service that it does not read has a similar name.
        FileServiceMisspelled = "file-service-misspelled": Warning, FILE, FileContents, [misspelled_service],
            maintenance: OfSources, has_own_alert: true;
        /// A template skips a key whose value is invalid, or a [mirrored directory](generated-files.md#mirrored-directories) skips a key for its name or its check.
        FileInvalidValue = "file-invalid-value": Warning, FILE, File, [invalid_value];
        /// A generated file has waited 20 s for its disk, for its check or reload command, or for its program to load it.
        FileSlow = "file-slow": Warning, FILE, File, [hung_disk, slow_file_command, slow_program];
        /// A container [mounts a generated file singly](generated-files.md#files-in-containers), and still has its old contents.
        FileCopyOutdated = "file-copy-outdated": Critical, FILE, File, [replaced_mount], has_own_alert: true;
        /// The agent cannot see the mounts of all containers. Only `doctor` on that host says so.
        FileMountsUnseen = "file-mounts-unseen": Info, FILE, Part("generated files"), [unseen_mounts], has_own_alert: true;
        /// A host [cannot connect](generated-files.md#unreachable-backends) to healthy backends that its generated file lists. They stay in the file.
        BackendUnreachable = "backend-unreachable": Warning, FILE, File, [unreachable_backend], has_own_alert: true;
        /// A file with `probe_backends` lists a backend at port 3306, so MySQL may [ban the host](services.md#mysql-and-mariadb).
        BackendMayBan = "backend-may-ban": Warning, FILE, File, [probed_mysql], has_own_alert: true;
        /// A name or tag of a member does not fit the format of a generated file, the [DNS name of an instance](services.md#backends-outside-the-cluster) does not resolve, or somebody has edited the file.
        /// Or a [site](templates.md#sites) has a malformed name, no certificate, or instances of different services. The last two are only information for a minute.
        FileContents = "file-contents": Warning | Info, FILE, FileContents, [
            file_warning, unresolved_name, edited_file, empty_prefix, malformed_site, site_without_certificate, shared_site
        ], has_own_alert: true;
    }
    "Duties" {
        /// No host runs a duty. This is only a warning for the seconds in which the duty awaits its first leader, or freshly booted
        /// voters cannot confirm one.
        DutyNoLeader = "duty-no-leader": Critical | Warning, NO_HOLDER, Duty, [no_leader, no_elected_leader],
            scope: Cluster, causes: NO_QUORUM, maintenance: Never, repair: Repair::DutyHasLeader;
        /// A duty has [lost its last standby](duties.md#a-lost-standby), so it cannot fail over.
        DutyNoStandby = "duty-no-standby": Warning, STANDBY, Duty, [lost_standby, no_standby, no_elected_standby],
            scope: Remote, causes: NO_STANDBY, repair: Repair::DutyHasStandby;
        /// The hosts of a duty have [different floating addresses](duties.md#floating-addresses), so a
        /// failover would change the addresses that answer.
        DutyAddressesDiffer = "duty-addresses-differ": Warning, STANDBY, Duty, [differing_addresses],
            scope: Cluster, maintenance: Never, has_own_alert: true, repair: Repair::DutyHasStandby;
        /// A duty has had three unplanned [moves](status.md#moves-of-duties) within 30 minutes.
        DutyFlapping = "duty-flapping": Warning, MOVES, Duty, [flapping_duty],
            scope: Cluster, maintenance: Never, repair: Repair::DutyHasLeader;
        /// A host cannot run a duty. A failing command or a frozen guard is a warning, and a failing check is only information.
        DutyCannotRun = "duty-cannot-run": Warning | Info, DUTY, Duty, [blocked_duty],
            causes: DUTY_PROBLEM, hidden_by: &[Code::DutyStuck], repair: Repair::HostInService;
        /// The leader of a duty fails a `may_fail` check, and no other host both passes it and can start the duty.
        DutyLeaderUnhealthy = "duty-leader-unhealthy": Warning, DUTY, Duty, [unhealthy_leader],
            causes: DUTY_PROBLEM, repair: Repair::DutyHasLeader;
        /// A floating address has [stopped answering a standby](duties.md#an-address-that-does-not-answer), although
        /// the duty has a leader. The network port of either host may be dead.
        DutyAddressUnreachable = "duty-address-unreachable": Warning, DUTY, Duty, [unreachable_address],
            has_own_alert: true, repair: Repair::Unknowable;
        /// A duty with `start` has [run on two hosts at once](duties.md#run-start-again-after-a-partition), and has
        /// neither `start_after_overlap` nor a `leader_check`. The problem stays until you dismiss it.
        DutyOverlapped = "duty-overlapped": Warning, DUTY, Duty, [overlapped_duty],
            has_own_alert: true, repair: Repair::Unknowable;
        /// A [lock](../guides/failover.md#distributed-locks) holds the lease of a duty, on a host that does not offer the duty.
        DutyLocked = "duty-locked": Critical, DUTY, Duty, [locked_duty], scope: Remote, repair: Repair::DutyHasLeader;
        /// A host cannot stop a duty, so it keeps the lease.
        DutyStuck = "duty-stuck": Critical, STUCK, Duty, [stuck_duty], maintenance: Never;
        /// The guard of a duty's leader does not respond.
        DutyUnsupervised = "duty-unsupervised": Critical, STUCK, Duty, [hung_guard],
            causes: &[SameHostAndDuty(Code::DutyStuck)], maintenance: Never, has_own_alert: true;
        /// Several hosts lead a duty [without a quorum](../guides/failover.md#failover-on-two-hosts), because they do not hear each other.
        DutySeveralLeaders = "duty-several-leaders": Critical, CONFLICT, Duty, [several_leaders],
            scope: Remote, maintenance: Never, has_own_alert: true;
        /// The hosts of a duty disagree about its setting `quorum`.
        DutyMixedQuorum = "duty-mixed-quorum": Critical, CONFLICT, Duty, [mixed_quorum],
            scope: Remote, maintenance: Never, has_own_alert: true;
        /// Another host also answers for the floating address of a duty.
        DutyAddressConflict = "duty-address-conflict": Critical, CONFLICT, Duty, [address_conflict], maintenance: Never;
        /// A duty has a standby, but the cluster has only [one voter](../guides/voters.md#who-votes).
        DutySingleVoter = "duty-single-voter": Warning, VOTERS, DutyOfHost, [single_voter], repair: Repair::Unknowable;
        /// A host has duties that need a quorum, but the cluster has no voters.
        DutyNoVoters = "duty-no-voters": Critical, VOTERS, Host, [no_voters], has_own_alert: true,
            hidden_by: &[Code::StoreAwaited, Code::StoreLogUnowned];
        /// A duty's guard has outlived upgrades of its agent, and its release is no longer supported. It keeps its lease, but any change
        /// of the duty's settings replaces it.
        DutyGuardOutdated = "duty-guard-outdated": Warning, SETTINGS, DutyOfHost, [outdated_guard], has_own_alert: true;
    }
    "Voters" {
        /// At most half of the voters are available. Keys cannot be written, and duties that need a quorum stop.
        QuorumLost = "quorum-lost": Critical, QUORUM, Part("quorum"), [lost_quorum, lost_static_quorum],
            scope: Cluster, hidden_by: &[Code::HostTcpBlocked], maintenance: Never, repair: Repair::QuorumAvailable;
        /// Voters have different values of `lease_voters`, which blocks all new leases.
        QuorumBlocked = "quorum-blocked": Critical, QUORUM, Part("quorum"), [blocking_voters],
            scope: Cluster, hidden_by: &[Code::HostTcpBlocked], maintenance: Never, repair: Repair::QuorumAvailable;
        /// `villein voters recover` has not finished.
        QuorumRecovering = "quorum-recovering": Critical, VOTERS, Host, [recovering], has_own_alert: true;
        /// A voter does not vote.
        VoterUnavailable = "voter-unavailable": Warning, VOTER, Host, [missing_voter, missing_static_voter],
            scope: Remote, causes: NO_QUORUM;
        /// A voter has started without its files, and [waits for `ends_in`](duties.md#duties-that-are-slow-to-stop) before it grants a new lease.
        VoterAbstaining = "voter-abstaining": Warning, VOTER, Host, [blank_voter], has_own_alert: true;
        /// A voter has no `snapshot_path`, so it forgets its grants when it restarts.
        VoterStateless = "voter-stateless": Warning, SETTINGS, Host, [stateless_voter, stateless_embedded_voter],
            has_own_alert: true;
        /// An agent cannot read its file with the list of voters.
        VoterListUnreadable = "voter-list-unreadable": Critical, VOTERS, Host, [unreadable_voter_list], has_own_alert: true;
        /// The `lease_voters` of this voter differ from those of another voter.
        VoterListConflict = "voter-list-conflict": Warning, VOTERS, Part("lease_voters"), [different_voters],
            causes: &[Anywhere(Code::QuorumBlocked)];
        /// A host still has `lease_voters`, although the cluster manages its voters.
        VoterListObsolete = "voter-list-obsolete": Warning, VOTERS, Host, [obsolete_voters], has_own_alert: true;
        /// A change of the voters has been waiting for two minutes.
        VoterChangeUnfinished = "voter-change-unfinished": Warning, STORE, Part("the change of voters"), [unfinished_change],
            scope: Cluster, causes: NO_STORE, maintenance: OfVoters, repair: Repair::StoreCommits;
        /// A host has a join token, but has not heard from the voters.
        VotersUnheard = "voters-unheard": Critical, VOTERS, Host, [unknown_voters], has_own_alert: true,
            hidden_by: &[Code::StoreIdMismatch, Code::StoreLogUnowned, Code::StoreDuplicate];
        /// The `lease_time` of a host differs from the value that `villein init` has fixed.
        LeaseTimeMismatch = "lease-time-mismatch": Warning, VOTERS, Host, [lease_time], has_own_alert: true;
        /// A member runs a release that this one no longer [supports beside it](../guides/upgrading.md). If it is so old that `status`
        /// cannot ask it, it neither votes nor gets a lease.
        ReleaseTooOld = "release-too-old": Warning, VOTERS, Host, [old_release], scope: Remote, has_own_alert: true;
    }
    "The store" {
        /// The store has no leader that answers, or has committed no write for 5 s.
        StoreStopped = "store-stopped": Critical, STOPPED, Part("the store"), [stopped_store],
            scope: Cluster, causes: NO_QUORUM, maintenance: Never, repair: Repair::StoreCommits;
        /// A host knows of no leader of the store.
        StoreNoLeader = "store-no-leader": Critical, VOTERS, Part("the store"), [no_store_leader],
            causes: NO_STORE, repair: Repair::StoreCommits;
        /// A host's requests to the store keep failing, most recently within 15 s, or the host has heard no voter for three minutes.
        StoreUnreachable = "store-unreachable": Warning, VOTERS, Host, [unreachable_store],
            causes: NO_STORE, has_own_alert: true, repair: Repair::StoreCommits;
        /// [`bootstrap_expect`](../guides/provisioning.md) is still waiting. This is critical on a host with duties.
        StoreAwaited = "store-awaited": Warning | Critical, VOTERS, Host, [awaited_store],
            maintenance: OfBootstrap, has_own_alert: true;
        /// The store has reached 80 % of a [limit](store.md#limits). This is critical once tokens cannot write.
        StoreFull = "store-full": Warning | Critical, STORE, Part("the store"), [full_store, many_sessions],
            scope: Cluster, maintenance: Never, repair: Repair::StoreCommits;
        /// A file or a client has read a value below an [encrypted prefix](../guides/secrets.md) that this host cannot decrypt or
        /// verify. The value is not used.
        ValueUnverified = "value-unverified": Critical, STORE, Described,
            [unverified_value, plain_value, unknown_value_key, missing_value_key], has_own_alert: true;
        /// An encrypted prefix has `accept_plain`, so its [conversion](../guides/secrets.md#convert-an-existing-prefix) is not finished.
        PlainValuesAccepted = "plain-values-accepted": Warning, STORE, Described, [unfinished_conversion], has_own_alert: true;
        /// A host has refused to store a plain value, because it [lacks the setting](store.md#encrypted-values) for a
        /// prefix that another host encrypts. The problem ends with that setting, or an hour after the last refusal.
        EncryptedPrefixMissing = "encrypted-prefix-missing": Warning, STORE, Described, [missing_prefix], has_own_alert: true;
        /// [Copies of the store have differed](../guides/voters.md#copies-that-differ). The problem stays until you dismiss it.
        StoreDiverged = "store-diverged": Critical, VOTERS, Part("the copies of the store"), [diverged_store],
            maintenance: Never;
        /// Members of one cluster use different stores, so a duty can run twice.
        StoreDuplicate = "store-duplicate": Critical, VOTERS, Host, [two_stores], has_own_alert: true, repair: Repair::Unknowable;
        /// A host does not use the store that its [`store_id`](../guides/provisioning.md#name-the-store) names.
        StoreIdMismatch = "store-id-mismatch": Critical, VOTERS, Host, [other_store_id, missing_named_store], has_own_alert: true;
        /// A renamed, restored or cloned host has a log of the store, and reaches no quorum of its voters.
        StoreLogUnowned = "store-log-unowned": Critical, VOTERS, Host, [unowned_log], has_own_alert: true;
        /// A host has set a log of the store aside.
        StoreLogKept = "store-log-kept": Info, STORE, File, [kept_log];
        /// The process of a voter's replica has failed.
        ReplicaFailed = "replica-failed": Warning, VOTERS, Host, [failed_replica], has_own_alert: true;
        /// A voter's agent runs, but its replica does not answer the store's leader.
        ReplicaUnresponsive = "replica-unresponsive": Warning, VOTER, Host, [silent_replica],
            scope: Remote, causes: SILENT_REPLICA, repair: Repair::StoreCommits;
        /// A replica is more than 5 s behind the store's leader.
        ReplicaLagging = "replica-lagging": Warning, STORE, Part("the store"), [lagging_replica],
            scope: Cluster, maintenance: OfVoters, has_own_alert: true, repair: Repair::StoreCommits;
    }
    "Only in doctor" {
        /// UDP, TCP or both are blocked between two hosts, or there is no route.
        NetworkBlocked = "network-blocked": Critical, NONE, Host, [blocked, blocked_both_ways, no_route];
        /// Small packets arrive, but large packets are dropped.
        NetworkMtu = "network-mtu": Critical, NONE, Host, [small_mtu];
        /// Many packets are lost between two hosts.
        NetworkLoss = "network-loss": Critical, NONE, Host, [packet_loss];
        /// A host advertises an address at which other hosts do not reach it.
        NetworkWrongAddress = "network-wrong-address": Critical, NONE, Host, [wrong_address];
        /// The network to some members was not tested.
        NetworkUntested = "network-untested": Info, NONE, Host, [untested_members, too_many_tests];
        /// A host is up, but no agent listens on its gossip port.
        AgentStopped = "agent-stopped": Critical, NONE, Host, [stopped_agent];
        /// No member has the name that you gave.
        HostUnknown = "host-unknown": Warning, NONE, Host, [unknown_member];
        /// A host is drained, fails a host check, or is expected back from a restart or reboot.
        HostOutOfService = "host-out-of-service": Info, NONE, Host, [drained_host];
        /// A template reads a service that no host offers, so that list is empty.
        ServiceNotOffered = "service-not-offered": Info, NONE, Host, [unoffered_service];
        /// A host expects a store, and has not heard from it yet. Until this agent has, `status` says that it does not know, and
        /// exits with status 2.
        StoreUnconfirmed = "store-unconfirmed": Info, NONE, Host, [rejoining];
        /// The configuration in effect has a warning. Edit the setting that it names, and reload the agent.
        ConfigWarning = "config-warning": Info, NONE, Host, [];
        /// The encryption key has been used for half of its safe number of packets. Past that number, this is a warning.
        KeyRotationDue = "key-rotation-due": Info | Warning, NONE, Host, [worn_key];
    }
    "Other releases" {
        /// An agent of an earlier release has reported a problem that this release cannot classify. Follow the remedy that comes with it.
        Other = "other": Warning | Critical | Info, NONE, Described, [];
    }
}

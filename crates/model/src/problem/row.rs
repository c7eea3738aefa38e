//! What the [table](super::table) says about each problem.

use super::{Code, Severity};

#[derive(Debug)]
pub struct Row {
    /// The code as users and other agents see it. It never changes.
    pub code: &'static str,
    /// The explanation on the reference page.
    pub meaning: &'static str,
    /// The usual severity, and then the others that the problem can have.
    pub severities: &'static [Severity],
    pub kind: &'static str,
    pub subject: Subject,
    /// The remedies that the problem can have, with their placeholders.
    pub remedies: &'static [&'static str],
    pub scope: Scope,
    /// The problems that this one can follow from, the deepest first.
    pub causes: &'static [Cause],
    /// The problems during which this one cannot be observed, so that its absence proves no repair.
    pub hidden_by: &'static [Code],
    pub maintenance: Maintenance,
    pub repair: Repair,
    /// Problems with the same kind and subject are normally stages of one alert, so that a problem which gets worse does not
    /// end. A problem that can exist beside them needs its own alert.
    pub has_own_alert: bool,
}

impl Row {
    pub(super) const DEFAULT: Row = Row {
        code: "",
        meaning: "",
        severities: &[],
        kind: "",
        subject: Subject::Host,
        remedies: &[],
        scope: Scope::Local,
        causes: &[],
        hidden_by: &[],
        maintenance: Maintenance::OfHost,
        repair: Repair::NotReported,
        has_own_alert: false,
    };
}

/// What the name in a problem refers to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subject {
    /// The host itself. The name is empty.
    Host,
    /// Something that exists only once, with its label. The name is empty.
    Part(&'static str),
    /// The listener, check, instance, duty or site with a certificate, in a sentence that names it by itself.
    Certificate,
    Check,
    Container,
    Duty,
    /// A duty, in a sentence about one of its hosts.
    DutyOfHost,
    /// Docker or Podman.
    Engine,
    File,
    /// A generated file, in a sentence that names it by itself.
    FileContents,
    Handler,
    /// `SERVICE` or `SERVICE:ID`.
    Instance,
    /// An entry of `jobs`, in a sentence about one of its hosts.
    Job,
    /// The address of a listener, in a sentence that names it by itself.
    Listener,
    /// A router, service or middleware of Traefik.
    Route,
    Service,
    /// The name of a site check.
    Site,
    /// Anything else, as people read it.
    Described,
}

impl Subject {
    /// The field `subject` of JSON and RPC. Programs read it, so its form is frozen.
    pub fn label(self, name: &str) -> String {
        match (self, self.prefix()) {
            (Subject::Part(label), _) => label.to_owned(),
            (_, Some(prefix)) => format!("{prefix}{name}"),
            (_, None) => String::new(),
        }
    }

    /// What precedes the name in a label; `None` if the label has no name.
    pub(super) fn prefix(self) -> Option<&'static str> {
        match self {
            Subject::Host
            | Subject::Part(_)
            | Subject::FileContents
            | Subject::Listener
            | Subject::Certificate => None,
            Subject::Check => Some("check "),
            Subject::Container => Some("container "),
            Subject::DutyOfHost => Some("duty "),
            Subject::Handler => Some("handler "),
            Subject::Instance => Some("service "),
            Subject::Job => Some("job "),
            Subject::Site => Some("site "),
            Subject::Duty
            | Subject::Engine
            | Subject::File
            | Subject::Route
            | Subject::Service
            | Subject::Described => Some(""),
        }
    }
}

/// Whom a problem belongs to, and who observes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// A host reports it about itself.
    Local,
    /// Other hosts observe it about a host.
    Remote,
    /// It belongs to no host.
    Cluster,
}

/// Where a problem must exist to explain another one, its effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// On any host and with any subject, but it must be critical.
    Anywhere(Code),
    /// On each host that has the effect.
    SameHost(Code),
    /// On any host, with the subject of the effect.
    SameSubject(Code),
    /// On each host that has the effect, and about the duty of the effect.
    SameHostAndDuty(Code),
}

impl Cause {
    pub fn code(self) -> Code {
        match self {
            Cause::Anywhere(code)
            | Cause::SameHost(code)
            | Cause::SameSubject(code)
            | Cause::SameHostAndDuty(code) => code,
        }
    }
}

/// Whose planned maintenance explains a problem, so that no notification is sent.
///
/// The host of a problem with [`Scope::Cluster`] is only its observer, so such a row must not refer to that host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Maintenance {
    Never,
    OfHost,
    /// A restart or reboot of its host. A drain alone does not cause it.
    OfRestart,
    /// A restart or reboot of a host with a replica of the store.
    OfVoters,
    /// Maintenance of the service's instances, if no other instance has failed.
    OfInstances,
    /// Maintenance of its host, or of the members or instances that its file lacks. An outage of their service explains it too.
    OfSources,
    /// Maintenance of its host, or a bootstrap that is not overdue.
    OfBootstrap,
}

impl Maintenance {
    /// Whether maintenance of the host that has the problem can explain it.
    pub const fn refers_to_host(self) -> bool {
        matches!(
            self,
            Maintenance::OfHost | Maintenance::OfRestart | Maintenance::OfSources | Maintenance::OfBootstrap
        )
    }
}

/// What shows that a problem is repaired, once it is no longer found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Repair {
    /// Its host answers, and does not report it.
    NotReported,
    /// Nothing does, because the problem also expires.
    Unknowable,
    HostAlive,
    /// The host reaches other members again, and has not merely forgotten them.
    MemberReached,
    /// The same for most members.
    MajorityReached,
    /// The host is not in maintenance, during which it reports no failing checks.
    HostInService,
    InstanceHealthy,
    ServiceAvailable,
    JobSucceeded,
    DutyHasLeader,
    DutyHasStandby,
    QuorumAvailable,
    StoreCommits,
    /// A host reports that its site check passes.
    SiteAnswers,
    /// A check that fails sees no certificate, so its host must report no failing check either.
    CertificateRenewed,
}

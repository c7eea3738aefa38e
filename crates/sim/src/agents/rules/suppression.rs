//! The converse of suppression: each problem that lasts in `status` reaches a handler, unless something that it depends on is
//! in maintenance or has been reported.
//!
//! Invariant: what a problem depends on comes from the world alone, never from the causes and explanations that an agent gives.

use crate::agents::plan::{APP, Scope, Service, VOTERS, name};
use crate::agents::site::clients::decode;
use crate::agents::site::keys::stored;
use crate::agents::site::machine::{APP_FILE, proxy_file};
use crate::agents::site::twins::POOL;
use crate::agents::site::{SiteHost, SiteWorld};
use crate::agents::truth::alerts::OpenAlert;
use crate::agents::truth::history::End;
use crate::agents::truth::instances::service_at;
use crate::network::HostId;
use villein_core::time::Duration;
use villein_rpc::Request;
use villein_rpc::request::StatusOf;
use villein_rpc::response::Status;

/// Pause between two questions for `status`. It is also the time for an answer.
const PAUSE: Duration = Duration::from_secs(10);

/// One problem in `status`, for one of its hosts.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Problem {
    code: String,
    kind: String,
    /// In lower case, because hosts may spell a service differently.
    name: String,
    host: Option<String>,
}

/// What a problem is about.
enum Subject<'a> {
    Host,
    Service(&'a str),
    /// A generated file that lists this service.
    File(&'static str),
    Duty,
    Store,
}

/// The host that sends the notifications.
pub(in crate::agents) fn notifier(world: &SiteWorld<'_>) -> Option<HostId> {
    let has_handler = |host: &&SiteHost| host.role.has_listeners && !host.role.speaks_serf;
    world.hosts.iter().filter(has_handler).map(|host| host.id).find(|id| world.working(*id).is_some())
}

/// Watches the problems of the present for so long, and describes one that has lasted without a message or a reason.
pub(in crate::agents) fn unnotified(
    world: &mut SiteWorld<'_>,
    notifier: HostId,
    longest: Duration,
) -> Option<String> {
    let end = world.now + longest;
    let mut lasting = ask(world, notifier);
    loop {
        lasting.retain(|problem| !problem.is_sent(world) && !problem.is_excused(world));
        if lasting.is_empty() || world.now >= end {
            break;
        }

        let present = ask(world, notifier);
        lasting.retain(|problem| present.contains(problem));
    }

    let missed = lasting.first()?;
    let open: Vec<&OpenAlert> = world.env.truth.alerts.open().collect();
    Some(format!(
        "status on {} has had {missed:?} for {longest:?} after {:?}, but the handlers know only of {open:?}",
        name(notifier),
        world.env.plan.incident
    ))
}

fn ask(world: &mut SiteWorld<'_>, host: HostId) -> Vec<Problem> {
    let conn = world.send_plain(host, &Request::Status(StatusOf::default())).expect("its agent runs");
    world.run_until(world.now + PAUSE);
    let reply = world.env.replies.remove(&conn).expect("status answers in time");
    let status: Status = decode(&reply.expect("status does not fail"));

    let mut problems = Vec::new();
    for fault in status.faults.into_iter().filter(|fault| fault.name != POOL) {
        let problem = Problem {
            code: fault.code.to_string(),
            kind: fault.kind.to_string(),
            name: fault.name.to_string().to_lowercase(),
            host: None,
        };
        let on_host = |host: &_| Problem { host: Some(format!("{host}")), ..problem.clone() };
        problems.extend(fault.hosts.iter().map(on_host));
        problems.extend(fault.hosts.is_empty().then_some(problem));
    }
    problems
}

impl Problem {
    /// Codes are not compared, because a problem that gets another one keeps its alert.
    fn is_sent(&self, world: &SiteWorld<'_>) -> bool {
        world.env.truth.alerts.open().any(|alert| {
            alert.kind == self.kind
                && (alert.subject.is_empty() || alert.subject.ends_with(&self.name))
                && (alert.host.is_none() || alert.host == self.host)
        })
    }

    fn is_excused(&self, world: &SiteWorld<'_>) -> bool {
        let mut related = world.hosts.iter().filter(|host| self.depends_on(host, world));
        let is_host_excused = related.any(|host| self.is_held_by(host, world));

        let mut alerts = world.env.truth.alerts.open();
        is_host_excused || alerts.any(|alert| self.follows_from(alert, world))
    }

    fn subject(&self) -> Subject<'_> {
        let file = Service::ALL.into_iter().find(|service| proxy_file(*service) == self.name);
        match (&*self.kind, file) {
            // Without the store, no job runs.
            _ if self.code == "job-overdue" => Subject::Store,
            ("unavailable", _) => Subject::Service(&self.name),
            ("file", Some(service)) => Subject::File(service.name()),
            ("file", None) if self.name == APP_FILE => Subject::File(APP),
            ("nobody" | "standby" | "moves", _) => Subject::Duty,
            ("quorum" | "stopped" | "store", _) => Subject::Store,
            _ => Subject::Host,
        }
    }

    fn depends_on(&self, host: &SiteHost, world: &SiteWorld<'_>) -> bool {
        let is_named = self.host == Some(name(host.id));
        match self.subject() {
            Subject::Host => is_named,
            Subject::Service(service) => ports(host, service, world).next().is_some(),
            Subject::File(service) => is_named || ports(host, service, world).next().is_some(),
            Subject::Duty => host.id.0 < VOTERS,
            // Its host is only the one that has found it.
            Subject::Store => is_voter(host, world),
        }
    }

    /// Whether a host that it depends on is in maintenance, or has drained the instance that it depends on.
    fn is_held_by(&self, host: &SiteHost, world: &SiteWorld<'_>) -> bool {
        let has_drained_instance = match self.subject() {
            Subject::Service(service) | Subject::File(service) => {
                ports(host, service, world).any(|port| world.may_be_drained(host, port))
            }
            _ => false,
        };
        has_drained_instance || is_in_maintenance(host, world)
    }

    /// Whether this alert has reported something that it depends on.
    fn follows_from(&self, alert: &OpenAlert, world: &SiteWorld<'_>) -> bool {
        let is_same_host = self.host.is_some() && self.host == alert.host;
        let is_same_duty = ["duty", "stuck"].contains(&&*self.kind) && self.name == alert.subject;
        let is_of_voter =
            world.hosts.iter().any(|host| self.host == Some(name(host.id)) && is_voter(host, world));
        let needs_store = matches!(self.subject(), Subject::Duty | Subject::Store)
            || ["voter", "voters", "duty"].contains(&&*self.kind)
            || self.kind == "silent" && is_of_voter
            || self.code == "file-keys-unreadable";
        match &*alert.kind {
            "quorum" | "stopped" => needs_store,
            "unavailable" => matches!(self.subject(), Subject::File(service) if service == alert.subject),
            "failed" => is_same_host,
            "nobody" => is_same_duty && self.kind == "duty",
            "standby" => {
                is_same_host && (is_same_duty && self.kind == "duty" || self.code == "site-host-failing")
            }
            "stuck" => is_same_host && is_same_duty,
            "overload" => is_same_host && self.code == "host-flapping",
            "voter" => is_same_host && self.kind == "silent",
            "voters" => is_same_host && self.code == "replica-unresponsive",
            _ => false,
        }
    }
}

/// The ports on which a host offers a service, or has offered it.
fn ports(host: &SiteHost, service: &str, world: &SiteWorld<'_>) -> impl Iterator<Item = u16> {
    let was_configured =
        |known: Service| host.role.services.contains(&known) || host.toggled.contains_key(&known);
    let is_used = move |port: &u16| {
        Service::ALL.into_iter().find(|known| known.port() == *port).is_none_or(was_configured)
    };
    world.ports(host).filter(move |port| service_at(*port) == service).filter(is_used)
}

fn is_voter(host: &SiteHost, world: &SiteWorld<'_>) -> bool {
    let newest = world.hosts.iter().filter_map(|host| stored(host)?.list).max_by_key(|list| list.version);
    match newest {
        Some(list) => list.seats.iter().any(|seat| seat.name == *name(host.id)),
        None => host.id.0 < VOTERS,
    }
}

/// The first minute after a start is not included, because the rule waits longer than that.
fn is_in_maintenance(host: &SiteHost, world: &SiteWorld<'_>) -> bool {
    match &host.history.absence {
        Some(absence) => absence.end == End::Leave && host.history.has_shut_down(absence),
        None => world.env.truth.allows((host.id, Scope::Host), true, world.now),
    }
}

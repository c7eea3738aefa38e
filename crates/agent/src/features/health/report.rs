//! The state of the health feature, as other layers read it.

use super::Health;
use super::check::{Check, CheckResult};
use super::services::has_own_socket;
use crate::limits::CLOCK_STEP;
use std::fmt;
use std::net::IpAddr;
use villein_config::entry::check::{CheckRule, CheckTarget};
use villein_config::entry::service::Source;
use villein_core::catalog::List;
use villein_core::time::Instant;
use villein_model::drain::{Drain, DrainReason};
use villein_model::io::Clock;
use villein_model::io::tls::Validity;
use villein_model::marker;
use villein_model::out_of_service::Reason;
use villein_model::problem::listed;
use villein_model::service::State;
use villein_model::service::endpoint::Endpoint;

/// State of this host, its checks and its services.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Report<'a>(pub(super) &'a Health);

/// Why the host or a service has not reached the state that a client waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Blocker<'a> {
    Host(Reason<'a>),
    /// This service is not healthy.
    Service(&'a str, State),
    /// The service or instance is not there.
    NoInstance,
    /// The tags are being changed.
    Publishing,
    /// The client waits for a drain, which has ended meanwhile.
    BackInService,
}

/// A check that is expected to pass.
#[derive(Clone, Debug)]
pub(crate) struct ExpectedCheck<'a> {
    pub(crate) target: CheckTarget,
    pub(crate) name: &'a str,
    /// Names the check at the beginning of a reason, if its instance has several.
    pub(crate) prefix: String,
    pub(crate) last: &'a CheckResult,
    pub(crate) is_flapping: bool,
    /// Whether the result is what Docker says of a container.
    pub(crate) is_held: bool,
    /// Whether its command is no program, and looks like the path of a URL.
    pub(crate) is_http_path: bool,
}

/// Services that are not announced, because the tags have no room for them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Excess {
    pub(crate) services: Vec<String>,
    pub(crate) why: String,
    pub(crate) since: Instant,
}

impl<'a> Report<'a> {
    /// Whether the snapshot has results of checks from this boot, as after a restart of the agent. Valid until the first check.
    pub(crate) fn has_results_of(self, boot: &str) -> bool {
        super::saved::SavedHealth::parse(&self.0.stored).has_results_of(boot)
    }

    /// Whether no other file overrides the drains of services and instances in the snapshot.
    pub(crate) fn has_stored_drains(self) -> bool {
        !self.0.backup.may_undo_request()
    }

    pub(crate) fn is_in_service(self) -> bool {
        self.unavailable().next().is_none()
    }

    /// All reasons why the host is out of service. A drain comes first, because older agents look for it there.
    pub(crate) fn unavailable(self) -> impl Iterator<Item = Reason<'a>> {
        let Health { drain, shuts_down, checks, .. } = self.0;
        let own = drain
            .as_ref()
            .map(|saved| Reason::Drained(saved.drain))
            .into_iter()
            .chain(shuts_down.then_some(Reason::ShuttingDown));
        own.chain(checks.failing().map(Reason::CheckFails)).chain(checks.pending().map(Reason::CheckPending))
    }

    pub(crate) fn is_shutting_down(self) -> bool {
        self.0.shuts_down
    }

    /// Time of day at which the host was drained, in seconds since 1970.
    pub(crate) fn drained_at(self) -> Option<i64> {
        self.0.drain.as_ref()?.since
    }

    /// The drained services, each with the time of day at which its drain began.
    pub(crate) fn drained_services(self) -> impl Iterator<Item = (String, i64)> {
        self.0.services.named_drains().filter_map(|(name, saved)| Some((name, saved.since?)))
    }

    /// The drains of services and instances, by the targets that end them.
    pub(crate) fn drains(self) -> impl Iterator<Item = (String, Drain)> {
        self.0.services.drains.iter().map(|(target, saved)| (target, saved.drain))
    }

    /// The drains without an expiry, each with the time of day at which it began. The host's name is empty.
    pub(crate) fn open_ended_drains(self) -> impl Iterator<Item = (String, i64)> {
        let Health { drain, services, .. } = self.0;
        let all = drain.iter().map(|saved| (String::new(), saved.clone())).chain(services.named_drains());
        all.filter(|(_, saved)| saved.drain.until.is_none())
            .filter_map(|(name, saved)| Some((name, saved.since?)))
    }

    /// The reasons for drains, by the names of [`drained_services`](Report::drained_services). The host's name is empty.
    pub(crate) fn drain_reasons(self) -> impl Iterator<Item = (String, DrainReason)> {
        let Health { drain, services, .. } = self.0;
        let named = services.named_drains().map(|(name, saved)| (name, saved.reason));
        drain.iter().map(|saved| (String::new(), saved.reason.clone())).chain(named)
    }

    /// Whether the time of day has jumped while a drain has a timer. The feature needs a tick then.
    pub(crate) fn has_clock_stepped(self, clock: Clock) -> bool {
        self.0.next_expiry.is_some_and(|(_, then)| {
            let expected = then.unix_seconds.saturating_add_unsigned(clock.now.since(then.now).as_secs());
            expected.abs_diff(clock.unix_seconds) > CLOCK_STEP
        })
    }

    /// The last result of each check of the host that has one, by name.
    pub(crate) fn checks(self) -> impl Iterator<Item = (&'a str, &'a CheckResult)> {
        self.0.checks.0.iter().filter_map(|check| Some((&*check.rule.name, check.last.as_ref()?)))
    }

    /// The same for the worst check of each instance.
    pub(crate) fn services(self) -> impl Iterator<Item = (&'a str, &'a CheckResult)> {
        self.0
            .services
            .instances()
            .filter_map(|local| Some((&*local.instance_label, local.worst().last.as_ref()?)))
    }

    /// The rules of all checks of instances, each with the label of its instance.
    pub(crate) fn service_rules(self) -> impl Iterator<Item = (&'a str, &'a CheckRule)> {
        let instances = self.0.services.instances();
        instances.flat_map(|local| local.checks.iter().map(|check| (&*local.instance_label, &check.rule)))
    }

    /// Whether the host is out of service on purpose, so that its services may well be stopped.
    fn is_in_maintenance(self) -> bool {
        self.0.drain.is_some() || self.0.shuts_down
    }

    /// The checks with a result, except those of what is drained, shuts down, or may fail.
    pub(crate) fn expected_checks(self) -> impl Iterator<Item = ExpectedCheck<'a>> {
        let services = self.0.services.undrained().filter(|local| !local.rule.may_fail);
        let services = services
            .map(|local| (local.worst(), &*local.instance_label, local.rule.source != Source::Registration));
        let all = self
            .0
            .checks
            .0
            .iter()
            .map(|check| (check, &*check.rule.name, false))
            .chain(services)
            .filter(move |_| !self.is_in_maintenance());
        all.filter_map(|(check, name, may_be_container): (&'a Check, &'a str, bool)| {
            let (target, is_flapping) = (check.rule.target, check.is_flapping());
            Some(ExpectedCheck {
                target,
                name,
                prefix: check.prefix(),
                last: check.last.as_ref()?,
                is_flapping,
                is_held: check.is_held && may_be_container,
                is_http_path: check.is_http_path,
            })
        })
    }

    /// The certificates that HTTPS checks have seen, each with the name of its check or instance.
    pub(crate) fn certificates(self) -> impl Iterator<Item = (CheckTarget, &'a str, Validity)> {
        let all = self.0.checks.0.iter().chain(self.0.services.checks());
        all.filter_map(|check| Some((check.rule.target, &*check.rule.name, check.certificate?)))
    }

    /// The checks whose server has banned this host, by their names. A drain does not end that.
    pub(crate) fn banned(self) -> impl Iterator<Item = &'a str> {
        let all = self.0.checks.0.iter().chain(self.0.services.checks());
        all.filter(|check| check.is_banned).map(|check| &*check.rule.name)
    }

    /// The healthy services whose port listens only on other addresses than `own`: name, port, and those addresses.
    pub(crate) fn listening_elsewhere(
        self,
        own: IpAddr,
    ) -> impl Iterator<Item = (&'a str, u16, Vec<IpAddr>)> {
        let is_healthy =
            move |check: &Check| !(check.is_failing() || check.is_pending || self.is_in_maintenance());
        let healthy = self
            .0
            .services
            .undrained()
            .filter(move |local| is_healthy(local.worst()) && has_own_socket(&local.rule));
        let all = healthy.map(move |local| {
            let port = local.rule.endpoint.service.port;
            (&*local.instance_label, port, self.0.listeners.elsewhere(port, own))
        });
        all.filter(|(.., addresses)| !addresses.is_empty())
    }

    /// The instances of this host, each with its source; `None` until all sources have been read. Each twin is one of them.
    pub(crate) fn instances(self) -> Option<impl Iterator<Item = (Endpoint, &'a Source)>> {
        self.0.services.is_complete().then(|| self.0.services.with_sources())
    }

    /// The one of them with this ID.
    pub(crate) fn instance(self, id: &str) -> Option<(Endpoint, &'a Source)> {
        self.0.services.with_source(id)
    }

    /// Whether all sources of instances have been read.
    pub(crate) fn knows_instances(self) -> bool {
        self.0.services.is_complete()
    }

    pub(crate) fn excess(self) -> Option<&'a Excess> {
        self.0.excess.as_ref()
    }

    /// Whether the catalog has all that this feature has decided, given this host's list there.
    pub(crate) fn is_listed(self, list: Option<&List>) -> bool {
        self.0.staged_until.is_none()
            && self
                .0
                .list
                .as_ref()
                .is_some_and(|own| own.instances() == list.map_or(&[][..], |list| marker::split(list).0))
    }

    /// The service that the target of a drain belongs to, if it has an instance.
    pub(crate) fn service_of(self, target: &'a str) -> Option<&'a str> {
        self.0.services.service_of(target)
    }

    /// Why the target of a drain is not yet `in_service`, or not yet out of service. An empty one means the host.
    pub(crate) fn blockers(self, target: &[u8], in_service: bool) -> Vec<Blocker<'a>> {
        let target = String::from_utf8_lossy(target);
        let serves = if target.is_empty() { Some(true) } else { self.0.services.serves(&target) };
        if !in_service {
            let is_back = self.is_in_service() && serves == Some(true);
            return is_back.then_some(Blocker::BackInService).into_iter().collect();
        }
        let services =
            self.0.services.unhealthy(&target).into_iter().map(|(name, state)| Blocker::Service(name, state));
        let others = [(serves.is_none(), Blocker::NoInstance), (self.0.publishing > 0, Blocker::Publishing)];
        let others = others.into_iter().filter_map(|(applies, blocker)| applies.then_some(blocker));
        self.unavailable().map(Blocker::Host).chain(services).chain(others).collect()
    }
}

impl fmt::Display for Excess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}: {}",
            listed(&self.services.iter().map(|name| name.as_str().into()).collect::<Vec<_>>()),
            self.why
        )
    }
}

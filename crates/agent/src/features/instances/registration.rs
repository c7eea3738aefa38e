//! One registration: its request, the checks that the Consul API has given it, and its own TTL.
//!
//! Invariant: [`Registration::on_changed`] follows each change of its twin, of the definitions or reported results of its checks,
//! and of `is_unconfirmed`. Timers and outputs need no such call.

use super::admission::Footprint;
use super::check::{Origin, TimedCheck};
use super::countdown::Countdown;
use super::saved::Saved;
use crate::cx::Cx;
use crate::cx::request::AsSent;
use std::net::IpAddr;
use std::sync::Arc;
use villein_config::entry::check::Method;
use villein_config::entry::registration;
use villein_config::entry::service::{ServiceRule, Source};
use villein_core::text::Text;
use villein_core::time::Duration;
use villein_model::service::consul_check::{CHECK_ID_TAG, ConsulCheck, ESCAPED_TAG, ID_TAG, PRIVATE_TAG};
use villein_model::service::endpoint::Endpoint;
use villein_model::service::twin::Twin;
use villein_rpc::instances::Register;

#[derive(Clone, Debug)]
pub(super) struct Registration {
    pub(super) request: Register,
    /// Set if it has come through the Consul API.
    pub(super) sent: Option<AsSent>,
    /// The instance that it is, or that it shares with its twins.
    pub(super) twin: Twin,
    /// What the request alone amounts to.
    base: ServiceRule,
    pub(super) checks: Vec<TimedCheck>,
    pub(super) expires: Option<Countdown>,
    /// Whether it is from an earlier boot, and has neither been registered again nor had its port open since.
    pub(super) is_unconfirmed: bool,
    /// Whether it has been handed to the disk as it is now.
    pub(super) is_written: bool,
    cached: Option<CachedFootprint>,
}

/// A footprint, with what it was made from besides its registration.
#[derive(Clone, Debug)]
struct CachedFootprint {
    footprint: Arc<Footprint>,
    is_shared: bool,
    host: IpAddr,
}

impl Registration {
    /// Its TTL begins now. `Err` names the key and the remedy.
    pub(super) fn parse(mut request: Register, origin: Origin, cx: &Cx<'_>) -> Result<Registration, String> {
        if cx.settings.is_own_name(&request.address.to_string()) {
            request.address = Text::default();
        }
        let (mut base, ttl) = registration::parse(&request, Source::Registration, cx.settings.node.addr.ip())
            .map_err(|error| format!("'{}' {}", error.key, error.reason))?;
        for check in &mut base.checks {
            origin.confine(check, Some(&base.endpoint), cx)?;
        }
        Ok(Registration {
            request,
            sent: None,
            twin: Twin::first(&base.endpoint.id),
            base,
            checks: Vec::new(),
            is_unconfirmed: false,
            is_written: false,
            cached: None,
            expires: ttl.map(|ttl| Countdown::new(ttl, cx.uptime())),
        })
    }

    pub(super) fn endpoint(&self) -> &Endpoint {
        &self.base.endpoint
    }

    /// Has its footprint made again, and has it stored with the next write.
    pub(super) fn on_changed(&mut self) {
        self.cached = None;
        self.is_written = false;
    }

    /// Adds a check, or replaces the one with its ID.
    pub(super) fn add(&mut self, spec: ConsulCheck, origin: Origin, cx: &Cx<'_>) -> Result<(), String> {
        TimedCheck::new(spec, Some(self.endpoint()), origin, cx)?.put(&mut self.checks, cx.uptime());
        Ok(())
    }

    /// Takes over a check of the registration that it replaces, with its timers.
    pub(super) fn keep(&mut self, old: &TimedCheck, cx: &Cx<'_>) -> Result<(), String> {
        let mut kept = old.clone();
        kept.rule = TimedCheck::new(old.spec.clone(), Some(self.endpoint()), Origin::Accepted, cx)?.rule;
        self.checks.push(kept);
        Ok(())
    }

    /// The instance with all of its checks. `is_shared` says whether another registration has or has had the same instance.
    pub(super) fn rule(&self, is_shared: bool, cx: &Cx<'_>) -> ServiceRule {
        let mut rule = self.base.clone();
        rule.twin = is_shared.then(|| self.twin.clone());
        rule.endpoint.sent_address = self.rewritten_address(cx).map(str::to_owned);

        if self.awaits_port() {
            rule.checks[0].method = Method::Listens(rule.endpoint.service.port);
        }
        rule.checks.retain(|check| self.checks.is_empty() || check.method != Method::Nothing);
        rule.checks.extend(self.checks.iter().map(|check| check.rule.clone()));
        if let [only] = &rule.checks[..]
            && !only.identity.id.is_empty()
            && only.identity.id != default_check_id(&self.request)
        {
            rule.endpoint.service.tags.insert(CHECK_ID_TAG.into(), only.identity.id.as_str().into());
        }
        rule
    }

    /// The footprint of that rule. It is made again only if the rule can have changed.
    pub(super) fn footprint(&mut self, is_shared: bool, cx: &Cx<'_>) -> Arc<Footprint> {
        let host = cx.settings.node.addr.ip();
        if let Some(cached) = &self.cached
            && cached.is_shared == is_shared
            && cached.host == host
        {
            return cached.footprint.clone();
        }

        let footprint = Arc::new(Footprint::new(self.rule(is_shared, cx), cx));
        self.cached = Some(CachedFootprint { footprint: footprint.clone(), is_shared, host });
        footprint
    }

    /// Gives way to a registration with the same rule, whose timers have just begun.
    pub(super) fn renew(&mut self, new: Registration) {
        *self = Registration { cached: self.cached.take(), is_written: self.is_written, ..new };
    }

    /// Whether it is out of service until its port is open. Without any check, it would get traffic as soon as its host has
    /// booted, even if its program never starts again.
    pub(super) fn awaits_port(&self) -> bool {
        let has_no_check =
            self.checks.is_empty() && self.base.checks.iter().all(|one| one.method == Method::Nothing);
        self.is_unconfirmed && has_no_check && self.endpoint().is_port_of_host()
    }

    /// The `Address` that its client has sent, if the instance has another one. Loopback does not count, because it would
    /// lead the clients on other hosts to themselves.
    fn rewritten_address(&self, cx: &Cx<'_>) -> Option<&str> {
        let sent = &*self.sent.as_ref()?.address;
        let bare = sent.trim_matches(['[', ']']).trim_end_matches('.');
        let is_loopback = match bare.parse::<IpAddr>().map(|ip| ip.to_canonical()) {
            Ok(ip) => ip.is_loopback() || ip.is_unspecified(),
            Err(_) => bare.split('.').next().is_some_and(|first| first.eq_ignore_ascii_case("localhost")),
        };
        (!is_loopback && sent != self.endpoint().address_text(cx.settings.node.addr.ip())).then_some(sent)
    }

    /// Its tags and `Meta`, without what the Consul API keeps beside them, such as its ID.
    pub(super) fn client_tags(&self) -> Vec<(&Text, &Text)> {
        let is_private = |name: &Text| {
            name.starts_with(PRIVATE_TAG.as_bytes()) && !name.starts_with(ESCAPED_TAG.as_bytes())
        };
        self.endpoint().service.tags.iter().filter(|(name, _)| !is_private(name)).collect()
    }

    /// Adds it to what the next agent gets.
    pub(super) fn save(&self, has_left: bool, saved: &mut Saved) {
        let id = &self.endpoint().id;
        let checks = self.checks.iter().map(|check| check.saved(has_left)).collect();
        saved.registrations.push((self.request.clone(), checks));

        if let Some(sent) = &self.sent {
            saved.sent.insert(id.clone(), sent.clone());
        }
        if self.twin != Twin::first(id) {
            saved.twins.insert(id.clone(), self.twin.clone());
        }
        if self.awaits_port() {
            saved.unconfirmed.insert(id.clone());
        }
    }

    /// Whether both would be stored alike.
    pub(super) fn is_like(&self, other: &Registration) -> bool {
        self.request == other.request
            && self.sent == other.sent
            && self.twin == other.twin
            && self.awaits_port() == other.awaits_port()
            && self.checks.iter().map(|one| &one.spec).eq(other.checks.iter().map(|one| &one.spec))
    }

    /// Why it is to be removed now, if it is.
    pub(super) fn lapse(&self, uptime: Duration) -> Option<&'static str> {
        if self.expires.is_some_and(|at| at.end <= uptime) {
            return Some("was not registered again within its TTL");
        }
        (self.checks.iter().any(|check| check.is_critical_too_long(uptime)))
            .then_some("is removed: it has been unhealthy for longer than its registration allows")
    }
}

/// The ID under which other hosts show the verdict of an instance, unless its tags name another.
pub(super) fn default_check_id(request: &Register) -> String {
    format!("service:{}", request.tags.get(ID_TAG.as_bytes()).unwrap_or(&request.id))
}

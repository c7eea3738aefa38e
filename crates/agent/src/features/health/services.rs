//! The services of this host (`services` in the configuration): their checks and drains, and what a restart keeps of them.
//!
//! A service gets no work before the first success of its check after a boot, when it is new, and after a drain.

use super::check::Check;
use crate::config::entry::check::CheckRule;
use crate::config::entry::service::read;
use crate::config::table::ServiceSpec;
use crate::cx::Cx;
use crate::model::drain::Drain;
use crate::model::problem::kind;
use crate::model::service::{Service, State};
use villein_core::text::Text;
use villein_core::time::Instant;

/// All services of this host.
#[derive(Debug, Default)]
pub(super) struct Services(Vec<LocalService>);

#[derive(Debug)]
struct LocalService {
    /// Its state is that of the other fields.
    service: Service,
    check: Check,
    /// Its drain, and when that began, in seconds since 1970.
    drained: Option<(Drain, Option<i64>)>,
    /// Whether the end of the host's drain waits for it: it was well when the drain began.
    is_expected: bool,
}

impl Services {
    /// Makes the services of an agent that starts, with the parts that an earlier one has [`kept`](Services::kept). Results of
    /// checks count only in the same `boot`.
    pub(super) fn restored(
        specs: &[ServiceSpec],
        kept: &[String],
        boot: Option<&str>,
        now: Instant,
    ) -> Services {
        let offer = |(service, rule): (Service, CheckRule)| {
            let prefix = format!("service {} ", service.name);
            let parts = || kept.iter().filter_map(|part| part.strip_prefix(&prefix));
            let had = |word: &str| {
                boot.is_some_and(|boot| parts().any(|part| part == result(word, &service, boot)))
            };
            let was_failing = [(WELL, false), (ILL, true)].into_iter().find(|(word, _)| had(word));
            let since = parts().find_map(|part| part.strip_prefix(super::SINCE)?.parse().ok());
            let drained = parts().find_map(Drain::read).map(|drained| (drained, since));
            let check = Check::restored(rule, was_failing.map(|(_, was)| was), now);
            LocalService { is_expected: !check.is_failing, service, check, drained }
        };
        Services(specs.iter().filter_map(|spec| read(spec).ok()).map(offer).collect())
    }

    /// Drains and results of checks, for the next agent.
    pub(super) fn kept(&self, boot: &str) -> Vec<String> {
        let of = |LocalService { service, check, drained, .. }: &LocalService| {
            let result =
                (!check.is_awaited).then(|| result(if check.is_failing { ILL } else { WELL }, service, boot));
            let since = drained.and_then(|(_, since)| since).map(|at| format!("{}{at}", super::SINCE));
            let parts = [drained.map(|(drained, _)| drained.to_string()), since, result];
            parts.map(|part| Some(format!("service {} {}", service.name, part?)))
        };
        self.0.iter().flat_map(of).flatten().collect()
    }

    /// Takes up the services of the configuration. One at another port is new, but stays drained.
    pub(super) fn reload(&mut self, cx: &mut Cx<'_>) {
        let (mut before, now) = (std::mem::take(&mut self.0), cx.clock.now);
        for (service, rule) in cx.config.services.iter().filter_map(|spec| read(spec).ok()) {
            let old =
                before.iter().position(|old| old.service.name == service.name).map(|at| before.remove(at));
            let (drained, is_expected) =
                old.as_ref().map_or((None, true), |old| (old.drained, old.is_expected));
            let check = match old.filter(|old| old.service.port == service.port).map(|old| old.check) {
                Some(old) if old.rule == rule => old,
                Some(old) => {
                    let mut check = Check::new(rule, now);
                    (check.is_failing, check.is_awaited) = (old.is_failing, old.is_awaited);
                    check
                }
                None => Check::restored(rule, None, now),
            };
            self.0.push(LocalService { service, check, drained, is_expected });
        }
        let is_there = |subject: &str| self.0.iter().any(|offer| offer.check.subject() == subject);
        cx.counters.troubles.retain(kind::SERVICE, is_there);
        cx.counters.services.retain(|name, _| self.0.iter().any(|offer| offer.service.name == *name));
    }

    pub(super) fn checks(&self) -> impl Iterator<Item = &Check> {
        self.0.iter().map(|offer| &offer.check)
    }

    pub(super) fn checks_mut(&mut self) -> impl Iterator<Item = &mut Check> {
        self.0.iter_mut().map(|offer| &mut offer.check)
    }

    /// The services as others are to see them.
    pub(super) fn announced(&self) -> Vec<Service> {
        self.0.iter().map(|offer| Service { state: offer.state(), ..offer.service.clone() }).collect()
    }

    /// The drained services with the beginnings of their drains.
    pub(super) fn drains(&self) -> Vec<(String, i64)> {
        self.0.iter().filter_map(|offer| Some((offer.service.name.clone(), offer.drained?.1?))).collect()
    }

    /// Drains a service, or ends that. `Err` says that there is no such service.
    pub(super) fn drain(&mut self, name: &Text, drained: Option<Drain>, cx: &Cx<'_>) -> Result<(), String> {
        let names: Vec<&str> = self.0.iter().map(|offer| &*offer.service.name).collect();
        let at = names.iter().position(|known| *name == **known).ok_or_else(|| {
            let others = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
            format!("this host has no service {}: it has {others}", villein_core::gotext::quote(name))
        })?;
        let offer = &mut self.0[at];
        let since = offer.drained.map_or(Some(cx.clock.unix_seconds), |(_, since)| since);
        if std::mem::replace(&mut offer.drained, drained.map(|drained| (drained, since))).is_some()
            && drained.is_none()
        {
            offer.check.reset(cx.clock.now);
        }
        Ok(())
    }

    /// Takes note that the host is drained.
    pub(super) fn on_host_drained(&mut self) {
        for offer in &mut self.0 {
            offer.is_expected = offer.state() != State::Ill;
        }
    }

    /// Ends the drains whose time is over, and returns the names of their services.
    pub(super) fn end_drains(&mut self, unix_seconds: i64) -> Vec<String> {
        let is_over =
            |(drained, _): &mut (Drain, _)| drained.until.is_some_and(|until| until <= unix_seconds);
        self.0
            .iter_mut()
            .filter_map(|offer| offer.drained.take_if(is_over).map(|_| offer.service.name.clone()))
            .collect()
    }

    pub(super) fn next_end(&self) -> Option<i64> {
        self.0.iter().filter_map(|offer| offer.drained?.0.until).min()
    }

    /// Why this service takes no work. Without a name: why those take none that the end of the host's drain waits for.
    pub(super) fn reasons(&self, name: &[u8]) -> Vec<String> {
        let is_meant = |offer: &&LocalService| {
            offer.service.name.as_bytes() == name
                || name.is_empty() && offer.is_expected && offer.drained.is_none()
        };
        let reason = |offer: &LocalService| {
            Some(format!("service {} {}", offer.service.name, offer.state().reason()?))
        };
        self.0.iter().filter(is_meant).filter_map(reason).collect()
    }
}

impl LocalService {
    fn state(&self) -> State {
        match &self.check {
            _ if self.drained.is_some() => State::Drained,
            Check { is_failing: true, .. } => State::Ill,
            Check { is_awaited: true, .. } => State::Unknown,
            _ => State::Well,
        }
    }
}

const WELL: &str = "well";
const ILL: &str = "ill";

/// A result as it is kept.
fn result(word: &str, service: &Service, boot: &str) -> String {
    format!("{word} at {} in {boot}", service.port)
}

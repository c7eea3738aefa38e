//! Applies the requests of clients to the registrations and their checks.
//!
//! Invariants: a refused request has changed nothing. The ID of a check is unique on this host.

use super::Instances;
use super::admission::place;
use super::check::{Origin, TimedCheck};
use super::registration::Registration;
use crate::config::entry::service::Source;
use crate::cx::Cx;
use crate::cx::effect::Effect;
use crate::cx::request::{CheckChange, InstanceChange, KeptChecks, RegisterError};
use crate::cx::state_file::StateFile;
use crate::limits::CHECKS_PER_INSTANCE;
use crate::model::drain::Removal;
use crate::model::service::consul_check::{ConsulCheck, Heartbeat};
use crate::model::service::endpoint::service_of;
use crate::model::service::retirement::Retirement;
use crate::model::service::{Health, ServiceName, is_name};
use villein_core::gotext::quote;
use villein_core::note::Level;
use villein_core::text::Text;
use villein_rpc::internal::Register;

type Refusal = (RegisterError, String);
type Outcome = Result<(), Refusal>;

impl Instances {
    pub(super) fn apply(&mut self, change: InstanceChange, cx: &mut Cx<'_>) -> Outcome {
        match change {
            InstanceChange::Register(request, checks, kept, sent) => {
                let mut new = self.successor(*request, checks, kept, cx).map_err(invalid)?;
                new.sent = sent.map(|sent| *sent);
                self.put(new, cx)
            }
            InstanceChange::Deregister(id) => self.deregister(&id, cx),
            InstanceChange::Dismiss(service) => self.dismiss(&service, cx),
            InstanceChange::AddCheck(Some(id), check) => {
                let mut new = self.registrations.get(&id).cloned().ok_or_else(|| {
                    let why = format!("this host has no registration with the ID '{id}': register it first. A container or a configured service has its checks in its own definition");
                    (RegisterError::Unknown, why)
                })?;
                new.add(*check, Origin::Request, cx).map_err(invalid)?;
                self.put(new, cx)
            }
            InstanceChange::AddCheck(None, check) => self.add_host_check(*check, cx),
            InstanceChange::Check { id, has_full_access: false, .. } if has(&self.host_checks, &id) => Err((
                RegisterError::Denied,
                "a check of the whole host needs rpc_auth or the Unix socket".to_owned(),
            )),
            InstanceChange::Check { id, change: CheckChange::Remove, .. } => self.remove_check(&id, cx),
            InstanceChange::Check { id, change: CheckChange::Heartbeat(heartbeat, output), .. } => {
                let check = self.checks_mut().find(|check| check.spec.id == id && check.spec.ttl().is_some());
                // Some clients look for these words, and then register again.
                let why = || {
                    format!(
                        "Unknown check ID {}: register the instance with a TTL check",
                        quote(id.as_bytes())
                    )
                };
                if check.ok_or_else(|| (RegisterError::Unknown, why()))?.on_heartbeat(
                    heartbeat,
                    output,
                    cx.uptime(),
                ) {
                    self.adopt(self.admission.next(self.candidates(cx), cx), cx);
                }
                Ok(())
            }
        }
    }

    /// The registration that a request makes, on top of any earlier one with its ID.
    fn successor(
        &self,
        request: Register,
        checks: Vec<ConsulCheck>,
        kept: KeptChecks,
        cx: &Cx<'_>,
    ) -> Result<Registration, String> {
        let mut new = Registration::parse(request, Origin::Request, cx)?;
        for old in self.registrations.get(&new.endpoint().id).into_iter().flat_map(|old| &old.checks) {
            let is_kept = kept == KeptChecks::All || kept == KeptChecks::Added && old.spec.is_added;
            if is_kept || checks.iter().any(|check| check.id == old.spec.id) {
                new.keep(old, cx)?;
            }
        }
        checks.into_iter().try_for_each(|check| new.add(check, Origin::Request, cx))?;
        Ok(new)
    }

    /// Replaces the registrations with the same ID or at the same place. An application that has crashed may pick a new ID.
    fn put(&mut self, new: Registration, cx: &mut Cx<'_>) -> Outcome {
        let (rule, id) = (new.rule(), new.endpoint().id.clone());
        if let Some(known) = self.registrations.get_mut(&id).filter(|known| known.is_like(&new))
            && self.admission.admitted.contains(&rule)
        {
            *known = new;
            return Ok(());
        }
        let own_place = Some(place(&rule.endpoint, cx)).filter(|_| rule.endpoint.service.port > 0);
        let is_replaced = |old: &Registration| {
            let old = old.endpoint();
            old.id == id
                || old.service.port == rule.endpoint.service.port && own_place == Some(place(old, cx))
        };
        within_limit(rule.checks.len())?;
        for check in &new.checks {
            if has(&self.host_checks, &check.spec.id) {
                return Err((
                    RegisterError::Conflict,
                    "a check of the host has the same ID: choose another one".to_owned(),
                ));
            }
            is_free(&check.spec.id, self.registrations.values().filter(|old| !is_replaced(old)))?;
        }
        let is_first = self.registrations.is_empty();
        let replaced = self.registrations.take_if(|_, old| is_replaced(old));
        if is_first && StateFile::Instances.path(cx.settings).is_none() {
            cx.log(
                Level::Warn,
                "agent",
                "registrations will not survive a restart: set snapshot_path or run_dir",
            );
        }
        self.registrations.insert(id.clone(), new);
        let admission = self.admission.next(self.candidates(cx), cx);
        if let Some(refusal) = admission.refusal(&rule, &self.admission) {
            self.registrations.remove(&id);
            self.registrations.extend(replaced);
            return Err(refusal);
        }
        for (old, _) in replaced.iter().filter(|(old, _)| *old != id) {
            cx.log(
                Level::Info,
                "agent",
                &format!("registration {id} replaces {old}, which had the same service, address and port"),
            );
        }
        self.dropped.retain(|label| !ServiceName(service_of(label)).is(&rule.endpoint.service.name));
        self.adopt(admission, cx);
        Ok(())
    }

    fn add_host_check(&mut self, mut spec: ConsulCheck, cx: &mut Cx<'_>) -> Outcome {
        is_free(&spec.id, self.registrations.values())?;
        within_limit(self.host_checks.len() + usize::from(!has(&self.host_checks, &spec.id)))?;
        // The snapshot keeps a host out of service across a restart only if its check has failed.
        spec.status.get_or_insert_with(|| Heartbeat::Critical("no heartbeat yet".to_owned()));
        let check = TimedCheck::new(ConsulCheck { remove_after: None, ..spec }, None, Origin::Request, cx)
            .map_err(invalid)?;
        self.dropped.retain(|label| *label != check.rule.name);
        check.put(&mut self.host_checks, cx.uptime());
        self.announce_host_checks(cx);
        Ok(())
    }

    /// As in Consul, removing what is not there succeeds.
    fn remove_check(&mut self, id: &str, cx: &mut Cx<'_>) -> Outcome {
        if let Some(mut new) = self.registrations.values().find(|one| has(&one.checks, id)).cloned() {
            new.checks.retain(|check| check.spec.id != id);
            return self.put(new, cx);
        }
        if self.host_checks.extract_if(.., |check| check.spec.id == id).count() > 0 {
            self.announce_host_checks(cx);
            return Ok(());
        }
        let mut all = cx.settings.dynamic.services.iter().chain(&self.admission.admitted);
        match all.find(|rule| {
            rule.checks.iter().any(|one| one.method.runs() && one.identity.id_for(&rule.endpoint.id) == id)
        }) {
            Some(rule) => Err((
                RegisterError::Conflict,
                format!("this check is part of the definition of '{}': change it there", rule.endpoint.id),
            )),
            None => Ok(()),
        }
    }

    fn dismiss(&mut self, service: &Text, cx: &mut Cx<'_>) -> Outcome {
        if !is_name(service) {
            return Err(invalid(format!("no service can have the name {}", quote(service))));
        }
        if let Some(one) = cx.services.named(service).next() {
            let remedy = if one.health == Health::Failed {
                "remove that host with 'villein force-leave'"
            } else {
                "remove it there"
            };
            return Err((
                RegisterError::Conflict,
                format!("{service} still has an instance on {}: {remedy} first", quote(&one.host().name)),
            ));
        }
        self.retired.add(&service.to_string(), Retirement::Dismissed, cx);
        self.is_unsaved = true;
        Ok(())
    }

    fn deregister(&mut self, id: &Text, cx: &mut Cx<'_>) -> Outcome {
        if self.registrations.remove(&id.to_string()).is_some() {
            self.adopt(self.admission.next(self.candidates(cx), cx), cx);
            cx.emit(Effect::Removed(Removal::Registration(id.to_string())));
            return Ok(());
        }
        let mut others = cx.settings.dynamic.services.iter().chain(&self.admission.admitted);
        Err(match others.find(|rule| *id == *rule.endpoint.id).map(|rule| &rule.source) {
            Some(Source::File) => (
                RegisterError::Conflict,
                format!("{} is in the configuration: remove it there, and reload", quote(id)),
            ),
            Some(_) => (RegisterError::Conflict, format!("{} is a container: stop or drain it", quote(id))),
            None => {
                (RegisterError::Unknown, format!("this host has no registration with the ID {}", quote(id)))
            }
        })
    }
}

fn invalid(why: String) -> Refusal {
    (RegisterError::Invalid, why)
}

fn has(checks: &[TimedCheck], id: &str) -> bool {
    checks.iter().any(|check| check.spec.id == id)
}

/// Consul would move the check, and so make the other instance look healthy.
fn is_free<'a>(check: &str, mut others: impl Iterator<Item = &'a Registration>) -> Outcome {
    let Some(other) = others.find(|other| has(&other.checks, check)) else { return Ok(()) };
    Err((
        RegisterError::Conflict,
        format!("the check of the instance '{}' has the same ID: choose another one", other.endpoint().id),
    ))
}

fn within_limit(checks: usize) -> Outcome {
    if checks > CHECKS_PER_INSTANCE {
        return Err((
            RegisterError::Full,
            format!("the limit is {CHECKS_PER_INSTANCE} checks: deregister one first"),
        ));
    }
    Ok(())
}

//! Applies the requests of clients to the registrations and their checks.
//!
//! Invariants: a refused request has changed nothing. The ID of a check is unique on this host.

use super::Instances;
use super::check::{Origin, TimedCheck};
use super::registration::Registration;
use crate::cx::Cx;
use crate::cx::effect::Effect;
use crate::cx::request::{CheckAccess, CheckChange, HostChecks, InstanceChange, KeptChecks, RegisterError};
use crate::cx::state_file::StateFile;
use villein_config::entry::service::Source;
use villein_core::gotext::quote;
use villein_core::note::Level;
use villein_core::text::Text;
use villein_model::drain::Removal;
use villein_model::limits::CHECKS_PER_INSTANCE;
use villein_model::service::consul_check::{ConsulCheck, Heartbeat};
use villein_model::service::endpoint::service_of;
use villein_model::service::retirement::Retirement;
use villein_model::service::{Health, ServiceName, is_name};
use villein_rpc::instances::Register;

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
            InstanceChange::DeregisterOne(id) => self.deregister_one(id, cx),
            InstanceChange::Dismiss(service) => self.dismiss(&service, cx),
            InstanceChange::AddCheck { instance: Some(id), check, access } => {
                may_change_registrations(access)?;
                let mut new = self.registrations.get(&id).cloned().ok_or_else(|| {
                    let why = format!("this host has no registration with the ID '{id}': register it first. A container or a configured service has its checks in its own definition");
                    (RegisterError::Unknown, why)
                })?;
                new.add(*check, Origin::Request, cx).map_err(invalid)?;
                self.put(new, cx)
            }
            InstanceChange::AddCheck { instance: None, check, access } => {
                self.may_change_host_check(&check.id, access)?;
                let is_by_loopback = access.of_host == HostChecks::OfLoopback;
                self.add_host_check(ConsulCheck { is_by_loopback, ..*check }, cx)
            }
            InstanceChange::Check { id, change, access } => {
                if has(&self.host_checks, &id) {
                    self.may_change_host_check(&id, access)?;
                } else if self.checks().any(|check| check.spec.id == id) {
                    may_change_registrations(access)?;
                }
                match change {
                    CheckChange::Remove => self.remove_check(&id, cx),
                    CheckChange::Heartbeat(heartbeat, output) => self.heartbeat(&id, heartbeat, output, cx),
                }
            }
        }
    }

    /// Whether a client may add the check of the host with this ID, or change the one that has it.
    fn may_change_host_check(&self, id: &str, access: CheckAccess) -> Outcome {
        let is_foreign =
            self.host_checks.iter().any(|check| check.spec.id == id && !check.spec.is_by_loopback);
        let why = match access.of_host {
            HostChecks::None => format!("a check without a ServiceID takes the whole host out of service, so it {}", HostChecks::REQUIREMENT),
            HostChecks::OfLoopback if is_foreign => {
                "a client with more rights has added this check of the host, so it needs rpc_auth or the Unix socket".to_owned()
            }
            HostChecks::OfLoopback | HostChecks::All => return Ok(()),
        };
        Err((RegisterError::Denied, why))
    }

    fn heartbeat(&mut self, id: &str, heartbeat: Heartbeat, output: String, cx: &mut Cx<'_>) -> Outcome {
        let mut owner = self.registrations.values_mut().find(|one| has(&one.checks, id));
        let checks = match &mut owner {
            Some(one) => &mut one.checks,
            None => &mut self.host_checks,
        };
        let Some(check) = checks.iter_mut().find(|check| check.spec.id == id && check.spec.ttl().is_some())
        else {
            // Some clients look for these words, and then register again.
            let why =
                format!("Unknown check ID {}: register the instance with a TTL check", quote(id.as_bytes()));
            return Err((RegisterError::Unknown, why));
        };

        if check.on_heartbeat(heartbeat, output, cx.uptime()) {
            if let Some(one) = owner {
                one.on_changed();
            }
            self.admit(cx);
        }
        Ok(())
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

    /// Replaces the registration with the same ID, and those at the same place that do not stay as its twins.
    fn put(&mut self, mut new: Registration, cx: &mut Cx<'_>) -> Outcome {
        let mut causes = self.assign_instance(&mut new, cx);
        let (rule, id) = (self.rule_of(&new, cx), new.endpoint().id.clone());
        if let Some(known) = self.registrations.get_mut(&id).filter(|known| known.is_like(&new))
            && self.admission.rules().any(|admitted| *admitted == rule)
        {
            known.renew(new);
            return Ok(());
        }

        let is_replaced =
            |old: &Registration| old.endpoint().id == id || causes.contains_key(&old.endpoint().id);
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
        let joins_twins = self.registrations.get(&id).is_none_or(|old| old.twin != new.twin);
        let mut replaced = self.registrations.extract_if(.., |_, old| is_replaced(old)).collect::<Vec<_>>();
        if is_first && StateFile::Instances.path(cx.settings).is_none() {
            cx.log(
                Level::Warn,
                "agent",
                "registrations will not survive a restart: set snapshot_path or run_dir",
            );
        }

        let heir = self.release_id(&new, cx);
        // It may be a changed copy of its predecessor.
        new.on_changed();
        self.registrations.insert(id.clone(), new);
        if joins_twins {
            for (old, cause) in self.make_room(&id, cx) {
                causes.insert(old.endpoint().id.clone(), cause);
                replaced.push((old.endpoint().id.clone(), old));
            }
        }
        let candidates = self.candidates(cx);
        let admission = self.admission.next(&candidates, cx);
        if let Some(refusal) = admission.refusal(&rule, &self.admission) {
            self.registrations.remove(&id);
            self.rename_instances(&heir.into_iter().map(|heir| (heir, id.clone())).collect());
            self.registrations.extend(replaced);
            return Err(refusal);
        }

        self.forget_replacement(&id);
        for (old_id, old) in replaced.iter().filter(|(old_id, _)| *old_id != id) {
            self.record_replacement(old, &id, causes[old_id], cx);
        }
        self.dropped.retain(|label| !ServiceName(service_of(label)).is(&rule.endpoint.service.name));
        self.adopt(admission, cx);
        self.retired.remove(&rule.endpoint.service.name, cx);
        Ok(())
    }

    fn add_host_check(&mut self, mut spec: ConsulCheck, cx: &mut Cx<'_>) -> Outcome {
        is_free(&spec.id, self.registrations.values())?;
        within_limit(self.host_checks.len() + usize::from(!has(&self.host_checks, &spec.id)))?;
        // The snapshot keeps a host out of service across a restart only if its check has failed.
        spec.status.get_or_insert_with(|| Heartbeat::Critical("no heartbeat yet".to_owned()));
        let check = TimedCheck::new(ConsulCheck { remove_after: None, ..spec }, None, Origin::Request, cx)
            .map_err(invalid)?;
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
        let mut all = cx.settings.dynamic.services.iter().chain(self.admission.rules());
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

    /// The reload that follows stores the declarations.
    pub(super) fn retire(&mut self, services: &[String], cx: &mut Cx<'_>) {
        for service in services {
            self.retired.add(service, Retirement::Stopped, cx);
        }
        self.is_unsaved = true;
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

    /// Removes the instance with this ID, or else the twin that has it.
    fn deregister(&mut self, id: &Text, cx: &mut Cx<'_>) -> Outcome {
        let name = id.to_string();
        let twins = self.registrations.iter().filter(|(_, one)| one.twin.instance == name);
        let mut ids: Vec<String> = twins.map(|(id, _)| id.clone()).collect();
        if ids.is_empty() && self.registrations.contains_key(&name) {
            ids.push(name);
        }

        if ids.is_empty() {
            return Err(self.no_registration(id, cx));
        }
        self.remove(&ids, cx);
        Ok(())
    }

    fn deregister_one(&mut self, id: String, cx: &mut Cx<'_>) -> Outcome {
        if self.registrations.contains_key(&id) {
            self.remove(&[id], cx);
            return Ok(());
        }
        match self.no_registration(&id.as_str().into(), cx) {
            // As in Consul, removing what is not there succeeds. If it was replaced, its client no longer misses it.
            (RegisterError::Unknown, _) => {
                self.forget_replacement(&id);
                Ok(())
            }
            refusal => Err(refusal),
        }
    }

    /// Removes registrations of one instance, and ends their drains.
    fn remove(&mut self, ids: &[String], cx: &mut Cx<'_>) {
        let removed = self.registrations.extract_if(.., |id, _| ids.contains(id)).collect::<Vec<_>>();
        self.admit(cx);

        for (id, _) in removed {
            cx.emit(Effect::Removed(Removal::Registration(id)));
        }
    }

    fn forget_replacement(&mut self, id: &str) {
        self.replacements.retain(|replacement| replacement.old != id);
    }

    fn no_registration(&self, id: &Text, cx: &Cx<'_>) -> Refusal {
        let mut others = cx.settings.dynamic.services.iter().chain(self.admission.rules());
        match others.find(|rule| *id == *rule.endpoint.id).map(|rule| &rule.source) {
            Some(Source::File) => (
                RegisterError::Conflict,
                format!("{} is in the configuration: remove it there, and reload", quote(id)),
            ),
            Some(_) => (RegisterError::Conflict, format!("{} is a container: stop or drain it", quote(id))),
            None => {
                (RegisterError::Unknown, format!("this host has no registration with the ID {}", quote(id)))
            }
        }
    }
}

fn invalid(why: String) -> Refusal {
    (RegisterError::Invalid, why)
}

fn may_change_registrations(access: CheckAccess) -> Outcome {
    if access.of_registrations {
        return Ok(());
    }
    let why = "the checks of a registration need http_register_token or http_register_loopback";
    Err((RegisterError::Denied, why.to_owned()))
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

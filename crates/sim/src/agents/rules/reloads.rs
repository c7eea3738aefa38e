//! The rules about `villein reload`, the frontends and the floating addresses.

use super::{Oracle, Rule, Verdict};
use crate::agents::plan::{Plan, Scope, Service, Template, name};
use crate::agents::site::editions::{Command, Ended};
use crate::agents::site::frontend::FRONTEND_FILE;
use crate::agents::site::{SiteHost, SiteWorld};
use villein_rpc::reload::ReloadReport;

impl Oracle {
    /// Judges the commands that have ended since the last call, and what is in effect.
    pub(super) fn reloads(&mut self, world: &mut SiteWorld<'_>) -> Verdict {
        for Ended { host, command, report } in world.follow_reloads() {
            let Some(report) = report else { continue };
            if !report.is_applied {
                self.require(Rule::RefusedIsUnapplied, true, String::new)?;
                continue;
            }

            self.dropped_keys(world, host, &command)?;
            // A signal applies the edition on disk once more, and so may a start.
            let Some(host) = world.running(host).filter(|_| !command.is_overtaken) else { continue };
            if !report.restored.is_empty() {
                self.rollback(host, &command, &report, world.env.plan)?;
            } else if report.failures.is_empty() && world.env.plan.has_frontend(host.id) {
                self.success(host, &command, &report)?;
            }
        }

        for host in world.hosts.iter().filter(|host| !host.editions.unapplied.is_empty()) {
            self.unapplied(host)?;
        }
        for host in &world.hosts {
            let Some(number) = host.editions.held_back else { continue };
            let [_, file, _] = host.editions_in_effect();
            self.require(Rule::RefusedIsUnapplied, file != Some(number), || {
                format!(
                    "{} has held the template of edition {number} back, but its file has it",
                    name(host.id)
                )
            })?;
        }
        Ok(())
    }

    /// An edition that shows only for a moment of its command is remembered until that has ended.
    fn unapplied(&mut self, host: &SiteHost) -> Verdict {
        self.seen_editions.extend(host.editions_in_effect().into_iter().flatten());
        let is_undecided =
            |number| host.editions.command.as_ref().is_some_and(|one| one.edition.number == number);
        let mut refused = host.editions.unapplied.iter().filter(|number| !is_undecided(**number));
        let Some(number) = refused.find(|number| self.seen_editions.contains(number)) else { return Ok(()) };
        self.require(Rule::RefusedIsUnapplied, false, || {
            format!(
                "nothing should have applied edition {number} on {}, but its tag, file and frontend have had it, and have {:?}",
                name(host.id),
                host.editions_in_effect()
            )
        })
    }

    fn rollback(
        &mut self,
        host: &SiteHost,
        command: &Command,
        report: &ReloadReport,
        plan: &Plan,
    ) -> Verdict {
        let edition = Some(command.edition.number);
        let in_effect @ [tag, file, frontend] = host.editions_in_effect();
        let is_only_changed = report.restored.iter().all(|path| host.may_change(command, path, plan));
        let is_restored = !report.has_recovered || file != edition && frontend != edition;
        self.require(Rule::RollbackIsPartial, is_only_changed && is_restored && tag == edition, || {
            format!(
                "{} has restored {:?} after edition {edition:?}, but its tag, file and frontend have {in_effect:?}",
                name(host.id),
                report.restored
            )
        })
    }

    /// The command has exited with status 0.
    fn success(&mut self, host: &SiteHost, command: &Command, report: &ReloadReport) -> Verdict {
        let edition = Some(command.edition.number);
        let in_effect @ [tag, file, frontend] = host.editions_in_effect();
        let is_waiting = report.waiting.iter().any(|text| text.to_string().contains(FRONTEND_FILE));
        let is_loaded = file == edition && (frontend == edition || frontend.is_none());
        self.require(Rule::ReloadIsTrue, tag == edition && (is_loaded || is_waiting), || {
            format!(
                "{} has applied edition {edition:?}, but its tag, file and frontend have {in_effect:?}",
                name(host.id)
            )
        })?;

        let has_broken_site = command.edition.template == Template::BreaksSite
            && frontend == edition
            && command.had_served == Some(true);
        self.require(Rule::ReloadIsTrue, command.is_forced || !has_broken_site, || {
            format!("{} reports success, although edition {edition:?} has broken its site", name(host.id))
        })
    }

    pub(super) fn site(&mut self, world: &SiteWorld<'_>) -> Verdict {
        let holders = || world.hosts.iter().filter(|host| host.work.kernel.floating(world.now) > 0);
        if holders().next().is_some() {
            self.require(Rule::NoAddressTwice, holders().count() == 1, || {
                let names: Vec<String> = holders().map(|host| name(host.id)).collect();
                format!("a floating address is on {names:?}")
            })?;
        }

        for (host, scope) in world
            .hosts
            .iter()
            .flat_map(|host| [Scope::Host, Scope::Service(Service::Web)].map(|scope| (host.id, scope)))
        {
            for id in world.env.truth.bound_balancers((host, scope), world.now) {
                let Some(running) = &world.hosts[id.index()].frontend.running else { continue };
                self.require(Rule::DrainIsLoaded, !running.servers.contains(&host), || {
                    format!(
                        "{scope:?} of {} is drained, but the frontend of {} runs {running:?}",
                        name(host),
                        name(*id)
                    )
                })?;
            }
        }
        Ok(())
    }
}

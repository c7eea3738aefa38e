//! The end of each input: ticks for the parts that need one, and the state that one feature needs from another.
//!
//! Features do not know each other, so the agent watches their reports and turns a change into an input.

use super::Agent;
use super::isolation::Isolation;
use crate::cx::part;
use crate::cx::state_file::StateFiles;
use crate::features::cluster::LifecycleState;
use crate::features::{Feature, cluster, dns, duties, files, handlers, health, jobs};
use crate::io::Outbox;
use villein_core::time::{Instant, earliest};
use villein_model::contact::{Contact, StaleReason};

/// State that crosses between features, as it was last passed on.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Shared {
    member_changes: u64,
    catalog_changes: u64,
    is_partitioned: bool,
    isolation: Isolation,
    stale_services: Option<StaleReason>,
    knows_members: bool,
    knows_instances: bool,
    is_awaited: bool,
    is_in_service: bool,
    is_serving: bool,
}

impl Agent {
    pub(super) fn parts_deadline(&self) -> Option<Instant> {
        earliest([
            self.features.next_deadline(),
            self.catalog_deadline(),
            self.last_step_deadline(),
            // The catalog also changes by effects, which follow the ticks.
            (self.shared.catalog_changes != self.catalog.lists().changes()
                || self.has_started && self.shared.knows_instances != self.knows_instances())
            .then_some(self.clock.now),
            (self.has_started && self.node.has_unmerged_events()).then_some(self.clock.now),
            self.parts.deadline(),
            self.fan_outs.deadline(),
            self.http.deadline(),
            self.consul.deadline(&self.parts.discovery),
            self.rpc.deadline(),
            self.feed.deadline(),
            self.state_files.deadline(),
        ])
    }

    /// Features get a tick when they need one, and all other parts after every input.
    pub(super) fn tick_parts(&mut self, out: &mut Outbox) {
        let now = self.clock.now;
        with_cx!(self, out, |cx| self.parts.doctor.on_tick(view!(self), cx));
        if self.features.health.report().has_clock_stepped(self.clock) {
            self.features.wake(Feature::Health);
        }
        if self.features.cluster.report().silence_limit.is_some_and(|due| due <= now) {
            self.features.wake(Feature::Cluster);
        }
        self.tick_catalog(out);
        self.propagate(out);
        self.report_services(out);
        self.settle_services(out);
        for &feature in Feature::ALL {
            if self.features.needs_tick(feature, now) {
                with_cx!(self, out, |cx| self.features.tick(feature, cx));
                // DNS only reads what the others share, and has a tick for each query.
                if !matches!(feature, Feature::Dns) {
                    self.propagate(out);
                }
            }
        }

        // Only a drain is worth a look at all connections.
        if self.parts.drain.is_active() {
            self.parts.drain.has_consumers = self.has_consumers();
        }

        with_cx!(self, out, |cx| {
            self.fan_outs.advance(cx);
            self.consul.on_tick(self.is_tick, sources!(self), cx);
            self.parts.broadcast(part::Input::Tick, &mut self.features, self.reloader.sources(), cx);
            self.http.on_tick(cx);
            self.http.continue_lists(self.is_tick, view!(self), cx);
            self.rpc.on_tick(cx);
            self.rpc.continue_lists(self.is_tick, cx);
            StateFiles::on_tick(cx);
        });
        self.follow_withdrawals(out);
        self.poll_last_step(out);
    }

    /// Passes on what has changed in [`Shared`].
    pub(super) fn propagate(&mut self, out: &mut Outbox) {
        if self.leaders.follow(self.features.duties.report().terms()) {
            self.features.wake(Feature::Files);
        }
        let cluster = self.features.cluster.report();
        let now = Shared {
            member_changes: self.node.changes(),
            catalog_changes: self.catalog.lists().changes(),
            knows_members: cluster.is_complete,
            knows_instances: self.knows_instances(),
            is_partitioned: cluster.partitioned_since.is_some(),
            isolation: self.isolation(),
            stale_services: with_cx!(self, out, |cx| cx.stale_services()),
            is_awaited: self.parts.drain.awaits_service(),
            is_in_service: self.features.health.report().is_in_service(),
            is_serving: !self.settings.dynamic.files.is_empty() && self.is_serving(),
        };
        let before = std::mem::replace(&mut self.shared, now);
        if (now.catalog_changes, now.knows_instances) != (before.catalog_changes, before.knows_instances) {
            self.features.wake(Feature::Files);
            self.features.wake(Feature::Instances);
        }
        if (now.knows_members, now.stale_services) != (before.knows_members, before.stale_services) {
            self.send(dns::Input::Knowledge { is_complete: now.knows_members }, out);
        }
        if now.member_changes != before.member_changes {
            for &feature in Feature::ALL {
                self.features.wake(feature);
            }
        }
        if now.is_partitioned != before.is_partitioned {
            let contact = if now.is_partitioned { Contact::Partitioned } else { Contact::Reconnected };
            self.send(handlers::Input::Contact(contact), out);
        }
        if now.stale_services != before.stale_services {
            self.send(files::Input::Stale(now.stale_services), out);
        }
        if now.isolation != before.isolation {
            self.propagate_isolation(now.isolation, out);
        }
        if now.stale_services.is_none() {
            self.parts.service_events.on_ready(&self.services);
        }
        if now.is_serving != before.is_serving {
            self.send(files::Input::Serving(now.is_serving), out);
        }
        if now.is_awaited != before.is_awaited {
            self.send(health::Input::Awaited(now.is_awaited), out);
        }
        if now.is_in_service != before.is_in_service {
            self.send(duties::Input::InService(now.is_in_service), out);
            self.send(jobs::Input::InService(now.is_in_service), out);
        }
        self.propagate_duties_stopped(out);
    }

    /// Whether a site check or the check of a floating address passes at this host, which shows that its load balancer runs.
    fn is_serving(&self) -> bool {
        let duties = self.features.duties.report();
        let mut checked =
            self.settings.dynamic.duties.iter().filter(|duty| !duty.group.is_empty() && duty.check.is_some());
        checked.any(|duty| duties.passes_check(&duty.name)) || self.parts.sites.answer_here()
    }

    /// Lets a shutdown continue once the duties of this host have stopped, it has handed its vote on, and it knows whether
    /// its containers go on.
    pub(super) fn propagate_duties_stopped(&mut self, out: &mut Outbox) {
        if self.features.cluster.report().state == LifecycleState::StoppingDuties
            && self.features.duties.report().is_stopped()
            && !self.features.store.report().delays_exit
            && !self.features.instances.report().docker.delays_exit()
        {
            self.send(cluster::Input::DutiesStopped, out);
        }
    }
}

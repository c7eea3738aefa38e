//! Keeps the view of services current, and gives each change of it to the parts that follow services.
//!
//! Invariant: whenever a part runs, the view matches the node and the catalog.

use super::Agent;
use crate::api::http::records;
use crate::features::{cluster, dns, duties, files, handlers, store};
use crate::io::Outbox;
use crate::records::service_events::Audience;
use std::sync::Arc;
use villein_core::member::{Member, Status};
use villein_core::text::Text;
use villein_model::service::changes::Change;
use villein_model::service::{Health, Provider};

impl Agent {
    /// Follows an input of the node.
    pub(super) fn follow_members(&mut self, out: &mut Outbox) {
        while let Some((name, before)) = self.node.take_changed_member() {
            self.follow_host(&name, before, out);
            if self.features.store.report().follows_members {
                self.send(store::Input::MemberChanged(&name), out);
            }
            self.queue_for_catalog(name);
        }
        if self.node.take_readmission() {
            self.send(cluster::Input::Readmitted, out);
            self.follow_barred(out);
        }
    }

    /// Updates the scrape targets after a host was expelled, or has come back.
    pub(super) fn follow_barred(&mut self, out: &mut Outbox) {
        self.send(files::Input::BarredChanged, out);
        self.parts.discovery.index.on_barred_changed(self.clock.unix_seconds);
    }

    /// Follows an input of the catalog.
    pub(super) fn follow_lists(&mut self, out: &mut Outbox) {
        let restamped = self.catalog.take_restamped();
        let duties = self.features.duties.report();
        if restamped.iter().any(|host| duties.is_standby_source(host)) {
            self.send(duties::Input::ListRestamped, out);
        }
        self.parts.catalog_file.on_restamped(restamped);

        for name in self.catalog.take_changed() {
            self.announced_prefixes.on_list_changed(&name, self.catalog.lists());
            if self.features.duties.report().follows_list(&name, self.catalog.lists()) {
                self.send(duties::Input::ListChanged(&name), out);
            }
            let before = self.services.provider(&name).is_none().then(|| self.node.member(&name)).flatten();
            self.follow_host(&name, before, out);
        }
    }

    /// `before` is the member as it was. The view has that only if it had instances.
    fn follow_host(&mut self, name: &Text, before: Option<Member>, out: &mut Outbox) {
        let mut member = self.node.member(name);
        // The node leaves for a restart, but the instances of its host stay in service, here as on all other hosts.
        if let Some(own) = member.as_mut().filter(|_| self.is_restarting && **name == *self.node.name()) {
            own.status = Status::Alive;
        }
        let now = member.map(|member| Arc::new(self.provider(member, before.as_ref())));
        let before = self
            .services
            .replace(name, now.as_ref())
            .or_else(|| Some(Arc::new(Provider::new(before?, None))));
        let change = Change::new(name, before.as_deref(), now.as_deref());
        self.send(
            files::Input::Host { before: before.as_deref(), now: now.as_deref(), change: &change },
            out,
        );
        if self.settings.dns_zone.is_some() {
            self.send(dns::Input::HostChanged(name), out);
        }
        if change.is_bad_news() {
            self.send(files::Input::BadNews, out);
        }
        self.parts.on_change(&change, **name == *self.node.name(), self.clock);
    }

    /// The new state of a host. One that has a list returns to service only when it has confirmed that list.
    fn provider(&mut self, member: Member, before: Option<&Member>) -> Provider {
        let health = |member: &Member| Health::of_host(member.status, &member.tags);
        let is_out = |health| matches!(health, Health::Drained | Health::Out);
        let (known, is_in_service) = (self.services.provider(&member.name), health(&member).gets_traffic());
        let returning = known.filter(|known| is_in_service && is_out(known.health) && known.list().is_some());
        let was_out = known.map(|known| &known.member).or(before).map(health).is_some_and(is_out);
        // After a start, the old list may still be on its way from the disk or from another member.
        let is_loading = self.catalog.is_syncing() || !self.parts.catalog_file.is_read();
        if is_in_service && was_out && (returning.is_some() || is_loading) {
            self.catalog.reconfirm(self.clock.now, &member.name);
        }
        let lists = self.catalog.lists();
        let (list, waiting) =
            (lists.get(&member.name), returning.filter(|_| lists.is_unconfirmed(&member.name)));
        let mut provider = Provider::new(member, list);
        provider.health = waiting.map_or(provider.health, |known| known.health);
        provider
    }

    /// Tells handlers when their events file no longer has to keep instances.
    pub(super) fn settle_services(&mut self, out: &mut Outbox) {
        if self.features.handlers.report().has_inherited_services() && self.parts.has_reported_services() {
            self.send(handlers::Input::ServicesReported, out);
        }
        if self.features.handlers.report().has_unsaved_services()
            && with_cx!(self, out, |cx| self.parts.has_saved_services(cx))
        {
            self.send(handlers::Input::ServicesSaved, out);
        }
    }

    /// Sends listeners the next `service-change` events.
    pub(super) fn report_services(&mut self, out: &mut Outbox) {
        if !self.parts.has_service_events() {
            return;
        }
        let updates = with_cx!(self, out, |cx| self.parts.service_events.take_updates(cx));
        let (mut events, mut for_handlers) = (Vec::new(), Vec::new());
        for (event, audience) in updates.iter().flat_map(|update| self.parts.service_events.report(update)) {
            if event.health == Health::Gone {
                self.parts.departures.on_gone(event.service().0, &event.host().name, self.clock.now);
            }
            events.push(event);
            // Scripts and the library expect an IP address.
            for_handlers.extend((audience == Audience::All && event.is_routable()).then_some(event));
        }
        if !for_handlers.is_empty() {
            self.send(handlers::Input::Services(&for_handlers), out);
        }
        if for_handlers.iter().any(|event| event.health == Health::Gone) {
            with_cx!(self, out, |cx| self.parts.queued_departures.on_reported(cx));
        }
        if !events.is_empty() {
            let routable: Vec<_> = events.iter().copied().filter(|event| event.is_routable()).collect();
            with_cx!(self, out, |cx| {
                if !routable.is_empty() {
                    self.rpc.watch_services(&routable, cx);
                }
                self.http.publish(|cx| Some(records::services(&events, cx.clock)), cx);
            });
        }
    }
}

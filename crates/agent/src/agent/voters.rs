//! Connects the store, which decides the voters, with the duties, which use them.

use super::Agent;
use crate::features::{duties, jobs, store};
use crate::io::Outbox;
use std::net::SocketAddr;
use villein_core::note::Level;
use villein_core::store::{Body, Envelope};
use villein_model::text::escape;
use villein_model::voters::Voters;

impl Agent {
    /// Gives the store an input, after what it must know of other features.
    pub(super) fn send_to_store(&mut self, input: store::Input<'_>, out: &mut Outbox) {
        let lease_status = self.features.duties.report().lease_status(self.clock.now);
        let health = self.features.health.report();
        let is_drained = health.drained_at().is_some() || health.is_shutting_down();
        self.send(store::Input::Local { lease_status, is_drained }, out);
        self.send(input, out);
    }

    /// Whether this host is a voter that cannot grant a lease yet.
    pub(super) fn abstains(&self) -> bool {
        let status = self.features.duties.report().lease_status(self.clock.now);
        status.votes && !status.is_ready
    }

    pub(super) fn on_voters(&mut self, voters: Voters, out: &mut Outbox) {
        if let Some(news) = voters.news(&self.voters) {
            self.log(Level::Info, "agent", &escape::line(news.as_bytes()), out);
        }
        self.voters = voters;
        self.send(duties::Input::VotersChanged, out);
        self.send(jobs::Input::VotersChanged, out);
    }

    pub(super) fn on_store_datagram(&mut self, from: SocketAddr, bytes: &[u8], out: &mut Outbox) {
        let Some(envelope) = Envelope::decode(bytes) else { return };
        if let Body::List(..) = envelope.body {
            self.send(duties::Input::Announced(&envelope.from), out);
        }
        self.send_to_store(store::Input::Message(from, envelope.into()), out);
    }

    pub(super) fn on_lease_datagram(&mut self, from: SocketAddr, bytes: &[u8], out: &mut Outbox) {
        // The list goes out before the refusal, so that the sender does not give up.
        if self.voters.managed().is_some()
            && let Some(name) = self.features.duties.report().sender_with_other_list(bytes)
        {
            self.send(store::Input::OtherList(name, from), out);
        }
        self.send(duties::Input::Datagram(from, bytes), out);
    }
}

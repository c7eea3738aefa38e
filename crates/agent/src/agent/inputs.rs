//! Gives each input of the driver to the part that it is for.

use super::Agent;
use crate::api::consul::CONSUL_CONN;
use crate::cx::Cx;
use crate::cx::faults::Fault;
use crate::cx::part;
use crate::features::{cluster, dns, duties, exec, files, handlers, health, instances, store};
use crate::io::{Input, Outbox, SyncTarget};
use crate::monitor::config::Setback;
use std::net::{IpAddr, SocketAddr};
use villein_core::io::{self as node_io, StreamEvent, StreamId};
use villein_core::mdns;
use villein_core::note::Level;
use villein_model::io::secret_files::InspectedFiles;
use villein_model::io::{Conn, ConnEvent, Printed, ProcessEnv, ResolveId, Signal, Sink, Socket};
use villein_model::text::escape;

impl Agent {
    pub(super) fn on_input(&mut self, input: Input<'_>, out: &mut Outbox) {
        match input {
            Input::Started => self.start(out),
            Input::Tick => self.drive_node(node_io::Input::Tick, out),
            Input::Datagram { socket, from, bytes } => self.on_datagram(socket, from, bytes, out),
            Input::SendFailed { socket, to, why } => self.on_send_failed(socket, to, why, out),
            Input::Conn { conn, event } => self.on_conn(conn, event, out),
            Input::Resolved { id, result } => {
                self.on_resolved(id, result.as_deref().map_err(|why| *why), out);
            }
            Input::ChildExited { id, status, output: last, output_total: total } => {
                self.on_child(id, status, &Printed { first: &[], last, total }, &Printed::default(), out);
            }
            Input::ProgramEnded { id, status, output, errors } => {
                self.on_child(id, status, &output, &errors, out);
            }
            Input::ChildOutput { id, beginning } => self.send(handlers::Input::Output(id, beginning), out),
            Input::Signal(Signal::User1) => out.print_error(self.telemetry.dump(self.clock).as_bytes()),
            Input::Signal(signal) => self.send(cluster::Input::Signal(signal), out),
            Input::Saved { id, result } => self.send(cluster::Input::Saved(id, result), out),
            Input::File { id, result } => self.on_file(id, result, out),
            Input::Rendered { id, output } => self.on_rendered(id, output, out),
            Input::ProcessEnv(environment) => self.on_process_env(environment, out),
            Input::ConfigWarnings(lines) => {
                with_cx!(self, out, |cx| self.parts.doctor.settings.take(lines, cx));
            }
            Input::Boottime { ahead } => {
                self.settings.uptime_ahead = Some(ahead);
                self.send(duties::Input::Boottime(ahead), out);
            }
            Input::EventsRead(file) => self.send(handlers::Input::EventsFile(file), out),
            Input::KeepFailed { why } => self.send(handlers::Input::EventsFileFailed(why), out),
            Input::Refused { by } => self.on_refused(by, out),
            Input::Listening { addr, is_open, line } => self.on_listening(addr, is_open, line, out),
            Input::AddressBack => self.send(cluster::Input::AddressBack, out),
            Input::AddressLost { lost, now } => self.on_address_lost(lost, now, out),
            Input::StoreFailed { why } => self.on_store_failed(why, out),
            Input::Synced(target) => self.on_synced(target, out),
            Input::ConfigRead(result) => self.on_config_read(result.as_deref().map_err(|why| *why), out),
            Input::Preflighted(result) => self.on_preflight(*result, out),
            Input::SinkFailed { sink, why } => self.on_sink_failed(sink, why, out),
            Input::Overflow { datagrams } => self.on_overflow(datagrams, out),
            Input::AcceptFailed { is_client, why } => {
                with_cx!(self, out, |cx| log_accept_failure(is_client, why, cx));
            }
            Input::RecordingEnded(why) => self.on_recording_ended(why, out),
            Input::ReloadRejected => self.on_setback(Setback::RejectedByManager),
            Input::Reviewed(review) => self.on_reviewed(&review, out),
            Input::Aliases(aliases) => self.settings.aliases = aliases,
            Input::UnixData { id, bytes } => self.send(instances::Input::DockerData(id, &bytes.0), out),
            Input::UnixEnd { id, error } => self.send(instances::Input::DockerEnd(id, error.as_deref()), out),
            Input::ReplicaData(bytes) => self.send_to_store(store::Input::ReplicaData(&bytes.0), out),
            Input::ReplicaExited(why) => self.send(store::Input::ReplicaExited(&why), out),
            Input::StoreLogFound => self.send(store::Input::LogFound, out),
            Input::DirectoryListed(names) => self.send(store::Input::Listed(&names), out),
            Input::RefusalFound(found) => self.on_refusal_found(&found, out),
            Input::Observed { id, observation } => self.send(files::Input::Observed(id, *observation), out),
            Input::Mounts(found) => self.send(files::Input::Mounts(*found), out),
            Input::Inspected(files) => self.on_inspected(*files, out),
            Input::TlsLoaded { address, outcome } => {
                with_cx!(self, out, |cx| self.parts.local.tls.on_loaded(&address, &outcome, cx));
            }
            Input::ListenerCertificate { address, dates } => self.parts.local.tls.on_dates(&address, dates),
            Input::ProbeCertificate { id, validity } => self.on_probe_certificate(id, validity, out),
            Input::Unwritable(files) => self.parts.local.on_unwritable(files, self.clock.now),
        }
    }

    fn on_inspected(&mut self, files: InspectedFiles, out: &mut Outbox) {
        if files.id == crate::monitor::secret_files::REQUEST_ID {
            self.parts.local.readable_secrets.on_inspected(files, self.clock.now);
        } else {
            with_cx!(self, out, |cx| self.parts.security.on_files(&files, cx));
        }
    }

    fn on_sink_failed(&mut self, sink: Sink, why: &str, out: &mut Outbox) {
        if let Some(text) = self.telemetry.on_failed(sink, why) {
            self.log(Level::Warn, "agent", &text, out);
        }
    }

    fn on_recording_ended(&mut self, why: &str, out: &mut Outbox) {
        self.log(Level::Warn, "agent", &format!("recording stopped: {why}"), out);
    }

    fn on_resolved(&mut self, id: ResolveId, result: Result<&[SocketAddr], &str>, out: &mut Outbox) {
        if dns::is_target_lookup(id) {
            self.send(dns::Input::Resolved(id, result.ok()), out);
        } else if files::is_address_lookup(id) {
            self.send(files::Input::Resolved(id, result), out);
        } else {
            self.send(cluster::Input::Resolved(id, result), out);
        }
    }

    fn on_store_failed(&mut self, why: &str, out: &mut Outbox) {
        self.parts.stored_changes.on_write_failed();
        self.drive_node(node_io::Input::StoreFailed { why }, out);
    }

    fn on_process_env(&mut self, environment: ProcessEnv, out: &mut Outbox) {
        self.settings.may_have_booted = !self.features.health.report().has_results_of(&environment.boot);
        self.settings.process_env = environment;
        self.send(health::Input::BootKnown, out);
    }

    fn on_synced(&mut self, target: SyncTarget, out: &mut Outbox) {
        match target {
            SyncTarget::Snapshot => with_cx!(self, out, |cx| self.parts.stored_changes.on_synced(cx)),
            SyncTarget::Events => self.parts.queued_departures.on_synced(),
        }
    }

    fn start(&mut self, out: &mut Outbox) {
        self.telemetry.begin_interval(self.clock);
        self.counters.started_at = self.clock.unix_seconds;

        self.parts.history.changes.on_started(self.node.name(), self.clock.now);
        self.node.log_values(self.telemetry.has_sinks());
        self.send(cluster::Input::ProcessStarted, out);
        self.send_to_store(store::Input::ProcessStarted, out);
        self.send(duties::Input::ProcessStarted, out);
        self.send(exec::Input::ProcessStarted, out);
        self.drive_node(node_io::Input::Tick, out);
        self.broadcast(part::Input::Restore, out);
        // Files are read in order, so the drains are known before their instances.
        self.send(health::Input::ProcessStarted, out);
        self.send(instances::Input::ProcessStarted, out);
        self.broadcast(part::Input::Start, out);
        self.send(cluster::Input::NodeStarted, out);
    }

    fn on_datagram(&mut self, socket: Socket, from: SocketAddr, bytes: &[u8], out: &mut Outbox) {
        match socket {
            Socket::Gossip => {
                self.update_admission();
                self.drive_node(node_io::Input::Datagram { from, bytes }, out);
                // Only a packet that the node has understood is a sign of life.
                if self.node.last_heard() == Some(self.clock.now) {
                    self.parts.history.journal.hear(from, self.clock.now);
                }
            }
            Socket::Mdns(via) => {
                self.send(cluster::Input::Mdns(mdns::Input::Packet { via, from, bytes }), out);
            }
            Socket::Dns => {
                let is_complete = self.features.cluster.report().is_complete;
                self.send(dns::Input::Datagram { from, bytes, is_complete }, out);
            }
        }
    }

    fn on_refused(&mut self, by: SocketAddr, out: &mut Outbox) {
        for name in self.node.embedded_at(by).map(Into::into).collect::<Vec<_>>() {
            self.send(cluster::Input::ProgramRefuses(name), out);
        }
        self.drive_node(node_io::Input::Refused { by }, out);
    }

    fn on_send_failed(&mut self, socket: Socket, to: SocketAddr, why: &str, out: &mut Outbox) {
        match socket {
            Socket::Gossip => self.send(cluster::Input::SendFailed(to, why), out),
            Socket::Mdns(via) => {
                self.send(cluster::Input::Mdns(mdns::Input::Failed { via, to, reason: why }), out);
            }
            Socket::Dns => self.send(dns::Input::SendFailed(to, why), out),
        }
    }

    fn on_conn(&mut self, conn: Conn, event: ConnEvent<'_>, out: &mut Outbox) {
        if matches!((conn, &event), (Conn::Http(_), ConnEvent::Data(_))) {
            self.http_heard_at = Some(self.clock.now);
        }
        match conn {
            Conn::Gossip(id) => self.on_gossip_stream(id, event, out),
            Conn::Rpc(conn) => with_cx!(self, out, |cx| self.rpc.on_conn(conn, event, cx)),
            Conn::Http(conn) if conn & CONSUL_CONN != 0 => {
                with_cx!(self, out, |cx| self.consul.on_conn(conn, event, sources!(self), cx));
            }
            Conn::Http(conn) => with_cx!(self, out, |cx| self.http.on_conn(conn, event, view!(self), cx)),
            Conn::Dns(conn) => {
                let is_complete = self.features.cluster.report().is_complete;
                self.send(dns::Input::Conn { conn, event, is_complete }, out);
            }
        }
    }

    fn on_gossip_stream(&mut self, id: StreamId, event: ConnEvent<'_>, out: &mut Outbox) {
        self.parts.doctor.on_dialed(id);
        let event = match event {
            ConnEvent::Accepted { from } => StreamEvent::Accepted { from },
            ConnEvent::Connected => {
                self.fan_outs.on_connected(id, self.clock.now);
                StreamEvent::Connected
            }
            ConnEvent::Data(bytes) => StreamEvent::Data(bytes),
            ConnEvent::End => StreamEvent::End,
            ConnEvent::Failed(why) => StreamEvent::Failed(why),
            ConnEvent::Drained | ConnEvent::Client { .. } | ConnEvent::Identified { .. } => return,
        };
        self.update_admission();
        self.drive_node(node_io::Input::Stream { id, event }, out);
    }

    fn update_admission(&mut self) {
        let is_closed = self.features.cluster.is_closed(&self.settings, &self.node);
        self.node.set_closed(is_closed);
    }

    fn on_listening(&mut self, addr: String, is_open: bool, line: String, out: &mut Outbox) {
        let level = if is_open { Level::Info } else { Level::Warn };
        self.log(level, "agent", &escape::line(line.as_bytes()), out);
        if is_open {
            self.parts.local.bind_errors.remove(&addr);
        } else {
            self.parts.local.bind_errors.insert(addr, line);
        }
    }

    fn on_address_lost(&mut self, lost: IpAddr, now: Option<IpAddr>, out: &mut Outbox) {
        if let Some(now) = now {
            self.settings.node.addr = self.settings.node.addr.with_ip(now);
        }
        self.send(cluster::Input::AddressLost { lost, now }, out);
    }

    fn on_overflow(&mut self, datagrams: u64, out: &mut Outbox) {
        self.counters.overflow += datagrams;
        self.faults.record(Fault::Overflow, self.clock.now);
        if let Some(total) = self.overflow.add(self.clock.now, datagrams) {
            let text = format!("cannot keep up with incoming packets: {total} dropped so far");
            self.log(Level::Warn, "memberlist", &text, out);
        }
    }
}

fn log_accept_failure(is_client: bool, why: &str, cx: &mut Cx<'_>) {
    if is_client {
        let text = format!("Failed to accept client: {why}");
        cx.log_sparingly("no client", (Level::Err, "agent.ipc"), &text);
    } else {
        let text = format!("Error accepting TCP connection: {why}");
        cx.log_sparingly("no peer", (Level::Err, "memberlist"), &text);
    }
}

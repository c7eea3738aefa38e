//! Opens all sockets of an agent that starts.

use crate::limits;
use crate::net::bind::{self, Clients, Listeners};
use crate::net::bind_plan::BindPlan;
use crate::net::fd_store::Inherited;
use crate::net::listener::{Listener, UNIX};
use crate::net::multicast;
use crate::net::sockets::{Late, Sockets};
use crate::os::machine;
use crate::preflight::plan::FAILED;
use crate::run::rebind::{Optional, Rebinder, Taken};
use std::collections::BTreeSet;
use std::io;
use villein_config::{Family, File, RPC_ADDR};
use villein_core::note::Level;
use villein_core::text::Text;

/// Every socket of the agent.
pub(super) struct Opened {
    pub(super) rpc: Clients,
    rpc_socket: Option<Listener>,
    http: Vec<Clients>,
    consul: Vec<Clients>,
    /// Sockets for resolvers, and their address as it is shown.
    dns: Vec<(Listeners, String)>,
    pub(super) gossip: Listeners,
    pub(super) multicast: multicast::Opened,
    tls: Vec<TlsSocket>,
    taken: Vec<Taken>,
}

/// A socket whose clients must use TLS.
struct TlsSocket {
    clients: Clients,
    /// Its address, as the settings name it.
    address: String,
    is_consul: bool,
}

impl TlsSocket {
    fn log_line(&self) -> String {
        let shown = &self.clients.shown;
        if self.is_consul {
            format!("Consul API listening on {shown} with TLS")
        } else {
            http_line("https", shown)
        }
    }
}

fn http_line(scheme: &str, shown: &str) -> String {
    let host = if shown.starts_with(':') { "127.0.0.1" } else { "" };
    let page = format!("HTTP API and web UI listening on {scheme}://{host}{shown}/");
    shown.strip_prefix(UNIX).map_or(page, |path| format!("HTTP API listening on the socket {path}"))
}

impl Opened {
    pub(super) fn sockets(self) -> (Sockets, Extra) {
        let mut sockets = Sockets::new(self.gossip, self.rpc.listener, self.multicast.pairs);
        if let Some(listener) = self.rpc_socket {
            sockets.answer_rpc(listener);
        }
        sockets.answer_http(self.http.into_iter().map(|clients| clients.listener).collect());
        for (listeners, _) in self.dns {
            sockets.answer_dns(listeners);
        }
        (sockets, Extra { consul: self.consul, tls: self.tls, taken: self.taken })
    }

    /// Lines for the log that say where the agent answers others than its own commands.
    pub(super) fn answers(&self, dns_domain: Option<&str>) -> Vec<(Level, String)> {
        let http = self.http.iter().map(|Clients { shown, .. }| http_line("http", shown));
        let dns = self.dns.iter().filter_map(|opened| Some((opened, dns_domain?)));
        let dns =
            dns.map(|((_, shown), domain)| format!("DNS for {domain} listening on {shown} (UDP and TCP)"));
        let consul =
            self.consul.iter().map(|Clients { shown, .. }| format!("Consul API listening on {shown}"));
        let tls = self.tls.iter().map(TlsSocket::log_line);
        http.chain(consul).chain(tls).chain(dns).map(|line| (Level::Info, line)).collect()
    }
}

/// Sockets that [`Sockets`] has no place for, and addresses that were in use or missing.
pub(super) struct Extra {
    consul: Vec<Clients>,
    tls: Vec<TlsSocket>,
    taken: Vec<Taken>,
}

impl Extra {
    pub(super) fn hand_over(self, late: &Rebinder) -> io::Result<()> {
        for clients in self.consul {
            late.add(Late::Consul(clients.listener));
        }
        for TlsSocket { clients, address, is_consul } in self.tls {
            late.add(Late::Tls { listener: clients.listener, address, is_consul });
        }
        self.taken.into_iter().try_for_each(|taken| late.clone().wait_for(taken))
    }
}

/// Opens all sockets, the RPC port first: if it is taken, the start fails before it has disturbed any cluster
/// (agent.md 20.2). A cluster is worth more than its page or its names, so their ports may come later.
pub(super) fn open(
    file: &File,
    place: &BindPlan,
    families: Option<&[Family]>,
    inherited: Inherited,
) -> Result<Opened, String> {
    let rpc = file.rpc_addr.as_ref().map_or_else(|| RPC_ADDR.to_owned(), Text::to_string);
    let rpc = bind::clients(&rpc).map_err(|why| format!("Error starting RPC listener: {why}"))?;
    let rpc_socket = file.rpc_socket.as_ref().map(|path| {
        Listener::unix(path).map_err(|why| format!("Error starting RPC listener: {why} (see rpc_socket)"))
    });
    let rpc_socket = rpc_socket.transpose()?;
    let (mut dns, mut tls, mut taken) = (Vec::new(), Vec::new(), Vec::new());
    let http = open_all(&file.http_addr, (Optional::Http, "HTTP", "http_addr"), file, &mut tls, &mut taken)?;
    let mut consul = open_all(
        &file.consul_addr,
        (Optional::Consul, "the Consul API", "consul_addr"),
        file,
        &mut tls,
        &mut taken,
    )?;
    if let Some(path) = &file.catalog_socket {
        let listener = Listener::catalog(path)
            .map_err(|why| format!("Cannot serve the catalog: {why} (see catalog_socket)"))?;
        consul.push(Clients {
            listener,
            shown: format!("{UNIX}{} (read-only)", path.display()),
            is_local: true,
        });
    }
    if !file.consul_addr.is_empty() || !consul.is_empty() {
        machine::allow_more_open_files(limits::CONSUL_CONNECTIONS);
    }
    if !file.tls.is_empty() {
        // Stalled handshakes must not take the descriptors of other clients.
        machine::allow_more_open_files(limits::CONSUL_CONNECTIONS + file.tls.len() * limits::TLS_HANDSHAKES);
    }
    for (text, inherited) in inherited.split(file.dns_addresses()) {
        match inherited.listen(&text) {
            Ok(opened) => dns.push(opened),
            Err(why) => taken.push(Taken::of(Optional::Dns, &text, why)?),
        }
    }
    let gossip = place.listen().map_err(|why| format!("{FAILED}: {why}"))?;
    let multicast = match families {
        Some(families) => multicast::open(place.discovery().as_ref(), families)?,
        None => multicast::Opened::default(),
    };
    Ok(Opened { rpc, rpc_socket, http, consul, dns, gossip, multicast, tls, taken })
}

/// Listens on the addresses of a setting, or adds them to those that are `taken`. Returns only the plain sockets.
fn open_all(
    addrs: &[Text],
    (port, name, key): (Optional, &str, &str),
    file: &File,
    tls: &mut Vec<TlsSocket>,
    taken: &mut Vec<Taken>,
) -> Result<Vec<Clients>, String> {
    let mut opened = Vec::new();
    let is_consul = matches!(port, Optional::Consul);
    // Several files may name the same address.
    for address in addrs.iter().collect::<BTreeSet<_>>() {
        let text = address.to_string();
        let has_tls = file.has_tls(address);
        let port = if has_tls { Optional::Tls { is_consul } } else { port };

        let failed = |bind::BindError { message, kind }| bind::BindError {
            message: format!("Cannot serve {name} on '{text}': {message} (see {key})"),
            kind,
        };
        match bind::try_clients(&text).map_err(failed) {
            Ok(clients) if has_tls => tls.push(TlsSocket { clients, address: text, is_consul }),
            Ok(clients) => opened.push(clients),
            Err(why) => taken.push(Taken::of(port, &text, why)?),
        }
    }
    Ok(opened)
}

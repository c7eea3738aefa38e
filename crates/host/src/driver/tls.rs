//! The TLS servers of an agent, by address. A server exists apart from its socket, which may be bound later.

use crate::inbox::Sender;
use crate::net::tls_server::TlsServer;
use std::sync::Arc;
use std::{io, thread};
use villein_agent::io::Input;
use villein_model::io::tls::{TlsFiles, TlsOutcome};
use villein_rpc::system::os_words;

#[derive(Debug)]
pub(super) struct TlsServers {
    inbox: Sender,
    servers: Vec<(String, Arc<TlsServer>)>,
}

impl TlsServers {
    pub(super) fn new(inbox: Sender) -> TlsServers {
        TlsServers { inbox, servers: Vec::new() }
    }

    pub(super) fn of(&mut self, address: &str) -> io::Result<Arc<TlsServer>> {
        if let Some((_, server)) = self.servers.iter().find(|(known, _)| known == address) {
            return Ok(server.clone());
        }
        let server = Arc::new(TlsServer::new()?);
        self.servers.push((address.to_owned(), server.clone()));
        Ok(server)
    }

    /// Reads the files on a thread of their own, so that a hung disk delays nothing else. Returns the answer if that cannot start.
    pub(super) fn load(&mut self, files: &TlsFiles) -> Option<Input<'static>> {
        let error = self.start_load(files.clone()).err()?;
        Some(Input::TlsLoaded {
            address: files.address.clone(),
            outcome: TlsOutcome::Unavailable(os_words(&error)),
        })
    }

    fn start_load(&mut self, files: TlsFiles) -> io::Result<()> {
        let (server, inbox) = (self.of(&files.address)?, self.inbox.clone());
        let load = move || {
            let outcome = server.load(&files);
            // These fail only when the agent has ended.
            if let Some(dates) = server.validity() {
                let _ = inbox
                    .queue_blocking(Input::ListenerCertificate { address: files.address.clone(), dates });
            }
            let _ = inbox.queue_blocking(Input::TlsLoaded { address: files.address, outcome });
        };
        thread::Builder::new().name("tls-files".to_owned()).spawn(load).map(drop)
    }
}

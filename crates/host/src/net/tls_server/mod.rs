//! The server side of TLS: what one listener presents to its clients, and what it demands of them.
//!
//! Invariants: the event loop neither reads a file nor makes or verifies a signature. An unusable file never admits a client
//! that the last usable one has refused.

mod handshake;
mod pem;
mod session;
#[cfg(test)]
mod tests;

pub(crate) use self::handshake::Admission;
pub(crate) use self::pem::check;
pub(crate) use self::session::Session;

use self::pem::Authorities;
use crate::limits;
use crate::net::tls::{provider, validity};
use crate::os::priority::at_original_level;
use async_channel::{Receiver, Sender};
use rustls::ServerConfig;
use rustls::server::NoServerSessionStorage;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::{io, thread};
use villein_model::io::tls::{TlsFiles, TlsOutcome, Validity};

/// TLS for one address.
#[derive(Debug)]
pub struct TlsServer {
    state: Mutex<State>,
    /// Closes when the files have been read for the first time.
    first_load: Latch,
    /// Answers the first record of each client, which costs a signature.
    hellos: CryptoThread,
    /// Does all other work, so that a handshake that has begun does not queue behind new ones again.
    others: CryptoThread,
}

#[derive(Clone, Debug)]
struct State {
    /// The last usable certificate and key.
    pair: Option<Arc<CertifiedKey>>,
    clients: Clients,
    /// Closes when `clients` has changed.
    clients_changed: Latch,
    /// `None` while the listener refuses all clients.
    config: Option<Arc<ServerConfig>>,
}

/// The clients that a listener admits.
#[derive(Clone, Debug, PartialEq)]
enum Clients {
    Nobody,
    Anybody,
    CertifiedBy(Arc<Authorities>),
}

impl TlsServer {
    pub(crate) fn new() -> io::Result<TlsServer> {
        let state =
            State { pair: None, clients: Clients::Nobody, clients_changed: Latch::new(), config: None };
        Ok(TlsServer {
            state: Mutex::new(state),
            first_load: Latch::new(),
            hellos: CryptoThread::start()?,
            others: CryptoThread::start()?,
        })
    }

    /// Reads the files, and uses them for new connections. It blocks, and must not run twice at the same time.
    pub(crate) fn load(&self, files: &TlsFiles) -> TlsOutcome {
        let old = self.state().clone();
        let mut new = old.clone();
        let mut errors = Vec::new();

        let is_old_valid =
            old.pair.as_ref().is_some_and(|pair| pem::check_dates(pair, &files.cert_file).is_none());

        // The two parts are independent, so that a bad certificate cannot keep a withdrawn authority in force.
        match pem::pair(files) {
            Ok(pair) => match pem::check_dates(&pair, &files.cert_file) {
                Some(error) if is_old_valid => errors.push(error.reason),
                _ => new.pair = Some(Arc::new(pair)),
            },
            Err(error) => errors.push(error.reason),
        }
        match files.client_ca_file.as_deref().map(pem::authorities) {
            None => new.clients = Clients::Anybody,
            Some(Ok(Some(authorities))) => new.clients = Clients::CertifiedBy(Arc::new(authorities)),
            Some(Ok(None)) => {
                errors.extend(files.client_ca_file.as_deref().map(|path| pem::no_authority(path).reason));
                new.clients = Clients::Nobody;
            }
            Some(Err(error)) => {
                errors.push(error.reason);
                if old.clients == Clients::Anybody {
                    new.clients = Clients::Nobody;
                }
            }
        }

        let has_new_clients = new.clients != old.clients;
        let has_new_pair =
            new.pair.as_ref().map(|pair| &pair.cert) != old.pair.as_ref().map(|pair| &pair.cert);
        let has_changed = has_new_clients || has_new_pair;
        if has_new_clients {
            new.clients_changed = Latch::new();
        }
        if has_changed {
            new.config = new.pair.clone().and_then(|pair| config(pair, &new.clients)).map(Arc::new);
        }
        let is_serving = new.config.is_some();

        *self.state() = new;
        self.first_load.close();
        if has_new_clients {
            old.clients_changed.close();
        }

        if !is_serving {
            TlsOutcome::Unavailable(errors.join("; "))
        } else if !errors.is_empty() {
            TlsOutcome::Outdated(errors.join("; "))
        } else if has_changed {
            TlsOutcome::Loaded
        } else {
            TlsOutcome::Unchanged
        }
    }

    /// The dates of the certificate that it presents.
    pub(crate) fn validity(&self) -> Option<Validity> {
        let pair = self.state().pair.clone()?;
        validity(pair.cert.first()?)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Each configuration has its own cache of sessions, so no session is resumed across a change.
fn config(pair: Arc<CertifiedKey>, clients: &Clients) -> Option<ServerConfig> {
    let builder = ServerConfig::builder_with_provider(provider().into())
        .with_safe_default_protocol_versions()
        .expect("ring supports the default versions");
    let builder = match clients {
        Clients::Nobody => return None,
        Clients::Anybody => builder.with_no_client_auth(),
        Clients::CertifiedBy(authorities) => builder.with_client_cert_verifier(authorities.verifier.clone()),
    };

    let mut config = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(pair)));
    config.alpn_protocols = vec![b"http/1.1".to_vec(), b"http/1.0".to_vec()];
    if *clients != Clients::Anybody {
        // A client could resume its session again and again, long after its certificate has expired.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
    }
    Some(config)
}

/// An event that happens once, and that many tasks can wait for.
#[derive(Clone, Debug)]
struct Latch {
    sender: Sender<Infallible>,
    receiver: Receiver<Infallible>,
}

impl Latch {
    fn new() -> Latch {
        let (sender, receiver) = async_channel::bounded(1);
        Latch { sender, receiver }
    }

    fn close(&self) {
        self.sender.close();
    }

    fn is_closed(&self) -> bool {
        self.sender.is_closed()
    }

    async fn closed(&self) {
        let Err(async_channel::RecvError) = self.receiver.recv().await;
    }
}

type Job = Box<dyn FnOnce() + Send>;

/// A thread for public-key operations. It ends when this value is dropped.
#[derive(Debug)]
struct CryptoThread(Sender<Job>);

impl CryptoThread {
    fn start() -> io::Result<CryptoThread> {
        let (jobs, queue) = async_channel::bounded::<Job>(limits::TLS_HANDSHAKES);
        thread::Builder::new().name("tls".to_owned()).spawn(move || {
            while let Ok(job) = queue.recv_blocking() {
                job();
            }
        })?;
        Ok(CryptoThread(jobs))
    }

    async fn run<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
        let (reply, result) = async_channel::bounded(1);
        let job = move || {
            if !reply.is_closed() {
                // Anybody can ask for this work, so it lacks the agent's raised priority. The reply has that priority,
                // because it takes locks that the event loop needs.
                let _ = reply.try_send(at_original_level(work));
            }
        };

        let ended = || io::Error::other("the thread for TLS has ended");
        self.0.send(Box::new(job)).await.map_err(|_| ended())?;
        result.recv().await.map_err(|_| ended())
    }
}

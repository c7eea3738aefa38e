//! Starting an agent inside the program.

use crate::client::Options;
use crate::cluster::Cluster;
use crate::error::Error;
use crate::link::{self, Transport};
use crate::log::Log;
use socket2::Socket;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::mpsc::{self, Receiver};
use std::time::Duration;
use std::{fmt, io, thread};
use villein_agent::internal::config::raw::RawConfig;
use villein_agent::io::Signal;
use villein_host::inbox::{Arrival, Sender};
use villein_host::internal::start::{EmbedError, embed};

/// Pause between two attempts to reach the seeds. The members of a program start in any order.
const JOIN_RETRY: Duration = Duration::from_secs(2);

/// Longest wait for the agent's thread after its connection has closed.
const EXIT_TIME: Duration = Duration::from_secs(5);

/// Starts an agent inside this program, which becomes a member of its own.
///
/// ```
/// # futures_lite::future::block_on(async {
/// let cluster = villein::Builder::new("app1").bind(([127, 0, 0, 1], 0)).tag("role", "app").start().await?;
/// assert_eq!(cluster.members().await?[0].tags["role"], "app");
/// cluster.leave().await;
/// # Ok::<(), villein::Error>(())
/// # }).unwrap();
/// ```
#[derive(Clone)]
#[must_use = "call `start`"]
pub struct Builder {
    pub(crate) name: String,
    pub(crate) settings: RawConfig,
}

impl Builder {
    /// A builder for the member with this name, which must be unique in the cluster.
    pub fn new(name: impl Into<String>) -> Builder {
        let name = name.into();
        let settings = RawConfig {
            node_name: Some(name.as_str().into()),
            log_format: Some("json".into()),
            retry_interval_ns: Some(nanos(JOIN_RETRY)),
            rejoin_after_leave: Some(true),
            ..RawConfig::default()
        };
        Builder { name, settings }
    }

    /// Gossips on this address, over UDP and TCP. The default is port 7946 of all addresses. Port 0 is any free one.
    pub fn bind(mut self, address: impl Into<SocketAddr>) -> Builder {
        self.settings.bind = Some(address.into().to_string().into());
        self
    }

    /// Tells the others to use this address, as behind NAT. The default is the bound one, or a private address of this host.
    pub fn advertise(mut self, address: impl Into<SocketAddr>) -> Builder {
        self.settings.advertise = Some(address.into().to_string().into());
        self
    }

    /// Adds members through which to join, each as `HOST` or `HOST:PORT`. They are tried in the background until one answers, and
    /// this member may be among them.
    pub fn seeds(mut self, seeds: impl IntoIterator<Item: ToString>) -> Builder {
        self.settings.retry_join.extend(seeds.into_iter().map(|seed| seed.to_string().into()));
        self
    }

    /// Encrypts and authenticates gossip with this key from `villein keygen`. Without one, anybody who reaches the port can join.
    pub fn key(mut self, base64: &str) -> Builder {
        self.settings.encrypt_key = Some(base64.into());
        self
    }

    /// Adds a tag with which this member starts.
    pub fn tag(mut self, name: &str, value: &str) -> Builder {
        self.settings.tags.extend([(name.into(), value.into())]);
        self
    }

    /// Names the 1, 3, 5 or 7 members that vote on [leases](Cluster::lease). All members need the same list.
    pub fn voters(mut self, names: impl IntoIterator<Item: ToString>) -> Builder {
        self.settings.lease_voters = names.into_iter().map(|name| name.to_string().into()).collect();
        self
    }

    /// Sets how long a lease lasts unless it is renewed. The default is 5 s. All members need the same value.
    pub fn lease_time(mut self, time: Duration) -> Builder {
        self.settings.lease_time_ns = Some(nanos(time));
        self
    }

    /// Keeps state in this directory, which is created and belongs to this member alone.
    ///
    /// The member then rejoins without its seeds, and does not receive old events again. A voter should have one: without it, fencing
    /// tokens keep rising across restarts only if the time of day does.
    pub fn state_dir(mut self, path: impl Into<PathBuf>) -> Builder {
        self.settings.snapshot_path = Some(path.into().join("snapshot"));
        self
    }

    /// Also listens for `villein members` and other RPC clients on this address. Keep it on loopback.
    pub fn rpc_address(mut self, address: impl Into<SocketAddr>) -> Builder {
        self.settings.rpc_addr = Some(address.into().to_string().into());
        self
    }

    /// Starts the agent on a thread of its own. It joins in the background, so at first it knows only itself.
    pub async fn start(self) -> Result<Cluster, Error> {
        if self.name.is_empty() {
            return Err(Error::InvalidConfig("the member's name must not be empty".to_owned()));
        }
        let agent = Embedded { builder: Some(Box::new(self)), running: None, inbox: None };
        link::start(agent, Options { is_embedded: true, ..Options::default() }).await
    }
}

impl fmt::Debug for Builder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Builder").field("name", &self.name).finish_non_exhaustive()
    }
}

fn nanos(time: Duration) -> i64 {
    i64::try_from(time.as_nanos()).unwrap_or(i64::MAX)
}

/// An agent that starts with its only connection.
struct Embedded {
    builder: Option<Box<Builder>>,
    /// Has the outcome of the start, and closes when the agent's thread ends.
    running: Option<Receiver<Result<(Socket, Sender), Error>>>,
    /// The way into the running agent.
    inbox: Option<Sender>,
}

impl Transport for Embedded {
    fn open(&mut self) -> Result<Socket, Error> {
        let Builder { name, settings } = *self.builder.take().ok_or(Error::Closed)?;
        let (sender, receiver) = mpsc::channel();
        let run = move || match embed(
            RawConfig { log_level: Some(Log::level().into()), ..settings },
            Log::new(&name),
        ) {
            Ok((boot, stream)) => {
                let _ = sender.send(Ok((stream.into(), boot.inbox.clone())));
                if let Err(error) = villein_rt_smol::run(boot) {
                    tracing::error!("the agent has failed: {error}");
                }
            }
            Err(EmbedError::Settings(why)) => drop(sender.send(Err(Error::InvalidConfig(why)))),
            Err(EmbedError::Machine(why)) => drop(sender.send(Err(Error::Start(why)))),
        };
        thread::Builder::new()
            .name("villein-agent".to_owned())
            .spawn(run)
            .map_err(|error| self.describe(error))?;
        let started = self.running.insert(receiver).recv();
        let (socket, inbox) = started.map_err(|_| Error::Start("its thread has panicked".to_owned()))??;
        self.inbox = Some(inbox);
        Ok(socket)
    }

    fn describe(&self, error: io::Error) -> Error {
        Error::Start(error.to_string())
    }

    fn finish(&mut self) {
        // If the connection has broken, the agent still runs, and nobody else could end it.
        if let Some(inbox) = self.inbox.take() {
            let _ = inbox.put_blocking(Arrival::Signal(Signal::Interrupt));
        }
        if let Some(running) = self.running.take() {
            let _ = running.recv_timeout(EXIT_TIME);
        }
    }
}

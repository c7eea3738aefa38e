//! The thread of an agent that runs inside the program. It needs Linux.

use crate::builder::Builder;
use crate::client::Options;
use crate::cluster::Cluster;
use crate::error::Error;
use crate::link::{self, Transport};
use crate::log::Log;
use crate::settings::reworded;
use socket2::Socket;
use std::sync::mpsc::{self, Receiver};
use std::time::Duration;
use std::{io, thread};
use villein_host::inbox::{Arrival, Sender};
use villein_host::run::embed::{EmbedError, embed};
use villein_model::io::Signal;

/// Longest wait for the agent's thread after its connection has closed.
const EXIT_TIME: Duration = Duration::from_secs(5);

/// Starts the agent, and waits until it has accepted the client.
pub(crate) async fn start(builder: Builder) -> Result<Cluster, Error> {
    let agent = Embedded { builder: Some(Box::new(builder)), running: None, inbox: None };
    link::start(agent, Options { is_embedded: true, ..Options::default() }).await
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
        let builder = self.builder.take().ok_or(Error::Closed)?;
        let sources = builder.sources()?;
        let (sender, receiver) = mpsc::channel();
        let run = move || match embed(sources, Log::new(&builder.name)) {
            Ok((boot, stream)) => {
                let _ = sender.send(Ok((stream.into(), boot.inbox.clone())));
                if let Err(error) = villein_rt_smol::run(boot) {
                    tracing::error!("the agent has failed: {error}");
                }
            }
            Err(EmbedError::Settings(why)) => drop(sender.send(Err(Error::InvalidConfig(reworded(&why))))),
            Err(EmbedError::Machine(why)) => drop(sender.send(Err(Error::Start(reworded(&why))))),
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

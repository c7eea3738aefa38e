//! The guard's connection to the agent. A `Link` never blocks, because a blocked guard cannot stop its command in time.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::os::fd::{AsFd, BorrowedFd};

use crate::{Conversation, GuardInput, Place};
use villein_client::{AgentAddress, connect_quietly};
use villein_rpc::Client;

use super::token_file::TokenFile;

/// A socket, and the conversation on it.
#[derive(Debug)]
pub(super) struct Link {
    socket: TcpStream,
    pub(super) conversation: Conversation,
}

impl Link {
    /// Takes over the connection of a client. `Err` is the message for the user.
    pub(super) fn new(client: Client) -> Result<Link, String> {
        let (socket, session) = client.into_session();
        // A Unix socket has no such addresses, and always leads to this host.
        if let (Ok(there), Ok(here)) = (socket.peer_addr(), socket.local_addr())
            && there.ip() != here.ip()
            && !there.ip().to_canonical().is_loopback()
        {
            return Err(format!(
                "The agent at {there} is on another host. Use the local agent: a lease is measured with this host's clock."
            ));
        }
        socket.set_nonblocking(true).map_err(|error| villein_rpc::system::os_words(&error))?;
        Ok(Link { socket, conversation: Conversation::new(session) })
    }

    /// Sends the request that this function makes.
    pub(super) fn send(&mut self, request: impl FnOnce(&mut Conversation) -> Vec<u8>) -> Result<(), String> {
        // The few requests of a guard always fit into the socket, unless the agent reads nothing.
        let bytes = request(&mut self.conversation);
        self.socket.write_all(&bytes).map_err(|error| lost(&villein_rpc::system::os_words(&error)))
    }

    /// Reads all that has arrived. `Err` is the reason for the end of the connection, and may come with last records.
    pub(super) fn hear(&mut self, place: &mut Place) -> (Vec<GuardInput>, Result<(), String>) {
        let mut chunk = [0; 16 << 10];
        let mut heard = Vec::new();
        let end = loop {
            match self.socket.read(&mut chunk) {
                Ok(0) => break Err(lost("it closed the connection")),
                Ok(length) => self.conversation.push(&chunk[..length]),
                Err(error) if error.kind() == ErrorKind::WouldBlock => break Ok(()),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => break Err(lost(&villein_rpc::system::os_words(&error))),
            }
        };
        // The guard may have stood still before it read. With an earlier time, the agent's clock would seem to be ahead.
        place.now = super::guard::now();
        let understood = self.conversation.read(place, &mut heard).map_err(lost);
        (heard, understood.and(end))
    }
}

impl AsFd for Link {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

/// Connects to the next agent, which blocks.
pub(super) fn reconnect(rpc: &AgentAddress, token: &TokenFile) -> Option<Client> {
    let current = token.read().map(|token| AgentAddress { rpc_auth: Some(token.into()), ..rpc.clone() });
    // The file is outdated if the agent could not write it.
    current.iter().chain([rpc]).find_map(connect_quietly)
}

fn lost(why: &str) -> String {
    format!("Lost the connection to the local agent: {why}.")
}

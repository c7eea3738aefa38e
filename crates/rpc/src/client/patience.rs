//! Waits beyond the reply timeout for requests whose duration grows with the cluster, a setting or a disk.
//!
//! A handshake on a second connection tells an agent that works from one that has stopped. Invariant: that connection carries
//! no token and no other request.

use super::{Client, RpcError, Wait};
use crate::dial::dial;
use crate::text::Text;
use std::time::Duration;

/// With the default timeout, five minutes in all. An agent needs less to ask 5,000 hosts of which none answers.
const EXTENSIONS: u32 = 9;

/// Time for the handshake of that second connection.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

impl Client {
    /// Has the client wait up to ten times its reply timeout, for as long as the agent serves other connections.
    #[must_use]
    pub fn patient(mut self) -> Client {
        self.extensions = EXTENSIONS;
        self
    }

    pub(super) fn await_answer_patiently(&mut self, mut wait: Wait) -> Result<Text, RpcError> {
        let step = wait.limit.unwrap_or_default();
        for _ in 0..self.extensions {
            match self.await_answer(wait) {
                Err(RpcError::TimedOut { limit, .. }) if self.is_agent_responsive() => {
                    wait.limit = Some(limit.saturating_add(step));
                }
                result => return result,
            }
        }
        self.await_answer(wait)
    }

    fn is_agent_responsive(&self) -> bool {
        dial(&self.addr)
            .is_ok_and(|socket| Client::start(socket, &self.addr, None, HANDSHAKE_TIMEOUT).is_ok())
    }
}

//! A blocking connection to the user's ssh-agent, for one key (exec.md 5).
//!
//! Invariant: a signature is returned only if it is valid for that key and the message.

use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::UnixStream;
use std::time::Duration;

use villein_model::ssh::agent::{Reply, list_request, sign_request};
use villein_model::ssh::{PublicKey, Signature};
use villein_model::text::escape;
use villein_rpc::system::os_words;

/// The lifetime of a nonce (exec.md 1). No host would accept a later signature.
pub(super) const TIMEOUT: Duration = Duration::from_secs(30);

/// Why ssh-agent cannot sign.
#[derive(Debug)]
pub(super) enum AgentError {
    NoSocket { is_sudo: bool },
    Unreachable { socket: String, cause: io::Error },
    MissingKey(PublicKey),
    Refused,
    TimedOut,
    Disconnected,
    InvalidReply,
}

impl AgentError {
    /// The cause and the remedy, for the user.
    pub(super) fn message(&self) -> String {
        match self {
            AgentError::NoSocket { is_sudo: true } => {
                "SSH_AUTH_SOCK is not set. To keep it, run 'sudo --preserve-env=SSH_AUTH_SOCK villein exec ...'.".to_owned()
            }
            AgentError::NoSocket { is_sudo: false } => {
                "SSH_AUTH_SOCK is not set. Start ssh-agent, forward yours with 'ssh -A', or name the private key.".to_owned()
            }
            AgentError::Unreachable { socket, cause } => {
                format!("Cannot connect to ssh-agent at {socket}: {}. Check SSH_AUTH_SOCK.", os_words(cause))
            }
            AgentError::MissingKey(key) => format!(
                "ssh-agent does not have the key {}, or is locked. Add the key with 'ssh-add', or unlock with 'ssh-add -X'.",
                key.fingerprint()
            ),
            AgentError::Refused => {
                "ssh-agent refused to sign. Check that 'ssh-add -l' lists the key, and confirm its use if you are asked.".to_owned()
            }
            AgentError::TimedOut => format!(
                "ssh-agent did not respond within {} s. Check whether it is waiting for your confirmation.",
                TIMEOUT.as_secs()
            ),
            AgentError::Disconnected => {
                "Lost the connection to ssh-agent. Check that 'ssh-add -l' works.".to_owned()
            }
            AgentError::InvalidReply => {
                "ssh-agent sent an invalid reply. Check that SSH_AUTH_SOCK names its socket.".to_owned()
            }
        }
    }
}

impl From<io::Error> for AgentError {
    fn from(error: io::Error) -> AgentError {
        match error.kind() {
            ErrorKind::WouldBlock | ErrorKind::TimedOut => AgentError::TimedOut,
            _ => AgentError::Disconnected,
        }
    }
}

#[derive(Debug)]
pub(super) struct SshAgent {
    socket: UnixStream,
    key: PublicKey,
}

impl SshAgent {
    /// Connects to `SSH_AUTH_SOCK`, and checks that the key is there. That needs no confirmation.
    pub(super) fn connect(key: PublicKey) -> Result<SshAgent, AgentError> {
        let Some(path) = std::env::var_os("SSH_AUTH_SOCK").filter(|path| !path.is_empty()) else {
            return Err(AgentError::NoSocket { is_sudo: std::env::var_os("SUDO_USER").is_some() });
        };
        let socket = UnixStream::connect(&path).map_err(|cause| AgentError::Unreachable {
            socket: escape::line(path.as_bytes()).into_owned(),
            cause,
        })?;
        socket.set_read_timeout(Some(TIMEOUT))?;
        socket.set_write_timeout(Some(TIMEOUT))?;

        let mut agent = SshAgent { socket, key };
        match agent.ask(&list_request())? {
            Reply::Keys(keys) if keys.contains(&key) => Ok(agent),
            // A locked agent looks like an empty one.
            Reply::Keys(_) | Reply::Failure => Err(AgentError::MissingKey(key)),
            Reply::Signature(_) => Err(AgentError::InvalidReply),
        }
    }

    /// Signs a message, which may wait for a person. Do not use the connection after an error: a late reply may follow.
    pub(super) fn sign(&mut self, message: &[u8]) -> Result<Signature, AgentError> {
        let signature = match self.ask(&sign_request(&self.key, message))? {
            Reply::Signature(bytes) => Signature { key: self.key, bytes },
            Reply::Failure => return Err(AgentError::Refused),
            Reply::Keys(_) => return Err(AgentError::InvalidReply),
        };
        if signature.verifies(message) { Ok(signature) } else { Err(AgentError::InvalidReply) }
    }

    fn ask(&mut self, request: &[u8]) -> Result<Reply, AgentError> {
        self.socket.write_all(request)?;

        let mut header = [0; 4];
        self.socket.read_exact(&mut header)?;
        let mut body = vec![0; Reply::length(header).ok_or(AgentError::InvalidReply)?];
        self.socket.read_exact(&mut body)?;
        Reply::decode(&body).ok_or(AgentError::InvalidReply)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::Shutdown;
    use villein_model::ssh::{KEY_TYPE, strings};

    #[test]
    fn bad_reply_yields_no_signature() {
        let wrong = [vec![14], strings([&strings([KEY_TYPE, &[1; 64]])[..]])].concat();
        let wrong = strings([&wrong[..]]);
        let key = PublicKey(ed25519_dalek::SigningKey::from_bytes(&[1; 32]).verifying_key().to_bytes());
        for (reply, expected) in [
            (&wrong[..], AgentError::InvalidReply),
            (&wrong[..20], AgentError::Disconnected),
            (&b"HTTP/1.1 400"[..], AgentError::InvalidReply),
            (&[0, 0, 0, 1, 5][..], AgentError::Refused),
        ] {
            let (socket, mut peer) = UnixStream::pair().unwrap();
            peer.write_all(reply).unwrap();
            peer.shutdown(Shutdown::Write).unwrap();
            let error = SshAgent { socket, key }.sign(b"hello").expect_err("the reply is bad");
            assert_eq!(error.message(), expected.message());
        }
    }
}

//! What can go wrong.

use std::sync::Arc;
use std::{error, fmt, io};
use villein_rpc::Text;
use villein_rpc::response::refusal::{self, PERMISSION_DENIED};
use villein_rpc::voters::NO_VOTERS;

/// Why an operation has failed.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Error {
    /// A setting of a builder is invalid.
    InvalidConfig(String),
    /// The embedded agent cannot start, because a port or its state directory is in use, for instance.
    Start(String),
    /// The agent of this host cannot be reached.
    Connect {
        /// The socket or the address that was tried last.
        address: String,
        /// What the operating system has said.
        source: Arc<io::Error>,
    },
    /// The agent of this host is Serf, or a release of Villein before 0.9.
    UnsupportedAgent,
    /// The token is missing or wrong, the user of this process may not do that, or the listener is [not trusted](crate::Connector).
    PermissionDenied(String),
    /// The connection to the agent is lost, and is being restored. The operation may or may not have taken effect.
    Disconnected,
    /// The program has left the cluster, or its embedded agent has exited.
    Closed,
    /// The agent cannot know the answer at the moment, for this reason. Keep what you have, and try again.
    NotReady(String),
    /// Leases need voters, and the agent has none.
    NoVoters,
    /// The agent has refused the operation, for this reason.
    Rejected(String),
    /// The embedded agent has exited, because another member has its name. That may be an older copy of this program.
    NameTaken,
    /// Keys need a cluster that has had `villein init`.
    NoStore,
    /// The voters have not confirmed a write. It may have taken effect, or may still.
    OutcomeUnknown,
}

impl Error {
    /// The error for the text in a reply of the agent.
    pub(crate) fn of_reply(text: &Text) -> Error {
        let text = text.to_string();
        match text.as_str() {
            NO_VOTERS => Error::NoVoters,
            refusal::AUTHENTICATION_REQUIRED | refusal::INVALID_TOKEN => {
                Error::PermissionDenied("the token does not match the agent's rpc_auth".to_owned())
            }
            _ => text
                .strip_prefix(PERMISSION_DENIED)
                .map_or_else(|| Error::Rejected(text.clone()), |why| Error::PermissionDenied(why.to_owned())),
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::InvalidConfig(why) => write!(f, "invalid setting: {why}"),
            Error::Start(why) => write!(f, "cannot start the agent: {why}"),
            Error::Connect { address, .. } => write!(f, "cannot connect to the agent at {address}"),
            Error::UnsupportedAgent => {
                f.write_str("the agent is too old: upgrade it to Villein 0.9 or later, and restart it")
            }
            Error::PermissionDenied(why) => write!(f, "permission denied: {why}"),
            Error::Disconnected => f.write_str("the connection to the agent is lost"),
            Error::Closed => f.write_str("this program is no longer part of the cluster"),
            Error::NoVoters => f.write_str(
                "leases need voters: run 'villein init', or give all members the same Builder::voters",
            ),
            Error::NameTaken => f.write_str(
                "another member has this name: stop that one first, or give Builder::new another name",
            ),
            Error::NoStore => {
                f.write_str("this cluster has no key/value store: run 'villein init' on one of its hosts")
            }
            Error::OutcomeUnknown => {
                f.write_str("the outcome of the write is unknown, because the voters have not confirmed it")
            }
            Error::NotReady(why) | Error::Rejected(why) => f.write_str(why),
        }
    }
}

impl error::Error for Error {
    fn source(&self) -> Option<&(dyn error::Error + 'static)> {
        if let Error::Connect { source, .. } = self { Some(&**source) } else { None }
    }
}

/// A gap in a stream of events or queries. The stream goes on after it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Missed {
    /// This many of the oldest ones were dropped, because more than 1,024 or 4 MiB were waiting.
    Lagged(u64),
    /// The connection to the agent was lost, and with it those that arrived meanwhile.
    Disconnected,
}

impl fmt::Display for Missed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Missed::Lagged(count) => write!(f, "missed {count} by reading too slowly"),
            Missed::Disconnected => f.write_str("may have missed some while the agent was unreachable"),
        }
    }
}

impl error::Error for Missed {}

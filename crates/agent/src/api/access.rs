//! Authorisation: one permission table for all clients.
//!
//! A request needs a permission ([`Need`]), and a client's identity ([`Who`]) decides which it has. RPC and HTTP each
//! identify clients in their own way (`rpc/access.rs`, `http/access.rs`). Invariant: a client that may use the keys may do
//! everything, because a cluster key is enough to run commands on other hosts.

use crate::config::Changes;
use villein_rpc::internal::AnyRequest as Request;

/// Permission that a request needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Need {
    /// None: it says nothing about the cluster.
    Nothing,
    /// To read the state of the cluster.
    Read,
    /// To change something, or to read what the journal keeps for root.
    Change,
    /// To register instances, which attract traffic.
    Register,
    /// To use the keys of the cluster, or to run commands on its hosts.
    Keys,
}

/// Name of the query that members answer by themselves.
const PING: &[u8] = b"_serf_ping";

impl Need {
    /// Permission that an RPC request needs.
    pub(crate) fn of(request: &Request) -> Need {
        match request {
            Request::Handshake(_) | Request::Auth(_) | Request::Stop(_) | Request::Unknown(_) => {
                Need::Nothing
            }
            Request::Members
            | Request::MembersFiltered(_)
            | Request::Stats
            | Request::GetCoordinate(_)
            | Request::Stream(_)
            | Request::Doctor(_)
            | Request::Duties
            | Request::Voters
            | Request::Instances(_)
            | Request::Resolve(_)
            | Request::Watch
            | Request::Status(_)
            | Request::Why(_) => Need::Read,
            // This is how `reachability` finds out whom the agent can reach. It starts no handler.
            Request::Query(query) if *query.name == *PING => Need::Read,
            Request::Event(_)
            | Request::Query(_)
            | Request::Respond(_)
            | Request::Tags(_)
            | Request::Drain(_)
            | Request::DrainService(_)
            | Request::Heed(_)
            | Request::AwaitDrain(_)
            | Request::Retire
            | Request::Join(_)
            | Request::Leave
            | Request::ForceLeave(_)
            | Request::Lock(_)
            | Request::LockState(_)
            | Request::GuardReport(_)
            | Request::Dismiss(_)
            | Request::Monitor(_) => Need::Change,
            Request::Register(_) | Request::Deregister(_) => Need::Register,
            Request::ListKeys
            | Request::InstallKey(_)
            | Request::UseKey(_)
            | Request::RemoveKey(_)
            | Request::Token
            | Request::JoinToken(_)
            | Request::Encrypt(_)
            | Request::Reset
            // Whoever says that a holder has ended has another host begin.
            | Request::Ended(_)
            | Request::MoveDuty(_)
            | Request::ChangeVoters(_)
            | Request::Exec(_) => Need::Keys,
        }
    }
}

/// Client, as far as its permissions go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Who {
    /// It has shown the token, or its user is root, that of the agent, or one of the group `villein`.
    Trusted,
    /// A program of the user who runs the commands of other hosts. A deployment takes its host out of service.
    Runner,
    /// Any other program of this host, and any other host.
    Anybody,
}

impl Who {
    /// Whether this client has the permission, where this setting says who may change something.
    pub(crate) fn may(self, need: Need, changes: Changes) -> bool {
        match need {
            Need::Nothing | Need::Read => true,
            Need::Change => changes == Changes::Anybody || self != Who::Anybody,
            Need::Register | Need::Keys => self == Who::Trusted,
        }
    }
}

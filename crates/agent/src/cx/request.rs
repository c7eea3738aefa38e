//! Requests of clients and the responses to them, independent of the protocol.
//!
//! RPC and HTTP both emit a [`Request`] for what they cannot answer themselves. Whoever serves it emits a [`Response`] for
//! its [`RequestId`], and never learns which protocol the client speaks.

use super::Cx;
use super::announced_prefixes::AnnouncedPrefixes;
use std::path::PathBuf;
use std::sync::Arc;
use villein_core::io::StreamId;
use villein_core::store::kv;
use villein_core::text::Text;
use villein_model::account::Account;
use villein_model::drain::{DrainKind, DrainReason};
use villein_model::encryption::{KeyFault, Mode};
use villein_model::io::Conn;
use villein_model::service::consul_check::{ConsulCheck, Heartbeat};
use villein_rpc::instances::Register;
use villein_rpc::response::{ExecRecord, LeaseRecord, Status};
use villein_rpc::{Reply, Request as RpcRequest};

/// Identifies a request that has not been answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RequestId {
    pub(crate) conn: Conn,
    /// Sequence number of an RPC request. An HTTP connection has one request at a time, with the number 0.
    pub(crate) seq: u64,
}

/// A request that has passed the permission check.
#[derive(Debug)]
pub(crate) struct Request {
    pub(crate) id: RequestId,
    /// Whether the client may change things, and so may also see configured commands.
    pub(crate) may_change: bool,
    pub(crate) body: RpcRequest,
}

/// Something that goes back to a client.
#[derive(Debug)]
pub(crate) enum Response {
    /// The request has succeeded without a body, or has failed for this reason.
    Done(Result<(), String>),
    /// The request has succeeded with this body.
    Body(Reply),
    /// The request goes on, and its client has asked for such news.
    Interim(Reply),
    /// The body of `status`, which all clients that ask at the same time share.
    Status(Arc<Status>),
    /// The request cannot be served at the moment.
    Unavailable(String),
    /// The number of nodes that a join has reached, or why it has failed.
    Joined(Result<usize, String>),
    /// The node's reply to the command that the request stands for.
    Node(RequestKind, villein_core::command::Reply),
    /// Output or the end of a remote command. If `more` is set, that call has further output.
    Exec { records: Vec<ExecRecord>, more: Option<StreamId> },
    /// The nonce that the target of a remote command wants signed.
    ExecNonce([u8; 32]),
    /// A change of the lease that the client holds or waits for.
    Lease(LeaseRecord),
    /// An order for the guard of a duty or a job, as JSON.
    GuardOrder(Vec<u8>),
    /// A registration or its removal has failed, for this reason.
    Unregistered(RegisterError, String),
    /// The outcome of a request for keys or sessions.
    Kv(KvAnswer),
}

/// Who makes a request for keys or sessions. Each has one at a time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum KvClient {
    Api(RequestId),
    /// The generated files that read this scope.
    Files(kv::Scope),
    /// The entry that mirrors a prefix into this directory, which asks whether keys are gone.
    Mirror(PathBuf),
    /// The preview of a generated file, which reads this scope once.
    Preview(kv::Scope),
    /// The store feature itself, which reads encrypted values again that did not verify.
    Recheck,
    Jobs(JobsClient),
}

/// Who reads or writes the records of jobs.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum JobsClient {
    /// A job of this host. No two requests have the same number.
    Key { name: String, number: u64 },
    /// The feature `jobs`, which reads all of them once.
    Scan,
    /// A client that lists them.
    List(RequestId),
    /// The round of `status` that has begun at this time of day.
    Status(i64),
}

impl KvClient {
    /// Whether this host would make the request even if it had no use for the store.
    pub(crate) fn is_survey(&self) -> bool {
        matches!(self, KvClient::Jobs(JobsClient::Scan | JobsClient::Status(_)))
    }
}

/// A request for keys or sessions that has passed the permission check.
#[derive(Debug)]
pub(crate) struct KvAsk {
    pub(crate) request: kv::Request,
    pub(crate) account: Account,
    /// Who makes a write, for the log. It is empty for other requests.
    pub(crate) author: String,
    /// Set for a read that finds nothing, because its client may not see those keys.
    pub(crate) is_hidden: bool,
    /// Whether the result keeps its values as they are stored.
    pub(crate) wants_ciphertext: bool,
}

/// Its outcome, which the client gets through [`Buffers::admit`](super::buffers::Buffers::admit).
#[derive(Debug)]
pub(crate) struct KvAnswer {
    pub(crate) account: Account,
    pub(crate) is_read: bool,
    pub(crate) outcome: kv::Outcome,
    /// The encrypted values of the result that cannot be read, and are empty there.
    pub(crate) faults: Arc<[KeyFault]>,
}

/// Why a client gets no result.
#[derive(Debug)]
pub(crate) enum KvFailure {
    Store(kv::Error),
    Unreadable { fault: KeyFault, has_written: bool },
}

impl KvAsk {
    /// The request of an API client, with its values encrypted.
    pub(crate) fn of_client(
        mut request: kv::Request,
        mode: Mode,
        account: Account,
        author: impl FnOnce(&Cx<'_>) -> String,
        cx: &mut Cx<'_>,
    ) -> Result<Box<KvAsk>, KeyFault> {
        if let kv::Request::Write(kv::Change::Transaction(ops)) = &mut request {
            encrypt(ops, mode, cx)?;
        }
        let author = if let kv::Request::Write(_) = request { author(cx) } else { String::new() };
        Ok(Box::new(KvAsk {
            request,
            account,
            author,
            is_hidden: false,
            wants_ciphertext: mode == Mode::Export,
        }))
    }

    /// A read of values as they are stored, which needs a quorum.
    pub(crate) fn of_ciphertext(scope: kv::Scope) -> Box<KvAsk> {
        let read = kv::Read { query: kv::Query::Get(scope.clone()), is_stale: false };
        Box::new(KvAsk { request: kv::Request::Read(read, None), ..*KvAsk::of_files(scope, None) })
    }

    /// A read of the keys below a prefix without their values, which needs a quorum.
    pub(crate) fn of_names(prefix: Text) -> Box<KvAsk> {
        let query = kv::Query::Names { prefix: prefix.clone(), separator: "/".into() };
        let request = kv::Request::Read(kv::Read { query, is_stale: false }, None);
        Box::new(KvAsk { request, ..*KvAsk::of_files(kv::Scope::Tree(prefix), None) })
    }

    /// A read for generated files, which verify encrypted values themselves, because they store them.
    pub(crate) fn of_files(scope: kv::Scope, block: Option<kv::Block>) -> Box<KvAsk> {
        let request = kv::Request::Read(kv::Read { query: kv::Query::Get(scope), is_stale: true }, block);
        Box::new(KvAsk {
            request,
            account: Account::Templates,
            author: String::new(),
            is_hidden: false,
            wants_ciphertext: true,
        })
    }
}

/// Gives a client's values their stored forms, unless one must not be stored. Returns the keys whose values it has encrypted.
pub(crate) fn encrypt(ops: &mut [kv::Op], mode: Mode, cx: &mut Cx<'_>) -> Result<Vec<Text>, KeyFault> {
    let encrypted = cx.settings.dynamic.encrypted_prefixes.encrypt(ops, mode)?;
    AnnouncedPrefixes::admit(ops, mode, cx)?;
    Ok(encrypted)
}

/// A change of this host's registrations.
#[derive(Debug)]
pub(crate) enum InstanceChange {
    Register(Box<Register>, Vec<ConsulCheck>, KeptChecks, Option<Box<AsSent>>),
    /// Removes an instance, with all the twins that it stands for.
    Deregister(Text),
    /// Removes only the registration with this ID. An unknown ID succeeds.
    DeregisterOne(String),
    /// Declares that this service has vanished on purpose.
    Dismiss(Text),
    /// Adds a check to the registration with this ID, or else to the host.
    AddCheck {
        instance: Option<String>,
        check: Box<ConsulCheck>,
        access: CheckAccess,
    },
    /// Changes the check with this ID.
    Check {
        id: String,
        change: CheckChange,
        access: CheckAccess,
    },
}

/// The checks that a client of the Consul API may add and change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CheckAccess {
    pub(crate) of_registrations: bool,
    pub(crate) of_host: HostChecks,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HostChecks {
    None,
    /// Those that clients on loopback have added without a token.
    OfLoopback,
    All,
}

impl HostChecks {
    /// Ends the refusal of a client that has none.
    pub(crate) const REQUIREMENT: &str =
        "needs rpc_auth or the Unix socket; or set consul_maintenance_loopback to trust all local users";
}

/// The start or the end of a drain, as the Consul API asks for it.
#[derive(Debug)]
pub(crate) struct Maintenance {
    /// The instance, as a drain names it; `None` for the host.
    pub(crate) target: Option<Text>,
    pub(crate) begins: bool,
    pub(crate) reason: DrainReason,
    pub(crate) kind: DrainKind,
}

/// The keys of a registration that the catalog normalises. Ansible and Nomad register again unless they read them back unchanged.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(crate) struct AsSent {
    pub(crate) tags: Vec<String>,
    pub(crate) address: String,
}

/// Which of its earlier checks from the Consul API an instance keeps when it is registered again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeptChecks {
    All,
    /// Those that came in requests of their own.
    Added,
    None,
}

#[derive(Debug)]
pub(crate) enum CheckChange {
    /// A result of a TTL check, with its output.
    Heartbeat(Heartbeat, String),
    Remove,
}

/// Kinds of failures of a registration, which HTTP tells apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RegisterError {
    Invalid,
    /// The client lacks the permission.
    Denied,
    /// There is no such registration.
    Unknown,
    /// Another instance has its ID or its address.
    Conflict,
    /// The host or the cluster has too many instances.
    Full,
    /// It is in force, but would not survive a restart.
    NotStored,
}

/// Kind of request that waits for the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RequestKind {
    /// `event`.
    Event,
    /// `force-leave`, `tags` and others whose response holds only an error.
    Plain,
    /// `query`.
    Query,
    /// `respond`.
    Respond,
    /// `install-key`, `use-key` or `remove-key`.
    KeyChange,
    /// `list-keys`.
    KeyList,
}

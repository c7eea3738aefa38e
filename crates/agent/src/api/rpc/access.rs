//! Permissions of RPC clients.
//!
//! If a token is configured, every TCP client must present it. Otherwise the kernel identifies the user at the other end of
//! the connection. The user and group databases may be slow, so they are consulted only if the decision depends on them. On
//! the Unix socket, the file mode controls access. [`access`](crate::api::access) has the permission table.

use super::keys;
use super::session::{Outcome, Session};
use crate::api::access::{Need, Who};
use crate::cx::Cx;
use crate::cx::request::RequestKind;
use villein_config::Settings;
use villein_core::note::Level;
use villein_core::text::Text;
use villein_model::account;
use villein_model::io::conn::is_on_socket;
use villein_model::io::{Caller, Conn, ConnOp};
use villein_rpc::request::{Lock, LockState};
use villein_rpc::response::Joined;
use villein_rpc::response::refusal::PERMISSION_DENIED;
use villein_rpc::{Reply, Request, ResponseHeader};

/// Refusal for a user of this host.
const USER: &str = "run the command with sudo, or join the group villein";

/// Refusal for a client whose user the kernel does not know.
const NOT_LOCAL_USER: &str =
    "you are not a local user of the agent's host, so its token (rpc_auth) is required";

/// Precedes either of them if the request is for the lease of a duty.
const DUTY_LEASE: &str = "this lease belongs to a duty: ";

/// What the databases of this host say about a user. The default is that of a user whom they do not know.
#[derive(Debug, Default)]
pub(super) struct Account {
    pub(super) name: Text,
    pub(super) in_group: bool,
}

/// User of a client.
#[derive(Debug)]
pub(super) struct User {
    caller: Caller,
    /// What the databases say; `None` until they have answered, or had their time.
    account: Option<Account>,
    /// Request that waits for them, with its number.
    pub(super) held: Option<Box<(u64, Request)>>,
}

impl User {
    pub(super) fn new(caller: Caller) -> User {
        User { caller, account: None, held: None }
    }
}

impl Session {
    /// Whether the client has shown the token, or needs none.
    pub(super) fn is_admitted(&self, settings: &Settings) -> bool {
        self.authenticated || settings.dynamic.rpc_auth.is_empty() || is_on_socket(self.peer)
    }

    /// Whether the client is on this host.
    pub(super) fn is_local(&self) -> bool {
        is_on_socket(self.peer)
            || self.peer.ip().to_canonical().is_loopback()
            || !matches!(self.user.caller, Caller::Unknown)
    }

    /// Whether the client can be a process that this agent has started, as far as the kernel tells.
    pub(super) fn can_be_guard(&self) -> bool {
        self.is_local() && !matches!(self.user.caller, Caller::User(_))
    }

    /// Who the client is. `Err` is the number of a user who has to be looked up first.
    pub(super) fn who(&self, settings: &Settings) -> Result<Who, u32> {
        if self.authenticated || is_on_socket(self.peer) {
            return Ok(Who::Trusted);
        }
        let account = match (self.user.caller, &self.user.account) {
            (Caller::Owner, _) => return Ok(Who::Trusted),
            (Caller::Unknown, _) => return Ok(Who::Anybody),
            (Caller::User(user), None) => return Err(user),
            (Caller::User(_), Some(account)) => account,
        };
        let is_runner =
            !account.name.is_empty() && settings.dynamic.exec.user.as_ref() == Some(&account.name);
        Ok(match () {
            () if account.in_group => Who::Trusted,
            () if is_runner => Who::Runner,
            () => Who::Anybody,
        })
    }

    /// Whether the client has this permission, as far as its user is known.
    pub(super) fn may(&self, need: Need, settings: &Settings) -> bool {
        self.who(settings).unwrap_or(Who::Anybody).may(need, settings.dynamic.rpc_changes)
    }

    /// Who is charged for the connection. Each request for keys has an account of its own.
    pub(super) fn account(&self, settings: &Settings) -> account::Account {
        if self.may(Need::Keys, settings) { account::Account::Operator } else { account::Account::Anonymous }
    }

    /// The client, for the log.
    pub(super) fn describe_client(&self) -> String {
        match self.user.caller {
            _ if is_on_socket(self.peer) => "a client on the RPC socket".to_owned(),
            Caller::Owner => "root or the agent's user".to_owned(),
            Caller::User(user) => format!("user {user}"),
            Caller::Unknown => format!("a client at {}", self.peer.ip().to_canonical()),
        }
    }

    /// Carries out a request if this client may make it.
    pub(super) fn decide(&mut self, seq: u64, request: Request, cx: &mut Cx<'_>) -> Outcome {
        let need = if acts_as_guard(&request, cx) { Need::Keys } else { Need::of(&request) };
        // Everybody gets an answer to `stats` and `doctor`, but some of it is not for everybody.
        let wanted = if matches!(request, Request::Stats | Request::Doctor(_)) { Need::Change } else { need };
        if !Who::Anybody.may(wanted, cx.settings.dynamic.rpc_changes)
            && let Err(user) = self.who(cx.settings)
        {
            self.user.held = Some(Box::new((seq, request)));
            self.wait(seq);
            cx.out.on(Conn::Rpc(self.conn), ConnOp::Identify { user });
            return Outcome::Held;
        }
        if self.may(need, cx.settings) {
            self.carry_out(seq, request, cx)
        } else {
            self.refuse_permission(seq, &request, cx)
        }
    }

    /// Takes what the databases say of the user, or that they say nothing, and goes on with the request that waited.
    pub(super) fn identify(&mut self, account: Account, cx: &mut Cx<'_>) -> Option<Outcome> {
        self.user.account = Some(account);
        let (seq, request) = *self.user.held.take()?;
        self.waiting = false;
        Some(self.decide(seq, request, cx))
    }

    fn refuse_permission(&mut self, seq: u64, request: &Request, cx: &mut Cx<'_>) -> Outcome {
        let (why, user) = match self.user.caller {
            Caller::User(user) => (USER, format!("user {user}")),
            Caller::Owner | Caller::Unknown => (NOT_LOCAL_USER, "not a local user".to_owned()),
        };
        let text = format!(
            "Denied '{}' request from {} ({user})",
            String::from_utf8_lossy(request.command()),
            self.peer
        );
        cx.log_sparingly("refused requests", (Level::Warn, "agent.ipc"), &text);
        // Clients always read a body of these.
        let body = match request {
            Request::Join(_) => Some(Reply::Joined(Joined { num: 0 })),
            Request::ListKeys => keys::body_without_answers(RequestKind::KeyList),
            Request::InstallKey(_) | Request::UseKey(_) | Request::RemoveKey(_) => {
                keys::body_without_answers(RequestKind::KeyChange)
            }
            _ => None,
        };
        let cause = if acts_as_guard(request, cx) { DUTY_LEASE } else { "" };
        self.respond(
            &ResponseHeader::error(seq, format!("{PERMISSION_DENIED}{cause}{why}")),
            body.as_ref(),
            cx,
        );
        Outcome::Answered
    }
}

/// Whether a request takes the lease of a duty, or speaks for its guard. That can stop or move the duty, as `move-duty` does.
fn acts_as_guard(request: &Request, cx: &Cx<'_>) -> bool {
    match request {
        Request::Lock(Lock { name, duty, .. }) | Request::LockState(LockState { name, duty, .. }) => {
            *duty != 0 || cx.is_duty(name)
        }
        Request::GuardReport(report) => cx.is_duty(&report.name),
        _ => false,
    }
}

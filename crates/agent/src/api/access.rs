//! Authorisation: one permission table for all clients.
//!
//! A request needs a permission ([`Need`]), and a client's identity ([`Who`]) decides which it has. RPC and HTTP each
//! identify clients in their own way (`rpc/access.rs`, `http/access.rs`). Invariant: a client that may use the keys may do
//! everything, because a cluster key is enough to run commands on other hosts.

use super::rpc::equal_in_constant_time;
use villein_config::entry::kv_token::KvToken;
use villein_config::{Changes, Settings};
use villein_core::store::kv::{self, Change, Op, Query, Scope, Verb};
use villein_core::text::Text;
use villein_model::account::Account;
use villein_model::jobs::RESERVED_PREFIX;
use villein_model::kv::{is_below, trees_overlap};
use villein_model::text::escape;
use villein_rpc::Request;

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
    /// To use the encryption keys or all values of the store, or to run commands on its hosts.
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
            // A server may ban a load balancer that connects too often without a login.
            Request::Status(body) if !body.probe.is_empty() => Need::Change,
            Request::Members
            | Request::MembersFiltered(_)
            | Request::Stats
            | Request::GetCoordinate(_)
            | Request::Stream(_)
            | Request::Doctor(_)
            | Request::Duties
            | Request::Jobs
            | Request::Voters
            | Request::Instances(_)
            | Request::Resolve(_)
            | Request::Watch
            | Request::State(_)
            | Request::Ack
            | Request::Status(_)
            | Request::Why(_) => Need::Read,
            // This is how `reachability` finds out whom the agent can reach. It starts no handler.
            Request::Query(query) if *query.name == *PING => Need::Read,
            // Its token has a `Grant` of its own.
            Request::Kv(body) if !body.token.is_empty() => Need::Nothing,
            Request::Event(_)
            | Request::Query(_)
            | Request::Respond(_)
            | Request::Tags(_)
            | Request::Drain(_)
            | Request::DrainService(_)
            | Request::DrainWithReason(_)
            | Request::Heed(_)
            | Request::AwaitDrain(_)
            | Request::Margin(_)
            | Request::DismissMoves(_)
            | Request::NotifyTest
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
            | Request::Kv(_)
            // Configured commands and URLs can contain credentials.
            | Request::Config
            | Request::Reload(_)
            | Request::Audit(_)
            | Request::Token
            | Request::JoinToken(_)
            | Request::Encrypt(_)
            | Request::Reset
            | Request::Expel(_)
            // Whoever says that a holder has ended has another host begin.
            | Request::Ended(_)
            | Request::MoveDuty(_)
            | Request::RunJob(_)
            | Request::JobReport(_)
            | Request::ChangeVoters(_)
            | Request::ExecSigned(_)
            | Request::ExecProof(_)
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

/// What the log calls the entries of `kv_tokens` with this account: their name, or else the place of the first.
pub(crate) fn token_name(account: Account, settings: &Settings) -> String {
    let all = settings.dynamic.kv_tokens.iter().enumerate();
    let own = all.filter(|(_, entry)| Account::of_token(entry.token.reveal()) == account);
    match own.min_by_key(|(_, entry)| entry.name.is_none()) {
        Some((_, KvToken { name: Some(name), .. })) => format!("token '{}'", escape::line(name)),
        Some((at, _)) => format!("kv_tokens[{at}]"),
        None => "a token".to_owned(),
    }
}

/// The prefixes of the store that a client may use.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Grant(Vec<Access>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Access {
    prefix: Text,
    writes: bool,
    /// The encrypted prefixes that a loopback entry does not name. Otherwise `"*"` would decrypt them for every local user.
    except: Vec<Text>,
    /// Whether it may write below [`RESERVED_PREFIX`]. Whoever does can start and suppress the runs of jobs.
    writes_reserved: bool,
}

impl Access {
    fn covers(&self, key: &[u8], writes: bool) -> bool {
        key.starts_with(&self.prefix)
            && (self.writes || !writes)
            && (self.writes_reserved || !writes || !key.starts_with(RESERVED_PREFIX.as_bytes()))
            && !self.except.iter().any(|prefix| is_below(key, prefix))
    }

    fn may_delete_tree(&self, tree: &[u8]) -> bool {
        let has_reserved_keys = RESERVED_PREFIX.as_bytes().starts_with(tree);
        self.gaps_in(tree).next().is_none() && (self.writes_reserved || !has_reserved_keys)
    }

    /// The exceptions that have a part in this tree.
    fn gaps_in<'a>(&'a self, tree: &'a [u8]) -> impl Iterator<Item = &'a Text> {
        self.except.iter().filter(|prefix| trees_overlap(tree, prefix))
    }
}

impl Grant {
    pub(crate) const UNCOVERED: &str =
        "this token does not allow that: see its prefix and access in kv_tokens";

    pub(crate) const WITHDRAWN: &str = "a reload has withdrawn the access to these keys: see kv_tokens";

    pub(crate) fn all() -> Grant {
        Grant(vec![Access {
            prefix: Text::default(),
            writes: true,
            except: Vec::new(),
            writes_reserved: true,
        }])
    }

    pub(crate) fn of(token: &[u8], settings: &Settings) -> Grant {
        let own = settings
            .dynamic
            .kv_tokens
            .iter()
            .filter(|entry| equal_in_constant_time(token, entry.token.reveal()));
        let access = |entry: &KvToken| {
            let encrypted = settings.dynamic.encrypted_prefixes.0.iter().map(|prefix| &prefix.name);
            let except =
                encrypted.filter(|prefix| entry.token.is_empty() && !is_below(&entry.prefix, prefix));
            Access {
                prefix: entry.prefix.clone(),
                writes: entry.writes,
                except: except.cloned().collect(),
                writes_reserved: false,
            }
        };
        Grant(own.map(access).collect())
    }

    /// What the entries without a token grant.
    pub(crate) fn of_loopback(settings: &Settings) -> Grant {
        Grant::of(b"", settings)
    }

    pub(crate) fn with(mut self, other: Grant) -> Grant {
        self.0.extend(other.0);
        self
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn writes(&self) -> bool {
        self.0.iter().any(|access| access.writes)
    }

    pub(crate) fn covers(&self, key: &[u8], writes: bool) -> bool {
        self.0.iter().any(|access| access.covers(key, writes))
    }

    /// Whether it covers some of the keys with this prefix.
    pub(crate) fn overlaps(&self, tree: &[u8]) -> bool {
        self.0.iter().any(|access| access.covers(tree, false) || access.prefix.starts_with(tree))
    }

    /// Its prefixes within a tree, in their order, without those that another one covers.
    pub(crate) fn prefixes_in(&self, tree: &[u8]) -> Vec<Text> {
        let within = self.0.iter().filter(|access| access.prefix.starts_with(tree));
        let mut prefixes: Vec<Text> = within.map(|access| access.prefix.clone()).collect();
        prefixes.sort();
        prefixes.dedup_by(|later, earlier| later.starts_with(earlier));
        prefixes
    }

    /// Whether it allows all that `other` does.
    pub(crate) fn includes(&self, other: &Grant) -> bool {
        other.0.iter().all(|used| {
            let mut covering = self.0.iter().filter(|access| access.covers(&used.prefix, used.writes));
            covering.any(|access| access.gaps_in(&used.prefix).all(|gap| used.except.contains(gap)))
        })
    }

    /// The part that a request relies on. A reload that withdraws only other parts leaves the request alone.
    pub(crate) fn used_by(&self, request: &kv::Request) -> Grant {
        let of_ops = |ops: &[Op]| ops.iter().map(|op| (op.key.clone(), op.verb.writes())).collect();
        let used: Vec<(Text, bool)> = match request {
            kv::Request::Read(read, _) => match &read.query {
                Query::Get(Scope::Key(key)) => vec![(key.clone(), false)],
                Query::Get(Scope::Tree(tree)) | Query::Names { prefix: tree, .. } => {
                    let prefixes = self.prefixes_in(tree).into_iter().chain([tree.clone()]);
                    prefixes.map(|prefix| (prefix, false)).collect()
                }
                Query::Transaction(ops) => of_ops(ops),
                Query::Get(Scope::Sessions) | Query::Session(_) => return self.clone(),
            },
            kv::Request::Write(Change::Transaction(ops)) => of_ops(ops),
            kv::Request::Write(_) | kv::Request::Renew(_) => return self.clone(),
        };
        let narrowed = |(prefix, writes): (Text, bool)| {
            let covering = self.0.iter().filter(|access| access.covers(&prefix, writes));
            let widest = covering.min_by_key(|access| access.gaps_in(&prefix).count())?;
            Some(Access { prefix, writes, ..widest.clone() })
        };
        Grant(used.into_iter().filter_map(narrowed).collect())
    }

    /// Whether it covers all of a request. The ID of a session is enough to end it, so listing them needs full access.
    pub(crate) fn allows(&self, request: &kv::Request) -> bool {
        let covers_op = |op: &Op| {
            // The result of a read is filtered, but a deletion takes the whole tree.
            let is_whole = |access: &Access| op.verb != Verb::DeleteTree || access.may_delete_tree(&op.key);
            self.0.iter().any(|access| access.covers(&op.key, op.verb.writes()) && is_whole(access))
        };
        let covers_all = |ops: &[Op]| !self.is_empty() && ops.iter().all(covers_op);
        match request {
            kv::Request::Read(read, _) => match &read.query {
                Query::Get(Scope::Key(key) | Scope::Tree(key)) | Query::Names { prefix: key, .. } => {
                    self.covers(key, false)
                }
                Query::Get(Scope::Sessions) => self.covers(b"", true),
                Query::Session(_) => !self.is_empty(),
                Query::Transaction(ops) => covers_all(ops),
            },
            kv::Request::Write(Change::Transaction(ops)) => covers_all(ops),
            kv::Request::Write(_) | kv::Request::Renew(_) => self.writes(),
        }
    }
}

//! What the other crates of this workspace use. It is outside the compatibility promise, and may change in any release.

pub mod config;
mod expel;
pub mod kv;
pub mod listener;
pub mod outline;
pub mod reload;
#[cfg(target_os = "linux")]
pub mod sockets;

pub use self::expel::{Expel, Expelled};
use crate::request::Heed;
use crate::response::{Member, Stats};
use crate::table::records;
use crate::text::Text;
use std::collections::BTreeMap;
use std::fmt;

/// Refusal of an agent that has no voters. Released clients compare the text.
pub const NO_VOTERS: &str =
    "no voters are configured: set lease_voters to the names of 1, 3, 5 or 7 hosts, on all hosts";

/// A refusal as people should read it.
pub fn reworded(refusal: &[u8]) -> &[u8] {
    if refusal == NO_VOTERS.as_bytes() {
        b"no voters are configured: run 'villein init' on one host, or set lease_voters on all"
    } else {
        refusal
    }
}

/// Refusal of an agent that has not read its voter list yet.
pub const VOTERS_UNKNOWN: &str = "the agent is starting; try again";

/// Beginning of the refusal for a client that may not make a request.
pub const PERMISSION_DENIED: &str = "permission denied: ";

/// `Event` of the record of `watch` that has all members.
pub const MEMBER_LIST: &str = "member-list";

/// `Event` of the record of `watch` whose members only have names: those of the services that have changed.
pub const SERVICE_CHANGED: &str = "service-change";

/// The values of [`AgentState`].
pub mod state {
    /// The agent does not know its cluster yet.
    pub const JOINING: &str = "joining";
    /// Its view is complete.
    pub const CONNECTED: &str = "connected";
    /// It has lost most of its cluster, or is finding it again.
    pub const PARTITIONED: &str = "partitioned";
    /// It exits, because another member has its name.
    pub const NAME_TAKEN: &str = "name-taken";
}

records! {
    derive(Eq);

    /// Body of `join-token`, and of the reply to `token`. Its `Debug` does not show the token.
    pub struct Token {
        /// The join token.
        pub token: Text = "Token",
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Token").finish_non_exhaustive()
    }
}

records! {
    derive(Debug, Eq);

    /// Body of `state`, and of its reply.
    pub struct AgentState {
        /// One of the words in [`state`].
        pub state: Text = "State",
    }

    /// Body of `exec-proof`.
    pub struct ExecProof {
        /// The `Seq` of the `exec-signed` request.
        pub exec: u64 = "Exec",
        /// The selector and the signature (exec.md 3). The agent forwards them unread.
        pub proof: Vec<u8> = "Proof",
    }

    /// Body of `instances`.
    pub struct InstancesOf {
        /// Names of the services that are wanted; empty for all.
        pub services: Vec<Text> = "Services",
    }

    /// Body of the reply to `instances`.
    pub struct Instances {
        /// All members. Their tags carry further instances.
        pub members: Vec<Member> = "Members",
        /// The instances of the catalog, sorted by member.
        pub instances: Vec<Listed> = "Instances",
        /// Live members that cannot see these: agents of Serf and of releases before 0.4.
        pub unaware: Vec<Text> = "Unaware",
        /// Empty, or why members or instances may be missing.
        pub incomplete: Text = "Incomplete",
        /// The leaders of all duties, sorted by duty and member. Release 0.4 and `resolve` name none.
        pub leaders: Vec<Leader> = "Leaders",
        /// The instances with port 0 or a name as their address, which clients of release 0.4 do not expect.
        pub unroutable: Vec<Listed> = "Unroutable",
        /// The hosts that were expelled and have not come back. Releases before 0.7 name none.
        pub expelled: Vec<Text> = "Expelled",
        /// Where agents listen with TLS. Releases before 0.7 name none.
        pub https: Vec<HttpsListener> = "HTTPS",
    }

    /// An address at which an agent listens with TLS.
    pub struct HttpsListener {
        /// Name of the member.
        pub node: Text = "Node",
        /// The member's IP address with the port, as in `10.0.0.1:7381`.
        pub address: Text = "Address",
    }

    /// A host that leads a duty.
    pub struct Leader {
        /// Name of the duty.
        pub duty: Text = "Duty",
        /// Name of the member.
        pub node: Text = "Node",
    }

    /// Body of `move-duty`.
    pub struct MoveDuty {
        /// Name of the duty.
        pub name: Text = "Name",
        /// The standby that is to lead; empty for the first one.
        pub to: Text = "To",
    }

    /// Body of the reply to `move-duty`.
    pub struct Moved {
        /// The previous leader; empty if it is unknown.
        pub from: Text = "From",
        /// The new leader.
        pub to: Text = "To",
    }

    /// Body of the reply to `voters`.
    pub struct Voters {
        /// ID of the store; empty without one.
        pub store: Text = "Store",
        /// The store's leader; empty if none answers.
        pub leader: Text = "Leader",
        /// The voters and learners.
        pub voters: Vec<VoterInfo> = "Voters",
        /// The voters that an operator has chosen; empty if the leader chooses.
        pub pinned: Vec<Text> = "Pinned",
        /// How many more voters may fail, under both lists during a change; -1 without a quorum.
        pub tolerates: i64 = "Tolerates",
        /// What a change waits for; empty if there is none.
        pub change: Text = "Change",
        /// Time left of that wait; 0 if it is unknown.
        pub seconds: u64 = "Seconds",
        /// Version of the store's log; 0 if it is unknown.
        pub log_version: u64 = "LogVersion",
        /// Whether the leader has set the following fields. One of release 0.5 does not.
        pub is_observed: bool = "Observed",
        /// Seconds since the last commit.
        pub last_commit: u64 = "LastCommit",
        /// Seconds for which an entry has been waiting, once that is too long; otherwise 0.
        pub stalled: u64 = "Stalled",
        /// Keys in the store.
        pub keys: u64 = "Keys",
        /// Bytes of their names and values.
        pub bytes: u64 = "Bytes",
        /// Sessions in the store.
        pub sessions: u64 = "Sessions",
    }

    /// One voter or learner.
    pub struct VoterInfo {
        /// Name of the member.
        pub node: Text = "Node",
        /// ID of its replica; empty in a static list.
        pub id: Text = "ID",
        /// Its gossip address.
        pub address: Text = "Address",
        /// Its tag `zone`.
        pub zone: Text = "Zone",
        /// `voter`, `joining`, `leaving` or `learner`.
        pub role: Text = "Role",
        /// Empty if it works.
        pub why: Text = "Why",
        /// Seconds for which it has lacked an entry.
        pub lag: u64 = "Lag",
        /// Seconds for which it has not answered the leader.
        pub silence: u64 = "Silence",
    }

    /// Body of `change-voters`.
    pub struct ChangeVoters {
        /// `init`, `set`, `auto`, `dismiss` or `recover`.
        pub action: Text = "Action",
        /// For `set`, the voters; for `recover`, those that are off.
        pub names: Vec<Text> = "Names",
        /// Without it, `recover` only says what it would do.
        pub is_confirmed: bool = "Confirmed",
        /// For `recover`, the host whose log the store continues from. Agents before 0.7 ignore it.
        pub source: Text = "Source" unless "",
    }

    /// Body of the reply to `change-voters`.
    pub struct VotersChanged {
        /// Whether the request is committed. If not, nothing has changed.
        pub is_done: bool = "Done",
        /// For `init`: the lone agent needs an encryption key first.
        pub needs_key: bool = "NeedsKey",
        /// For `recover`: the voters that must be off.
        pub lost: Vec<Text> = "Lost",
        /// The host whose log the store continues from; empty if none has one.
        pub source: Text = "Source",
        /// Time until leases are granted again.
        pub seconds: u64 = "Seconds",
        /// If that log has no owner, the name of the host that has written it, its age and its number of keys, as a phrase.
        pub unowned: Text = "Unowned",
        /// Whether the recovery founds a new store, because no member knows the earlier one.
        pub is_new_store: bool = "NewStore",
        /// The hosts whose logs are newer than the source's, or cannot be compared with it.
        pub passed_over: Vec<Text> = "PassedOver",
        /// The hosts that have not reported whether they have a log.
        pub unknown: Vec<Text> = "Unknown",
    }

    /// Body of `margin`.
    pub struct MarginFor {
        /// One of the words in [`intent`].
        pub intent: Text = "Intent",
        /// Whether hosts that ask later are to allow for this one. That lasts for 10 s, or until the intent `none`.
        pub reserves: bool = "Reserve",
    }

    /// Body of the reply to `margin`.
    pub struct Margin {
        /// Empty, or a sentence which says that the quorum needs this host.
        pub warning: Text = "Warning",
        /// The hosts that have reserved earlier. Their drains may not be visible yet.
        pub earlier: Vec<Text> = "Earlier",
        /// The duties in this host's configuration.
        pub duties: Vec<Text> = "Duties",
        /// Whether this host may have a copy of the store, and no other host has reported one that is as new.
        pub has_last_copy: bool = "LastCopy",
    }

    /// An instance in the catalog.
    pub struct Listed {
        /// Name of its member.
        pub node: Text = "Node",
        /// Unique on that member.
        pub id: Text = "ID",
        /// Name of its service.
        pub service: Text = "Service",
        /// Its own address; empty for that of the member.
        pub address: Text = "Address",
        /// Its port.
        pub port: u16 = "Port",
        /// Its own tags.
        pub tags: BTreeMap<Text, Text> = "Tags",
        /// `healthy`, `unhealthy`, `drained` or `starting`, whatever the state of its host is. In the reply to `resolve`, it is
        /// the state that the HTTP API shows, and the address and the tags include the host's.
        pub state: Text = "State",
    }

    /// Body of `register`. Empty texts and zeros mean the default.
    pub struct Register {
        /// Name of the service.
        pub name: Text = "Name",
        /// Unique on this host; the default is the name.
        pub id: Text = "ID",
        /// Port of the instance.
        pub port: u64 = "Port",
        /// Its IP address, or the name of an external host; the default is the address of this host.
        pub address: Text = "Address",
        /// Its tags.
        pub tags: BTreeMap<Text, Text> = "Tags",
        /// An HTTP path, a URL on the instance or this host, `tcp` or `none`.
        pub check: Text = "Check",
        /// Interval of the check, such as `5s`.
        pub every: Text = "Every",
        /// Time limit of the check.
        pub timeout: Text = "Timeout",
        /// Failures in a row that make it unhealthy.
        pub failures: u64 = "Failures",
        /// Successes in a row that make it healthy.
        pub successes: u64 = "Successes",
        /// Headers of an HTTP check.
        pub headers: BTreeMap<Text, Text> = "Headers",
        /// Statuses that an HTTP check accepts, such as `200-399`.
        pub statuses: Text = "Statuses",
        /// Time after which it is removed unless it is registered again.
        pub ttl: Text = "TTL",
        /// Whether an HTTPS check accepts any certificate. Release 0.4 ignores this field and the following ones.
        pub tls_skip_verify: bool = "TLSSkipVerify",
        /// Whether the instance has no port.
        pub portless: bool = "Portless",
        /// Further checks. The fields above are their defaults.
        pub checks: Vec<RegisterCheck> = "Checks",
    }

    /// One of several checks of an instance. Its values have the same forms as in [`Register`].
    pub struct RegisterCheck {
        /// Names it in messages.
        pub name: Text = "Name",
        /// Its method.
        pub check: Text = "Check",
        /// Its interval.
        pub every: Text = "Every",
        /// Its time limit.
        pub timeout: Text = "Timeout",
        /// Failures in a row that make it fail.
        pub failures: u64 = "Failures",
        /// Successes in a row that make it pass.
        pub successes: u64 = "Successes",
        /// Its headers.
        pub headers: BTreeMap<Text, Text> = "Headers",
        /// The statuses that it accepts.
        pub statuses: Text = "Statuses",
        /// Whether it accepts any certificate.
        pub tls_skip_verify: bool = "TLSSkipVerify",
    }

    /// Body of `guard-status`.
    pub struct GuardReport {
        /// Name of the duty.
        pub name: Text = "Name",
        /// The status, as JSON.
        pub status: Text = "Status",
    }

    /// Body of `drain-with-reason`.
    pub struct DrainWithReason {
        /// Name of the service, or `@ID` for an instance; empty for the host.
        pub name: Text = "Name",
        /// Time after which the drain ends automatically; 0 for never.
        pub seconds: u64 = "Seconds",
        /// What `status` shows beside the drain.
        pub reason: Text = "Reason",
    }

    /// Body of `dismiss`.
    pub struct Dismiss {
        /// Name of the service.
        pub service: Text = "Service",
    }

    /// Body of `dismiss-moves`.
    pub struct DismissMoves {
        /// Name of the duty.
        pub name: Text = "Name",
    }

    /// Body of `deregister`.
    pub struct Deregister {
        /// ID of a registered instance.
        pub id: Text = "ID",
    }

    /// Body of `await-drain`.
    pub struct AwaitDrain {
        /// Name of the service; empty for the host.
        pub service: Text = "Service",
        /// True to wait until the host is in service, false to wait until it is drained.
        pub work: bool = "Work",
        /// Whether to wait for the end of its duties as well.
        pub duties: bool = "Duties",
        /// Timeout in nanoseconds.
        pub timeout: u64 = "Timeout",
        /// Whether the reply is to name the members that were not asked. Release 0.4 ignores it.
        pub unasked: bool = "Unasked",
        /// Whether to wait until the quorum holds without this host. Release 0.5 ignores it.
        pub quorum: bool = "Quorum",
    }
}

/// The values of [`MarginFor`].
pub mod intent {
    /// The host is about to be drained.
    pub const DRAIN: &str = "drain";
    /// Some of its services or instances are.
    pub const DRAIN_SERVICES: &str = "drain-services";
    /// It is about to leave.
    pub const LEAVE: &str = "leave";
    /// Its reservation ends.
    pub const NONE: &str = "none";
}

/// `Weight` of the entry in the reply to `await-drain` which says that the quorum needs this host. It is no blocker.
pub const NEEDS_VOTE: &str = "quorum";

/// The entries of the reply to `await-drain` that name a member which was not asked.
pub mod unasked {
    /// Their `Weight`.
    pub const WEIGHT: &str = "unasked";
    /// `What` of a failed member.
    pub const FAILED: &str = "failed";
    /// `What` of a member that has left or is leaving.
    pub const LEFT: &str = "left";
    /// `What` of a live member whose agent cannot confirm a drain.
    pub const UNSUPPORTED: &str = "unsupported";
}

impl From<Heed> for AwaitDrain {
    fn from(Heed { service, work, duties, timeout }: Heed) -> AwaitDrain {
        AwaitDrain { service, work, duties, timeout, unasked: true, quorum: duties }
    }
}

/// Whether the agent with these statistics knows the requests that were added in release 0.4. An older one, or one of Serf,
/// closes the connection at any of them.
pub fn has_extensions(stats: &Stats) -> bool {
    is_at_least(stats, [0, 4])
}

/// Whether the agent with these statistics is of this release of Villein, or a later one.
pub fn is_at_least(stats: &Stats, release: [u32; 2]) -> bool {
    let version =
        stats.get(&b"runtime"[..]).and_then(|runtime| runtime.get(&b"version"[..])).map(Text::to_string);
    let numbers = version
        .iter()
        .filter_map(|version| version.strip_prefix("villein "))
        .flat_map(|rest| rest.split('.'));
    numbers.map_while(|number| number.parse::<u32>().ok()).ge(release)
}

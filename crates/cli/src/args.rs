//! Defines every command and every flag, each in one place: its name, kind, default and help.
//!
//! These types hold only what was typed. Defaults that depend on the environment or on files are applied where they are
//! used. Flag names are given to clap only here; `goflags` and `help` read them from the definition. A flag whose value
//! must follow `=` is a boolean. The arguments of a command are a single list: commands count them.

mod compose;
mod config;
mod duties;
mod expel;
mod hosts;
mod instances;
mod jobs;
mod join;
mod kinds;
mod kv;
mod lock;
mod reload;
mod render;
mod voters;

pub(crate) use self::compose::ComposeArgs;
pub(crate) use self::config::ConfigArgs;
pub use self::duties::DutiesArgs;
pub(crate) use self::expel::ExpelArgs;
pub use self::hosts::{DrainArgs, ExecArgs};
pub use self::instances::ServicesArgs;
pub(crate) use self::instances::{DeregisterArgs, FromConsulArgs, RegisterArgs};
pub(crate) use self::jobs::JobsArgs;
pub use self::join::JoinArgs;
pub(crate) use self::join::TokenArgs;
use self::kinds::Kinds;
pub(crate) use self::kv::KvArgs;
pub use self::lock::LockArgs;
pub(crate) use self::reload::ReloadArgs;
pub use self::render::RenderArgs;
pub(crate) use self::voters::{InitArgs, VotersArgs};

use clap::builder::{OsStringValueParser, TypedValueParser};
use clap::{ArgMatches, Args, Command, FromArgMatches};
use std::path::PathBuf;
use villein_client::AgentAddress;
use villein_config::lint::command::quoted;
use villein_core::character::{plain, remedy};
use villein_core::text::{Secret, Text};

use crate::flags::AgentArgs;
use crate::govalue::text;
use crate::help;
use crate::mistyped::is_key;

/// Name of the binary. Help texts use the name that it was invoked as.
pub const PROGRAM: &str = "villein";

/// Defines [`Invocation`]: each command with a help text, its flags, and a name.
macro_rules! commands {
    ($(#[doc = $about:literal] $variant:ident $(($args:ty))? = $name:literal,)+) => {
        /// Command with its flags and arguments.
        #[derive(Debug)]
        pub(crate) enum Invocation {
            $(#[doc = $about] $variant $(($args))?,)+
        }

        impl Invocation {
            /// Reads the flags that clap found for this command.
            pub(crate) fn read(name: &str, matches: &ArgMatches) -> Result<Invocation, clap::Error> {
                match name {
                    $($name => Ok(Invocation::$variant $((<$args>::from_arg_matches(matches)?))?),)+
                    _ => unreachable!("no command is called {name}"),
                }
            }
        }

        /// Names of all commands, sorted.
        pub(crate) const NAMES: &[&str] = &[$($name),+];

        /// Definition of one command; `None` if there is none with this name. Only this definition is made, which saves
        /// the time and memory for those of the other commands.
        pub(crate) fn command(name: &str) -> Option<Command> {
            let (command, about) = match name {
                $($name => {
                    let command = Command::new($name);
                    $(let command = <$args>::augment_args(command);)?
                    (command, $about)
                })+
                _ => return None,
            };
            Some(command.about(about.trim_start()).disable_help_flag(true).args_override_self(true))
        }
    };
}

commands! {
    /// Run an agent
    Agent(Box<AgentArgs>) = "agent",
    /// Publish or roll out a Docker Compose project
    Compose(ComposeArgs) = "compose",
    /// Show the settings in effect, and where each comes from
    Config(ConfigArgs) = "config",
    /// Remove a registered service instance
    Deregister(DeregisterArgs) = "deregister",
    /// Diagnose cluster problems and suggest fixes
    Doctor(DoctorArgs) = "doctor",
    /// Take this host out of service for maintenance
    Drain(DrainArgs) = "drain",
    /// List duties and locks: leaders, standbys and voters
    Duties(DutiesArgs) = "duties",
    /// Send a custom event to the cluster
    Event(EventArgs) = "event",
    /// Run a command on other hosts
    Exec(ExecArgs) = "exec",
    /// Replace a compromised key, and lock a stolen host out
    Expel(ExpelArgs) = "expel",
    /// Force a failed member into the "left" state
    ForceLeave(ForceLeaveArgs) = "force-leave",
    /// Translate Consul's service files
    FromConsul(FromConsulArgs) = "from-consul",
    /// Show agent statistics
    Info(InfoArgs) = "info",
    /// Set up the voters of a cluster, and print a join token
    Init(InitArgs) = "init",
    /// List scheduled jobs and their runs, or start one
    Jobs(JobsArgs) = "jobs",
    /// Join the agent to a cluster
    Join(JoinArgs) = "join",
    /// Generate a new encryption key
    Keygen = "keygen",
    /// List, change or rotate the cluster's encryption keys
    Keys(KeysArgs) = "keys",
    /// Read and write the key/value store
    Kv(KvArgs) = "kv",
    /// Leave the cluster gracefully and stop the agent
    Leave(LeaveArgs) = "leave",
    /// Run a command under a cluster-wide lock
    Lock(LockArgs) = "lock",
    /// List the members of the cluster
    Members(MembersArgs) = "members",
    /// Stream the agent's log and events
    Monitor(MonitorArgs) = "monitor",
    /// Send a test message through the handlers of problems
    NotifyTest(NotifyTestArgs) = "notify-test",
    /// Send a query to the cluster and print the responses
    Query(QueryArgs) = "query",
    /// Test whether every live member is reachable
    Reachability(ReachabilityArgs) = "reachability",
    /// Register a service instance on this host
    Register(Box<RegisterArgs>) = "register",
    /// Show what a configuration change does, and apply it
    Reload(ReloadArgs) = "reload",
    /// Generate a file from a template or a built-in format
    Render(RenderArgs) = "render",
    /// Replay an agent's recording and show its log
    Replay(ReplayArgs) = "replay",
    /// Estimate the round-trip time between two members
    Rtt(RttArgs) = "rtt",
    /// List services and the health of their instances
    Services(ServicesArgs) = "services",
    /// Show cluster health
    Status(AskArgs) = "status",
    /// Change the tags of a running agent
    Tags(TagsArgs) = "tags",
    /// Print a join token for new hosts
    Token(TokenArgs) = "token",
    /// Check configuration files without starting an agent
    Validate(ValidateArgs) = "validate",
    /// Print the version
    Version = "version",
    /// List, choose or recover the voters
    Voters(VotersArgs) = "voters",
    /// Wait until enough members match a filter
    Wait(WaitArgs) = "wait",
    /// Explain why a member or a service failed, or a duty moved
    Why(AskArgs) = "why",
}

/// The agent's address and RPC token.
#[derive(Args, Clone, Debug)]
pub struct RpcArgs {
    /// Address of the agent's RPC port.
    #[arg(long, value_name = "ADDRESS", value_parser = text::<Text>())]
    #[arg(help = "RPC address of the agent: HOST:PORT or unix:PATH \
                  [default: $SERF_RPC_ADDR, then unix:/run/villein/rpc.sock, then 127.0.0.1:7373]")]
    pub rpc_addr: Option<Text>,
    /// RPC token. An empty value means no token.
    #[arg(long, value_name = "TOKEN", value_parser = text::<Secret>())]
    #[arg(help = "RPC token of the agent [default: $SERF_RPC_AUTH]")]
    pub rpc_auth: Option<Secret>,
}

impl From<&RpcArgs> for AgentAddress {
    fn from(args: &RpcArgs) -> AgentAddress {
        AgentAddress { rpc_addr: args.rpc_addr.clone(), rpc_auth: args.rpc_auth.clone() }
    }
}

/// Flags and arguments of `status` and `why`.
#[derive(Args, Debug)]
pub struct AskArgs {
    /// Output format: text or json (one object per line) [default: text]
    #[arg(long, text = "FORMAT", default_value = "text")]
    pub format: Text,
    #[command(flatten)]
    pub(crate) rpc: RpcArgs,
    #[arg(words = "[NODE|SERVICE|DUTY...]")]
    pub(crate) words: Vec<Text>,
}

/// Flags and arguments of `doctor`.
#[derive(Args, Debug)]
pub(crate) struct DoctorArgs {
    #[command(flatten)]
    pub(crate) ask: AskArgs,
    /// List what is exposed on each host instead; needs full access
    #[arg(long, switch = false)]
    pub(crate) security: bool,
}

/// Flags of `notify-test`.
#[derive(Args, Debug)]
pub(crate) struct NotifyTestArgs {
    #[command(flatten)]
    pub(crate) rpc: RpcArgs,
    #[arg(words = "")]
    ignored: Vec<Text>,
}

/// Flags and arguments of `event`.
#[derive(Args, Debug)]
#[command(after_help = help::ORDER_NOTES)]
pub struct EventArgs {
    /// Let receivers keep only the last of several events with the same name. It is the default under the name serf
    #[arg(long, switch = false)]
    pub coalesce: bool,
    #[command(flatten)]
    pub(crate) rpc: RpcArgs,
    #[arg(words = "NAME [PAYLOAD]")]
    pub(crate) words: Vec<Text>,
}

/// Flags and arguments of `force-leave`.
#[derive(Args, Debug)]
#[command(after_help = help::ORDER_NOTES)]
pub struct ForceLeaveArgs {
    /// Also remove the member from the member list
    #[arg(long, switch = false)]
    pub prune: bool,
    #[command(flatten)]
    pub(crate) rpc: RpcArgs,
    #[arg(words = "NAME")]
    pub(crate) words: Vec<Text>,
}

/// Flags of `info`.
#[derive(Args, Debug)]
pub struct InfoArgs {
    /// Output format: text or json [default: text]
    #[arg(long, text = "FORMAT", default_value = "text")]
    pub format: Text,
    #[command(flatten)]
    pub(crate) rpc: RpcArgs,
    #[arg(words = "")]
    ignored: Vec<Text>,
}

/// Flags of `keys`.
#[derive(Args, Debug)]
#[command(after_help = help::KEYS_NOTES)]
pub struct KeysArgs {
    /// List the keys installed on the members
    #[arg(long, switch = false)]
    pub list: bool,
    /// Install this base64-encoded key on all members
    #[arg(long, secret = "KEY", default_value = "")]
    pub install: Secret,
    /// Make this the primary key, which encrypts messages. It must already be installed
    #[arg(long = "use", secret = "KEY", default_value = "")]
    pub primary: Secret,
    /// Remove this key from all members. The primary key cannot be removed
    #[arg(long, secret = "KEY", default_value = "")]
    pub remove: Secret,
    /// Rotate the key: generate a new one, make it primary on all members and remove the old one. Resumes an
    /// interrupted rotation
    #[arg(long, switch = false)]
    pub rotate: bool,
    /// With -rotate, remove the old key even if members that have failed or left still need it to rejoin
    #[arg(long, switch = false)]
    pub ignore_failed: bool,
    #[command(flatten)]
    pub(crate) rpc: RpcArgs,
    #[arg(words = "")]
    ignored: Vec<Text>,
}

/// Flags of `leave`.
#[derive(Args, Debug)]
pub struct LeaveArgs {
    #[command(flatten)]
    pub(crate) rpc: RpcArgs,
    #[arg(words = "")]
    ignored: Vec<Text>,
}

/// Flags of `members`.
#[derive(Args, Debug)]
pub struct MembersArgs {
    /// Also show protocol versions (text format only)
    #[arg(long, switch = false)]
    pub detailed: bool,
    /// Output format: text or json [default: text]
    #[arg(long, text = "FORMAT", default_value = "text")]
    pub format: Text,
    /// Only members whose whole name matches REGEX
    #[arg(long, text = "REGEX", default_value = "")]
    pub name: Text,
    /// Only members whose status matches: alive, leaving, left, failed
    #[arg(long, text = "REGEX", default_value = "")]
    pub status: Text,
    /// Deprecated: use -tag role=REGEX
    #[arg(long, text = "REGEX", default_value = "")]
    pub role: Text,
    /// Only members whose tag KEY matches REGEX. May be repeated; all must match
    #[arg(long = "tag", text = "KEY=REGEX")]
    pub tags: Vec<Text>,
    /// Keep running and redraw the table when it changes
    #[arg(long, switch = false)]
    pub watch: bool,
    #[command(flatten)]
    pub(crate) rpc: RpcArgs,
    #[arg(words = "")]
    pub(crate) ignored: Vec<Text>,
}

/// Flags of `monitor`.
#[derive(Args, Debug)]
pub struct MonitorArgs {
    /// Minimum log level: trace, debug, info, warn, err [default: INFO]
    #[arg(long, text = "LEVEL", default_value = "INFO")]
    pub log_level: Text,
    #[command(flatten)]
    pub(crate) rpc: RpcArgs,
    #[arg(words = "")]
    ignored: Vec<Text>,
}

/// Flags and arguments of `query`.
#[derive(Args, Debug)]
#[command(after_help = help::ORDER_NOTES)]
pub struct QueryArgs {
    /// Only query the node with this name. May be repeated
    #[arg(long = "node", text = "NAME")]
    pub nodes: Vec<Text>,
    /// Only query nodes whose tag KEY matches REGEX in full; under the name serf, in part. May be repeated; all must match
    #[arg(long = "tag", text = "KEY=REGEX")]
    pub tags: Vec<Text>,
    /// How long to wait for responses, such as 5s. With 0, the agent chooses by cluster size [default: 0]
    #[arg(long = "timeout", time = "DURATION", default_value = "0")]
    pub timeout_ns: i64,
    /// Do not request acknowledgements
    #[arg(long, switch = false)]
    pub no_ack: bool,
    /// Number of other nodes that relay each response, 0 to 255 [default: 0]
    #[arg(long, number = "NUMBER", default_value = "0")]
    pub relay_factor: i64,
    /// Output format: text or json [default: text]
    #[arg(long, text = "FORMAT", default_value = "text")]
    pub format: Text,
    #[command(flatten)]
    pub(crate) rpc: RpcArgs,
    #[arg(words = "NAME [PAYLOAD]")]
    pub(crate) words: Vec<Text>,
}

/// Flags of `reachability`.
#[derive(Args, Debug)]
pub struct ReachabilityArgs {
    /// Print each acknowledgement and timing information
    #[arg(long, switch = false)]
    pub verbose: bool,
    #[command(flatten)]
    pub(crate) rpc: RpcArgs,
    #[arg(words = "")]
    pub(crate) ignored: Vec<Text>,
}

/// Flags and arguments of `replay`.
#[derive(Args, Debug)]
#[command(after_help = help::REPLAY_NOTES)]
pub struct ReplayArgs {
    /// Stop after this input and list the members at that point
    #[arg(long, number = "NUMBER")]
    pub until: Option<i64>,
    /// Also show all diagnostics of the gossip layers, regardless of log level
    #[arg(long, switch = false)]
    pub notes: bool,
    /// Minimum log level: trace, debug, info, warn, err [default: info]
    #[arg(long, text = "LEVEL")]
    pub log_level: Option<Text>,
    /// Extract the received gossip packets into this directory instead of replaying. Writes one file per packet, as a
    /// corpus for tests and fuzzers
    #[arg(long, path = "PATH")]
    pub extract: Option<PathBuf>,
    #[arg(hide = true, path = "FILE")]
    pub(crate) files: Vec<PathBuf>,
}

/// Flags and arguments of `rtt`.
#[derive(Args, Debug)]
pub struct RttArgs {
    #[command(flatten)]
    pub(crate) rpc: RpcArgs,
    #[arg(words = "NODE1 [NODE2]")]
    pub(crate) words: Vec<Text>,
}

/// Flags of `tags`.
#[derive(Args, Debug)]
pub struct TagsArgs {
    /// Set a tag. May be repeated
    #[arg(long, text = "KEY=VALUE")]
    pub set: Vec<Text>,
    /// Delete a tag. May be repeated
    #[arg(long, text = "KEY")]
    pub delete: Vec<Text>,
    #[command(flatten)]
    pub(crate) rpc: RpcArgs,
    #[arg(words = "")]
    ignored: Vec<Text>,
}

/// Flags and arguments of `validate`.
#[derive(Args, Debug)]
#[command(after_help = help::VALIDATE_NOTES)]
pub struct ValidateArgs {
    /// Skip checks that depend on the target host: interfaces, addresses, other files, scripts
    #[arg(long, switch = false)]
    pub elsewhere: bool,
    /// Also fail on warnings, such as a command that cannot run
    #[arg(long, switch = false)]
    pub strict: bool,
    #[arg(hide = true, path = "[PATH...]")]
    pub(crate) paths: Vec<PathBuf>,
}

/// Flags of `wait`.
#[derive(Args, Debug)]
pub struct WaitArgs {
    /// Number of members to wait for [default: 1]
    #[arg(long, number = "NUMBER", default_value = "1")]
    pub count: i64,
    /// Only members whose whole name matches REGEX
    #[arg(long, text = "REGEX", default_value = "")]
    pub name: Text,
    /// Only members whose status matches: alive, leaving, left, failed [default: alive]
    #[arg(long, text = "REGEX", default_value = "alive")]
    pub status: Text,
    /// Only members whose tag KEY matches REGEX. May be repeated; all must match
    #[arg(long = "tag", text = "KEY=REGEX")]
    pub tags: Vec<Text>,
    /// Only count hosts with a healthy instance of this service. If repeated, each service needs -count hosts
    #[arg(long = "service", text = "NAME")]
    pub(crate) services: Vec<Text>,
    /// How long to wait, such as 2m; 0 waits forever [default: 1m]
    #[arg(long = "timeout", time = "DURATION", default_value = "1m")]
    pub timeout_ns: i64,
    #[command(flatten)]
    pub(crate) rpc: RpcArgs,
    #[arg(words = "")]
    pub(crate) words: Vec<Text>,
}

/// Definition of a command that exists.
pub(crate) fn definition(name: &str) -> Command {
    command(name).expect("only known commands are asked for")
}

/// Definition of the whole command line.
pub fn program() -> Command {
    Command::new(PROGRAM)
        .subcommands(NAMES.iter().filter_map(|name| command(name)))
        .disable_help_subcommand(true)
        .disable_help_flag(true)
}

/// Parser for a path, which may be empty: clap's own parser refuses an empty path, but the agent treats it as no path.
pub(crate) fn path() -> impl TypedValueParser<Value = PathBuf> {
    OsStringValueParser::new().map(PathBuf::from)
}

/// Splits `key=value` at the first `=`. An empty key is refused.
///
/// # Errors
/// Returns the message for the user, which names a character that only looks like `=`.
pub fn split_tag(word: &[u8]) -> Result<(&[u8], &[u8]), Vec<u8>> {
    // A key in base64 ends with `=`, and would become a tag, which all members see.
    if is_key(word) {
        return Err(b"Error: Invalid tag: the value looks like an encryption key; write KEY=VALUE".to_vec());
    }
    match word.iter().position(|&byte| byte == b'=') {
        None | Some(0) => {
            let mut characters = word.utf8_chunks().flat_map(|chunk| chunk.valid().chars());
            let remedy = characters.find(|&odd| plain(odd) == Some('=')).and_then(remedy);
            let remedy = remedy.or_else(|| {
                let (key, value) = str::from_utf8(word)
                    .ok()?
                    .split_once([':', ' '])
                    .filter(|(key, _)| !key.is_empty() && !key.contains('='))?;
                Some(format!("write {}", quoted(&format!("{key}={}", value.trim_start()))))
            });
            let remedy = remedy.map_or_default(|remedy| format!(": {remedy}"));
            Err([b"Error: Invalid tag: '", word, b"'", remedy.as_bytes()].concat())
        }
        Some(at) => Ok((&word[..at], &word[at + 1..])),
    }
}

/// Whether a word is a tag without a value, and not a mistyped pair, a list or a key.
pub(crate) fn is_bare_tag(word: &[u8]) -> bool {
    let is_plain = |text: &str| text.chars().all(|one| one.is_alphanumeric() || "-_./".contains(one));
    !word.is_empty() && !word.starts_with(b"-") && !is_key(word) && str::from_utf8(word).is_ok_and(is_plain)
}

#[cfg(test)]
mod tests {
    use super::*;
    use villein_config::File;

    #[test]
    fn definitions_are_consistent() {
        program().debug_assert();
        assert!(NAMES.is_sorted(), "{NAMES:?}");
    }

    #[test]
    fn keys_and_tokens_are_not_shown() {
        let flags = File { encrypt_key: Some(Secret::from("sekret")), ..File::default() };
        let agent = AgentArgs { flags, ..AgentArgs::default() };
        let rpc = RpcArgs { rpc_addr: None, rpc_auth: Some(Secret::from("sekret")) };
        let [install, primary, remove] = [(); 3].map(|()| Secret::from("sekret"));
        let (rotate, ignore_failed) = (false, false);
        let keys = KeysArgs {
            list: false,
            install,
            primary,
            remove,
            rotate,
            ignore_failed,
            rpc,
            ignored: Vec::new(),
        };
        let shown = format!("{agent:?} {keys:?}");
        assert!(shown.contains("hidden") && !shown.contains("sekret"), "{shown}");
    }

    #[test]
    fn tags_split_at_the_first_equals_sign() {
        assert_eq!(split_tag(b"a=b=c"), Ok((&b"a"[..], &b"b=c"[..])));
        assert_eq!(split_tag(b"a="), Ok((&b"a"[..], &b""[..])));
        assert_eq!(split_tag(b"=v"), Err(b"Error: Invalid tag: '=v'".to_vec()));
        assert_eq!(split_tag(b"x\xff"), Err(b"Error: Invalid tag: 'x\xff'".to_vec()));
        let wide = "Error: Invalid tag: 'role＝web': write = instead of ＝ (U+FF1D)";
        assert_eq!(split_tag("role＝web".as_bytes()), Err(wide.into()));
        let why = split_tag(b"5K9OtfP7efFrNKe5WCQvXg==").expect_err("it is a key");
        assert!(!String::from_utf8_lossy(&why).contains("5K9O"));
    }
}

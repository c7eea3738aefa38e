//! Defines every command and every flag, each in one place: its name, kind, default and help.
//!
//! These types hold only what was typed. Defaults that depend on the environment or on files are applied where they are
//! used. Flag names are given to clap only here; `goflags` and `help` read them from the definition. A flag whose value
//! must follow `=` is a boolean. The arguments of a command are a single list: commands count them.

mod hosts;
mod kinds;
mod lock;

pub use self::hosts::{DrainArgs, ExecArgs};
use self::kinds::Kinds;
pub use self::lock::LockArgs;

use clap::builder::{OsStringValueParser, TypedValueParser};
use clap::{ArgMatches, Args, Command, FromArgMatches};
use std::path::PathBuf;
use villein_agent::internal::config::lint::command::quoted;
use villein_core::character::{plain, remedy};
use villein_core::text::{Secret, Text};

#[doc(hidden)] // Its path in release 0.1.0.
pub use crate::flags::AgentArgs;
use crate::govalue::text;
use crate::help;
use crate::mistyped::is_key;

/// Name of the program. Help texts use the name by which the program was called.
pub const PROGRAM: &str = "villein";

/// Defines the commands. Each has a help text, a variant with its flags, and a name.
macro_rules! commands {
    ($(#[doc = $about:literal] $variant:ident $(($args:ty))? = $name:literal,)+) => {
        /// Command with its flags and arguments.
        #[derive(Debug)]
        pub enum Invocation {
            $(#[doc = $about] $variant $(($args))?,)+
        }

        /// Names of all commands.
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

        impl Invocation {
            /// Reads the flags that clap found for this command.
            pub(crate) fn read(name: &str, matches: &ArgMatches) -> Result<Invocation, clap::Error> {
                match name {
                    $($name => Ok(Invocation::$variant $((<$args>::from_arg_matches(matches)?))?),)+
                    _ => unreachable!("no command is called {name}"),
                }
            }
        }
    };
}

commands! {
    /// Runs an agent
    Agent(Box<AgentArgs>) = "agent",
    /// Finds what is wrong with the cluster, and says what to do
    Doctor(AskArgs) = "doctor",
    /// Takes the host out of service while it stays a member
    Drain(DrainArgs) = "drain",
    /// Lists who holds what, who waits and who votes
    Duties(DutiesArgs) = "duties",
    /// Sends a custom event through the cluster
    Event(EventArgs) = "event",
    /// Runs a command on other hosts
    Exec(ExecArgs) = "exec",
    /// Forces a member of the cluster into the "left" state
    ForceLeave(ForceLeaveArgs) = "force-leave",
    /// Shows numbers about a running agent
    Info(InfoArgs) = "info",
    /// Tells an agent to join a cluster
    Join(JoinArgs) = "join",
    /// Generates a new encryption key
    Keygen = "keygen",
    /// Changes or lists the encryption keys of the cluster
    Keys(KeysArgs) = "keys",
    /// Leaves the cluster gracefully and shuts the agent down
    Leave(LeaveArgs) = "leave",
    /// Runs a command while this host holds a lease
    Lock(LockArgs) = "lock",
    /// Lists the members of the cluster
    Members(MembersArgs) = "members",
    /// Streams the log lines and events of an agent
    Monitor(MonitorArgs) = "monitor",
    /// Asks the cluster and prints the answers
    Query(QueryArgs) = "query",
    /// Tests whether every live member can be reached
    Reachability(ReachabilityArgs) = "reachability",
    /// Prints a file that follows the cluster, or writes it
    Render(RenderArgs) = "render",
    /// Replays a recording and shows what its agent said
    Replay(ReplayArgs) = "replay",
    /// Estimates the network round trip time between two members
    Rtt(RttArgs) = "rtt",
    /// Lists the services of all hosts, and why some get no work
    Services(ServicesArgs) = "services",
    /// Says whether the cluster is well
    Status(AskArgs) = "status",
    /// Changes the tags of a running agent
    Tags(TagsArgs) = "tags",
    /// Checks configuration files without starting an agent
    Validate(ValidateArgs) = "validate",
    /// Prints the version
    Version = "version",
    /// Waits until so many members match
    Wait(WaitArgs) = "wait",
    /// Says why a member was called failed
    Why(AskArgs) = "why",
}

/// Where the agent listens, and the token that it wants.
#[derive(Args, Clone, Debug)]
pub struct RpcArgs {
    /// Address of the agent's RPC port.
    #[arg(long, value_name = "ADDRESS", value_parser = text::<Text>())]
    #[arg(help = "Address of the agent, HOST:PORT or unix:PATH [default: $SERF_RPC_ADDR or 127.0.0.1:7373]")]
    pub rpc_addr: Option<Text>,
    /// Token that the agent wants; empty is none.
    #[arg(long, value_name = "TOKEN", value_parser = text::<Secret>())]
    #[arg(help = "Token for the agent [default: $SERF_RPC_AUTH]")]
    pub rpc_auth: Option<Secret>,
}

/// Flags and words of `status`, `doctor` and `why`.
#[derive(Args, Debug)]
pub struct AskArgs {
    /// Output format: text or json, with one object in a line [default: text]
    #[arg(long, text = "FORMAT", default_value = "text")]
    pub format: Text,
    #[command(flatten)]
    pub(crate) rpc: RpcArgs,
    #[arg(words = "[NODE...]")]
    pub(crate) words: Vec<Text>,
}

/// Flags and words of `services`.
#[derive(Args, Debug)]
pub struct ServicesArgs {
    /// Output format: text or json [default: text]
    #[arg(long, text = "FORMAT", default_value = "text")]
    pub format: Text,
    #[command(flatten)]
    pub(crate) rpc: RpcArgs,
    #[arg(words = "[NAME...]")]
    pub(crate) words: Vec<Text>,
}

/// Flags and words of `duties`.
#[derive(Args, Debug)]
pub struct DutiesArgs {
    /// Say that nothing of this duty runs any more on the agent's host, so that the next one has its turn
    #[arg(long, text = "NAME")]
    pub ended: Option<Text>,
    /// Output format: text or json [default: text]
    #[arg(long, text = "FORMAT", default_value = "text")]
    pub format: Text,
    #[command(flatten)]
    pub(crate) rpc: RpcArgs,
    #[arg(words = "[NAME...]")]
    pub(crate) words: Vec<Text>,
}

/// Flags and words of `event`.
#[derive(Args, Debug)]
#[command(after_help = help::ORDER_NOTES)]
pub struct EventArgs {
    /// Whether receivers may fold repeated events of one name into the last one [default: true]
    #[arg(long, value_name = "BOOL", switch = true)]
    pub coalesce: bool,
    #[command(flatten)]
    pub(crate) rpc: RpcArgs,
    #[arg(words = "NAME [PAYLOAD]")]
    pub(crate) words: Vec<Text>,
}

/// Flags and words of `force-leave`.
#[derive(Args, Debug)]
#[command(after_help = help::ORDER_NOTES)]
pub struct ForceLeaveArgs {
    /// Also remove the member from the list of members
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

/// Flags and words of `join`.
#[derive(Args, Debug)]
pub struct JoinArgs {
    /// Also deliver user events from before the join
    #[arg(long, switch = false)]
    pub replay: bool,
    #[command(flatten)]
    pub(crate) rpc: RpcArgs,
    #[arg(words = "ADDRESS...")]
    pub(crate) words: Vec<Text>,
}

/// Flags of `keys`.
#[derive(Args, Debug)]
pub struct KeysArgs {
    /// List the keys of all members
    #[arg(long, switch = false)]
    pub list: bool,
    /// Install this key, in base64, on all members
    #[arg(long, secret = "KEY", default_value = "")]
    pub install: Secret,
    /// Encrypt with this key from now on; it must be installed
    #[arg(long = "use", secret = "KEY", default_value = "")]
    pub primary: Secret,
    /// Remove this key from all members; it must not be the one in use
    #[arg(long, secret = "KEY", default_value = "")]
    pub remove: Secret,
    /// Replace the key: make a new one, have all members use it, and remove the old one. Goes on with an interrupted change
    #[arg(long, switch = false)]
    pub rotate: bool,
    /// With -rotate: remove the old key even if failed members may come back with it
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
    /// Add the protocol versions (text format only)
    #[arg(long, switch = false)]
    pub detailed: bool,
    /// Output format: text or json [default: text]
    #[arg(long, text = "FORMAT", default_value = "text")]
    pub format: Text,
    /// Only members whose whole name matches this expression
    #[arg(long, text = "REGEX", default_value = "")]
    pub name: Text,
    /// Only members whose status matches: alive, leaving, left, failed
    #[arg(long, text = "REGEX", default_value = "")]
    pub status: Text,
    /// Deprecated: the same as -tag role=REGEX
    #[arg(long, text = "REGEX", default_value = "")]
    pub role: Text,
    /// Only members whose tag matches; can be given several times, then all must
    #[arg(long = "tag", text = "KEY=REGEX")]
    pub tags: Vec<Text>,
    /// Go on, and show the table anew whenever it changes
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
    /// Lowest level of log lines: trace, debug, info, warn, err [default: INFO]
    #[arg(long, text = "LEVEL", default_value = "INFO")]
    pub log_level: Text,
    #[command(flatten)]
    pub(crate) rpc: RpcArgs,
    #[arg(words = "")]
    ignored: Vec<Text>,
}

/// Flags and words of `query`.
#[derive(Args, Debug)]
#[command(after_help = help::ORDER_NOTES)]
pub struct QueryArgs {
    /// Only ask the node with this name; can be given several times
    #[arg(long = "node", text = "NAME")]
    pub nodes: Vec<Text>,
    /// Only ask nodes whose tag matches (not anchored); can be given several times, then all must
    #[arg(long = "tag", text = "KEY=REGEX")]
    pub tags: Vec<Text>,
    /// How long to wait for answers, like 5s; 0 lets the agent choose by the size of the cluster [default: 0]
    #[arg(long = "timeout", time = "DURATION", default_value = "0")]
    pub timeout_ns: i64,
    /// Do not ask for acknowledgements
    #[arg(long, switch = false)]
    pub no_ack: bool,
    /// How many other nodes relay each answer, 0 to 255 [default: 0]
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
    /// Print each acknowledgement and the times
    #[arg(long, switch = false)]
    pub verbose: bool,
    #[command(flatten)]
    pub(crate) rpc: RpcArgs,
    #[arg(words = "")]
    pub(crate) ignored: Vec<Text>,
}

/// Flags and words of `render`.
#[derive(Args, Debug)]
pub struct RenderArgs {
    /// Write this instead of a template: hosts, prometheus, ansible or json
    #[arg(long, text = "NAME", default_value = "")]
    pub format: Text,
    /// Only hosts with this service, each with the port and the tags of the service; may be repeated
    #[arg(long, text = "NAME")]
    pub service: Option<Text>,
    /// All values of `-service`. The released field has only the last one.
    #[arg(skip)]
    pub(crate) services: Vec<Text>,
    /// Port of the targets for prometheus
    #[arg(long, number = "NUMBER")]
    pub port: Option<i64>,
    /// Domain that hosts adds to the names
    #[arg(long, text = "DOMAIN")]
    pub domain: Option<Text>,
    /// Only members whose whole name matches this expression
    #[arg(long, text = "REGEX", default_value = "")]
    pub name: Text,
    /// Only members whose status matches; any for all [default: alive; prometheus adds failed, hosts also rebooting]
    #[arg(long, text = "REGEX", default_value = "")]
    pub status: Text,
    /// Only members whose tag matches; can be given several times, then all must
    #[arg(long = "tag", text = "KEY=REGEX")]
    pub tags: Vec<Text>,
    /// Write this file instead of standard output, if it is not right already
    #[arg(long, path = "PATH")]
    pub out: Option<PathBuf>,
    /// Command that must accept the new file first; {} stands for its path
    #[arg(long, text = "COMMAND")]
    pub check: Option<Text>,
    /// Command that has a service read the new file; if it fails, the old file comes back
    #[arg(long, text = "COMMAND")]
    pub reload: Option<Text>,
    /// Fewest members to write [default: 1]
    #[arg(long, number = "NUMBER", default_value = "1")]
    pub at_least: i64,
    #[command(flatten)]
    pub(crate) rpc: RpcArgs,
    #[arg(hide = true, path = "TEMPLATE")]
    pub(crate) templates: Vec<PathBuf>,
}

/// Flags and words of `replay`.
#[derive(Args, Debug)]
#[command(after_help = help::REPLAY_NOTES)]
pub struct ReplayArgs {
    /// Stop after the input with this number, and list the members as they were then
    #[arg(long, number = "NUMBER")]
    pub until: Option<i64>,
    /// Also show every single note of the gossip layers, of any level
    #[arg(long, switch = false)]
    pub notes: bool,
    /// Lowest level of log lines: trace, debug, info, warn, err [default: info]
    #[arg(long, text = "LEVEL")]
    pub log_level: Option<Text>,
    /// Replay nothing, but write each gossip packet that was received into a file of this directory, as a corpus for
    /// tests and fuzzers
    #[arg(long, path = "PATH")]
    pub extract: Option<PathBuf>,
    #[arg(hide = true, path = "FILE")]
    pub(crate) files: Vec<PathBuf>,
}

/// Flags and words of `rtt`.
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
    /// Set a tag; can be given several times
    #[arg(long, text = "KEY=VALUE")]
    pub set: Vec<Text>,
    /// Delete a tag; can be given several times
    #[arg(long, text = "KEY")]
    pub delete: Vec<Text>,
    #[command(flatten)]
    pub(crate) rpc: RpcArgs,
    #[arg(words = "")]
    ignored: Vec<Text>,
}

/// Words of `validate`.
#[derive(Args, Debug)]
#[command(after_help = help::VALIDATE_NOTES)]
pub struct ValidateArgs {
    /// Leave out what only the machine of the agent can know: interfaces, addresses, other files, scripts
    #[arg(long, switch = false)]
    pub elsewhere: bool,
    /// Also fail for mistakes with which an agent starts, such as a command that cannot run
    #[arg(long, switch = false)]
    pub strict: bool,
    #[arg(hide = true, path = "PATH...")]
    pub(crate) paths: Vec<PathBuf>,
}

/// Flags of `wait`.
#[derive(Args, Debug)]
pub struct WaitArgs {
    /// Number of members to wait for [default: 1]
    #[arg(long, number = "NUMBER", default_value = "1")]
    pub count: i64,
    /// Only members whose whole name matches this expression
    #[arg(long, text = "REGEX", default_value = "")]
    pub name: Text,
    /// Only members whose status matches: alive, leaving, left, failed [default: alive]
    #[arg(long, text = "REGEX", default_value = "alive")]
    pub status: Text,
    /// Only members whose tag matches; can be given several times, then all must
    #[arg(long = "tag", text = "KEY=REGEX")]
    pub tags: Vec<Text>,
    /// Only hosts on which this service is healthy; if repeated, each service needs -count hosts
    #[arg(long, text = "NAME")]
    pub service: Option<Text>,
    /// All values of `-service`. The released field has only the last one.
    #[arg(skip)]
    pub(crate) services: Vec<Text>,
    /// How long to wait, like 2m; 0 is without limit [default: 1m]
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

/// Definition of the whole program.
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
        return Err(b"Error: Invalid tag: an encryption key stands in its place".to_vec());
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
            let remedy = remedy.map(|remedy| format!(": {remedy}")).unwrap_or_default();
            Err([b"Error: Invalid tag: '", word, b"'", remedy.as_bytes()].concat())
        }
        Some(at) => Ok((&word[..at], &word[at + 1..])),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use villein_agent::config::File;

    #[test]
    fn definitions_are_consistent() {
        program().debug_assert();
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

//! Flags of other tools.

use self::Meaning::{Alias, Argument, Hint, Switch};
use super::{has, is_serfs};
use crate::persona::Persona;

/// What a flag that a command does not define stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Meaning {
    /// This flag of ours, with the same value.
    Alias(&'static str),
    /// This flag of ours with this value. The typed flag takes none.
    Switch(&'static str, &'static str),
    /// Its value is an argument of the command.
    Argument,
    /// It is ambiguous or unsupported, and this says what to do.
    Hint(&'static str),
}

/// Commands, flags, and the meaning of those flags there.
const FLAGS: &[(&str, &str, Meaning)] = &[
    (
        "config doctor duties exec jobs kv reload render services status voters why",
        "json",
        Switch("format", "json"),
    ),
    ("config doctor duties jobs kv reload services status voters why", "o output", Alias("format")),
    ("doctor status why", "node host", Argument),
    ("deregister", "id instance", Argument),
    (
        "deregister",
        "service name",
        Hint(
            "Run 'villein deregister ID'. The default ID is the name of the service, and 'villein services' shows any other.",
        ),
    ),
    ("drain", "disable", Switch("off", "true")),
    ("drain", "id", Alias("instance")),
    ("drain", "enable on", Hint("'villein drain' begins a drain, and -off ends it.")),
    (
        "drain",
        "node host",
        Hint("Run the command on that host, such as with 'villein exec -node=HOST -- villein drain'."),
    ),
    ("drain", "status list", Hint("'villein status' lists what is drained.")),
    (
        "drain",
        "dry-run",
        Hint("'villein services -node=HOST' and 'villein duties' show what a drain would affect."),
    ),
    (
        "lock",
        "n nonblock",
        Hint("Write -at-most=NUMBER for several holders, or -try to fail instead of waiting."),
    ),
    ("lock", "w wait", Hint("Write -timeout=10s to limit the wait.")),
    (
        "lock",
        "c command shell",
        Hint("No shell is used. For one, make sh the command: villein lock NAME -- sh SCRIPT"),
    ),
    ("lock", "child-exit-code", Hint("Omit it: the exit status is always that of the command.")),
    (
        "exec",
        "i t it interactive tty",
        Hint(
            "Commands get no terminal. Write 'villein exec -node=HOST -- COMMAND', with -stdin to pass input.",
        ),
    ),
    ("duties services status", "no-pager l full", Hint("Omit it: there is no pager.")),
    ("event", "name", Hint("Write 'villein event NAME [PAYLOAD]'.")),
    ("members", "wan", Hint("Omit it: all members are in one gossip pool.")),
    (
        "event info join kv leave members services status",
        "http-addr",
        Hint("Commands use RPC: write -rpc-addr=HOST:7373."),
    ),
    ("register", "name", Alias("service")),
    ("register", "interval", Alias("every")),
    ("register", "s p", Hint("Write -service=NAME and -port=PORT.")),
    ("register", "meta", Hint("Write -tag=meta.KEY=VALUE, which the Consul API shows as metadata.")),
    ("services", "service", Argument),
    ("services", "host", Alias("node")),
    ("services", "health status", Alias("state")),
    ("services", "passing healthy", Switch("state", "healthy")),
    ("services", "name", Hint("Write 'villein services NAME' for a service, or -node=NAME for a host.")),
    ("services", "failed", Hint("Write -state=unavailable for all instances that get no traffic.")),
    ("services", "a all", Hint("Omit it: instances in all states are listed.")),
    ("services", "tags", Hint("-format=json shows the tags, and -tag=KEY selects by one.")),
    ("validate", "config-file config-dir", Argument),
    ("wait", "n", Alias("count")),
    ("wait", "duty", Hint("Repeat 'villein duties NAME', which exits with 0 once the duty has a leader.")),
];

/// Further rows, which do not apply under the name `serf`.
const VILLEIN_FLAGS: &[(&str, &str, Meaning)] = &[
    ("info members", "json", Switch("format", "json")),
    (
        "join",
        "token",
        Hint("Write -token-file=PATH for a join token, or -token-file=- to pass it on standard input."),
    ),
];

/// The meaning of a flag that this command does not define.
pub(crate) fn meaning(command: &str, flag: &[u8], persona: Persona) -> Option<Meaning> {
    let flag = str::from_utf8(flag).ok()?;
    if matches!(flag, "v" | "version") && persona == Persona::Villein && !is_serfs(command) {
        return Some(Hint("Nothing was done. For the version, run 'villein version'."));
    }

    let further = if persona == Persona::Villein { VILLEIN_FLAGS } else { &[] };
    FLAGS
        .iter()
        .chain(further)
        .find(|(commands, flags, _)| has(commands, command) && has(flags, flag))
        .map(|(.., meaning)| *meaning)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::goflags::{known, takes_words};
    use crate::habits::tests::assert_valid;

    #[test]
    fn each_row_leads_from_undefined_flags_to_defined_ones() {
        for row @ (commands, flags, meaning) in FLAGS.iter().chain(VILLEIN_FLAGS) {
            for command in commands.split(' ') {
                let definition = crate::args::definition(command);
                let is_defined = |flag: &str| known(&definition, flag.as_bytes()).is_some();
                assert!(!flags.split(' ').any(is_defined), "{command} {flags}");
                match meaning {
                    Alias(ours) | Switch(ours, _) => {
                        assert!(is_defined(ours), "{command} {ours}");
                        assert_eq!(is_serfs(command), VILLEIN_FLAGS.contains(row), "{command} {ours}");
                    }
                    Argument => assert!(takes_words(&definition) && !is_serfs(command), "{command}"),
                    Hint(hint) => assert_valid(command, hint),
                }
            }
        }
    }
}

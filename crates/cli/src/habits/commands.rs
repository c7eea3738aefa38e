//! Commands and subcommands of other tools.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;

use super::has;
use crate::args;
use crate::goflags::{count_flags, parts};
use crate::persona::Persona;

/// Commands that do not exist, and what to run instead.
const HINTS: &[(&str, &str)] = &[
    (
        "maint maintenance cordon",
        "Run 'villein drain -reason=TEXT' to begin maintenance, and 'villein drain -off' to end it. Both take -service=NAME.",
    ),
    (
        "catalog ps ls list list-units is-active",
        "Run 'villein services [NAME]' for services and their instances, or 'villein members' for hosts.",
    ),
    (
        "service",
        "Run 'villein services [NAME]' to list instances, 'villein register' to add one, or 'villein deregister' to remove it.",
    ),
    (
        "cat describe inspect show",
        "Run 'villein services -format=json NAME' for a service, or 'villein why NAME' for a host or a duty.",
    ),
    ("system", "Run 'villein status' for the cluster, or 'villein info' for this agent."),
    (
        "node nodes hosts",
        "Run 'villein members' to list hosts, or 'villein drain' on one to take it out of service.\n\
         'villein force-leave HOST' removes a dead host, and 'villein voters set' chooses the voters.",
    ),
    ("operator", "Run 'villein voters' to list, choose or recover the voters."),
    (
        "snapshot",
        "Run 'villein kv export' to back up the keys, and 'villein kv import FILE' to restore them.",
    ),
    ("keyring", "Run 'villein keys -list', or give it -install, -use, -remove or -rotate."),
    (
        "watch",
        "Run 'villein kv watch KEY' or 'villein members -watch'. For services, configure a service-change handler.",
    ),
    ("log logs", "Run 'villein monitor' to follow the agent's log."),
    (
        "daemon-reload plan apply",
        "Run 'villein reload' to apply the configuration; -dry-run only shows the effect.",
    ),
    (
        "start stop restart enable disable",
        "Use systemctl or Docker for processes. 'villein drain -service=NAME' stops a service's traffic, and -off resumes it.\n\
         'villein duties -move=NAME' moves a duty to another host.",
    ),
    ("unlock", "A lock is released when its command exits. 'villein duties' shows the holder."),
];

/// Further hints, which do not apply under the name `serf`.
const VILLEIN_HINTS: &[(&str, &str)] = &[
    (
        "remove rm delete evict",
        "To remove a host, run 'villein leave' on it, or 'villein force-leave HOST' if it is dead.\n\
         'villein deregister ID' removes a service instance.",
    ),
    (
        "failover switchover move promote",
        "Run 'villein duties move NAME' to move a duty to a standby, or 'villein help duty' to set up failover.",
    ),
    (
        "check checks health",
        "Run 'villein status [NAME]' for the results of health checks, or 'villein validate PATH' to check configuration files.",
    ),
    (
        "duty vip floating-ip",
        "Run 'villein duties' to list duties and floating addresses, or 'villein help duty' to define one.",
    ),
    (
        "leader leaders",
        "Run 'villein duties' for the leader of each duty, or 'villein voters' for the leader of the store.",
    ),
];

/// Words after `services` that were meant as an action, if no service has the name.
const SERVICE_ACTIONS: &[(&str, &str)] = &[
    ("register add create", "To add one, run 'villein register -service=NAME -port=PORT'."),
    ("dismiss", "To dismiss a service that has vanished, run 'villein services -dismiss=NAME'."),
    ("deregister remove rm delete", "To remove an instance, run 'villein deregister ID'."),
];

/// Words after `config` that were meant as an action, if no file has the name.
const CONFIG_ACTIONS: &[(&str, &str)] = &[
    (
        "set unset add edit write delete",
        "This command only shows settings. To change one, edit a file in /etc/villein, and run 'villein reload'.",
    ),
    ("get show list read", "Run 'villein config' without arguments to show the settings in effect."),
];

/// Words after `duties` that were meant as an action, if no duty has the name.
const DUTY_ACTIONS: &[(&str, &str)] =
    &[("dismiss", "To dismiss the failovers of a duty, run 'villein duties -dismiss=NAME'.")];

/// The command line that a single word stands for.
pub(crate) fn alias(word: &str, persona: Persona) -> Option<&'static [&'static str]> {
    match word {
        "undrain" | "uncordon" => Some(&["drain", "-off"]),
        "unregister" => Some(&["deregister"]),
        "logs" if persona == Persona::Villein => Some(&["monitor"]),
        _ => None,
    }
}

/// Replaces an alias at the start of a command line.
pub(crate) fn expand(words: &[OsString], persona: Persona) -> Vec<OsString> {
    let word = |at: usize| words.get(at).and_then(|word| word.to_str()).unwrap_or_default();
    // A service may be called `register`, but `services` has neither of these flags.
    let names_instance =
        || words.iter().any(|word| matches!(parts(word.as_bytes()), Some((b"name" | b"id", _))));
    let (replaced, ours): (usize, &[&str]) = match (word(0), word(1)) {
        ("catalog", "services") => (1, &[]),
        ("services", "register" | "deregister") if names_instance() => (1, &[]),
        // `monitor` always follows the log.
        ("logs", "-f" | "-follow" | "--follow") if persona == Persona::Villein => (2, &["monitor"]),
        ("keys", _) if persona == Persona::Villein => return expand_rotate(words),
        (first, _) => alias(first, persona).map_or((0, &[]), |meant| (1, meant)),
    };
    ours.iter().map(OsString::from).chain(words[replaced..].iter().cloned()).collect()
}

/// Turns `keys rotate` into `keys -rotate`, if that is the only argument and no flag names an action. Serf ignores
/// arguments after an action.
fn expand_rotate(words: &[OsString]) -> Vec<OsString> {
    let definition = args::definition("keys");
    let at = 1 + count_flags(&definition, &words[1..]);
    let has_action = words[..at].iter().any(|word| {
        matches!(parts(word.as_bytes()), Some((b"list" | b"install" | b"use" | b"remove" | b"rotate", _)))
    });

    let mut expanded = words.to_vec();
    if let [verb, rest @ ..] = &words[at..]
        && verb == "rotate"
        && !has_action
        && count_flags(&definition, rest) == rest.len()
    {
        expanded[at] = "-rotate".into();
    }
    expanded
}

/// What to run instead of a command that does not exist.
pub(crate) fn hint(command: &str, persona: Persona) -> Option<&'static str> {
    let further = if persona == Persona::Villein { VILLEIN_HINTS } else { &[] };
    find(HINTS, command).or_else(|| find(further, command))
}

/// What to run instead of `services ACTION`.
pub(crate) fn service_action(word: &str) -> Option<&'static str> {
    find(SERVICE_ACTIONS, word)
}

/// What to run instead of `config ACTION`.
pub(crate) fn config_action(word: &str) -> Option<&'static str> {
    find(CONFIG_ACTIONS, word)
}

/// What to run instead of `duties ACTION`.
pub(crate) fn duty_action(word: &str) -> Option<&'static str> {
    find(DUTY_ACTIONS, word)
}

fn find(table: &[(&str, &'static str)], word: &str) -> Option<&'static str> {
    table.iter().find(|(words, _)| has(words, word)).map(|(_, hint)| *hint)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verbs_expand_only_under_our_name_and_if_unambiguous() {
        let words = |line: &str| line.split(' ').map(OsString::from).collect::<Vec<_>>();
        for (typed, meant) in [
            ("logs", "monitor"),
            ("logs -f -log-level=debug", "monitor -log-level=debug"),
            ("keys rotate -ignore-failed", "keys -rotate -ignore-failed"),
            ("keys -rpc-addr a:1 rotate", "keys -rpc-addr a:1 -rotate"),
            ("keys", "keys"),
            ("keys -rpc-auth rotate", "keys -rpc-auth rotate"),
            ("keys -list rotate", "keys -list rotate"),
            ("keys rotate KEY", "keys rotate KEY"),
        ] {
            assert_eq!(expand(&words(typed), Persona::Villein), words(meant));
            assert_eq!(expand(&words(typed), Persona::Serf), words(typed));
        }
    }

    #[test]
    fn hints_name_existing_commands_and_flags() {
        for (_, hint) in [HINTS, VILLEIN_HINTS, SERVICE_ACTIONS, CONFIG_ACTIONS, DUTY_ACTIONS].concat() {
            crate::habits::tests::assert_valid("", hint);
        }
    }
}

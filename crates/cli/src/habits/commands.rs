//! Commands and subcommands of other tools.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;

use super::has;
use crate::goflags::parts;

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
    ("reload daemon-reload", "Run 'systemctl reload villein', or send SIGHUP to the agent."),
    (
        "start stop restart enable disable",
        "Use systemctl or Docker for processes. 'villein drain -service=NAME' stops a service's traffic, and -off resumes it.\n\
         'villein duties -move=NAME' moves a duty to another host.",
    ),
    ("unlock", "A lock is released when its command exits. 'villein duties' shows the holder."),
];

/// Words after `services` that were meant as an action, if no service has the name.
const SERVICE_ACTIONS: &[(&str, &str)] = &[
    ("register add create", "To add one, run 'villein register -service=NAME -port=PORT'."),
    ("deregister remove rm delete", "To remove an instance, run 'villein deregister ID'."),
];

/// Replaces an alias at the start of a command line.
pub(crate) fn expand(words: &[OsString]) -> Vec<OsString> {
    let word = |at: usize| words.get(at).and_then(|word| word.to_str()).unwrap_or_default();
    // A service may be called `register`, but `services` has neither of these flags.
    let names_instance =
        || words.iter().any(|word| matches!(parts(word.as_bytes()), Some((b"name" | b"id", _))));
    let (replaced, ours): (usize, &[&str]) = match (word(0), word(1)) {
        ("undrain" | "uncordon", _) => (1, &["drain", "-off"]),
        ("unregister", _) => (1, &["deregister"]),
        ("catalog", "services") => (1, &[]),
        ("services", "register" | "deregister") if names_instance() => (1, &[]),
        _ => (0, &[]),
    };
    ours.iter().map(OsString::from).chain(words[replaced..].iter().cloned()).collect()
}

/// What to run instead of a command that does not exist.
pub(crate) fn hint(command: &str) -> Option<&'static str> {
    find(HINTS, command)
}

/// What to run instead of `services ACTION`.
pub(crate) fn service_action(word: &str) -> Option<&'static str> {
    find(SERVICE_ACTIONS, word)
}

fn find(table: &[(&str, &'static str)], word: &str) -> Option<&'static str> {
    table.iter().find(|(words, _)| has(words, word)).map(|(_, hint)| *hint)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hints_name_existing_commands_and_flags() {
        for (_, hint) in HINTS.iter().chain(SERVICE_ACTIONS) {
            crate::habits::tests::assert_valid("", hint);
        }
    }
}

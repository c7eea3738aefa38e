//! What the binary prints for `help`, and without arguments: its commands by task, and where to begin.

use std::io::{self, Write};

use crate::args;
use crate::help::MANUAL;

/// Each command under one heading, the most used first.
const TASKS: [(&str, &[&str]); 7] = [
    ("Check the cluster", &["status", "doctor", "members", "why", "notify-test"]),
    ("Run services", &["services", "drain", "register", "deregister", "compose", "render"]),
    ("Coordinate hosts", &["duties", "jobs", "lock", "kv", "exec", "event", "query", "wait"]),
    ("Set up a cluster", &["agent", "init", "token", "join", "validate", "reload", "config", "from-consul"]),
    ("Manage hosts", &["tags", "voters", "leave", "force-leave"]),
    ("Manage encryption", &["keys", "keygen", "expel"]),
    ("Debug", &["monitor", "info", "reachability", "rtt", "replay", "version"]),
];

/// Prints the overview for a binary that was called as `name`. The first steps come last, where they stay on the screen.
pub(crate) fn print(name: &str, out: &mut impl Write) -> io::Result<()> {
    writeln!(out, "Usage: {name} <command> [<args>]")?;
    for (task, commands) in TASKS {
        writeln!(out, "\n{task}:")?;
        for command in commands {
            let about = args::definition(command).get_about().map_or_default(ToString::to_string);
            writeln!(out, "    {command:16}{about}")?;
        }
    }
    writeln!(
        out,
        "\nBegin with '{name} status'. For a new cluster, start the agent on each host,\n\
         run '{name} init' on one, and '{name} join -token-file=-' on the others.\n\
         '{name} help COMMAND' describes a command, and '{name} help CODE' a problem.\n\
         The manual is in {MANUAL}; see also 'man villein'."
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_command_has_one_task() {
        let mut listed = TASKS.map(|(_, commands)| commands).concat();
        listed.sort_unstable();
        assert_eq!(listed, *args::NAMES);
    }
}

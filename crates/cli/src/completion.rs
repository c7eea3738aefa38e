//! Decides which names fit the word that a user is typing, for the completion scripts of all shells.
//!
//! The scripts know the commands and flags themselves. `commands::complete` finds the names. Invariant: a word of a command
//! that `exec` or `lock` will run gets no names.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;

use villein_core::text::Secret;

use crate::args::{self, RpcArgs};
use crate::persona::Persona;
use crate::{goflags, habits};

/// Where names come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    Hosts,
    Services,
    Duties,
    Jobs,
    /// Whatever `help` explains: commands, topics and the codes of problems.
    Help,
    /// A verb that may stand in the place of a name.
    Verb(&'static str),
}

/// The names that a command line asks for.
#[derive(Debug)]
pub(crate) struct Wanted {
    pub(crate) sources: &'static [Source],
    /// What the user has typed of the name.
    pub(crate) prefix: Vec<u8>,
    /// The agent that the command line names.
    pub(crate) rpc: RpcArgs,
}

/// `words` follow the name of the binary, and end with the word at the cursor. `None` if no name belongs there.
pub(crate) fn wanted(words: &[OsString]) -> Option<Wanted> {
    let (current, before) = words.split_last()?;
    let before = habits::commands::expand(before, Persona::Villein);
    let (command, before) = before.split_first()?;
    let (command, current) = (command.to_str()?, current.as_bytes());
    let mut rpc = RpcArgs { rpc_addr: None, rpc_auth: None };
    if command == "help" {
        return before.is_empty().then(|| Wanted { sources: &[Source::Help], prefix: current.to_vec(), rpc });
    }

    let definition = args::command(command)?;
    let takes_value =
        |flag| goflags::known(&definition, flag).is_some_and(|flag| !flag.is_require_equals_set());
    let mut arguments = Vec::new();
    let mut open_flag = None;
    for word in before.iter().map(|word| word.as_bytes()) {
        let (flag, value) = match (open_flag.take(), goflags::parts(word)) {
            (Some(flag), _) => (flag, word),
            (None, Some((flag, Some(value)))) => (flag, value.as_bytes()),
            (None, Some((flag, None))) => {
                open_flag = takes_value(flag).then_some(flag);
                continue;
            }
            (None, None) if word == b"--" || command == "exec" || command == "lock" => return None,
            (None, None) => {
                arguments.push(word);
                continue;
            }
        };
        match flag {
            b"rpc-addr" => rpc.rpc_addr = Some(value.into()),
            b"rpc-auth" => rpc.rpc_auth = Some(Secret::from(value.to_vec())),
            _ => {}
        }
    }

    let (sources, prefix) = match (open_flag, goflags::parts(current)) {
        (Some(flag), _) => (of_flag(command, flag)?, current),
        (None, Some((flag, Some(value)))) if takes_value(flag) => (of_flag(command, flag)?, value.as_bytes()),
        (None, _) if current.starts_with(b"-") => return None,
        (None, _) => (of_argument(command, &arguments)?, current),
    };
    Some(Wanted { sources, prefix: prefix.to_vec(), rpc })
}

fn of_flag(command: &str, flag: &[u8]) -> Option<&'static [Source]> {
    Some(match (command, flag) {
        // The name of a new agent must differ from all that exist.
        ("agent", _) => return None,
        (_, b"node") | ("duties", b"to") | ("voters", b"from") => &[Source::Hosts],
        (_, b"service") | ("services", b"dismiss") => &[Source::Services],
        ("duties", b"move" | b"dismiss" | b"ended") => &[Source::Duties],
        ("jobs", b"run") => &[Source::Jobs],
        _ => return None,
    })
}

fn of_argument(command: &str, earlier: &[&[u8]]) -> Option<&'static [Source]> {
    Some(match (command, earlier) {
        ("status" | "doctor" | "why", _) => &[Source::Hosts, Source::Services, Source::Duties],
        ("force-leave", []) | ("rtt", [] | [_]) | ("voters", [b"set", ..]) | ("expel", [b"seal"]) => {
            &[Source::Hosts]
        }
        ("services", _) => &[Source::Services],
        ("jobs", _) => &[Source::Jobs],
        ("duties", []) => &[Source::Duties, Source::Verb("move")],
        ("duties", _) => &[Source::Duties],
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(line: &str) -> Option<Wanted> {
        wanted(&line.split(' ').map(OsString::from).collect::<Vec<_>>())
    }

    #[test]
    fn word_at_the_cursor_selects_the_names() {
        for (line, expected) in [
            ("status w", "[Hosts, Services, Duties] w"),
            ("doctor -security ", "[Hosts, Services, Duties] "),
            ("duties ", "[Duties, Verb(\"move\")] "),
            ("duties move vip -to ", "[Hosts] "),
            ("duties --move=v", "[Duties] v"),
            ("undrain -service=w", "[Services] w"),
            ("exec -service web -node w", "[Hosts] w"),
            ("voters set a b", "[Hosts] b"),
            ("help host-", "[Help] host-"),
            ("stat", ""),
            ("status -", ""),
            ("status -format ", ""),
            ("status -format=j", ""),
            ("voters ", ""),
            ("agent -node=", ""),
            ("members -service=", ""),
            ("exec ls -node=", ""),
            ("exec -- -node=", ""),
            ("help status ", ""),
        ] {
            let shown = |wanted: Wanted| format!("{:?} {}", wanted.sources, wanted.prefix.escape_ascii());
            assert_eq!(of(line).map_or_default(shown), expected, "{line}");
        }
    }

    #[test]
    fn agent_on_the_command_line_is_asked() {
        let rpc = of("why -rpc-addr a:1 --rpc-auth=secret w").expect("a name fits").rpc;
        assert_eq!(rpc.rpc_addr, Some("a:1".into()));
        assert_eq!(rpc.rpc_auth.as_ref().map(Secret::reveal), Some(&b"secret"[..]));
    }
}

//! What people type because they know Consul, systemctl, Docker or flock.
//!
//! A spelling that can mean only one thing is an alias, and runs. Any other gets a hint that names the right form.
//! Invariant: under the name `serf`, Serf's commands have no aliases. Under ours, an alias replaces only what Serf refuses.

pub(crate) mod commands;
pub(crate) mod flags;
pub(crate) mod topics;

use villein_model::text::suggest::nearest;

const SERF_COMMANDS: &str =
    "agent event force-leave info join keygen keys leave members monitor query reachability rtt tags version";

/// Whether Serf has this command too.
pub(crate) fn is_serfs(command: &str) -> bool {
    has(SERF_COMMANDS, command)
}

/// The name of which a word is a misspelling. A similar word with another beginning, or a very short one, is more likely
/// another word, and may mean the opposite: `unlock`, `-on`.
pub(crate) fn misspelling_of<'a>(word: &str, names: &[&'a str]) -> Option<&'a str> {
    let first = word.chars().next().filter(|_| word.len() > 2)?.to_ascii_lowercase();
    nearest(word, &names.iter().copied().filter(|name| name.starts_with(first)).collect::<Vec<_>>())
}

/// Whether a list that is separated by spaces has this word.
fn has(list: &str, word: &str) -> bool {
    list.split(' ').any(|one| one == word)
}

#[cfg(test)]
mod tests {
    use crate::{args, goflags};

    /// Asserts that the commands and flags in a hint exist. A flag belongs to the command that was named last.
    pub(super) fn assert_valid(command: &str, hint: &str) {
        let words: Vec<&str> = hint.split([' ', '\'', ',', '.', '=', ';', ':']).collect();
        let mut definition = args::command(command);
        for pair in words.windows(2) {
            if pair[0] == args::PROGRAM && !pair[1].is_empty() && pair[1] != "help" {
                definition = Some(args::command(pair[1]).expect(hint));
            } else if let Some((flag, _)) = goflags::parts(pair[1].as_bytes()) {
                assert!(
                    goflags::known(definition.as_ref().expect(hint), flag).is_some(),
                    "{command}: {hint}"
                );
            }
        }
    }
}

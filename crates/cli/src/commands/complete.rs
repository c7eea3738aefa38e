//! The hidden command that prints names for the completion scripts, one on each line.
//!
//! It exits with 0 if a name belongs at the cursor, even if it knows none, and otherwise with 1. Invariants: it prints no error,
//! it ends soon whatever the agent does, and no name has a character that means something to a shell.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::io::{self, Write};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use villein_client::catalog::Catalog;
use villein_client::{OwnerCheck, connect_quietly_with, is_current};
use villein_model::problem;
use villein_rpc::{Client, RpcError, Text};

use crate::args::{self, RpcArgs};
use crate::completion::{self, Source};
use crate::habits::topics;

/// First argument of the command. The words of the user's command line follow it.
pub(crate) const COMPLETE: &str = "complete-names";

/// Time for the agent to say what it knows itself. The user's shell waits meanwhile.
const AGENT_WAIT: Duration = Duration::from_secs(1);

/// Further time for the voters, who add the duties without a leader. A voter that is down would take seconds.
const VOTERS_WAIT: Duration = Duration::from_millis(200);

/// Returns the exit status.
pub(crate) fn run(words: &[OsString]) -> u8 {
    let Some(wanted) = completion::wanted(words) else { return 1 };

    let mut names: Vec<Text> =
        wanted.sources.iter().flat_map(|source| built_in(*source)).map(Text::from).collect();
    if !wanted.sources.contains(&Source::Help) {
        names.extend(ask_briefly(wanted.rpc, wanted.sources));
    }

    let matching = names.iter().filter(|name| name.starts_with(&wanted.prefix));
    let offered: BTreeSet<&str> =
        matching.filter_map(|name| str::from_utf8(name).ok()).filter(|name| is_inert(name)).collect();
    let text: String = offered.into_iter().flat_map(|name| [name, "\n"]).collect();
    // The shell may have stopped reading.
    let _ = io::stdout().write_all(text.as_bytes());
    0
}

fn built_in(source: Source) -> Vec<&'static str> {
    match source {
        Source::Help => args::NAMES.iter().copied().chain(topics::names()).chain(problem::codes()).collect(),
        Source::Verb(verb) => vec![verb],
        Source::Hosts | Source::Services | Source::Duties | Source::Jobs => Vec::new(),
    }
}

/// The names that arrive in time. The thread that waits for a hung agent ends with the process.
fn ask_briefly(rpc: RpcArgs, sources: &'static [Source]) -> Vec<Text> {
    let (sender, batches) = mpsc::channel();
    let _ = thread::Builder::new().spawn(move || {
        let mut client = connect_quietly_with(&rpc, OwnerCheck::ForToken)?;
        sender.send(known_to_agent(&mut client, sources).ok()?).ok()?;

        if sources.contains(&Source::Duties) && is_current(&mut client).ok()? {
            let leases = client.duties().ok()?.leases;
            sender.send(leases.into_iter().map(|duty| duty.name).collect()).ok()?;
        }
        Some(())
    });
    [AGENT_WAIT, VOTERS_WAIT]
        .into_iter()
        .map_while(|wait| batches.recv_timeout(wait).ok())
        .flatten()
        .collect()
}

/// The names for which the agent need not ask all voters.
fn known_to_agent(client: &mut Client, sources: &[Source]) -> Result<Vec<Text>, RpcError> {
    if sources == [Source::Jobs] {
        return Ok(super::jobs::fetch(client)?.jobs.into_iter().map(|job| job.name).collect());
    }

    let mut names = Vec::new();
    if sources.contains(&Source::Hosts) {
        names.extend(client.members()?.into_iter().map(|member| member.name));
    }
    if sources == [Source::Hosts] {
        return Ok(names);
    }

    let catalog = Catalog::of_names(client)?;
    if sources.contains(&Source::Services) {
        names.extend(catalog.service_names().map(Text::from));
    }
    if sources.contains(&Source::Duties) {
        names.extend(catalog.leaders.iter().map(|leader| leader.duty.clone()));
    }
    Ok(names)
}

/// Whether every shell takes a name as one literal argument, which is no flag. Other hosts choose these names, and bash
/// inserts a completion without quoting it.
fn is_inert(name: &str) -> bool {
    let is_plain = |character: char| character.is_alphanumeric() || "-_.:/+".contains(character);
    !name.is_empty() && !name.starts_with('-') && name.chars().all(is_plain)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_with_shell_syntax_is_not_offered() {
        assert!(["web-1.example", "db_2:a/b", "東京"].into_iter().all(is_inert));
        for name in [
            "", "-force", "a b", "a\nb", "a;b", "$(id)", "`id`", "a*", "~", "!!", "{a,b}", "=ls", "a'",
            "\x1b[2J",
        ] {
            assert!(!is_inert(name), "{name:?}");
        }
    }
}

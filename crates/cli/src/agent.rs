//! The `agent` command: starts an agent from the flags and runs it on the chosen event loop.
//!
//! A failed start prints one line on standard output. Its exit status is 1, or the one that `refusal` chooses for a
//! service manager.

pub(crate) mod refusal;
mod runtime;

use crate::flags::AgentArgs;
use villein_agent::internal::config::extension::NewKeys;
use villein_host::internal::os_words;
use villein_host::internal::start::start_agent;
use villein_host::start::Console;

/// Runs an agent with these flags. Returns the exit status.
pub(crate) fn run(args: &AgentArgs, new_flags: &NewKeys) -> u8 {
    let mut console = Console::of(&args.flags);
    let started = args
        .sources()
        .and_then(|sources| start_agent(sources, new_flags.clone(), &mut console, runtime::choose));
    match started {
        Ok((event_loop, boot)) => event_loop.run(boot).unwrap_or_else(|error| {
            console.say(&format!("Failed to start the Serf agent: {}", os_words(&error)));
            1
        }),
        Err(message) => {
            console.say(&message);
            refusal::status(args, new_flags, &message)
        }
    }
}

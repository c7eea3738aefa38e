//! The `agent` command: starts an agent from the flags and runs it on the chosen event loop.
//!
//! A failed start prints one line on standard output. Its exit status is 1, or the one that `refusal` chooses for a
//! service manager.

pub(crate) mod refusal;
mod runtime;

use crate::flags::AgentArgs;
use villein_agent::features::cluster::EXIT_RESTART;
use villein_config::Sources;
use villein_host::run::restart::restart;
use villein_host::start::{Console, start};
use villein_model::join_token::JoinToken;
use villein_rpc::system::os_words;

/// Runs an agent with these arguments. Returns the exit status.
pub(crate) fn run(args: &AgentArgs) -> u8 {
    villein_host::os::priority::raise();
    let mut console = Console::of(&args.flags);
    let started = args
        .sources()
        .map(|sources| Sources { is_binary: true, ..sources })
        .and_then(|sources| start(sources, &mut console, runtime::choose));
    match started {
        Ok((event_loop, boot)) => {
            let (verb, error) = match event_loop.run(boot) {
                Ok(EXIT_RESTART) => ("restart", restart()),
                Ok(status) => return status,
                Err(error) => ("start", error),
            };
            console.say(&format!("Failed to {verb} the Serf agent: {}", os_words(&error)));
            1
        }
        Err(message) => {
            let message = JoinToken::hide_in_message(&message);
            console.say(&message);
            refusal::status(args, &message)
        }
    }
}

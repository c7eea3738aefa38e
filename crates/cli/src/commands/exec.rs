//! `exec`: runs a command on other hosts, all at once or a few at a time, and prints the results.
//!
//! The local agent forwards each command to the target's agent. This process decides where and when commands start,
//! through the dispatcher of the `agent` crate. If it dies, no further commands start, and running ones continue.
//! `results` groups identical results and prints them. Invariant: each selected host appears in the output once.

mod driver;
mod key_file;
mod pace;
mod results;
mod signer;
mod ssh_agent;
mod targets;

use std::io::{self, Read, Write};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use signal_hook::consts::SIGINT;
use villein_agent::client::exec::{Dispatcher, natural_order};
use villein_client::catalog::Catalog;
use villein_client::{Failure, Outcome, connect, failed, warn};
use villein_config::lint::command::quoted;
use villein_config::lint::name;
use villein_core::time::Instant;
use villein_model::problem::listed;
use villein_model::text::escape;
use villein_rpc::request::{Exec, MemberFilter};
use villein_rpc::response::{Listing, Member};
use villein_rpc::{Client, RpcError, Text};

use self::driver::Driver;
use self::results::Printer;
use self::signer::Signer;
use super::{format_named, members};
use crate::args::ExecArgs;
use crate::extra_args;
use crate::terminal::Terminal;

/// Maximum concurrent hosts. Each uses one of the agent's connections.
const AT_ONCE: usize = 200;
/// Maximum bytes of standard input in flight to all hosts together.
const INPUT_UNDER_WAY: usize = 64 << 20;
/// Maximum size of standard input.
const INPUT: usize = 1 << 20;

/// Exit status if a selected host did not respond.
const NO_ANSWER: u8 = 2;

/// Runs the command. Errors go to standard error, because scripts may parse the results on standard output.
pub(crate) fn run(args: &ExecArgs, terminal: Option<Terminal>, out: &mut impl Write) -> Outcome {
    if args.words.is_empty() {
        return Err(Failure::Misuse(Some("A command must be specified.")));
    }
    perform(args, terminal, out).map_err(|failure| match failure {
        Failure::Message(text) => Failure::Remark(text),
        Failure::Misuse(Some(mistake)) => Failure::Remark(format!("{mistake}.").into()),
        other => other,
    })
}

fn perform(args: &ExecArgs, terminal: Option<Terminal>, out: &mut impl Write) -> Outcome {
    let format = format_named(&args.format).ok_or(Failure::Misuse(Some("-format must be text or json")))?;
    let time_limit =
        u64::try_from(args.timeout_ns).map_err(|_| Failure::Misuse(Some("-timeout cannot be negative")))?;
    let key = key_file::load(args.signing_key.as_deref()).map_err(|why| Failure::Message(why.into()))?;
    let input = if args.stdin { Some(standard_input()?) } else { None };
    let most = INPUT_UNDER_WAY / input.as_ref().map_or(1, Vec::len).max(1);
    let interrupted = Arc::new(AtomicBool::new(false));
    signal_hook::flag::register(SIGINT, interrupted.clone())?;
    let mut client = connect(&args.rpc)?;
    let Listing { members, incomplete } =
        list_hosts(&mut client, &args.services).map_err(failed("Error retrieving members"))?;
    if let Some(text) = members::incomplete_warning(&incomplete) {
        warn(text);
    }
    let members = targets::with_service(members, args)?;
    let targets = targets::select(args, members.clone())?;
    let pace = pace::of(args, time_limit, targets.asked.len(), most.min(AT_ONCE))?;
    let printer = Printer::new(format, args.each, terminal, targets.asked.len());
    let dispatcher = Dispatcher::new(targets, &pace, &members, Instant::ORIGIN)
        .map_err(|why| Failure::Message(why.into()))?;
    let request = Exec { command: args.words.clone(), input, user: user(), ..Exec::default() };
    let selector = targets::selector(args)?;
    let signer = key.map(|key| Signer::new(key, selector, &request)).transpose()?;
    let mut driver = Driver::new(dispatcher, printer, client, request, signer);
    let lost = driver.run(&interrupted, out);
    if driver.printer.is_idle() && lost.is_err() {
        return lost;
    }
    let status = driver.printer.finish(driver.dispatcher.targets(), &driver.dispatcher.not_started(), out)?;
    if let Some(text) = no_program(&args.words[0], &members).filter(|_| !driver.has_run) {
        warn(&text);
    }
    if let Some(text) = skipped_hosts(&driver.dispatcher.targets().drained) {
        warn(&text);
    }
    match lost {
        Err(Failure::Message(text)) => {
            warn(&String::from_utf8_lossy(&text));
            Err(Failure::Status(NO_ANSWER))
        }
        Err(failure) => Err(failure),
        Ok(()) if status == 0 => Ok(()),
        Ok(()) => Err(Failure::Status(status)),
    }
}

/// The last line of a run that has left hosts out. After a deployment, they would return with the old release.
fn skipped_hosts(drained: &[Text]) -> Option<String> {
    let (count, them) = match drained.len() {
        0 => return None,
        1 => ("1 drained host".to_owned(), "it"),
        count => (format!("{count} drained hosts"), "them"),
    };
    let mut names = drained.to_vec();
    names.sort_by_cached_key(natural_order);
    let names = listed(&names);
    let names = escape::line(names.as_bytes());
    Some(format!("Skipped {count}: {names}. The command has not run there; -all includes {them}."))
}

/// Hint for a first argument that is probably not a program name.
fn no_program(word: &Text, members: &[Member]) -> Option<String> {
    let names = name::names(&word.to_string());
    if names.is_empty()
        || !names.iter().all(|name| members.iter().any(|member| *member.name == *name.as_bytes()))
    {
        return extra_args::one_word(word);
    }
    let flags: Vec<String> = names.iter().map(|name| format!("-node={}", quoted(name))).collect();
    let what = if names.len() > 1 { "are members" } else { "is a member" };
    Some(format!("{} {what}: write {}.", names.join(", "), flags.join(" ")))
}

/// All members. Each has these services in its tag, wherever their instances travel.
fn list_hosts(client: &mut Client, services: &[Text]) -> Result<Listing, RpcError> {
    if services.is_empty() {
        return client.members_filtered(MemberFilter::default());
    }
    let catalog = Catalog::fetch(client, services)?;
    Ok(Listing { incomplete: catalog.incomplete.clone(), members: catalog.by_host() })
}

/// Reads what all commands get on their standard input.
fn standard_input() -> Result<Vec<u8>, Failure> {
    let mut input = Vec::new();
    io::stdin().lock().take(INPUT as u64 + 1).read_to_end(&mut input)?;
    if input.len() > INPUT {
        let why =
            "Standard input exceeds 1 MiB: put the data where the hosts can download it, and pass its URL.";
        return Err(Failure::Message(why.into()));
    }
    Ok(input)
}

/// Name of the user, for the logs of the other hosts.
fn user() -> Text {
    let user = villein_host::os::machine::user_name();
    match std::env::var("SUDO_USER") {
        Ok(behind) if !behind.is_empty() && behind != user => format!("{user} ({behind} with sudo)").into(),
        _ => user.into(),
    }
}

//! `wait`: blocks until enough members match, for scripts that depend on them.
//!
//! An agent that does not run yet has no members, so the command also waits for the agent.

use std::io::Write;
use std::thread;
use std::time::{Duration, Instant};

use villein_client::catalog::Catalog;
use villein_client::{Failure, Outcome, connect_without_secrets, failed, warn};
use villein_model::render::selector::{Choice, serves};
use villein_rpc::request::MemberFilter;
use villein_rpc::{Client, RpcError};

use super::tag_filter;
use super::waiting::poll_pause;
use crate::args::WaitArgs;

/// Beginning of the error for an expression that the agent cannot read.
const NO_EXPRESSION: &[u8] = b"Error retrieving members: Failed to compile";

pub(crate) fn run(args: &WaitArgs, out: &mut impl Write) -> Outcome {
    if !args.words.is_empty() {
        return Err(Failure::Misuse(Some(
            "wait takes no arguments: write -service=NAME, or select members with -name, -tag and -status.",
        )));
    }
    // Only the healthy instances of a service count anyway.
    let status = match &*args.status {
        b"well" | b"healthy" if !args.services.is_empty() => "alive".into(),
        b"any" => villein_rpc::Text::default(),
        _ => args.status.clone(),
    };
    let filter = MemberFilter { tags: tag_filter(&args.tags)?, status, name: args.name.clone() };
    let choices = args.services.iter().map(|name| Choice::new(&filter, Some(name)));
    let choices: Vec<Choice> =
        choices.collect::<Result<_, _>>().map_err(|why| Failure::Remark(why.into()))?;
    let wanted = usize::try_from(args.count).map_err(|_| {
        Failure::Remark("-count cannot be negative: write the number of members to wait for.".into())
    })?;
    let nanos = u64::try_from(args.timeout_ns).map_err(|_| {
        Failure::Remark("-timeout cannot be negative: write 0 to wait without a limit.".into())
    })?;
    if wanted == 0 {
        warn("-count is a minimum, so 0 never waits. To wait for a host to go, write -status='left|failed'.");
    }
    let limit = (nanos > 0).then(|| Duration::from_nanos(nanos));
    let begin = Instant::now();
    let mut client: Option<Client> = None;
    loop {
        let counted = if choices.is_empty() {
            ask(&mut client, args, |client| client.members_filtered(filter.clone()))
                .map(|listing| listing.members.len())
        } else {
            // The agent does not know that tags of a service count too.
            ask(&mut client, args, |client| Catalog::of_services(client, &args.services))
                .map(|catalog| fewest_healthy(&choices, &catalog))
        };
        if let Ok(count) = counted
            && count >= wanted
        {
            writeln!(out, "{count}")?;
            return Ok(());
        }
        let pause = poll_pause(begin.elapsed());
        // Waiting does not help with an invalid expression, or with an agent that needs an upgrade.
        let is_in_vain = matches!(&counted, Err(Failure::Message(why))
            if why.starts_with(NO_EXPRESSION) || why == villein_client::AGENT_TOO_OLD.as_bytes());
        if is_in_vain || limit.is_some_and(|limit| begin.elapsed() + pause > limit) {
            let Ok(count) = counted else { return counted.map(drop) };
            writeln!(out, "{count}")?;
            let note =
                if choices.is_empty() || count == 0 { "" } else { " -count counts hosts, not instances." };
            return Err(Failure::Remark(
                format!("Timed out: {count} of the required {wanted} members match.{note}").into(),
            ));
        }
        thread::sleep(pause);
    }
}

/// Number of healthy hosts of the service that has the fewest.
fn fewest_healthy(choices: &[Choice], Catalog { members, services, .. }: &Catalog) -> usize {
    let healthy = |choice: &Choice| members.iter().filter(|member| serves(choice, member, services)).count();
    choices.iter().map(healthy).min().unwrap_or(0)
}

/// Makes a request. After a lost connection, the next call reconnects.
fn ask<T>(
    client: &mut Option<Client>,
    args: &WaitArgs,
    request: impl FnOnce(&mut Client) -> Result<T, RpcError>,
) -> Result<T, Failure> {
    let connected = match client {
        Some(connected) => connected,
        None => client.insert(connect_without_secrets(&args.rpc)?),
    };
    let result = request(connected);
    if matches!(result, Err(ref error) if !matches!(error, RpcError::Refused(_))) {
        *client = None;
    }
    result.map_err(failed("Error retrieving members"))
}

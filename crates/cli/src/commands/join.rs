//! `join`: tells the agent to contact other agents (cli.md 5.5).

use std::collections::BTreeSet;
use std::io::Write;

use villein_agent::internal::config::lint::address::{self, Purpose};
use villein_agent::internal::model::join_token::JoinToken;
use villein_agent::internal::text::escape;
use villein_rpc::Text;
use villein_rpc::request::{Join, MemberFilter};

use super::{Failure, Outcome, connect_as_serf, enrollment, failed, succeed, warn};
use crate::args::JoinArgs;

pub(crate) fn run(args: &JoinArgs, out: &mut impl Write) -> Outcome {
    let path = args.token_file.iter().map(|path| path.as_os_str().as_encoded_bytes());
    if args.words.iter().map(|word| &word[..]).chain(path).any(JoinToken::is_like) {
        return Err(Failure::Misuse(Some(
            "A join token is secret: pass it on standard input, with -token-file=-.",
        )));
    }
    if args.token_file.is_some() && args.replay {
        return Err(Failure::Misuse(Some("-token-file cannot be combined with -replay.")));
    }
    if args.token_file.is_none() && args.words.is_empty() {
        return Err(Failure::Misuse(Some("At least one address to join must be specified.")));
    }
    let before = args.detailed_exitcode.then(|| live_members(args)).transpose()?;
    match &args.token_file {
        Some(path) => enrollment::join(&args.rpc, path, &args.words, out)?,
        None => contact(args, out)?,
    }
    before.map_or(Ok(()), |before| succeed(!live_members(args)?.is_subset(&before)))
}

fn live_members(args: &JoinArgs) -> Result<BTreeSet<Text>, Failure> {
    let listing = connect_as_serf(&args.rpc)?.members_filtered(MemberFilter::default());
    let members = listing.map_err(failed("Error retrieving members"))?.members;
    Ok(members.into_iter().filter(|member| member.status == "alive").map(|member| member.name).collect())
}

fn contact(args: &JoinArgs, out: &mut impl Write) -> Outcome {
    let request = Join { existing: args.words.clone(), replay: args.replay };
    let joined = connect_as_serf(&args.rpc)?.join(request);
    if joined.is_err() {
        for flaw in args.words.iter().filter_map(|word| address::flaw(&escape::line(word), Purpose::Join)) {
            warn(&format!("{}: {}.", flaw.reason, flaw.remedy));
        }
    }
    let contacted = joined.map_err(failed("Error joining the cluster"))?;
    writeln!(out, "Successfully joined cluster by contacting {contacted} nodes.")?;
    Ok(())
}

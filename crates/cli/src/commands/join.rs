//! `join`: tells the agent to contact other agents (cli.md 5.5).

use std::collections::BTreeSet;
use std::io::Write;

use villein_client::{Failure, Outcome, connect_as_serf, failed, warn};
use villein_config::lint::address::{self, Purpose};
use villein_core::wire::serf::StreamRefusal;
use villein_model::join_token::JoinToken;
use villein_model::text::escape;
use villein_rpc::request::{Join, MemberFilter};
use villein_rpc::{RpcError, Text};

use super::{enrollment, firewall, succeed};
use crate::args::JoinArgs;
use crate::persona::Persona;

pub(crate) fn run(args: &JoinArgs, persona: Persona, out: &mut impl Write) -> Outcome {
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
        None => contact(args, persona, out)?,
    }
    before.map_or(Ok(()), |before| succeed(!live_members(args)?.is_subset(&before)))
}

fn live_members(args: &JoinArgs) -> Result<BTreeSet<Text>, Failure> {
    let listing = connect_as_serf(&args.rpc)?.members_filtered(MemberFilter::default());
    let members = listing.map_err(failed("Error retrieving members"))?.members;
    Ok(members.into_iter().filter(|member| member.status == "alive").map(|member| member.name).collect())
}

fn contact(args: &JoinArgs, persona: Persona, out: &mut impl Write) -> Outcome {
    let request = Join { existing: args.words.clone(), replay: args.replay };
    let joined = connect_as_serf(&args.rpc)?.join(request);
    if joined.is_err() {
        for flaw in args.words.iter().filter_map(|word| address::flaw(&escape::line(word), Purpose::Join)) {
            warn(&format!("{}: {}.", flaw.reason, flaw.remedy));
        }
    }
    if persona == Persona::Villein
        && let Err(RpcError::Refused(why)) = &joined
        && let Some(hint) = key_hint(&why.to_string()).or_else(|| firewall::hint(&why.to_string()))
    {
        warn(&hint);
    }

    let contacted = joined.map_err(failed("Error joining the cluster"))?;
    writeln!(out, "Successfully joined cluster by contacting {contacted} nodes.")?;
    if persona == Persona::Villein {
        firewall::warn_if_blocked(&args.rpc, &args.words);
    }
    Ok(())
}

/// What to do if the hosts have no key in common. RPC has no error codes, but these texts are Serf's, and frozen (agent.md 5.3).
fn key_hint(error: &str) -> Option<String> {
    let cases = [
        (StreamRefusal::Encrypted, "That cluster is encrypted, and this host has no key"),
        (StreamRefusal::NotEncrypted, "This host uses encryption, and the other host has no key"),
        (StreamRefusal::Undecryptable, "The two hosts have different encryption keys"),
    ];
    let (_, cause) = cases.into_iter().find(|(refusal, _)| error.contains(&refusal.to_string()))?;
    Some(format!(
        "{cause}.\nRun 'villein token' on a member. Then run 'villein join -token-file=-' on the new host, and paste the token.\n\
         If you configure encrypt_key instead, give the new host the cluster's key, and restart its agent."
    ))
}

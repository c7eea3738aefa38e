//! `join`: tells the agent to contact other agents (cli.md 5.5).

use std::io::Write;

use villein_agent::internal::config::lint::address::{self, Purpose};
use villein_agent::internal::model::join_token::JoinToken;
use villein_agent::internal::text::escape;
use villein_rpc::request::Join;

use super::{Failure, Outcome, connect_as_serf, enrollment, failed, warn};
use crate::args::JoinArgs;

pub(crate) fn run(args: &JoinArgs, out: &mut impl Write) -> Outcome {
    let path = args.token_file.iter().map(|path| path.as_os_str().as_encoded_bytes());
    if args.words.iter().map(|word| &word[..]).chain(path).any(JoinToken::is_like) {
        return Err(Failure::Misuse(Some(
            "A join token is secret: pass it on standard input, with -token-file=-.",
        )));
    }
    if let Some(path) = &args.token_file {
        if !args.words.is_empty() || args.replay {
            return Err(Failure::Misuse(Some("-token-file cannot be combined with addresses or -replay.")));
        }
        return enrollment::join(&args.rpc, path, out);
    }
    if args.words.is_empty() {
        return Err(Failure::Misuse(Some("At least one address to join must be specified.")));
    }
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

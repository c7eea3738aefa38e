//! `join`: tells the agent to contact other agents (cli.md 5.5).

use std::io::Write;

use villein_agent::internal::config::lint::address::{self, Purpose};
use villein_agent::internal::text::escape;
use villein_rpc::request::Join;

use super::{Failure, Outcome, connect_as_serf, failed, warn};
use crate::args::JoinArgs;

pub(crate) fn run(args: &JoinArgs, out: &mut impl Write) -> Outcome {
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

//! `leave`: makes the agent leave the cluster and exit (cli.md 5.6).

use std::io::Write;

use villein_client::{Outcome, connect_as_serf, failed, margin, warn};
use villein_model::text::escape;
use villein_rpc::voters::intent;

use crate::args::LeaveArgs;

pub(crate) fn run(args: &LeaveArgs, out: &mut impl Write) -> Outcome {
    let mut client = connect_as_serf(&args.rpc)?;
    // If this fails, so does the leave itself, with a better message.
    let margin = margin::ask(&mut client, intent::LEAVE, true).ok().flatten().unwrap_or_default();
    if !margin.warning.is_empty() {
        warn(&format!("Warning: {}", escape::line(&margin.warning)));
    }
    client.leave().map_err(failed("Error leaving"))?;
    writeln!(out, "Graceful leave complete")?;
    Ok(())
}

//! `force-leave`: marks failed members as left (cli.md 5.7). Prints nothing on success, except a warning for an unknown
//! name, and what becomes of a vote.

use villein_rpc::request::ForceLeave;
use villein_rpc::{RpcError, Text};

use super::{Failure, Outcome, connect_as_serf, failed, unknown_member, voters, warn};
use crate::args::ForceLeaveArgs;

/// Under Serf's name the command takes one member, as Serf's does.
pub(crate) fn run(args: &ForceLeaveArgs, is_classic: bool) -> Outcome {
    let has_misplaced_flag = args.words.iter().skip(1).any(|word| word.starts_with(b"-"));
    if args.words.is_empty() || has_misplaced_flag || is_classic && args.words.len() > 1 {
        return Err(Failure::Misuse(Some("A node name must be specified to force leave.")));
    }
    let mut client = connect_as_serf(&args.rpc)?;
    // The members are listed first, because a prune removes the member from the list. If the agent refuses the list, it
    // refuses the command itself in the same way.
    let members = match client.members() {
        Ok(members) => Some(members),
        Err(RpcError::Refused(_)) => None,
        Err(error) => return Err(failed("Error force leaving")(error)),
    };
    let before = voters::managed(&mut client);
    for node in &args.words {
        let request = ForceLeave { node: node.clone(), prune: args.prune };
        client.force_leave(request).map_err(failed("Error force leaving"))?;
        // An unknown name is still a success, and the warning goes to stderr, because scripts may rely on both.
        if let Some(text) = members.as_ref().and_then(|members| unknown_member(members, node)) {
            warn(&text);
        }
    }
    if let Some(before) = before {
        // A live member refutes its removal.
        let is_alive = |name: &Text| {
            members.iter().flatten().any(|member| member.name == *name && member.status == "alive")
        };
        let removed: Vec<Text> = args.words.iter().filter(|name| !is_alive(name)).cloned().collect();
        voters::await_removal(&mut client, &before, &removed);
    }
    Ok(())
}

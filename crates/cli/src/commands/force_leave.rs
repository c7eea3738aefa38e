//! `force-leave`: declares a failed member gone (cli.md 5.7). Success prints nothing, except a remark if no member has
//! that name.

use villein_rpc::RpcError;
use villein_rpc::request::ForceLeave;

use super::{Failure, Outcome, connect, failed, unknown_member, warn};
use crate::args::ForceLeaveArgs;

pub(crate) fn run(args: &ForceLeaveArgs) -> Outcome {
    let [node] = &args.words[..] else {
        return Err(Failure::Misuse(Some("A node name must be specified to force leave.")));
    };
    let mut client = connect(&args.rpc)?;
    // The members are listed first, because a prune removes the member from the list. If the agent refuses the list, it
    // refuses the command itself in the same way.
    let unknown = match client.members() {
        Ok(members) => unknown_member(&members, node),
        Err(RpcError::Refused(_)) => None,
        Err(error) => return Err(failed("Error force leaving")(error)),
    };
    let request = ForceLeave { node: node.clone(), prune: args.prune };
    client.force_leave(request).map_err(failed("Error force leaving"))?;
    // An unknown name is still a success, and the remark goes to stderr, because scripts may rely on both.
    if let Some(text) = &unknown {
        warn(text);
    }
    Ok(())
}

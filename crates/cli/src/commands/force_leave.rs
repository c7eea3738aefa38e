//! `force-leave`: marks failed members as left (cli.md 5.7). Prints nothing on success, except a warning for an unknown
//! name or a live member, and what becomes of a vote.

use std::thread;
use std::time::{Duration, Instant};

use villein_client::{Failure, Outcome, connect_as_serf, failed, warn};
use villein_core::gotext::quote;
use villein_rpc::request::ForceLeave;
use villein_rpc::{Client, RpcError, Text};

use super::{unknown_member, voters};
use crate::args::ForceLeaveArgs;
use crate::persona::Persona;

/// How long a member may take to refute its removal, or to be found gone.
const PATIENCE: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(100);

/// Under Serf's name the command takes one member, as Serf's does.
pub(crate) fn run(args: &ForceLeaveArgs, persona: Persona) -> Outcome {
    let has_misplaced_flag = args.words.iter().skip(1).any(|word| word.starts_with(b"-"));
    if args.words.is_empty() || has_misplaced_flag || persona == Persona::Serf && args.words.len() > 1 {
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

    // A live member refutes its removal.
    let (alive, mut removed): (Vec<Text>, Vec<Text>) = args.words.iter().cloned().partition(|name| {
        members.iter().flatten().any(|member| member.name == *name && member.status == "alive")
    });
    if persona == Persona::Villein && !alive.is_empty() {
        let staying = staying(&mut client, &alive);
        for name in &staying {
            warn(&format!(
                "{} is alive, and stays a member while its agent runs. To remove it, run 'villein leave' on that host.",
                quote(name)
            ));
        }
        removed.extend(alive.into_iter().filter(|name| !staying.contains(name)));
    }
    if let Some(before) = before {
        voters::await_removal(&mut client, &before, &removed);
    }
    Ok(())
}

/// Those among `names` that the command has not removed. A member is also listed as alive if its agent has just stopped, or if
/// it was known only from the snapshot.
fn staying(client: &mut Client, names: &[Text]) -> Vec<Text> {
    let began = Instant::now();
    loop {
        let Ok(mut members) = client.members() else { return names.to_vec() };
        members.retain(|member| {
            names.contains(&member.name) && (member.status == "alive" || member.status == "leaving")
        });
        if members.iter().all(|member| member.status == "alive") || began.elapsed() > PATIENCE {
            return members.into_iter().map(|member| member.name).collect();
        }
        thread::sleep(POLL);
    }
}

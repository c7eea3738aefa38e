//! What `force-leave` says about the votes of the hosts that it removes. The removal has succeeded, so nothing here fails.

use std::thread;
use std::time::{Duration, Instant};

use villein_client::{is_current, warn};
use villein_rpc::voters::{VoterInfo, Voters};
use villein_rpc::{Client, Text};

use super::{PATIENCE, fetch, listing};
use crate::commands::waiting::poll_pause;

/// Time in which an election ends, and in which the leader has acted on a removal.
const REACTION: Duration = Duration::from_secs(8);

/// The voters; `None` if the cluster does not manage them, or the agent is not current.
pub(in crate::commands) fn managed(client: &mut Client) -> Option<Voters> {
    if !is_current(client).ok()? {
        return None;
    }
    fetch(client).ok().filter(|voters| !voters.store.is_empty())
}

/// Waits until these hosts no longer vote, so that the next command of a script finds the quorum intact.
pub(in crate::commands) fn await_removal(client: &mut Client, before: &Voters, removed: &[Text]) {
    let lost: Vec<&VoterInfo> = voting(before).filter(|voter| removed.contains(&voter.node)).collect();
    if lost.is_empty() {
        return;
    }
    let names = listing::names(&lost.iter().map(|voter| voter.node.clone()).collect::<Vec<_>>());
    if !before.pinned.is_empty() && !before.leader.is_empty() {
        return warn(&format!(
            "Warning: {names} stays a voter, because the voters are pinned. Change them with 'villein voters set' or 'villein voters auto'."
        ));
    }
    let (began, mut busy_at) = (Instant::now(), Instant::now());
    while let Ok(now) = fetch(client) {
        let remains = now.voters.iter().any(|voter| lost.iter().any(|lost| lost.id == voter.id));
        if !remains && now.change.is_empty() && !now.leader.is_empty() {
            return warn(&result(&names, before, &now));
        }
        if !now.change.is_empty() {
            busy_at = Instant::now();
        }
        if now.leader.is_empty() && busy_at.elapsed() > REACTION {
            return warn(&format!(
                "Warning: the voters have no quorum, so {names} keeps its vote. Start the other voters. If they are lost for good, \
                 run 'villein voters recover'."
            ));
        }
        if busy_at.elapsed() > REACTION || began.elapsed() > PATIENCE {
            return warn(&format!("Warning: {names} is still among the voters. See 'villein voters'."));
        }
        thread::sleep(poll_pause(began.elapsed()));
    }
}

fn voting(all: &Voters) -> impl Iterator<Item = &VoterInfo> {
    all.voters.iter().filter(|voter| voter.role != "learner")
}

fn result(removed: &str, before: &Voters, now: &Voters) -> String {
    let names = listing::names(&voting(now).map(|voter| voter.node.clone()).collect::<Vec<_>>());
    let count = voting(now).count();
    if count < voting(before).filter(|voter| voter.role != "leaving").count() {
        let voters = if count == 1 { "is now 1 voter".to_owned() } else { format!("are now {count} voters") };
        format!(
            "No host could take the vote of {removed}, so there {voters}: {names}. {}",
            listing::tolerance(now)
        )
    } else {
        format!("The vote of {removed} has moved. The voters are now {names}.")
    }
}

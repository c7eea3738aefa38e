//! What `voters` prints.

use std::time::Duration;

use villein_core::gotext::duration;
use villein_model::problem::listed;
use villein_model::text::escape;
use villein_model::text::time::span;
use villein_rpc::Text;
use villein_rpc::voters::{VoterInfo, Voters, VotersChanged};

use crate::output::table;

pub(super) fn names(names: &[Text]) -> String {
    names.iter().map(|name| escape::line(name)).collect::<Vec<_>>().join(", ")
}

pub(super) fn text(all: &Voters) -> String {
    if all.voters.is_empty() {
        return "This cluster has no voters, so it has no locks or keys, and runs only duties that need no quorum. To get voters, run 'villein init' on one host.\n\
                If all its hosts were renamed or restored, run 'villein voters recover' instead. With bootstrap_expect or store_id, see 'villein status'.\n".to_owned();
    }
    let has_zones = all.voters.iter().any(|voter| !voter.zone.is_empty());
    let row = |VoterInfo { node, address, zone, role, why, .. }: &VoterInfo| {
        let leads = *node == all.leader && why.is_empty();
        let [node, address, zone, role, why] =
            [node, address, zone, role, why].map(|text| escape::line(text).replace('|', "\\x7c"));
        let zone = if has_zones { format!("{zone}|") } else { String::new() };
        let state = if why.is_empty() { "up".to_owned() } else { format!("down: {why}") };
        format!("{node}|{address}|{zone}{role}{}|{state}", if leads { ", leader" } else { "" }).into_bytes()
    };
    let mut lines =
        vec![String::from_utf8_lossy(&table(&all.voters.iter().map(row).collect::<Vec<_>>())).into_owned()];
    if all.is_observed && all.stalled == 0 {
        lines.push(format!(
            "The last entry was committed {} ago.",
            span(Duration::from_secs(all.last_commit))
        ));
    }
    // If nothing needs attention, this is the last line, which scripts rely on.
    lines.push(tolerance(all));
    lines.extend(match () {
        () if all.store.is_empty() => Some(
            "These are the hosts in lease_voters. After 'villein init', the cluster replaces lost voters."
                .to_owned(),
        ),
        () if all.leader.is_empty() => Some(
            "No leader answers, so a replica that is up may still hang; see 'villein status'. If most voters are lost for good, run 'villein voters recover'.".to_owned(),
        ),
        () if !all.change.is_empty() => Some(progress(all)),
        () if all.pinned.is_empty() && all.voters.iter().filter(|voter| voter.role != "learner").count() == 1 => {
            Some("There will be three voters once three hosts can vote.".to_owned())
        }
        () => None,
    });
    if !all.pinned.is_empty() {
        lines.push(format!(
            "Pinned to {}, so lost voters are not replaced. 'villein voters auto' undoes that.",
            names(&all.pinned)
        ));
    }
    lines.join("\n") + "\n"
}

pub(super) fn tolerance(all: &Voters) -> String {
    match all.tolerates {
        // The others may have one without this host.
        ..0 if all.store.is_empty() => "No quorum answers this host, so no duty can run on it.".to_owned(),
        // Leases need only the agents of the voters.
        ..0 if all.leader.is_empty() => {
            "No quorum answers this host, so it can use no keys. 'villein duties' shows whether duties still run.".to_owned()
        }
        ..0 if all.stalled > 0 => format!(
            "No quorum stores entries: one has been waiting for {}, so no key can be written.",
            span(Duration::from_secs(all.stalled))
        ),
        ..0 => "No quorum: no duty can run.".to_owned(),
        0 => "The quorum tolerates no failure.".to_owned(),
        1 => "The quorum tolerates 1 failure.".to_owned(),
        count => format!("The quorum tolerates {count} failures."),
    }
}

pub(super) fn progress(Voters { change, seconds, .. }: &Voters) -> String {
    let left = if *seconds == 0 {
        String::new()
    } else {
        format!(" (at most {})", duration(Duration::from_secs(*seconds)))
    };
    format!("Changing: {}{left}.", escape::line(change))
}

/// What an operator must know before a recovery.
pub(super) fn recovery(
    VotersChanged { lost, source, seconds, unowned, is_new_store, passed_over, unknown, .. }: &VotersChanged,
) -> String {
    let voters = match &lost[..] {
        lost if *is_new_store => {
            let silent = if lost.is_empty() {
                String::new()
            } else {
                format!(" These do not answer: {}", names(lost))
            };
            format!(
                "No member knows the store's voters, so this founds a new store.{silent}\n\n\
                 If the earlier cluster still runs, join it instead. Two stores never merge, and each runs the duties."
            )
        }
        [] => "All voters answer, but too few of their replicas run.".to_owned(),
        lost => format!(
            "These voters are lost: {}\n\n\
             Make sure that their machines are off, unless they are members again after a rename, a restore or a reinstallation.\n\
             Until a lost voter reaches a recovered member, it can still grant leases, and a duty could run twice. So remove\n\
             /var/lib/villein/snapshot.voter before its agent starts again. Keep snapshot.store, which may have the last changes.",
            names(lost)
        ),
    };
    let log = match &**source {
        [] => "No host has reported a copy of the store, so it starts empty.".to_owned(),
        source if !unowned.is_empty() => format!(
            "The store continues from a log on {} that was {}. It may lack the last changes.",
            escape::line(source),
            escape::line(unowned)
        ),
        source => format!(
            "The store continues from the copy on {}, which may lack the last changes.",
            escape::line(source)
        ),
    };
    let unknown = match &unknown[..] {
        [] => String::new(),
        hosts => {
            format!("\nIt is unknown whether there is a log on {}.", escape::line(listed(hosts).as_bytes()))
        }
    };
    let warning = match &passed_over[..] {
        [] => String::new(),
        hosts => format!(
            "\n\nWarning: the logs on these hosts may have entries that the store will lack: {}\n\
             They will be set aside. Do not reset these hosts before you have saved their keys; 'villein doctor' will say how.",
            names(hosts)
        ),
    };
    let wait = duration(Duration::from_secs(*seconds));
    format!(
        "{voters}\n\n{log}{unknown}\nThe cluster then chooses its own voters. All leases end, and duties start again after about {wait}.{warning}"
    )
}

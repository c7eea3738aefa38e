//! Findings of the agent about its own host.

use super::findings::{Finding, Weight};
use crate::cx::Cx;
use crate::escape;
use crate::follow::host::OUT;
use crate::limits::{FINDING_NAMES, HANDLER_STILL_RUNNING};
use villein_core::member::Status;
use villein_core::text::Text;

/// Remedy for hosts without a common key.
pub(super) const NO_KEY: &str = "on the host that was away when the key was changed: stop the agent, copy the keyring file of a member to it, and start it";

pub(super) fn findings(cx: &Cx<'_>) -> Vec<Finding> {
    let local = cx.node.local_member();
    let about = |weight, what: String, remedy: &str| Finding::new(weight, &local.name, &what, remedy);
    let noted = |note: &str| cx.counters.notes.get(note).copied().unwrap_or(0);
    let mut found = super::duties::of_host(cx);
    found.extend(super::network::findings(cx));
    let (alive, failed) = (cx.node.live_nodes(), cx.node.stats().failed);
    if cx.doubt.is_none() && failed > alive {
        let what = format!("{failed} members count as failed, and {alive} as alive");
        found.push(about(
            Weight::Odd,
            what,
            "if the others run, this host is on the smaller side of a split network",
        ));
    }
    if cx.node.strangers().next().is_some() {
        let hosts: Vec<String> =
            cx.node.strangers().take(FINDING_NAMES).map(|host| host.to_string()).collect();
        let what = format!("{} and this host have no encryption key in common", hosts.join(", "));
        found.push(about(Weight::Bad, what, NO_KEY));
    }
    found.extend(of_files(cx));
    if let Some(why) = local.tags.get(&Text::from(OUT)) {
        found.push(about(
            Weight::Odd,
            format!("this host takes no work: {why}"),
            "'villein drain -off' ends a drain",
        ));
    }
    if let Some((since, command)) = &cx.counters.oldest_script
        && cx.clock.now.since(*since) >= HANDLER_STILL_RUNNING[0]
    {
        let minutes = cx.clock.now.since(*since).as_secs() / 60;
        let what = format!("the handler {} has been running for {minutes} min", escape::line(command));
        found.push(about(Weight::Odd, what, "end it if it hangs, and give it a 'timeout'"));
    }
    if let Some(hosts) = open_hosts(cx) {
        let what = format!(
            "{hosts} may let all its users change the keys of the cluster, and so run what this host allows ('exec')"
        );
        found.push(about(Weight::Odd, what, "run this version of Villein there, or set rpc_auth on it"));
    }
    let failed = noted("SnapshotFailed");
    if failed > 0 {
        let what = format!("the snapshot could not be written {failed} times since the start");
        found.push(about(Weight::Odd, what, "make room on its disk; the log has the reason"));
    }
    if cx.counters.overflow > 0 {
        let what =
            format!("{} packets came faster than they were handled, and were dropped", cx.counters.overflow);
        found.push(about(Weight::Odd, what, "look what else keeps the processors of this host busy"));
    }
    found
}

/// Findings about files that follow the cluster.
fn of_files(cx: &Cx<'_>) -> Vec<Finding> {
    let name = cx.node.local_member().name;
    let unwritten = cx.counters.files.iter().filter(|(_, state)| state.starts_with("not written"));
    let unwritten = unwritten.map(|(path, state)| {
        Finding::new(
            Weight::Bad,
            &name,
            &format!("{path} is {state}"),
            "correct that; the agent tries again by itself",
        )
    });
    let remedy = "correct the member, or the file or its template and then reload the agent";
    let remarks = cx.counters.file_remarks.values().flatten();
    unwritten.chain(remarks.map(|what| Finding::new(Weight::Odd, &name, what, remedy))).collect()
}

/// Live members whose agents give keys to every user of their host, if this host runs commands for others: those of Serf,
/// and of Villein before 0.2.
fn open_hosts(cx: &Cx<'_>) -> Option<String> {
    // The snapshot does not say which program a member has.
    let is_met = |name: &[u8]| !cx.node.awaits(name) && cx.node.absence(name).is_none();
    let open = cx.node.members().filter(|member| {
        member.status == Status::Alive && !member.versions.take_calls() && is_met(&member.name)
    });
    let names: Vec<String> =
        open.take(FINDING_NAMES).map(|member| escape::line(&member.name).into_owned()).collect();
    (cx.config.exec.is_on() && !names.is_empty()).then(|| names.join(", "))
}

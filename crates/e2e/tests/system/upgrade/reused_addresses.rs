//! Another cluster, of the latest release or of Serf, takes over the address of a seed.

use crate::harness::members;
use crate::harness::releases::released_binary;
use crate::support::{Agent, Program, TempDir, client, count, wait_until};
use std::process::Command;

fn start(program: &str, ip: &str, name: &str, flags: &[&str]) -> Agent {
    let (mut command, rpc) = (Command::new(program), format!("{ip}:7373"));
    command.args(["agent", "-node", name, "-bind", ip, "-rpc-addr", &rpc]).args(flags);
    let agent = Agent::spawn(command, &rpc);
    agent.wait_for(&format!("EventMemberJoin: {name} "));
    agent
}

fn alive(agent: &Agent) -> String {
    let listed = members(&client(Program::Villein, agent, &["members", "-status=alive"]).stdout);
    listed.iter().filter_map(|line| line.split(' ').next()).collect::<Vec<_>>().join(" ")
}

/// A seed leaves, and a host of a cluster of `program` gets its address.
pub(crate) fn two_clusters_stay_two(program: &str, net: &str) {
    let (ours, ip) = (Program::Villein.path(), |last: u8| format!("{net}.{last}"));
    let dir = TempDir::new(&format!("reused-{net}"));
    let (retry, snapshot) =
        (format!("-retry-join={}", ip(3)), format!("-snapshot={}", dir.path("s").display()));
    let flags = [&*retry, "-retry-interval=1s", &snapshot];
    let mut seed = start(ours, &ip(3), "dev3", &[]);
    let (mut kept, plain) = (start(ours, &ip(1), "dev1", &flags), start(ours, &ip(2), "dev2", &flags[..2]));
    wait_until("they are a cluster", || alive(&kept) == "dev1 dev2 dev3", || alive(&kept));
    plain.wait_for("Join completed");
    kept.signal("TERM");
    kept.wait();
    let spare = start(ours, &ip(4), "dev4", &["-join", &ip(2)]);
    seed.signal("INT");
    seed.wait();

    let first = start(program, &ip(9), "prod1", &[]);
    let _heir = start(program, &ip(3), "prod2", &["-join", &ip(9)]);
    let kept = start(ours, &ip(1), "dev1", &flags);
    let named = format!("ignoring prod2 at {}:7946: it belongs to a different cluster", ip(3));
    for agent in [&kept, &plain] {
        agent.wait_for(&named);
        assert_eq!(count(&agent.output(), &named), 1);
    }
    assert_eq!([alive(&spare), alive(&first)], ["dev1 dev2 dev4", "prod1 prod2"], "{program}");
}

#[test]
fn foreign_cluster_at_a_seed_address_is_not_joined() {
    if let Some(program) = released_binary() {
        two_clusters_stay_two(&program, "127.83.3");
    }
}

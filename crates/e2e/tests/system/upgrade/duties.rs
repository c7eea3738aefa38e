//! Duties in a cluster with Serf and the latest release.

use crate::harness::gateways::{FIRST, Gateways, V4, hold_address_duty};
use crate::harness::releases::released_binary;
use crate::harness::{has_serf, on_every_runtime};
use crate::support::{Agent, Program, Runtime, TempDir, run, wait_until};
use std::process::Command;

on_every_runtime! {
    duty_stays_put_across_restarts,
}

/// The voters are one agent of this build and two of the release. A further agent of the release and one of Serf are members.
fn duty_stays_put_across_restarts(runtime: Runtime) {
    let Some(old) = released_binary().filter(|_| has_serf()) else { return };
    let dir = TempDir::new("duties-releases");
    let ip = |number: usize| runtime.here(&format!("127.51.80.{}", number + 1));
    // The lease leaves a busy machine twelve seconds for a restart.
    let text = r#"{"lease_voters": ["a", "b", "c"], "lease_time": "20s", "duties": [{"name": "x",
        "start": "touch on.$SERF_SELF_NAME; echo on.* >>journal", "stop": "rm -f on.$SERF_SELF_NAME"}]}"#;
    std::fs::write(dir.path("agent.json"), text).expect("the directory can be written");
    let programs = [Program::Villein.path(), &old, &old, &old, Program::Serf.path()];
    let start = |at: usize| {
        let (name, rpc) = (["a", "b", "c", "d", "e"][at], format!("{}:7373", ip(at)));
        let mut command = Command::new(programs[at]);
        command.args(["agent", "-node", name, "-bind", &ip(at), "-rpc-addr", &rpc, "-snapshot", name]);
        command.args(["-retry-join", &ip(0), "-retry-interval=1s"]);
        command.args((at == 0).then(|| runtime.flag())).args((at < 3).then_some("-config-file=agent.json"));
        command.current_dir(dir.root()).env("RUNTIME_DIRECTORY", dir.root());
        let agent = Agent::spawn(command, &rpc);
        agent.wait_for("agent: Serf agent starting");
        agent
    };
    let ask = |at: usize, args: &[&str]| {
        run(Command::new(programs[at]).args(args).env("SERF_RPC_ADDR", format!("{}:7373", ip(at)))).stdout
    };
    let wait = |at, args: &[&str], text: &str| {
        wait_until(text, || ask(at, args).contains(text), || ask(at, args));
    };
    let has_begun = |text: &str| wait_until(text, || dir.read("journal") == text, || dir.read("journal"));
    // Each is drained while the voters still abstain, so that a gets the duty.
    let mut agents = vec![start(0)];
    for at in [1, 2] {
        agents.push(start(at));
        ask(at, &["drain"]);
    }
    agents.extend([3, 4].map(start));
    has_begun("on.a\n");
    wait(0, &["duties"], "Voters: a, b, c\n");
    ask(2, &["drain", "-off"]);
    wait(2, &["duties"], "waiting: c");
    for together in [&[0][..], &[1], &[0, 1], &[0, 1, 2, 3, 4]] {
        for at in together {
            agents[*at].signal("TERM");
        }
        for at in together {
            agents[*at].wait();
            agents[*at] = start(*at);
        }
        wait(0, &["info"], "x = held, lease");
        assert_eq!(dir.read("journal"), "on.a\n", "{together:?}");
    }
    wait(2, &["duties"], "waiting: c");
    // The quorum needs it, because b is drained too.
    ask(0, &["drain", "-force"]);
    has_begun("on.a\non.c\n");
    wait(1, &["duties"], "x  c  for ");
}

/// The package replaces `hold-address` and the binary while an old guard runs, which then calls the new ones.
#[test]
fn address_survives_upgrade() {
    let Some(old) = released_binary() else { return };
    keep_address_across("upgrade", &old, Program::Villein.path());
}

#[test]
fn address_survives_rollback() {
    let Some(old) = released_binary() else { return };
    keep_address_across("rollback", Program::Villein.path(), &old);
}

/// Replaces the leader's agent by the other binary, back, and by the other one again.
fn keep_address_across(test: &str, first: &str, other: &str) {
    let Some(mut site) = Gateways::new(test) else { return };
    std::os::unix::fs::symlink(Program::Villein.path(), site.dir.path("bin/villein")).expect("it is new");
    let duty = hold_address_duty();
    site.elect(first, &duty);
    let lease = site.lease(FIRST);
    for binary in [other, first, other] {
        site.start(FIRST, binary, Some(&duty));
        site.wait_for_renewals();
        site.expect_history(V4, "+1");
        assert_eq!(site.lease(FIRST), lease, "{binary}");
    }
    site.villein(FIRST, "drain");
    site.expect_history(V4, "+1 -1 +2");
}

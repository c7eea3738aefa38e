//! `expel` among real agents, while the stolen one keeps running.

use super::voters::{cluster, settled};
use crate::support::host::{Host, succeeds, villein};
use crate::support::{Printed, Program, Runtime, first, run};
use std::fs;
use std::process::Command;

agent_tests! {
    stolen_leader_ends_without_a_key_and_a_vote,
    expulsion_of_the_majority_ends_in_a_recovery,
}

fn keygen(host: &Host) -> String {
    succeeds(host, "keygen").trim().to_owned()
}

fn install(host: &Host, key: &str) -> Printed {
    let mut command = Command::new("sh");
    command.args(["-c", r#"echo "$1" | "$0" expel install"#]).arg(Program::Villein.path()).arg(key);
    run(command.env("SERF_RPC_ADDR", &host.agent.rpc))
}

fn stored_keys(host: &Host) -> Vec<String> {
    serde_json::from_slice(&fs::read(host.dir.path("keyring.json")).expect("it exists")).expect("it is JSON")
}

/// Repeats a step, because a busy machine may answer its questions too late.
fn take(step: impl Fn() -> Printed) -> Printed {
    first("the step is taken", step, |printed| printed.status == Some(0))
}

fn stolen_leader_ends_without_a_key_and_a_vote(runtime: Runtime) {
    let mut hosts = cluster(runtime, 31, "e", 4);
    let leader = settled(&hosts[3], "e1 e2 e3")["leader"].as_str().expect("there is one").to_owned();
    let stolen = hosts.remove(leader[1..].parse::<usize>().expect("it has a number") - 1);
    let (own, key) = (keygen(&stolen), keygen(&stolen));
    succeeds(&stolen, "wait -count=4");
    succeeds(&stolen, &format!("keys -install={own}"));
    succeeds(&stolen, "kv put kept 1");

    take(|| villein(&hosts[0], &format!("expel seal {leader}")));
    let early = install(&hosts[0], &key);
    assert!(early.status == Some(1) && early.stdout.contains("e4  is not sealed"), "{early:?}");
    for host in &hosts {
        take(|| villein(host, &format!("expel seal {leader}")));
    }
    hosts[2].restart("KILL");
    for host in &hosts {
        take(|| install(host, &key));
    }
    let listed = villein(&stolen, "keys -list");
    assert!(listed.status == Some(1) && !listed.stdout.contains(&key), "{listed:?}");
    assert!(succeeds(&hosts[0], "expel").contains("has installed the new key"));
    for step in ["expel use", "expel finish"] {
        for host in &hosts {
            take(|| villein(host, step));
        }
    }

    let others: Vec<&str> = ["e1", "e2", "e3", "e4"].into_iter().filter(|name| *name != leader).collect();
    settled(&hosts[0], &others.join(" "));
    assert_eq!(succeeds(&hosts[2], "kv get kept").trim(), "1");
    for host in &hosts {
        assert_eq!(stored_keys(host), [key.as_str()]);
    }
    assert!(!stored_keys(&stolen).contains(&key));
    assert_eq!(villein(&stolen, "join 127.69.31.4").status, Some(1));
}

fn expulsion_of_the_majority_ends_in_a_recovery(runtime: Runtime) {
    let hosts = cluster(runtime, 32, "r", 3);
    let (survivor, key) = (&hosts[2], keygen(&hosts[2]));
    succeeds(survivor, "kv put kept 1");
    first("its replica has the key", || villein(survivor, "kv get -stale kept"), |got| got.status == Some(0));
    let unconfirmed = villein(survivor, "expel seal r1,r2");
    assert!(unconfirmed.status == Some(1) && unconfirmed.stdout.contains("pass -yes"), "{unconfirmed:?}");
    let sealed = take(|| villein(survivor, "expel seal r1,r2 -yes"));
    assert!(sealed.stderr.contains("no quorum"), "{sealed:?}");
    take(|| install(survivor, &key));
    succeeds(survivor, "expel use");
    assert!(succeeds(survivor, "expel finish").contains("villein voters recover"));
    assert!(succeeds(survivor, "voters recover -yes").starts_with("r3 "));
    assert_eq!(succeeds(survivor, "kv get kept").trim(), "1");
}

//! `villein exec` in a cluster with Serf, and with drained, failed and refusing hosts.

use crate::harness::{has_serf, on_every_runtime};
use crate::runtimes::agents::exec::Hosts;
use crate::support::{Kind, Runtime, run};

on_every_runtime! {
    exec_reports_every_host_with_its_outcome,
}

fn exec_reports_every_host_with_its_outcome(runtime: Runtime) {
    let mut hosts = Hosts::new(runtime, 1);
    for (name, file) in [
        ("web1", "exec.json"),
        ("web2", "exec.json"),
        ("web3", "exec.json"),
        ("closed", "none.json"),
        ("gone", "exec.json"),
    ] {
        hosts.add(runtime, name, file);
    }
    let mut expected = "web1 web3 (2): fine\n\
                        web2:        exit status 3\n  one\n  two\n  ! oh\n\
                        refused: closed (remote execution is disabled on this host: to enable it, configure \
                        \"exec\": {\"allow\": [...]})\n"
        .to_owned();
    if has_serf() {
        std::fs::write(hosts.dir.path("serf.json"), "{}").expect("the directory can be written");
        hosts.add(Kind::Serf, "old", "serf.json");
        expected.push_str(
            "refused: old (it runs Serf, or Villein with -dialect=serf, which does not support 'exec')\n",
        );
    }
    hosts.see(hosts.agents.len(), "alive");
    let drained = run(hosts.client(&["drain"]).env("SERF_RPC_ADDR", &hosts.agents[2].rpc));
    assert_eq!(drained.status, Some(0), "{drained:?}");
    hosts.agents[4].signal("KILL");
    hosts.see(1, "failed");
    let script = "test -e /proc/$PPID/cmdline && grep -q web2 /proc/$PPID/cmdline && \
                  { echo one; echo two; echo oh >&2; exit 3; }; echo fine";
    let all = hosts.exec(&["-all", "--", "sh", "-c", script]);
    expected.push_str("no answer: gone (failed)\n");
    assert_eq!((all.stdout.as_str(), all.stderr.as_str(), all.status), (&expected[..], "", Some(2)));
    let some = hosts.exec(&["-name=web.*", "--", "true"]);
    assert_eq!(
        (some.stdout.as_str(), some.status),
        ("web1 web2 (2): (no output)\nnot asked: web3 (drained)\n", Some(0))
    );
    assert!(some.stderr.starts_with("Skipped 1 drained host: web3."), "{some:?}");
    let json = hosts.exec(&["-format=json", "-node=web2", "--", "sh", "-c", "echo a; exit 4"]).stdout;
    let line: serde_json::Value = serde_json::from_str(&json).expect("it is one line of JSON");
    assert_eq!((&line["node"], &line["status"], &line["stdout"]), (&"web2".into(), &4.into(), &"a\n".into()));
    hosts.agents[1].wait_for("on web1 (127.0.0.1): true");
    if has_serf() {
        let doctor = run(&mut hosts.client(&["doctor"])).stdout;
        assert!(
            doctor.contains("any local user on old may be able to change the cluster's keys"),
            "{doctor}"
        );
    }
}

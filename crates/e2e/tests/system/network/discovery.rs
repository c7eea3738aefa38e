//! Joins, mDNS discovery, events and queries among three hosts on a bridge and the host of the bridge. Two of the agents
//! run on each event loop.

use crate::harness::namespaces::{GUESTS, Hosts, can_create_namespaces};
use crate::harness::{ask_until, members, sorted};
use crate::support::{Agent, PATIENCE, Runtime, TempDir, count, wait_until};

const ALL_ALIVE: [&str; 3] =
    ["node1 10.60.0.11:7946 alive", "node2 10.60.0.12:7946 alive", "node3 10.60.0.13:7946 alive"];

#[test]
fn manual_join_forms_a_cluster() {
    if !can_create_namespaces() {
        return;
    }
    Runtime::Glommio.is_available();
    let hosts = Hosts::new("hand");
    let _agents: Vec<Agent> = GUESTS.iter().map(|guest| hosts.agent(guest, &["-iface=eth0"])).collect();
    let printed = hosts.run("node1", &["members"]);
    assert_eq!(printed.stdout.trim_end(), "node1  10.60.0.11:7946  alive");
    for guest in ["node2", "node3"] {
        let printed = hosts.run(guest, &["join", "10.60.0.11"]);
        assert_eq!(printed.stdout, "Successfully joined cluster by contacting 1 nodes.\n");
        assert_eq!(printed.status, Some(0));
    }
    for guest in GUESTS {
        hosts.wait_for_members(guest, &ALL_ALIVE);
    }
}

/// As in a container that is taken off its network: the interface stays, its address does not.
#[test]
fn lost_and_restored_address_are_logged() {
    if !can_create_namespaces() {
        return;
    }
    let hosts = Hosts::new("lost");
    let (lost, other) = ("node1", "node3");
    let agents = [lost, other].map(|guest| hosts.agent(guest, &["-iface=eth0"]));
    assert_eq!(hosts.run(lost, &["join", "10.60.0.13"]).status, Some(0));
    hosts.wait_for_members(other, &[ALL_ALIVE[0], ALL_ALIVE[2]]);

    hosts.shell(lost, "ip address del 10.60.0.11/24 dev eth0");
    agents[0].wait_for("[ERR] agent: cannot send packets from 10.60.0.11 (last to 10.60.0.13:7946: ");
    hosts.wait_for_members(other, &["node1 10.60.0.11:7946 failed", ALL_ALIVE[2]]);
    hosts.shell(lost, "ip address add 10.60.0.11/24 dev eth0");
    agents[0].wait_for("[INFO] agent: packets can be sent from 10.60.0.11 again, after ");
    for guest in [lost, other] {
        hosts.wait_for_members(guest, &[ALL_ALIVE[0], ALL_ALIVE[2]]);
    }
    assert_eq!(count(&agents[0].output(), "cannot send packets from"), 1);
    for line in ["cannot send packets from", "packets can be sent"] {
        assert_eq!(count(&agents[1].output(), line), 0, "the other host has its address");
    }
}

/// A handler that appends its environment and its input to `file`, in one piece.
fn recorder(dir: &TempDir, file: &str) -> String {
    let target = dir.path(file).display().to_string();
    let body = format!(
        "{{ env | grep ^SERF_ | sort; echo --; cat; echo ==; }} > {target}.$$\ncat {target}.$$ >> {target}"
    );
    dir.script(&format!("{file}.sh"), &body)
}

fn start_discovering(hosts: &Hosts, dir: &TempDir, guest: &str) -> Agent {
    let all = format!("-event-handler={}", recorder(dir, &format!("{guest}.all")));
    let some =
        format!("-event-handler=member-leave,member-failed={}", recorder(dir, &format!("{guest}.gone")));
    let hoge = format!("-event-handler=user:hoge={}", recorder(dir, &format!("{guest}.hoge")));
    let role = format!("-tag=role={guest}");
    let args = ["-iface=eth0", "-discover=oreore", &role, &all, &some, &hoge];
    hosts.agent(guest, &[&args[..], &["-event-handler=query:shell=/bin/bash"]].concat())
}

#[test]
fn mdns_forms_a_cluster_that_handles_events() {
    if !can_create_namespaces() {
        return;
    }
    Runtime::Glommio.is_available();
    let hosts = Hosts::new("mdns");
    let dir = TempDir::new("story");
    let mut agents: Vec<Agent> = GUESTS.iter().map(|guest| start_discovering(&hosts, &dir, guest)).collect();
    let mut other = hosts.agent("host", &["-iface=br0", "-discover=another", "-node=other"]);
    for guest in GUESTS {
        hosts.wait_for_members(guest, &ALL_ALIVE);
    }
    assert_eq!(members(&hosts.run("host", &["members"]).stdout), ["other 10.60.0.1:7946 alive"]);
    other.signal("INT");
    assert_eq!(other.wait().code(), Some(0));

    joins_were_handled(&dir);
    custom_events_are_handled_once(&hosts, &dir);
    queries_are_answered(&hosts, "node1", &GUESTS);
    bridge_host_takes_part(&hosts);
    suspended_agent_fails_and_returns(&hosts, &dir, &agents[1]);
    stopped_agent_leaves(&hosts, &dir, &mut agents[2]);
}

fn joins_were_handled(dir: &TempDir) {
    let record = || dir.read("node1.all");
    for guest in GUESTS {
        let address = format!("{guest}\t10.60.0.1{}\t{guest}\trole={guest}\n", &guest[4..]);
        wait_until(&format!("node1 handles the join of {guest}"), || count(&record(), &address) == 1, record);
    }
    let expected =
        "SERF_EVENT=member-join\nSERF_SELF_NAME=node1\nSERF_SELF_ROLE=node1\nSERF_TAG_ROLE=node1\n--\n";
    assert!(record().starts_with(expected), "{}", record());
}

fn custom_events_are_handled_once(hosts: &Hosts, dir: &TempDir) {
    let printed = hosts.run("node2", &["event", "hoge", "1234567890"]);
    assert_eq!(printed.stdout, "Event 'hoge' dispatched! Coalescing enabled: false\n");
    for guest in GUESTS {
        let record = || dir.read(&format!("{guest}.hoge"));
        wait_until(&format!("{guest} handles the event"), || record().ends_with("==\n"), record);
        let lines: Vec<String> = record().lines().map(str::to_owned).collect();
        let ltime =
            lines.iter().find(|line| line.starts_with("SERF_USER_LTIME=")).expect("the time is given");
        let expected = [
            "SERF_EVENT=user",
            &format!("SERF_SELF_NAME={guest}"),
            &format!("SERF_SELF_ROLE={guest}"),
            &format!("SERF_TAG_ROLE={guest}"),
            "SERF_USER_EVENT=hoge",
            ltime,
            "--",
            "1234567890",
            "==",
        ];
        assert_eq!(lines, expected);
        assert_eq!(count(&dir.read(&format!("{guest}.all")), "1234567890\n"), 1);
        assert_eq!(dir.read(&format!("{guest}.gone")), "");
    }
}

/// Asks from `host` what every node calls itself; the guests answer, and all of `acking` acknowledge.
fn queries_are_answered(hosts: &Hosts, host: &str, acking: &[&str]) {
    let ask = |flags: &[&str]| {
        let printed = hosts.run(host, &[&["query"], flags, &["shell", "uname -n; echo $((6 * 7))"]].concat());
        assert_eq!(printed.status, Some(0), "{printed:?}");
        sorted(&printed.stdout)
    };
    let expected = |acks: Option<&[&str]>, answers: &[&str]| {
        let mut lines =
            vec!["Query 'shell' dispatched".to_owned(), format!("Total Responses: {}", answers.len())];
        for name in answers {
            lines.extend([format!("Response from '{name}': {name}"), "42".to_owned()]);
        }
        if let Some(names) = acks {
            lines.push(format!("Total Acks: {}", names.len()));
            lines.extend(names.iter().map(|name| format!("Ack from '{name}'")));
        }
        lines.sort();
        lines
    };
    ask_until(&expected(Some(acking), &GUESTS), || ask(&[]));
    ask_until(&expected(None, &GUESTS), || ask(&["-no-ack"]));
    ask_until(&expected(Some(acking), &GUESTS), || ask(&["-relay-factor=2"]));
    let some = &GUESTS[1..];
    ask_until(&expected(Some(some), some), || ask(&["-tag=role=node[23]", "-timeout=1s"]));
    let one = &GUESTS[..1];
    ask_until(&expected(Some(one), one), || ask(&["-node=node1", "-timeout=500ms"]));
    let expected =
        "{\n  \"Acks\": [\n    \"node3\"\n  ],\n  \"Responses\": {\n    \"node3\": \"hi\\n\"\n  }\n}\n";
    let args = ["query", "-format=json", "-node=node3", "-timeout=1s", "shell", "echo hi"];
    let lines = |text: &str| text.lines().map(str::to_owned).collect::<Vec<_>>();
    ask_until(&lines(expected), || lines(&hosts.run(host, &args).stdout));
}

fn bridge_host_takes_part(hosts: &Hosts) {
    let args = ["-iface=br0", "-discover=oreore", "-node=host"];
    let mut agent = hosts.agent("host", &args);
    let mut expected = vec!["host 10.60.0.1:7946 alive"];
    expected.extend(ALL_ALIVE);
    for host in GUESTS.iter().chain(&["host"]) {
        hosts.wait_for_members(host, &expected);
    }
    // Four acknowledge, three answer: the host has no handler.
    queries_are_answered(hosts, "host", &["host", "node1", "node2", "node3"]);
    agent.signal("INT");
    assert_eq!(agent.wait().code(), Some(0));
    let mut expected = vec!["host 10.60.0.1:7946 left"];
    expected.extend(ALL_ALIVE);
    hosts.wait_for_members("node1", &expected);
}

fn suspended_agent_fails_and_returns(hosts: &Hosts, dir: &TempDir, agent: &Agent) {
    agent.signal("STOP");
    let gone = || dir.read("node1.gone");
    wait_until("node2 is handled as failed", || gone().contains("SERF_EVENT=member-failed"), gone);
    assert!(gone().contains("node2\t10.60.0.12\tnode2\trole=node2\n"), "{}", gone());
    let rows = |status| ["host 10.60.0.1:7946 left", ALL_ALIVE[0], status, ALL_ALIVE[2]];
    hosts.wait_for_members("node1", &rows("node2 10.60.0.12:7946 failed"));
    let joins = count(&dir.read("node1.all"), "node2\t10.60.0.12\tnode2");
    agent.signal("CONT");
    hosts.wait_for_members("node1", &rows(ALL_ALIVE[1]));
    hosts.wait_for_members("node3", &rows(ALL_ALIVE[1]));
    let all = || dir.read("node1.all");
    wait_until("node1 handles the return", || count(&all(), "node2\t10.60.0.12\tnode2") > joins, all);
}

fn stopped_agent_leaves(hosts: &Hosts, dir: &TempDir, agent: &mut Agent) {
    agent.signal("INT");
    assert_eq!(agent.wait().code(), Some(0));
    assert!(agent.output().contains("==> Caught signal: interrupt\n"), "{}", agent.output());
    assert!(agent.output().contains("==> Gracefully shutting down agent...\n"), "{}", agent.output());
    for guest in ["node1", "node2"] {
        let gone = || dir.read(&format!("{guest}.gone"));
        wait_until(
            &format!("{guest} handles the leave within {PATIENCE:?}"),
            || gone().contains("SERF_EVENT=member-leave") && gone().contains("node3\t10.60.0.13"),
            gone,
        );
    }
    hosts.wait_for_members(
        "node1",
        &["host 10.60.0.1:7946 left", ALL_ALIVE[0], ALL_ALIVE[1], "node3 10.60.0.13:7946 left"],
    );
}

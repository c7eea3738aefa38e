//! Two Villein agents on each event loop and two Serf agents in one cluster.

use crate::harness::{ask_until, has_serf, members, sorted};
use crate::support::{Agent, Kind, PATIENCE, Printed, Program, Runtime, TempDir, client, count, wait_until};
use std::time::Instant;

/// In the order of [`Kind::ALL`].
const NAMES: [&str; 6] = ["v1", "s1", "g1", "v2", "s2", "g2"];

/// Whose command line speaks to an agent.
fn program(index: usize) -> Program {
    Program::BOTH[index % 2]
}

fn kind(index: usize) -> Kind {
    match Kind::ALL[index % 3] {
        Kind::Villein(runtime) => Kind::Villein(runtime.or_smol()),
        Kind::Serf => Kind::Serf,
    }
}

fn ip(index: usize) -> String {
    format!("127.60.0.{}", index + 1)
}

fn start(index: usize, dir: &TempDir) -> Agent {
    let name = NAMES[index];
    let log = |file: &str| dir.path(&format!("{name}.{file}")).display().to_string();
    let user = format!(
        "-event-handler=user=(printf '%s %s=' \"$SERF_EVENT\" \"$SERF_USER_EVENT\"; cat) >> {}",
        log("user")
    );
    let member = format!(
        "-event-handler=member-join,member-failed,member-leave=(echo \"$SERF_EVENT\"; cut -f1) >> {}",
        log("member")
    );
    let arguments = [
        &format!("-tag=kind={}", &name[..1]),
        &format!("-tag=number={index}"),
        &user,
        &member,
        "-event-handler=query:whoami=printf %s \"$SERF_SELF_NAME:$(cat)\"",
    ];
    Agent::on_loopback(kind(index), &ip(index), name, &arguments)
}

/// Waits until every agent in `who` shows exactly these statuses.
fn wait_for_statuses(agents: &[Option<Agent>], expected: &[(usize, &str)]) {
    let mut rows: Vec<String> = expected
        .iter()
        .map(|(index, status)| format!("{} {}:7946 {status}", NAMES[*index], ip(*index)))
        .collect();
    rows.sort();
    for (index, agent) in agents.iter().enumerate() {
        let Some(agent) = agent else { continue };
        let seen = || members(&client(program(index), agent, &["members"]).stdout);
        wait_until(&format!("{} sees {rows:?}", NAMES[index]), || seen() == rows, || format!("{:?}", seen()));
    }
}

fn cluster(dir: &TempDir) -> Vec<Option<Agent>> {
    let agents: Vec<Option<Agent>> = (0..6).map(|index| Some(start(index, dir))).collect();
    let get = |index: usize| agents[index].as_ref().expect("all were just started");
    // Each kind joins each other, asked by either command line.
    for (who, whom) in [(1, 0), (2, 1), (3, 2), (4, 2), (5, 0), (0, 4)] {
        let printed = client(program(who), get(who), &["join", &ip(whom)]);
        assert_eq!(printed.stdout, "Successfully joined cluster by contacting 1 nodes.\n");
        assert_eq!(printed.status, Some(0));
    }
    wait_for_statuses(&agents, &[0, 1, 2, 3, 4, 5].map(|index| (index, "alive")));
    agents
}

#[test]
fn serf_and_villein_share_a_cluster() {
    if !has_serf() {
        return;
    }
    // Without glommio, all Villein agents run on smol.
    Runtime::Glommio.is_available();
    let dir = TempDir::new("mixed");
    let mut agents = cluster(&dir);
    events_go_both_ways(&agents, &dir);
    queries_go_both_ways(&agents);
    both_command_lines_print_the_same(&agents);
    names_are_unique(&agents);
    failures_are_seen(&mut agents, &dir);
    leaves_are_seen(&mut agents, &dir);
}

fn get(agents: &[Option<Agent>], index: usize) -> &Agent {
    agents[index].as_ref().expect("this agent runs")
}

fn events_go_both_ways(agents: &[Option<Agent>], dir: &TempDir) {
    let long = "x".repeat(400);
    let payloads = ["1234567890", "from serf", &long, "", "=,\t", "from glommio"];
    let mut expected = Vec::new();
    for (index, payload) in payloads.into_iter().enumerate() {
        let name = format!("event{index}");
        let printed =
            client(program(index), get(agents, index), &["event", "-coalesce=false", &name, payload]);
        assert_eq!(printed.stdout, format!("Event '{name}' dispatched! Coalescing enabled: false\n"));
        expected.push(format!("user {name}={payload}{}", if payload.is_empty() { "" } else { "\n" }));
    }
    for name in NAMES {
        let file = format!("{name}.user");
        for event in &expected {
            wait_until(
                &format!("{name} gets {event:?}"),
                || dir.read(&file).contains(event),
                || dir.read(&file),
            );
        }
        for event in &expected {
            assert_eq!(count(&dir.read(&file), event.trim_end()), 1, "{name} gets {event:?} once");
        }
    }
}

fn query(agents: &[Option<Agent>], index: usize, args: &[&str]) -> Vec<String> {
    let args: Vec<&str> = [&["query"], args].concat();
    let printed = client(program(index), get(agents, index), &args);
    assert_eq!(printed.status, Some(0), "{printed:?}");
    sorted(&printed.stdout)
}

fn queries_go_both_ways(agents: &[Option<Agent>]) {
    let expected = |names: &[&str], acks: bool| {
        let mut lines =
            vec!["Query 'whoami' dispatched".to_owned(), format!("Total Responses: {}", names.len())];
        lines.extend(names.iter().map(|name| format!("Response from '{name}': {name}:hello")));
        if acks {
            lines.push(format!("Total Acks: {}", names.len()));
            lines.extend(names.iter().map(|name| format!("Ack from '{name}'")));
        }
        lines.sort();
        lines
    };
    let questions: [(&[&str], &[&str]); 8] = [
        (&[], &NAMES),
        (&["-relay-factor=2"], &NAMES),
        (&["-no-ack"], &NAMES),
        (&["-tag=kind=^v$"], &["v1", "v2"]),
        (&["-tag=kind=s"], &["s1", "s2"]),
        (&["-tag=number=[345]", "-tag=kind=s|g"], &["s2", "g2"]),
        (&["-node=g2", "-node=s2"], &["g2", "s2"]),
        (&["-node=nobody"], &[]),
    ];
    // At the same time, because each takes seconds.
    std::thread::scope(|scope| {
        for (flags, names) in questions {
            for asker in [0, 1, 2] {
                let wanted = expected(names, !flags.contains(&"-no-ack"));
                let ask = move || query(agents, asker, &[flags, &["whoami", "hello"]].concat());
                scope.spawn(move || ask_until(&wanted, ask));
            }
        }
    });
}

/// What a command prints, without the order of lines and of tags, which is random with the real program.
fn unordered(program: Program, agent: &Agent, args: &[&str]) -> (Vec<String>, Vec<String>, Option<i32>) {
    let Printed { stdout, stderr, status } = client(program, agent, args);
    let mut rows: Vec<String> = stdout
        .lines()
        .map(|line| {
            let mut parts: Vec<&str> = line.trim_end_matches([' ', ',']).split([',', ' ']).collect();
            parts.sort_unstable();
            parts.join(" ")
        })
        .collect();
    rows.sort();
    (rows, sorted(&stderr), status)
}

fn both_command_lines_print_the_same(agents: &[Option<Agent>]) {
    let long = "x".repeat(600);
    let lines = [
        &["members", "-status=alive", "-name=v.*"][..],
        &["members", "-detailed", "-name=s1", "-tag=number=1"],
        &["members", "-name=g2", "-format=json"],
        &["members", "-status=left"],
        &["members", "-format=xml"],
        &["event", "-coalesce=true", "same", "payload"],
        &["event"],
        &["query", "-timeout=1s", "nobody-answers"],
        &["query", "-timeout=1s", "-format=json", "-node=v1", "whoami", "x"],
        &["query", "-format=xml", "whoami"],
        &["reachability"],
        &["force-leave", "no-such-node"],
        &["join", "127.60.0.99"],
        &["query", "_serf_list-keys"],
        &["event", "long", &long],
    ];
    std::thread::scope(|scope| {
        for args in lines {
            for index in [0, 1, 2] {
                scope.spawn(move || command_lines_print_the_same(get(agents, index), NAMES[index], args));
            }
        }
    });
}

fn command_lines_print_the_same(agent: &Agent, name: &str, args: &[&str]) {
    let run = || Program::BOTH.map(|program| unordered(program, agent, args));
    let mut both = run();
    // A question to all members may miss one of them, in either run. The refusal of a long event may name any of the members
    // that cause it.
    if matches!(args[0], "query" | "reachability") || args.get(1) == Some(&"long") {
        let start = Instant::now();
        let mut asked = 1;
        while both[0] != both[1] && (asked < 3 || start.elapsed() < PATIENCE / 6) {
            (both, asked) = (run(), asked + 1);
        }
    }
    let help = |printed: &(Vec<String>, Vec<String>, Option<i32>)| {
        printed.0.iter().any(|line| line.contains("Usage:")).then_some(printed.2)
    };
    if let [Some(ours), Some(theirs)] = [help(&both[0]), help(&both[1])] {
        // The wording of help is free.
        return assert_eq!(ours, theirs, "{args:?} against {name}");
    }
    let [mut ours, theirs] = both;
    if args[0] == "force-leave" {
        // Serf prints nothing for unknown names.
        assert!(ours.1[0].contains("no-such-node"), "{ours:?}");
        ours.1.clear();
    }
    if args[0] == "join" {
        // Ours adds a hint on standard error.
        assert!(ours.1.remove(0).contains("firewall"), "{ours:?}");
    }
    // Only ours has the address without the port.
    ours.0.retain(|line| !line.ends_with(" \"ip\":"));
    assert_eq!(ours, theirs, "{args:?} against {name}");
}

fn names_are_unique(agents: &[Option<Agent>]) {
    // A newcomer of any kind that takes a name of another kind gives way.
    let gives_way = |newcomer: usize, name: &str, last: u8| {
        let join = format!("-join={}", ip(2));
        let mut newcomer = Agent::on_loopback(kind(newcomer), &format!("127.60.0.{last}"), name, &[&join]);
        newcomer.wait_for("minority in name conflict resolution");
        newcomer.wait();
    };
    std::thread::scope(|scope| {
        for (newcomer, name, last) in [(1, "v1", 50), (0, "g1", 51), (2, "s1", 52)] {
            scope.spawn(move || gives_way(newcomer, name, last));
        }
    });
    wait_for_statuses(agents, &[0, 1, 2, 3, 4, 5].map(|index| (index, "alive")));
}

fn failures_are_seen(agents: &mut [Option<Agent>], dir: &TempDir) {
    for index in [3, 4, 5] {
        get(agents, index).signal("KILL");
        agents[index] = None;
    }
    wait_for_statuses(
        agents,
        &[(0, "alive"), (1, "alive"), (2, "alive"), (3, "failed"), (4, "failed"), (5, "failed")],
    );
    for index in [3, 4, 5] {
        agents[index] = Some(start(index, dir));
    }
    let join = |index: usize, to: usize| {
        let printed = client(Program::Villein, get(agents, index), &["join", &ip(to)]);
        assert_eq!(printed.status, Some(0), "{printed:?}");
    };
    join(3, 0);
    join(4, 2);
    join(5, 1);
    wait_for_statuses(agents, &[0, 1, 2, 3, 4, 5].map(|index| (index, "alive")));
}

fn leaves_are_seen(agents: &mut [Option<Agent>], dir: &TempDir) {
    // One of each kind leaves, asked by the other's command line.
    for (index, by) in [(3, Program::Serf), (4, Program::Villein), (5, Program::Serf)] {
        let printed = client(by, get(agents, index), &["leave"]);
        assert_eq!((printed.stdout.as_str(), printed.status), ("Graceful leave complete\n", Some(0)));
        let status = agents[index].take().expect("this agent runs").wait();
        assert_eq!(status.code(), Some(0));
    }
    wait_for_statuses(
        agents,
        &[(0, "alive"), (1, "alive"), (2, "alive"), (3, "left"), (4, "left"), (5, "left")],
    );
    for name in ["v1", "s1", "g1"] {
        let log = || dir.read(&format!("{name}.member"));
        wait_until(&format!("{name} is told of the leaves"), || count(&log(), "member-leave") > 0, log);
    }
}

#[test]
fn large_event_is_delivered_unless_serf_is_a_member() {
    const LENGTH: usize = 60_000;
    let dir = TempDir::new("long-event");
    let payload = "x".repeat(LENGTH);
    let agents: Vec<Agent> = Kind::ALL
        .into_iter()
        .filter(|kind| matches!(kind, Kind::Villein(_)))
        .chain([Kind::Villein(Runtime::Smol)])
        .enumerate()
        .map(|(index, kind)| {
            let kind =
                if let Kind::Villein(runtime) = kind { Kind::Villein(runtime.or_smol()) } else { kind };
            let file = dir.path(&index.to_string());
            let handler = format!("-event-handler=user:big=wc -c >> {}", file.display());
            let join = "-retry-join=127.60.1.1";
            Agent::on_loopback(
                kind,
                &format!("127.60.1.{}", index + 1),
                &format!("v{index}"),
                &[&handler, join],
            )
        })
        .collect();
    let alive = |agent: &Agent| count(&client(Program::Villein, agent, &["members"]).stdout, "alive");
    let all = || agents.iter().map(alive).collect::<Vec<_>>();
    wait_until("all know all", || all() == [3, 3, 3], || format!("{:?}", all()));
    let fire = |coalesce| client(Program::Villein, &agents[1], &["event", coalesce, "big", &payload]);
    assert_eq!(fire("-coalesce=false").status, Some(0));
    let heard = || (0..3).map(|index| dir.read(&index.to_string())).collect::<Vec<_>>();
    // Its end is a newline.
    let whole = format!("{}\n", LENGTH + 1);
    wait_until(
        "all handlers get all of it",
        || heard().iter().all(|text| *text == whole),
        || format!("{:?}", heard()),
    );
    if !has_serf() {
        return;
    }
    let _serf = Agent::on_loopback(Program::Serf, "127.60.1.9", "old", &["-join=127.60.1.1"]);
    wait_until("it is a member", || all() == [4, 4, 4], || format!("{:?}", all()));
    let refused = fire("-coalesce=false");
    assert_eq!(refused.status, Some(1));
    let why = "a larger one requires the native dialect, which member old does not support\n";
    assert!(refused.stdout.ends_with(why), "{refused:?}");
}

/// The others first take it for a Villein agent, and it joins no member.
#[test]
fn rollback_to_serf_keeps_membership() {
    if !has_serf() {
        return;
    }
    let start = |program: Program, number: usize, arguments: &[&str]| {
        Agent::on_loopback(program, &format!("127.60.2.{number}"), &format!("n{number}"), arguments)
    };
    let join = "-retry-join=127.60.2.1";
    let mut agents = [1, 2, 3].map(|number| start(Program::Villein, number, &[join]));
    let alive = |agent: &Agent| count(&client(Program::Villein, agent, &["members"]).stdout, "alive");
    let all = |agents: &[Agent]| agents.iter().map(alive).collect::<Vec<_>>();
    wait_until("all know all", || all(&agents) == [3, 3, 3], || format!("{:?}", all(&agents)));
    agents[2].signal("KILL");
    agents[2].wait();
    agents[2] = start(Program::Serf, 3, &[]);
    wait_until("it knows all again", || all(&agents) == [3, 3, 3], || format!("{:?}", all(&agents)));
    client(Program::Villein, &agents[0], &["event", "-coalesce=false", "deploy"]);
    agents[2].wait_for("agent: Received event: user-event: deploy");
}

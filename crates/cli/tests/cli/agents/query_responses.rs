//! Query responses that are longer than a packet, or missing (agent.md 12.6).

use crate::support::{Agent, Printed, Program, Runtime, TempDir, client, count, wait_until};

agent_tests! {
    long_response_arrives_complete,
    oversized_response_is_truncated_and_reported,
    concurrent_long_responses_all_arrive,
    missing_responses_are_reported_with_reasons,
    timed_out_handler_sends_no_response,
}

/// Answers with as many bytes as it is asked for.
pub(crate) const BYTES: &str = "-event-handler=query:bytes=head -c $(cat) /dev/zero | tr '\\0' x";

fn ask(agent: &Agent, args: &[&str]) -> Printed {
    let printed = client(Program::Villein, agent, &[&["query", "-no-ack", "-timeout=2m"], args].concat());
    assert_eq!(printed.status, Some(0), "{printed:?}");
    printed
}

/// All members see each other, so that each knows what the others understand.
pub(crate) fn meet(agents: &[&Agent]) {
    for agent in agents {
        let alive = || client(Program::Villein, agent, &["members", "-status=alive"]).stdout;
        wait_until("all see each other", || alive().lines().count() == agents.len(), alive);
    }
}

fn long_response_arrives_complete(runtime: Runtime) {
    let (ip, other) = (runtime.here("127.48.1.1"), runtime.here("127.48.1.2"));
    let answering = Agent::on_loopback(runtime, &ip, "seq", &["-event-handler=query:count=seq 1 $(cat)"]);
    let asking = Agent::on_loopback(runtime, &other, "asks", &[&format!("-join={ip}")]);
    meet(&[&answering, &asking]);
    let lines: Vec<String> = (1..=3000).map(|number| number.to_string()).collect();
    let lines = lines.join("\n");
    let expected = format!("Query 'count' dispatched\nResponse from 'seq': {lines}\nTotal Responses: 1\n");
    for agent in [&answering, &asking] {
        let printed = ask(agent, &["-node=seq", "count", "3000"]);
        assert_eq!((printed.stdout.as_str(), printed.stderr.as_str()), (expected.as_str(), ""));
    }
}

fn oversized_response_is_truncated_and_reported(runtime: Runtime) {
    let ip = runtime.here("127.48.2.1");
    let lines = "-event-handler=query:lines=yes \u{3042}\u{3042} | head -c 100000";
    let agent = Agent::on_loopback(runtime, &ip, "says", &[BYTES, lines]);
    let remark = "Responses from \"says\" were too long and are truncated.\n";
    for (length, shown) in [
        (8191, 8191),
        (8192, 8192),
        (8193, 8193),
        (65_535, 65_535),
        (65_536, 65_536),
        (65_537, 65_536),
        (80_000, 65_536),
    ] {
        let printed = ask(&agent, &["bytes", &length.to_string()]);
        assert_eq!(count(&printed.stdout, "x"), shown, "of {length}");
        assert_eq!(printed.stderr, if shown < length { remark } else { "" }, "of {length}");
    }
    agent.wait_for("Response to query 'bytes' is too long: sent only the first 65536 of 80000 bytes");
    let printed = ask(&agent, &["-format=json", "lines"]);
    assert_eq!(printed.stderr, remark);
    let end = "\u{3042}\u{3042}\\n\"\n  },\n  \"Truncated\": [\n    \"says\"\n  ]\n}\n";
    assert!(printed.stdout.ends_with(end), "{printed:?}");
}

fn concurrent_long_responses_all_arrive(runtime: Runtime) {
    const HOSTS: usize = 8;
    let ip = |number: usize| runtime.here(&format!("127.48.3.{}", number + 1));
    let join = format!("-join={}", ip(0));
    let start = |number: usize| {
        let args: &[&str] = if number == 0 { &[BYTES] } else { &[BYTES, &join] };
        Agent::on_loopback(runtime, &ip(number), &format!("host{number}"), args)
    };
    let agents: Vec<Agent> = (0..HOSTS).map(start).collect();
    meet(&agents.iter().collect::<Vec<_>>());
    for relays in ["-relay-factor=0", "-relay-factor=3"] {
        let printed = ask(&agents[0], &[relays, "bytes", "60000"]);
        assert!(printed.stdout.ends_with(&format!("Total Responses: {HOSTS}\n")));
        assert_eq!(count(&printed.stdout, "x"), HOSTS * 60_000, "{relays}");
    }
}

/// Standard error names those without an answer, with the reason. Scripts read the same as ever.
fn missing_responses_are_reported_with_reasons(runtime: Runtime) {
    let ip = |number: u8| runtime.here(&format!("127.48.6.{number}"));
    let join = format!("-join={}", ip(1));
    let handler = |script: &str| format!("-event-handler=query:disk={script}");
    let well = Agent::on_loopback(runtime, &ip(1), "well", &[&handler("echo 40%")]);
    let broken = handler("echo no disk >&2; exit 3");
    let ill = Agent::on_loopback(runtime, &ip(2), "ill", &[&join, &broken]);
    let frozen = Agent::on_loopback(runtime, &ip(3), "frozen", &[&join]);
    meet(&[&well, &ill, &frozen]);
    frozen.signal("STOP");
    let asked = |args: &[&str]| client(Program::Villein, &well, &[&["query", "-timeout=1s"], args].concat());
    let printed = asked(&["disk"]);
    let json = asked(&["-format=json", "disk"]);
    let others = asked(&["-node=well", "disk"]);
    frozen.signal("CONT");
    assert!(printed.stdout.ends_with("Total Acks: 2\nTotal Responses: 1\n"), "{printed:?}");
    let remarks = "No answer, because the handler failed (exit status 3: no disk): \"ill\".\n\
                   No reply before the timeout from: \"frozen\".\n";
    assert_eq!((printed.status, printed.stderr.as_str()), (Some(1), remarks));
    assert_eq!(json.stderr, remarks);
    let fields = "\"Failed\": {\n    \"ill\": \"exit status 3: no disk\"\n  },\n  \"Silent\": [\n    \"frozen\"\n  ]\n}\n";
    assert!(json.stdout.ends_with(fields), "{json:?}");
    assert_eq!(others.stderr, "", "nobody else was asked");
}

/// A script that was ended in the middle has answered nothing, however much it has said.
fn timed_out_handler_sends_no_response(runtime: Runtime) {
    let dir = TempDir::new("half");
    let script = dir.script("half.sh", "head -c 60000 /dev/zero; sleep 1000");
    let handler = format!("-event-handler={{timeout=300ms}}query:half={script}");
    let agent = Agent::on_loopback(runtime, &runtime.here("127.48.4.1"), "half", &[&handler]);
    let printed = client(Program::Villein, &agent, &["query", "-no-ack", "-timeout=3s", "half"]);
    assert_eq!(printed.stdout, "Query 'half' dispatched\nTotal Responses: 0\n");
    agent.wait_for("timed out after 300ms");
}

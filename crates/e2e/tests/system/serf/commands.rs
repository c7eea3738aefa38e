//! Villein's client commands against Serf agents, compared with Serf's own client.
//!
//! The transcripts cover every form of output against Villein agents. Hints that only Villein's client prints are here too.

use crate::harness::{has_serf, sorted};
use crate::support::{Agent, Printed, Program, Spawned, TempDir, client, first, run, signal, wait_until};
use std::io::{BufRead, BufReader, Read};
use std::process::{ChildStdout, Command, Stdio};

const KEY: &str = "5K9OtfP7efFrNKe5WCQvXvnaXJ5cWP0SvXiwe0kkjM4=";

const OTHER_KEY: &str = "T9jncgl9mbLus+baTTa7q7nPSUrXwbDi2dhbtqir37s=";

fn ask(program: Program, agent: &Agent, line: &str) -> Printed {
    client(program, agent, &line.split(' ').collect::<Vec<_>>())
}

/// Both clients print the same lines, in any order. They ask again if a packet was lost.
fn same(agent: &Agent, line: &str, status: i32) {
    let both = || {
        Program::BOTH
            .map(|program| ask(program, agent, line))
            .map(|said| (sorted(&said.stdout), said.stderr, said.status))
    };
    let is_same = || matches!(both(), [ours, theirs] if ours == theirs && ours.2 == Some(status));
    wait_until(line, is_same, || format!("{:#?}", both()));
}

/// Starts a Villein command, and reads its output up to this text.
fn begin(agent: &Agent, line: &str, until: &str) -> (Spawned, BufReader<ChildStdout>) {
    let mut command = Command::new(Program::Villein.path());
    let mut child =
        Spawned::of(command.args(line.split(' ')).env("SERF_RPC_ADDR", &agent.rpc).stdout(Stdio::piped()));
    let mut output = BufReader::new(child.0.stdout.take().expect("it is piped"));
    read_until(&mut output, until);
    (child, output)
}

fn read_until(output: &mut BufReader<ChildStdout>, needle: &str) {
    let mut text = String::new();
    while !text.contains(needle) {
        assert!(output.read_line(&mut text).expect("the output is text") > 0, "ended: {text}");
    }
}

/// The rest of the output, and the exit status.
fn end((mut child, mut output): (Spawned, BufReader<ChildStdout>)) -> (String, Option<i32>) {
    let mut rest = String::new();
    output.read_to_string(&mut rest).expect("the output is text");
    (rest, child.0.wait().expect("it is our child").code())
}

#[test]
fn client_output_matches_serf() {
    if !has_serf() {
        return;
    }
    let start = |ip, name, flags: &[&str]| {
        Agent::on_loopback(Program::Serf, ip, name, &[&["-profile=local", "-encrypt", KEY], flags].concat())
    };
    let alpha = start("127.77.0.1", "alpha", &["-tag=role=web", "-event-handler=query:load=echo 0.15"]);
    let mut beta = start("127.77.0.2", "beta", &["-tag=role=db"]);
    for line in [
        "join 127.77.0.2 127.77.0.9",
        "members -detailed",
        "members -tag role=w.* -status=alive",
        "event -coalesce=false deploy 1.2",
        "query -timeout=700ms load",
        "query -timeout=700ms -format=json -node=alpha load",
        "tags -delete nosuch",
        "reachability",
        "keys -list",
        &format!("keys -install={OTHER_KEY}"),
        &format!("keys -use={OTHER_KEY}"),
        &format!("keys -remove={KEY}"),
    ] {
        same(&alpha, line, 0);
    }
    for line in ["members -status=[", "keys -install=AAAA", "rtt nosuch", "monitor -log-level=bogus"] {
        same(&alpha, line, 1);
    }
    for addr in ["[::1", "a]b:1", "127.77.0.9:"] {
        same(&alpha, &format!("members -rpc-addr={addr}"), 1);
    }
    let without_values = |program| {
        let text = ask(program, &alpha, "info").stdout + &ask(program, &alpha, "rtt beta").stdout;
        text.lines().map(|line| line.split(['=', ':']).next().map(str::to_owned)).collect::<Vec<_>>()
    };
    wait_until(
        "both know beta",
        || without_values(Program::Villein) == without_values(Program::Serf),
        String::new,
    );
    hints_go_to_stderr(&alpha);

    let mut monitor = begin(&beta, "monitor -log-level=debug", "Serf agent starting");
    ask(Program::Serf, &beta, "event -coalesce=false build 7");
    read_until(&mut monitor.1, "\tPayload: []byte{0x37}\n");
    assert_eq!(ask(Program::Villein, &beta, "leave").stdout, "Graceful leave complete\n");
    assert!(
        matches!(end(monitor), (rest, Some(1)) if rest.ends_with("remote side has exited or crashed.\n"))
    );
    beta.wait();
    let is_gone = |_: &Printed| !ask(Program::Villein, &alpha, "members").stdout.contains("beta");
    first("beta is forgotten", || ask(Program::Villein, &alpha, "force-leave -prune beta"), is_gone);

    // The stored lines of the log are enough to notice a broken pipe.
    let mut command = Command::new(Program::Villein.path());
    let mut unread = Spawned::of(command.args(["monitor", "-rpc-addr", &alpha.rpc]).stdout(Stdio::piped()));
    drop(unread.0.stdout.take());
    ask(Program::Serf, &alpha, "event -coalesce=false more");
    assert_eq!(unread.0.wait().expect("it is our child").code(), Some(141));

    let interrupted = begin(&alpha, "query -timeout=10m load", "Response from 'alpha'");
    signal(&interrupted.0.0, "INT");
    assert!(matches!(end(interrupted), (rest, Some(1)) if !rest.contains("Total")));
    // Villein's client fails if the agent dies; Serf's exits with status 0.
    let cut_off = begin(&alpha, "query -timeout=10m x", "Ack from 'alpha'");
    drop(alpha);
    assert_eq!(end(cut_off), ("Total Acks: 1\nTotal Responses: 0\n".to_owned(), Some(1)));
}

/// Villein prints hints on standard error, and leaves standard output unchanged.
fn hints_go_to_stderr(agent: &Agent) {
    for (line, remark) in [
        (
            "members -tag role=db -tag role=web",
            "Only the last -tag for \"role\" is used. To match any of them, write -tag \"role=db|web\".\n",
        ),
        (
            "members -status=faild",
            "No member can match -status=\"faild\". There are alive, leaving, left and failed; did you mean failed?\n",
        ),
        (
            "join 127.77.0.9",
            "TCP port 7946 of 127.77.0.9 refuses connections. Start the agent there. If it runs at that address, allow TCP and UDP to \
             port 7946 in the firewall.\n",
        ),
        ("members -status=Failed", "-status=\"Failed\" is read as failed.\n"),
    ] {
        let [ours, theirs] = Program::BOTH.map(|program| ask(program, agent, line));
        assert_eq!(ours, Printed { stderr: remark.to_owned(), ..theirs }, "{line}");
    }
    let [ours, theirs] = Program::BOTH.map(|program| ask(program, agent, "query -relay-factor=0x1_ x"));
    let expected = format!("{}Run 'villein query -help' to list the flags.\n", theirs.stderr);
    assert_eq!((ours.stderr, ours.status), (expected, Some(1)));
}

#[test]
fn serf_agent_accepts_the_rpc_token() {
    if !has_serf() {
        return;
    }
    let dir = TempDir::new("token");
    std::fs::write(dir.path("auth.json"), r#"{"rpc_auth": "sekret"}"#).expect("the directory is writable");
    let file = format!("-config-file={}", dir.path("auth.json").display());
    let agent = Agent::on_loopback(Program::Serf, "127.77.0.5", "echo", &[&file]);
    same(&agent, "members -rpc-auth=sekret", 0);
    // Serf answers twice to a request with a body, and without one to those whose errors have one.
    for line in [
        "members",
        "event x",
        "query x",
        "join 127.77.0.5",
        "keys -list",
        "monitor",
        "members -rpc-auth=wrong",
    ] {
        same(&agent, line, 1);
    }
    let mut command = Command::new(Program::Villein.path());
    command.args(["members", "-rpc-addr", &agent.rpc]).env("SERF_RPC_AUTH", "sekret");
    assert!(run(&mut command).stdout.starts_with("echo"));
}

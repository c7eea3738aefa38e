//! Mistyped and pasted arguments get a clear message, and keys and tokens are never printed.

use crate::support::{Agent, Printed, Program, Runtime, TempDir, client, run};
use std::process::Command;
use std::thread;

/// Of the form of an encryption key, and found nowhere by chance.
const KEY: &str = "MarkMarkMarkMarkMarkMarkMarkMarkMarkMarkMaA=";
const TOKEN: &str = "MarkMarkToken";
const MARK: &str = "MarkMark";
/// Nobody listens here.
const UNUSED_ADDRESS: &str = "127.47.255.254:7373";

const COMMANDS: [&str; 40] = [
    "agent",
    "compose",
    "config",
    "deregister",
    "doctor",
    "drain",
    "duties",
    "event",
    "exec",
    "expel",
    "force-leave",
    "from-consul",
    "info",
    "init",
    "jobs",
    "join",
    "keygen",
    "keys",
    "kv",
    "leave",
    "lock",
    "members",
    "monitor",
    "notify-test",
    "query",
    "reachability",
    "register",
    "reload",
    "render",
    "replay",
    "rtt",
    "services",
    "status",
    "tags",
    "token",
    "validate",
    "version",
    "voters",
    "wait",
    "why",
];

fn villein(args: &[&str]) -> Printed {
    run(Command::new(Program::Villein.path()).args(args).env("SERF_RPC_ADDR", UNUSED_ADDRESS))
}

#[test]
fn typographic_dashes_are_refused() {
    let list = villein(&["-help"]).stdout;
    let mut commands: Vec<&str> =
        list.lines().filter_map(|line| line.strip_prefix("    ")?.split(' ').next()).collect();
    commands.sort_unstable();
    assert_eq!(commands, COMMANDS);
    for command in COMMANDS {
        for args in [&["–help"][..], &["\u{a0}-help"], &["—rpc-addr", UNUSED_ADDRESS], &["−node=x", "y"]]
        {
            let printed = villein(&[&[command], args].concat());
            let misuse = if command == "status" { 2 } else { 1 };
            assert_eq!(
                (printed.status, &*printed.stdout),
                (Some(misuse), ""),
                "{command} {args:?}: {printed:?}"
            );
            assert!(printed.stderr.starts_with("The flag -"), "{printed:?}");
            assert_eq!(printed.stderr.lines().count(), 1, "{printed:?}");
        }
    }
}

#[test]
fn misplaced_key_is_never_echoed() {
    // Each program takes a moment to start. More threads than cores would starve the agents of other tests, which only root
    // may give a higher priority.
    let threads = thread::available_parallelism().map_or(1, usize::from);
    thread::scope(|scope| {
        for commands in COMMANDS.chunks(COMMANDS.len().div_ceil(threads)) {
            scope.spawn(move || commands.iter().copied().for_each(repeats_no_key));
        }
    });
    for line in
        [&[KEY][..], &["-encrypt", KEY, "agent"], &["agent", "-profile=none", KEY], &["agent", "-tag", KEY]]
    {
        let printed = villein(line);
        assert!(!printed.stdout.contains(MARK) && !printed.stderr.contains(MARK), "{line:?}: {printed:?}");
    }
}

fn repeats_no_key(command: &str) {
    // An agent that gets so far does not start.
    let begins = match command {
        "agent" => vec![command, "-profile=none"],
        "wait" => vec![command, "-timeout=1s"],
        _ => vec![command],
    };
    for flag in ["encrypt", "rpc-auth", "install"] {
        let joined = |before: &str, behind: &str| format!("{before}{flag}{behind}{KEY}");
        let lines = [
            vec![joined("–", "=")],
            vec![format!("–{flag}"), KEY.to_owned()],
            vec!["x".to_owned(), joined("–", "=")],
            vec!["x".to_owned(), joined("-", "=")],
            vec!["x".to_owned(), joined("-", "="), "y".to_owned()],
            vec![joined("-", "＝")],
            vec![joined("-", ":")],
            vec![joined("-", " ")],
            vec![joined("-", "")],
            vec![joined("---", "=")],
            vec![joined(" -", "=")],
            vec!["-rpc-addr".to_owned(), joined("-", "=")],
            vec!["-rpc-addr".to_owned(), joined("–", "=")],
            vec![format!("-rpc-addr={UNUSED_ADDRESS} {}", joined("-", "="))],
        ];
        for line in lines {
            let args = begins.iter().copied().chain(line.iter().map(String::as_str));
            let printed = villein(&args.collect::<Vec<_>>());
            let said = format!("{}{}", printed.stdout, printed.stderr);
            assert!(!said.contains(MARK), "{command} {line:?}: {printed:?}");
            assert!(!said.is_empty(), "{command} {line:?} says nothing");
        }
    }
}

#[test]
fn keys_and_tokens_are_never_printed() {
    let dir = TempDir::new("secrets");
    std::fs::write(dir.path("auth.json"), format!(r#"{{"rpc_auth": "{TOKEN}"}}"#))
        .expect("it can be written");
    let file = format!("-config-file={}", dir.path("auth.json").display());
    let key = format!("-encrypt={KEY}");
    let agent = Agent::on_loopback(Runtime::Smol, "127.47.1.1", "v", &["-log-level=trace", &file, &key]);
    let token = format!("-rpc-auth={TOKEN}");
    let ask = |args: &[&str]| client(Program::Villein, &agent, &[&[args[0], &token], &args[1..]].concat());

    let misspelt = client(Program::Villein, &agent, &["leave", &token, "–help"]);
    assert_eq!(misspelt.status, Some(1), "{misspelt:?}");
    let wrong = client(Program::Villein, &agent, &["members", &format!("{token}\r")]);
    assert_eq!(wrong.stderr, "The token ends with this character: carriage return.\n");
    assert_eq!(wrong.status, Some(1));
    let install = format!("-install={}", KEY.replace("MaA", "MaE"));
    let remove = format!("-remove={KEY}");
    for args in [
        &["keys", &install][..],
        &["keys", &remove],
        &["keys", "-install=MarkMark"],
        &["members", "-format=json"],
        &["info"],
        &["info", "-format=json"],
        &["event", "-coalesce=false", "deploy"],
        &["tags", "-set=a=b"],
        &["reachability", "-verbose"],
    ] {
        let printed = ask(args);
        assert!(!printed.stdout.is_empty(), "{args:?}");
        assert!(!printed.stdout.contains(MARK) && !printed.stderr.contains(MARK), "{args:?}: {printed:?}");
    }
    agent.wait_for("Received event: user-event: deploy");
    assert!(!agent.output().contains(MARK), "{}", agent.output());

    let asked = ask(&["query", "-timeout=100ms", "-node=V", "-no-ack", "x"]);
    assert_eq!(asked.stderr, "This agent knows no member named \"V\". Did you mean \"v\"?\n");
    assert_eq!((&*asked.stdout, asked.status), ("Query 'x' dispatched\nTotal Responses: 0\n", Some(0)));
}

/// As a variable leaves it that is not set.
#[test]
fn empty_encryption_key_is_a_warning() {
    let agent = Agent::on_loopback(Runtime::Smol, "127.47.4.1", "plain", &["-encrypt="]);
    agent.wait_for("gossip is not encrypted");
    assert!(agent.output().contains("Encrypted: false"), "{}", agent.output());
}

/// A script that writes a file from the output can detect that it is incomplete.
#[test]
fn members_warns_before_the_first_join() {
    let agent = Agent::on_loopback(Runtime::Smol, "127.47.2.1", "first", &["-retry-join=127.47.2.9"]);
    let alone = "This agent has not joined its cluster yet, so it knows no other members.\n";
    let all = client(Program::Villein, &agent, &["members"]);
    assert_eq!((&*all.stderr, all.status), (alone, Some(0)));
    let web = client(Program::Villein, &agent, &["members", "-tag=role=web"]);
    assert_eq!((&*web.stdout, &*web.stderr, web.status), ("\n", alone, Some(1)));
}

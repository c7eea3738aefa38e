//! Command lines as people type and paste them: what was meant is done or told, and no key is ever repeated.

use crate::support::{Agent, Folder, Printed, Program, Runtime, client, run};
use std::process::Command;
use std::thread;

/// Of the form of an encryption key, and found nowhere by chance.
const KEY: &str = "MarkMarkMarkMarkMarkMarkMarkMarkMarkMarkMaA=";
const TOKEN: &str = "MarkMarkToken";
const MARK: &str = "MarkMark";
/// Nobody listens here.
const NOBODY: &str = "127.47.255.254:7373";

const COMMANDS: [&str; 29] = [
    "agent",
    "deregister",
    "doctor",
    "drain",
    "duties",
    "event",
    "exec",
    "force-leave",
    "info",
    "join",
    "keygen",
    "keys",
    "leave",
    "lock",
    "members",
    "monitor",
    "query",
    "reachability",
    "register",
    "render",
    "replay",
    "rtt",
    "services",
    "status",
    "tags",
    "validate",
    "version",
    "wait",
    "why",
];

fn villein(words: &[&str]) -> Printed {
    run(Command::new(Program::Villein.path()).args(words).env("SERF_RPC_ADDR", NOBODY))
}

#[test]
fn every_command_refuses_a_dash_of_typography() {
    let list = villein(&["-help"]).stderr;
    let commands = list.lines().filter_map(|line| line.strip_prefix("    ")?.split(' ').next());
    assert_eq!(commands.collect::<Vec<_>>(), COMMANDS);
    for command in COMMANDS {
        for words in [&["–help"][..], &["\u{a0}-help"], &["—rpc-addr", NOBODY], &["−node=x", "y"]] {
            let printed = villein(&[&[command], words].concat());
            let misuse = if command == "status" { 2 } else { 1 };
            assert_eq!(
                (printed.status, &*printed.stdout),
                (Some(misuse), ""),
                "{command} {words:?}: {printed:?}"
            );
            assert!(printed.stderr.starts_with("The flag -"), "{printed:?}");
            assert_eq!(printed.stderr.lines().count(), 1, "{printed:?}");
        }
    }
}

#[test]
fn no_command_repeats_a_key_that_stands_where_it_should_not() {
    // At the same time, because each program takes a moment to start.
    thread::scope(|scope| {
        for command in COMMANDS {
            scope.spawn(move || repeats_no_key(command));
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
            vec![format!("-rpc-addr={NOBODY} {}", joined("-", "="))],
        ];
        for line in lines {
            let words = begins.iter().copied().chain(line.iter().map(String::as_str));
            let printed = villein(&words.collect::<Vec<_>>());
            let said = format!("{}{}", printed.stdout, printed.stderr);
            assert!(!said.contains(MARK), "{command} {line:?}: {printed:?}");
            assert!(!said.is_empty(), "{command} {line:?} says nothing");
        }
    }
}

#[test]
fn an_agent_shows_its_keys_and_tokens_to_nobody() {
    let folder = Folder::new("secrets");
    std::fs::write(folder.path("auth.json"), format!(r#"{{"rpc_auth": "{TOKEN}"}}"#))
        .expect("it can be written");
    let file = format!("-config-file={}", folder.path("auth.json").display());
    let key = format!("-encrypt={KEY}");
    let agent = Agent::on_loopback(Runtime::Smol, "127.47.1.1", "v", &["-log-level=trace", &file, &key]);
    let token = format!("-rpc-auth={TOKEN}");
    let ask = |words: &[&str]| client(Program::Villein, &agent, &[&[words[0], &token], &words[1..]].concat());

    let misspelt = client(Program::Villein, &agent, &["leave", &token, "–help"]);
    assert_eq!(misspelt.status, Some(1), "{misspelt:?}");
    let wrong = client(Program::Villein, &agent, &["members", &format!("{token}\r")]);
    assert_eq!(wrong.stderr, "The token ends with this character: carriage return.\n");
    assert_eq!(wrong.status, Some(1));
    let install = format!("-install={}", KEY.replace("MaA", "MaE"));
    let remove = format!("-remove={KEY}");
    for words in [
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
        let printed = ask(words);
        assert!(!printed.stdout.is_empty(), "{words:?}");
        assert!(!printed.stdout.contains(MARK) && !printed.stderr.contains(MARK), "{words:?}: {printed:?}");
    }
    agent.wait_for("Received event: user-event: deploy");
    assert!(!agent.output().contains(MARK), "{}", agent.output());

    let asked = ask(&["query", "-timeout=100ms", "-node=V", "-no-ack", "x"]);
    assert_eq!(asked.stderr, "This agent knows no member named \"V\". Did you mean \"v\"?\n");
    assert_eq!((&*asked.stdout, asked.status), ("Query 'x' dispatched\nTotal Responses: 0\n", Some(0)));
}

/// As a variable leaves it that is not set.
#[test]
fn a_key_that_is_empty_is_told() {
    let agent = Agent::on_loopback(Runtime::Smol, "127.47.4.1", "plain", &["-encrypt="]);
    agent.wait_for("gossip is not encrypted");
    assert!(agent.output().contains("Encrypted: false"), "{}", agent.output());
}

/// A script that writes a file from an empty answer can tell.
#[test]
fn an_agent_that_has_yet_to_meet_others_says_so() {
    let agent = Agent::on_loopback(Runtime::Smol, "127.47.2.1", "first", &["-retry-join=127.47.2.9"]);
    let alone = "This agent has not joined its cluster yet, so it knows no other members.\n";
    let all = client(Program::Villein, &agent, &["members"]);
    assert_eq!((&*all.stderr, all.status), (alone, Some(0)));
    let web = client(Program::Villein, &agent, &["members", "-tag=role=web"]);
    assert_eq!((&*web.stdout, &*web.stderr, web.status), ("\n", alone, Some(1)));
}

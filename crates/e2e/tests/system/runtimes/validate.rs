//! `villein validate` exits with status 0 exactly if an agent starts with the same files, and changes nothing.

use crate::harness::namespaces::{can_create_namespaces, ip};
use crate::support::{Printed, Program, TempDir, run, wait_until};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::process::{Command, Stdio};
use std::thread;
use std::time::SystemTime;

const KEY: &str = "AAAAAAAAAAAAAAAAAAAAAA==";

/// What the directory of a case holds besides its settings.
const FILES: [(&str, &str); 7] = [
    ("notes.txt", "call her back\n"),
    ("keys", r#"["MDEyMzQ1Njc4OWFiY2RlZg=="]"#),
    ("no-keys", "[]"),
    ("tags", r#"{"role": "web"}"#),
    ("no-tags", r#"{"role": 5}"#),
    ("snapshot", "alive: other 127.46.9.9:7946\n"),
    ("folder/file", ""),
];

/// Settings with which an agent starts; `DIR` is the directory, `HERE` an address for this case alone.
const START: [&str; 31] = [
    "{}",
    r#"{"bind": " HERE:7946 "}"#,
    r#"{"bind": "HERE", "advertise": "192.0.2.1:7000"}"#,
    r#"{"rpc_addr": "HERE:7474"}"#,
    r#"{"encrypt_key": ""}"#,
    r#"{"encrypt_key": "KEY"}"#,
    r#"{"encrypt_key": "KEY", "keyring_file": "DIR/new"}"#,
    r#"{"encrypt_key": "KEY", "keyring_file": "DIR/keys"}"#,
    r#"{"keyring_file": "DIR/keys"}"#,
    r#"{"tags_file": "DIR/tags"}"#,
    r#"{"tags_file": "DIR/new"}"#,
    r#"{"tags_file": "DIR/none/tags"}"#,
    r#"{"snapshot_path": "DIR/snapshot"}"#,
    r#"{"snapshot_path": "DIR/new"}"#,
    r#"{"snapshot_path": "/dev/null"}"#,
    r#"{"record": "DIR/new"}"#,
    r#"{"event_handlers": ["DIR/script.sh", "user:dep*=/none.sh", "user:　x　=true"]}"#,
    r#"{"syslog_facility": "bogus"}"#,
    r#"{"log_level": "DEBUG", "log_format": "text", "runtime": "smol", "dialect": "serf", "profile": "wan"}"#,
    r#"{"protocol": 4, "role": "web", "tags": {"a": "b"}}"#,
    r#"{"retry_interval": "1ms"}"#,
    r#"{"retry_join": [" HERE:1 ", "http://HERE:1/", "no-such-host.invalid"]}"#,
    r#"{"rejoin_after_leave": true}"#,
    r#"{"validate_node_names": true, "node_name": "a.b"}"#,
    r#"{"node_name": "a b"}"#,
    r#"{"label": "blue", "skip_inbound_label_check": true}"#,
    r#"{"gossip_verify_incoming": false, "encrypt_key": "KEY"}"#,
    r#"{"statsd_addr": "HERE:8125"}"#,
    r#"{"mdns": {"disable_ipv4": true}}"#,
    r#"{"user_event_size_limit": 9216}"#,
    r#"{"rpc_auth": "long-enough-token"}"#,
];

/// Those with which none does.
const REFUSED: [&str; 45] = [
    "{",
    r#"{"bogus": 1}"#,
    r#"{"retry_interval": "5"}"#,
    r#"{"bind": "HERE/24"}"#,
    r#"{"bind": "１２７.46.0.1"}"#,
    r#"{"bind": "HERE:99999"}"#,
    r#"{"bind": "192.0.2.1"}"#,
    r#"{"advertise": "HERE/24"}"#,
    r#"{"advertise": ":7946"}"#,
    r#"{"interface": "eth99"}"#,
    r#"{"interface": "lo"}"#,
    r#"{"discover": "x", "mdns": {"interface": "eth99"}}"#,
    r#"{"discover": "x", "mdns": {"disable_ipv4": true, "disable_ipv6": true}}"#,
    r#"{"mdns": {"interface": "lo"}}"#,
    r#"{"rpc_addr": "HERE"}"#,
    r#"{"rpc_addr": "192.0.2.1:7373"}"#,
    r#"{"encrypt_key": "***"}"#,
    r#"{"encrypt_key": "AAAA"}"#,
    r#"{"keyring_file": "DIR/new"}"#,
    r#"{"keyring_file": "DIR/no-keys"}"#,
    r#"{"keyring_file": "DIR/folder"}"#,
    r#"{"encrypt_key": "KEY", "keyring_file": "DIR/none/keys"}"#,
    r#"{"encrypt_key": "AAAA", "keyring_file": "DIR/new"}"#,
    r#"{"tags_file": "DIR/no-tags"}"#,
    r#"{"tags_file": "DIR/folder"}"#,
    r#"{"tags_file": "DIR/tags", "tags": {"a": "b"}}"#,
    r#"{"snapshot_path": "DIR/none/snapshot"}"#,
    r#"{"snapshot_path": "DIR/folder"}"#,
    r#"{"snapshot_path": "DIR/notes.txt"}"#,
    r#"{"record": "DIR/notes.txt"}"#,
    r#"{"record": "DIR/none/recording"}"#,
    r#"{"event_handlers": ["User:deploy=true"]}"#,
    r#"{"event_handlers": [{"filter": "user", "command": "true", "queue": 0}]}"#,
    r#"{"log_level": "loud"}"#,
    r#"{"log_format": "xml"}"#,
    r#"{"enable_syslog": true, "syslog_facility": "bogus"}"#,
    r#"{"runtime": "bogus"}"#,
    r#"{"dialect": "bogus"}"#,
    r#"{"profile": "bogus"}"#,
    r#"{"protocol": 1}"#,
    r#"{"user_event_size_limit": 9217}"#,
    r#"{"long_event_size_limit": 99999999}"#,
    r#"{"validate_node_names": true, "node_name": "a b"}"#,
    r#"{"tags": {"big": "LONG"}}"#,
    r#"{"label": "LONG"}"#,
];

/// A directory with these settings, and the address that they mean.
fn config_dir(number: usize, settings: &str) -> (TempDir, String) {
    let dir = TempDir::new("validated");
    let here = format!("127.46.{}.{}", 1 + number / 200, 1 + number % 200);
    fs::create_dir(dir.path("folder")).expect("the directory is writable");
    fs::create_dir(dir.path("etc")).expect("the directory is writable");
    for (name, text) in FILES {
        fs::write(dir.path(name), text).expect("the directory is writable");
    }
    dir.script("script.sh", "");
    let base = format!(r#"{{"node_name": "n", "bind": "{here}", "rpc_addr": "{here}:7373"}}"#);
    fs::write(dir.path("etc/a.json"), base).expect("the directory is writable");
    let settings = settings.replace("DIR", &dir.root().display().to_string()).replace("HERE", &here);
    let settings = settings.replace("KEY", KEY).replace("LONG", &"x".repeat(600));
    fs::write(dir.path("etc/b.json"), settings).expect("the directory is writable");
    (dir, here)
}

/// The program, in a network namespace if one is named.
fn villein(namespace: Option<&str>) -> Command {
    let Some(namespace) = namespace else { return Command::new(Program::Villein.path()) };
    let mut command = Command::new("ip");
    command.args(["netns", "exec", namespace, Program::Villein.path()]);
    command
}

fn validate(dir: &TempDir, flags: &[&str]) -> Printed {
    run(villein(None).arg("validate").args(flags).arg(dir.path("etc")))
}

/// Whether an agent runs with the files of this directory; and what it says.
fn starts(dir: &TempDir) -> (bool, String) {
    starts_in(None, dir)
}

fn starts_in(namespace: Option<&str>, dir: &TempDir) -> (bool, String) {
    let output = dir.path("output");
    let file = File::create(&output).expect("the directory is writable");
    let mut agent = villein(namespace)
        .args(["agent", &format!("-config-dir={}", dir.path("etc").display())])
        .stdin(Stdio::null())
        .stdout(file)
        .spawn()
        .expect("the program starts");
    let said = || fs::read_to_string(&output).expect("the output is text");
    let mut ended = None;
    let mut is_decided = || {
        ended = agent.try_wait().expect("it is our child");
        ended.is_some() || said().contains("Serf agent starting")
    };
    wait_until("an agent that runs or ends", &mut is_decided, said);
    if ended.is_none() {
        agent.kill().expect("it is our child");
        agent.wait().expect("it is our child");
    }
    (ended.is_none(), said())
}

/// All that a change would change.
fn state(dir: &TempDir) -> BTreeMap<String, (Option<Vec<u8>>, SystemTime)> {
    let mut state = BTreeMap::new();
    let mut open = vec![dir.root().to_owned()];
    while let Some(path) = open.pop() {
        let found = fs::metadata(&path).expect("it is there");
        if found.is_dir() {
            open.extend(
                fs::read_dir(&path)
                    .expect("it can be read")
                    .map(|entry| entry.expect("it can be read").path()),
            );
        }
        state.insert(
            path.display().to_string(),
            (fs::read(&path).ok(), found.modified().expect("it has a time")),
        );
    }
    state
}

#[test]
fn validate_predicts_whether_the_agent_starts() {
    const HANDS: usize = 8;
    let cases =
        START.iter().map(|settings| (settings, true)).chain(REFUSED.iter().map(|settings| (settings, false)));
    let cases: Vec<_> = cases.enumerate().collect();
    let wrong: Vec<String> = thread::scope(|scope| {
        // At the same time, because agents take a moment to start.
        let hands: Vec<_> = cases
            .chunks(cases.len().div_ceil(HANDS))
            .map(|cases| {
                scope.spawn(move || {
                    let judged = cases
                        .iter()
                        .flat_map(|&(number, (settings, expected))| misjudged(number, settings, expected));
                    judged.collect::<Vec<_>>()
                })
            })
            .collect();
        hands.into_iter().flat_map(|hand| hand.join().expect("each case is judged")).collect()
    });
    assert!(wrong.is_empty(), "{}", wrong.join("\n\n"));
}

/// Differences between the verdict of `validate` on these settings and the expected one.
fn misjudged(number: usize, settings: &str, expected: bool) -> Vec<String> {
    let mut wrong = Vec::new();
    let (dir, _) = config_dir(number, settings);
    let before = state(&dir);
    let printed = validate(&dir, &[]);
    assert_eq!(state(&dir), before, "{settings} is only looked at");
    let (is_started, said) = starts(&dir);
    if (printed.status, is_started) != (Some(i32::from(!expected)), expected) {
        wrong.push(format!("{settings}\n{}\n{said}", printed.stdout));
    }
    // Each mistake has its file, or is about another one that is named.
    if !expected && !printed.stdout.contains(&dir.root().display().to_string()) {
        wrong.push(format!("{settings} is refused without a place:\n{}", printed.stdout));
    }
    wrong
}

#[test]
fn ineffective_settings_are_errors() {
    for (number, (settings, why)) in [
        (
            r#"{"retry_join": ["HERE,127.46.9.9"]}"#,
            "b.json:1: 'retry_join[0]': address HERE,127.46.9.9: ',' is not allowed",
        ),
        (r#"{"retry_join": ["x/256.1.1.1:7"]}"#, "b.json:1: 'retry_join[0]': lookup 256.1.1.1: no such host"),
        (r#"{"statsd_addr": "HERE"}"#, "b.json:1: 'statsd_addr': address HERE: missing port"),
        (r#"{"log_level": "info"} {}"#, "b.json:1: what follows the first JSON value is ignored"),
    ]
    .into_iter()
    .enumerate()
    {
        let (dir, here) = config_dir(number + 400, settings);
        let printed = validate(&dir, &[]);
        assert!(
            printed.status == Some(1) && printed.stdout.contains(&why.replace("HERE", &here)),
            "{printed:?}"
        );
        let (is_started, said) = starts(&dir);
        assert!(is_started, "{said}");
    }
}

#[test]
fn elsewhere_skips_machine_checks() {
    let settings = r#"{"interface": "eth99", "bind": "", "snapshot_path": "/none/s", "keyring_file": "/none/k",
        "tags_file": "/none/t", "record": "/none/r", "rpc_addr": "192.0.2.1:7373", "advertise": "no-such-host.invalid",
        "enable_syslog": true, "event_handlers": ["/none/x.sh"], "rpc_auth": "long-enough-token"}"#;
    let (mine, _) = config_dir(500, settings);
    let printed = validate(&mine, &["-elsewhere"]);
    // The empty `bind` has no effect on any machine.
    let lines = printed.stdout.lines().filter(|line| !line.contains("'bind': has no effect"));
    assert_eq!((printed.status, lines.count()), (Some(0), 2), "{printed:?}");
    let printed = validate(&mine, &[]);
    let told = [
        "interface",
        "snapshot_path",
        "keyring_file",
        "record",
        "rpc_addr",
        "advertise",
        "event_handlers[0]",
    ];
    let missing = |key: &&str| !printed.stdout.contains(&format!("'{key}': "));
    assert_eq!(told.into_iter().find(missing), None, "{printed:?}");
    let (other, _) = config_dir(501, r#"{"advertise": "10.0.0.1/24", "bind": "256.1.1.1"}"#);
    let printed = validate(&other, &["-elsewhere"]);
    let is_told = |key| printed.stdout.contains(&format!("b.json:1: '{key}': "));
    assert!(printed.status == Some(1) && is_told("advertise") && is_told("bind"), "{printed:?}");
}

#[test]
fn warnings_appear_in_validate_and_the_log() {
    let settings = r#"{"encrypt_key": "", "event_handlers": ["DIR/script.sh", "user:dep*=true"]}"#;
    let (dir, _) = config_dir(502, settings);
    fs::write(dir.path("script.sh"), "#!/bin/sh\r\n").expect("the directory is writable");
    fs::write(dir.path("etc/agent.JSON"), "{}").expect("the directory is writable");
    fs::write(dir.path("etc/._b.json"), b"\0\x05\x16\x07").expect("the directory is writable");
    let printed = validate(&dir, &[]);
    let (is_started, said) = starts(&dir);
    assert!(is_started && printed.status == Some(0), "{printed:?}\n{said}");
    for why in [
        "'agent.JSON' is not read, because only names in .json count",
        "._b.json: skipped: it is a macOS metadata file",
        "'encrypt_key': is empty, so it is ignored",
        "script.sh: its first line ends with a carriage return",
        "'user:dep*' matches only events with exactly this name: event names do not support the wildcard '*'",
    ] {
        assert!(printed.stdout.contains(why), "{why}: {}", printed.stdout);
        assert!(said.contains(why), "{why}: {said}");
    }
    for name in ["a.json", "b.json"] {
        fs::remove_file(dir.path("etc").join(name)).expect("it is there");
    }
    assert_eq!(validate(&dir, &[]).status, Some(1), "nothing is left to be read");
}

/// A host with nothing but its loopback interface, until it is dropped.
struct Lonely(String);

impl Lonely {
    fn new() -> Lonely {
        let name = format!("villein-{}-validated", std::process::id());
        ip(&["netns", "add", &name]);
        let lonely = Lonely(name);
        ip(&["-n", &lonely.0, "link", "set", "lo", "up"]);
        lonely
    }
}

impl Drop for Lonely {
    fn drop(&mut self) {
        let _ = run(Command::new("ip").args(["netns", "delete", &self.0]));
    }
}

#[test]
fn validate_detects_a_host_without_network() {
    if !can_create_namespaces() {
        return;
    }
    let host = Lonely::new();
    for (number, (settings, expected)) in [
        ("{}", true),
        (r#"{"bind": "0.0.0.0"}"#, false),
        (r#"{"bind": "private"}"#, true),
        (r#"{"discover": "x"}"#, false),
        (r#"{"discover": "x", "mdns": {"interface": "lo"}}"#, true),
    ]
    .into_iter()
    .enumerate()
    {
        let (dir, _) = config_dir(600 + number, settings);
        let printed = run(villein(Some(&host.0)).arg("validate").arg(dir.path("etc")));
        let (is_started, said) = starts_in(Some(&host.0), &dir);
        let found = (printed.status, is_started);
        assert_eq!(found, (Some(i32::from(!expected)), expected), "{settings}\n{}\n{said}", printed.stdout);
    }
}

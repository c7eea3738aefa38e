//! SIGHUP: the agent reads its configuration again.

use crate::lab::{Lab, config, contains};
use villein_agent::io::Input;
use villein_config::setup::Setup;
use villein_config::{File, Sources, values};
use villein_core::text::Text;
use villein_core::time::Duration;
use villein_model::io::{ChildStatus, ConfigFile, Signal, Spawn};
use villein_rpc::Request;
use villein_rpc::request::{Query, TagChange, UserEvent};
use villein_rpc::response::TextMap;

const FILE: &str = "h.json";

fn files(text: &str) -> Vec<ConfigFile> {
    vec![ConfigFile { path: FILE.to_owned(), bytes: text.as_bytes().to_vec() }]
}

/// Settings as the start makes them from a file and the flags `-node=alpha -tag dc=east`.
fn started_with(text: &str) -> Setup {
    let flags = File {
        node_name: Some(Text::from("alpha")),
        tags: vec![(Text::from("dc"), Text::from("east"))],
        ..File::default()
    };
    let mut sources = Sources { paths: vec![FILE.into()], flags, ..Sources::default() };
    sources.read(&files(text)).expect("the file is right");
    let mut config = config();
    config.node.tags = values::tags(&sources.merged).expect("the tags are right");
    config.dynamic.handlers = values::handlers(&sources.merged).expect("the handlers are right");
    config.dynamic.log_level = values::log_level(&sources.merged).expect("the level is right");
    let mut setup = Setup::from(config);
    setup.sources = sources;
    setup
}

/// Reloads this file. Returns the printed text without the two lines that every reload prints.
fn reload(lab: &mut Lab, text: &str) -> String {
    let mark = lab.printed.len();
    lab.signal(Signal::Hangup);
    assert_eq!(lab.config_wanted.pop(), Some(vec![FILE.into()]));
    lab.give(Input::ConfigRead(Ok(files(text).into())));
    let printed = lab.log_since(mark);
    let always = "==> Caught signal: hangup\n==> Reloading configuration...";
    let rest = printed.strip_prefix(always).unwrap_or_else(|| panic!("{printed}"));
    without_outcome(rest, !rest.contains("==> Failed to reload configs"))
}

/// Removes the log line about the outcome.
fn without_outcome(printed: &str, worked: bool) -> String {
    let outcome = if worked {
        "[INFO] agent: configuration read again"
    } else {
        "[ERR] agent: configuration not read again: "
    };
    let (told, rest): (Vec<&str>, Vec<&str>) = printed.lines().partition(|line| line.starts_with(outcome));
    assert_eq!(told.len(), 1, "{printed}");
    rest.join("\n").trim_start_matches('\n').to_owned()
}

fn tags(lab: &Lab) -> String {
    let tags = lab.agent.node().local_member().tags;
    tags.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(",")
}

/// Whether the answer to `stats` contains this text.
fn info_has(lab: &mut Lab, part: &str) -> bool {
    lab.request(1, 7, &Request::Stats);
    contains(&lab.take(1), part.as_bytes())
}

/// Command that a user event starts, if any.
fn ran(lab: &mut Lab, event: &str) -> Option<String> {
    let before = lab.spawned.len();
    lab.request(1, 8, &Request::Event(UserEvent { name: event.into(), payload: None, coalesce: false }));
    lab.take(1);
    let (id, spawn) = lab.spawned.get(before)?.clone();
    lab.child_exits(id, ChildStatus::Exited(0), b"");
    Some(String::from_utf8_lossy(&spawn.command).into_owned())
}

fn fire(lab: &mut Lab, payload: &str) {
    let event = UserEvent { name: "x".into(), payload: Some(payload.into()), coalesce: false };
    lab.request(1, 8, &Request::Event(event));
}

/// Scripts that were started, each with the payload of its event.
fn started(lab: &Lab) -> Vec<String> {
    let shown = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim_end().to_owned();
    let line = |spawn: &Spawn| format!("{} {}", shown(&spawn.command), shown(&spawn.stdin));
    lab.spawned.iter().map(|(_, spawn)| line(spawn)).collect()
}

fn set_tag(lab: &mut Lab, name: &str, value: &str) {
    let tags = TextMap::from([(name.into(), value.into())]);
    lab.request(1, 9, &Request::Tags(TagChange { tags, delete_tags: Vec::new() }));
    lab.take(1);
}

#[test]
fn log_level_handlers_and_tags_are_applied() {
    let first = r#"{"log_level": "info", "tags": {"role": "web"}, "event_handlers": ["user:one=echo one"]}"#;
    let mut lab = Lab::new(started_with(first));
    lab.client(1);
    set_tag(&mut lab, "rt", "1");
    assert_eq!(tags(&lab), "dc=east,role=web,rt=1");

    let second = r#"{"log_level": "debug", "tags": {"role": "db"}, "event_handlers": ["user:two=echo two"],
        "node_name": "ignored"}"#;
    assert_eq!(reload(&mut lab, second), "[INFO] serf: EventMemberUpdate: alpha");
    assert_eq!(tags(&lab), "dc=east,role=db,rt=1", "what no configuration mentions was set on purpose");
    assert_eq!((ran(&mut lab, "one"), ran(&mut lab, "two")), (None, Some("echo two".to_owned())));
    assert!(lab.printed.contains("[DEBUG] agent: Requesting user event send: two."), "{}", lab.printed);
    assert!(info_has(&mut lab, "echo two") && !info_has(&mut lab, "echo one"));

    // A handler that is no longer in the file is removed, and so is a tag. A tag from a flag stays.
    assert_eq!(reload(&mut lab, "{}"), "[INFO] serf: EventMemberUpdate: alpha");
    assert_eq!(tags(&lab), "dc=east,rt=1");
    assert_eq!(ran(&mut lab, "two"), None);
    assert_eq!(reload(&mut lab, "{}"), "", "nothing has changed");
}

#[test]
fn a_changed_command_runs_for_the_events_that_wait() {
    let file = |name: &str| format!(r#"{{"event_handlers": ["user:x={name}", "query:q=ask-{name}"]}}"#);
    let mut lab = Lab::new(started_with(&file("old")));
    lab.client(1);
    fire(&mut lab, "e1");
    fire(&mut lab, "e2");
    let payload = Some(b"q1".to_vec());
    let query = Query { name: "q".into(), payload, timeout: 9_000_000_000, ..Query::default() };
    lab.request(1, 2, &Request::Query(query));
    fire(&mut lab, "e3");

    assert_eq!(reload(&mut lab, &file("new")), "", "nothing is dropped");
    fire(&mut lab, "e4");
    let counts = "timeouts=0 dropped=0 waiting=3 running=1 last_exit=- last_ms=- command=new";
    assert!(info_has(&mut lab, &format!("runs=0 failed=0 {counts}")), "the old script is waited for");
    let expected = ["old e1", "new e2", "ask-new q1", "new e3", "new e4"];
    for count in 1..=expected.len() {
        assert_eq!(started(&lab), expected[..count], "one at a time");
        let (id, _) = lab.spawned[count - 1];
        let output = if count == 3 { &b"of the new one"[..] } else { b"" };
        lab.take(1);
        lab.child_exits(id, ChildStatus::Exited(0), output);
        assert_eq!(contains(&lab.take(1), b"of the new one"), count == 3, "the query is answered");
    }
    assert_eq!(lab.spawned.len(), expected.len());
    let counts = "timeouts=0 dropped=0 waiting=0 running=0 last_exit=0 last_ms=0 command=new";
    assert!(info_has(&mut lab, &format!("runs=3 failed=0 {counts}")), "the old script is not the new one's");
}

#[test]
fn a_slow_script_is_not_overtaken_by_the_command_that_replaces_it() {
    let file = |handler: &str| format!(r#"{{"event_handlers": ["{handler}"]}}"#);
    let mut lab = Lab::new(started_with(&file("user=old")));
    lab.client(1);
    fire(&mut lab, "e1");
    lab.pass(Duration::from_secs(2));
    assert_eq!(reload(&mut lab, &file("user=new")), "");
    fire(&mut lab, "e2");
    assert_eq!(reload(&mut lab, &file("user=newer")), "");
    fire(&mut lab, "e3");
    assert_eq!(started(&lab), ["old e1"], "it has no turn any more, and is waited for");
    let (id, _) = lab.spawned[0];
    lab.child_exits(id, ChildStatus::Exited(0), b"");
    assert_eq!(started(&lab), ["old e1", "newer e2"]);
    let dropping = "[WARN] agent: Script 'newer' is no longer an event handler, dropping 1 events";
    assert_eq!(reload(&mut lab, &file("user:y=newer")), dropping, "other events are wanted");
}

#[test]
fn an_invalid_configuration_changes_nothing() {
    let first = r#"{"tags": {"role": "web"}, "event_handlers": ["user:one=echo one"]}"#;
    let mut lab = Lab::new(started_with(first));
    lab.client(1);
    let failed = "==> Failed to reload configs";
    let refused = [
        (
            "{bad",
            "==> Error decoding 'h.json': invalid character 'b' looking for beginning of object key string\n\n\
             h.json:1: put the key in double quotes",
        ),
        (r#"{"event_handlers": ["bogus=x"]}"#, "==> Invalid event script: Event 'bogus' invoking 'x'"),
        (r#"{"mdns": {"interface": "lo"}}"#, "==> mDNS interface specified without enabling mDNS discovery"),
    ];
    for (text, message) in refused {
        assert_eq!(reload(&mut lab, text), format!("{message}\n{failed}"));
    }
    lab.signal(Signal::Hangup);
    let mark = lab.printed.len();
    let why = "Error reading 'h.json': open h.json: no such file or directory";
    lab.give(Input::ConfigRead(Err(why)));
    assert_eq!(without_outcome(&lab.log_since(mark), false), format!("==> {why}\n{failed}"));
    assert_eq!(tags(&lab), "dc=east,role=web");
    assert_eq!(ran(&mut lab, "one"), Some("echo one".to_owned()));
}

#[test]
fn a_bad_level_or_bad_tags_hold_up_nothing_else() {
    let mut lab = Lab::new(started_with("{}"));
    lab.client(1);
    let text = r#"{"role": "x", "log_level": "bogus", "event_handlers": ["user:a=x"]}"#;
    let expected = "==> Deprecation warning: 'Role' has been replaced with 'Tags'
==> Invalid log level: BOGUS. Valid log levels are: [TRACE DEBUG INFO WARN ERR]
[INFO] serf: EventMemberUpdate: alpha";
    assert_eq!(reload(&mut lab, text), expected);
    assert_eq!((tags(&lab).as_str(), ran(&mut lab, "a")), ("dc=east,role=x", Some("x".to_owned())));

    let long = format!(r#"{{"tags": {{"big": "{}"}}, "leave_on_terminate": true}}"#, "x".repeat(510));
    let printed = reload(&mut lab, &long);
    let wanted = "==> Failed to update tags: Encoded length of tags exceeds limit of 512 bytes";
    assert!(printed.starts_with(wanted) && printed.lines().count() == 1, "{printed}");
    assert_eq!(tags(&lab), "dc=east,role=x");
    lab.signal(Signal::Terminate);
    lab.pass(Duration::from_secs(3));
    assert_eq!(lab.exit, Some(0), "leave_on_terminate counts nevertheless");
}

#[test]
fn signals_follow_the_last_configuration() {
    let mut lab = Lab::new(started_with("{}"));
    assert_eq!(reload(&mut lab, r#"{"skip_leave_on_interrupt": true}"#), "");
    lab.signal(Signal::Interrupt);
    assert_eq!(lab.exit, Some(1));
}

#[test]
fn a_stop_waits_for_all_earlier_reloads() {
    for (signal, last, status) in [
        (Signal::Terminate, r#"{"leave_on_terminate": true}"#, 0),
        (Signal::Interrupt, r#"{"skip_leave_on_interrupt": true}"#, 1),
        (Signal::Interrupt, r#"{"tags": {"role": "db"}}"#, 0),
        (Signal::Interrupt, "{bad", 0),
    ] {
        let mut lab = Lab::new(started_with("{}"));
        for signal in [Signal::Hangup, Signal::Hangup, signal] {
            lab.signal(signal);
        }
        for (text, caught) in [("{}", 2), (last, 3)] {
            lab.give(Input::ConfigRead(Ok(files(text).into())));
            assert_eq!(lab.printed.matches("Caught signal").count(), caught, "{}", lab.printed);
        }
        lab.pass(Duration::from_secs(3));
        assert_eq!(lab.exit, Some(status), "{last}");
    }
}

#[test]
fn a_reload_that_hangs_does_not_prevent_a_stop() {
    let stopping = || {
        let mut lab = Lab::new(started_with("{}"));
        lab.signal(Signal::Hangup);
        lab.signal(Signal::Terminate);
        assert_eq!(lab.exit, None);
        lab
    };
    let mut lab = stopping();
    lab.pass(Duration::from_secs(2));
    assert_eq!(lab.exit, Some(1));

    let mut lab = stopping();
    lab.signal(Signal::Terminate);
    assert_eq!(lab.exit, Some(1), "a second signal does not wait");
}

#[test]
fn settings_that_need_a_restart_are_named() {
    let mut lab = Lab::new(started_with(r#"{"bind": "10.0.0.1", "discover": "x"}"#));
    let text = r#"{"bind": "10.0.0.2", "rpc_addr": ":7374", "discover": "x"}"#;
    let line = "[WARN] agent: restart the agent to apply these settings: bind, rpc_addr";
    assert_eq!(reload(&mut lab, text), line);
    assert_eq!(reload(&mut lab, text), line, "they still wait for it");
    assert_eq!(reload(&mut lab, r#"{"bind": "10.0.0.1", "discover": "x"}"#), "");
    let line = "[WARN] agent: h.json:1: what follows the first JSON value is ignored";
    assert_eq!(reload(&mut lab, r#"{"bind": "10.0.0.1", "discover": "x"} {}"#), line);
}

#[test]
fn settings_that_would_fail_the_next_start_are_logged() {
    let mut lab = Lab::new(started_with("{}"));
    let text = r#"{"profile": "fast", "label": "blue", "syslog_facility": "bogus"}"#;
    let lines = "[WARN] agent: the agent would fail to restart: 'profile': Unknown profile: fast\n\
                 [WARN] agent: restart the agent to apply these settings: label, profile, syslog_facility";
    assert_eq!(reload(&mut lab, text), lines);
    let refused = "==> Failed to update tags: Tags config not allowed while using tag files\n\
                   [WARN] agent: restart the agent to apply these settings: tags_file";
    assert_eq!(reload(&mut lab, r#"{"tags_file": "x", "tags": {"a": "b"}}"#), refused);
}

#[test]
fn tags_of_a_tags_file_stay() {
    let mut config = started_with("{}");
    config.settings.tags_file = Some("tags.json".into());
    config.sources.flags = File { tags_file: Some("tags.json".into()), ..File::default() };
    config.sources.merged = config.sources.flags.clone();
    config.settings.node.tags = [("kept".into(), "1".into())].into();
    let mut lab = Lab::new(config);
    assert_eq!(reload(&mut lab, "{}"), "");
    let refused = "==> Failed to update tags: Tags config not allowed while using tag files";
    assert_eq!(reload(&mut lab, r#"{"tags": {"a": "b"}}"#), refused);
    assert_eq!((tags(&lab).as_str(), lab.saving.len()), ("kept=1", 0));
}

#[test]
fn tags_that_were_set_by_command_outlive_the_agent_until_the_configuration_changes_them() {
    let start = |text: &str, snapshot: &[u8]| {
        let mut config = started_with(text);
        config.settings.node.snapshot = true;
        Lab::with_snapshot(config, snapshot)
    };
    let configured = r#"{"tags": {"role": "web", "rack": "4", "zone": "a"}}"#;
    let mut first = start(configured, b"");
    first.client(1);
    let set = [("role", "db"), ("owner", "two words\n")].map(|(name, value)| (name.into(), value.into()));
    let change = TagChange { tags: set.into_iter().collect(), delete_tags: vec!["rack".into()] };
    first.request(1, 1, &Request::Tags(change));
    let changed = "dc=east,owner=two words\n,role=db,zone=a";
    assert_eq!(tags(&first), changed);

    // The agent was killed, or has left.
    let killed = first.snapshot.bytes().to_vec();
    first.signal(Signal::Interrupt);
    first.pass(Duration::from_secs(5));
    for snapshot in [&killed, first.snapshot.bytes()] {
        let next = start(configured, snapshot);
        assert_eq!(tags(&next), changed);
        assert!(
            next.printed.contains("restored tags changed at runtime: owner, rack, role"),
            "{}",
            next.printed
        );
    }

    let other = start(r#"{"tags": {"role": "cache", "rack": "4", "zone": "b"}}"#, &killed);
    assert_eq!(tags(&other), "dc=east,owner=two words\n,role=cache,zone=b");
    assert_eq!(
        tags(&start(configured, other.snapshot.bytes())),
        "dc=east,owner=two words\n,role=web,zone=a",
        "it is over for good"
    );

    let mut reloaded = start(configured, &killed);
    reload(&mut reloaded, configured);
    let anew = "dc=east,owner=two words\n,rack=4,role=web,zone=a";
    assert_eq!([tags(&reloaded), tags(&start(configured, reloaded.snapshot.bytes()))], [anew, anew]);

    let long = format!(r#"{{"tags": {{"role": "web", "rack": "4", "zone": "{}"}}}}"#, "z".repeat(475));
    let crowded = start(&long, &killed);
    assert!(
        !tags(&crowded).contains("owner")
            && crowded.printed.contains("leave no room for them: owner, rack, role"),
        "{}",
        crowded.printed
    );
}

#[test]
fn an_away_time_of_zero_counts() {
    for (texts, nanos) in [
        ([r#"{"away_time": "5m"}"#, r#"{"away_time": "0"}"#], 0),
        ([r#"{"away_time": "1s"}"#, "{}"], 1_000_000_000),
    ] {
        let mut sources = Sources::default();
        sources.read(&texts.map(files).concat()).expect("they are right");
        assert_eq!(sources.merged.away_time_ns, Some(nanos));
    }
}

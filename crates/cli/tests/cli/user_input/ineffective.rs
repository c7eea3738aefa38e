//! Settings without effect: what is reported, which exit statuses stay, and that our own examples have none.

use super::{Agent, PROGRAM, WorkDir, eventually, run};
use std::fs;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use villein_config::File;
use villein_config::decoder::decode;
use villein_config::diagnostic::Severity;
use villein_config::lint::effect;
use villein_host::preflight::validate::diagnose;

const BASE: &str = r#"{"node_name": "here", "bind": "127.45.2.1:0", "rpc_addr": "127.45.2.1:0", "leave_on_terminate": true}"#;

fn dir_with(name: &str, text: &str) -> WorkDir {
    let dir = WorkDir::new(name);
    dir.write("a.json", BASE, 0o600);
    dir.write("b.json", text, 0o600);
    dir
}

fn validate_strictly(dir: &WorkDir) -> (Option<i32>, String) {
    run(dir.command(PROGRAM).args(["validate", "-strict", "-elsewhere", "."]))
}

#[test]
fn harmless_settings_are_reported_and_change_no_exit_status() {
    let dir = dir_with("harmless", r#"{"record_limit": 1, "leave_on_terminate": false}"#);
    let has_both = |text: &str| {
        text.contains("b.json:1: 'record_limit': has no effect without 'record'")
            && text.contains("b.json:1: 'leave_on_terminate': has no effect, because false")
    };
    let (status, text) = validate_strictly(&dir);
    assert!(status == Some(0) && has_both(&text), "{text}");

    let agent = Agent::new(&dir, "agent", &["-config-dir=."]);
    assert!(eventually(|| has_both(&agent.output())), "{}", agent.output());
    let ask = |command: &str| run(dir.command(PROGRAM).arg(command).env("SERF_RPC_ADDR", agent.rpc()));
    let (status, text) = ask("doctor");
    assert!(status == Some(0) && has_both(&text), "{text}");

    // Alerts are made from the problems of `status`.
    let (status, text) = ask("status");
    assert!(status == Some(0) && !text.contains("no effect"), "{text}");
}

#[test]
fn unknown_code_in_accept_warnings_is_a_warning_and_stops_no_agent() {
    let entries =
        r#"["clock-skew", "token-in-clear", "duty-ends-in-ignored:www", "duty-no-standy", "host-failed"]"#;
    let dir = dir_with("unknown-code", &format!(r#"{{"accept_warnings": {entries}}}"#));
    let has_warnings = |text: &str| {
        text.contains(r#"'accept_warnings[2]': is ignored: no problem has the code "duty-ends-in-ignored""#)
            && text.contains(r#"did you mean "duty-no-standby"?"#)
            && text.contains("'accept_warnings[4]': is ignored: host-failed is critical")
            && !text.contains("accept_warnings[0]")
            && !text.contains("accept_warnings[1]")
    };
    let (status, text) = validate_strictly(&dir);
    assert!(status == Some(1) && has_warnings(&text), "{text}");

    let agent = Agent::new(&dir, "agent", &["-config-dir=."]);
    assert!(eventually(|| has_warnings(&agent.output())), "{}", agent.output());
    let ask = |command: &str| run(dir.command(PROGRAM).arg(command).env("SERF_RPC_ADDR", agent.rpc()));
    let (status, text) = ask("doctor");
    assert!(status == Some(0) && has_warnings(&text), "{text}");

    dir.write("b.json", r#"{"accept_warnings": ["code-of-a-later-release"]}"#, 0o600);
    let (status, text) = ask("reload");
    assert!(status == Some(0) && text.contains("code-of-a-later-release"), "{text}");
}

#[test]
fn agent_named_serf_reports_no_ineffective_setting() {
    // A start that fails prints the warnings, and needs no agent to be stopped.
    let dir = dir_with("as-serf", r#"{"record_limit": 1, "profile": "unknown"}"#);
    for (name, is_reported) in [("villein", true), ("/usr/bin/serf", false)] {
        let (_, text) = run(dir.command(PROGRAM).arg0(name).args(["agent", "-config-dir=."]));
        assert!(text.contains("Unknown profile") && text.contains("record_limit") == is_reported, "{text}");
    }
}

#[test]
fn need_with_a_type_error_is_not_reported_as_missing() {
    let (status, text) = validate_strictly(&dir_with("mistyped", r#"{"record_limit": 1, "record": 5}"#));
    assert!(status == Some(1) && !text.contains("no effect"), "{text}");
}

#[test]
fn bootstrap_expect_fails_strict_validation_only_without_a_way_to_a_store() {
    for (keys, expected, words) in [
        (r#"3, "retry_join": ["10.0.0.1"]"#, 0, ""),
        (r#"4, "retry_join": ["10.0.0.1"]"#, 0, "'villein voters set "),
        ("1", 0, ""),
        ("3", 1, "without retry_join"),
        (r#"3, "store_id": "5f0e2c91a7b3d846""#, 0, "without retry_join"),
    ] {
        let file = format!(r#"{{"keyring_file": "keys", "bootstrap_expect": {keys}}}"#);
        let (status, text) = validate_strictly(&dir_with("bootstrap", &file));
        assert!(status == Some(expected) && text.contains(words), "{keys}: {text}");
        assert_eq!(text.contains("bootstrap_expect"), !words.is_empty(), "{keys}: {text}");
    }
}

fn files_below(path: &Path) -> Vec<PathBuf> {
    match fs::read_dir(path) {
        Ok(entries) => {
            entries.flat_map(|entry| files_below(&entry.expect("it is readable").path())).collect()
        }
        Err(_) => vec![path.to_owned()],
    }
}

/// The texts that begin with an outermost JSON object: in a file, a fenced block, a YAML value or a shell command.
fn objects(text: &str) -> impl Iterator<Item = &str> {
    text.match_indices('{').map(|(at, _)| text.split_at(at)).filter_map(|(before, object)| {
        let is_nested =
            before.ends_with(' ') && before.trim_end().ends_with([':', ',', '[']) || before.ends_with('[');
        (!is_nested).then_some(object)
    })
}

#[test]
fn shipped_examples_and_guides_have_no_ineffective_setting() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let packaged = decode(include_bytes!("../../../../dist/agent.json")).expect("it is valid");
    let places =
        ["README.md", "docs/getting-started", "docs/guides", "docs/reference", "crates/dist/examples"];

    let mut count = 0;
    for path in places.into_iter().flat_map(|place| files_below(&root.join(place))) {
        let text = fs::read_to_string(&path).unwrap_or_default();
        // The decoder stops after the first value, and refuses objects that are not our configuration.
        let examples = objects(&text).filter_map(|object| decode(object.as_bytes()).ok());
        for example in examples.filter(|example| example.file != File::default()) {
            let flags = File::default();
            let merged = File::merged([packaged.file.clone(), example.file.clone()], &flags);
            let files = [("agent.json".to_owned(), packaged.clone()), ("example".to_owned(), example)];

            let mut found = diagnose(&merged, false).settings;
            found.retain(|found| found.key == "bootstrap_expect" && found.severity == Severity::Warning);
            found.extend(effect::voter_count(&merged));
            found.extend(effect::lint(&files, &flags).into_iter().map(|located| located.diagnostic));
            assert_eq!(found, [], "{}", path.display());
            count += 1;
        }
    }
    assert!(count >= 70, "{count}");
}

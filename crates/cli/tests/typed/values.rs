//! Values in configuration files: `validate`, the start, a reload and `doctor` agree about each.

use crate::{Agent, Case, Folder, PROGRAM, cases, comes, run, signal};
use nix::sys::signal::Signal;
use std::fs;
use std::path::Path;

const BASE: &str = r#"{"node_name": "here", "bind": "127.45.2.1:0", "rpc_addr": "127.45.2.1:0"}"#;

fn folder_with(name: &str, files: &str) -> Folder {
    let folder = Folder::new(name);
    folder.write("0.json", BASE, 0o600);
    folder.write("good.sh", "#!/bin/sh\n", 0o755);
    folder.write("plain.sh", "#!/bin/sh\n", 0o644);
    folder.write("crlf.sh", "#!/bin/sh\r\ntrue\r\n", 0o755);
    for (name, text) in ["a.json", "b.json"].into_iter().zip(files.split(" + ")) {
        folder.write(name, text, 0o600);
    }
    folder
}

fn validate(folder: &Folder, flags: &[&str]) -> (Option<i32>, String) {
    run(folder.command(PROGRAM).arg("validate").args(flags).arg("."))
}

fn doctor(folder: &Folder, agent: &Agent) -> (Option<i32>, String) {
    run(folder.command(PROGRAM).arg("doctor").env("SERF_RPC_ADDR", agent.rpc()))
}

/// Tries all cases with this verdict. `validate` must end with these statuses, without and with `-strict`.
fn try_all(verdict: &str, statuses: [i32; 2], more: fn(&Case, &Folder) -> Result<(), String>) {
    let mut all = cases(include_str!("../inputs/values.txt"));
    assert!(all.iter().all(|case| ["right", "remark", "refused"].contains(&case.verdict)));
    all.retain(|case| case.verdict == verdict);
    assert!(all.len() > 10);
    let wrong = all.iter().enumerate().filter_map(|(at, case)| {
        let folder = folder_with(&format!("{verdict}-{at}"), case.input);
        let ((plain, text), (strict, _)) = (validate(&folder, &[]), validate(&folder, &["-strict"]));
        let is_right = [plain, strict] == statuses.map(Some) && has_words(case, &text);
        let result = check(is_right, || format!("validate: {plain:?} {strict:?}\n{text}"))
            .and_then(|()| more(case, &folder));
        Some(format!("{}\n{:?}\n{}\n", case.input, case.words, result.err()?))
    });
    let wrong: String = wrong.collect();
    assert!(wrong.is_empty(), "{wrong}");
}

fn has_words(case: &Case, text: &str) -> bool {
    case.words.iter().all(|words| text.contains(words))
}

fn check(is_right: bool, shown: impl FnOnce() -> String) -> Result<(), String> {
    if is_right { Ok(()) } else { Err(shown()) }
}

#[test]
fn right_values_get_no_remark() {
    try_all("right", [0, 0], |_, folder| {
        let (_, text) = validate(folder, &[]);
        check(text.lines().all(|line| line.ends_with(": ok")), || text)
    });
}

#[test]
fn an_agent_with_a_remark_starts_and_reloads_and_tells_it() {
    try_all("remark", [0, 1], |case, folder| {
        let mut agent = Agent::new(folder, "agent", &["-config-dir=."]);
        check(agent.runs() && comes(|| has_words(case, &agent.said())), || agent.said())?;
        signal(&agent.child, Signal::SIGHUP);
        let is_told_again = || {
            agent
                .said()
                .split_once("configuration read again")
                .is_some_and(|(_, since)| has_words(case, since))
        };
        check(comes(is_told_again), || agent.said())?;
        let (_, text) = doctor(folder, &agent);
        // The guard of a duty outlives its agent until its `stop` succeeds, which one case has misspelled.
        folder.write("bin/rmm", "#!/bin/sh\n", 0o755);
        check(has_words(case, &text), || format!("doctor: {text}"))
    });
}

#[test]
fn a_start_that_fails_has_the_remedy_too() {
    try_all("refused", [1, 1], |case, folder| {
        let mut agent = Agent::new(folder, "agent", &["-config-dir=."]);
        check(!agent.runs() && has_words(case, &agent.said()), || agent.said())
    });
}

#[test]
fn doctor_shows_the_remarks_about_the_settings_in_force() {
    let folder = folder_with("in-force", r#"{"exec": {"allow": ["./first"]}}"#);
    assert_eq!(validate(&folder, &["-strict", "-elsewhere"]).0, Some(0), "another machine may have it");
    let agent = Agent::new(&folder, "agent", &["-config-dir=."]);
    let reload = |text: &str, awaited: &str| {
        folder.write("a.json", text, 0o600);
        signal(&agent.child, Signal::SIGHUP);
        assert!(comes(|| agent.said().contains(awaited)), "{}", agent.said());
        doctor(&folder, &agent)
    };
    let (status, text) = reload(r#"{"exec": {"allow": ["./second", "'"]}}"#, "./second does not exist");
    assert!(status == Some(1) && text.contains("reload failed"), "{text}");
    assert!(text.contains("./first") && !text.contains("./second"), "{text}");
    assert_eq!(reload("{}", "configuration read again"), (Some(0), "Nothing is wrong.\n".to_owned()));
}

#[test]
fn shipped_examples_get_no_remark() {
    let examples = Path::new(env!("CARGO_MANIFEST_DIR")).join("../dist/examples");
    let listed = [examples.join("duties"), examples].map(|folder| fs::read_dir(folder).expect("it is there"));
    let paths = listed.into_iter().flatten().map(|entry| entry.expect("it can be read").path());
    let paths: Vec<_> = paths.filter(|path| path.extension().is_some_and(|end| end == "json")).collect();
    assert!(paths.len() >= 7, "{paths:?}");
    for path in paths {
        let folder = folder_with("examples", r#"{"lease_voters": ["web1"]}"#);
        let text = fs::read_to_string(&path).expect("it is text");
        folder.write(if text.contains("\"lease_voters\":") { "a.json" } else { "b.json" }, &text, 0o600);
        let (status, said) = validate(&folder, &["-strict", "-elsewhere"]);
        assert_eq!(status, Some(0), "{}: {said}", path.display());
    }
}

//! Values in configuration files: `validate`, the start, a reload and `doctor` agree about each.

use super::{Agent, Case, PROGRAM, WorkDir, cases, eventually, run, signal};
use nix::sys::signal::Signal;
use std::fs;
use std::path::Path;

const BASE: &str = r#"{"node_name": "here", "bind": "127.45.2.1:0", "rpc_addr": "127.45.2.1:0"}"#;

fn dir_with(name: &str, files: &str) -> WorkDir {
    let dir = WorkDir::new(name);
    dir.write("0.json", BASE, 0o600);
    dir.write("good.sh", "#!/bin/sh\n", 0o755);
    dir.write("plain.sh", "#!/bin/sh\n", 0o644);
    dir.write("crlf.sh", "#!/bin/sh\r\ntrue\r\n", 0o755);
    for (name, text) in ["a.json", "b.json"].into_iter().zip(files.split(" + ")) {
        dir.write(name, text, 0o600);
    }
    dir
}

fn validate(dir: &WorkDir, flags: &[&str]) -> (Option<i32>, String) {
    run(dir.command(PROGRAM).arg("validate").args(flags).arg("."))
}

fn doctor(dir: &WorkDir, agent: &Agent) -> (Option<i32>, String) {
    run(dir.command(PROGRAM).arg("doctor").env("SERF_RPC_ADDR", agent.rpc()))
}

/// Tries all cases with this verdict. `validate` must end with these statuses, without and with `-strict`.
fn try_all(verdict: &str, statuses: [i32; 2], more: fn(&Case, &WorkDir) -> Result<(), String>) {
    let mut all = cases(include_str!("../../inputs/values.txt"));
    assert!(all.iter().all(|case| ["right", "remark", "refused"].contains(&case.verdict)));
    all.retain(|case| case.verdict == verdict);
    assert!(all.len() > 10);
    let wrong = all.iter().enumerate().filter_map(|(at, case)| {
        let dir = dir_with(&format!("{verdict}-{at}"), case.input);
        let ((plain, text), (strict, _)) = (validate(&dir, &[]), validate(&dir, &["-strict"]));
        let is_right = [plain, strict] == statuses.map(Some) && has_words(case, &text);
        let result = check(is_right, || format!("validate: {plain:?} {strict:?}\n{text}"))
            .and_then(|()| more(case, &dir));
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
fn valid_values_get_no_warning() {
    try_all("right", [0, 0], |_, dir| {
        let (_, text) = validate(dir, &[]);
        check(text.lines().all(|line| line.ends_with(": ok")), || text)
    });
}

#[test]
fn warnings_appear_at_start_reload_and_in_doctor() {
    try_all("remark", [0, 1], |case, dir| {
        let mut agent = Agent::new(dir, "agent", &["-config-dir=."]);
        check(agent.runs() && eventually(|| has_words(case, &agent.output())), || agent.output())?;
        signal(&agent.child, Signal::SIGHUP);
        let is_told_again = || {
            agent
                .output()
                .split_once("configuration read again")
                .is_some_and(|(_, since)| has_words(case, since))
        };
        check(eventually(is_told_again), || agent.output())?;
        let (_, text) = doctor(dir, &agent);
        // The guard of a duty outlives its agent until its `stop` succeeds, which one case has misspelled.
        dir.write("bin/rmm", "#!/bin/sh\n", 0o755);
        check(has_words(case, &text), || format!("doctor: {text}"))
    });
}

#[test]
fn refused_values_fail_startup_with_a_remedy() {
    try_all("refused", [1, 1], |case, dir| {
        let mut agent = Agent::new(dir, "agent", &["-config-dir=."]);
        check(!agent.runs() && has_words(case, &agent.output()), || agent.output())
    });
}

#[test]
fn doctor_warns_about_the_active_settings() {
    let dir = dir_with("in-force", r#"{"exec": {"allow": ["./first"]}}"#);
    assert_eq!(validate(&dir, &["-strict", "-elsewhere"]).0, Some(0), "another machine may have it");
    let agent = Agent::new(&dir, "agent", &["-config-dir=."]);
    let reload = |text: &str, awaited: &str| {
        dir.write("a.json", text, 0o600);
        signal(&agent.child, Signal::SIGHUP);
        assert!(eventually(|| agent.output().contains(awaited)), "{}", agent.output());
        doctor(&dir, &agent)
    };
    let (status, text) = reload(r#"{"exec": {"allow": ["./second", "'"]}}"#, "./second does not exist");
    assert!(status == Some(1) && text.contains("reload failed"), "{text}");
    assert!(text.contains("./first") && !text.contains("./second"), "{text}");
    assert_eq!(reload("{}", "configuration read again"), (Some(0), "Nothing is wrong.\n".to_owned()));
}

#[test]
fn shipped_examples_get_no_warning() {
    let examples = Path::new(env!("CARGO_MANIFEST_DIR")).join("../dist/examples");
    let listed = [examples.join("duties"), examples].map(|dir| fs::read_dir(dir).expect("it is there"));
    let paths = listed.into_iter().flatten().map(|entry| entry.expect("it can be read").path());
    let paths: Vec<_> = paths.filter(|path| path.extension().is_some_and(|end| end == "json")).collect();
    assert!(paths.len() >= 7, "{paths:?}");
    for path in paths {
        let dir = dir_with("examples", r#"{"lease_voters": ["web1"]}"#);
        let text = fs::read_to_string(&path).expect("it is text");
        dir.write(if text.contains("\"lease_voters\":") { "a.json" } else { "b.json" }, &text, 0o600);
        let (status, output) = validate(&dir, &["-strict", "-elsewhere"]);
        assert_eq!(status, Some(0), "{}: {output}", path.display());
    }
}

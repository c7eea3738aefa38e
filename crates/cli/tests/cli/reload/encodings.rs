//! Templates and configuration files in UTF-16: read with a byte-order mark, and refused without one.

use crate::support::{Agent, Program, Runtime, TempDir, client, run, wait_until, write_files_config};
use serde_json::json;
use std::fs;
use std::process::Command;

fn write_utf16(dir: &TempDir, file: &str, text: &str) {
    let bytes: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    fs::write(dir.path(file), bytes).expect("the directory is writable");
}

/// Writes `lb.j2`, an earlier `lb.cfg` and their configuration, and returns the path of that.
fn write_config(dir: &TempDir) -> String {
    let texts = [("lb.j2", "first {{ self.name }}\n"), ("lb.cfg", "old\n")];
    write_files_config(dir, &texts, &json!([{"path": "DIR/lb.cfg", "template": "DIR/lb.j2"}]))
}

/// The number of lines that name the file, the cause and the remedy.
fn refusals(output: &str, file: &str) -> usize {
    output.lines().filter(|line| [file, "NUL bytes", "iconv"].iter().all(|word| line.contains(word))).count()
}

#[track_caller]
fn wait_for_contents(agent: &Agent, dir: &TempDir, contents: &str) {
    wait_until("the file is generated", || dir.read("lb.cfg") == contents, || agent.output());
}

/// Checks that both kinds of reload refuse `file`, and leave the generated file.
#[track_caller]
fn check_reloads_refuse(agent: &Agent, dir: &TempDir, file: &str) {
    let before = dir.read("lb.cfg");
    let reload = client(Program::Villein, agent, &["reload"]);
    let printed = format!("{}{}", reload.stdout, reload.stderr);
    assert!(reload.status == Some(1) && refusals(&printed, file) > 0, "{reload:?}");
    assert_eq!(dir.read("lb.cfg"), before);

    let logged = refusals(&agent.output(), file);
    agent.signal("HUP");
    wait_until("the log has the refusal", || refusals(&agent.output(), file) > logged, || agent.output());
    assert_eq!(dir.read("lb.cfg"), before);
}

#[test]
fn template_without_mark_at_start_leaves_its_file() {
    let dir = TempDir::new("unmarked-start");
    let config = write_config(&dir);
    write_utf16(&dir, "lb.j2", "second {{ self.name }}\n");

    let validate = run(Command::new(Program::Villein.path()).arg("validate").arg(&config));
    let printed = format!("{}{}", validate.stdout, validate.stderr);
    assert!(validate.status == Some(1) && refusals(&printed, "lb.j2") > 0, "{validate:?}");

    let agent = Agent::on_loopback(Runtime::Smol, "127.69.216.1", "lb", &["-config-file", &config]);
    wait_until("the log has the refusal", || refusals(&agent.output(), "lb.j2") > 0, || agent.output());
    assert_eq!(dir.read("lb.cfg"), "old\n");

    write_utf16(&dir, "lb.j2", "\u{feff}second {{ self.name }}\n");
    agent.signal("HUP");
    wait_for_contents(&agent, &dir, "second lb\n");
}

#[test]
fn template_without_mark_on_reload_leaves_its_file() {
    let dir = TempDir::new("unmarked-template");
    let config = write_config(&dir);
    let agent = Agent::on_loopback(Runtime::Smol, "127.69.216.2", "lb", &["-config-file", &config]);
    wait_for_contents(&agent, &dir, "first lb\n");

    write_utf16(&dir, "lb.j2", "second {{ self.name }}\n");
    check_reloads_refuse(&agent, &dir, "lb.j2");
}

#[test]
fn configuration_without_mark_on_reload_leaves_the_files() {
    let dir = TempDir::new("unmarked-config");
    let config = write_config(&dir);
    let agent = Agent::on_loopback(Runtime::Smol, "127.69.216.3", "lb", &["-config-file", &config]);
    wait_for_contents(&agent, &dir, "first lb\n");

    let settings = dir.read("agent.json").replace("lb.j2", "second.j2");
    write_utf16(&dir, "second.j2", "\u{feff}second {{ self.name }}\n");
    write_utf16(&dir, "agent.json", &settings);
    check_reloads_refuse(&agent, &dir, "agent.json");

    write_utf16(&dir, "agent.json", &format!("\u{feff}{settings}"));
    agent.signal("HUP");
    wait_for_contents(&agent, &dir, "second lb\n");
}

/// The default of `bind` fails on a host without a private address, but this file sets it.
#[test]
fn configuration_without_mark_is_the_only_error_of_validate() {
    let dir = TempDir::new("unmarked-validate");
    write_utf16(&dir, "agent.json", r#"{"bind": "127.0.0.1"}"#);

    let validate = run(Command::new(Program::Villein.path()).arg("validate").arg(dir.path("agent.json")));
    assert_eq!(
        (validate.stdout.lines().count(), refusals(&validate.stdout, "agent.json")),
        (1, 1),
        "{validate:?}"
    );
}

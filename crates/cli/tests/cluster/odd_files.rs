//! Templates and files with mistakes, among real agents: each mistake is named, destroys nothing, and stops no other file.

use crate::support::{Agent, Folder, Program, Runtime, available, client, exists, first, run, wait_until};
use serde_json::{Value, json};
use std::fs;
use std::process::Command;

const EXAMPLE: &str = include_str!("../../../dist/examples/haproxy.cfg.j2");

/// Writes these files and a configuration with these entries, and returns the path of the configuration.
fn prepare(folder: &Folder, texts: &[(&str, &str)], entries: &Value) -> String {
    let config = json!({"files": entries}).to_string().replace("DIR", &folder.root().display().to_string());
    for (name, text) in texts.iter().chain([&("agent.json", config.as_str())]) {
        fs::write(folder.path(name), text).expect("the folder can be written");
    }
    folder.path("agent.json").display().to_string()
}

#[test]
fn a_mistake_that_would_destroy_a_file_stops_only_its_entry() {
    let folder = Folder::new("odd-files");
    let (template, large) = ("\u{feff}{{ self.name }}\r\n", format!("# {}\n", "x".repeat(998)).repeat(5000));
    std::os::unix::fs::symlink("same", folder.path("link")).expect("a link can be made");
    let config = prepare(
        &folder,
        &[("same", template), ("empty", ""), ("live", "old"), ("hosts", &large)],
        &json!([
            {"path": "DIR/link", "template": "DIR/same"},
            {"path": "DIR/live", "template": "DIR/empty"},
            {"path": "DIR/good", "template": "DIR/same"},
            {"path": "DIR/hosts", "format": "hosts", "domain": "lan"},
        ]),
    );
    let names_both =
        |text: &str| text.contains("overwritten by its own output") && text.contains("empty: is empty");
    for (flags, status) in [(&[][..], 0), (&["-strict"], 1)] {
        let told = run(Command::new(Program::Villein.path()).arg("validate").args(flags).arg(&config));
        assert!(told.status == Some(status) && names_both(&format!("{told:?}")), "{told:?}");
    }
    let agent = Agent::on_loopback(Runtime::Smol, "127.58.1.1", "web1", &["-config-file", &config]);
    let ask = |words: &[&str]| client(Program::Villein, &agent, words);
    first("doctor names both", || ask(&["doctor"]), |told| names_both(&told.stdout));
    agent.wait_for("good written");
    agent.wait_for("hosts written");
    let same = folder.path("same").display().to_string();
    assert_eq!(ask(&["render", &same, "-out", &same]).status, Some(1));
    assert!(ask(&["render", &same, "-out="]).stderr.contains("empty value"));
    for out in ["-out=-", "-out=/dev/stdout"] {
        assert_eq!(ask(&["render", &same, out]).stdout, "web1\n");
    }
    assert_eq!(["same", "live", "good"].map(|name| folder.read(name)), [template, "old", "web1\n"]);
    assert!(
        folder.read("hosts").strip_prefix(&large).is_some_and(|block| block.contains(" web1.lan web1\n"))
    );
}

#[test]
fn a_member_with_an_odd_tag_is_named() {
    if !available("haproxy", exists("haproxy")) {
        return;
    }
    let folder = Folder::new("odd-tag");
    let config = prepare(
        &folder,
        &[("careful.j2", EXAMPLE), ("careless.j2", &EXAMPLE.replace("| port", ""))],
        &json!([
            {"path": "DIR/careful", "template": "DIR/careful.j2", "check": "haproxy -c -f {}"},
            {"path": "DIR/careless", "template": "DIR/careless.j2", "check": "haproxy -c -f {}"},
            {"path": "DIR/three", "template": "DIR/careful.j2", "at_least": 3},
        ]),
    );
    let agent = Agent::on_loopback(Runtime::Smol, "127.58.2.1", "web1", &["-config-file", &config]);
    let _odd =
        Agent::on_loopback(Runtime::Smol, "127.58.2.2", "web2", &["-join=127.58.2.1", "-tag=port=http"]);
    let _later = Agent::on_loopback(Runtime::Smol, "127.58.2.3", "web3", &["-join=127.58.2.1"]);
    wait_until("the file follows the others", || folder.read("careful").contains("web3"), || agent.output());
    assert!(!folder.read("careful").contains("web2"));
    for (command, text) in [
        ("doctor", "careful omits a member: 'web2' causes a template error at "),
        ("doctor", "it would have 2 members, but 'at_least' is 3"),
        ("doctor", "127.58.2.2:http"),
        ("info", "127.58.2.2:http"),
    ] {
        agent.wait_for(text);
        first(text, || client(Program::Villein, &agent, &[command]), |told| told.stdout.contains(text));
    }
    assert!(!agent.output().contains("errors found") && !folder.path("three").exists());
}

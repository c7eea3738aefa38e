//! A member whose tag breaks a template or its check is reported, and the other files are still written.

use crate::harness::{available, exists};
use crate::support::{Agent, Program, Runtime, TempDir, client, first, wait_until, write_files_config};
use serde_json::json;

const EXAMPLE: &str = include_str!("../../../../dist/examples/haproxy.cfg.j2");

#[test]
fn member_with_an_invalid_tag_is_reported() {
    if !available("haproxy", exists("haproxy")) {
        return;
    }
    let dir = TempDir::new("odd-tag");
    let config = write_files_config(
        &dir,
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
    wait_until("the file follows the others", || dir.read("careful").contains("web3"), || agent.output());
    assert!(!dir.read("careful").contains("web2"));
    for (command, text) in [
        ("doctor", "careful omits a member: 'web2' causes a template error at "),
        ("doctor", "it would have 2 members, but 'at_least' is 3"),
        ("doctor", "127.58.2.2:http"),
        ("info", "127.58.2.2:http"),
    ] {
        agent.wait_for(text);
        first(text, || client(Program::Villein, &agent, &[command]), |told| told.stdout.contains(text));
    }
    assert!(!agent.output().contains("errors found") && !dir.path("three").exists());
}

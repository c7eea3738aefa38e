//! Configured services, as Serf sees them.

use crate::harness::{has_serf, sorted};
use crate::support::host::Host;
use crate::support::{Agent, Program, Runtime, client, first, wait_until};
use serde_json::json;

#[test]
fn service_is_only_one_more_tag_for_serf() {
    if !has_serf() {
        return;
    }
    let host = Host::new("new", "127.55.90.1", Runtime::Smol, |_| json!({}));
    let handler = format!(
        "-event-handler=grep -q ^new && echo $SERF_EVENT >> {}; true",
        host.dir.path("events").display()
    );
    let serf = Agent::on_loopback(Program::Serf, "127.55.90.2", "serf", &["-join", &host.ip, &handler]);
    let members = || sorted(&client(Program::Serf, &serf, &["members"]).stdout).join("\n");
    let events = || host.dir.read("events");
    wait_until("the handler hears of the join", || events() == "member-join\n", events);
    let before = members();

    host.reload(
        &json!({"services": [{"name": "web", "port": 80, "check": "true", "tags": {"a": "b, c=d"}}]}),
    );
    let tag = "villein_services=+web:80:a:b%2C%20c%3Dd";
    let after = first("Serf has the tag", members, |listed| listed.contains(tag));
    assert!(after.replace(tag, "").split_whitespace().eq(before.split_whitespace()), "{before}\n{after}");

    wait_until("the handler hears of the update", || events().contains("member-update"), events);
    assert_eq!(events().replace("member-update\n", ""), "member-join\n");
    assert_eq!(client(Program::Villein, &serf, &["services"]).stdout, "web  new:80\n");
}

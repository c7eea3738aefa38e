//! Configured services, as Serf and releases without services see them.

use crate::harness::namespaces::{Net, can_run};
use crate::harness::releases::{V0_1, V0_2};
use crate::harness::{has_serf, sorted};
use crate::support::{Agent, TempDir, run, wait_until};
use serde_json::json;
use std::fs;

#[test]
fn older_agents_see_only_one_more_tag() {
    let (Some(first), Some(second)) = (V0_1.binary(), V0_2.binary()) else {
        return;
    };
    if !has_serf() || !can_run(&[("dig", "dnsutils")]) {
        return;
    }
    let (net, dir) = (Net::new("old-services"), TempDir::new("old-services"));
    let put = |file: &str, text: &str| fs::write(dir.path(file), text).expect("it can be written");
    let flag = |file: &str| format!("-config-file={}", dir.path(file).display());
    put("new.json", "{}");
    put("list.j2", "{% for m in members %}{{ m.name }} {{ m.addr }} {{ m.tags.port }}\n{% endfor %}");
    let list = json!({"path": dir.path("list"), "template": dir.path("list.j2"), "tags": {"service": "web"}});
    put("old.json", &json!({"dns_addr": "127.0.0.1:53", "files": [list]}).to_string());
    let new = net.agent("new", "127.0.2.1", &[&flag("new.json"), "-tag=service=web", "-tag=port=1"]);
    let start = |(number, program): (u8, &str)| {
        let (mut command, ip) = (net.command(program), format!("127.0.2.{number}"));
        command.args([
            "agent",
            &format!("-node=old{number}"),
            "-bind",
            &ip,
            "-rpc-addr",
            &format!("{ip}:7373"),
            "-join=127.0.2.1",
        ]);
        command.arg(format!(
            "-event-handler=grep -q ^new && echo $SERF_EVENT >> {}; true",
            dir.path(&ip).display()
        ));
        command.args((program == second).then(|| flag("old.json")));
        Agent::spawn(command, &format!("{ip}:7373"))
    };
    let old: Vec<Agent> = (2..).zip(["serf", &first, &second]).map(start).collect();
    let seen = || {
        let members = old.iter().map(|agent| sorted(&net.client(agent, &["members"]).stdout).join("\n"));
        let names =
            run(net.command("dig").args(["@127.0.0.1", "+short", "SRV", "web.service.cluster.internal"]))
                .stdout;
        members.chain([names, dir.read("list")]).collect::<Vec<_>>().join("\n")
    };
    let events = || [2, 3, 4].map(|number| dir.read(&format!("127.0.2.{number}")));
    wait_until(
        "all have met",
        || seen().matches("alive").count() == 12 && seen().ends_with("internal.\n\nnew 127.0.2.1 1\n"),
        seen,
    );
    wait_until("handlers have heard", || events() == ["member-join\n"; 3], || events().concat());
    let before = seen();
    put(
        "new.json",
        r#"{"services": [{"name": "web", "port": 80, "check": "true", "tags": {"a": "b, c=d"}}]}"#,
    );
    new.signal("HUP");
    let tag = ",villein_services=+web:80:a:b%2C%20c%3Dd";
    wait_until("all have the tag", || seen().matches(tag).count() == 3, seen);
    assert_eq!(seen().replace(tag, ""), before);
    wait_until(
        "handlers have heard",
        || events().iter().all(|events| events.contains("member-update")),
        String::new,
    );
    assert_eq!(events().map(|events| events.replace("member-update\n", "")), ["member-join\n"; 3]);
    assert_eq!(net.client(&old[0], &["services"]).stdout, "web  new:80\n");
}

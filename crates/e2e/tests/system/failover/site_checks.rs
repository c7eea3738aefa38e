//! A standby passes its duty's check, but does not serve the site.

use crate::harness::gateways::{FIRST, Gateways, NEIGHBOUR, SECOND, V4};
use crate::harness::has_programs;
use crate::support::{Program, Spawned};
use serde_json::{Value, json};

#[test]
fn safe_drain_is_refused_until_the_standby_serves_the_site() {
    if !has_programs(&["busybox"]) {
        return;
    }
    let duty = json!({"name": "gateway", "addresses": [V4]});
    let Some(mut site) = Gateways::new("site-check") else { return };
    site.elect(Program::Villein.path(), &duty);
    site.write("index.html", "ok");
    let serve = |host| {
        let mut httpd = site.hosts.command(host, "busybox");
        Spawned::of(httpd.args(["httpd", "-f", "-h"]).arg(site.dir.root()))
    };
    let _leader = serve(FIRST);

    let file = format!("{NEIGHBOUR}.json");
    let mut config: Value = serde_json::from_str(&site.dir.read(&file)).expect("it is JSON");
    config["site_checks"] = json!([{"name": "www", "check": format!("http://{V4}/"), "contains": "ok", "duty": "gateway", "every": "1s"}]);
    site.write(&file, &config.to_string());
    assert_eq!(site.villein(NEIGHBOUR, "reload").status, Some(0));

    site.wait_for_output(FIRST, "status", &format!("failing on {SECOND}"));
    site.wait_for_output(
        FIRST,
        "status",
        &format!("\n\nSites: www answers, also on {FIRST}, but fails on {SECOND}\n"),
    );
    let refused = site.villein(FIRST, "drain");
    assert!(
        refused.status == Some(1) && format!("{refused:?}").contains("a site check fails"),
        "{refused:?}"
    );
    assert!(site.has(FIRST, V4));

    let _standby = serve(SECOND);
    site.wait_for_output(FIRST, "status", &format!("also on {FIRST} and {SECOND}"));
    let drained = site.villein(FIRST, "drain");
    assert_eq!(drained.status, Some(0), "{drained:?}");

    // An empty page has the status 200 too.
    site.write("index.html", "");
    site.wait_for_output(FIRST, "status", "lacks the text of 'contains'");
}

//! `villein reload` waits only for work that its change or a signal causes, and not for ever.

use crate::revocation::reload;
use crate::voters::{CLIENT, ask_on, assert_has, cluster};
use serde_json::json;
use villein_agent::io::Input;
use villein_core::time::Duration;
use villein_model::io::ConfigFile;
use villein_model::io::preflight::Preflight;
use villein_rpc::reload::{Reload, ReloadReport};
use villein_rpc::response::FromReply;
use villein_rpc::{Limits, Objects, Request};

#[test]
fn unchanged_generated_file_does_not_delay_a_reload() {
    let entries = json!([{"path": "/lb.cfg", "template": "/t", "reload": "reload"}]);
    let template = "{% for member in members %}{{ member.name }}{% endfor %}";
    let cluster = &mut cluster(&[json!({"files": entries, "/t": template})]);
    assert_eq!(cluster.hosts[0].file("/lb.cfg"), "n1");

    // The second reload follows the first within the pause that limits the rounds of a file.
    for release in ["1", "2"] {
        let keys = json!({"files": entries, "tags": {"release": release}});
        let files = vec![ConfigFile { path: "c.json".to_owned(), bytes: keys.to_string().into() }];
        cluster.request(0, CLIENT, 1, &Request::Reload(Reload::default()));
        cluster.give(0, Input::Preflighted(Ok(Preflight { files, ..Preflight::default() }).into()));
        cluster.pass(Duration::from_millis(1));

        let mut objects = Objects::new(Limits::RESPONSE);
        objects.push(&cluster.take(0, CLIENT));
        objects.next_object().expect("it is valid").expect("the reload has ended");
        let body = objects.next_object().expect("it is valid").expect("it has a report");
        let report = ReloadReport::from_reply(body).expect("it is a report");
        assert!(report.is_applied && report.failures.is_empty() && report.waiting.is_empty(), "{report:?}");
    }
}

#[test]
fn wait_for_a_signal_ends_if_the_disk_hangs() {
    let entries = json!([{"path": "/lb.cfg", "template": "/t"}]);
    let cluster = &mut cluster(&[json!({"files": entries, "/t": "text"})]);
    cluster.hosts[0].hung_until = cluster.clock().now + Duration::from_mins(10);
    reload(cluster, &json!({"files": entries}));
    let began = cluster.clock().now;

    let answer = ask_on::<ReloadReport>(cluster, (0, CLIENT), &Request::Reload(Reload::default()));

    assert_has(&answer.expect_err("the signal has no verdict"), "another reload or dry run is in progress");
    assert_eq!(cluster.clock().now.since(began).as_secs(), 110);
}

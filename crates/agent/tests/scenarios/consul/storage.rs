//! What a registration costs the disk, and what a crash leaves of it.

use super::*;
use crate::voters::kill;
use villein_core::text::Text;

const FILE: &str = "/s.instances";

fn body(number: u16) -> String {
    let check = json!({"TTL": "1h", "Status": "passing"});
    json!({"Name": "app", "ID": format!("i{number}"), "Port": 1000 + number, "Check": check}).to_string()
}

/// A lone host with the registrations from `i10` to before `end`.
fn host_with(end: u16) -> Cluster {
    let mut cluster = Cluster::default();
    start(&mut cluster, LB, &config(LB), None);
    cluster.pass(SECOND * 5);
    for number in 10..end {
        put(&mut cluster, LB, REGISTER, &body(number));
    }
    cluster
}

fn file(cluster: &Cluster) -> Text {
    cluster.hosts[LB].files[FILE].clone()
}

/// Kills an agent unless it has ended, and starts the next one. Returns that, and the IDs of its registrations.
fn recover(cluster: &mut Cluster, at: usize) -> (usize, String) {
    if cluster.hosts[at].exit.is_none() {
        kill(cluster, at);
    }
    let next = start(cluster, LB, &config(LB), Some(at));
    cluster.pass(SECOND * 5);
    (next, get_when_ready(cluster, next, APP).column("/Service/ID"))
}

#[test]
fn registration_and_deregistration_write_as_much_among_many_as_among_few() {
    let cost = |end: u16| {
        let cluster = &mut host_with(end);
        [(REGISTER, body(99)), ("/v1/agent/service/deregister/i10", String::new())].map(|(target, body)| {
            let before = file(cluster);
            let snapshot = cluster.hosts[LB].snapshot.bytes().len();
            put(cluster, LB, target, &body);
            assert!(file(cluster).starts_with(&before), "{target} among {end}");
            assert!(cluster.hosts[LB].snapshot.bytes().len() < snapshot + 400, "{target} among {end}");
            file(cluster).len() - before.len()
        })
    };

    // The deadlines can differ in their digits.
    for (few, many) in cost(12).into_iter().zip(cost(70)) {
        assert!(few > 0 && few.abs_diff(many) < 16, "{few} and {many} bytes");
    }
}

#[test]
fn crash_keeps_every_amendment_and_a_torn_one_loses_only_itself() {
    for (lost_bytes, expected) in [(0, "i11 i12"), (1, "i11")] {
        let cluster = &mut host_with(12);
        put(cluster, LB, "/v1/agent/service/deregister/i10", "");
        put(cluster, LB, REGISTER, &body(12));
        let whole = file(cluster);
        cluster.hosts[LB].files.insert(FILE.to_owned(), whole[..whole.len() - lost_bytes].into());

        let (next, ids) = recover(cluster, LB);
        assert_eq!(ids, expected);

        // The torn end does not hide what the next agent stores.
        put(cluster, next, REGISTER, &body(13));
        assert_eq!(recover(cluster, next).1, format!("{expected} i13"));
    }
}

#[test]
fn crash_keeps_a_reported_failure_and_an_added_check() {
    let cluster = &mut host_with(13);
    put(cluster, LB, "/v1/agent/check/fail/service:i11", "");
    let check = json!({"ID": "extra", "Name": "extra", "ServiceID": "i12", "TTL": "1h", "Status": "warning"});
    put(cluster, LB, "/v1/agent/check/register", &check.to_string());

    let (next, _) = recover(cluster, LB);
    let checks = get_when_ready(cluster, next, "/v1/health/checks/app");
    assert_eq!(checks.column("/ServiceID"), "i10 i11 i12 i12");
    assert_eq!(checks.column("/Status"), "passing critical passing warning");
}

#[test]
fn registrations_during_a_write_are_answered_only_when_the_file_has_them() {
    let cluster = &mut host_with(11);
    cluster.hosts[LB].hung_until = cluster.now + SECOND * 2;
    let clients = [11, 12, 13].map(|number| {
        let client = Client::local(cluster, LB);
        client.send(cluster, &format!("PUT {REGISTER}"), &body(number));
        client
    });
    let before = file(cluster);

    cluster.pass(SECOND);
    assert!(clients.iter().all(|client| client.reply(cluster).is_none()));
    cluster.pass(SECOND * 2);
    assert!(clients.iter().all(|client| client.reply(cluster).is_some_and(|reply| reply.status == 200)));
    assert!(file(cluster).starts_with(&before));
    assert_eq!(recover(cluster, LB).1, "i10 i11 i12 i13");
}

#[test]
fn registration_after_the_file_was_deleted_stores_all() {
    let cluster = &mut host_with(12);
    cluster.hosts[LB].files.remove(FILE);
    put(cluster, LB, REGISTER, &body(12));
    assert_eq!(recover(cluster, LB).1, "i10 i11 i12");
}

/// Release 0.9 reads nothing else.
#[test]
fn exit_leaves_plain_json() {
    let cluster = &mut host_with(13);
    assert!(serde_json::from_slice::<Value>(&file(cluster)).is_err());

    cluster.give(LB, Input::Signal(Signal::Terminate));
    wait_until(cluster, |cluster| cluster.hosts[LB].exit);
    let stored: Value = serde_json::from_slice(&file(cluster)).expect("it has no amendments");
    assert_eq!(stored["checked"].as_array().map(Vec::len), Some(3));
}

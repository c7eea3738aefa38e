//! The rows for the command line. A row may rely on what [`testbed`](super::testbed) starts, but on no other row, unless
//! a comment says so.

use super::route_rows::{DEREGISTER, PUT_KEY, REGISTER};
use super::row::Kind::{Consul, Serf};
use super::row::Step::{Burst, Command, Diagnosis, Follow, Join, Rest, Start, Stop};
use super::row::{PROMPT_SECONDS, Row, Step};

/// A drain that takes a serving instance out of a consumer leaves running requests one second.
const DRAIN_SECONDS: f64 = 1.0 + PROMPT_SECONDS;

const DOCTOR_SECONDS: f64 = 0.25;
const MOVE_SECONDS: f64 = 0.1;

const BURST_EVENTS: usize = 1000;
const EVENTS_PER_SECOND: f64 = 2000.0;

/// Agents without files, DNS or the Consul API, so that nothing can lag behind them.
const ONE: Step = Start(1, "{}");
const TWO: Step = Start(2, "{}");

fn command(line: &'static str) -> Row {
    Row::new(Command(line))
}

/// What a host does once, and what must have nothing to wait for.
pub(super) fn on_new_hosts() -> Vec<Row> {
    let recording = Start(1, r#"{"record": "{recording}"}"#);
    let notifying = Start(1, r#"{"event_handlers": ["problem=cat"]}"#);
    vec![
        Row::new(ONE).when("until its first answer").also(Serf),
        command("init").before(&[ONE]).prints("villein-join-"),
        command("join {second_address}").before(&[TWO]).prints("Successfully").also(Serf),
        command("drain").when("two hosts").setup(&[TWO, Join]).after(&[Command("drain -off")]),
        command("drain -off").when("two hosts").setup(&[TWO, Join]).before(&[Command("drain")]),
        command("drain -off").when("no drain").setup(&[ONE]),
        Row::new(Stop(0)).when("alone").before(&[ONE]).also(Serf),
        Row::new(Stop(0)).when("two hosts").before(&[TWO, Join]).also(Serf),
        command("leave").before(&[TWO, Join]).also(Serf),
        command("force-leave -prune node-1").before(&[TWO, Join, Stop(1)]),
        Row::new(Burst(BURST_EVENTS))
            .setup(&[TWO, Join])
            .once()
            .within(BURST_EVENTS as f64 / EVENTS_PER_SECOND),
        command("notify-test").setup(&[notifying]).prints("accepted"),
        command("replay {recording}").setup(&[recording, Stop(0)]).prints("node-0"),
    ]
}

/// The rows that fan out are far apart, so that other rows use the pause between them.
pub(super) fn in_cluster() -> Vec<Row> {
    [membership(), services(), store(), coordination(), configuration(), drains()].concat()
}

fn membership() -> Vec<Row> {
    vec![
        command("version").also(Serf).also(Consul),
        command("keygen").also(Serf).also(Consul),
        command("info").prints("members").also(Serf).also(Consul),
        Row::new(Diagnosis("status")).prints("alive").fans_out(),
        // Consul's gossip has no emulated members, but its catalog has.
        command("members").prints("{peer}").also(Serf).in_consul("catalog nodes").compute_bound(),
        command("members -format=json").prints("{peer}").also(Serf).compute_bound(),
        command("members -name={peer}").prints("{peer}").also(Serf),
        command("wait -count=3"),
        command("rtt node-0 node-0").prints("rtt").also(Serf),
        Row::new(Follow("monitor")).when("first line").prints("INFO").also(Serf),
        command("tags -set=release=1").after(&[Command("tags -delete=release")]).also(Serf),
        command("force-leave unknown").with_real_members(),
        command("why {peer}").prints("alive").with_real_members(),
        Row::new(Diagnosis("doctor")).prints("app7").once().within(DOCTOR_SECONDS).with_real_members(),
        Row::new(Diagnosis("doctor -security")).prints("node-0").with_real_members(),
        command("reachability").prints("Successfully").also(Serf).with_real_members(),
        command("token").prints("villein-join-"),
        command("keys -list").prints("[3/3]").also(Serf).in_consul("keyring -list").with_real_members(),
        command("keys -rotate").prints("Done").with_real_members(),
        command("expel").prints("{peer}").with_real_members(),
    ]
}

fn services() -> Vec<Row> {
    vec![
        command("services").prints("app7"),
        command("services -format=json").prints("{peer}"),
        command("services db").prints("{peer}").in_consul("catalog nodes -service=db").compute_bound(),
        command("services app7")
            .when("with unhealthy instances")
            .prints("{peer}")
            .fans_out()
            .in_consul("catalog nodes -service=app7")
            .compute_bound(),
        command("complete-names services app").prints("app7"),
        command("wait -service=db"),
        command("render -service=db -format=json").prints("{peer}"),
        command("render {template}").prints(":8080"),
        command("render -format=hosts").prints("{peer}"),
        command("register -service=tmp -port=9100 -check=none")
            .after(&[DEREGISTER])
            .in_consul("services register -name=tmp -port=9100"),
        command("deregister tmp").before(&[REGISTER]).in_consul("services deregister -id=tmp"),
    ]
}

fn store() -> Vec<Row> {
    vec![
        command("kv put key value").also(Consul),
        command("kv get key").setup(&[PUT_KEY]).prints("value").also(Consul),
        Row::new(Follow("kv watch key")).when("first value").setup(&[PUT_KEY]).prints("value"),
        command("kv delete key").before(&[PUT_KEY]).also(Consul),
        command("kv list tree/").prints("tree/99").in_consul("kv get -keys tree/").compute_bound(),
        command("kv get -recurse tree/").prints("tree/99").also(Consul).compute_bound(),
        command("kv export tree/").prints("tree/99").also(Consul).compute_bound(),
        command("kv import {export}").when("100 keys").in_consul("kv import @{export}"),
        command("voters").prints("leader").in_consul("operator raft list-peers"),
    ]
}

fn coordination() -> Vec<Row> {
    vec![
        command("event deploy 1.4.2").also(Serf).in_consul("event -name=deploy 1.4.2"),
        command("query ping").prints("Total Responses: 3").also(Serf).with_real_members(),
        command("query -node=node-0 ping").prints("pong"),
        command("exec -- true").prints("{peer}").with_real_members(),
        command("exec -node=node-0 -- true").prints("node-0"),
        command("lock backup -- true").in_consul("lock backup true"),
        command("jobs").prints("nightly"),
        command("jobs -run=nightly").prints("Started").once(),
        command("duties").prints("singleton"),
        command("why app7").prints("is a service").fans_out(),
        command("duties -move=singleton").prints("Moved").within(MOVE_SECONDS).with_real_members(),
    ]
}

fn configuration() -> Vec<Row> {
    vec![
        command("config").prints("node-0"),
        command("validate {config}").also(Consul),
        command("from-consul {consul_services}").prints("web"),
        command("reload -dry-run"),
        command("reload").when("an unchanged generated file").setup(&[Rest]).once().also(Consul),
    ]
}

/// The first agent generates a file from these instances, and all agents serve DNS.
fn drains() -> Vec<Row> {
    let eight = "drain -instance=i0 -instance=i1 -instance=i2 -instance=i3 \
                 -instance=i4 -instance=i5 -instance=i6 -instance=i7";
    vec![
        command("drain -instance=web").setup(&[Rest]).once().within(DRAIN_SECONDS),
        // It ends the drain of the previous row. Without a rest, the file would meet its limit for bursts.
        command("drain -off -instance=web").setup(&[Rest]).prints("Ended").once(),
        command(eight)
            .named("drain of eight instances")
            .setup(&[Rest])
            .once()
            .within(DRAIN_SECONDS)
            .with_real_members(),
    ]
}

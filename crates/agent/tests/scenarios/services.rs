//! Services in a simulated cluster: checks, drains, restarts, room in the tags, and all who use them.

use crate::lab::cluster::{Cluster, config_of};
use crate::lab::{Configure, contains, handlers};
use villein_agent::io::Input;
use villein_config::raw::{RawFile, RawService};
use villein_config::{File, Settings};
use villein_core::snapshot::Snapshot;
use villein_core::time::Duration;
use villein_model::io::{ConfigFile, ProcessEnv};
use villein_rpc::Request;
use villein_rpc::request::{Drain, DrainService, Heed, TagChange};

const SECOND: Duration = Duration::from_secs(1);
const CLIENT: u64 = 1;
const OK: &str = "HTTP/1.1 200 OK\r\n";
const UNHEALTHY: &str = "HTTP/1.1 503 Service Unavailable\r\n";
const BOTH: &str = "{% for name in ['web', 'db'] %}{% for s in services[name] %}{{ s.name }}:{{ s.port }} {% endfor %}|{% endfor %}";

fn service(name: &str, port: i64, check: &str) -> RawService {
    let (every_ns, failures) = (Some(1_000_000_000), Some(1));
    RawService {
        name: Some(name.into()),
        port: Some(port),
        check: Some(check.into()),
        every_ns,
        failures,
        ..RawService::default()
    }
}

fn server(number: u8) -> Settings {
    let mut config = config_of(&format!("s{number}"), number + 1);
    (config.node.native, config.node.snapshot) = (true, true);
    config.node.tags = [("port".into(), "1".into()), ("version".into(), "0".into())].into();
    let web = RawService {
        tags: vec![("version".into(), format!("1.{number}").into())],
        ..service("web", 80, "http://127.0.0.1/")
    };
    config.add_entries(File { services: vec![web, service("db", 5432, "")], ..File::default() });
    config
}

/// A balancer with these templates, each for a service or for none, and the servers `s1` and `s2`.
fn site(templates: &[(&str, Option<&str>)]) -> Cluster {
    let mut config = config_of("lb", 1);
    (config.node.native, config.answers_http, config.dynamic.handlers) =
        (true, true, handlers(&["service-change=changed"]));
    let file = |(at, (_, service)): (usize, &(&str, Option<&str>))| RawFile {
        path: Some(format!("/{at}").into()),
        template: Some(format!("/{at}.j2").into()),
        service: service.map(Into::into),
        ..RawFile::default()
    };
    config.add_entries(File { files: templates.iter().enumerate().map(file).collect(), ..File::default() });
    let mut cluster = Cluster::default();
    cluster.start_with(
        config,
        templates.iter().enumerate().map(|(at, (text, _))| (format!("/{at}.j2"), (*text).into())).collect(),
    );
    for number in [1, 2] {
        let at = start(&mut cluster, server(number), Snapshot::default(), "first");
        cluster.join(at, 0);
    }
    cluster.pass(SECOND * 15);
    cluster
}

fn start(cluster: &mut Cluster, config: Settings, restored: Snapshot, boot: &str) -> usize {
    let at = settle(cluster, config, restored, boot);
    cluster.begin(at);
    cluster.local_client(at, CLIENT);
    at
}

/// Makes an agent that is about to start.
fn settle(cluster: &mut Cluster, config: Settings, restored: Snapshot, boot: &str) -> usize {
    let at = cluster.add(config, restored);
    cluster.hosts[at].ports = [(80, OK), (5432, "0.0.0.0\n")].into();
    cluster.give(at, Input::ProcessEnv(ProcessEnv { boot: boot.to_owned(), ..ProcessEnv::default() }));
    at
}

fn tag(cluster: &Cluster, at: usize) -> String {
    cluster.hosts[at]
        .agent
        .node()
        .local_member()
        .tags
        .get(&b"villein_services"[..])
        .map_or_default(ToString::to_string)
}

fn file(cluster: &Cluster, at: usize) -> &str {
    cluster.hosts[0].files.get(&format!("/{at}")).map_or("", |text| str::from_utf8(text).expect("it is text"))
}

fn drain(name: &str, off: bool, seconds: u64) -> Request {
    Request::DrainService(DrainService { name: name.into(), off, seconds, has_more: false })
}

fn barrier(service: &str, work: bool) -> Request {
    Request::Heed(Heed { service: service.into(), work, duties: false, timeout: 5_000_000_000 })
}

/// Sends a request, and returns its answer when it has come.
fn answer(cluster: &mut Cluster, at: usize, request: &Request) -> String {
    cluster.take(at, CLIENT);
    cluster.request(at, CLIENT, 1, request);
    loop {
        match cluster.take(at, CLIENT) {
            bytes if bytes.is_empty() => cluster.pass(SECOND / 20),
            bytes => return String::from_utf8_lossy(&bytes).into_owned(),
        }
    }
}

fn get(cluster: &mut Cluster, path: &str) -> String {
    cluster.browse(
        0,
        7,
        "127.0.0.1:40000",
        format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n").as_bytes(),
    );
    cluster.pass(SECOND / 10);
    cluster.page(0, 7)
}

#[test]
fn a_service_follows_its_check() {
    let old = "{% for m in members %}{{ m.name }}:{{ m.tags.port }}={{ m.tags.version }}/{{ m.tags | length }} {% endfor %}";
    let mut cluster = site(&[
        (BOTH, None),
        (old, Some("web")),
        ("{{ services.items() | map('first') | join }}{{ services.none }}", None),
    ]);
    assert_eq!(
        [0, 1, 2].map(|at| file(&cluster, at)),
        ["s1:80 s2:80 |s1:5432 s2:5432 |", "s1:80=1.1/2 s2:80=1.2/2 ", "dbweb[]"]
    );
    let targets = get(&mut cluster, "/v1/targets?service=web");
    assert!(targets.contains("127.0.0.2:80") && !targets.contains("villein_"), "{targets}");
    cluster.hosts[1].ports.insert(80, UNHEALTHY);
    while tag(&cluster, 1).starts_with('+') {
        cluster.pass(SECOND / 20);
    }
    cluster.pass(SECOND / 2);
    assert_eq!(file(&cluster, 0), "s2:80 |s1:5432 s2:5432 |");
    assert!(get(&mut cluster, "/v1/status").contains("on s1: failing for 0 s: 503 Service Unavailable"));
    assert!(
        get(&mut cluster, "/v1/services/web?state=ill")
            .contains(r#""host":"s1","address":"127.0.0.2","port":80,"state":"ill""#)
    );
    assert_eq!(
        get(&mut cluster, "/v1/targets?service=web").split_once('[').map(|(_, body)| body),
        targets.split_once('[').map(|(_, body)| body)
    );
    cluster.hosts[2].ports.remove(&80);
    cluster.pass(SECOND * 3);
    assert_eq!(
        [0, 1].map(|at| file(&cluster, at)),
        ["|s1:5432 s2:5432 |", "s2:80=1.2/2 "],
        "at_least keeps the second one"
    );
    cluster.hosts[1].ports.insert(80, OK);
    cluster.pass(SECOND * 5 / 2);
    assert_eq!(file(&cluster, 0), "s1:80 |s1:5432 s2:5432 |");
}

#[test]
fn an_instance_has_its_last_change_and_on_request_its_check_output() {
    let mut cluster = site(&[]);
    cluster.pass(SECOND * 100);
    cluster.hosts[1].ports.insert(80, UNHEALTHY);
    cluster.pass(SECOND * 3);
    let mut first = |path: &str| {
        let response = get(&mut cluster, path);
        let body = response.find('{').map(|at| serde_json::from_str::<serde_json::Value>(&response[at..]));
        body.expect("it has a body").expect("it is JSON")["services"][0].take()
    };
    let (web, db) = (first("/v1/services/web?state=unhealthy"), first("/v1/services/db"));
    assert_eq!(
        (&web["host"], &web["why"], &db["host"]),
        (&"s1".into(), &"check failed".into(), &"s1".into())
    );
    assert!(web["changed"].as_str() > db["changed"].as_str(), "{web} {db}");
    assert_eq!(first("/v1/services/web?reasons=true")["why"], "check failed: 503 Service Unavailable");
}

#[test]
fn a_template_that_fails_for_a_whole_service_writes_nothing() {
    let cluster = site(&[
        ("{% for s in services.web %}{{ s.tags.nothing }}{% endfor %}", None),
        ("{% for s in services.web %}{{ 1 // (s.tags.version[-1] | int - 1) }}{% endfor %}", None),
    ]);
    assert!(cluster.hosts[0].printed.contains("cannot update file /0"), "{}", cluster.hosts[0].printed);
    assert!(
        cluster.hosts[0].printed.contains("'s1' (service web) causes a template error at")
            && file(&cluster, 1) == "1"
    );
}

#[test]
fn a_template_that_prints_whole_hosts_has_their_distances() {
    let mut cluster = site(&[("{{ members[0] | to_json }} {{ services.web[0] | to_json }}", None)]);
    // Distances are measured by now.
    answer(&mut cluster, 2, &drain("db", false, 0));
    cluster.pass(SECOND * 2);
    assert!(
        file(&cluster, 0).matches("\"rtt_ms\"").count() == 2 && !file(&cluster, 0).contains("null"),
        "{}",
        file(&cluster, 0)
    );
}

#[test]
fn a_drain_returns_when_it_is_applied() {
    let mut cluster = site(&[(BOTH, None)]);
    assert!(
        answer(&mut cluster, 1, &drain("www", false, 0)).contains("no service \"www\": it has db and web")
    );
    answer(&mut cluster, 1, &drain("web", false, 0));
    assert!(!answer(&mut cluster, 1, &barrier("web", false)).contains("What"));
    assert_eq!(file(&cluster, 0), "s2:80 |s1:5432 s2:5432 |");
    assert!(get(&mut cluster, "/v1/status").contains("\"verdict\":\"well\""));
    cluster.hosts[1].ports.insert(80, UNHEALTHY);
    answer(&mut cluster, 1, &drain("web", true, 0));
    assert!(answer(&mut cluster, 1, &barrier("web", true)).contains("service web fails"));
    // The end of a host's drain waits for the services that were not ill before it.
    answer(&mut cluster, 1, &Request::Drain(Drain::default()));
    cluster.hosts[1].ports.remove(&5432);
    answer(&mut cluster, 1, &Request::Drain(Drain { off: true, seconds: 0 }));
    let left = answer(&mut cluster, 1, &barrier("", true));
    assert!(left.contains("service db fails") && !left.contains("web"), "{left}");
    answer(&mut cluster, 2, &drain("db", false, 10));
    cluster.pass(SECOND * 8);
    assert_eq!(file(&cluster, 0), "s2:80 ||");
    cluster.pass(SECOND * 4);
    assert_eq!(file(&cluster, 0), "s2:80 |s2:5432 |");
}

#[test]
fn a_restart_keeps_results_and_a_boot_only_drains() {
    let mut before = site(&[]);
    answer(&mut before, 1, &drain("db", false, 0));
    before.hosts[2].ports.insert(80, UNHEALTHY);
    before.pass(SECOND * 2);
    for (at, boot, expected) in
        [(1, "first", "+-"), (1, "second", "?-"), (2, "first", "!+"), (2, "second", "??")]
    {
        let mut cluster = Cluster::default();
        settle(
            &mut cluster,
            server(at),
            Snapshot::parse(before.hosts[usize::from(at)].snapshot.bytes(), false),
            boot,
        );
        let signs: String = tag(&cluster, 0).split(';').map(|entry| &entry[..1]).collect();
        assert_eq!(signs, expected, "{at} {boot}");
    }
}

#[test]
fn a_reload_takes_no_service_out_before_its_check_has_failed() {
    let mut cluster = site(&[]);
    cluster.hosts[1].is_answered = false;
    let text = r#"{"services": [{"name": "web", "port": 80, "check": "new"}, {"name": "db", "port": 1, "check": "new"}, {"name": "x", "port": 2, "check": "new"}]}"#;
    cluster.give(
        1,
        Input::ConfigRead(Ok(vec![ConfigFile { path: "c.json".to_owned(), bytes: text.into() }].into())),
    );
    assert_eq!(tag(&cluster, 1), "+web:80;?db:1;?x:2");
}

#[test]
fn services_that_fill_the_tags_leave_room_for_a_drain() {
    let mut config = server(1);
    config.add_entries(File {
        services: (0..60).map(|number| service(&format!("s{number}"), 5432, "")).collect(),
        ..File::default()
    });
    let mut cluster = Cluster::default();
    start(&mut cluster, config, Snapshot::default(), "first");
    let offered = tag(&cluster, 0).split(';').count();
    let in_catalog = cluster.hosts[0].agent.lists().get(b"s1").map_or(0, |list| list.instances().len());
    assert!(offered > 30 && in_catalog == 62 - offered, "{offered} in the tag, {in_catalog} in the catalog");
    assert!(!cluster.hosts[0].printed.contains("services not advertised"));
    let tags =
        Request::Tags(TagChange { tags: [("some".into(), "thing".into())].into(), ..TagChange::default() });
    assert!(answer(&mut cluster, 0, &tags).contains("services exceed the size limit by"));
    answer(&mut cluster, 0, &Request::Drain(Drain { off: false, seconds: 60 }));
    assert!(cluster.hosts[0].agent.node().local_member().tags.contains_key(&b"villein_out"[..]));
    assert_eq!(tag(&cluster, 0).split(';').count(), offered);

    let mut config = config_of("full", 9);
    config.node.tags.insert("a".into(), "x".repeat(500).into());
    start(&mut cluster, config, Snapshot::default(), "first");
    assert!(answer(&mut cluster, 1, &Request::Drain(Drain::default())).contains("are 11 bytes too long"));
}

#[test]
fn service_change_handlers_get_each_change() {
    let mut cluster = site(&[]);
    cluster.hosts[0].is_answered = false;
    let mut heard = |deed: &dyn Fn(&mut Cluster)| {
        deed(&mut cluster);
        cluster.pass(SECOND * 15);
        let (id, spawn) = cluster.hosts[0].spawned.pop().expect("a handler runs");
        assert!(spawn.env.contains(&(b"SERF_EVENT".into(), b"service-change".into())));
        cluster.give(
            0,
            Input::ChildExited {
                id,
                status: villein_model::io::ChildStatus::Exited(0),
                output: b"",
                output_total: 0,
            },
        );
        String::from_utf8_lossy(&spawn.stdin).replace('\t', " ")
    };
    assert_eq!(heard(&|all| _ = all.hosts[1].ports.remove(&5432)), "s1 127.0.0.2 db 5432 ill\n");
    assert_eq!(
        heard(&|all| all.hosts[2].exit = Some(1)),
        "s2 127.0.0.3 db 5432 failed\ns2 127.0.0.3 web 80 failed\n"
    );
    assert_eq!(
        heard(&|all| all.request(1, CLIENT, 1, &Request::Leave)),
        "s1 127.0.0.2 db 5432 out\ns1 127.0.0.2 web 80 out\n"
    );
    assert_eq!(heard(&|_| {}), "s1 127.0.0.2 db 5432 gone\ns1 127.0.0.2 web 80 gone\n");
    assert!(contains(get(&mut cluster, "/v1/events").as_bytes(), b"\"type\":\"service-change\""));
}

#[test]
fn keep_last_keeps_the_servers_of_one_service_but_never_drained_ones() {
    let mut cluster = site(&[]);
    let mut config = config_of("lb2", 9);
    config.node.native = true;
    let lb = cluster.add(config, Snapshot::default());
    let templates = [("/both.j2", BOTH), ("/db.j2", "{{ services.db | length }}")];
    cluster.hosts[lb].files = templates.map(|(path, text)| (path.to_owned(), text.into())).into();
    cluster.begin(lb);
    cluster.join(lb, 0);
    let text = r#"{"files": [{"path": "/both", "template": "/both.j2", "keep_last": true},
                             {"path": "/db", "template": "/db.j2", "keep_last": true}]}"#;
    let files = vec![ConfigFile { path: "c.json".to_owned(), bytes: text.into() }];
    cluster.give(lb, Input::ConfigRead(Ok(files.into())));
    let both = |cluster: &Cluster| cluster.hosts[lb].files["/both"].to_string();
    for at in [1, 2] {
        cluster.hosts[at].ports.insert(80, UNHEALTHY);
    }
    cluster.pass(SECOND * 10);
    assert_eq!(both(&cluster), "s1:80 s2:80 |s1:5432 s2:5432 |");
    let printed = &cluster.hosts[lb].printed;
    assert_eq!(printed.matches("keeps the last known instances").count(), 1, "{printed}");
    assert!(printed.contains("file /both keeps the last known instances of web"), "{printed}");
    answer(&mut cluster, 1, &drain("web", false, 0));
    answer(&mut cluster, 1, &barrier("web", false));
    assert_eq!(both(&cluster), "s2:80 |s1:5432 s2:5432 |", "the drain barrier has waited for it");
    answer(&mut cluster, 2, &drain("db", false, 0));
    cluster.pass(SECOND * 3);
    assert_eq!(both(&cluster), "s2:80 |s1:5432 |", "other services are still followed");
    cluster.hosts[1].ports.insert(80, OK);
    answer(&mut cluster, 1, &drain("web", true, 0));
    cluster.pass(SECOND * 5);
    assert_eq!(both(&cluster), "s1:80 |s1:5432 |");
}

#[test]
fn local_warnings_end_with_their_cause() {
    let mut cluster = site(&[("{{ members | length }}", Some("web"))]);
    let mut assert_warning = |warning: &str, cause: &dyn Fn(&mut Cluster, bool)| {
        for is_broken in [true, false] {
            cause(&mut cluster, is_broken);
            cluster.pass(SECOND * 8);
            let status = get(&mut cluster, "/v1/status");
            assert_eq!(status.contains(warning), is_broken, "{status}");
            assert!(!status.contains("SECRET"), "{status}");
        }
    };
    assert_warning("not writable: permission denied", &|cluster, is_broken| {
        let files = is_broken.then(|| (b"/0".to_vec(), "permission denied".to_owned()));
        cluster.give(0, Input::Unwritable(files.into_iter().collect()));
    });
    assert_warning("not updated: it would have 0 members", &|cluster, is_broken| {
        for at in [1, 2] {
            cluster.hosts[at].ports.insert(80, if is_broken { UNHEALTHY } else { OK });
        }
    });
    assert_warning("the previous configuration is still in effect", &|cluster, is_broken| {
        let text = if is_broken { r#"{"checks": "SECRET"}"# } else { "{}" };
        let files = vec![ConfigFile { path: "c.json".to_owned(), bytes: text.into() }];
        cluster.give(1, Input::ConfigRead(Ok(files.into())));
    });
}

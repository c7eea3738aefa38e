//! HTTP with the programs that use it: `curl` and Prometheus, in a network namespace of their own.

use crate::following::Net;
use crate::namespaces::can_make_hosts;
use crate::support::{Agent, Folder, Spawned, available, exists, run, wait_until};
use serde_json::{Value, json};
use std::io::Write;
use std::process::{Command, Stdio};

pub(crate) fn can_run(programs: &[(&str, &str)]) -> bool {
    let missing = programs.iter().any(|(program, package)| {
        !available(&format!("`{program}` (Debian's package `{package}`)"), exists(program))
    });
    !missing && can_make_hosts()
}

/// Answers of the documentation and of an agent, made equal where they may differ: in numbers and texts, not in what
/// there is.
fn shape(value: &Value) -> Value {
    match value {
        Value::Array(items) => items.first().map_or(json!([]), |first| json!([shape(first)])),
        Value::Object(entries) => entries.iter().map(|(key, value)| (key.clone(), shape(value))).collect(),
        Value::Null | Value::Number(_) => json!(0),
        Value::String(_) => json!(""),
        Value::Bool(_) => json!(true),
    }
}

/// Every command of the page on HTTP is run, and prints what stands there.
#[test]
fn the_page_on_http_is_right() {
    if !can_run(&[("curl", "curl")]) {
        return;
    }
    let (net, folder) = (Net::new("http"), Folder::new("http"));
    let socket = folder.path("http.sock").display().to_string();
    let words = ["-http-addr=127.0.0.1:7380", &format!("-http-addr=unix:{socket}"), "-tag=role=web"];
    let handler = "-event-handler=query:load=cut -c1-14 /proc/loadavg";
    let _agent = net.agent("web1", "127.0.0.1", &[&words[..], &[handler]].concat());
    let page =
        std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/http-api.md"))
            .expect("it is here");
    let mut seen = 0;
    let mut lines = page.lines().peekable();
    while let Some(line) = lines.next() {
        let Some(command) = line.strip_prefix("$ ").filter(|command| command.starts_with("curl")) else {
            continue;
        };
        let expected: Vec<&str> =
            std::iter::from_fn(|| lines.next_if(|line| line.starts_with('{'))).collect();
        let command = command.replace("/run/villein/http.sock", &socket);
        let printed = run(net.command("sh").args(["-c", &command]));
        let read =
            |line: &str| shape(&serde_json::from_str(line).unwrap_or_else(|_| panic!("{command}: {line}")));
        let found: Vec<Value> = printed.stdout.lines().map(read).collect();
        assert_eq!(found, expected.into_iter().map(read).collect::<Vec<Value>>(), "{command}");
        seen += 1;
    }
    assert!(seen >= 3, "{seen}");
    let routes = page
        .lines()
        .filter_map(|line| line.strip_prefix("| `GET /"))
        .filter_map(|line| line.split('`').next());
    for route in routes {
        let fetch = format!("curl -s -m 1 -o /dev/null -w '%{{http_code}}' 'http://127.0.0.1:7380/{route}'");
        assert_eq!(run(net.command("sh").args(["-c", &fetch])).stdout, "200", "{route}");
    }
}

#[test]
fn prometheus_finds_and_asks_a_whole_cluster() {
    if !can_run(&[("curl", "curl"), ("prometheus", "prometheus"), ("promtool", "prometheus")]) {
        return;
    }
    let (net, folder) = (Net::new("prometheus"), Folder::new("prometheus"));
    let duty = r#"{"lease_voters": ["host1"], "duties": [{"name": "backup", "run": "sleep 600"}],
        "services": [{"name": "web", "port": 80}]}"#;
    std::fs::write(folder.path("duty.json"), duty).expect("it can be written");
    let duty = format!("-config-file={}", folder.path("duty.json").display());
    let start = |number: u8| {
        let address = format!("127.0.3.{number}");
        let http = format!("-http-addr={address}:7380");
        let words = [&http, &duty, "-retry-join=127.0.3.1", "-retry-interval=1s"];
        net.agent(&format!("host{number}"), &address, &words)
    };
    let agents: Vec<Agent> = (1..6).map(start).collect();
    let fetch = |url: &str| run(net.command("curl").args(["-s", "-m", "5", url])).stdout;
    let metrics = fetch("http://127.0.3.1:7380/metrics");
    let mut check =
        net.command("promtool").args(["check", "metrics"]).stdin(Stdio::piped()).spawn().expect("it runs");
    check.stdin.take().expect("it is piped").write_all(metrics.as_bytes()).expect("it reads");
    assert!(check.wait().expect("it ends").success(), "{metrics}");
    let config = "global: {scrape_interval: 1s}\nscrape_configs:\n- job_name: villein\n  http_sd_configs:\n  \
                  - {url: 'http://127.0.3.1:7380/v1/targets?port=7380', refresh_interval: 1s}\n";
    std::fs::write(folder.path("prometheus.yml"), config).expect("it can be written");
    let mut prometheus = net.command("prometheus");
    prometheus.arg(format!("--config.file={}", folder.path("prometheus.yml").display()));
    prometheus.arg(format!("--storage.tsdb.path={}", folder.path("data").display()));
    prometheus.args(["--web.listen-address=127.0.0.1:9090", "--log.level=error"]).stdin(Stdio::null());
    let _prometheus = Spawned(prometheus.spawn().expect("it runs"));
    let ask = |query: &str| {
        let words =
            ["-s", "--data-urlencode", &format!("query={query}"), "http://127.0.0.1:9090/api/v1/query"];
        let answer = run(net.command("curl").args(words)).stdout;
        let answer: Value = serde_json::from_str(&answer).unwrap_or_default();
        answer["data"]["result"][0]["value"][1].as_str().unwrap_or_default().to_owned()
    };
    wait_until("all are asked", || ask("sum(up)") == "5", || ask("sum(up)"));
    wait_until("each knows all", || ask(r#"min(villein_members{status="alive"})"#) == "5", String::new);
    let dashboard: Value =
        serde_json::from_str(include_str!("../../../dist/examples/monitoring/grafana.json"))
            .expect("it is JSON");
    for panel in dashboard["panels"].as_array().expect("it has panels") {
        let query = panel["targets"][0]["expr"].as_str().expect("each has a query");
        wait_until(&format!("{query} gives a series"), || !ask(query).is_empty(), String::new);
    }
    agents[4].signal("KILL");
    wait_until("one does not answer", || ask("count(up==0)") == "1", || ask("count(up==0)"));
    assert_eq!(ask("count(up)"), "5", "a failed host stays in the list");
}

/// Each address counts its connections, and each connection goes its own way.
#[test]
fn a_stream_goes_on_while_others_ask_elsewhere() {
    if !can_run(&[("curl", "curl")]) {
        return;
    }
    let (net, folder) = (Net::new("stream"), Folder::new("stream"));
    let socket = folder.path("http.sock").display().to_string();
    let words = ["-http-addr=127.0.0.1:7380", &format!("-http-addr=unix:{socket}")];
    let _agent = net.agent("web1", "127.0.0.1", &words);
    let script = "curl -sN -m 9 http://127.0.0.1:7380/v1/events > stream & sleep 0.5
        for n in 1 2 3; do curl -s --unix-socket http.sock -d $n http://localhost/v1/events/deploy?coalesce=false; done
        for n in 1 2 3 4 5 6 7 8 9; do grep -q '\"payload\":\"3\"' stream && break; sleep 0.5; done
        kill $!; wc -l < stream";
    let printed = run(net.command("sh").args(["-c", script]).current_dir(folder.root()));
    let stream = folder.read("stream");
    assert_eq!(stream.matches("\"type\":\"user\"").count(), 3, "{printed:?} {stream}");
}

#[test]
fn a_thousand_clients_leave_room_for_one_more() {
    if !can_run(&[("curl", "curl")]) {
        return;
    }
    let (net, folder) = (Net::new("thousand"), Folder::new("thousand"));
    let socket = folder.path("s");
    let agent = net.agent("web1", "127.0.0.1", &[&format!("-http-addr=unix:{}", socket.display())]);
    let connect = |_| std::os::unix::net::UnixStream::connect(&socket).expect("somebody listens");
    let mut idle: Vec<_> = (0..1000).map(connect).collect();
    for (number, client) in idle.iter_mut().enumerate() {
        let request = if number % 2 == 0 {
            &b"GET /v1/events HTTP/1.1\r\nHost: localhost\r\n\r\n"[..]
        } else {
            b"GET /v1/mem"
        };
        client.write_all(request).expect("it reads");
    }
    let mut fetch = Command::new("curl");
    fetch.args(["-s", "-m", "20", "--unix-socket"]).arg(&socket).arg("http://localhost/v1/members");
    let printed = run(&mut fetch);
    assert!(printed.stdout.contains("\"name\":\"web1\""), "{}", agent.output());
}

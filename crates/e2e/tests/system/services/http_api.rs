//! The HTTP API through `curl`, in a network namespace. The tutorial's test (`packaging/tutorial.rs`) covers Prometheus.

use crate::harness::namespaces::{Net, can_run};
use crate::support::{TempDir, run};
use serde_json::{Value, json};
use std::io::Write;
use std::process::Command;

/// Reduces a response to its structure, so that the manual's examples can be compared with a real agent's.
fn shape(value: &Value) -> Value {
    match value {
        Value::Array(items) => items.first().map_or(json!([]), |first| json!([shape(first)])),
        Value::Object(entries) => entries.iter().map(|(key, value)| (key.clone(), shape(value))).collect(),
        Value::Null | Value::Number(_) => json!(0),
        Value::String(_) => json!(""),
        Value::Bool(_) => json!(true),
    }
}

/// Runs every `curl` command of the API reference, and fetches every `GET` route in its table.
#[test]
fn manual_examples_match_the_api() {
    if !can_run(&[("curl", "curl")]) {
        return;
    }
    let (net, dir) = (Net::new("http"), TempDir::new("http"));
    let socket = dir.path("http.sock").display().to_string();
    let args = ["-http-addr=127.0.0.1:7380", &format!("-http-addr=unix:{socket}"), "-tag=role=web"];
    let handler = "-event-handler=query:load=cut -c1-14 /proc/loadavg";
    let _agent = net.agent("web1", "127.0.0.1", &[&args[..], &[handler]].concat());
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

/// Each listener numbers its own connections, so those of two listeners must not be confused.
#[test]
fn event_stream_survives_requests_on_another_listener() {
    if !can_run(&[("curl", "curl")]) {
        return;
    }
    let (net, dir) = (Net::new("stream"), TempDir::new("stream"));
    let socket = dir.path("http.sock").display().to_string();
    let args = ["-http-addr=127.0.0.1:7380", &format!("-http-addr=unix:{socket}")];
    let _agent = net.agent("web1", "127.0.0.1", &args);
    let script = "curl -sN -m 9 http://127.0.0.1:7380/v1/events > stream & sleep 0.5
        for n in 1 2 3; do curl -s --unix-socket http.sock -d $n http://localhost/v1/events/deploy?coalesce=false; done
        for n in 1 2 3 4 5 6 7 8 9; do grep -q '\"payload\":\"3\"' stream && break; sleep 0.5; done
        kill $!; wc -l < stream";
    let printed = run(net.command("sh").args(["-c", script]).current_dir(dir.root()));
    let stream = dir.read("stream");
    assert_eq!(stream.matches("\"type\":\"user\"").count(), 3, "{printed:?} {stream}");
}

#[test]
fn thousand_idle_clients_leave_room_for_another() {
    if !can_run(&[("curl", "curl")]) {
        return;
    }
    let (net, dir) = (Net::new("thousand"), TempDir::new("thousand"));
    let socket = dir.path("s");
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

//! Traefik's `consulCatalog` provider, with the configuration of its guide, and its `consul` provider, which reads keys.

use super::{command, conda, isolated, pair, pair_with_store, put, register, server, set_key, store};
use crate::harness::machine;
use crate::support::host::{Host, http, villein};
use crate::support::{Agent, TempDir, wait_until};
use serde_json::json;
use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;
use std::{fs, thread};

const GUIDE: &str = include_str!("../../../../../docs/guides/containers.md");

#[derive(Clone, Copy)]
pub(super) enum Mode {
    Polling,
    Watching,
}

pub(super) struct Traefik {
    process: Agent,
    front: String,
    _dir: TempDir,
}

impl Traefik {
    /// Listens on `front`, and reads the catalog from this host.
    pub(super) fn start(program: &Path, mode: Mode, front: &str, host: &Host) -> Traefik {
        let dir = TempDir::new("traefik");
        let guide = GUIDE.replace("/etc/traefik/", &dir.path("").to_string_lossy());
        let mut blocks = guide.split("```yaml\n").skip(1).filter_map(|rest| rest.split("```").next());
        let mut config = blocks.next().expect("the guide has a configuration").to_owned();
        let tls = blocks.next().expect("the guide has a default certificate");
        fs::write(dir.path("tls.yml"), tls).expect("the directory is writable");
        let openssl = guide.lines().find_map(|line| line.strip_prefix("lb1# openssl "));
        let arguments = openssl.expect("the guide creates the certificate").split(' ');
        let created = Command::new("openssl").args(arguments).output().expect("openssl is installed");
        assert!(created.status.success(), "{created:?}");
        let mut replace = |old: &str, new: &str| {
            assert!(config.contains(old), "the guide lacks {old}");
            config = config.replace(old, new);
        };
        replace("\":80\"", front);
        replace("127.0.0.1:8500", &format!("{}:8500", host.ip));
        if let Mode::Polling = mode {
            // Long enough that a drain that does not wait for the next poll is noticed.
            replace("watch: true", "refreshInterval: 4s");
        }
        fs::write(dir.path("traefik.yml"), config).expect("the directory is writable");
        let mut command = Command::new(program);
        command.arg("--configfile").arg(dir.path("traefik.yml"));
        Traefik { process: server(command), front: front.to_owned(), _dir: dir }
    }

    /// The backends that answer two rounds of requests, if there are at most `count`; errors appear with their status.
    pub(super) fn backends(&self, count: usize) -> BTreeSet<String> {
        let answer = |_| match http(&self.front, "GET /cgi-bin/name", "", "") {
            (200, name) => name,
            other => format!("{other:?}"),
        };
        (0..2 * count).map(answer).collect()
    }

    /// Waits until exactly these backends answer.
    pub(super) fn balances(&self, names: &[&str]) {
        let seen = || self.backends(names.len() + 1);
        let state = || format!("{:?}\n{}", seen(), self.process.output());
        wait_until(&format!("Traefik balances {names:?}"), || seen().iter().eq(names), state);
    }
}

/// Runs `villein drain`, which must have the confirmation of every client.
#[track_caller]
pub(super) fn drain(host: &Host, flags: &str) {
    machine::assert_quiet();
    let printed = villein(host, format!("drain -timeout=3m {flags}").trim_end());

    // On a slow machine, the end of a drain says what it waits for.
    let is_reminder = |line: &str| line.ends_with("was still waiting for:") || line.starts_with("  ");
    assert!(
        printed.status == Some(0) && printed.stderr.lines().all(is_reminder),
        "drain {flags}: {printed:?}"
    );
}

/// Starts a web server that answers with its name, and returns its port.
fn web_server(host: &Host, name: &'static str) -> u16 {
    let listener = TcpListener::bind((&*host.ip, 0)).expect("a port is free");
    let port = listener.local_addr().expect("it is bound").port();
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
            // The client reports an answer that is lost.
            let _ = write!(stream, "HTTP/1.0 200 OK\r\nContent-Length: {}\r\n\r\n{name}", name.len());
        }
    });
    port
}

/// Starts a web server, and registers it with a TTL check that passes.
fn backend(host: &Host, id: &str, name: &'static str, is_enabled: bool) {
    let port = web_server(host, name);
    let tags = [&format!("traefik.enable={is_enabled}"), "traefik.http.routers.shop.rule=PathPrefix(`/`)"];
    let check = json!({"TTL": "1h", "Status": "passing"});
    register(host, &json!({"Name": "shop", "ID": id, "Port": port, "Tags": tags, "Check": check}));
}

fn follows_health_drains_and_a_restart(mode: Mode) {
    let Some(program) = conda("traefik") else { return };
    isolated(|| {
        let [mut near, far] = pair();
        // IDs are unique only on their host.
        backend(&near, "shop-1", "a", true);
        backend(&far, "shop-1", "b", true);
        backend(&far, "shop-2", "private", false);
        let traefik = Traefik::start(&program, mode, "127.0.0.1:80", &near);
        traefik.balances(&["a", "b"]);

        put(&far, "check/fail/service:shop-1", "");
        traefik.balances(&["a"]);
        put(&far, "check/warn/service:shop-1", "");
        traefik.balances(&["a", "b"]);

        drain(&far, "");
        assert_eq!(Vec::from_iter(traefik.backends(2)), ["a"], "the drain returned too early");
        drain(&far, "-off");
        traefik.balances(&["a", "b"]);

        // Traefik would drop its routes if the new agent answered before it knows the other host's instances.
        near.restart("KILL");
        backend(&far, "shop-3", "c", true);
        let has_new = || {
            let seen = traefik.backends(3);
            assert!(seen.iter().take(2).eq(["a", "b"]), "{seen:?}");
            seen.contains("c")
        };
        wait_until("Traefik has the new instance", has_new, || traefik.process.output());
        put(&near, "service/deregister/shop-1", "");
        traefik.balances(&["b", "c"]);
    });
}

#[test]
fn polling_traefik_follows_health_drain_and_restart() {
    follows_health_drains_and_a_restart(Mode::Polling);
}

#[test]
fn watching_traefik_follows_health_drain_and_restart() {
    follows_health_drains_and_a_restart(Mode::Watching);
}

#[test]
fn traefik_with_a_token_for_its_prefix_follows_keys() {
    const TOKEN: &str = "token-that-reads-routes";
    const SERVERS: &str = "traefik/http/services/shop/loadbalancer/servers";
    let Some(program) = conda("traefik") else { return };
    isolated(|| {
        let [voter, other] =
            pair_with_store(&[json!({"token": TOKEN, "prefix": "traefik/", "access": "read"})]);
        let add = |number: u8, name| {
            let url = format!("http://{}:{}", voter.ip, web_server(&voter, name));
            set_key(&voter, &format!("{SERVERS}/{number}/url"), &url);
        };
        // Traefik asks for its prefix without the slash, which this key matches too.
        set_key(&voter, "traefik-admin/password", "secret");
        set_key(&voter, "traefik/http/routers/shop/rule", "PathPrefix(`/`)");
        set_key(&voter, "traefik/http/routers/shop/service", "shop");
        add(0, "a");
        let front = "127.0.0.2:80".to_owned();
        let args = format!(
            "--global.checkNewVersion=false --entryPoints.web.address={front} --providers.providersThrottleDuration=100ms \
             --providers.consul.endpoints=127.0.0.2:8500 --providers.consul.token={TOKEN}"
        );
        let process = server(command(&program, &args, &other));
        let traefik = Traefik { process, front, _dir: TempDir::new("traefik") };
        traefik.balances(&["a"]);
        add(1, "b");
        traefik.balances(&["a", "b"]);
        assert_eq!(store(&voter, &format!("DELETE /v1/kv/{SERVERS}/0/url"), "").0, 200);
        traefik.balances(&["b"]);
    });
}

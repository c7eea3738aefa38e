//! Listeners with TLS, through `curl`. `consul/tls.rs` and `ui.rs` have the other clients.

use crate::consul::{isolated, server};
use crate::harness::authority::{Authority, ECDSA, RSA};
use crate::harness::{has_programs, on_every_runtime};
use crate::support::host::{Host, TOKEN, http, succeeds, villein};
use crate::support::{Kind, Printed, Program, Runtime, is_running, run, wait_until};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::unistd::Pid;
use serde_json::json;
use std::io::{ErrorKind, Write};
use std::net::TcpStream;
use std::process::Command;
use std::{fs, thread};

on_every_runtime! {
    both_apis_answer_with_both_kinds_of_keys,
    renewal_under_load_loses_no_request_and_no_watch,
    stalled_handshakes_disturb_neither_a_duty_nor_loopback,
}

const API: &str = "127.0.0.1:7381";
const CONSUL: &str = "127.0.0.1:8501";

/// How the problem codes begin for a listener whose files cannot be used.
const PROBLEM: &str = "\"tls-";

/// Runs a test in a network of its own, with an authority that has issued the certificate `server`.
fn with_authority(test: impl FnOnce(&Authority) + Send) {
    if has_programs(&["openssl", "curl"]) {
        let authority = Authority::new();
        authority.issue("server", ECDSA);
        isolated(|| test(&authority));
    }
}

/// Serves both APIs with the certificate `server`.
fn start(authority: &Authority, runtime: Runtime) -> Host {
    let tls = [API, CONSUL].map(|address| authority.entry(address, "server"));
    let host = Host::new(
        "n1",
        "127.0.0.1",
        runtime,
        |_| json!({"http_addr": [API], "consul_addr": [CONSUL], "tls": tls}),
    );
    serves(authority, "server");
    host
}

/// `request` is a URL without its scheme, and further arguments.
fn curl(authority: &Authority, request: &str) -> Command {
    let mut command = Command::new("curl");
    command.args(
        format!(
            "-q -sSN --fail-with-body --fail-early --noproxy * -m 180 --cacert root.pem https://{request}"
        )
        .split(' '),
    );
    command.current_dir(authority.dir.root());
    command
}

#[track_caller]
fn fetch(authority: &Authority, request: &str) -> String {
    let printed = run(&mut curl(authority, request));
    assert_eq!(printed.status, Some(0), "{request}: {printed:?}");
    printed.stdout
}

/// Succeeds only if the listener has the certificate with this name.
fn probe(authority: &Authority, name: &str) -> Printed {
    run(&mut curl(authority, &format!("{API}/v1/services --pinnedpubkey {name}.pub")))
}

fn serves(authority: &Authority, name: &str) {
    let what = format!("the listener has the certificate {name}");
    wait_until(&what, || probe(authority, name).status == Some(0), || probe(authority, name).stderr);
}

fn wait_for_problem(host: &Host, is_wanted: bool) {
    let status = || villein(host, "status -format=json").stdout;
    wait_until(
        &format!("status has the problem: {is_wanted}"),
        || status().contains(PROBLEM) == is_wanted,
        status,
    );
}

fn both_apis_answer_with_both_kinds_of_keys(runtime: Runtime) {
    with_authority(|authority| {
        for key in [ECDSA, RSA] {
            authority.issue("server", key);
            let host = start(authority, runtime);
            host.agent.wait_for(&format!("https://{API}/"));

            // The web UI takes several records.
            let page = host.http("GET /", "").1;
            for version in ["--tls-max 1.2", "--tlsv1.3"] {
                assert_eq!(fetch(authority, &format!("{API}/ {version}")), page);
                assert!(fetch(authority, &format!("{CONSUL}/v1/catalog/nodes {version}")).contains("\"n1\""));
            }

            for address in [API, CONSUL] {
                let (status, body) = http(address, "GET /v1/members", "", "");
                assert!(status == 400 && body.contains("https"), "{status} {body}");
            }
        }
    });
}

#[test]
fn client_needs_the_required_certificate_and_still_a_token() {
    with_authority(|authority| {
        let other = Authority::new();
        other.issue("foreign", ECDSA);
        other.shell(&format!("cp foreign.* {}", authority.dir.root().display()));
        authority.issue("client", ECDSA);
        let mut entry = authority.entry(CONSUL, "server");
        entry["client_ca_file"] = json!(authority.dir.path("root.pem"));
        let host =
            Host::new("n1", "127.0.0.1", Runtime::Smol, |_| json!({"consul_addr": [CONSUL], "tls": [entry]}));
        host.sees("");

        for (credentials, status) in [
            (format!("--oauth2-bearer {TOKEN} --cert client.pem --key client.key"), "200"),
            (format!("--oauth2-bearer {TOKEN} --cert foreign.pem --key foreign.key"), "000"),
            (format!("--oauth2-bearer {TOKEN}"), "000"),
            ("--cert client.pem --key client.key".to_owned(), "403"),
        ] {
            let request = format!(
                "{CONSUL}/v1/agent/service/deregister/a -X PUT -o body -w %{{http_code}} {credentials}"
            );
            assert_eq!(run(&mut curl(authority, &request)).stdout, status, "{credentials}");
        }
    });
}

fn renewal_under_load_loses_no_request_and_no_watch(runtime: Runtime) {
    with_authority(|authority| {
        authority.issue("renewed", ECDSA);
        let host = start(authority, runtime);
        let watch = server(curl(authority, &format!("{API}/v1/events")));
        watch.wait_for("n1");

        thread::scope(|scope| {
            let renewal = scope.spawn(|| {
                authority.shell("cp renewed.pem server.pem && cp renewed.key server.key");
                assert_eq!(probe(authority, "server").status, Some(0));
                host.agent.signal("HUP");
                serves(authority, "renewed");
            });
            // Each request has a full handshake of its own, and four are open at once.
            while !renewal.is_finished() {
                fetch(
                    authority,
                    &format!("{API}/livez#[1-40] -H Connection:close --no-sessionid -Z --parallel-max 4"),
                );
            }
        });

        succeeds(&host, "event -coalesce=false after-the-renewal");
        watch.wait_for("after-the-renewal");
    });
}

#[test]
fn bad_pair_at_a_reload_leaves_the_old_one_in_use() {
    with_authority(|authority| {
        authority.issue("renewed", ECDSA);
        let host = start(authority, Runtime::Smol);
        authority.shell("cp renewed.pem server.pem");
        host.agent.signal("HUP");
        wait_for_problem(&host, true);
        assert_eq!(probe(authority, "server").status, Some(0));
        let printed = villein(&host, &format!("validate {}", host.dir.path("etc").display()));
        assert!(printed.status != Some(0) && format!("{printed:?}").contains("server.key"), "{printed:?}");

        authority.shell("cp renewed.key server.key");
        host.agent.signal("HUP");
        serves(authority, "renewed");
        wait_for_problem(&host, false);
    });
}

#[test]
fn missing_certificate_stops_only_its_listener_until_it_is_generated() {
    with_authority(|authority| {
        let path = authority.dir.path("generated.pem");
        let config = json!({
            "http_addr": [API], "tls": [{"address": API, "cert_file": path, "key_file": path}],
            "files": [{"path": path, "key": "tls/agents"}],
        });
        let host = Host::new("n1", "127.0.0.1", Runtime::Smol, |_| config);
        wait_for_problem(&host, true);
        assert_eq!(host.http("GET /livez", "").0, 200);
        assert_ne!(http(API, "GET /livez", "", "").0, 200);
        assert_ne!(probe(authority, "server").status, Some(0));

        let printed = format!("{:?}", villein(&host, "init"));
        assert!(
            printed.contains("https://127.0.0.1:7381/") && printed.contains("http://127.0.0.1:7380/"),
            "{printed}"
        );

        authority.issue("renewed", ECDSA);
        for name in ["server", "renewed"] {
            let put = format!("{} kv put -rpc-addr={} tls/agents -", Program::Villein.path(), host.agent.rpc);
            authority.shell(&format!("cat {name}.pem {name}.key | {put}"));
            serves(authority, name);
        }
        wait_for_problem(&host, false);
    });
}

#[test]
fn recording_has_plain_requests_and_no_private_key() {
    with_authority(|authority| {
        let mut host = start(authority, Runtime::Smol);
        let path = host.dir.path("recording");
        let mut command = Kind::from(Runtime::Smol).command();
        command.arg("-record").arg(&path);
        host.replace("TERM", command);
        serves(authority, "server");
        authority.shell("cp server.key first.key");
        authority.issue("server", ECDSA);
        host.agent.signal("HUP");
        serves(authority, "server");
        host.agent.signal("TERM");
        host.agent.wait();

        let recording = fs::read(&path).expect("the agent has written it");
        let has = |part: &[u8]| recording.windows(part.len()).any(|window| window == part);
        assert!(has(b"GET /v1/services"));
        for key in ["first.key", "server.key"] {
            assert!(!authority.dir.read(key).lines().any(|line| has(line.as_bytes())), "{key}");
            authority.shell(&format!("openssl ec -in {key} -outform DER -out key.der"));
            // In SEC 1, the secret number follows a header of seven bytes.
            let der = fs::read(authority.dir.path("key.der")).expect("openssl has written it");
            assert!(!has(&der[7..39]), "{key}");
        }
        succeeds(&host, &format!("replay {}", path.display()));
    });
}

fn stalled_handshakes_disturb_neither_a_duty_nor_loopback(runtime: Runtime) {
    /// The first bytes of a `ClientHello` in a record of 512 bytes.
    const PARTIAL_HELLO: &[u8] = b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03";
    let (_, most) = getrlimit(Resource::RLIMIT_NOFILE).expect("the limit exists");
    setrlimit(Resource::RLIMIT_NOFILE, most, most).expect("a process may raise its soft limit");

    with_authority(|authority| {
        let host = start(authority, runtime);
        succeeds(&host, "init");
        let job = format!("echo $$ >> {}; exec sleep 600", host.dir.path("runs").display());
        host.reload(&json!({"duties": [{"name": "job", "run": job}]}));
        wait_until("the duty runs", || !host.dir.read("runs").is_empty(), || host.agent.output());
        let first_run = host.dir.read("runs");

        let mut stalled = Vec::new();
        for number in 1..=1000 {
            let mut stream = TcpStream::connect(API).expect("the agent listens");
            // The agent may already have closed a connection above its limit.
            let _ = stream.write_all(PARTIAL_HELLO);
            stalled.push(stream);
            if number % 50 == 0 {
                assert_eq!(host.http("GET /v1/members", "").0, 200, "with {number} stalled handshakes");
            }
        }
        serves(authority, "server");

        // The duty must outlast all of them.
        for stream in &stalled {
            stream.set_nonblocking(true).expect("it is a socket");
        }
        let is_open = |stream: &TcpStream| {
            stream.peek(&mut [0]).is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
        };
        wait_until("the agent ends all handshakes", || !stalled.iter().any(is_open), || host.agent.output());
        assert_eq!(host.dir.read("runs"), first_run);
        assert!(is_running(Pid::from_raw(first_run.trim().parse().expect("it is a process ID"))));
    });
}

/// Replaces the certificate `server` by one that was valid from and until these many days from now.
fn reissue(authority: &Authority, from: i32, until: i32) {
    authority.shell(&format!(
        "printf '[ca]\\ndefault_ca=c\\n[c]\\ndatabase=index\\nnew_certs_dir=.\\nrand_serial=yes\\ndefault_md=sha256\\n\
         policy=p\\ncopy_extensions=copy\\n[p]\\ncommonName=supplied\\n' >ca.cnf && : >index && \
         openssl req -new -key server.key -subj /CN=server -addext subjectAltName=IP:127.0.0.1 -out csr && \
         openssl ca -batch -notext -config ca.cnf -cert root.pem -keyfile root.key -in csr -out server.pem \
         -startdate $(date -ud '{from} days' +%Y%m%d%H%M%SZ) -enddate $(date -ud '{until} days' +%Y%m%d%H%M%SZ)"
    ));
}

#[test]
fn expiry_is_reported_for_a_listener_and_for_the_checks_that_verify_it() {
    with_authority(|authority| {
        reissue(authority, -365, -1);
        let url = format!("https://{API}/livez");
        let mut host = Host::new("n1", "127.0.0.1", Runtime::Smol, |dir| {
            json!({
                "http_addr": [API], "tls": [authority.entry(API, "server")], "run_dir": dir.root(),
                "services": [{"name": "web", "port": 7381, "check": url, "every": "1s"}],
                "duties": [{"name": "job", "run": "sleep 999", "quorum": false, "check": url, "every": "1s"}],
                "site_checks": [{"name": "www", "check": url, "every": "1s"}],
            })
        });
        // A guard would outlive the agent, and keep its environment.
        succeeds(&host, "drain -force");
        let mut command = Kind::from(Runtime::Smol).command();
        command.env("SSL_CERT_FILE", authority.dir.path("root.pem"));
        host.replace("INT", command);
        villein(&host, "drain -off -timeout=1s");

        let status = || villein(&host, "status").stdout;
        let wait_for = |words: &str| {
            for subject in ["TLS on 127.0.0.1:7381", "service web", "duty job", "site www"] {
                let text = format!("the certificate of {subject} {words}");
                wait_until(&text, || status().contains(&text), status);
            }
        };
        wait_for("expired");

        reissue(authority, -355, 10);
        host.agent.signal("HUP");
        wait_for("expires in");
        let end =
            authority.shell("date -d \"$(openssl x509 -in server.pem -noout -enddate | cut -d= -f2)\" +%s");
        let metrics = host.http("GET /metrics", "").1;
        let series = format!("{{certificate=\"{API}\",certificate_source=\"listener\"}} {end}");
        assert!(metrics.contains(&series), "{metrics}");

        reissue(authority, -1, 20);
        host.agent.signal("HUP");
        wait_until("status is green", || villein(&host, "status").status == Some(0), status);
    });
}

//! `consul`, Traefik and Prometheus over TLS, with the configurations of the guide.

use super::{command, conda, isolated, register, server};
use crate::harness::authority::{Authority, ECDSA, RSA};
use crate::harness::has_programs;
use crate::support::host::{Host, http, succeeds};
use crate::support::{Runtime, run, wait_until};
use serde_json::{Value, json};
use std::fs;
use std::path::Path;

const GUIDE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/guides/tls.md");

/// Runs a test with a program, `n1` with an RSA key and `n2` with an ECDSA key. Both have TLS on the ports 7381 and 8501.
fn with_pair(program: &str, test: impl FnOnce(&Path, &Authority, &[Host; 2]) + Send) {
    let Some(program) = conda(program) else { return };
    if !has_programs(&["openssl"]) {
        return;
    }

    isolated(|| {
        let authority = Authority::new();
        let hosts = [("n1", "127.0.0.1", RSA), ("n2", "127.0.0.2", ECDSA)].map(|(name, ip, key)| {
            authority.issue(name, key);
            let [api, consul] = [7381, 8501].map(|port| format!("{ip}:{port}"));
            let tls = [&api, &consul].map(|address| authority.entry(address, name));
            let config =
                json!({"http_addr": [api], "consul_addr": [consul, format!("{ip}:8500")], "tls": tls});
            Host::new(name, ip, Runtime::Smol, |_| config)
        });
        succeeds(&hosts[1], "join 127.0.0.1");
        for host in &hosts {
            host.sees("");
        }
        test(&program, &authority, &hosts);
    });
}

/// The YAML block of the guide that contains this word, for the test's authority.
fn example(word: &str, authority: &Authority) -> String {
    let guide = fs::read_to_string(GUIDE).expect("the guide exists");
    let mut blocks = guide.split("```yaml\n").skip(1).filter_map(|rest| rest.split("```").next());
    let block = blocks.find(|block| block.contains(word)).expect("the guide has it");
    block.replace("/etc/ssl/company-ca.pem", &authority.dir.path("root.pem").to_string_lossy())
}

#[test]
fn consul_with_cacert_lists_the_nodes() {
    with_pair("consul", |program, authority, hosts| {
        for host in hosts {
            let printed = run(command(program, "catalog nodes", host)
                .env("CONSUL_HTTP_ADDR", format!("https://{}:8501", host.ip))
                .env("CONSUL_CACERT", authority.dir.path("root.pem")));
            assert!(printed.status == Some(0) && printed.stdout.contains(&host.ip), "{printed:?}");
        }
    });
}

#[test]
fn traefik_routes_to_an_instance() {
    const COMMON: &str = "global: {checkNewVersion: false, sendAnonymousUsage: false}";
    with_pair("traefik", |program, authority, hosts| {
        // The instance is the plain listener of an agent.
        let tags = ["traefik.enable=true", "traefik.http.routers.agent.rule=PathPrefix(`/`)"];
        let check = json!({"TTL": "1h", "Status": "passing"});
        register(&hosts[0], &json!({"Name": "agent", "Port": 7380, "Tags": tags, "Check": check}));

        for host in hosts {
            let front = format!("{}:80", host.ip);
            let provider = example("consulCatalog", authority)
                .replace("10.0.0.11", &host.ip)
                .replace("TOKEN", super::TOKEN);
            let config = format!("{COMMON}\nentryPoints: {{web: {{address: '{front}'}}}}\n{provider}");
            fs::write(host.dir.path("traefik.yml"), config).expect("the directory is writable");
            let traefik = server(command(program, "--configfile traefik.yml", host));
            wait_until(
                "Traefik has the route",
                || http(&front, "GET /livez", "", "").0 == 200,
                || traefik.output(),
            );
        }
    });
}

/// The job, URL and health of each of Prometheus's targets, sorted.
fn targets() -> Vec<String> {
    let (_, body) = http("127.0.0.1:9090", "GET /api/v1/targets", "", "");
    let answer: Value = serde_json::from_str(&body).unwrap_or_default();
    let describe = |target: &Value| {
        ["scrapePool", "scrapeUrl", "health"].map(|key| target[key].as_str().unwrap_or("-")).join(" ")
    };
    let mut lines: Vec<_> =
        answer["data"]["activeTargets"].as_array().into_iter().flatten().map(describe).collect();
    lines.sort();
    lines
}

#[test]
fn prometheus_upgrades_single_hosts_and_never_downgrades() {
    with_pair("prometheus", |program, authority, [host, _]| {
        let _plain = Host::new(
            "n3",
            "127.0.0.3",
            Runtime::Smol,
            |_| json!({"http_addr": ["127.0.0.3:7381"], "retry_join": ["127.0.0.1"]}),
        );
        host.reload(&json!({"files": [{"path": host.dir.path("targets.json"), "format": "prometheus", "port": 7381}]}));
        let strict = json!({
            "job_name": "strict", "scheme": "https", "tls_config": {"ca_file": authority.dir.path("root.pem")},
            "file_sd_configs": [{"files": ["targets.json"], "refresh_interval": "1s"}],
        });
        // These agents have no read token.
        let job = example("job_name", authority).replace("authorization:", "#");
        let config = format!("global: {{scrape_interval: 1s}}\nscrape_configs:\n{job}  - {strict}\n");
        fs::write(host.dir.path("prometheus.yml"), config).expect("the directory is writable");
        let _prometheus = server(command(program, "--web.listen-address=127.0.0.1:9090", host));

        let wanted = [
            "strict https://127.0.0.1:7381/metrics up",
            "strict https://127.0.0.2:7381/metrics up",
            "strict https://127.0.0.3:7381/metrics down",
            "villein http://127.0.0.3:7381/metrics up",
            "villein https://127.0.0.1:7381/metrics up",
            "villein https://127.0.0.2:7381/metrics up",
        ];
        wait_until("Prometheus scrapes all hosts", || targets() == wanted, || targets().join("\n"));

        let served = host.http("GET /v1/targets?port=7381", "").1;
        assert_eq!(succeeds(host, "render -format=prometheus -port=7381"), served);
        assert!(!host.http("GET /v1/targets?port=7380", "").1.contains("__scheme__"));
    });
}

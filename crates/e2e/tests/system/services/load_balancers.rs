//! Services with HAProxy, nginx, Prometheus and `dig`, in a network namespace.

use super::generated_files::{HAPROXY_RELOAD, NGINX_AROUND, NGINX_RELOAD};
use crate::harness::machine;
use crate::harness::namespaces::{Net, can_run};
use crate::support::host::LoadBalancers;
use crate::support::{Agent, Spawned, TempDir, run, wait_until};
use serde_json::json;
use std::collections::BTreeSet;
use std::fs;
use std::process::Stdio;

const KEY: &str = "MDEyMzQ1Njc4OWFiY2RlZg==";

/// A host with the services `web` at 8000 and `api` at 8001, which both answer with its name.
struct Server {
    agent: Agent,
    _programs: [Spawned; 2],
    dir: TempDir,
}

impl Server {
    fn new(net: &Net, number: u8) -> Server {
        let (dir, name, ip) = (TempDir::new("server"), format!("s{number}"), format!("127.0.1.1{number}"));
        let web = json!({"name": "web", "port": 8000, "check": format!("http://{ip}:8000/health"), "every": "200ms", "timeout": "1m"});
        let api = json!({"name": "api", "port": 8001, "every": "200ms", "timeout": "1m"});
        let config = json!({"services": [web, api], "encrypt_key": KEY, "exec": {"allow": ["true"]}, "failure_after": "1m"});
        for (file, text) in
            [("name", format!("{name}\n")), ("health", String::new()), ("agent.json", config.to_string())]
        {
            fs::write(dir.path(file), text).expect("it can be written");
        }
        let serve = |port| {
            Spawned::of(
                net.command("busybox")
                    .args(["httpd", "-f", "-p", &format!("{ip}:{port}"), "-h"])
                    .arg(dir.root()),
            )
        };
        let programs = [serve(8000), serve(8001)];
        let config = format!("-config-file={}", dir.path("agent.json").display());
        Server {
            agent: net.agent(&name, &ip, &[&config, "-retry-join=127.0.1.1", "-retry-interval=1s"]),
            _programs: programs,
            dir,
        }
    }
}

/// Starts an agent with the examples of the package: HAProxy has `web` at 80 and `api` at 81, nginx at 90 and 91.
fn start_proxies(net: &Net, dir: &TempDir) -> (Agent, Spawned) {
    let with_api = |example: &str| example.replace("{'web': 80}", "{'web': 80, 'api': 81}");
    let haproxy = with_api(include_str!("../../../../dist/examples/services/haproxy.cfg.j2"));
    let haproxy = haproxy.replace("/var/lib/haproxy", "DIR");
    let nginx = with_api(include_str!("../../../../dist/examples/services/nginx-services.conf.j2"));
    let nginx = nginx.replace(": 8", ": 9");
    let config = json!({"encrypt_key": KEY, "dns_addr": "127.0.0.1:53", "failure_after": "1m", "files": [
        {"path": "DIR/haproxy.cfg", "template": "DIR/haproxy.j2", "check": "haproxy -c -f {}", "reload": HAPROXY_RELOAD},
        {"path": "DIR/nginx.conf", "template": "DIR/nginx.j2", "reload": NGINX_RELOAD},
        {"path": "DIR/targets.json", "format": "prometheus", "service": "web"},
    ]});
    for (file, text) in [
        ("haproxy.j2", &*haproxy),
        ("nginx.j2", &NGINX_AROUND.join(&nginx)),
        (
            "prometheus.yml",
            "scrape_configs:\n- {job_name: web, file_sd_configs: [{files: [DIR/targets.json]}]}\n",
        ),
        ("agent.json", &config.to_string()),
    ] {
        fs::write(dir.path(file), text.replace("DIR", &dir.root().display().to_string()))
            .expect("it can be written");
    }
    let mut prometheus = net.command("prometheus");
    prometheus.args(["--config.file=prometheus.yml", "--storage.tsdb.path=data"]).current_dir(dir.root());
    prometheus.args(["--web.listen-address=127.0.0.1:9090", "--log.level=error"]);
    let agent =
        net.agent("lb", "127.0.1.1", &[&format!("-config-file={}", dir.path("agent.json").display())]);
    (agent, Spawned::of(prometheus.stdin(Stdio::null())))
}

#[test]
fn services_fail_drain_and_recover_independently() {
    let programs = [
        ("haproxy", "haproxy"),
        ("nginx", "nginx"),
        ("prometheus", "prometheus"),
        ("busybox", "busybox-static"),
        ("curl", "curl"),
        ("dig", "dnsutils"),
    ];
    if !can_run(&programs) {
        return;
    }
    let (net, dir) = (Net::new("services"), TempDir::new("services"));
    let _load_balancers = LoadBalancers(&dir);
    let (lb, _prometheus) = start_proxies(&net, &dir);
    let mut servers: Vec<Server> = (1..4).map(|number| Server::new(&net, number)).collect();
    let shell = |line: &str| run(net.command("sh").args(["-c", line]).current_dir(dir.root())).stdout;
    let answers = |port: u16| {
        let names = shell(&format!("curl -fs 'http://127.0.0.1:{port}/name?[1-9]'"));
        Vec::from_iter(names.lines().collect::<BTreeSet<&str>>()).join(" ")
    };
    let served = |web: &str, api: &str| {
        wait_until(
            &format!("{web} and {api} answer"),
            || [80, 90, 81, 91].map(answers) == [web, web, api, api],
            || dir.read("haproxy.cfg"),
        );
    };
    let told = |args: &[&str]| net.client(&lb, args).stdout;
    let all = "s1 s2 s3";
    served(all, all);
    assert_eq!(told(&["wait", "-service=web", "-count=3"]), "3\n");

    fs::remove_file(servers[0].dir.path("health")).expect("it is there");
    served("s2 s3", all);
    let list = "api  s1:8001  s2:8001  s3:8001\nweb  s2:8000  s3:8000\n     s1:8000 out: check failed: 404 Not Found\n";
    assert_eq!(told(&["services"]), list);

    machine::assert_quiet();
    // Each line of the client is the answer to one request, or empty if that is lost.
    let client = "until [ -e stop ]; do for port in 80 90; do echo $(curl -fs http://127.0.0.1:$port/name); done; sleep 0.005; done > asked";
    let mut client = Spawned::of(net.command("sh").args(["-c", client]).current_dir(dir.root()));
    wait_until("the client asks", || dir.read("asked").contains("s2"), String::new);
    assert_eq!(net.client(&servers[1].agent, &["drain", "-service=web"]).status, Some(0));
    assert!(!dir.read("haproxy.cfg").contains(".12:8000") && !dir.read("nginx.conf").contains(".12:8000"));
    served("s3", all);
    fs::write(dir.path("stop"), "").expect("it can be written");
    assert!(
        client.0.wait().is_ok() && !dir.read("asked").lines().any(str::is_empty),
        "{}",
        dir.read("asked")
    );
    assert_eq!(
        shell("dig @127.0.0.1 +short SRV web.service.cluster.internal"),
        "1 1 8000 s3.cluster.internal.\n"
    );
    let ran = run(net.command(crate::support::Program::Villein.path()).args([
        "exec",
        "-rpc-addr",
        &lb.rpc,
        "-service=web",
        "true",
    ]));
    assert!(ran.stdout.starts_with("s1 s3 (2)"), "{ran:?}");

    // Nobody has `web` now, and the files follow for `api`.
    servers.pop();
    wait_until("s3 has failed", || !dir.read("nginx.conf").contains(".13:"), || dir.read("nginx.conf"));
    served("", "s1 s2");
    let targets = || shell("curl -s 'http://127.0.0.1:9090/api/v1/targets?state=active'");
    wait_until(
        "Prometheus asks all three",
        || (1..4).all(|number| targets().contains(&format!("http://127.0.1.1{number}:8000/metrics"))),
        targets,
    );

    fs::write(servers[0].dir.path("health"), "").expect("it can be written");
    assert_eq!(net.client(&servers[1].agent, &["drain", "-service=web", "-off"]).status, Some(0));
    assert!(dir.read("haproxy.cfg").contains(".12:8000"));
    servers.push(Server::new(&net, 3));
    served(all, all);
}

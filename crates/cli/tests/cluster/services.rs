//! Services with the programs that use them, and beside agents that do not know them, in a network namespace of their own.

use crate::following::{Balancers, HAPROXY_RELOAD, NGINX_AROUND, NGINX_RELOAD, Net};
use crate::http::can_run;
use crate::support::{Agent, Folder, Spawned, released, run, serf_is_here, sorted, wait_until};
use serde_json::json;
use std::collections::BTreeSet;
use std::fs;
use std::process::Stdio;

const KEY: &str = "MDEyMzQ1Njc4OWFiY2RlZg==";

/// A host with the services `web` at 8000 and `api` at 8001, which both answer with its name.
struct Server {
    agent: Agent,
    _programs: [Spawned; 2],
    folder: Folder,
}

impl Server {
    fn new(net: &Net, number: u8) -> Server {
        let (folder, name, ip) = (Folder::new("server"), format!("s{number}"), format!("127.0.1.1{number}"));
        let web = json!({"name": "web", "port": 8000, "check": format!("http://{ip}:8000/health"), "every": "200ms", "timeout": "1m"});
        let api = json!({"name": "api", "port": 8001, "every": "200ms", "timeout": "1m"});
        let config = json!({"services": [web, api], "encrypt_key": KEY, "exec": {"allow": ["true"]}, "failure_after": "1m"});
        for (file, text) in
            [("name", format!("{name}\n")), ("health", String::new()), ("agent.json", config.to_string())]
        {
            fs::write(folder.path(file), text).expect("it can be written");
        }
        let serve = |port| {
            Spawned::of(
                net.command("busybox")
                    .args(["httpd", "-f", "-p", &format!("{ip}:{port}"), "-h"])
                    .arg(folder.root()),
            )
        };
        let programs = [serve(8000), serve(8001)];
        let config = format!("-config-file={}", folder.path("agent.json").display());
        Server {
            agent: net.agent(&name, &ip, &[&config, "-retry-join=127.0.1.1", "-retry-interval=1s"]),
            _programs: programs,
            folder,
        }
    }
}

/// Starts an agent with the examples of the package: HAProxy has `web` at 80 and `api` at 81, nginx at 90 and 91.
fn balancer(net: &Net, folder: &Folder) -> (Agent, Spawned) {
    let nginx = include_str!("../../../dist/examples/services/nginx-services.conf.j2").replace(": 8", ": 9");
    let config = json!({"encrypt_key": KEY, "dns_addr": "127.0.0.1:53", "failure_after": "1m", "files": [
        {"path": "FOLDER/haproxy.cfg", "template": "FOLDER/haproxy.j2", "check": "haproxy -c -f {}", "reload": HAPROXY_RELOAD},
        {"path": "FOLDER/nginx.conf", "template": "FOLDER/nginx.j2", "reload": NGINX_RELOAD},
        {"path": "FOLDER/targets.json", "format": "prometheus", "service": "web"},
    ]});
    for (file, text) in [
        ("haproxy.j2", include_str!("../../../dist/examples/services/haproxy.cfg.j2")),
        ("nginx.j2", &NGINX_AROUND.join(&nginx)),
        (
            "prometheus.yml",
            "scrape_configs:\n- {job_name: web, file_sd_configs: [{files: [FOLDER/targets.json]}]}\n",
        ),
        ("agent.json", &config.to_string()),
    ] {
        fs::write(folder.path(file), text.replace("FOLDER", &folder.root().display().to_string()))
            .expect("it can be written");
    }
    let mut prometheus = net.command("prometheus");
    prometheus.args(["--config.file=prometheus.yml", "--storage.tsdb.path=data"]).current_dir(folder.root());
    prometheus.args(["--web.listen-address=127.0.0.1:9090", "--log.level=error"]);
    let agent =
        net.agent("lb", "127.0.1.1", &[&format!("-config-file={}", folder.path("agent.json").display())]);
    (agent, Spawned::of(prometheus.stdin(Stdio::null())))
}

#[test]
fn each_service_goes_and_comes_by_itself() {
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
    let (net, folder) = (Net::new("services"), Folder::new("services"));
    let _balancers = Balancers(&folder);
    let (lb, _prometheus) = balancer(&net, &folder);
    let mut servers: Vec<Server> = (1..4).map(|number| Server::new(&net, number)).collect();
    let shell = |line: &str| run(net.command("sh").args(["-c", line]).current_dir(folder.root())).stdout;
    let answers = |port: u16| {
        let names = shell(&format!("curl -fs 'http://127.0.0.1:{port}/name?[1-9]'"));
        Vec::from_iter(names.lines().collect::<BTreeSet<&str>>()).join(" ")
    };
    let served = |web: &str, api: &str| {
        wait_until(
            &format!("{web} and {api} answer"),
            || [80, 90, 81, 91].map(answers) == [web, web, api, api],
            || folder.read("haproxy.cfg"),
        );
    };
    let told = |words: &[&str]| net.client(&lb, words).stdout;
    let all = "s1 s2 s3";
    served(all, all);
    assert_eq!(told(&["wait", "-service=web", "-count=3"]), "3\n");

    fs::remove_file(servers[0].folder.path("health")).expect("it is there");
    served("s2 s3", all);
    let list = "api  s1:8001  s2:8001  s3:8001\nweb  s2:8000  s3:8000\n     s1:8000 out: check failed: 404 Not Found\n";
    assert_eq!(told(&["services"]), list);

    // Each line of the client is the answer to one request, or empty if that is lost.
    let client = "until [ -e stop ]; do for port in 80 90; do echo $(curl -fs http://127.0.0.1:$port/name); done; done > asked";
    let mut client = Spawned::of(net.command("sh").args(["-c", client]).current_dir(folder.root()));
    wait_until("the client asks", || folder.read("asked").contains("s2"), String::new);
    assert_eq!(net.client(&servers[1].agent, &["drain", "-service=web"]).status, Some(0));
    assert!(
        !folder.read("haproxy.cfg").contains(".12:8000") && !folder.read("nginx.conf").contains(".12:8000")
    );
    served("s3", all);
    fs::write(folder.path("stop"), "").expect("it can be written");
    assert!(
        client.0.wait().is_ok() && !folder.read("asked").lines().any(str::is_empty),
        "{}",
        folder.read("asked")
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
    wait_until("s3 has failed", || !folder.read("nginx.conf").contains(".13:"), || folder.read("nginx.conf"));
    served("", "s1 s2");
    let targets = || shell("curl -s 'http://127.0.0.1:9090/api/v1/targets?state=active'");
    wait_until(
        "Prometheus asks all three",
        || (1..4).all(|number| targets().contains(&format!("http://127.0.1.1{number}:8000/metrics"))),
        targets,
    );

    fs::write(servers[0].folder.path("health"), "").expect("it can be written");
    assert_eq!(net.client(&servers[1].agent, &["drain", "-service=web", "-off"]).status, Some(0));
    assert!(folder.read("haproxy.cfg").contains(".12:8000"));
    servers.push(Server::new(&net, 3));
    served(all, all);
}

#[test]
fn older_agents_see_one_tag_more_and_nothing_else() {
    let (Some(first), Some(second)) = (released("VILLEIN_RELEASED"), released("VILLEIN_RELEASED_0_2")) else {
        return;
    };
    if !serf_is_here() || !can_run(&[("dig", "dnsutils")]) {
        return;
    }
    let (net, folder) = (Net::new("old-services"), Folder::new("old-services"));
    let put = |file: &str, text: &str| fs::write(folder.path(file), text).expect("it can be written");
    let flag = |file: &str| format!("-config-file={}", folder.path(file).display());
    put("new.json", "{}");
    put("list.j2", "{% for m in members %}{{ m.name }} {{ m.addr }} {{ m.tags.port }}\n{% endfor %}");
    let list =
        json!({"path": folder.path("list"), "template": folder.path("list.j2"), "tags": {"service": "web"}});
    put("old.json", &json!({"dns_addr": "127.0.0.1:53", "files": [list]}).to_string());
    let new = net.agent("new", "127.0.2.1", &[&flag("new.json"), "-tag=service=web", "-tag=port=1"]);
    let start = |(number, program): (u8, &str)| {
        let (mut command, ip) = (net.command(program), format!("127.0.2.{number}"));
        command.args([
            "agent",
            &format!("-node=old{number}"),
            "-bind",
            &ip,
            "-rpc-addr",
            &format!("{ip}:7373"),
            "-join=127.0.2.1",
        ]);
        command.arg(format!(
            "-event-handler=grep -q ^new && echo $SERF_EVENT >> {}; true",
            folder.path(&ip).display()
        ));
        command.args((program == second).then(|| flag("old.json")));
        Agent::spawn(command, &format!("{ip}:7373"))
    };
    let old: Vec<Agent> = (2..).zip(["serf", &first, &second]).map(start).collect();
    let seen = || {
        let members = old.iter().map(|agent| sorted(&net.client(agent, &["members"]).stdout).join("\n"));
        let names =
            run(net.command("dig").args(["@127.0.0.1", "+short", "SRV", "web.service.cluster.internal"]))
                .stdout;
        members.chain([names, folder.read("list")]).collect::<Vec<_>>().join("\n")
    };
    let events = || [2, 3, 4].map(|number| folder.read(&format!("127.0.2.{number}")));
    wait_until(
        "all have met",
        || seen().matches("alive").count() == 12 && seen().ends_with("internal.\n\nnew 127.0.2.1 1\n"),
        seen,
    );
    wait_until("handlers have heard", || events() == ["member-join\n"; 3], || events().concat());
    let before = seen();
    put(
        "new.json",
        r#"{"services": [{"name": "web", "port": 80, "check": "true", "tags": {"a": "b, c=d"}}]}"#,
    );
    new.signal("HUP");
    let tag = ",villein_services=+web:80:a:b%2C%20c%3Dd";
    wait_until("all have the tag", || seen().matches(tag).count() == 3, seen);
    assert_eq!(seen().replace(tag, ""), before);
    wait_until(
        "handlers have heard",
        || events().iter().all(|events| events.contains("member-update")),
        String::new,
    );
    assert_eq!(events().map(|events| events.replace("member-update\n", "")), ["member-join\n"; 3]);
    assert_eq!(net.client(&old[0], &["services"]).stdout, "web  new:80\n");
}

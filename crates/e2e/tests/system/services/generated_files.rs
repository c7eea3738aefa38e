//! Generated files with the programs that read them: HAProxy, nginx and `promtool`, in a network namespace.

use crate::harness::namespaces::{Net, can_create_namespaces};
use crate::harness::{available, exists};
use crate::support::host::LoadBalancers;
use crate::support::{Agent, Program, TempDir, run, wait_until};
use std::collections::BTreeSet;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

/// A web server that answers with the name of its host.
struct Web {
    server: Child,
    agent: Agent,
    _dir: TempDir,
}

impl Web {
    fn new(net: &Net, name: &str, address: &str) -> Web {
        let dir = TempDir::new("web");
        std::fs::write(dir.path("name"), name).expect("it can be written");
        let mut server = net.command("busybox");
        server.args(["httpd", "-f", "-p", &format!("{address}:8000"), "-h"]).arg(dir.root());
        let server = server.stdin(Stdio::null()).spawn().expect("busybox runs");
        let args = ["-tag=role=web", "-tag=port=8000", "-retry-join=127.0.1.1", "-retry-interval=1s"];
        Web { server, agent: net.agent(name, address, &args), _dir: dir }
    }
}

impl Drop for Web {
    fn drop(&mut self) {
        let _ = self.server.kill();
        let _ = self.server.wait();
    }
}

/// The examples of the package, as a user would change them.
const HAPROXY: &str = include_str!("../../../../dist/examples/haproxy.cfg.j2");
const NGINX: &str = include_str!("../../../../dist/examples/nginx-web.conf.j2");
pub(crate) const NGINX_AROUND: [&str; 2] =
    ["daemon on;\npid DIR/nginx.pid;\nerror_log DIR/nginx.log;\nevents {}\nhttp {\naccess_log off;\n", "}\n"];

/// Reloads the load balancers, and starts them if they do not run.
pub(crate) const HAPROXY_RELOAD: &str =
    "cd DIR && haproxy -D -p haproxy.pid -f haproxy.cfg -sf $(cat haproxy.pid 2>/dev/null)";
pub(crate) const NGINX_RELOAD: &str = "cd DIR && nginx -q -t -c $PWD/nginx.conf && { nginx -c $PWD/nginx.conf -s reload 2>/dev/null || nginx -c $PWD/nginx.conf; }";

fn haproxy(dir: &TempDir) -> String {
    let root = dir.root().display().to_string();
    HAPROXY.replace("bind :80", "bind 127.0.0.1:8080").replace("/var/lib/haproxy", &root)
}

/// The files of the first agent, and a directory for them.
fn write_proxy_config(dir: &TempDir) -> String {
    let root = dir.root().display().to_string();
    let put = |file: &str, text: &str| {
        std::fs::write(dir.path(file), text.replace("DIR", &root)).expect("it can be written");
    };
    put("haproxy.j2", &haproxy(dir));
    put("nginx.j2", &NGINX_AROUND.join(&NGINX.replace("listen 80;", "listen 127.0.0.1:8081;")));
    put("hosts", "127.0.0.1 localhost\n");
    put("haproxy.sh", HAPROXY_RELOAD);
    put("nginx.sh", NGINX_RELOAD);
    put(
        "prometheus.yml",
        "scrape_configs:\n- job_name: nodes\n  file_sd_configs: [{files: [DIR/nodes.json]}]\n",
    );
    let config = r#"{"files": [
        {"path": "DIR/hosts", "format": "hosts", "domain": "lan"},
        {"path": "DIR/nodes.json", "format": "prometheus", "port": 9100, "status": "any"},
        {"path": "DIR/haproxy.cfg", "template": "DIR/haproxy.j2", "tags": {"role": "web"},
         "check": "haproxy -c -f {}", "reload": "sh DIR/haproxy.sh"},
        {"path": "DIR/nginx.conf", "template": "DIR/nginx.j2", "tags": {"role": "web"},
         "reload": "sh DIR/nginx.sh"}
    ]}"#;
    put("agent.json", config);
    format!("-config-file={root}/agent.json")
}

#[test]
fn load_balancers_and_prometheus_follow_members_and_drains() {
    let programs = [
        ("haproxy", "haproxy"),
        ("nginx", "nginx"),
        ("promtool", "prometheus"),
        ("busybox", "busybox-static"),
    ];
    let missing = programs.iter().any(|(program, package)| {
        !available(&format!("`{program}` (Debian's package `{package}`)"), exists(program))
    });
    if missing || !can_create_namespaces() {
        return;
    }
    let (net, dir) = (Net::new("following"), TempDir::new("following"));
    let _load_balancers = LoadBalancers(&dir);
    let lb = net.agent("lb", "127.0.1.1", &[&write_proxy_config(&dir)]);
    let mut web1 = Web::new(&net, "web1", "127.0.1.11");
    let web2 = Web::new(&net, "web2", "127.0.1.12");
    // Names of the hosts that answer through each load balancer.
    let answers = || {
        let ask = |port: &str| {
            let mut fetch = net.command("busybox");
            run(fetch.args(["wget", "-q", "-O", "-", &format!("http://127.0.0.1:{port}/name")])).stdout
        };
        ["8080", "8081"].map(|port| (0..8).map(|_| ask(port)).collect::<BTreeSet<String>>())
    };
    let served = |names: &[&str]| {
        let wanted: BTreeSet<String> = names.iter().map(|&name| name.to_owned()).collect();
        wait_until(
            &format!("{names:?} answer"),
            || answers().iter().all(|got| *got == wanted),
            || format!("{:?}\n{}", answers(), dir.read("haproxy.cfg")),
        );
    };
    served(&["web1", "web2"]);
    let config = dir.path("prometheus.yml");
    let checked = run(Command::new("promtool").args(["check", "config"]).arg(&config));
    assert_eq!(checked.status, Some(0), "{}{}", checked.stdout, checked.stderr);
    assert!(dir.read("nodes.json").contains("\"127.0.1.12:9100\""));

    // Drained, and back.
    let drained = net.client(&web2.agent, &["drain", "-for=1h"]);
    assert_eq!(drained.status, Some(0), "{}", drained.stdout);
    served(&["web1"]);
    assert!(dir.read("hosts").contains("127.0.1.12 web2.lan web2\n"), "who is sick must be found");
    net.client(&web2.agent, &["drain", "-off"]);
    served(&["web1", "web2"]);

    // The process is killed, and comes back at another address.
    web1.agent.signal("KILL");
    web1.agent.wait();
    drop(web1);
    served(&["web2"]);
    assert!(dir.read("nodes.json").contains("\"127.0.1.11:9100\""), "a failed host can raise an alarm");
    let moved = Web::new(&net, "web3", "127.0.1.13");
    served(&["web2", "web3"]);
    // The load balancers avoid a dead server before its member has failed.
    wait_until("web1 is gone", || !dir.read("haproxy.cfg").contains("web1"), || dir.read("haproxy.cfg"));

    // A template that is wrong, and a file that HAProxy refuses, change nothing.
    let line = 1 + HAPROXY.lines().position(|line| line.contains("host.addr")).expect("it names servers");
    let undefined = format!("haproxy.j2:{line}: 'host.adr' is not defined");
    for (text, told) in [
        (haproxy(&dir).replace("host.addr", "host.adr"), undefined.as_str()),
        (haproxy(&dir).replace(" server ", " sever "), "check: exit status 1"),
    ] {
        let before = dir.read("haproxy.cfg");
        std::fs::write(dir.path("haproxy.j2"), text).expect("it can be written");
        lb.signal("HUP");
        lb.wait_for(told);
        assert_eq!(dir.read("haproxy.cfg"), before);
    }
    std::fs::write(dir.path("haproxy.j2"), haproxy(&dir)).expect("it can be written");
    lb.signal("HUP");
    assert_eq!(net.client(&moved.agent, &["leave"]).status, Some(0));
    served(&["web2"]);
    drop(moved);
    let _moved = Web::new(&net, "web3", "127.0.1.14");
    served(&["web2", "web3"]);
    assert!(dir.read("hosts").contains("127.0.1.14 web3.lan web3\n"), "it has another address now");
}

#[test]
fn writes_are_atomic_while_sixty_hosts_churn() {
    const HOSTS: u8 = 60;
    if !can_create_namespaces() {
        return;
    }
    let (net, dir) = (Net::new("sixty"), TempDir::new("sixty"));
    let root = dir.root().display().to_string();
    std::fs::write(dir.path("hosts"), "127.0.0.1 localhost\n").expect("it can be written");
    let config = r#"{"files": [{"path": "DIR/hosts", "format": "hosts", "settle": "100ms", "status": "alive"},
                               {"path": "DIR/all.json", "format": "json", "settle": "100ms"}]}"#;
    std::fs::write(dir.path("agent.json"), config.replace("DIR", &root)).expect("it can be written");
    let first = net.agent("host0", "127.0.2.1", &[&format!("-config-file={root}/agent.json")]);
    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        let reader = scope.spawn(|| {
            let mut seen = BTreeSet::new();
            while !is_over.load(Ordering::Relaxed) {
                let hosts = dir.read("hosts");
                assert!(hosts.starts_with("127.0.0.1 localhost\n"), "{hosts:?}");
                assert!(!hosts.contains("BEGIN") || hosts.ends_with("# END villein\n"), "{hosts:?}");
                seen.insert(hosts.lines().count());
                let all = dir.read("all.json");
                assert!(all.is_empty() || serde_json::from_str::<serde_json::Value>(&all).is_ok(), "{all:?}");
            }
            seen.len()
        });
        let start = |number: u8| {
            net.agent(
                &format!("host{number}"),
                &format!("127.0.2.{}", number + 1),
                &["-retry-join=127.0.2.1"],
            )
        };
        let mut others: Vec<Agent> = (1..HOSTS).map(start).collect();
        let names = || dir.read("hosts").lines().filter(|line| line.contains(" host")).count();
        wait_until("all are in the file", || names() == usize::from(HOSTS), || dir.read("hosts"));
        let drained = net.client(&others[40], &["drain"]);
        assert_eq!(drained.stdout, "Drained host41. It is out of the load balancers on all live members.\n");
        // Half of them are killed at once, and a few leave.
        for agent in others.drain(..30) {
            agent.signal("KILL");
        }
        for agent in others.drain(..5) {
            assert_eq!(net.client(&agent, &["leave"]).status, Some(0));
        }
        wait_until("those that are there are in the file", || names() == 25, || dir.read("hosts"));
        is_over.store(true, Ordering::Relaxed);
        assert!(reader.join().expect("every file was whole") > 2);
    });
    assert!(first.output().contains("hosts written with"));
}

/// A disk of two pages, which are full, and a file on it that is a mount of its own, as `/etc/hosts` in a container.
const FULL_DISK: &str = r##"
    mkdir disk; mount -t tmpfs -o size=8k none disk; touch hosts
    { echo "# BEGIN villein"; echo "# END villein"; head -c 4050 /dev/zero | tr '\0' '#'; echo; echo 10.9.9.9 own; } > disk/hosts
    mount --bind disk/hosts hosts
    head -c 4096 /dev/zero > disk/rest
    cp hosts before
    "$0" render -format=hosts -out=hosts && exit 3
    cmp hosts before || exit 4
    rm disk/rest
    "$0" render -format=hosts -out=hosts || exit 5
    tail -n 1 hosts
"##;

#[test]
fn full_disk_leaves_a_mounted_file_intact() {
    if !can_create_namespaces() {
        return;
    }
    let (net, dir) = (Net::new("full"), TempDir::new("full"));
    let _agent = net.agent("web1", "127.0.0.1", &[]);
    let mut shell = net.command("sh");
    let printed = run(shell.args(["-c", FULL_DISK, Program::Villein.path()]).current_dir(dir.root()));
    assert_eq!(printed.status, Some(0), "{printed:?}");
    assert!(printed.stderr.contains("no space left on device"), "{printed:?}");
    assert!(printed.stdout.ends_with("10.9.9.9 own\n"), "{printed:?}");
}

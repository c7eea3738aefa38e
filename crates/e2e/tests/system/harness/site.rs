//! A site as the manual sets it up: booted hosts on a network of their own, with the package's units and examples.

use super::booted::{Host, docker, docker_output, packaged};
use crate::support::{TempDir, wait_until};
use std::net::IpAddr;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

pub(crate) fn has_status(name: &str, status: &str) -> String {
    format!("villein members -status={status} | grep '^{name} '")
}

const GUIDE: &str = include_str!("../../../../../docs/guides/load-balancers.md");

/// Settings of all hosts, in addition to the package's. Each host records the member events that it receives.
const CLUSTER: &str = r#"{"retry_join": ["FIRST"], "retry_interval": "1s", "encrypt_key": "MDEyMzQ1Njc4OWFiY2RlZg==",
    "event_handlers": ["member-join,member-leave,member-failed,member-update=sh /heard /var/heard"]}"#;
const HEARD: &str = "cut -f1 | sed \"s/^/$SERF_EVENT /\" >>\"$1\"\n";

const ALLOW: &str = r#"{"exec": {"allow": ["/usr/local/bin/deploy *"]}}"#;

/// A service that systemd considers started before it listens.
const SHOP: &str = "[Service]
ExecStart=/bin/sh -c 'sleep $$(cat /shop/start); exec busybox httpd -f -p 8080 -h /shop'
";

const NGINX: &str = "user root;\npid /run/nginx.pid;\nevents {}\nhttp {\naccess_log off;\ninclude /etc/nginx/conf.d/*.conf;\n}\n";

/// Configuration of HAProxy before the agent writes its file.
const HAPROXY: &str = "defaults\n    mode http\nfrontend web\n    bind :80\n";

/// Paths with their contents.
pub(crate) type Files = Vec<(String, String)>;

pub(crate) fn files<const N: usize>(all: [(&str, &str); N]) -> Files {
    all.map(|(path, text)| (path.to_owned(), text.to_owned())).into()
}

/// Returns a drop-in that starts these units at boot.
pub(crate) fn enabled(units: &str) -> (String, String) {
    (
        format!("etc/systemd/system/multi-user.target.d/{}.conf", units.replace(' ', "+")),
        format!("[Unit]\nWants={units}\n"),
    )
}

/// Files of a web server.
pub(crate) fn web_server() -> Files {
    let mut all = files([
        ("etc/villein/web.json", &packaged("examples/services/web.json")),
        ("etc/villein/exec.json", ALLOW),
        ("etc/systemd/system/shop.service", SHOP),
        ("shop/health", "shop\n"),
        ("shop/start", "0\n"),
    ]);
    all.push(enabled("shop.service"));
    all
}

/// Files of the host with both load balancers, the targets of the monitoring, and DNS.
pub(crate) fn proxy_host() -> Files {
    let examples = ["haproxy.json", "haproxy.cfg.j2", "nginx.json", "nginx-services.conf.j2"];
    let example = |name: &str| {
        let text = packaged(&format!("examples/services/{name}"));
        // HAProxy has the ports 80 and 81, so nginx gets 90 and 91.
        (
            format!("etc/villein/{name}"),
            if name.starts_with("nginx") { text.replace(": 8", ": 9") } else { text },
        )
    };
    let mut all = files([
        ("etc/villein/dns.json", r#"{"dns_addr": "0.0.0.0:53"}"#),
        ("etc/villein/prometheus.json", &packaged("examples/prometheus.json")),
        ("etc/haproxy/haproxy.cfg", HAPROXY),
        ("etc/nginx/nginx.conf", NGINX),
        ("etc/passwd", "root:x:0:0::/:/bin/sh\nvillein:x:999:999::/:/bin/sh\nhaproxy:x:998:998::/:/bin/sh\n"),
        ("etc/group", "root:x:0:\nvillein:x:999:\nhaproxy:x:998:\n"),
    ]);
    let dirs =
        ["etc/nginx/conf.d", "etc/prometheus", "var/lib/haproxy/dev", "var/lib/nginx", "var/log/nginx"];
    all.extend(dirs.map(|dir| (format!("{dir}/log"), String::new())));
    all.extend(examples.map(example));
    all.push(enabled("haproxy.service nginx.service"));
    all
}

/// The manual's command line that deploys a release.
pub(crate) fn deployment() -> &'static str {
    let line = GUIDE.lines().find(|line| line.starts_with("# villein exec "));
    &line.expect("the guide has the command")[2..]
}

/// Hosts and their network, which are removed when this is dropped.
pub(crate) struct Site {
    hosts: Vec<(&'static str, Host)>,
    network: Network,
    /// Files that the hosts have in `/usr/local`.
    local: Option<TempDir>,
}

struct Network {
    name: String,
    number: u32,
}

impl Network {
    /// Creates an isolated network.
    fn new() -> Network {
        static MADE: AtomicU32 = AtomicU32::new(0);
        let made = MADE.fetch_add(1, Ordering::Relaxed);
        let name = format!("villein-{}-{made}", std::process::id());
        // A concurrent run may already use a subnet.
        let is_free = |number: &u32| {
            let subnet = format!("--subnet=10.77.{number}.0/24");
            docker(&["network", "create", "--internal", &subnet, &name]).status == Some(0)
        };
        let number = (0..250).find(is_free).expect("Docker makes networks");
        Network { name, number }
    }

    /// Returns an address without its last part.
    fn subnet(&self) -> String {
        format!("10.77.{}.", self.number)
    }

    fn address(&self, place: usize) -> String {
        format!("{}{}", self.subnet(), 11 + place)
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        let _ = docker(&["network", "rm", &self.name]);
    }
}

impl Site {
    /// Boots hosts with these names and files; all join the first one. `flags` are Docker's.
    pub(crate) fn boot(test: &str, flags: &[&str], wanted: Vec<(&'static str, Files)>) -> Site {
        let local = TempDir::new("local");
        std::fs::create_dir(local.path("bin")).expect("there is room");
        let script = GUIDE.split("```sh\n").nth(1).and_then(|rest| rest.split("```").next());
        local.script("bin/deploy", script.expect("the guide has the script"));
        local.script("bin/apt-get", "true");
        local.script("bin/villein", "exec /villein \"$@\"");
        let usual = [
            ("etc/villein/agent.json", &*packaged("agent.json")),
            ("etc/villein/hosts.json", &packaged("examples/hosts.json")),
            ("etc/villein/cluster.json", CLUSTER),
            ("etc/systemd/system/villein-drain.service", &packaged("villein-drain.service")),
            ("heard", HEARD),
            ("postinst", &packaged("debian/postinst")),
        ];
        let configure = |(name, own): (&'static str, Files)| {
            let units = enabled("villein.service villein-drain.service");
            (name, files(usual).into_iter().chain([units]).chain(own).collect())
        };
        let volume = format!("--volume={}:/usr/local:ro", local.root().display());
        let flags = [&[volume.as_str()], flags].concat();
        let mut site = Site::boot_bare(test, &flags, wanted.into_iter().map(configure).collect());
        site.local = Some(local);
        site
    }

    /// Boots hosts that have only these files, in which `FIRST` stands for the first host's address.
    pub(crate) fn boot_bare(test: &str, flags: &[&str], wanted: Vec<(&'static str, Files)>) -> Site {
        let network = Network::new();
        let make = |(place, (name, own)): (usize, (&'static str, Files))| {
            let all: Files = own
                .into_iter()
                .map(|(path, text)| (path, text.replace("FIRST", &network.address(0))))
                .collect();
            let own = [
                format!("--hostname={name}"),
                format!("--network={}", network.name),
                format!("--ip={}", network.address(place)),
                "--cap-add=NET_ADMIN".to_owned(),
            ];
            let flags: Vec<&str> = own.iter().map(String::as_str).chain(flags.iter().copied()).collect();
            (name, Host::new(&format!("{test}-{name}"), "multi-user.target", &flags, &all))
        };
        let hosts = wanted.into_iter().enumerate().map(make).collect();
        let site = Site { hosts, network, local: None };
        site.hosts.iter().for_each(|(_, host)| host.switch_on());
        site
    }

    /// Returns the hosts' address without its last part.
    pub(crate) fn subnet(&self) -> String {
        self.network.subnet()
    }

    pub(crate) fn host(&self, name: &str) -> &Host {
        let found = self.hosts.iter().find(|(known, _)| *known == name);
        &found.unwrap_or_else(|| panic!("there is no host {name}")).1
    }

    /// Address of the first host.
    pub(crate) fn address(&self) -> IpAddr {
        self.network.address(0).parse().expect("it is an address")
    }

    /// Runs a script that must succeed, and returns what it prints.
    pub(crate) fn on(&self, name: &str, script: &str) -> String {
        let done = self.host(name).run(script);
        assert_eq!(done.status, Some(0), "{script} on {name}: {done:?}");
        done.stdout
    }

    /// Runs a script on these hosts at the same time.
    pub(crate) fn on_all(&self, names: &[&str], script: &str) {
        thread::scope(|scope| names.iter().for_each(|name| drop(scope.spawn(|| self.on(name, script)))));
    }

    /// Reads `status` on a host during planned work. The site stays up, so neither its check nor a file may report otherwise.
    pub(crate) fn assert_no_false_outage<T>(&self, observer: &str, work: impl FnOnce() -> T) -> T {
        const CODES: [&str; 4] = ["site-", "service-missing", "file-service-misspelled", "key-missing"];
        let (is_working, ended) = mpsc::channel::<()>();
        let watch = move || {
            let mut seen = Vec::new();
            loop {
                seen.push(self.host(observer).run("villein status -format=json").stdout);
                if ended.recv_timeout(Duration::from_secs(1)) != Err(RecvTimeoutError::Timeout) {
                    return seen;
                }
            }
        };

        let (result, seen) = thread::scope(move |scope| {
            let watcher = scope.spawn(watch);
            let result = work();
            drop(is_working);
            (result, watcher.join().expect("the observer stays up"))
        });
        assert!(seen.iter().any(|status| status.contains("answers")), "no site check has run: {seen:?}");
        for status in seen {
            assert!(!CODES.iter().any(|code| status.contains(&format!("\"{code}"))), "{status}");
        }
        result
    }

    /// Runs a script until it succeeds.
    pub(crate) fn until(&self, name: &str, script: &str) {
        let state =
            || self.host(name).run("villein status; villein members; journalctl -n 40 -u villein").stdout;
        wait_until(&format!("{script} on {name}"), || self.host(name).run(script).status == Some(0), state);
    }

    /// Kills a host without letting it send another packet.
    pub(crate) fn cut_power(&self, name: &str) {
        self.on(name, "ip link set eth0 down");
        docker_output(&["kill", &self.host(name).name]);
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        if thread::panicking() {
            for (name, host) in &self.hosts {
                eprintln!("--- {name}:\n{}", host.run("journalctl -n 60 -o short-precise -u villein").stdout);
            }
        }
    }
}

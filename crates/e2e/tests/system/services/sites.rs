//! Twenty HTTPS sites behind two HAProxy and two nginx load balancers, with the examples of the package.

use crate::consul::isolated;
use crate::harness::authority::{Authority, ECDSA};
use crate::harness::{has_programs, machine};
use crate::support::host::{Host, succeeds, villein};
use crate::support::{Runtime, Spawned, TempDir, first, run, wait_until};
use serde_json::{Value, json};
use std::fs;
use std::path::Path;
use std::process::Command;

const EXAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../dist/examples/sites");

/// The sites that exist throughout. The next number is that of the site which comes and goes.
const SITES: u16 = 20;

/// The backend of each site listens at this port plus its number.
const PORTS: u16 = 8000;

/// A kind of load balancer. Its commands run in the directory of its host, which is `DIR`.
struct Proxy {
    name: &'static str,
    template: &'static str,
    certificate_check: &'static str,
    start: &'static str,
    reload: &'static str,
}

const HAPROXY: Proxy = Proxy {
    name: "haproxy",
    template: "haproxy-sites.cfg.j2",
    certificate_check: "haproxy-certificate.check",
    start: "haproxy -W -D -n 100 -p DIR/haproxy.pid -f DIR/haproxy.cfg",
    reload: "test ! -s DIR/haproxy.pid || kill -USR2 $(cat DIR/haproxy.pid)",
};

const NGINX: Proxy = Proxy {
    name: "nginx",
    template: "nginx-sites.conf.j2",
    certificate_check: "nginx-certificate.check",
    start: "nginx -e stderr -c DIR/main.conf",
    reload: "nginx -t -q -e stderr -c DIR/main.conf && { test ! -s DIR/nginx.pid || kill -HUP $(cat DIR/nginx.pid); }",
};

const NGINX_MAIN: &str =
    "pid DIR/nginx.pid; error_log DIR/nginx.log; events {} http { access_log off; include DIR/sites.conf; }";

impl Proxy {
    /// Copies its example into a host's directory, and returns the settings.
    fn install(&self, dir: &TempDir, ip: &str) -> Value {
        let root = dir.root().display().to_string();
        let localise = |text: &str| {
            let mut text = text.replace("acme_thumbprint = ''", "acme_thumbprint = 'thumb-print'");
            for directory in [
                "/etc/villein",
                "/etc/haproxy",
                "/var/lib/haproxy",
                "/etc/nginx/conf.d",
                "/etc/nginx",
                "/run",
                "DIR",
            ] {
                text = text.replace(directory, &root);
            }
            for listener in ["bind :80", "bind :443", "listen 80", "listen 443"] {
                let (directive, port) = listener.split_once(' ').expect("it has two words");
                text = text.replace(listener, &format!("{directive} {ip}:{}", port.trim_start_matches(':')));
            }
            text
        };
        let example = |name: &str| localise(&fs::read_to_string(Path::new(EXAMPLES).join(name)).expect(name));

        for name in [self.template, self.certificate_check, "check-certificate"] {
            fs::write(dir.path(name), example(name)).expect("it is writable");
        }
        fs::write(dir.path("main.conf"), localise(NGINX_MAIN)).expect("it is writable");
        dir.script("start", &format!("{} >{root}/output 2>&1 </dev/null", localise(self.start)));

        let text = example(&format!("{}.json", self.name));
        let lines: Vec<&str> = text.lines().filter(|line| !line.trim_start().starts_with("//")).collect();
        let mut settings: Value = serde_json::from_str(&lines.concat()).expect("the example is JSON");
        for entry in settings["files"].as_array_mut().expect("it has files") {
            entry["reload"] = localise(self.reload).into();
        }
        settings["voter"] = false.into();
        settings
    }
}

struct Cluster {
    load_balancers: Vec<Host>,
    /// Both have an instance of each site.
    servers: [Host; 2],
    _backends: Vec<Spawned>,
    authority: Authority,
}

impl Cluster {
    /// Returns once all load balancers run. No certificate is stored yet.
    fn new() -> Cluster {
        let authority = Authority::new();
        let backends = (1..=SITES + 1).map(|number| backend(number, &authority.dir)).collect();
        let servers = [1, 2].map(|number| {
            let (name, ip) = (format!("web{number}"), format!("127.0.1.{number}"));
            Host::new(&name, &ip, Runtime::Smol, |_| services(None))
        });

        let proxies = [&HAPROXY, &HAPROXY, &NGINX, &NGINX].into_iter().zip(1..);
        let load_balancers: Vec<Host> = proxies
            .map(|(proxy, number)| {
                let (name, ip) = (format!("{}{number}", proxy.name), format!("127.0.2.{number}"));
                Host::new(&name, &ip, Runtime::Smol, |dir| proxy.install(dir, &ip))
            })
            .collect();

        let token = authority.dir.path("token");
        fs::write(&token, succeeds(&servers[0], "init")).expect("it is writable");
        for host in load_balancers.iter().chain(&servers[1..]) {
            succeeds(host, &format!("join -token-file={}", token.display()));
        }

        let cluster = Cluster { load_balancers, servers, _backends: backends, authority };
        for host in &cluster.load_balancers {
            let has_file = || ["haproxy.cfg", "sites.conf"].iter().any(|file| host.dir.path(file).exists());
            wait_until("the configuration is written", has_file, || host.agent.output());
            let started = run(&mut Command::new(host.dir.path("start")));
            assert_eq!(started.status, Some(0), "{}", host.dir.read("output"));
        }
        cluster.answers("http://127.0.0.1/haproxy-health -o /dev/null", "200");
        cluster
    }

    /// Stores a new certificate for a name, with this kind of key.
    fn certify(&self, name: &str, key: &str) {
        self.issue(name, key);
        self.store(&name.replace('*', "_"));
    }

    /// Writes a new certificate and its key into the authority's file `value`.
    fn issue(&self, name: &str, key: &str) {
        self.authority.shell(&format!(
            "openssl req -x509 -newkey {key} -nodes -subj /CN=site -addext 'subjectAltName=DNS:{name}' \
             -addext basicConstraints=CA:FALSE -CA intermediate.pem -CAkey intermediate.key -keyout key -out leaf \
             && cat leaf intermediate.pem key > value"
        ));
    }

    fn store(&self, site: &str) {
        let value = self.authority.dir.path("value");
        succeeds(&self.servers[0], &format!("kv put tls/{site} @{}", value.display()));
    }

    /// Gives both servers the further service with this tag, or takes it away.
    fn declare(&self, tag: Option<&str>) {
        for host in &self.servers {
            fs::write(host.dir.path("etc/1.json"), services(tag).to_string()).expect("it is writable");
            succeeds(host, "reload -force");
        }
    }

    /// A command line that sends all its requests to this load balancer, and prints the body and the status of each.
    fn curl(&self, host: &Host) -> String {
        let root = self.authority.dir.path("root.pem");
        format!(
            "curl -s -m 10 --noproxy '*' --cacert {} --connect-to ::{}: -w '%{{http_code}}\\n'",
            root.display(),
            host.ip
        )
    }

    /// Waits until each load balancer gives these lines. The status of a refused handshake is 000.
    #[track_caller]
    fn answers(&self, arguments: &str, expected: &str) {
        for host in &self.load_balancers {
            let ask =
                || run(Command::new("sh").args(["-c", &format!("{} {arguments}", self.curl(host))])).stdout;
            let state = || format!("{}\n{}", ask(), host.agent.output());
            wait_until(&format!("{} answers {expected}", host.ip), || ask().trim_end() == expected, state);
        }
    }

    /// Runs `happen` while each load balancer gets requests for all lasting sites, each on a new connection.
    fn loses_no_request(&self, happen: impl FnOnce()) {
        machine::assert_quiet();
        let client = |host: &Host| {
            let requests = format!("--rate 10/s --http1.1 -H 'Connection: close' {}", all_sites());
            let script = format!("until [ -e stop ]; do {} {requests}; done > answers", self.curl(host));
            Spawned::of(Command::new("sh").args(["-c", &script]).current_dir(host.dir.root()))
        };
        let clients: Vec<Spawned> = self.load_balancers.iter().map(client).collect();
        for host in &self.load_balancers {
            wait_until("the client asks", || !host.dir.read("answers").is_empty(), String::new);
        }

        happen();

        for host in &self.load_balancers {
            fs::write(host.dir.path("stop"), "").expect("it is writable");
        }
        for (host, mut client) in self.load_balancers.iter().zip(clients) {
            client.0.wait().expect("it is a child");
            let (answers, round) = (host.dir.read("answers"), all_pages());
            let wrong: Vec<_> = answers
                .lines()
                .zip(round.lines().cycle())
                .filter(|(got, expected)| got != expected)
                .collect();
            println!("{}: {} of {} lost", host.ip, wrong.len(), answers.lines().count());
            assert!(wrong.is_empty(), "{wrong:?}\n{}", host.agent.output());
        }
    }

    /// Waits until `status` has a line with each of these texts.
    #[track_caller]
    fn reports(&self, texts: &[&str]) {
        let status = || villein(&self.servers[0], "status").stdout;
        first("the problems are reported", status, |status| texts.iter().all(|text| status.contains(text)));
    }
}

/// A web server whose page is the number of its site.
fn backend(number: u16, dir: &TempDir) -> Spawned {
    let home = dir.path(&format!("site{number}"));
    fs::create_dir(&home).expect("it is writable");
    fs::write(home.join("index.html"), format!("site{number} ")).expect("it is writable");
    Spawned::of(
        Command::new("busybox").args(["httpd", "-f", "-p", &(PORTS + number).to_string(), "-h"]).arg(home),
    )
}

/// The services of the lasting sites, and a further one if it has a tag.
fn services(further: Option<&str>) -> Value {
    let tags = (1..=SITES).map(|number| format!("site{number}.test")).chain(further.map(str::to_owned));
    let service = |(tag, number): (String, u16)| json!({"name": format!("app{number}"), "port": PORTS + number, "check": "none", "tags": {"site": tag}});
    json!({"services": tags.zip(1..).map(service).collect::<Value>()})
}

fn all_sites() -> String {
    format!("'https://site[1-{SITES}].test/'")
}

fn all_pages() -> String {
    (1..=SITES).map(|number| format!("site{number} 200")).collect::<Vec<_>>().join("\n")
}

/// The new service also has a malformed name, a name whose certificate no program loads, and the longest possible name.
fn add_a_site(cluster: &Cluster) {
    let domain = ["b".repeat(63), "c".repeat(63), "d".repeat(56), "test".to_owned()].join(".");
    let longest = format!("{}.{domain}", "a".repeat(63));
    cluster.declare(Some(&format!("New.test, bad;}}name weak.test {longest}")));
    cluster.reports(&["the site 'bad;}name' of app21", "new.test"]);
    cluster.answers("https://new.test/", "000");

    cluster.certify("weak.test", "rsa:512");
    cluster.certify(&format!("*.{domain}"), ECDSA);
    cluster.certify("new.test", ECDSA);
    cluster.answers(
        &format!("https://new.test/ https://{longest}/ https://weak.test/"),
        "site21 200\nsite21 200\n000",
    );
}

/// Both programs would load the first two certificates, and clients would then refuse the sites. The third lacks its key.
fn store_wrong_certificates(cluster: &Cluster) {
    cluster.issue("other.test", ECDSA);
    cluster.store("site1.test");
    cluster.reports(&["'tls/site1.test' is not written: check: exit status 12"]);

    cluster.issue("site1.test", ECDSA);
    cluster.authority.shell("openssl x509 -in leaf -days -1 -key key | cat - key > value");
    cluster.store("site1.test");
    cluster.reports(&["'tls/site1.test' is not written: check: exit status 11"]);

    cluster.issue("site1.test", ECDSA);
    cluster.authority.shell("cp leaf value");
    cluster.store("site1.test");
    cluster.reports(&["'tls/site1.test' is not written: check: exit status 13"]);

    cluster.answers("https://site1.test/", "site1 200");
    cluster.certify("site1.test", ECDSA);
}

fn drain_a_server_and_the_new_site(cluster: &Cluster) {
    succeeds(&cluster.servers[1], "drain");
    for host in &cluster.load_balancers {
        let file = host.dir.read("haproxy.cfg") + &host.dir.read("sites.conf");
        assert!(file.contains("127.0.1.1:") && !file.contains("127.0.1.2:"), "{file}");
    }

    succeeds(&cluster.servers[0], "drain -force -service=app21");
    cluster.answers("https://new.test/ -o /dev/null", "503");
    succeeds(&cluster.servers[1], "drain -off");
    cluster.answers("https://new.test/", "site21 200");
}

/// The certificate goes first, while the configurations still name it.
fn remove_the_site(cluster: &Cluster) {
    for name in ["new.test", "weak.test"] {
        succeeds(&cluster.servers[0], &format!("kv delete tls/{name}"));
    }
    cluster.answers("https://new.test/", "000");
    cluster.declare(None);
}

fn check_unusual_requests(cluster: &Cluster) {
    cluster.answers("https://site1.test/ -H 'Host: SITE2.Test.:443'", "site2 200");
    cluster.answers("https://site1.test/ -H 'Host: unknown.test' -o /dev/null", "503");
    cluster.answers("-k https://unknown.test/ https://127.0.0.1/", "000\n000");
    cluster.answers(
        "'http://site1.test/a?b' -H 'Host: site1.test:80' -o /dev/null -w '%{redirect_url}'",
        "https://site1.test/a?b",
    );
    cluster.answers("http://uncertified.test/.well-known/acme-challenge/To_ken-1", "To_ken-1.thumb-print200");
}

#[test]
fn site_is_added_and_removed_among_twenty_without_a_lost_request() {
    if !has_programs(&["haproxy", "nginx", "busybox", "curl", "openssl"]) {
        return;
    }
    isolated(|| {
        let cluster = Cluster::new();
        for number in 1..=SITES {
            cluster.certify(&format!("site{number}.test"), ECDSA);
        }
        cluster.answers(&all_sites(), &all_pages());
        check_unusual_requests(&cluster);

        cluster.loses_no_request(|| {
            add_a_site(&cluster);
            store_wrong_certificates(&cluster);
            drain_a_server_and_the_new_site(&cluster);
            remove_the_site(&cluster);
            cluster.reports(&["Nothing is wrong."]);
        });
        for host in &cluster.load_balancers {
            let log = host.agent.output();
            assert!(!log.contains("reload: "), "no reload has failed: {log}");
        }
    });
}

//! Three hosts with an agent and a backend each. Two of them also run HAProxy, behind a floating address.
//!
//! The client is on the bridge. It requests the site over TLS, at the floating address and at the duty's name in DNS.

pub(super) mod machines;

use super::cases::Target;
use super::{Lab, pause_unless};
use crate::harness::namespaces::{GUESTS, Hosts, ip};
use crate::support::{Printed, Spawned, TempDir, parent, run, wait_until};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

/// The site's name in its certificate, and in the key that the template reads.
pub(super) const NAME: &str = "www.example.test";
pub(super) const FLOATING: &str = "10.60.0.100";

const CLIENT: &str = "host";
pub(super) const LOAD_BALANCERS: [&str; 2] = ["node1", "node2"];
/// The host without a load balancer.
pub(super) const UNRELATED: &str = "node3";

pub(super) const CONFIG_FILE: &str = "etc/agent.json";
pub(super) const TEMPLATE_FILE: &str = "etc/haproxy.cfg.j2";
pub(super) const SITE_CHECK_FILE: &str = "etc/site-check.json";
const GENERATED_FILE: &str = "etc/haproxy.cfg";
pub(super) const RELOAD_FILE: &str = "etc/reload";
pub(super) const PAGE_FILE: &str = "www/index.html";

/// How long the client keeps trying. That covers a failover.
const CLIENT_PATIENCE: Duration = Duration::from_secs(20);

/// The paths are relative to the host's directory, in which all its programs run.
const TEMPLATE: &str = "\
global
    nbthread 1
    maxconn 100
    stats socket unix@run/stats
defaults
    mode http
    option redispatch 1
    timeout connect 1s
    timeout client 5s
    timeout server 5s
frontend web
    bind :443 ssl crt etc/site.pem
    monitor-uri /haproxy-health
    use_backend web if { hdr(host) -i {{ kv('site/host') | word }} }
backend web
    balance roundrobin
{% for host in services.web %}
    server {{ host.name | word }} {{ host.addr | ipwrap }}:{{ host.port }} check
{% endfor %}
";

/// Like `systemctl try-reload-or-restart`, it succeeds if HAProxy does not run.
const RELOAD: &str = "#!/bin/sh\necho reload | busybox nc -w 5 127.0.0.1 9999 || true\n";
/// Its limit of open files must not depend on the machine.
const LOAD_BALANCER: &str =
    "setpriv --bounding-set=-sys_resource prlimit --nofile=4096 haproxy -W -S 127.0.0.1:9999 -f";
const CONTAINER: &str = "touch run/mounted.cfg; mount --bind etc/haproxy.cfg run/mounted.cfg
    exec haproxy -W -S 127.0.0.1:9999 -f run/mounted.cfg";
const NOTIFY: &str = "#!/bin/sh\ncat >>notifications\n";

/// The programs that a service manager would run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Unit {
    Agent,
    /// The same, which takes itself for a service of systemd.
    PackagedAgent,
    Backend,
    /// The program of the services that are added later.
    SecondBackend,
    LoadBalancer,
    /// The same, with its file as a mount of its own, as in a container.
    Container,
}

pub(super) struct Site<'a> {
    lab: &'a Lab,
    units: BTreeMap<(&'static str, Unit), Spawned>,
    /// The load balancer that has led before the strike.
    pub(super) leader: &'static str,
    hosts: Hosts,
    dir: TempDir,
}

/// What `villein status` says.
pub(super) enum Health {
    Known(Vec<Problem>),
    Unknown(Vec<Problem>),
    NoAgent,
}

pub(super) struct Problem {
    pub(super) code: String,
    /// An effect has no notification of its own.
    pub(super) is_effect: bool,
    remedy: String,
    /// All its fields.
    text: String,
}

impl Problem {
    /// The command says itself that it reaches no agent.
    pub(super) fn of_missing_agent() -> Problem {
        Problem { code: "no-agent".to_owned(), is_effect: false, remedy: String::new(), text: String::new() }
    }

    /// Whether it names the struck host or thing, and its remedy has a command. A site check can only name the site.
    pub(super) fn leads_to(&self, clues: &[String]) -> bool {
        let is_named = self.is_of_site_check() || clues.iter().any(|clue| self.text.contains(clue));
        is_named && self.remedy.contains('\'')
    }

    pub(super) fn is_of_site_check(&self) -> bool {
        self.code.starts_with("site-")
    }
}

impl<'a> Site<'a> {
    /// Returns once the site is served, has a standby and three voters, and `status` is green.
    pub(super) fn build(lab: &'a Lab, has_backstop: bool) -> Site<'a> {
        static BUILT: AtomicUsize = AtomicUsize::new(0);
        let hosts = Hosts::new(&format!("outage{}", BUILT.fetch_add(1, Ordering::Relaxed)));
        let dir = TempDir::new("outage");
        let mut site = Site { lab, units: BTreeMap::new(), leader: LOAD_BALANCERS[0], hosts, dir };
        for host in GUESTS {
            site.install(host);
            site.start(host, Unit::Backend);
            site.start(host, Unit::Agent);
        }
        site.form_cluster();

        site.start_load_balancers();
        site.wait_for(UNRELATED, "duties", "waiting:");
        if has_backstop {
            site.add_site_check(UNRELATED);
        }
        site.wait_for(UNRELATED, "status", "Nothing is wrong");
        assert!(site.is_served(), "the new site does not answer: {}", site.describe());
        site.leader = site.holder().expect("a host has the floating address");
        site
    }

    fn install(&self, host: &str) {
        for directory in ["etc", "lib", "run", "www"] {
            fs::create_dir_all(self.path(host, directory)).expect("the directory is writable");
        }
        let [certificate, key] = ["site.crt", "site.key"].map(|file| self.lab.authority.dir.read(file));
        let mut files = vec![
            (CONFIG_FILE, self.config(host).to_string()),
            ("etc/agent.crt", certificate.clone()),
            ("etc/agent.key", key.clone()),
            ("etc/notify", NOTIFY.to_owned()),
            ("www/health", "ok".to_owned()),
            (PAGE_FILE, NAME.to_owned()),
        ];
        if LOAD_BALANCERS.contains(&host) {
            files.push((TEMPLATE_FILE, TEMPLATE.to_owned()));
            files.push((RELOAD_FILE, RELOAD.to_owned()));
            files.push(("etc/site.pem", certificate + &key));
        }

        for (file, text) in files {
            let path = self.path(host, file);
            let mode = if text.starts_with("#!") { 0o700 } else { 0o600 };
            fs::write(&path, text).expect("the directory is writable");
            fs::set_permissions(&path, fs::Permissions::from_mode(mode)).expect("the file is ours");
        }
    }

    fn config(&self, host: &str) -> Value {
        let path = |file: &str| self.path(host, file).display().to_string();
        let mut config = json!({
            "node_name": host, "bind": address(host), "snapshot_path": path("lib/snapshot"), "run_dir": path("run"),
            "lease_time": "3s", "reconnect_interval": "2s", "dns_addr": format!("{}:53", address(host)),
            "http_addr": ["127.0.0.1:7381"],
            "tls": [{"address": "127.0.0.1:7381", "cert_file": path("etc/agent.crt"), "key_file": path("etc/agent.key")}],
            "event_handlers": ["problem=etc/notify"],
            "services": [{"name": "web", "port": 8080, "check": "http://:8080/health", "every": "1s", "timeout": "2s", "failures": 2}],
        });
        if LOAD_BALANCERS.contains(&host) {
            config["files"] = json!([{
                "path": path(GENERATED_FILE), "template": path(TEMPLATE_FILE), "keep_last": true,
                "check": "haproxy -c -f {}", "reload": path(RELOAD_FILE),
            }]);

            // The duty is the shipped one, with this site's address, stats socket and TLS.
            let example = include_str!("../../../../../dist/examples/duties/address.json");
            let json: String = example.lines().filter(|line| !line.trim_start().starts_with("//")).collect();
            let json = json
                .replace("10.0.0.100", FLOATING)
                .replace("/var/lib/haproxy/stats", &path("run/stats"))
                .replace("http://127.0.0.1", "--insecure https://127.0.0.1");
            config["duties"] = serde_json::from_str::<Value>(&json).expect("it is JSON")["duties"].take();
        }
        config
    }

    fn form_cluster(&self) {
        for host in GUESTS {
            self.wait_for(host, "members", host);
        }
        let printed = self.succeeds(UNRELATED, "init");
        let token = self.dir.path("token");
        fs::write(&token, printed.split_whitespace().last().expect("it prints a token"))
            .expect("it is writable");
        for host in LOAD_BALANCERS {
            self.succeeds(host, &format!("join -token-file={}", token.display()));
        }

        self.wait_for(UNRELATED, "voters", "tolerates 1");
        self.succeeds(UNRELATED, &format!("kv put site/host {NAME}"));
    }

    /// Gives a host the site check. It is in a file of its own, so no case changes it.
    pub(super) fn add_site_check(&self, host: &'static str) {
        let check = json!({"site_checks": [{
            "name": "www", "check": format!("https://{FLOATING}/"), "headers": {"Host": NAME}, "duty": "address",
            "contains": NAME, "every": "1s", "timeout": "3s",
        }]});
        fs::write(self.path(host, SITE_CHECK_FILE), check.to_string()).expect("it is writable");
        self.reload(host);
        self.wait_for(host, "status", "www answers, also on node1 and node2");
    }

    fn start(&mut self, host: &'static str, unit: Unit) {
        let process = self.spawn(host, unit);
        self.units.insert((host, unit), process);
    }

    fn spawn(&self, host: &str, unit: Unit) -> Spawned {
        let config = format!("-config-dir={}", self.path(host, "etc").display());
        let words = match unit {
            Unit::Agent => vec![&*self.lab.binary, "agent", &config],
            Unit::PackagedAgent => {
                vec!["sh", "-ec", machines::AS_SERVICE, &*self.lab.binary, "agent", &config]
            }
            Unit::SecondBackend => vec!["busybox", "httpd", "-f", "-p", "8081", "-h", "www"],
            Unit::Backend => vec!["busybox", "httpd", "-f", "-p", "8080", "-h", "www"],
            Unit::LoadBalancer => LOAD_BALANCER.split(' ').chain([GENERATED_FILE]).collect(),
            Unit::Container => vec!["unshare", "--mount", "sh", "-ec", CONTAINER],
        };

        // Without these capabilities, the mode of a file binds root too.
        let mut command = self.hosts.command(host, "setpriv");
        command.args(["--bounding-set=-dac_override,-dac_read_search", "--inh-caps=-all"]).args(words);
        command
            .current_dir(self.path(host, ""))
            .env("SSL_CERT_FILE", self.lab.authority.dir.path("root.pem"));
        let log = || {
            File::options().create(true).append(true).open(self.path(host, "log")).expect("it is writable")
        };
        command.stdin(Stdio::null()).stdout(log()).stderr(log());
        Spawned::of(&mut command)
    }

    /// Starts or restarts HAProxy, once its file is complete.
    /// The leader goes first. If its standby passed the duty's check sooner, the address would move, with a warning.
    fn start_load_balancers(&mut self) {
        wait_until(
            "a host has the floating address",
            || pause_unless(self.holder().is_some()),
            || self.describe(),
        );
        let leader = self.holder().expect("it keeps the address while all checks fail");
        self.start_load_balancer(leader);

        let passes =
            || !self.villein(leader, &format!("status {leader}")).stdout.contains("unhealthy leader");
        wait_until("the leader passes its check", || pause_unless(passes()), || self.describe());
        for standby in LOAD_BALANCERS.into_iter().filter(|host| *host != leader) {
            self.start_load_balancer(standby);
        }
    }

    fn start_load_balancer(&mut self, host: &'static str) {
        let is_complete = || {
            let file = self.read(host, GENERATED_FILE);
            let lines = TEMPLATE.lines().filter(|line| !line.contains('{')).map(str::to_owned);
            let servers = GUESTS.map(|guest| format!("    server {guest} {}:8080 check", address(guest)));
            let route = format!("    use_backend web if {{ hdr(host) -i {NAME} }}");
            lines.chain(servers).chain([route]).all(|line| file.lines().any(|written| written == line))
        };
        wait_until("HAProxy's file is complete", is_complete, || self.describe());

        self.stop_load_balancer(host);
        self.start(host, Unit::LoadBalancer);
    }

    /// Returns whether it has run.
    pub(super) fn stop_load_balancer(&mut self, host: &'static str) -> bool {
        let stopped = self.signal(host, is_haproxy, Signal::SIGKILL);
        self.units.remove(&(host, Unit::LoadBalancer));
        self.units.remove(&(host, Unit::Container));
        stopped > 0
    }

    /// Returns whether the host has a load balancer.
    pub(super) fn move_load_balancer_into_container(&mut self, host: &'static str) -> bool {
        if !self.stop_load_balancer(host) {
            return false;
        }
        self.start(host, Unit::Container);

        let mut probe = self.hosts.command(host, "busybox");
        probe.args(["nc", "127.0.0.1", "443", "-e", "true"]);
        wait_until("HAProxy listens again", || pause_unless(run(&mut probe).status == Some(0)), String::new);
        true
    }

    /// Restarts HAProxy and the backends with whatever is on disk, as the next upgrade of their packages would.
    pub(super) fn restart_programs(&mut self) {
        for host in GUESTS {
            self.signal(host, |label| label.starts_with("busybox httpd"), Signal::SIGKILL);
            self.units.remove(&(host, Unit::Backend));
            self.start(host, Unit::Backend);
        }
        for host in LOAD_BALANCERS {
            self.stop_load_balancer(host);
            self.start(host, Unit::LoadBalancer);
        }
    }

    /// Drains the backend of the unrelated host, and returns whether the command says that it gets no more traffic.
    pub(super) fn drain_backend(&self) -> bool {
        self.villein(UNRELATED, "drain -service=web -timeout=15s").status == Some(0)
    }

    /// Does what an operator would once the files are right again: plugs in, thaws, starts and reloads everything.
    pub(super) fn repair(&mut self) {
        for host in GUESTS {
            self.set_cable(host, "up");
            self.signal(host, |_| true, Signal::SIGCONT);
            for unit in [Unit::Backend, Unit::Agent] {
                let process = &mut self.units.get_mut(&(host, unit)).expect("it was started").0;
                if process.try_wait().expect("it is our child").is_none() {
                    continue;
                }
                if unit == Unit::Backend {
                    // With a mistake in its template, HAProxy may have taken the port while both restarted.
                    self.stop_load_balancer(host);
                }
                self.start(host, unit);
            }
            self.wait_for(host, "info", host);
            self.reload(host);
        }

        // It fails while a load balancer is down, but ends the drain all the same.
        self.villein(UNRELATED, "drain -off");
        self.villein(UNRELATED, "drain -service=web -off -timeout=1s");
        for host in LOAD_BALANCERS {
            self.start_load_balancer(host);
        }
    }

    /// Follows the remedies for a repair that SIGHUP has held back, and for a service that existed only as a misspelling.
    pub(super) fn dismiss(&self, problem: &Problem) {
        // The preview may have met a load balancer that was restarting. Only giving up a mistyped address needs `-force`.
        if problem.code == "change-pending" {
            for host in GUESTS {
                if self.villein(host, "reload -format=json").stdout.contains("address-lost") {
                    self.villein(host, "reload -force");
                }
            }
        }

        let command = problem.remedy.split('\'').find_map(|part| part.strip_prefix("villein "));
        if let Some(command) =
            command.filter(|command| problem.code == "service-vanished" && !command.ends_with(" web"))
        {
            self.villein(UNRELATED, command);
        }
    }

    pub(super) fn reload(&self, host: &'static str) {
        crate::support::signal(&self.units[&(host, Unit::Agent)].0, "HUP");
    }

    pub(super) fn hosts_of(&self, target: Target) -> Vec<&'static str> {
        match target {
            Target::Leader => vec![self.leader],
            Target::Standby => LOAD_BALANCERS.into_iter().filter(|host| *host != self.leader).collect(),
            Target::All => GUESTS.into(),
        }
    }

    /// The processes of a host, each with a label such as `villein agent` or `haproxy (child)`.
    pub(super) fn processes(&self, host: &str) -> Vec<(Pid, String)> {
        let listed = run(Command::new("ip").args(["netns", "pids", &self.hosts.namespace(host)])).stdout;
        let pids = listed.lines().filter_map(|pid| pid.parse().ok()).map(Pid::from_raw);
        let labelled = |pid| {
            let name = program_name(pid)?;
            let is_child = parent(pid).and_then(program_name).as_ref() == Some(&name);
            Some((pid, if is_child { name + " (child)" } else { name }))
        };
        pids.filter_map(labelled).collect()
    }

    /// Returns the number of processes whose label has matched.
    pub(super) fn signal(&self, host: &str, matches: impl Fn(&str) -> bool, signal: Signal) -> usize {
        let matching = self.processes(host).into_iter().filter(|(_, label)| matches(label));
        matching.filter(|(pid, _)| kill(*pid, signal).is_ok()).count()
    }

    /// Whether the client soon gets a response from every backend, at the floating address and through DNS.
    pub(super) fn is_served(&self) -> bool {
        let start = Instant::now();
        while start.elapsed() < CLIENT_PATIENCE {
            if pause_unless(self.visit().is_ok()) {
                return true;
            }
        }
        false
    }

    /// Pulls the cable of the host that has the address.
    pub(super) fn is_served_after_failover(&self) -> bool {
        self.holder().is_some_and(|holder| {
            self.set_cable(holder, "down");
            self.is_served()
        })
    }

    fn visit(&self) -> Result<(), String> {
        self.request(FLOATING)?;
        self.request(&self.resolve().ok_or("no agent resolves the duty's name")?)
    }

    pub(super) fn request(&self, ip: &str) -> Result<(), String> {
        let mut curl = self.hosts.command(CLIENT, "curl");
        curl.args(["--silent", "--show-error", "--fail", "--fail-early", "--noproxy", "*"]);
        // The first limit includes the handshake, for which a busy machine needs more than a second.
        curl.args(["--connect-timeout", "3", "--max-time", "4"]);
        curl.arg("--cacert").arg(self.lab.authority.dir.path("root.pem"));
        curl.args(["--resolve", &format!("{NAME}:443:{ip}")])
            .args(GUESTS.map(|_| format!("https://{NAME}/")));
        let printed = run(&mut curl);
        if printed.stdout == NAME.repeat(GUESTS.len()) { Ok(()) } else { Err(format!("{ip}: {printed:?}")) }
    }

    /// Asks the agents in turn, as a resolver asks its servers.
    fn resolve(&self) -> Option<String> {
        GUESTS.into_iter().rev().find_map(|host| {
            let mut dig = self.hosts.command(CLIENT, "dig");
            dig.args([
                "+short",
                "+time=1",
                "+tries=1",
                &format!("@{}", address(host)),
                "address.duty.cluster.internal",
            ]);
            Some(run(&mut dig).stdout.trim().parse::<std::net::IpAddr>().ok()?.to_string())
        })
    }

    pub(super) fn holder(&self) -> Option<&'static str> {
        LOAD_BALANCERS.into_iter().find(|host| {
            let addresses =
                run(Command::new("ip").args(["-n", &self.hosts.namespace(host), "address"])).stdout;
            addresses.contains(&format!(" {FLOATING}/"))
        })
    }

    fn set_cable(&self, host: &str, state: &str) {
        ip(&["-n", &self.hosts.namespace(CLIENT), "link", "set", &format!("port{}", index(host)), state]);
    }

    /// The status on the first host whose agent answers.
    pub(super) fn health(&self) -> Health {
        let ask =
            |host| serde_json::from_str::<Value>(&self.villein(host, "status -format=json").stdout).ok();
        let Some(status) = GUESTS.into_iter().rev().find_map(ask) else { return Health::NoAgent };

        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let faults = status["faults"].as_array().into_iter().flatten();
        let problems = faults
            .map(|fault| Problem {
                code: text(&fault["code"]),
                is_effect: fault.get("cause").is_some(),
                remedy: text(&fault["remedy"]),
                text: fault.to_string(),
            })
            .collect();
        if status["verdict"] == "unsure" { Health::Unknown(problems) } else { Health::Known(problems) }
    }

    /// All that the handlers of `problem` have been given.
    pub(super) fn notifications(&self) -> String {
        GUESTS.map(|host| self.read(host, "notifications")).concat()
    }

    /// The status, what the client gets, and the end of each log, for a failure.
    pub(super) fn describe(&self) -> String {
        let mut text = format!("{:?}", self.villein(UNRELATED, "status")).replace("\\n", "\n");
        let neighbours = run(self.hosts.command(CLIENT, "ip").arg("neighbour")).stdout;
        text += &["\n--- client\n", &neighbours, &format!("{:?}", self.visit())].concat();
        for host in GUESTS {
            let log = self.read(host, "log");
            let lines: Vec<&str> = log.lines().filter(|line| !line.contains("Accepted client")).collect();
            text += &["\n--- ", host, "\n", &lines[lines.len().saturating_sub(25)..].join("\n")].concat();
        }
        text
    }

    /// A frozen agent never answers, so the command has a time limit.
    pub(super) fn villein(&self, host: &str, args: &str) -> Printed {
        let seconds = if args.starts_with("status") { "10" } else { "120" };
        run(self.hosts.command(host, "timeout").args([seconds, &self.lab.binary]).args(args.split(' ')))
    }

    #[track_caller]
    pub(super) fn succeeds(&self, host: &str, args: &str) -> String {
        let printed = self.villein(host, args);
        assert_eq!(printed.status, Some(0), "{args} on {host}: {printed:?}\n{}", self.describe());
        printed.stdout
    }

    fn wait_for(&self, host: &str, args: &str, text: &str) {
        let has_text = || pause_unless(self.villein(host, args).stdout.contains(text));
        wait_until(&format!("{args} on {host} prints {text:?}"), has_text, || self.describe());
    }

    pub(super) fn path(&self, host: &str, file: &str) -> PathBuf {
        self.dir.path(host).join(file)
    }

    pub(super) fn read(&self, host: &str, file: &str) -> String {
        self.dir.read(&format!("{host}/{file}"))
    }
}

impl Drop for Site<'_> {
    /// Guards, replicas and workers outlive their parents, and may be frozen.
    fn drop(&mut self) {
        self.units.clear();
        for host in GUESTS {
            while self.signal(host, |_| true, Signal::SIGKILL) > 0 {}
        }
    }
}

pub(super) fn is_haproxy(label: &str) -> bool {
    label.starts_with("haproxy")
}

fn index(host: &str) -> usize {
    GUESTS.iter().position(|guest| *guest == host).expect("it is a host of the site")
}

fn address(host: &str) -> String {
    format!("10.60.0.{}", 11 + index(host))
}

/// The program of a process, with its subcommand; `None` once it has exited.
fn program_name(pid: Pid) -> Option<String> {
    let program = fs::read_link(format!("/proc/{pid}/exe")).ok()?.file_name()?.to_str()?.to_owned();
    let arguments = fs::read_to_string(format!("/proc/{pid}/cmdline")).ok()?;
    let subcommand = arguments.split('\0').nth(1).filter(|word| word.starts_with(char::is_alphabetic));
    Some(subcommand.map_or(program.clone(), |word| format!("{program} {word}")))
}

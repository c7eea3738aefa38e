//! An entry has a `reload` and no `loaded`, so the agent tells from the processes of HAProxy and nginx what they have loaded.
//!
//! Each test has one agent with one backend. `loaded_files.rs` has the entries that ask their program.

use crate::harness::has_programs;
use crate::harness::namespaces::{Net, can_create_namespaces};
use crate::support::{Agent, Printed, Spawned, TempDir, run, wait_until};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::json;
use std::fs;
use std::time::{Duration, Instant};

const PAGE: &str = "backend";
const DRAIN: &str = "drain -force -service=web";

/// A program that runs as a daemon. Its commands run in the directory of the test, which is `DIR` in its files.
struct Proxy {
    name: &'static str,
    template: &'static str,
    start: &'static str,
    reload: &'static str,
    /// Lines that pass its check, but need the backend's port.
    port_in_use: &'static str,
    /// Lines that make it read the pipe `slow` while it loads.
    slow: &'static str,
}

const HAPROXY_MASTER: Proxy = Proxy {
    name: "master",
    template: "global\n maxconn 50\n nbthread 1\n\
        defaults\n mode http\n timeout connect 5s\n timeout client 5s\n timeout server 5s\n\
        listen web\n bind :80\n\
        {% for one in services.web %}\n server s{{ loop.index }} {{ one.addr }}:{{ one.port }}\n{% endfor %}\n",
    start: "haproxy -W -D -p pid -f $PWD/lb.cfg",
    reload: "kill -USR2 $(cat pid)",
    port_in_use: "listen taken\n bind :8080\n",
    slow: " http-request deny if { src -f DIR/slow }\n",
};

const HAPROXY_ALONE: Proxy = Proxy {
    name: "alone",
    start: "haproxy -D -p pid -f $PWD/lb.cfg",
    reload: "haproxy -D -p pid -f $PWD/lb.cfg -sf $(cat pid)",
    ..HAPROXY_MASTER
};

const NGINX: Proxy = Proxy {
    name: "nginx",
    template: "upstream web { server 127.0.0.1:1 down;\n\
        {% for one in services.web %}server {{ one.addr }}:{{ one.port }};{% endfor %} }\n\
        server { listen 80; location / { proxy_pass http://web; } }\n",
    start: "nginx -e stderr -c $PWD/main.conf",
    reload: "kill -HUP $(cat pid)",
    port_in_use: "server { listen 8080; }\n",
    slow: "server { listen 81; ssl_password_file DIR/slow; }\n",
};

const NGINX_MAIN: &str = "pid DIR/pid; error_log DIR/log; events {} http { access_log off; include lb.cfg; }";

const ALL: [&Proxy; 3] = [&HAPROXY_MASTER, &HAPROXY_ALONE, &NGINX];

struct Site {
    proxy: &'static Proxy,
    agent: Agent,
    _backend: Spawned,
    net: Net,
    dir: TempDir,
}

impl Site {
    /// Returns once the agent has reloaded the program, which serves the backend; `None` if a prerequisite is missing.
    fn new(test: &str, proxy: &'static Proxy) -> Option<Site> {
        if !(has_programs(&["haproxy", "nginx", "busybox"]) && can_create_namespaces()) {
            return None;
        }
        let name = format!("handover-{test}-{}", proxy.name);
        let (net, dir) = (Net::new(&name), TempDir::new(&name));

        // Like `systemctl try-reload-or-restart`, the script succeeds if the program does not run.
        let script = format!("cd \"$(dirname \"$0\")\"; test ! -e pid || {} >>output 2>&1", proxy.reload);
        let config = json!({
            "files": [{"path": dir.path("lb.cfg"), "template": dir.path("lb.j2"), "reload": dir.script("reload", &script), "at_least": 0}],
            "services": [{"name": "web", "port": 8080, "check": "none"}],
            "snapshot_path": dir.path("snapshot"),
        });
        write(&dir, "agent.json", &config.to_string());
        write(&dir, "index.html", PAGE);
        write(&dir, "main.conf", NGINX_MAIN);
        write(&dir, "lb.j2", proxy.template);

        let mut backend = net.command("busybox");
        let backend = Spawned::of(backend.args(["httpd", "-f", "-p", "8080", "-h"]).arg(dir.root()));
        let agent =
            net.agent("lb", "127.0.0.1", &[&format!("-config-file={}", dir.path("agent.json").display())]);

        let site = Site { proxy, agent, _backend: backend, net, dir };
        site.until("the file has the backend", || site.dir.read("lb.cfg").contains(":8080"));
        site.shell(proxy.start);
        site.until("the program serves", || site.is_served());
        site.edit("# The program runs.\n");
        site.exits(0, "reload");
        Some(site)
    }

    /// Gives the template these further lines.
    fn edit(&self, lines: &str) {
        write(&self.dir, "lb.j2", &[self.proxy.template, lines].concat());
    }

    fn shell(&self, line: &str) {
        let script = format!("{line} >>output 2>&1 </dev/null");
        let printed = run(self.net.command("sh").args(["-c", &script]).current_dir(self.dir.root()));
        assert_eq!(printed.status, Some(0), "{line}: {}", self.describe());
    }

    /// Kills the processes of the program. They are daemons, but have kept the directory of the test.
    fn stop(&self) {
        let _ = fs::remove_file(self.dir.path("pid"));
        for process in villein_host::os::process::all() {
            let link = |name| fs::read_link(format!("/proc/{}/{name}", process.pid)).unwrap_or_default();
            if link("cwd") == self.dir.root() {
                // It may have ended meanwhile.
                let _ = kill(Pid::from_raw(process.pid), Signal::SIGKILL);
            }
        }
    }

    fn get(&self) -> Printed {
        run(self.net.command("busybox").args(["wget", "-q", "-O", "-", "http://127.0.0.1/index.html"]))
    }

    fn is_served(&self) -> bool {
        self.get().stdout == PAGE
    }

    /// Returns all output of a command that must exit with this status.
    #[track_caller]
    fn exits(&self, status: i32, args: &str) -> String {
        let printed = self.net.client(&self.agent, &args.split(' ').collect::<Vec<_>>());
        assert_eq!(printed.status, Some(status), "{args}: {printed:?}\n{}", self.describe());
        printed.stdout + &printed.stderr
    }

    fn until_status_has(&self, words: &str) {
        let says = || self.net.client(&self.agent, &["status"]).stdout.contains(words);
        self.until(&format!("status says '{words}'"), says);
    }

    fn until(&self, what: &str, done: impl FnMut() -> bool) {
        wait_until(what, done, || self.describe());
    }

    fn describe(&self) -> String {
        [self.proxy.name.to_owned(), self.agent.output(), self.dir.read("output"), self.dir.read("log")]
            .join("\n---\n")
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        self.stop();
    }
}

fn write(dir: &TempDir, name: &str, text: &str) {
    let text = text.replace("DIR", &dir.root().display().to_string());
    fs::write(dir.path(name), text).expect("the directory is writable");
}

#[test]
fn confirmed_drain_is_in_effect_and_a_rejected_file_is_taken_back() {
    for proxy in ALL {
        let Some(site) = Site::new("good", proxy) else { return };
        site.exits(0, DRAIN);
        assert!((0..5).all(|_| !site.is_served()), "{}", site.describe());
        site.exits(0, "drain -service=web -off");
        site.until("the backend is served", || site.is_served());

        let before = site.dir.read("lb.cfg");
        site.edit(proxy.port_in_use);
        let printed = site.exits(1, "reload");
        // A lone HAProxy has no master whose reads would show the attempt, so only its exit status can.
        assert!(printed.contains("rejected") || proxy.name == HAPROXY_ALONE.name, "{printed}");
        assert_eq!(site.dir.read("lb.cfg"), before);
        assert!(site.is_served(), "{}", site.describe());
    }
}

fn assert_slow_load_is_awaited(proxy: &'static Proxy) {
    const LOAD: Duration = Duration::from_secs(7);
    let Some(site) = Site::new("slow", proxy) else { return };

    // The writer's open returns when the program opens the pipe, and the program reads until the writer ends.
    site.shell("mkfifo slow");
    let script = format!("exec 3>slow; sleep {}; rm slow; touch slow", LOAD.as_secs());
    let _writer = Spawned::of(site.net.command("sh").args(["-c", &script]).current_dir(site.dir.root()));

    let start = Instant::now();
    site.edit(proxy.slow);
    site.exits(0, "reload");
    assert!(start.elapsed() >= LOAD && site.dir.read("lb.cfg").contains("/slow"), "{}", site.describe());
}

#[test]
fn reload_waits_for_a_slow_haproxy() {
    assert_slow_load_is_awaited(&HAPROXY_MASTER);
}

#[test]
fn reload_waits_for_a_slow_haproxy_without_a_master() {
    assert_slow_load_is_awaited(&HAPROXY_ALONE);
}

#[test]
fn reload_waits_for_a_slow_nginx() {
    assert_slow_load_is_awaited(&NGINX);
}

#[test]
fn leftover_haproxy_confirms_no_drain() {
    for proxy in [&HAPROXY_MASTER, &HAPROXY_ALONE] {
        let Some(site) = Site::new("leftover", proxy) else { return };
        site.shell("haproxy -D -f $PWD/lb.cfg");
        site.exits(1, &format!("{DRAIN} -timeout=5s"));
        site.until_status_has("leftover process");
    }
}

/// Without the PID file, the script succeeds and does nothing, like a service manager whose unit is stopped.
#[test]
fn process_that_has_replaced_the_program_confirms_no_drain() {
    for proxy in ALL {
        let Some(site) = Site::new("replaced", proxy) else { return };
        let restart = || {
            site.stop();
            site.until("its port is closed", || site.get().stderr.contains("refused"));
            site.shell(proxy.start);
            site.until("it has started", || site.dir.path("pid").exists());
        };

        restart();
        fs::remove_file(site.dir.path("pid")).expect("it was just seen");
        site.exits(1, &format!("{DRAIN} -timeout=5s"));
        site.until_status_has("leftover process");

        restart();
        site.exits(0, DRAIN);
    }
}

/// The sites wait together, because the agent reports a missing program only after a while.
#[test]
fn stopped_program_gets_its_file_delays_no_drain_and_is_reported() {
    let sites: Vec<Site> = ALL.into_iter().filter_map(|proxy| Site::new("stopped", proxy)).collect();
    let start = Instant::now();
    for site in &sites {
        site.stop();
        site.until("its port is closed", || site.get().stderr.contains("refused"));
    }
    for site in &sites {
        site.until_status_has("is not running");
    }
    assert!(start.elapsed() < Duration::from_secs(30), "it took {:?}", start.elapsed());

    for site in &sites {
        site.exits(0, DRAIN);
        assert!(!site.dir.read("lb.cfg").contains(":8080"), "{}", site.describe());
    }
}

#[test]
fn reload_command_that_does_nothing_counts() {
    for proxy in ALL {
        let Some(site) = Site::new("idle", proxy) else { return };
        site.dir.script("reload", "true");
        site.exits(0, DRAIN);
        assert!(!site.dir.read("lb.cfg").contains(":8080"), "{}", site.describe());
    }
}

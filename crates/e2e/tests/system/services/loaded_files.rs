//! HAProxy and nginx run the shipped examples with `loaded`, and get only a signal as their reload, as from systemd.
//!
//! They reject files that have passed their check, and are stopped, frozen or slow. Each test has one agent with one backend.

use super::generated_files::NGINX_AROUND;
use crate::harness::booted::packaged;
use crate::harness::has_programs;
use crate::harness::namespaces::{Net, can_create_namespaces};
use crate::support::{Agent, Printed, Spawned, TempDir, run, wait_until};
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use serde_json::{Value, json};
use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::process::Stdio;

const PAGE: &str = "backend";

/// A program, and how a service manager runs it. `DIR` is the directory of the test.
struct Proxy {
    entry: &'static str,
    template: &'static str,
    /// The rest of its configuration.
    around: [&'static str; 2],
    start: &'static str,
    signal: &'static str,
    /// Where the agent sends the operator for the reason of a rejection.
    log: &'static str,
    /// Where the template answers with its revision.
    port: u16,
}

const HAPROXY: Proxy = Proxy {
    entry: "haproxy.json",
    template: "haproxy.cfg.j2",
    around: ["global\n    nbthread 1\n", ""],
    // Its limit of open files must not depend on the machine.
    start: "setpriv --bounding-set=-sys_resource prlimit --nofile=4096 haproxy -W -db -p DIR/pid -f DIR/lb.cfg",
    signal: "USR2",
    log: "journalctl -u haproxy",
    port: 7390,
};

const NGINX: Proxy = Proxy {
    entry: "nginx.json",
    template: "nginx-services.conf.j2",
    around: NGINX_AROUND,
    start: "nginx -e stderr -c DIR/lb.cfg",
    signal: "HUP",
    log: "error log",
    port: 7391,
};

struct Site {
    proxy: &'static Proxy,
    /// It leads a process group, which has its workers.
    master: Option<Spawned>,
    agent: Agent,
    _backend: Spawned,
    net: Net,
    dir: TempDir,
}

impl Site {
    /// Returns once the program serves the backend; `None` if a prerequisite is missing.
    fn new(test: &str, proxy: &'static Proxy) -> Option<Site> {
        if !(has_programs(&["haproxy", "nginx", "busybox", "setpriv"]) && can_create_namespaces()) {
            return None;
        }
        let name = format!("{test}-{}", proxy.signal);
        let (net, dir) = (Net::new(&name), TempDir::new(&name));
        write_config(proxy, &dir);

        let mut backend = net.command("busybox");
        let backend = Spawned::of(backend.args(["httpd", "-f", "-p", "8080", "-h"]).arg(dir.root()));
        let config = format!("-config-file={}", dir.path("agent.json").display());
        let agent = net.agent("lb", "127.0.0.1", &[&config]);

        let mut site = Site { proxy, master: None, agent, _backend: backend, net, dir };
        site.until("the file has the backend", || site.dir.read("lb.cfg").contains(":8080"));
        site.restart();
        site.until("the program serves", || site.is_served());
        Some(site)
    }

    /// Returns once the program answers.
    fn restart(&mut self) {
        self.stop();
        let line = self.proxy.start.replace("DIR", &self.dir.root().display().to_string());
        let mut words = line.split(' ');
        let mut command = self.net.command(words.next().expect("it names a program"));
        let log = File::create(self.dir.path("log")).expect("the directory is writable");
        command.args(words).process_group(0).stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);

        self.master = Some(Spawned::of(&mut command));
        let has_started = || self.get("haproxy-health").status == Some(0) && !self.dir.read("pid").is_empty();
        self.until("the program starts with the file on disk", has_started);
    }

    fn stop(&mut self) {
        self.signal(Signal::SIGKILL);
        self.master = None;
        let _ = fs::remove_file(self.dir.path("pid"));
        self.until("its port is closed", || self.get("haproxy-health").stderr.contains("refused"));
    }

    fn signal(&self, signal: Signal) {
        if let Some(Spawned(master)) = &self.master {
            // It may have died of its file.
            let _ = killpg(Pid::from_raw(master.id().cast_signed()), signal);
        }
    }

    fn get(&self, path: &str) -> Printed {
        run(self.net.command("busybox").args(["wget", "-q", "-O", "-", &format!("http://127.0.0.1/{path}")]))
    }

    fn is_served(&self) -> bool {
        self.get("index.html").stdout == PAGE
    }

    /// A restored file has a revision of its own.
    fn file_without_revision(&self) -> Vec<String> {
        let file = self.dir.read("lb.cfg");
        file.split_whitespace().filter(|word| !word.contains("villein-")).map(str::to_owned).collect()
    }

    /// Returns all output of a command that must exit with this status.
    #[track_caller]
    fn exits(&self, status: i32, args: &str) -> String {
        let printed = self.net.client(&self.agent, &args.split(' ').collect::<Vec<_>>());
        assert_eq!(printed.status, Some(status), "{args}: {printed:?}\n{}", self.describe());
        printed.stdout + &printed.stderr
    }

    /// A repaired site is green, and its drains are true.
    #[track_caller]
    fn assert_recovers(&self) {
        self.exits(0, "reload");
        self.exits(0, "drain -service=web -off");
        self.exits(0, "status");
        self.until("the backend is served", || self.is_served());
    }

    fn until(&self, what: &str, done: impl FnMut() -> bool) {
        wait_until(what, done, || self.describe());
    }

    fn describe(&self) -> String {
        [self.agent.output(), self.dir.read("log"), self.dir.read("nginx.log")].join("\n---\n")
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        self.signal(Signal::SIGKILL);
    }
}

/// The shipped entry keeps all keys but its paths and its `reload`.
fn write_config(proxy: &Proxy, dir: &TempDir) {
    let example = packaged(&format!("examples/services/{}", proxy.entry));
    let example: String = example.lines().filter(|line| !line.trim_start().starts_with("//")).collect();
    let mut config: Value = serde_json::from_str(&example).expect("it is JSON");

    // Like `systemctl try-reload-or-restart`, the script succeeds if the program does not run.
    let reload = format!(
        r#"cd "$(dirname "$0")"; signal() {{ kill -{} $(cat pid); }}
        if test -e delay; then {{ sleep $(cat delay); signal; }} >/dev/null 2>&1 & else signal 2>/dev/null || true; fi"#,
        proxy.signal
    );
    let entry = &mut config["files"][0];
    entry["path"] = json!(dir.path("lb.cfg"));
    entry["loaded"] = json!(format!("http://127.0.0.1:{}/", proxy.port));
    entry["template"] = json!(dir.path("lb.j2"));
    entry["reload"] = json!(dir.script(&proxy.entry.replace(".json", "-reload"), &reload));
    config["services"] = json!([{"name": "web", "port": 8080, "check": "none"}]);
    config["snapshot_path"] = json!(dir.path("snapshot"));

    fs::write(dir.path("agent.json"), config.to_string()).expect("the directory is writable");
    fs::write(dir.path("index.html"), PAGE).expect("the directory is writable");
    write_template(proxy, dir, "");
}

/// The shipped template, and these lines after it.
fn write_template(proxy: &Proxy, dir: &TempDir, lines: &str) {
    let text = proxy.around.join(&(packaged(&format!("examples/services/{}", proxy.template)) + lines));
    let text = text
        .replace("daemon on", "daemon off")
        .replace("nginx.pid", "pid")
        .replace("/var/lib/haproxy", "DIR");
    fs::write(dir.path("lb.j2"), text.replace("DIR", &dir.root().display().to_string()))
        .expect("the directory is writable");
}

fn assert_rejection_is_undone(test: &str, proxy: &'static Proxy, lines: &str) {
    let Some(mut site) = Site::new(test, proxy) else { return };
    let before = site.file_without_revision();

    write_template(proxy, &site.dir, lines);
    let printed = site.exits(1, "reload");
    assert!(printed.contains("has rejected") && printed.contains(proxy.log), "{printed}");
    assert!(printed.contains("Taken back") && site.dir.read("lb.cfg").contains("server"), "{printed}");
    assert!(site.exits(1, "status -format=json").contains("change-pending"));

    // A master that has died of the first attempt cannot reject the second.
    let printed = site.exits(1, "reload -force");
    assert!(
        printed.contains("has rejected") || printed.contains("has failed to load this template"),
        "{printed}"
    );
    assert!(site.exits(1, "status -format=json").contains("file-failing"));

    // The agent retries the new file now and then, but must never leave it behind.
    site.until("the old file is restored", || site.file_without_revision() == before);
    site.exits(1, "drain -force -service=web -timeout=2s");

    write_template(proxy, &site.dir, "");
    site.exits(0, "reload");
    site.restart();
    site.assert_recovers();
}

#[test]
fn haproxy_port_in_use_fails_the_reload() {
    assert_rejection_is_undone("port", &HAPROXY, "listen stats\n    bind :8080\n    stats enable\n");
}

#[test]
fn haproxy_socket_in_a_missing_directory_fails_the_reload() {
    assert_rejection_is_undone("socket", &HAPROXY, "global\n    stats socket DIR/missing/admin.sock\n");
}

#[test]
fn haproxy_maxconn_above_the_limit_of_files_fails_the_reload() {
    assert_rejection_is_undone("maxconn", &HAPROXY, "global\n    maxconn 10000\n");
}

#[test]
fn haproxy_address_of_another_host_fails_the_reload() {
    assert_rejection_is_undone("address", &HAPROXY, "listen floating\n    bind 192.0.2.100:81\n");
}

#[test]
fn haproxy_that_dies_of_a_missing_chroot_fails_the_reload() {
    assert_rejection_is_undone("chroot", &HAPROXY, "global\n    chroot DIR/missing\n");
}

#[test]
fn nginx_port_in_use_fails_the_reload() {
    assert_rejection_is_undone("port", &NGINX, "server { listen 8080; }\n");
}

#[test]
fn nginx_address_of_another_host_fails_the_reload() {
    assert_rejection_is_undone("address", &NGINX, "server { listen 192.0.2.100:81; }\n");
}

/// The agent first checks the files on disk a minute after a reload.
#[test]
fn deleted_file_that_haproxy_needs_to_start_is_a_warning() {
    let Some(site) = Site::new("deleted", &HAPROXY) else { return };
    fs::write(site.dir.path("denied"), "192.0.2.1\n").expect("the directory is writable");
    write_template(&HAPROXY, &site.dir, "    http-request deny if { src -f DIR/denied }\n");
    site.exits(0, "reload");

    fs::remove_file(site.dir.path("denied")).expect("it is there");
    let is_reported = || {
        std::thread::sleep(std::time::Duration::from_secs(2));
        site.net.client(&site.agent, &["status", "-format=json"]).stdout.contains("file-check-failing")
    };
    site.until("status warns", is_reported);
    assert!(site.is_served());
}

#[test]
fn stopped_program_delays_no_drain_and_starts_with_the_new_file() {
    for proxy in [&HAPROXY, &NGINX] {
        let Some(mut site) = Site::new("stopped", proxy) else { return };
        site.stop();

        write_template(proxy, &site.dir, "# edited\n");
        assert!(site.exits(0, "reload").contains("nothing was confirmed"));
        site.exits(0, "drain -force -service=web");
        assert!(site.dir.read("lb.cfg").contains("# edited"));

        site.restart();
        assert!(!site.is_served(), "the backend is drained");
        site.assert_recovers();
    }
}

fn assert_frozen_program_confirms_no_drain(proxy: &'static Proxy) {
    let Some(site) = Site::new("frozen", proxy) else { return };
    site.signal(Signal::SIGSTOP);

    site.exits(1, "drain -force -service=web -timeout=2s");
    site.until("status says why", || site.net.client(&site.agent, &["status"]).stdout.contains("is frozen"));

    site.signal(Signal::SIGCONT);
    site.exits(0, "drain -force -service=web -timeout=2m");
    site.until("the drain takes effect", || !site.is_served());
    site.assert_recovers();
}

#[test]
fn frozen_haproxy_confirms_no_drain() {
    assert_frozen_program_confirms_no_drain(&HAPROXY);
}

#[test]
fn frozen_nginx_confirms_no_drain() {
    assert_frozen_program_confirms_no_drain(&NGINX);
}

fn assert_drain_waits_for_slow_program(proxy: &'static Proxy) {
    let Some(site) = Site::new("slow", proxy) else { return };
    let revision = || {
        let url = format!("http://127.0.0.1:{}/", proxy.port);
        run(site.net.command("busybox").args(["wget", "-q", "-O", "-", &url])).stdout
    };

    for (delay, command) in [("1", "drain -force -service=web"), ("7", "drain -service=web -off")] {
        let before = revision();
        fs::write(site.dir.path("delay"), delay).expect("the directory is writable");
        site.exits(0, &format!("{command} -timeout=2m"));

        // The old workers of nginx accept connections for another moment, so one of a few answers must do.
        let is_new = |now: String| !now.is_empty() && now != before && site.dir.read("lb.cfg").contains(&now);
        assert!(std::iter::repeat_with(revision).take(20).any(is_new), "{}", site.describe());
    }
    site.assert_recovers();
}

#[test]
fn drain_waits_for_a_slow_haproxy() {
    assert_drain_waits_for_slow_program(&HAPROXY);
}

#[test]
fn drain_waits_for_a_slow_nginx() {
    assert_drain_waits_for_slow_program(&NGINX);
}

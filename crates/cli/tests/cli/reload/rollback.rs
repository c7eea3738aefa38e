//! What `reload` checks after a change, and what it takes back.
//!
//! The load balancer is the file `running`, into which `reload` copies all generated files. It serves unless that says `broken`,
//! `flaky` or `limited`.

use super::{Site, TEMPLATE, configure, entry, reload, write};
use crate::support::host::{succeeds, villein};
use crate::support::{Program, wait_until};
use serde_json::{Value, json};
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::process::{Command, Stdio};
use std::thread;

const LOAD: &str = "cat DIR/*.cfg >DIR/loading && mv DIR/loading DIR/running";
const SERVERS: &str = "server web1:8080\n";

struct Proxy {
    site: Site,
    /// Its settings, apart from `files`.
    settings: Value,
}

impl Proxy {
    /// Its site check names an address at which nothing listens, as that of a leader does not reach a standby.
    fn new(net: u8) -> Proxy {
        let site = Site::new(net);
        let listener = TcpListener::bind(format!("127.69.{net}.1:8000")).expect("the address is this test's");
        let running = site.lb.dir.path("running");
        thread::spawn(move || {
            for (number, mut stream) in listener.incoming().flatten().enumerate() {
                let lines = BufReader::new(&stream).lines().map_while(Result::ok);
                lines.take_while(|line| !line.is_empty()).for_each(drop);
                let status = match fs::read_to_string(&running) {
                    Ok(text) if text.contains("limited") => "429 Too Many Requests",
                    Ok(text) if text.contains("flaky") && number % 3 == 0 => "502 Bad Gateway",
                    Ok(text) if !text.contains("broken") => "200 OK",
                    _ => "503 Service Unavailable",
                };
                let _ = write!(stream, "HTTP/1.1 {status}\r\nContent-Length: 0\r\n\r\n");
            }
        });

        let check = json!({"name": "www", "check": format!("http://127.69.{net}.100:8000/"), "every": "1h"});
        let proxy = Proxy { site, settings: json!({"site_checks": [check]}) };
        proxy.set_files(&[main_entry()]);
        proxy.set_template("");
        proxy.reload("", 0);
        proxy
    }

    fn set_files(&self, files: &[Value]) {
        let mut settings = self.settings.clone();
        settings["files"] = files.into();
        configure(&self.site.lb, &settings);
    }

    fn set_template(&self, last_line: &str) {
        write(&self.site.lb, "lb.j2", &format!("{TEMPLATE}{last_line}"));
    }

    #[track_caller]
    fn reload(&self, flags: &str, status: i32) -> Value {
        reload(&self.site.lb, flags, status)
    }

    fn running(&self) -> String {
        self.site.lb.dir.read("running")
    }

    #[track_caller]
    fn await_running(&self, contents: &str) {
        wait_until(
            "the program runs that file",
            || self.running() == contents,
            || self.site.lb.agent.output(),
        );
    }

    fn path(&self, file: &str) -> String {
        self.site.lb.dir.path(file).display().to_string()
    }
}

fn main_entry() -> Value {
    entry(&json!({"reload": LOAD}))
}

#[track_caller]
fn assert_lists(report: &Value, list: &str, part: &str) {
    assert!(report[list].to_string().contains(part), "{report:#}");
}

#[test]
fn template_that_breaks_the_site_is_taken_back_and_its_predecessor_follows_the_service() {
    let proxy = Proxy::new(228);
    proxy.set_template("broken");
    let report = proxy.reload("", 1);

    assert_eq!(
        [&report["result"], &report["applied"], &report["recovered"]],
        [&json!("failed"), &json!(true), &json!(true)]
    );
    assert_eq!(report["restored"], json!([proxy.path("lb.cfg")]));
    assert_lists(&report, "failures", "the site check www at this host's address passed before the change");
    assert_eq!(proxy.running(), SERVERS);

    let (lb, path) = (&proxy.site.lb, proxy.path("lb.cfg"));
    assert!(villein(lb, "status").stdout.contains(&format!("has taken back its change of {path}")));
    let dry_run = succeeds(lb, "reload -dry-run");
    assert!(dry_run.contains("was taken back") && dry_run.contains("no program has tested"), "{dry_run}");

    succeeds(lb, "register -service=web -port=8081 -check=none");
    proxy.await_running(&format!("server lb:8081\n{SERVERS}"));

    proxy.set_template("sound");
    let report = proxy.reload("", 0);
    assert_eq!(report["verified"], json!(["the site check www at this host's address"]));
    assert_eq!((&report["restored"], &report["recovered"]), (&json!([]), &Value::Null));
    assert!(proxy.running().ends_with("sound"));
}

#[test]
fn forced_change_stays_with_a_warning_and_a_check_that_failed_before_is_not_used() {
    let proxy = Proxy::new(222);
    proxy.set_template("broken");
    let report = proxy.reload("-force", 0);
    assert_lists(&report, "warnings", "passed before the change, and now fails");
    assert!(proxy.running().ends_with("broken"));

    proxy.set_template("still broken");
    let report = proxy.reload("", 0);
    assert_lists(&report, "warnings", "nothing was checked after the change");
    assert_lists(
        &report,
        "warnings",
        "www at this host's address was skipped: it failed before the change: 503",
    );
}

#[test]
fn change_that_breaks_every_third_request_is_taken_back_and_stays_so() {
    let mut proxy = Proxy::new(248);
    proxy.set_template("flaky");
    let report = proxy.reload("", 1);
    assert_lists(&report, "failures", "now fails: 502 Bad Gateway (in ");
    assert_eq!(proxy.running(), SERVERS);

    proxy.site.lb.restart("KILL");
    let lb = &proxy.site.lb;
    let warnings = || lb.agent.output().matches("on disk was taken back").count();
    wait_until("the start has warned", || warnings() == 1, || lb.agent.output());
    succeeds(lb, "register -service=web -port=8081 -check=none");
    proxy.await_running(&format!("server lb:8081\n{SERVERS}"));

    lb.agent.signal("HUP");
    wait_until("the signal has warned", || warnings() == 2, || lb.agent.output());
    succeeds(lb, "register -service=web -port=8082 -check=none -id=other");
    wait_until("the file follows", || proxy.running().contains("8082"), || lb.agent.output());
    assert!(!proxy.running().contains("flaky"));
    assert!(villein(lb, "status").stdout.contains("has taken back its change"));
}

#[test]
fn rate_limit_takes_nothing_back() {
    let proxy = Proxy::new(249);
    proxy.set_template("limited");
    let report = proxy.reload("", 0);
    assert_lists(&report, "warnings", "was skipped: the site limits its requests");
    assert_eq!(report["verified"], json!([]));
}

#[test]
fn whole_generation_returns_and_the_other_settings_stay() {
    let mut proxy = Proxy::new(223);
    let lb = &proxy.site.lb;
    write(lb, "extra.j2", "broken\n");
    write(lb, "old.cfg", "# by hand\n");
    write(lb, "plain.j2", "plain\n");
    proxy.set_files(&[main_entry(), json!({"path": "DIR/plain", "template": "DIR/plain.j2"})]);
    proxy.reload("", 0);

    proxy.settings["tags"] = json!({"rack": "7"});
    let added = |path: &str| json!({"path": path, "template": "DIR/extra.j2", "reload": LOAD});
    proxy.set_files(&[main_entry(), added("DIR/new.cfg"), added("DIR/old.cfg")]);
    let report = proxy.reload("", 1);
    assert_eq!(
        report["restored"],
        json!([proxy.path("plain"), proxy.path("new.cfg"), proxy.path("old.cfg")])
    );
    assert_eq!(report["recovered"], true, "{report:#}");

    let lb = &proxy.site.lb;
    assert!(!lb.dir.path("new.cfg").exists());
    assert_eq!(proxy.running(), format!("{SERVERS}# by hand\n"));
    assert!(succeeds(lb, "members").contains("rack=7"));
    assert!(succeeds(lb, "info").contains("/plain"), "a removed entry returns");
}

#[test]
fn rejected_file_is_taken_back_unless_it_is_forced() {
    let proxy = Proxy::new(224);
    let refusing = format!("! grep -q rejected DIR/lb.cfg && {LOAD}");
    proxy.set_files(&[entry(&json!({"reload": refusing}))]);
    proxy.reload("", 0);

    proxy.set_template("rejected");
    let report = proxy.reload("", 1);
    assert_eq!((&report["restored"], &report["recovered"]), (&json!([proxy.path("lb.cfg")]), &json!(true)));
    succeeds(&proxy.site.lb, "register -service=web -port=8081 -check=none");
    proxy.await_running(&format!("server lb:8081\n{SERVERS}"));

    assert_eq!(proxy.reload("-force", 1)["restored"], json!([]));
}

#[test]
fn previous_template_that_would_lose_its_service_is_not_restored() {
    let mut proxy = Proxy::new(225);
    configure(
        &proxy.site.web,
        &json!({"services": [
            {"name": "web", "port": 8080, "check": "tcp"}, {"name": "shop", "port": 8080, "check": "tcp"},
            {"name": "store", "port": 8080, "check": "tcp"},
        ]}),
    );
    reload(&proxy.site.web, "", 0);
    proxy.site.lb.sees("shop=well store=well web=well");

    let mut offer = |service: &str, last_line: &str, status: i32| {
        proxy.settings["services"] = json!([{"name": service, "port": 8000, "check": "none"}]);
        proxy.set_files(&[main_entry()]);
        let own = format!(
            "{{% for one in services.{service} if one.name == 'lb' %}}{{{{ one.port }}}}{{% endfor %}}"
        );
        proxy.set_template(&format!("{own} {last_line}"));
        proxy.reload("", status)
    };
    offer("shop", "sound", 0);

    // Another host keeps the old name, so its removal here is no harm.
    let report = offer("store", "broken", 1);
    assert_lists(&report, "failures", "would have no instance of shop any more");
    assert_eq!(report["restored"], json!([]));
}

#[test]
fn check_of_a_duty_takes_a_change_back_on_a_drained_host_whose_client_has_gone() {
    let mut proxy = Proxy::new(226);
    let duty =
        json!({"name": "www", "quorum": false, "run": "sleep 600", "check": "! grep -q broken DIR/running"});
    proxy.settings = json!({"duties": [duty]});
    proxy.set_files(&[main_entry()]);
    proxy.reload("", 0);
    let lb = &proxy.site.lb;
    succeeds(lb, "drain -force");

    proxy.set_template("broken");
    let mut command = Command::new(Program::Villein.path());
    command.args(["reload", "-rpc-addr", &lb.agent.rpc]).stdout(Stdio::null());
    let mut client = command.spawn().expect("it runs");
    proxy.await_running(&format!("{SERVERS}broken"));
    client.kill().expect("it is ours");
    client.wait().expect("it is ours");

    proxy.await_running(SERVERS);
    lb.agent.wait_for("the check of the duty www passed before the change, and now fails");
    assert_eq!(villein(lb, "status").status, Some(1), "the change still waits on the disk");
}

#[test]
fn template_that_is_edited_during_the_preview_is_not_applied() {
    let proxy = Proxy::new(227);
    let editing = "echo unseen >>DIR/lb.j2";
    proxy.set_files(&[entry(&json!({"reload": LOAD, "check": editing}))]);
    proxy.set_template("previewed\n");
    proxy.reload("", 0);
    assert_eq!(proxy.running(), format!("{SERVERS}previewed\n"));
}

#[test]
fn moved_file_that_its_program_does_not_read_is_taken_back_with_its_entry() {
    let proxy = Proxy::new(232);
    let lb = &proxy.site.lb;
    write(lb, "moved.j2", TEMPLATE);
    let failing = format!("test ! -e DIR/moved.cfg && {LOAD}");
    proxy.set_files(&[json!({"path": "DIR/moved.cfg", "template": "DIR/moved.j2", "reload": failing})]);
    let report = proxy.reload("", 1);
    assert_eq!(report["restored"], json!([proxy.path("lb.cfg"), proxy.path("moved.cfg")]));

    succeeds(lb, "register -service=web -port=8081 -check=none");
    proxy.await_running(&format!("server lb:8081\n{SERVERS}"));
}

#[test]
fn check_that_needs_a_new_file_runs_once_that_is_created() {
    let proxy = Proxy::new(229);
    let lb = &proxy.site.lb;
    write(lb, "cert.j2", "certificate\n");
    let set_check = |check: &str| {
        let certificate = json!({"path": "DIR/site.pem", "template": "DIR/cert.j2"});
        proxy.set_files(&[entry(&json!({"reload": LOAD, "check": check})), certificate]);
    };
    proxy.set_template("crt site.pem");

    set_check("test -s DIR/site.pem && grep -q typo {}");
    assert_lists(&proxy.reload("-dry-run", 0), "warnings", "its check could not be run");
    assert_eq!(proxy.reload("", 1)["result"], "harmful");
    assert!(!lb.dir.path("site.pem").exists(), "a refusal changes nothing");

    set_check("test -s DIR/site.pem && grep -q crt {}");
    proxy.reload("", 0);
    assert_eq!(proxy.running(), format!("{SERVERS}crt site.pem"));
}

#[test]
fn typo_is_no_rename_although_another_service_has_the_same_servers() {
    let proxy = Proxy::new(230);
    let services = ["web", "shop", "store"].map(|name| json!({"name": name, "port": 8080, "check": "tcp"}));
    configure(&proxy.site.web, &json!({"services": services}));
    reload(&proxy.site.web, "", 0);
    proxy.site.lb.sees("shop=well store=well web=well");

    for (service, status) in [("shop", 0), ("shpo", 1), ("store", 0)] {
        proxy.set_template(&format!("{{% for one in services.{service} %}}{{{{ one.name }}}}{{% endfor %}}"));
        proxy.reload("", status);
    }
}

//! A generated file counts when its program has loaded it. The host is a load balancer, and its own only server.

mod failing_reloads;
mod later;
mod processes;

use crate::lab::cluster::Cluster;
use crate::lab::proxy::{PORT, Proxy};
use crate::voters::{CLIENT, ask_on, assert_has, codes, findings, kill, problems, seconds};
use serde_json::{Value, json};
use villein_agent::io::Input;
use villein_core::time::Duration;
use villein_model::io::{ConfigFile, Signal};
use villein_rpc::Request;
use villein_rpc::drain::AwaitDrain;
use villein_rpc::request::Drain;
use villein_rpc::response::Finding;

const SERVERS: &str = "{% for host in services.web %}server {{ host.name }}\n{% endfor %}";
const ANSWER: &str = "answer {{ revision }}\n";

struct Site {
    cluster: Cluster,
    /// The place of the running agent.
    at: usize,
    config: Value,
}

fn url() -> Value {
    json!({"loaded": format!("http://127.0.0.1:{PORT}/")})
}

fn command() -> Value {
    json!({"loaded": "ask-lb"})
}

impl Site {
    /// The proxy runs a file of its own, and the entry has these further keys.
    fn new(keys: &Value) -> Site {
        Site::with(keys, Proxy { running: Some(String::new()), ..Proxy::default() })
    }

    fn with(keys: &Value, proxy: Proxy) -> Site {
        let mut entry = json!({"path": "/lb.cfg", "template": "/lb.j2", "check": "check-lb {}", "reload": "reload-lb", "at_least": 0});
        entry.as_object_mut().unwrap().extend(keys.as_object().unwrap().clone());
        let config = json!({
            "node_name": "n1", "snapshot_path": "/s", "files": [entry],
            "services": [{"name": "web", "port": 80, "check": "check-web"}],
        });

        let mut cluster = Cluster::default();
        let at = cluster.add_configured(1, &config, None);
        cluster.hosts[at].files.insert("/lb.j2".to_owned(), format!("{ANSWER}{SERVERS}").into());
        let mut site = Site { cluster, at, config };
        site.begin(proxy);
        site
    }

    fn begin(&mut self, proxy: Proxy) {
        self.cluster.hosts[self.at].proxy = Some(proxy);
        self.cluster.begin(self.at);
        self.cluster.client(self.at, CLIENT);
        self.pass(10);
    }

    fn restart_agent(&mut self) {
        kill(&mut self.cluster, self.at);
        let proxy = Proxy { steps: Vec::new(), ..std::mem::take(self.proxy()) };
        self.at = self.cluster.add_configured(1, &self.config, Some(self.at));
        self.begin(proxy);
    }

    fn proxy(&mut self) -> &mut Proxy {
        self.cluster.hosts[self.at].proxy.as_mut().unwrap()
    }

    fn start_proxy(&mut self) {
        self.proxy().running = Some(self.file());
    }

    fn runs_file(&mut self) -> bool {
        Some(self.file()) == self.proxy().running
    }

    fn file(&self) -> String {
        self.cluster.hosts[self.at].file("/lb.cfg")
    }

    /// A restored file has a revision of its own.
    fn file_without_revision(&self) -> String {
        self.file().split_once('\n').unwrap_or_default().1.to_owned()
    }

    fn write(&mut self, path: &str, text: &str) {
        self.cluster.hosts[self.at].files.insert(path.to_owned(), text.into());
    }

    /// Gives the template this further line, and reloads the agent.
    fn edit_template(&mut self, line: &str) {
        self.write("/lb.j2", &format!("{ANSWER}{SERVERS}{line}"));
        self.reload_agent();
    }

    fn reload_agent(&mut self) {
        let files = vec![ConfigFile { path: "c.json".to_owned(), bytes: self.config.to_string().into() }];
        self.cluster.give(self.at, Input::Signal(Signal::Hangup));
        self.cluster.give(self.at, Input::ConfigRead(Ok(files.into())));
    }

    fn pass(&mut self, count: u64) {
        self.cluster.pass(seconds(count));
    }

    fn begin_drain(&mut self, off: bool) {
        self.cluster.request(self.at, CLIENT, 1, &Request::Drain(Drain { off, ..Drain::default() }));
        self.cluster.pass(Duration::from_millis(1));
        self.cluster.take(self.at, CLIENT);
    }

    /// Drains the host, and returns what still blocks that after two seconds.
    fn drain(&mut self) -> String {
        self.begin_drain(false);
        self.blockers()
    }

    fn blockers(&mut self) -> String {
        let request = AwaitDrain { timeout: seconds(2).as_nanos() as u64, ..AwaitDrain::default() };
        let found: Vec<Finding> =
            ask_on(&mut self.cluster, (self.at, CLIENT), &Request::AwaitDrain(request)).unwrap();
        found.iter().map(|one| one.what.to_string()).collect::<Vec<_>>().join("\n")
    }

    /// The severities and codes of the problems of files.
    fn codes(&mut self) -> String {
        let all = codes(&mut self.cluster, self.at);
        all.split(", ").filter(|code| code.contains("file-")).collect::<Vec<_>>().join(", ")
    }

    fn problems(&mut self) -> String {
        problems(&mut self.cluster, self.at)
    }

    fn doctor(&mut self) -> String {
        findings(&mut self.cluster, self.at)
    }

    fn log(&self) -> String {
        self.cluster.log_since(self.at, 0)
    }
}

#[test]
fn revision_changes_exactly_with_the_rest_of_the_file() {
    let mut site = Site::new(&url());
    let first = site.file();
    assert!(
        first.starts_with("answer villein-") && first.ends_with("server n1\n") && site.runs_file(),
        "{first}"
    );

    site.edit_template("{# only a comment #}");
    site.pass(10);
    site.restart_agent();
    assert_eq!((site.file(), site.proxy().count("reload")), (first.clone(), 0));

    assert_eq!(site.drain(), "");
    site.begin_drain(true);
    site.pass(5);
    let (old, new) = (first.split_once('\n').unwrap(), site.file());
    assert!(new.ends_with(old.1) && !new.starts_with(old.0), "{first} {new}");
}

#[test]
fn revision_is_constant_and_no_program_is_asked_without_the_key() {
    let mut site = Site::new(&json!({}));
    site.pass(4000);
    assert_eq!(site.file(), "answer none\nserver n1\n");
    assert_eq!(site.proxy().count("ask"), 0);
    assert_eq!(site.proxy().count("check"), site.proxy().count("reload"));
}

#[test]
fn drain_returns_once_the_program_runs_the_new_revision() {
    for keys in [url(), command()] {
        let mut site = Site::new(&keys);
        site.proxy().load_time = seconds(3);
        site.proxy().steps.clear();
        assert_has(&site.drain(), "/lb.cfg is being updated");
        assert_eq!(site.proxy().steps[..4], ["check", "ask", "reload", "ask"]);

        site.pass(1);
        assert_eq!(site.blockers(), "");
        assert!(site.runs_file() && !site.file().contains("server"));
        assert_eq!((site.codes().as_str(), site.proxy().count("reload")), ("", 1));
    }
}

#[test]
fn unconfirmed_file_is_restored_with_a_new_revision_and_confirms_no_drain() {
    for keys in [url(), command()] {
        let mut site = Site::new(&keys);
        let (first, good) = (site.file(), site.file_without_revision());
        site.edit_template("REJECT");
        site.pass(19);
        assert!(site.file().contains("REJECT"));
        site.pass(3);
        assert_eq!((site.file_without_revision(), site.codes().as_str()), (good, "bad file-failing"));
        assert!(site.runs_file() && site.file() != first);
        for words in ["has not loaded the file in time", "the previous file was restored", "read its log"] {
            assert_has(&site.problems(), words);
        }
        assert_has(&site.drain(), "has not loaded the file");

        site.pass(100);
        site.edit_template("");
        site.pass(25);
        assert_eq!((site.codes(), site.blockers()), (String::new(), String::new()));
        assert!(site.runs_file() && !site.file().contains("server"));
    }
}

#[test]
fn restart_of_the_program_during_a_long_wait_gets_the_old_file_back() {
    let mut site = Site::new(&url());
    site.edit_template("REJECT");

    site.pass(10);
    assert!(site.file().contains("REJECT"));

    site.proxy().running = None;
    site.pass(1);
    assert!(!site.file().contains("REJECT"));
}

#[test]
fn reload_does_not_follow_a_rollback_so_closely_that_the_program_ignores_it() {
    let mut site = Site::new(&url());
    site.proxy().busy_time = Duration::from_millis(200);
    site.edit_template("REJECT");
    site.pass(2);
    site.edit_template("sound");
    site.pass(21);
    assert!(site.runs_file() && site.file().ends_with("sound"));
    assert_eq!(site.log().matches("has not loaded the file").count(), 1);
}

#[test]
fn slow_program_is_awaited_for_twice_its_slowest_load() {
    let mut site = Site::new(&url());
    for (load_time, is_drained) in [(18, true), (34, false)] {
        site.proxy().load_time = seconds(load_time);
        site.begin_drain(!is_drained);
        site.pass(load_time + 3);
        assert!(site.runs_file() && site.file().contains("server") != is_drained);
        assert!(!site.log().contains("cannot update"), "{}", site.log());
    }
}

#[test]
fn load_that_outlasts_the_first_wait_succeeds_at_a_retry() {
    let mut site = Site::new(&url());
    site.proxy().load_time = seconds(30);
    site.proxy().busy_time = seconds(30);
    site.begin_drain(false);
    site.pass(120);
    assert_eq!((site.log().matches("has not loaded the file").count(), site.codes().as_str()), (1, ""));
    assert!(site.runs_file() && !site.file().contains("server"));
}

#[test]
fn change_of_a_second_file_is_confirmed_by_the_listener_of_the_first() {
    let mut site = Site::new(&url());
    let second = json!({"path": "/second.cfg", "template": "/second.j2", "reload": "reload-lb"});
    site.config["files"].as_array_mut().unwrap().push(second);
    site.write("/second.j2", "more");
    site.proxy().is_deaf = true;
    site.reload_agent();
    site.pass(45);
    assert_has(&site.problems(), "the new file was removed");

    site.proxy().is_deaf = false;
    site.pass(60);
    assert_eq!(
        (site.cluster.hosts[site.at].file("/second.cfg").as_str(), site.codes().as_str()),
        ("more", "")
    );
    assert!(site.runs_file());
}

#[test]
fn stopped_program_keeps_its_new_file_and_delays_no_drain() {
    for (keys, needs_process) in [(url(), false), (command(), false), (url(), true)] {
        let mut site = Site::new(&keys);
        site.proxy().running = None;
        site.proxy().needs_process = needs_process;
        assert_eq!(site.drain(), "");
        site.edit_template("new");
        site.pass(5);
        assert!(site.file().ends_with("\nnew") && !site.file().contains("server"), "{}", site.file());
        assert_eq!(site.codes(), "");
        assert_has(&site.doctor(), "not confirmed: the program is not running");

        site.start_proxy();
        site.proxy().steps.clear();
        site.pass(50);
        assert!(!site.doctor().contains("not confirmed"));
        assert_eq!(site.proxy().count("reload"), 0);
    }
}

#[test]
fn first_listener_is_awaited() {
    let proxy = Proxy { running: Some(String::new()), load_time: seconds(1), ..Proxy::default() };
    let site = Site::with(&url(), proxy);
    assert!(site.log().contains("written") && !site.log().contains("not confirmed"), "{}", site.log());
}

#[test]
fn template_that_has_killed_the_program_stays_out_across_restarts() {
    let mut site = Site::new(&url());
    let good = site.file_without_revision();
    site.edit_template("CRASH");
    site.pass(25);
    assert_has(&site.problems(), "has rejected the file and ended");

    // Not even for a moment, because the program may start at any time.
    site.pass(30);
    site.restart_agent();
    site.pass(60);
    assert_eq!((site.file_without_revision(), site.proxy().count("reload")), (good.clone(), 0));
    assert_has(&site.problems(), "is not running, and has failed to load this template before");

    site.reload_agent();
    site.pass(10);
    let attempt = (site.file_without_revision(), site.proxy().count("reload"));
    assert_eq!(attempt, (good, 2), "the operator gets another attempt");

    site.edit_template("sound");
    site.pass(10);
    assert!(site.file().ends_with("sound"));
    assert_eq!(site.codes(), "");
}

#[test]
fn timeout_condemns_no_template() {
    let mut site = Site::new(&url());
    site.proxy().is_deaf = true;
    assert_ne!(site.drain(), "");
    site.pass(25);
    site.proxy().is_deaf = false;
    site.pass(30);
    assert_eq!(site.codes(), "");

    site.proxy().running = None;
    site.begin_drain(true);
    site.pass(5);
    assert!(site.file().contains("server"));
    assert_eq!(site.codes(), "");
}

#[test]
fn frozen_program_fails_the_reload_and_is_retried_when_it_thaws() {
    for keys in [url(), command()] {
        let mut site = Site::new(&keys);
        site.proxy().is_frozen = true;
        site.begin_drain(false);
        site.pass(54);
        assert!(site.file().contains("server"));
        assert_has(&site.problems(), "the program is frozen");
        assert_ne!(site.blockers(), "");

        site.pass(1000);
        site.proxy().is_frozen = false;
        site.pass(100);
        assert_eq!((site.codes(), site.blockers()), (String::new(), String::new()));
        assert!(site.runs_file() && !site.file().contains("server"));
    }
}

#[test]
fn template_without_the_revision_is_a_warning_and_keeps_following() {
    for answer in ["", "answer {{ revision | upper }}\n"] {
        let mut site = Site::new(&url());
        site.write("/lb.j2", &format!("{answer}{SERVERS}"));
        site.reload_agent();
        site.pass(5);
        assert_has(&site.problems(), "'loaded' confirms nothing");
        assert_eq!(site.drain(), "");

        site.restart_agent();
        assert!(!site.file().contains("server"));
        assert_eq!(site.proxy().steps, [""; 0]);
    }
}

#[test]
fn doctor_explains_why_haproxy_or_nginx_is_not_confirmed() {
    for (keys, is_suggested) in [
        (json!({"reload": "systemctl try-reload-or-restart haproxy.service"}), true),
        (json!({"reload": "/usr/sbin/nginx -s reload"}), true),
        (json!({"reload": "systemctl reload caddy"}), false),
        (json!({"reload": "systemctl reload nginx", "loaded": "ask-lb"}), false),
    ] {
        let mut site = Site::new(&keys);
        assert_eq!(site.doctor().contains("no running HAProxy or nginx has it"), is_suggested, "{keys}");
        assert_eq!(site.codes(), "");
    }
}

//! Prefixes that are mirrored into a directory, and the templates that list them. The only voter is not the load balancer.

use crate::kv::{ask, put};
use crate::lab::cluster::Cluster;
use crate::voters::{CLIENT, ask_on, assert_has, codes, initialized, kill, problems, seconds, start};
use serde_json::{Value, json};
use villein_agent::io::Input;
use villein_model::io::preflight::Preflight;
use villein_model::io::{ConfigFile, Conn, ConnEvent};
use villein_rpc::Request;
use villein_rpc::framing::{Limits, Objects};
use villein_rpc::kv::{KvOp, KvReply, KvRequest, mode};
use villein_rpc::reload::{Reload, ReloadReport};
use villein_rpc::request::Drain;
use villein_rpc::response::FromReply;

const VOTER: usize = 0;

const TEMPLATE: &str = "{% for name in mirrored('/sites') %}/sites/{{ name }} {% endfor %}";

const CHECK_LISTING: &str = "check /.lb.cfg.villein-new";

struct Site {
    cluster: Cluster,
    keys: Value,
    /// The place of the load balancer's present agent.
    at: usize,
}

/// A load balancer whose configuration has this `reload`. That of its directory is `reload`.
fn load_balancer(reload: &str) -> Value {
    json!({"voter": false, "rejoin_after_leave": true, "/t": TEMPLATE, "files": [
        {"path": "/lb.cfg", "template": "/t", "check": "check {}", "reload": reload},
        {"path": "/sites", "prefix": "tls/", "check": "check {}", "reload": "reload"},
    ]})
}

impl Site {
    fn new(keys: Value, names: &[&str]) -> Site {
        let mut site = Site { cluster: initialized(&[json!({}), keys.clone()]), keys, at: 1 };
        for name in names {
            site.put(name, "v1");
        }
        site.pass(6);
        site.take_commands();
        site
    }

    fn put(&mut self, name: &str, value: &str) {
        put(&mut self.cluster, &format!("tls/{name}"), value);
    }

    fn delete(&mut self, target: &str) {
        assert_eq!(ask(&mut self.cluster, VOTER, &format!("DELETE kv/tls/{target}"), "").body, "true");
    }

    /// Stores values under any name, as they are.
    fn force(&mut self, values: &[(String, &str)]) {
        for values in values.chunks(64) {
            let set = |(name, value): &(String, &str)| KvOp {
                verb: "set".into(),
                key: format!("tls/{name}").into(),
                value: value.as_bytes().to_vec(),
                ..KvOp::default()
            };
            let ops = values.iter().map(set).collect();
            let request =
                KvRequest { action: "txn".into(), ops, mode: mode::FORCE.into(), ..KvRequest::default() };
            let reply: KvReply =
                ask_on(&mut self.cluster, (VOTER, CLIENT), &Request::Kv(request)).expect("root may");
            assert_eq!(reply.code, "");
        }
    }

    /// Lets time pass. The configuration must never list a missing file.
    fn pass(&mut self, count: u64) {
        for _ in 0..count * 20 {
            self.cluster.pass(seconds(1) / 20);
            let host = &self.cluster.hosts[self.at];
            assert!(
                self.listing().split_whitespace().all(|path| host.files.contains_key(path)),
                "{}",
                self.files()
            );
        }
    }

    fn listing(&self) -> String {
        self.cluster.hosts[self.at].file("/lb.cfg").trim().to_owned()
    }

    /// All files in the directory, with the hidden ones.
    fn files(&self) -> String {
        let all = self.cluster.hosts[self.at].files.iter();
        let inside = all.filter_map(|(path, value)| Some((path.strip_prefix("/sites/")?, value)));
        let named = inside.filter(|(name, _)| !name.is_empty());
        named.map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(" ")
    }

    fn write(&mut self, path: &str, text: &str) {
        self.cluster.hosts[self.at].files.insert(path.to_owned(), text.into());
    }

    fn take_commands(&mut self) -> Vec<String> {
        std::mem::take(&mut self.cluster.hosts[self.at].ran)
    }

    fn set_failing(&mut self, lines: &[&str]) {
        self.cluster.env.failing = lines.iter().map(|line| (*line).to_owned()).collect();
    }

    fn codes(&mut self) -> String {
        // An earlier status is reused for some seconds.
        self.pass(6);
        codes(&mut self.cluster, self.at)
    }

    /// Starts the next agent without the state files that have these extensions.
    fn start_without(&mut self, lost: &[&str]) {
        for extension in lost {
            self.cluster.hosts[self.at].files.remove(&format!("/s.{extension}")).expect("it was written");
        }
        self.at = start(&mut self.cluster, 2, &self.keys, Some(self.at));
        self.pass(10);
    }

    fn reload(&mut self, mut keys: Value, is_dry_run: bool) -> ReloadReport {
        let template = keys.as_object_mut().expect("it is one").remove("/t").expect("it has one");
        self.write("/t", template.as_str().expect("it is text"));
        let conn = CLIENT + 2;
        self.cluster.local_client(self.at, conn);
        self.cluster.request(self.at, conn, 1, &Request::Reload(Reload { is_dry_run, ..Reload::default() }));
        let files = vec![ConfigFile { path: "c.json".to_owned(), bytes: keys.to_string().into() }];
        self.cluster
            .give(self.at, Input::Preflighted(Ok(Preflight { files, ..Preflight::default() }).into()));
        self.pass(10);

        let mut objects = Objects::new(Limits::RESPONSE);
        objects.push(&self.cluster.take(self.at, conn));
        objects.next_object().unwrap().expect("it has a header");
        let report = ReloadReport::from_reply(objects.next_object().unwrap().expect("it has ended")).unwrap();
        self.cluster.give(self.at, Input::Conn { conn: Conn::Rpc(conn), event: ConnEvent::Failed("done") });
        report
    }
}

#[test]
fn each_change_of_a_key_costs_one_check_of_its_file_and_one_reload() {
    let mut site = Site::new(load_balancer("reload"), &["a"]);
    let mark = site.cluster.hosts[site.at].printed.len();
    site.put("b", "v1");
    site.pass(4);
    assert_eq!((&*site.files(), &*site.listing()), ("a=v1 b=v1", "/sites/a /sites/b"));
    assert_eq!(site.take_commands(), ["check /sites/.b.villein-new", CHECK_LISTING, "reload"]);

    site.put("b", "v2");
    site.pass(4);
    assert_eq!(site.take_commands(), ["check /sites/.b.villein-new", "reload"]);

    site.delete("a");
    site.pass(4);
    assert_eq!((&*site.files(), &*site.listing()), ("b=v2", "/sites/b"));
    assert_eq!(site.take_commands(), [CHECK_LISTING, "reload"]);
    assert_eq!(site.codes(), "");
    let log = site.cluster.log_since(site.at, mark);
    assert!(!log.contains("[WARN]"), "{log}");
}

#[test]
fn hundreds_of_keys_cost_one_reload() {
    let mut site = Site::new(load_balancer("reload"), &[]);
    kill(&mut site.cluster, site.at);
    site.force(&(0..500).map(|number| (format!("site{number}"), "v")).collect::<Vec<_>>());
    site.start_without(&["values"]);
    assert_eq!(site.listing().split(' ').count(), 500);
    let commands = site.take_commands();
    assert_eq!((commands.len(), commands.iter().filter(|line| *line == "reload").count()), (502, 1));
}

#[test]
fn empty_prefix_has_a_directory_removes_nothing_and_is_reported() {
    let mut site = Site::new(load_balancer("reload"), &[]);
    assert!(["/sites/", "/lb.cfg"].iter().all(|path| site.cluster.hosts[site.at].files.contains_key(*path)));
    assert_has(&site.codes(), "file-contents");

    site.put("a", "v1");
    assert_eq!(site.codes(), "");
    site.delete("?recurse");
    site.pass(60);
    assert_eq!((&*site.files(), &*site.listing()), ("a=v1", "/sites/a"));
    assert_has(&problems(&mut site.cluster, site.at), "/sites mirrors the empty prefix tls/");

    site.put("b", "v1");
    assert_eq!((&*site.codes(), &*site.files()), ("", "b=v1"));
}

#[test]
fn value_that_fails_its_check_keeps_its_file_and_is_tried_again() {
    let mut site = Site::new(load_balancer("reload"), &["a"]);
    site.set_failing(&["check /sites/.a.villein-new", "check /sites/.b.villein-new"]);
    for name in ["a", "b", "c"] {
        site.put(name, "v2");
    }
    assert_has(&site.codes(), "file-invalid-value");
    assert_eq!((&*site.files(), &*site.listing()), ("a=v1 c=v2", "/sites/a /sites/c"));
    assert_has(&problems(&mut site.cluster, site.at), "the key 'tls/b' is not written: check: exit status 1");

    site.set_failing(&[]);
    site.pass(120);
    assert_eq!((&*site.codes(), &*site.listing()), ("", "/sites/a /sites/b /sites/c"));
    assert_eq!(site.files(), "a=v2 b=v2 c=v2");
}

#[test]
fn key_that_is_no_plain_name_is_left_out_and_reported() {
    let mut keys = load_balancer("reload");
    keys["files"].as_array_mut().expect("it is one").push(json!({"path": "/sites/own", "key": "tls/a"}));
    let mut site = Site::new(keys, &["a"]);
    let names = ["../lb.cfg", "..", "b/c", ".a.villein-old", "b;c", "own", &"b".repeat(250)];
    site.force(&names.map(|name| (name.to_owned(), "evil")));
    site.force(&[("folder/".to_owned(), "")]);
    assert_has(&site.codes(), "file-invalid-value");
    assert_has(&problems(&mut site.cluster, site.at), "skips 7 values");
    assert_eq!((&*site.files(), &*site.listing()), ("a=v1 own=v1", "/sites/a"));
}

#[test]
fn value_that_cannot_be_decrypted_keeps_its_file_and_stops_no_other() {
    let mut keys = load_balancer("reload");
    keys["encrypted_prefixes"] = json!([{"prefix": "tls/"}]);
    keys["kv_keys"] =
        json!([{"prefix": "tls/", "id": "A", "key": "ADEyMzQ1Njc4OWFiY2RlZg==", "encrypts": true}]);
    let mut site = Site::new(keys, &[]);
    let encrypt = |site: &mut Site, name: &str| {
        assert_eq!(ask(&mut site.cluster, site.at, &format!("PUT kv/tls/{name}"), "secret").body, "true");
        site.pass(4);
    };
    encrypt(&mut site, "a");
    site.force(&[("a".to_owned(), "forged")]);

    // Without its cache, the agent has no earlier value either.
    kill(&mut site.cluster, site.at);
    site.start_without(&["values"]);
    encrypt(&mut site, "b");
    assert_has(&site.codes(), "value-unverified");
    assert_eq!((&*site.files(), &*site.listing()), ("a=secret b=secret", "/sites/a /sites/b"));
}

#[test]
fn only_files_that_the_agent_remembers_are_removed() {
    for (lost, left) in
        [(&[][..], "b=v1 c=edited other=x"), (&["mirrors", "values"], "a=v1 b=v1 c=edited other=x")]
    {
        let mut site = Site::new(load_balancer("reload"), &["a", "b", "c"]);
        site.write("/sites/other", "x");
        site.write("/sites/c", "edited");
        kill(&mut site.cluster, site.at);
        site.delete("a");
        site.delete("c");
        site.start_without(lost);
        let visible: Vec<_> =
            site.files().split(' ').filter(|file| !file.starts_with('.')).map(str::to_owned).collect();
        assert_eq!((&*visible.join(" "), &*site.listing()), (left, "/sites/b"), "{lost:?}");
    }
}

#[test]
fn start_without_the_store_keeps_the_sites() {
    for lost in [&[][..], &["values"], &["mirrors"], &["mirrors", "values"]] {
        let mut site = Site::new(load_balancer("reload"), &["a"]);
        kill(&mut site.cluster, site.at);
        kill(&mut site.cluster, VOTER);
        site.start_without(lost);
        site.pass(20);
        assert_eq!((&*site.files(), &*site.listing()), ("a=v1", "/sites/a"), "{lost:?}");
        assert_eq!(site.take_commands(), [""; 0], "{lost:?}");
    }
}

#[test]
fn missing_key_is_not_gone_without_a_quorum() {
    let mut site = Site::new(load_balancer("reload"), &["a", "b"]);
    // The cache learns of the deletion, but the file stays because the configuration cannot drop it.
    site.set_failing(&[CHECK_LISTING]);
    site.delete("a");
    site.pass(4);
    kill(&mut site.cluster, site.at);
    kill(&mut site.cluster, VOTER);
    site.set_failing(&[]);
    site.start_without(&[]);
    site.pass(60);
    assert_eq!((&*site.files(), &*site.listing()), ("a=v1 b=v1", "/sites/a /sites/b"));

    start(&mut site.cluster, 1, &json!({}), Some(VOTER));
    site.pass(60);
    assert_eq!((&*site.files(), &*site.listing()), ("b=v1", "/sites/b"));
}

#[test]
fn file_stays_while_a_template_of_any_program_lists_it() {
    for reload in ["reload", "other"] {
        let mut site = Site::new(load_balancer(reload), &["a", "b"]);
        assert_eq!(site.listing(), "/sites/a /sites/b");
        site.set_failing(&[CHECK_LISTING]);
        site.delete("a");
        site.pass(10);
        assert_eq!(site.files(), "a=v1 b=v1", "{reload}");

        site.set_failing(&[]);
        site.pass(20);
        assert_eq!((&*site.codes(), &*site.files(), &*site.listing()), ("", "b=v1", "/sites/b"), "{reload}");
    }
}

#[test]
fn failed_reload_restores_the_directory_with_its_listing() {
    let mut site = Site::new(load_balancer("reload"), &["a", "b"]);
    site.cluster.env.refused_word = Some("/sites/c");
    site.put("c", "v1");
    site.delete("a");
    assert_has(&site.codes(), "file-failing");
    assert_eq!((&*site.files(), &*site.listing()), ("a=v1 b=v1", "/sites/a /sites/b"));

    site.cluster.env.refused_word = None;
    site.pass(20);
    assert_eq!((&*site.codes(), &*site.listing()), ("", "/sites/b /sites/c"));
}

#[test]
fn drain_waits_for_no_mirrored_file() {
    let mut keys = load_balancer("reload");
    keys["files"][0]["at_least"] = 0.into();
    keys["/t"] = format!("{TEMPLATE}{{{{ members | selectattr('name', 'eq', 'x') | join }}}}").into();
    let mut site = Site::new(keys, &[]);
    site.set_failing(&["check /sites/.site0.villein-new"]);
    site.force(&(0..500).map(|number| (format!("site{number}"), "v")).collect::<Vec<_>>());
    site.pass(6);
    site.take_commands();

    // An update that read this file would write it again.
    site.cluster.hosts[site.at].files.remove("/sites/site499");
    let renders = site.cluster.hosts[site.at].renders;
    site.cluster.request(VOTER, CLIENT, 1, &Request::Drain(Drain::default()));
    site.cluster.pass(seconds(2));
    assert!(site.cluster.hosts[site.at].renders > renders);
    assert_eq!(site.take_commands(), [""; 0]);
}

#[test]
fn deleted_file_comes_back() {
    let mut site = Site::new(load_balancer("reload"), &["a"]);
    site.cluster.hosts[site.at].files.remove("/sites/a");
    site.cluster.pass(seconds(50));
    assert_eq!((&*site.files(), &*site.listing()), ("a=v1", "/sites/a"));
}

#[test]
fn new_load_balancer_gets_both_entries_in_one_reload() {
    let mut site = Site::new(json!({"voter": false, "rejoin_after_leave": true}), &["a", "b", "bad"]);
    site.set_failing(&["check /sites/.bad.villein-preview", "check /sites/.bad.villein-new"]);

    let report = site.reload(load_balancer("reload"), true);
    assert!(
        report.harm.is_empty() && !site.cluster.hosts[site.at].files.contains_key("/sites/"),
        "{report:?}"
    );
    assert_eq!(report.files[1].new, "a\nb\nbad\n");

    let report = site.reload(load_balancer("reload"), false);
    assert!(report.is_applied && report.failures.is_empty() && report.waiting.is_empty(), "{report:?}");
    assert_eq!(report.files[0].new, "/sites/a /sites/b ");
    assert_has(&format!("{:?}", report.warnings), "tls/bad");
    assert_eq!((&*site.files(), &*site.listing()), ("a=v1 b=v1", "/sites/a /sites/b"));
    assert_eq!(site.take_commands().iter().filter(|line| *line == "reload").count(), 1);

    let report = site.reload(load_balancer("reload"), true);
    assert!(!report.has_changes, "{report:?}");
}

#[test]
fn reload_refuses_a_check_that_fails_every_file_and_a_template_without_its_mirror() {
    let mut site = Site::new(load_balancer("reload"), &["a"]);
    site.set_failing(&["typo"]);
    let mut keys = load_balancer("reload");
    keys["files"][1]["check"] = "typo".into();
    let report = site.reload(keys.clone(), false);
    assert_has(&format!("{:?}", report.harm), "/sites would fail its check");

    keys["files"].as_array_mut().expect("it is one").pop();
    let report = site.reload(keys, false);
    assert_has(&format!("{:?}", report.harm), "no entry mirrors the directory '/sites'");
    assert!(!report.is_applied);
}

//! A host that reaches no other one serves its own instances, and knows when to stop waiting. The tests play the guards.

use crate::dns;
use crate::lab::cluster::Cluster;
use crate::voters::{CLIENT, ask_on, assert_has, kill, seconds};
use serde_json::{Value, json};
use simple_dns::RCODE;
use villein_core::member::Status;
use villein_rpc::duties::GuardReport;
use villein_rpc::request::{Drain, ForceLeave, Lock, StatusOf};
use villein_rpc::{Request, response};

const GUARD: u64 = 2;

/// Every host has `web`, and only `n2` has `db`.
const TEMPLATE: &str = "web:{% for host in services.web %} {{ host.name }}{% endfor %}, \
                        db:{% for host in services.db %} {{ host.name[:2] }}{% endfor %}";

/// Hosts of which `n1` is the one that remains.
struct Site {
    cluster: Cluster,
    seeds: Value,
    /// The latest agent of `n1`.
    last: usize,
}

impl Site {
    fn new(hosts: u8) -> Site {
        Site::with_seeds(hosts, json!(["127.0.0.1", "127.0.0.2"]))
    }

    fn with_seeds(hosts: u8, seeds: Value) -> Site {
        let mut site = Site { cluster: Cluster::default(), seeds, last: 0 };
        for number in 1..=hosts {
            site.start(number, None);
        }
        site.pass(15);
        assert_has(&site.file(), &format!("n{hosts}, db: n2"));
        site
    }

    fn start(&mut self, number: u8, predecessor: Option<usize>) -> usize {
        let mut services = vec![json!({"name": "web", "port": 80, "check": "check-web", "every": "1s"})];
        if number == 2 {
            // With an ID, it travels in the catalog and not in the tag.
            services.push(json!({"name": "db", "id": "db-1", "port": 5432, "check": "check-db"}));
        }
        let config = json!({
            "node_name": format!("n{number}"), "snapshot_path": "/s", "retry_join": self.seeds, "lease_time": "3s",
            "dns_addr": "127.0.0.1:7353", "dns_domain": "cluster.internal", "event_handlers": ["problem=notify"],
            "services": services, "files": [{"path": "/lb.cfg", "template": "/lb.j2"}],
            "duties": [{"name": "vip", "run": "serve", "quorum": false}],
        });

        let at = self.cluster.add_configured(number, &config, predecessor);
        self.cluster.hosts[at].files.insert("/lb.j2".to_owned(), TEMPLATE.into());
        self.cluster.begin(at);
        self.cluster.client(at, CLIENT);
        at
    }

    fn pass(&mut self, time: u64) {
        self.cluster.pass(seconds(time));
    }

    /// Starts the next agent of `n1`, which reaches nobody.
    fn restart(&mut self) {
        kill(&mut self.cluster, self.last);
        self.cluster.hosts.iter_mut().for_each(|host| host.side = 1);
        self.last = self.start(1, Some(self.last));
    }

    /// The same, with a file that lacks the host's own instance, as after a shutdown.
    fn boot_alone(&mut self) {
        self.set_health(false);
        assert_has(&self.file(), "web: n2");
        self.restart();
    }

    fn set_health(&mut self, is_healthy: bool) {
        self.cluster.hosts[self.last].failing =
            (!is_healthy).then(|| "check-web".to_owned()).into_iter().collect();
        self.pass(6);
    }

    fn lead(&mut self) {
        let status = json!({"work": 1, "has_no_quorum": true}).to_string();
        let mut bytes = Vec::new();
        Request::GuardReport(GuardReport { name: "vip".into(), status: status.into() }).encode(1, &mut bytes);
        self.cluster.local_client(self.last, GUARD);
        self.cluster.client_sends(self.last, GUARD, &bytes);

        let lock = Lock { name: "vip".into(), at_most: 1, wait: true, duty: 1, ..Lock::default() };
        self.cluster.request(self.last, GUARD, 2, &Request::Lock(lock));
    }

    fn perform(&mut self, request: &Request) {
        self.cluster.request(self.last, CLIENT, 1, request);
        self.pass(3);
        self.cluster.take(self.last, CLIENT);
    }

    #[track_caller]
    fn force_leave(&mut self, name: &str, prune: bool) {
        self.perform(&Request::ForceLeave(ForceLeave { node: name.into(), prune }));
        let member = self.cluster.hosts[self.last].agent.node().member(name.as_bytes());
        assert_eq!(member.map(|member| member.status), (!prune).then_some(Status::Left));
    }

    fn file(&self) -> String {
        self.cluster.hosts[self.last].file("/lb.cfg").trim().to_owned()
    }

    /// Whether DNS gives exactly the host's own instance. Otherwise it must refuse.
    #[track_caller]
    fn resolves(&mut self) -> bool {
        let (code, addresses) = dns::ask(&mut self.cluster, self.last, "web.service");
        assert!(code == RCODE::ServerFailure || addresses == ["127.0.0.1"], "{code:?} {addresses:?}");
        code == RCODE::NoError
    }

    fn remedies(&mut self) -> String {
        let request = Request::Status(StatusOf::default());
        let status: response::Status = ask_on(&mut self.cluster, (self.last, CLIENT), &request).unwrap();
        status.faults.iter().map(|fault| fault.remedy.to_string()).collect()
    }

    fn first_message(&self) -> &str {
        &self.cluster.hosts[self.last].alerts.first().expect("a message was sent").1
    }
}

#[test]
fn leader_of_a_pair_believes_the_failure_and_keeps_sole_instances_for_five_minutes() {
    let mut site = Site::new(2);
    site.boot_alone();
    site.lead();
    site.pass(6);
    assert_eq!(site.file(), "web: n1 n2, db: n2");
    assert!(!site.resolves());

    site.pass(6);
    assert_eq!(site.file(), "web: n1, db: n2");
    assert!(site.resolves());

    site.set_health(false);
    assert_eq!(site.file(), "web: n2, db: n2");
    site.set_health(true);
    site.pass(66);
    assert_has(site.first_message(), "n2: failed");

    // The five minutes neither end nor begin again.
    site.restart();
    site.pass(2);
    assert!(site.resolves());
    site.pass(200);
    assert_eq!(site.file(), "web: n1, db: n2");
    site.pass(10);
    assert_eq!(site.file(), "web: n1, db:");
}

#[test]
fn drained_last_host_reports_that_the_others_are_down() {
    let mut site = Site::new(3);
    site.perform(&Request::Drain(Drain { off: false, seconds: 0 }));
    site.restart();
    site.pass(90);

    let alerts = &site.cluster.hosts[site.last].alerts;
    assert!(alerts.iter().any(|alert| alert.1.contains("n3 are down or unreachable")), "{alerts:?}");
}

#[test]
fn presumed_peer_can_return_or_be_removed() {
    for returns in [false, true] {
        let mut site = Site::new(2);
        site.boot_alone();
        site.lead();
        site.pass(12);

        if returns {
            site.cluster.hosts[1].side = 0;
            site.pass(35);
            assert_eq!(site.file(), "web: n1 n2, db: n2");
            site.restart();
            site.pass(15);
            assert!(!site.resolves(), "the conclusion has ended with the return");
        } else {
            site.force_leave("n2", false);
            assert_eq!(site.file(), "web: n1, db:");
        }
    }
}

#[test]
fn restart_keeps_the_failure_that_a_running_agent_has_believed() {
    for seeds in [json!(["127.0.0.2"]), json!(["127.0.0.1", "127.0.0.2"])] {
        let mut site = Site::with_seeds(2, seeds);
        kill(&mut site.cluster, 1);
        site.pass(20);

        for _ in 0..3 {
            assert_eq!(site.file(), "web: n1, db:");
            assert!(site.resolves());
            site.restart();
            site.pass(2);
        }
    }
}

#[test]
fn last_of_three_keeps_the_others_and_reports_that_they_are_down() {
    let mut site = Site::new(3);
    site.boot_alone();
    site.lead();
    for time in [6, 400] {
        site.pass(time);
        assert_eq!(site.file(), "web: n1 n2 n3, db: n2");
        assert!(!site.resolves());
        assert_has(&site.remedies(), "'villein force-leave n2 n3'");
    }
    assert_has(site.first_message(), "n3 are down");

    site.boot_alone();
    site.pass(6);
    assert_eq!(site.file(), "web: n1 n2 n3, db: n2");
}

#[test]
fn force_leave_of_the_missing_hosts_ends_the_wait_for_good() {
    for prune in [false, true] {
        let mut site = Site::with_seeds(3, json!(["127.0.0.2"]));
        site.boot_alone();
        site.pass(5);
        site.force_leave("n2", prune);
        assert!(!site.resolves());
        site.force_leave("n3", prune);

        for _ in 0..3 {
            assert_eq!(site.file(), "web: n1, db:");
            assert!(site.resolves());
            site.restart();
            site.pass(2);
        }
    }
}

#[test]
fn partitioned_host_follows_only_its_own_instances_until_force_leave() {
    let mut site = Site::new(3);
    site.cluster.hosts[0].side = 1;
    site.pass(60);

    for (is_in, file) in [(false, "web: n2 n3, db: n2"), (true, "web: n1 n2 n3, db: n2")] {
        site.set_health(is_in);
        assert_eq!(site.file(), file);
    }
    for (off, file) in [(false, "web: n2 n3, db: n2"), (true, "web: n1 n2 n3, db: n2")] {
        site.perform(&Request::Drain(Drain { off, seconds: 0 }));
        assert_eq!(site.file(), file);
    }

    assert_has(&site.remedies(), "'villein force-leave n2 n3'");
    site.force_leave("n2", false);
    site.force_leave("n3", true);
    assert_eq!(site.file(), "web: n1, db:");
    assert!(site.resolves());
}

#[test]
fn restart_in_a_partition_keeps_out_only_the_host_that_had_failed_before() {
    let mut site = Site::new(4);
    kill(&mut site.cluster, 3);
    site.pass(20);
    site.cluster.hosts[0].side = 1;
    site.pass(90);
    assert_eq!(site.cluster.hosts[0].agent.node().stats().failed, 3);

    site.boot_alone();
    site.pass(6);
    assert_eq!(site.file(), "web: n1 n2 n3, db: n2");
}

#[test]
fn force_leave_removes_silent_hosts_that_are_not_marked_as_failed_yet() {
    let mut site = Site::new(3);
    site.cluster.hosts[0].side = 1;
    site.pass(5);

    site.force_leave("n2", true);
    site.force_leave("n3", false);
    site.pass(6);
    assert_eq!(site.file(), "web: n1, db:");
    assert!(site.resolves());
}

#[test]
fn host_in_a_minority_follows_its_own_instances() {
    let mut site = Site::new(5);
    site.set_health(false);
    site.cluster.hosts[0].side = 1;
    site.cluster.hosts[1].side = 1;
    site.pass(6);

    site.set_health(true);
    assert_eq!(site.file(), "web: n1 n2 n3 n4 n5, db: n2");
    assert!(!site.resolves());
}

#[test]
fn leader_without_state_writes_nothing() {
    let mut site = Site { cluster: Cluster::default(), seeds: json!(["127.0.0.1", "127.0.0.2"]), last: 0 };
    site.start(1, None);
    for _ in 0..2 {
        site.lead();
        site.pass(60);
        assert!(!site.cluster.hosts[site.last].files.contains_key("/lb.cfg"));
        assert!(!site.resolves());
        site.restart();
    }
}

#[test]
fn lone_boot_holds_a_file_that_is_newer_than_a_state_file() {
    for is_lost in [false, true] {
        let mut site = Site::new(3);
        let older = site.cluster.hosts[0].files["/s.catalog"].clone();
        site.cluster.hosts[1].failing.insert("check-db".to_owned());
        site.pass(40);
        let file = site.file();
        assert_eq!(file, "web: n1 n2 n3, db:");

        kill(&mut site.cluster, 0);
        let files = &mut site.cluster.hosts[0].files;
        if is_lost {
            files.remove("/s.catalog")
        } else {
            files.insert("/s.catalog".to_owned(), older)
        };
        site.restart();
        site.set_health(false);
        assert_eq!(site.file(), file);
        assert_has(&site.cluster.hosts[site.last].printed, "its stored state may be older or less complete");

        site.cluster.hosts[site.last].side = 1;
        site.pass(40);
        assert_eq!(site.file(), "web: n2 n3, db:");
    }
}

#[test]
fn force_leave_in_a_partition_changes_no_file_on_the_other_side() {
    let mut site = Site::new(4);
    site.cluster.hosts[0].side = 1;
    site.pass(60);
    for name in ["n2", "n3", "n4"] {
        site.force_leave(name, false);
    }
    site.pass(60);

    site.cluster.hosts[0].side = 0;
    for _ in 0..600 {
        site.cluster.pass(seconds(1) / 10);
        for host in &site.cluster.hosts[1..] {
            assert_has(&host.file("/lb.cfg"), "n2 n3 n4, db: n2");
        }
    }
    assert_eq!(site.file(), "web: n1 n2 n3 n4, db: n2");
}

//! Outages that an agent has not seen in its present run: `status` learns them from its disk or from other agents.

use super::states::{CLIENT, SECOND, kill, send};
use super::{ask_at, fits, summary};
use crate::lab::capture::Capture;
use crate::lab::cluster::Cluster;
use serde_json::json;
use std::collections::BTreeMap;
use villein_agent::io::Input;
use villein_model::io::Signal;
use villein_rpc::Request;
use villein_rpc::instances::{Deregister, Register};
use villein_rpc::request::{Doctor, ForceLeave, StatusOf};
use villein_rpc::response::Finding;

/// The only host of the service `db`, and a host that joins later.
const DB: u8 = 4;
const NEW: u8 = 5;

const KEY: &str = "AAECAwQFBgcICQoLDA0ODw==";

const HEALTHY: &str = "Nothing is wrong. All … hosts are alive.";
const FAILED: &str = "2 critical problems. … hosts are alive.\ndb | no healthy instance: 1 failed\nh4 | failed … ago: reported by h…";
const VANISHED: &str =
    "1 critical problem. All … hosts are alive.\ndb | no instance: the last one disappeared … ago";

/// Hosts by number, whose disks outlive their agents.
struct Site {
    cluster: Cluster,
    agents: BTreeMap<u8, usize>,
    /// Whether a [`Capture`] can read the traffic.
    is_readable: bool,
}

impl Site {
    fn new() -> Site {
        Site::with_readable_traffic(false)
    }

    fn with_readable_traffic(is_readable: bool) -> Site {
        let mut site = Site { cluster: Cluster::new([]), agents: BTreeMap::new(), is_readable };
        for host in 1..=DB {
            site.start(host);
        }
        site
    }

    fn start(&mut self, host: u8) {
        self.start_with(host, (host == DB).then_some("db"));
    }

    fn start_with(&mut self, host: u8, service: Option<&str>) {
        let mut config = json!({
            "node_name": format!("h{host}"), "snapshot_path": "/state/snapshot", "rejoin_after_leave": true,
            "retry_join": ["127.0.0.1", "127.0.0.2"], "retry_interval": "1s", "event_handlers": ["service-change=true"],
            "services": Vec::from_iter(service.map(|name| json!({"name": name, "port": 5432, "check": "true"}))),
        });
        if self.is_readable {
            config["encrypt_key"] = KEY.into();
            config["enable_compression"] = false.into();
        }
        let at = self.cluster.add_configured(host, &config, self.agents.get(&host).copied());
        self.agents.insert(host, at);
        self.cluster.begin(at);
        self.cluster.local_client(at, CLIENT);
        self.pass(5);
    }

    fn pass(&mut self, seconds: u32) {
        self.cluster.pass(SECOND * seconds);
    }

    fn stop(&mut self, host: u8, signal: Signal) {
        let at = self.agents[&host];
        self.cluster.give(at, Input::Signal(signal));
        while self.cluster.hosts[at].exit.is_none() {
            self.pass(1);
        }
    }

    fn crash(&mut self, hosts: &[u8]) {
        kill(&mut self.cluster, &hosts.iter().map(|host| self.agents[host]).collect::<Vec<_>>());
        self.pass(40);
    }

    fn restart(&mut self, hosts: &[u8]) {
        for &host in hosts {
            self.stop(host, Signal::Terminate);
            self.start(host);
        }
    }

    fn remove_db(&mut self, on: u8, prune: bool) {
        send(
            &mut self.cluster,
            self.agents[&on],
            &Request::ForceLeave(ForceLeave { node: "h4".into(), prune }),
        );
        self.pass(10);
    }

    fn summary(&mut self, host: u8) -> String {
        let status = ask_at(&mut self.cluster, self.agents[&host], &Request::Status(StatusOf::default()));
        summary(&status, |_| false)
    }

    #[track_caller]
    fn expect(&mut self, hosts: &[u8], pattern: &str) {
        for host in hosts {
            let text = self.summary(*host);
            assert!(fits(&text, pattern), "on h{host}: {text}");
        }
    }
}

#[test]
fn newcomer_reports_an_earlier_failure_until_the_host_returns() {
    let mut site = Site::new();
    site.crash(&[DB]);
    site.start(NEW);
    site.expect(&[NEW], &FAILED.replace("… hosts", "4 of 5 hosts"));
    let doctor: Vec<Finding> =
        ask_at(&mut site.cluster, site.agents[&NEW], &Request::Doctor(Doctor::default()));
    assert!(format!("{doctor:?}").contains("reported by"), "{doctor:?}");
    site.restart(&[1, 2, 3, NEW]);
    site.expect(&[NEW], FAILED);
    site.start(DB);
    site.expect(&[NEW], HEALTHY);
}

#[test]
fn newcomer_that_gets_no_datagram_misses_no_service() {
    let mut site = Site::new();
    let register = |id: &str, port| {
        let (name, check) = ("api".into(), "none".into());
        Request::Register(Register { name, id: id.into(), port, check, ..Register::default() })
    };
    for request in
        [register("old", 81), register("new", 82), Request::Deregister(Deregister { id: "old".into() })]
    {
        let mut bytes = Vec::new();
        request.encode(1, &mut bytes);
        site.cluster.client_sends(site.agents[&DB], CLIENT, &bytes);
        site.pass(2);
    }

    for at in site.agents.values() {
        site.cluster.hosts[*at].unreachable.insert(([127, 0, 0, NEW], 7946).into());
    }
    site.start(NEW);
    site.pass(15);
    let summary = site.summary(NEW);
    assert!(summary.contains("5 hosts") && !summary.contains("api"), "{summary}");
}

#[test]
#[ignore = "slow"]
fn force_leave_on_a_newcomer_clears_a_reported_failure() {
    for prune in [false, true] {
        let mut site = Site::new();
        site.crash(&[DB]);
        site.start(NEW);
        site.remove_db(NEW, prune);
        site.expect(&[1, NEW], VANISHED);
        site.pass(600);
        site.expect(&[1, NEW], HEALTHY);
    }
}

#[test]
#[ignore = "slow"]
fn agent_that_missed_a_removal_raises_no_failure_elsewhere() {
    for has_seen_failure in [false, true] {
        let mut site = Site::new();
        site.crash(if has_seen_failure { &[DB] } else { &[DB, 3] });
        site.crash(&[3]);
        site.remove_db(1, true);
        site.pass(600);
        site.restart(&[1, 2]);
        site.start(3);
        site.start(NEW);
        site.pass(40);
        if has_seen_failure {
            site.expect(&[3], "…\n…\nh4 | failed…");
        }
        site.expect(&[1, 2, NEW], HEALTHY);
        site.remove_db(3, true);
        site.pass(600);
        site.expect(&[1, 3], HEALTHY);
    }
}

#[test]
fn agent_that_missed_a_return_hides_no_later_failure() {
    let mut site = Site::new();
    site.stop(DB, Signal::Interrupt);
    site.pass(20);
    site.crash(&[3]);
    site.start(DB);
    site.crash(&[DB]);
    site.start(3);
    site.start(NEW);
    site.expect(&[3, NEW], FAILED);
}

#[test]
fn vanished_service_outlasts_restarts_and_clears_on_time() {
    let mut site = Site::new();
    site.stop(DB, Signal::Interrupt);
    let gone = site.cluster.now;
    site.pass(60);
    site.restart(&[1, 2, 3]);
    site.crash(&[1, 2, 3]);
    for host in [1, 2, 3, NEW] {
        site.start(host);
    }
    for (age, expected) in [(580, VANISHED), (605, HEALTHY)] {
        site.cluster.pass((gone + SECOND * age).since(site.cluster.now));
        site.expect(&[1, 2, 3, NEW], expected);
    }
}

#[test]
fn vanished_service_clears_with_an_instance_in_another_case() {
    let mut site = Site::new();
    site.stop(DB, Signal::Interrupt);
    site.start_with(NEW, Some("DB"));
    site.expect(&[1, NEW], HEALTHY);
}

/// Retires `db`, and waits until that is no problem any more.
fn retire_db(site: &mut Site) {
    site.stop(DB, Signal::Terminate);
    site.start_with(DB, None);
    site.pass(610);
}

#[test]
#[ignore = "slow"]
fn service_retired_during_a_partition_is_no_news() {
    let mut site = Site::new();
    let at = site.agents[&3];
    site.cluster.hosts[at].side = 1;
    retire_db(&mut site);
    site.cluster.hosts[at].side = 0;
    for _ in 0..20 {
        site.pass(3);
        assert!(!site.summary(3).contains("no instance"), "{}", site.summary(3));
    }
    site.expect(&[1, 3], HEALTHY);
}

/// No agent is established then, so only the host of the service can tell.
#[test]
#[ignore = "slow"]
fn service_retired_before_a_power_cut_is_no_news_for_hosts_that_missed_it() {
    let mut site = Site::new();
    site.pass(20);
    site.crash(&[2, 3]);
    retire_db(&mut site);
    site.crash(&[1, DB]);
    site.pass(86_400);
    for host in [2, 1, DB, 3] {
        site.start_with(host, None);
    }
    site.pass(10);
    site.expect(&[1, 2, 3, DB], HEALTHY);
}

#[test]
fn service_added_after_the_last_departure_is_missed_after_a_power_cut() {
    let mut site = Site::new();
    site.start_with(NEW, Some("old"));
    site.stop(NEW, Signal::Terminate);
    site.start_with(NEW, None);
    site.stop(DB, Signal::Terminate);
    site.start_with(DB, None);
    site.stop(NEW, Signal::Terminate);
    site.start_with(NEW, Some("db"));
    site.pass(20);

    site.crash(&[1, 2, 3, DB, NEW]);
    site.pass(86_400);
    for host in [1, NEW, DB, 2, 3] {
        site.start_with(host, None);
    }
    site.expect(&[1, 2, NEW], VANISHED);
    let own = &site.cluster.hosts[site.agents[&1]].files["/state/snapshot.departures"];
    assert!(crate::lab::contains(own, b"\x02db"), "h1 has not dropped the departure");
}

#[test]
fn service_that_vanishes_in_a_power_cut_is_reported() {
    for has_lost_disk in [false, true] {
        let mut site = Site::new();
        // The leave has every host write its departures.
        site.start(NEW);
        site.stop(NEW, Signal::Interrupt);
        site.pass(20);
        site.crash(&[1, 2, 3, DB]);
        site.pass(86_400);
        if has_lost_disk {
            site.agents.remove(&DB);
        }
        for host in [1, DB, 2, 3] {
            site.start_with(host, None);
        }
        site.expect(&[1, 2, 3, DB], VANISHED);
    }
}

#[test]
#[ignore = "slow"]
fn service_that_vanishes_shortly_before_or_after_a_return_is_reported() {
    for is_before in [false, true] {
        let mut site = Site::new();
        site.crash(&[3]);
        site.pass(610);
        if !is_before {
            site.start(3);
        }
        site.stop(DB, Signal::Terminate);
        site.start_with(DB, None);
        let gone = site.cluster.now;
        if is_before {
            site.pass(300);
            site.start(3);
        }
        site.expect(&[1, 3], VANISHED);

        site.cluster.pass((gone + SECOND * 605).since(site.cluster.now));
        site.expect(&[1, 3], HEALTHY);
    }
}

#[test]
fn departure_that_one_agent_notices_late_raises_no_problem() {
    let mut site = Site::new();
    site.crash(&[3]);
    retire_db(&mut site);
    site.start(3);
    site.start(NEW);
    site.expect(&[1, 3, NEW], HEALTHY);
}

/// No agent is established after the return, and the host of the service cannot be asked.
#[test]
fn service_whose_host_has_left_is_no_news_after_a_day() {
    for is_clean_stop in [false, true] {
        let mut site = Site::new();
        if is_clean_stop {
            site.stop(3, Signal::Terminate);
        }
        site.crash(&[3]);
        site.stop(DB, Signal::Interrupt);
        site.pass(20);
        site.crash(&[1, 2]);
        site.pass(86_400);

        for host in [1, 2, 3] {
            site.start(host);
        }
        for _ in 0..15 {
            assert!(!site.summary(3).contains("no instance"), "{}", site.summary(3));
            site.pass(5);
        }
        site.expect(&[1, 2, 3], HEALTHY);
    }
}

/// The one host that has kept running is in a minority, so it is not established either.
#[test]
#[ignore = "slow"]
fn service_removed_beside_the_last_host_is_no_news_after_a_return() {
    for has_left in [false, true] {
        let mut site = Site::new();
        site.stop(2, Signal::Interrupt);
        site.restart(&[DB]);
        site.crash(&[3]);
        if has_left {
            site.stop(DB, Signal::Interrupt);
        } else {
            site.stop(1, Signal::Interrupt);
            site.stop(DB, Signal::Terminate);
            site.start_with(DB, None);
        }
        site.pass(700);

        site.start(3);
        site.pass(40);
        assert!(!site.summary(3).contains("no instance"), "{}", site.summary(3));
    }
}

#[test]
fn service_whose_host_leaves_just_after_a_power_cut_is_reported() {
    let mut site = Site::new();
    site.crash(&[1, 2, 3, DB]);
    site.pass(86_400);
    for host in [1, 2, 3, DB] {
        site.start(host);
    }
    site.stop(DB, Signal::Interrupt);
    site.pass(5);
    site.expect(&[1, 2, 3], VANISHED);
}

#[test]
fn service_whose_host_is_removed_just_after_a_restart_is_reported() {
    let mut site = Site::new();
    site.crash(&[DB]);
    site.restart(&[1, 2, 3]);
    site.remove_db(1, true);
    site.expect(&[1, 2, 3], VANISHED);
}

#[test]
fn newcomer_reports_a_service_that_has_vanished_in_a_power_cut() {
    let mut site = Site::new();
    site.crash(&[1, 2, 3, DB]);
    site.pass(86_400);
    for host in [1, DB, 2, 3, NEW] {
        site.start_with(host, None);
    }
    site.expect(&[1, NEW], VANISHED);
}

/// Release 0.9 asks the same question after a power cut, and needs the answer's trailer in these bytes.
#[test]
fn host_names_its_lost_service_in_the_answer_that_release_0_9_reads() {
    let mut site = Site::with_readable_traffic(true);
    // The leave has every host write the names of its services.
    site.start(NEW);
    site.stop(NEW, Signal::Interrupt);
    site.pass(20);
    site.crash(&[1, 2, 3, DB]);
    site.pass(86_400);

    site.cluster.env.capture = Some(Capture::default());
    for host in [1, 2, 3, DB] {
        site.start_with(host, None);
    }
    let messages = site.cluster.env.capture.take().expect("it was set").stream_messages(KEY);

    // The trailer says that the agent is not established, and that it knows its losses: `db` on one host, and none on the others.
    for trailer in [&b"\x00\x01\x01\x02db"[..], b"\x00\x01\x00"] {
        let answer = [b"\x17\x00\x00\x00", trailer].concat();
        assert!(messages.iter().any(|message| message.ends_with(&answer)), "{answer:?}");
    }
}

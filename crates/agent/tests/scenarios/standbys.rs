//! A duty warns of its lost standby until it has one again, or an operator acts. The tests play the guards.

mod offers;
mod probes;
mod shared_checks;

use crate::lab::cluster::Cluster;
use crate::voters::{CLIENT, ask_on, assert_has, kill, seconds};
use serde_json::{Value, json};
use villein_agent::io::Input;
use villein_model::io::{ChildStatus, ConfigFile, Conn, ConnEvent, Printed, ProcessEnv, Service, Signal};
use villein_rpc::Request;
use villein_rpc::duties::GuardReport;
use villein_rpc::request::{Doctor, Drain, ForceLeave, Lock, StatusOf, Stop};
use villein_rpc::response::{Finding, Status};

const GUARD: u64 = 2;

/// The numbers of the hosts. The observer has no duty, and is the only voter.
const OBSERVER: u8 = 1;
const LEADER: u8 = 2;
const STANDBY: u8 = 3;
const NEWCOMER: u8 = 4;

/// Jobs that systemd lists while it ends an agent.
const STOP: &str = "1 villein.service stop running";
const RESTART: &str = "1 villein.service restart running";
const SHUTDOWN: &str = "1 shutdown.target start waiting";

struct Site {
    cluster: Cluster,
    duty: Value,
    /// Entries of `accept_warnings`.
    accepted: Vec<&'static str>,
    reconnect_timeout: &'static str,
    /// The latest agent of each host, by its number.
    agents: [Option<usize>; 5],
}

impl Site {
    fn new(duty: Value) -> Site {
        Site::with_reconnect_timeout(duty, "30s")
    }

    fn with_reconnect_timeout(duty: Value, reconnect_timeout: &'static str) -> Site {
        let mut site = Site {
            cluster: Cluster::default(),
            duty,
            accepted: Vec::new(),
            reconnect_timeout,
            agents: [None; 5],
        };
        site.start(OBSERVER, false);
        site.start(LEADER, true);
        site.start(STANDBY, true);
        site.assert_missed(&[]);
        site
    }

    fn at(&self, host: u8) -> usize {
        self.agents[usize::from(host)].expect("it was started")
    }

    fn config(&self, host: u8, has_duty: bool) -> Value {
        json!({
            "node_name": format!("n{host}"), "snapshot_path": "/s", "lease_voters": ["n1"], "lease_time": "3s",
            "reconnect_timeout": self.reconnect_timeout, "tombstone_timeout": "30s", "accept_warnings": self.accepted,
            "duties": Vec::from_iter(has_duty.then_some(&self.duty)),
        })
    }

    fn start(&mut self, host: u8, has_duty: bool) {
        let config = self.config(host, has_duty);
        let cluster = &mut self.cluster;
        let at = cluster.add_configured(host, &config, self.agents[usize::from(host)]);
        self.agents[usize::from(host)] = Some(at);
        let service = Some(Service { unit: "villein.service".to_owned(), is_of_user: false });
        cluster.give(at, Input::ProcessEnv(ProcessEnv { service, ..ProcessEnv::default() }));
        cluster.begin(at);
        cluster.join(at, 0);
        cluster.client(at, CLIENT);

        if has_duty {
            let status = json!({"work": 1, "has_no_quorum": self.duty["quorum"] == false}).to_string();
            let mut bytes = Vec::new();
            Request::GuardReport(GuardReport { name: "vip".into(), status: status.into() })
                .encode(1, &mut bytes);
            cluster.local_client(at, GUARD);
            cluster.client_sends(at, GUARD, &bytes);
            let at_most = if self.duty["at_most"] == 2 { 2 } else { 1 };
            let lock = Lock { name: "vip".into(), at_most, wait: true, duty: 1, ..Lock::default() };
            cluster.request(at, GUARD, 2, &Request::Lock(lock));
        }
        cluster.pass(seconds(10));
    }

    /// Ends an agent and its guard while systemd has this job.
    fn end(&mut self, host: u8, job: &str) {
        let at = self.at(host);
        self.cluster.request(at, GUARD, 3, &Request::Stop(Stop { stop: 2 }));
        self.cluster.give(at, Input::Signal(Signal::Interrupt));
        while let Some((id, _)) = self.cluster.hosts[at].programs.pop() {
            let output = Printed { last: job.as_bytes(), ..Printed::default() };
            let status = ChildStatus::Exited(0);
            self.cluster.give(at, Input::ProgramEnded { id, status, output, errors: Printed::default() });
        }
        self.cluster.give(at, Input::Conn { conn: Conn::Rpc(GUARD), event: ConnEvent::Failed("done") });
        self.cluster.pass(seconds(8));
        assert!(self.cluster.hosts[at].exit.is_some(), "{}", self.cluster.log_since(at, 0));
    }

    fn crash(&mut self, host: u8) {
        let at = self.at(host);
        kill(&mut self.cluster, at);
        self.cluster.pass(seconds(15));
    }

    fn perform(&mut self, host: u8, request: &Request) {
        let at = self.at(host);
        self.cluster.request(at, CLIENT, 1, request);
        self.cluster.pass(seconds(6));
        self.cluster.take(at, CLIENT);
    }

    fn remove_standby(&mut self, on: u8, prune: bool) {
        self.perform(on, &Request::ForceLeave(ForceLeave { node: "n3".into(), prune }));
    }

    fn reload(&mut self, host: u8, has_duty: bool) {
        let at = self.at(host);
        let bytes = self.config(host, has_duty).to_string().into();
        let files = vec![ConfigFile { path: "c.json".to_owned(), bytes }];
        self.cluster.give(at, Input::ConfigRead(Ok(files.into())));
        self.cluster.pass(seconds(3));
    }

    fn await_forgetting(&mut self) {
        while self.cluster.hosts[0].agent.node().member(b"n3").is_some() {
            self.cluster.pass(seconds(20));
        }
    }

    fn status(&mut self, host: u8) -> Status {
        let client = (self.at(host), CLIENT);
        ask_on(&mut self.cluster, client, &Request::Status(StatusOf::default())).unwrap()
    }

    /// The hosts for which `status` on this host says that the duty has no standby.
    #[track_caller]
    fn missed_on(&mut self, host: u8) -> Vec<String> {
        let status = self.status(host);
        let mut missed = Vec::new();
        for fault in status.faults.iter().filter(|fault| fault.subject == "vip") {
            assert!(fault.kind == "standby", "{fault:?}");
            assert_has(&fault.remedy.to_string(), &format!("'villein force-leave {}'", fault.hosts[0]));
            missed.extend(fault.hosts.iter().map(ToString::to_string));
        }
        missed
    }

    #[track_caller]
    fn assert_missed(&mut self, hosts: &[&str]) {
        for host in [OBSERVER, LEADER] {
            assert_eq!(self.missed_on(host), hosts, "on n{host}, for {}", self.duty);
        }
    }
}

/// One site whose duty needs a quorum, and one whose duty needs none.
fn sites() -> impl Iterator<Item = Site> {
    [true, false].into_iter().map(|quorum| Site::new(json!({"name": "vip", "run": "job", "quorum": quorum})))
}

#[test]
fn dead_standby_is_missed_after_gossip_forgets_it_and_the_leader_reboots() {
    for mut site in sites() {
        site.crash(STANDBY);
        site.assert_missed(&["n3"]);
        site.await_forgetting();
        site.assert_missed(&["n3"]);

        site.crash(LEADER);
        site.start(LEADER, true);
        site.assert_missed(&["n3"]);
        site.start(NEWCOMER, false);
        assert_eq!(site.missed_on(NEWCOMER), ["n3"]);

        site.remove_standby(NEWCOMER, false);
        site.assert_missed(&[]);
        assert!(!site.cluster.hosts[site.at(LEADER)].files.contains_key("/s.standbys"));
    }
}

#[test]
fn standby_whose_guard_is_frozen_is_missed_until_it_answers() {
    for mut site in sites() {
        let status =
            json!({"work": 1, "has_no_quorum": site.duty["quorum"] == false, "revision": 2}).to_string();
        let mut report = Vec::new();
        Request::GuardReport(GuardReport { name: "vip".into(), status: status.into() })
            .encode(1, &mut report);

        for (silence, is_missed) in [(8, false), (20, true), (6, false)] {
            let at = site.at(STANDBY);
            site.cluster.client_sends(at, GUARD, &report);
            site.cluster.pass(seconds(silence));
            let faults = site.status(OBSERVER).faults;
            let texts: Vec<String> = faults.iter().map(|fault| fault.text.to_string()).collect();
            assert_eq!(texts.concat().contains("no standby: on n3, its lock-guard"), is_missed, "{texts:?}");
        }
    }
}

#[test]
fn stopped_standby_is_missed_each_time_until_it_is_removed() {
    for mut site in sites() {
        for (on, prune) in [(OBSERVER, false), (LEADER, true)] {
            site.end(STANDBY, STOP);
            site.assert_missed(&["n3"]);
            site.remove_standby(on, prune);
            site.assert_missed(&[]);
            site.start(STANDBY, true);
        }
    }
}

#[test]
fn lost_standby_is_folded_under_its_failed_host() {
    for mut site in sites() {
        site.crash(STANDBY);
        let faults = site.status(LEADER).faults;
        let effect = faults.iter().find(|fault| fault.code == "duty-no-standby").unwrap();
        assert_eq!(faults[effect.cause_in(&faults).unwrap()].code, "host-failed");

        let client = (site.at(LEADER), CLIENT);
        let findings: Vec<Finding> =
            ask_on(&mut site.cluster, client, &Request::Doctor(Doctor::default())).unwrap();
        let effect = findings.iter().position(|finding| finding.code == "duty-no-standby").unwrap();
        assert_has(&findings[effect].what.to_string(), "(an effect of a problem above)");
        assert!(findings[..effect].iter().any(|finding| finding.node == "n3"), "{findings:?}");
    }
}

#[test]
fn stopped_leader_is_missed_by_its_successor() {
    for mut site in sites() {
        site.end(LEADER, STOP);
        assert_eq!(site.missed_on(OBSERVER), ["n2"]);
    }
}

#[test]
fn removal_while_the_leader_is_down_reaches_it_later() {
    for mut site in sites() {
        site.end(STANDBY, STOP);
        site.end(LEADER, SHUTDOWN);
        site.remove_standby(OBSERVER, true);
        site.start(LEADER, true);
        site.assert_missed(&[]);
    }
}

#[test]
fn standby_in_maintenance_is_not_missed() {
    for mut site in sites() {
        for job in [RESTART, SHUTDOWN] {
            site.end(STANDBY, job);
            site.assert_missed(&[]);
            site.start(STANDBY, true);
        }

        site.perform(STANDBY, &Request::Drain(Drain::default()));
        site.end(STANDBY, STOP);
        site.await_forgetting();
        site.crash(LEADER);
        site.start(LEADER, true);
        site.assert_missed(&[]);
    }
}

#[test]
fn new_standby_replaces_the_lost_one() {
    for mut site in sites() {
        site.end(STANDBY, STOP);
        site.start(NEWCOMER, true);
        site.assert_missed(&[]);
        site.end(NEWCOMER, STOP);
        site.assert_missed(&["n4"]);
    }
}

/// The leader still has the old list of n3, which offers the duty.
#[test]
fn host_that_returns_without_the_duty_replaces_no_standby() {
    for has_leader_restarted in [false, true] {
        let mut site =
            Site::with_reconnect_timeout(json!({"name": "vip", "run": "job", "quorum": false}), "1h");
        site.crash(STANDBY);
        site.start(NEWCOMER, true);
        site.cluster.pass(seconds(10));
        site.end(NEWCOMER, STOP);
        site.assert_missed(&["n3", "n4"]);

        if has_leader_restarted {
            site.crash(LEADER);
            site.start(LEADER, true);
        }
        site.agents[usize::from(STANDBY)] = None;
        site.start(STANDBY, false);
        site.cluster.pass(seconds(40));
        site.assert_missed(&["n4"]);
    }
}

#[test]
fn outdated_removal_in_the_list_of_a_returning_host_forgets_no_standby() {
    let mut site = Site::with_reconnect_timeout(json!({"name": "vip", "run": "job"}), "1h");
    site.start(NEWCOMER, false);
    site.end(STANDBY, STOP);
    site.remove_standby(NEWCOMER, false);
    site.crash(NEWCOMER);
    site.start(STANDBY, true);
    site.end(STANDBY, STOP);
    site.assert_missed(&["n3"]);

    site.start(NEWCOMER, false);
    site.assert_missed(&["n3"]);
}

#[test]
fn standby_that_drops_the_duty_is_not_missed() {
    for mut site in sites() {
        site.reload(STANDBY, false);
        site.end(STANDBY, STOP);
        site.assert_missed(&[]);

        site.start(STANDBY, true);
        site.end(STANDBY, STOP);
        site.start(STANDBY, false);
        site.assert_missed(&[]);
        site.cluster.pass(seconds(30));
        site.crash(STANDBY);
        site.assert_missed(&[]);
    }
}

#[test]
fn leader_that_drops_the_duty_forgets_its_standby() {
    for mut site in sites() {
        site.end(STANDBY, STOP);
        for has_duty in [false, true] {
            site.crash(LEADER);
            site.start(LEADER, has_duty);
        }
        site.assert_missed(&[]);
    }
}

#[test]
fn duty_whose_hosts_all_lead_has_no_standby_to_lose() {
    let mut site = Site::new(json!({"name": "vip", "run": "job", "at_most": 2}));
    site.end(STANDBY, STOP);
    site.assert_missed(&[]);
}

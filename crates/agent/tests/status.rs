//! States of a cluster, and for each the words of `status`, its verdict, the web UI's headline, and the alerts.

mod lab;

use lab::cluster::{Cluster, config_of};
use lab::handlers;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::io::Write as _;
use std::process::Command;
use villein_agent::config::{CheckSpec, Config, DutySpec, FileSpec, ServiceSpec};
use villein_agent::internal::io::ExtInput;
use villein_agent::io::{ChildStatus, ConfigFile, Input, Printed, Service, Signal};
use villein_core::crypto::{Key, Keyring};
use villein_core::snapshot::Restored;
use villein_core::time::Duration;
use villein_rpc::request::{
    self, Ability, Doctor, Drain, DrainService, ForceLeave, Lock, LockState, StatusOf, TagChange, UserEvent,
};
use villein_rpc::response::{Finding, FromReply, Status};
use villein_rpc::{Limits, Objects, Request};

const SECOND: Duration = Duration::from_secs(1);
const CLIENT: u64 = 1;
const HOSTS: usize = 6;
const KEYS: [&str; 2] = ["MDEyMzQ1Njc4OWFiY2RlZg==", "ZmVkY2JhOTg3NjU0MzIxMA=="];

/// Six hosts, `web1` to `web6`, of which the last three stand in one rack.
fn cluster(change: impl Fn(usize, &mut Config)) -> Cluster {
    let config = |at: usize| {
        let mut config = config_of(&format!("web{}", at + 1), at as u8 + 1);
        config.node.native = true;
        config.node.tags.insert("rack".into(), if at < 3 { "r1" } else { "r2" }.into());
        config.surroundings.service = Some(Service { unit: "villein.service".to_owned(), is_of_user: false });
        change(at, &mut config);
        config
    };
    let mut cluster = Cluster::new((0..HOSTS).map(config));
    for at in 0..HOSTS {
        cluster.local_client(at, CLIENT);
        if at > 0 {
            cluster.join(at, 0);
        }
    }
    cluster.pass(SECOND * 10);
    cluster
}

fn after(mut cluster: Cluster, seconds: u32, deed: impl FnOnce(&mut Cluster)) -> Cluster {
    deed(&mut cluster);
    cluster.pass(SECOND * seconds);
    cluster
}

fn plain(seconds: u32, deed: impl FnOnce(&mut Cluster)) -> Cluster {
    after(cluster(|_, _| ()), seconds, deed)
}

fn tell(cluster: &mut Cluster, at: usize, request: &Request) {
    cluster.request(at, CLIENT, 1, request);
}

fn kill(cluster: &mut Cluster, hosts: &[usize]) {
    for at in hosts {
        cluster.hosts[*at].exit = Some(1);
    }
}

/// Ends an agent while systemd has this job.
fn end(cluster: &mut Cluster, at: usize, job: &str) {
    cluster.give(at, Input::Signal(Signal::Interrupt));
    let (id, _) = cluster.hosts[at].programs.pop().expect("systemd is asked");
    let (status, output) = (ChildStatus::Exited(0), Printed { last: job.as_bytes(), ..Printed::default() });
    cluster.give(at, Input::ProgramEnded { id, status, output, errors: Printed::default() });
}

const SHUTDOWN: &str = "1 shutdown.target start waiting";

fn drain(cluster: &mut Cluster, at: usize) {
    tell(cluster, at, &Request::Drain(Drain::default()));
}

/// These hosts have a file whose check refuses it once the members change.
fn with_files(hosts: &'static [usize]) -> Cluster {
    let file = FileSpec {
        path: Some("/etc/web.json".into()),
        format: Some("json".into()),
        reload: Some("reload".into()),
        ..FileSpec::default()
    };
    let cluster = cluster(|at, config| config.files.extend(hosts.contains(&at).then(|| file.clone())));
    after(cluster, 150, |cluster| {
        cluster.env.failing.insert("reload".to_owned());
        tell(
            cluster,
            0,
            &Request::Tags(TagChange { tags: [("a".into(), "b".into())].into(), ..TagChange::default() }),
        );
    })
}

fn with_check() -> Cluster {
    let check = CheckSpec {
        name: Some("disk".into()),
        command: Some("df".into()),
        failures: Some(1),
        ..CheckSpec::default()
    };
    let cluster = cluster(|at, config| config.checks.extend((at == 1).then(|| check.clone())));
    after(cluster, 135, |cluster| cluster.env.failing.extend(["df".to_owned()]))
}

/// `web2` and `web3` offer the service `shop`, and `web4` has a file for the service with this name, if there is one.
fn with_shop(file_for: Option<&str>) -> Cluster {
    let shop = ServiceSpec { name: Some("shop".into()), port: Some(80), ..ServiceSpec::default() };
    let file = |service: &str| FileSpec {
        path: Some("/etc/shop.json".into()),
        format: Some("json".into()),
        service: Some(service.into()),
        ..FileSpec::default()
    };
    let cluster = cluster(|at, config| {
        config.services.extend([1, 2].contains(&at).then(|| shop.clone()));
        config.files.extend(file_for.filter(|_| at == 3).map(file));
    });
    after(cluster, 20, |all| (1..3).for_each(|at| _ = all.hosts[at].ports.insert(80, "0.0.0.0\n")))
}

fn reload(cluster: &mut Cluster, at: usize, text: &str) {
    let files = vec![ConfigFile { path: "c.json".to_owned(), bytes: text.into() }];
    cluster.give(at, Input::ConfigRead(Ok(files.into())));
}

/// `web7` joins the hosts of `shop` with this configuration.
fn with_seventh(text: &str) -> Cluster {
    after(with_shop(None), 60, |all| {
        let mut config = config_of("web7", 7);
        config.node.native = true;
        let at = all.add_extended(config);
        all.hosts[at].files.insert("/shop.j2".to_owned(), "{{ services.shop | length }}".into());
        all.give(at, ExtInput::Enable);
        all.begin(at);
        all.join(at, 0);
        reload(all, at, text);
    })
}

fn stop_shop(cluster: &mut Cluster, hosts: &[usize]) {
    for at in hosts {
        cluster.hosts[*at].ports.clear();
    }
}

fn drain_shop(cluster: &mut Cluster, at: usize) {
    tell(
        cluster,
        at,
        &Request::DrainService(DrainService { name: "shop".into(), ..DrainService::default() }),
    );
}

fn shop_leaves(file_for: Option<&str>, seconds: u32) -> Cluster {
    after(with_shop(file_for), seconds, |all| (1..3).for_each(|at| tell(all, at, &Request::Leave)))
}

fn with_handler() -> Cluster {
    let cluster = cluster(|at, config| {
        config.handlers = handlers(if at == 2 { &["user=TOKEN=x deploy now"] } else { &[] });
    });
    after(cluster, 150, |cluster| {
        cluster.env.failing.insert("TOKEN=x deploy now".to_owned());
        tell(cluster, 0, &Request::Event(UserEvent { name: "deploy".into(), ..UserEvent::default() }));
    })
}

/// These hosts vote, and `web2` and `web3` offer the duty `vip`.
fn with_voters(voters: [&str; 3]) -> Cluster {
    cluster(|at, config| {
        config.lease_voters = voters.map(Into::into).into();
        config.sources.merged.snapshot_path = Some("/snapshot".into());
        let vip = DutySpec { name: Some("vip".into()), run: Some("hold".into()), ..DutySpec::default() };
        config.duties.extend([1, 2].contains(&at).then_some(vip));
    })
}

/// `web2` holds the duty.
fn with_duty(voters: [&str; 3]) -> Cluster {
    let lock = Lock { name: "vip".into(), at_most: 1, wait: true, ..Lock::default() };
    after(with_voters(voters), 2, |cluster| tell(cluster, 1, &Request::Lock(lock)))
}

const VOTERS: [&str; 3] = ["web1", "web2", "web4"];

fn guard_says(cluster: &mut Cluster, at: usize, state: Ability, why: &str) {
    let told = LockState { name: "vip".into(), state, why: why.into(), ..LockState::default() };
    cluster.request(at, CLIENT, 2, &Request::LockState(told));
}

fn with_new_key(has_keyring_file: bool) -> Cluster {
    let cluster = cluster(|at, config| {
        config.keyring_file = has_keyring_file.then(|| "/keyring".into());
        let key = Key::from_bytes(b"0123456789abcdef").expect("it has the length of one");
        config.node.keyring = Keyring::new(key, []).ok();
        config.sources.merged.encrypt_key = (at < 2).then(|| KEYS[0].as_bytes().to_vec().into());
    });
    let key = || request::Key { key: KEYS[1].into() };
    let cluster = after(cluster, 5, |cluster| tell(cluster, 0, &Request::InstallKey(key())));
    after(cluster, 5, |cluster| tell(cluster, 0, &Request::UseKey(key())))
}

/// `web5` is cut off again and again, or stands still.
fn with_pauses(is_frozen: bool) -> Cluster {
    (0..3).fold(cluster(|_, _| ()), |cluster, _| {
        let cluster = after(cluster, 12, |cluster| {
            (cluster.hosts[4].side, cluster.hosts[4].exit) = (1, is_frozen.then_some(0));
        });
        after(cluster, 45, |cluster| (cluster.hosts[4].side, cluster.hosts[4].exit) = (0, None))
    })
}

fn alone(seeks: bool) -> Cluster {
    let mut config = config_of("web1", 1);
    config.retry_join.extend(seeks.then(|| "127.0.0.9".to_owned()));
    after(Cluster::new([config]), 5, |cluster| cluster.local_client(0, CLIENT))
}

/// A state: its name, how it comes about, what `web1` says, and the alerts. `…` stands for any text.
type Row = (&'static str, fn() -> Cluster, &'static str, &'static [&'static str]);

const WELL: &[Row] = &[
    ("well", || plain(1, |_| ()), "Nothing is wrong. All 6 hosts are alive.", &[]),
    ("a single host", || alone(false), "Nothing is wrong. The only host is alive.", &[]),
    (
        "drained",
        || plain(200, |all| drain(all, 2)),
        "Nothing is wrong. All 6 hosts are alive.\nOut of service: web3 drained 3 min ago",
        &[],
    ),
    (
        "left",
        || plain(5, |all| tell(all, 5, &Request::Leave)),
        "Nothing is wrong. All 5 hosts are alive.",
        &[],
    ),
    (
        "restarting",
        || plain(5, |all| end(all, 3, "1 villein.service restart running")),
        "Nothing is wrong. All 6 hosts are alive.",
        &[],
    ),
    (
        "shut down",
        || plain(130, |all| end(all, 3, SHUTDOWN)),
        "Nothing is wrong. 5 of 6 hosts are alive.\nOut of service: web4 shut down 2 min ago and expected back",
        &[],
    ),
    (
        "an agent of Serf",
        || cluster(|at, config| config.node.native = at != 5),
        "Nothing is wrong. All 6 hosts are alive.\nNot asked: web6 (Serf or an older release)",
        &[],
    ),
    ("a duty", || with_duty(VOTERS), "Nothing is wrong. All 6 hosts are alive.\nDuties: vip on web2", &[]),
    (
        "the standby is drained",
        || after(with_duty(VOTERS), 5, |all| drain(all, 2)),
        "Nothing is wrong. All 6 hosts are alive.\nOut of service: web3 drained 5 s ago\nDuties: vip on web2",
        &[],
    ),
    (
        "a service",
        || with_shop(Some("shop")),
        "Nothing is wrong. All 6 hosts are alive.\nServices: shop 2/2 healthy",
        &[],
    ),
    (
        "a drained instance is stopped",
        || after(after(with_shop(None), 2, |all| drain_shop(all, 1)), 60, |all| stop_shop(all, &[1])),
        "Nothing is wrong. All 6 hosts are alive.\nOut of service: web2 service shop drained … ago\nServices: shop 1/2 healthy",
        &[],
    ),
    (
        "an instance is repaired",
        || {
            let failed = after(with_shop(None), 60, |all| stop_shop(all, &[1]));
            after(failed, 20, |all| _ = all.hosts[1].ports.insert(80, "0.0.0.0\n"))
        },
        "Nothing is wrong. All 6 hosts are alive.\nServices: shop 2/2 healthy",
        &[],
    ),
    (
        "an instance that is declared to fail",
        || with_seventh(r#"{"services": [{"name": "shop", "port": 80, "may_fail": true}]}"#),
        "Nothing is wrong. All 7 hosts are alive.\nServices: shop 2/3 healthy",
        &[],
    ),
    (
        "a completed key rotation",
        || with_new_key(true),
        "Nothing is wrong. All 6 hosts are alive.\nNotes: 2 hosts on web1 and web2: the configured encrypt_key …",
        &[],
    ),
    (
        "a reload is accepted after a refused one",
        || after(after(with_seventh("{}"), 1, |all| reload(all, 6, "{")), 1, |all| reload(all, 6, "{}")),
        "Nothing is wrong. All 7 hosts are alive.\nServices: shop 2/2 healthy",
        &[],
    ),
    (
        "a service has been gone for long",
        || shop_leaves(None, 660),
        "Nothing is wrong. All 4 hosts are alive.",
        &[],
    ),
    (
        "a file is written again",
        || after(with_files(&[1]), 400, |all| all.env.failing.clear()),
        "Nothing is wrong. All 6 hosts are alive.",
        &[],
    ),
    (
        "a failed host is given up",
        || {
            after(plain(20, |all| kill(all, &[5])), 10, |all| {
                tell(all, 0, &Request::ForceLeave(ForceLeave { node: "web6".into(), prune: false }));
            })
        },
        "Nothing is wrong. All 5 hosts are alive.",
        &[],
    ),
];

const FAULTS: &[Row] = &[
    (
        "an instance fails",
        || after(with_shop(None), 60, |all| stop_shop(all, &[1])),
        "1 warning. All 6 hosts are alive.\nservice shop | on web2: …\nServices: shop 1/2 healthy",
        &["HostFault"],
    ),
    (
        "an instance flaps",
        || {
            (0..3).fold(with_shop(None), |cluster, _| {
                let failed = after(cluster, 15, |all| stop_shop(all, &[1]));
                after(failed, 15, |all| _ = all.hosts[1].ports.insert(80, "0.0.0.0\n"))
            })
        },
        "1 warning. All 6 hosts are alive.\nservice shop | on web2: flapping: …\nServices: shop 2/2 healthy",
        &["HostFault"],
    ),
    (
        "an instance listens on another address",
        || {
            let cluster = with_seventh(r#"{"services": [{"name": "shop", "port": 80}]}"#);
            after(cluster, 20, |all| _ = all.hosts[6].ports.insert(80, "172.17.0.1\n"))
        },
        "1 warning. All 7 hosts are alive.\nservice shop | on web7: listens only on 172.17.0.1:80, but clients are sent to 127.0.0.7:80\nServices: shop 3/3 healthy",
        &["HostFault"],
    ),
    (
        "a reload is refused",
        || plain(5, |all| reload(all, 2, "{")),
        "1 warning. All 6 hosts are alive.\nreload | on web3: failed 5 s ago: the previous configuration is still in effect",
        &["HostFault"],
    ),
    (
        "a file is held back",
        || {
            with_seventh(
                r#"{"files": [{"path": "/shop.json", "format": "json", "service": "shop", "at_least": 3}]}"#,
            )
        },
        "1 warning. All 7 hosts are alive.\nshop.json | on web7: not updated: …\nServices: shop 2/2 healthy",
        &["HostFault"],
    ),
    (
        "a file keeps the last instances",
        || {
            let text = r#"{"files": [{"path": "/shop.cfg", "template": "/shop.j2", "keep_last": true}]}"#;
            after(with_seventh(text), 60, |all| stop_shop(all, &[1, 2]))
        },
        "1 critical problem, 2 warnings. All 7 hosts are alive.\nshop | no healthy instance: 2 unhealthy\nshop.cfg | on web7: not updated: keeping the last known instances of shop\nservice shop | …\nServices: shop 0/2 healthy",
        &["ServiceDown"],
    ),
    (
        "all instances fail",
        || after(with_shop(None), 60, |all| stop_shop(all, &[1, 2])),
        "1 critical problem, 1 warning. All 6 hosts are alive.\nshop | no healthy instance: 2 unhealthy\nservice shop | on web2 and web3: …\nServices: shop 0/2 healthy",
        &["ServiceDown"],
    ),
    (
        "all instances are drained",
        || after(with_shop(None), 5, |all| (1..3).for_each(|at| drain(all, at))),
        "1 critical problem. All 6 hosts are alive.\nshop | no healthy instance: 2 drained\nOut of service: web2 …\nOut of service: web3 …\nServices: shop 0/2 healthy",
        &["ServiceDown"],
    ),
    (
        "all instances have left",
        || shop_leaves(None, 130),
        "1 critical problem. All 4 hosts are alive.\nshop | no instance: the last one disappeared 2 min ago\nServices: shop 0/0 healthy",
        &["ServiceDown"],
    ),
    (
        "a file names a service that has been gone for long",
        || shop_leaves(Some("shop"), 660),
        "1 critical problem, 1 warning. All 4 hosts are alive.\nshop | no instance: a generated file on web4 needs it\nshop.json | on web4: …\nServices: shop 0/0 healthy",
        &["ServiceDown"],
    ),
    (
        "a file names a service that nobody offers",
        || with_shop(Some("shpo")),
        "1 critical problem, 1 warning. All 6 hosts are alive.\nshpo | no instance: a generated file on web4 needs it; did you mean 'shop'?\nshop.json | on web4: …\nServices: shop 2/2 healthy\nServices: shpo 0/0 healthy",
        &["ServiceDown"],
    ),
    (
        "the last standby cannot run the duty",
        || {
            after(with_duty(VOTERS), 1, |all| {
                guard_says(all, 2, Ability::Unable, "its check fails with status 1");
            })
        },
        "1 warning. All 6 hosts are alive.\nvip | no standby: on web3: its check fails with status 1\nDuties: vip on web2",
        &["DutyNoStandby"],
    ),
    (
        "the quorum is lost",
        || {
            after(with_duty(["web1", "web5", "web6"]), 30, |all| {
                (4..6).for_each(|at| tell(all, at, &Request::Leave));
            })
        },
        "2 critical problems, 1 warning. All 4 hosts are alive.\nquorum | lost: 1 of 3 voters available\nvip | no leader: no quorum…\n2 hosts | on web5 and web6: voter unavailable…",
        &["QuorumLost"],
    ),
    (
        "failed",
        || plain(250, |all| kill(all, &[3])),
        "1 critical problem. 5 of 6 hosts are alive.\nweb4 | failed 4 min ago: unreachable from web…",
        &["HostDown"],
    ),
    (
        "just killed",
        || plain(0, |all| kill(all, &[3])),
        "1 warning. All 6 hosts are alive.\nweb4 | listed as alive, but not responding: …connection refused",
        &["HostDown"],
    ),
    (
        "not back from a shutdown",
        || plain(800, |all| end(all, 3, SHUTDOWN)),
        "1 critical problem. 5 of 6 hosts are alive.\nweb4 | failed … min ago: it did not return after a shutdown",
        &["HostDown"],
    ),
    (
        "not back from a restart",
        || plain(60, |all| end(all, 3, "1 villein.service restart running")),
        "1 critical problem. 5 of 6 hosts are alive.\nweb4 | failed … ago: it did not return after an agent restart",
        &["HostDown"],
    ),
    (
        "a rack",
        || plain(200, |all| kill(all, &[3, 4, 5])),
        "1 critical problem. 3 of 6 hosts are alive.\nrack=r2 | all 3 hosts failed 3 min ago: web4, web5 and web6",
        &["HostDown"],
    ),
    (
        "another is cut off",
        || plain(30, |all| all.hosts[4].side = 1),
        "1 critical problem. 5 of 6 hosts are alive.\nweb5 | failed … s ago: unreachable from …",
        &["AgentCutOff"],
    ),
    (
        "a file",
        || with_files(&[1]),
        "1 critical problem. All 6 hosts are alive.\nweb.json | on web2: failing to update for 2 min: reload: exit status 1; the previous file was restored…",
        &["HostFault"],
    ),
    (
        "equal files",
        || with_files(&[0, 1, 4]),
        "1 critical problem. All 6 hosts are alive.\nweb.json | on web1, web2 and web5: failing to update for 2 min: …",
        &["HostFault"],
    ),
    (
        "a check",
        with_check,
        "1 warning. All 6 hosts are alive.\ncheck disk | on web2: failing for 2 min: exit status 1\nOut of service: web2 check disk fails",
        &["HostFault"],
    ),
    (
        "a handler",
        with_handler,
        "1 warning. All 6 hosts are alive.\nhandler deploy | on web3: failed 2 min ago: exit status 1",
        &["HostFault"],
    ),
    (
        "a duty without a leader",
        || {
            after(with_voters(VOTERS), 2, |all| {
                (1..3).for_each(|at| {
                    guard_says(all, at, Ability::Unable, "its command exited with status 127");
                });
            })
        },
        "1 critical problem. All 6 hosts are alive.\nvip | no leader: on web2, web3: its command exited with status 127",
        &["DutyOnNobody"],
    ),
    (
        "all hosts of a duty are drained",
        || after(with_voters(VOTERS), 5, |all| (1..3).for_each(|at| drain(all, at))),
        "1 critical problem. All 6 hosts are alive.\nvip | no leader: …\nOut of service: web2 drained 5 s ago\nOut of service: web3 drained 5 s ago",
        &["DutyOnNobody"],
    ),
    (
        "a stuck duty",
        || after(with_duty(VOTERS), 2, |all| guard_says(all, 1, Ability::Stuck, "its stop has failed")),
        "1 critical problem. All 6 hosts are alive.\nvip | on web2: stuck on this host: its stop has failed\nDuties: vip on web2",
        &["HostFault"],
    ),
    (
        "a voter is missing",
        || with_duty(["web1", "web2", "db9"]),
        "1 warning. All 6 hosts are alive.\ndb9 | voter unavailable: it is not a known member\nDuties: vip on web2",
        &["VoterMissing"],
    ),
    (
        "a voter has failed",
        || after(with_duty(VOTERS), 20, |all| kill(all, &[3])),
        "1 critical problem. 5 of 6 hosts are alive.\nweb4 | failed …\nDuties: vip on web2",
        &["HostDown"],
    ),
    (
        "a new key that no keyring file keeps",
        || with_new_key(false),
        "1 warning. All 6 hosts are alive.\n2 hosts | on web1 and web2: the configured encrypt_key is not the cluster's primary key, so a new host could not join with it",
        &["HostFault"],
    ),
    (
        "a full disk",
        || plain(3, |all| all.give(2, Input::StoreFailed { why: "no space left on device" })),
        "1 warning. All 6 hosts are alive.\nthe snapshot | on web3: not saved, last attempt 3 s ago: no space left on device",
        &["HostFault"],
    ),
    (
        "a clock",
        || plain(1, |all| all.hosts[3].clock_ahead = 300),
        "1 warning. All 6 hosts are alive.\nweb4 | clock is 5 min ahead",
        &["ClockWrong"],
    ),
    (
        "the own clock",
        || plain(1, |all| all.hosts[0].clock_ahead = -60),
        "1 warning. All 6 hosts are alive.\nweb1 | clock is 60 s behind",
        &["ClockWrong"],
    ),
    (
        "a host stands still",
        || with_pauses(true),
        "1 warning. All 6 hosts are alive.\nweb5 | agent stalled for … s, most recently 45 s ago",
        &["HostFault"],
    ),
    (
        "flapping",
        || with_pauses(false),
        "1 warning. All 6 hosts are alive.\nweb5 | flapping: failed and recovered 3 times within 60 min, most recently … ago",
        &["HostsFlap"],
    ),
    (
        "several",
        || after(after(with_files(&[1]), 1, |all| drain(all, 2)), 130, |all| kill(all, &[5])),
        "2 critical problems. 5 of 6 hosts are alive.\nweb6 | failed 2 min ago: …\nweb.json | on web2: failing to update for 4 min: …\nOut of service: web3 drained 2 min ago",
        &["HostDown", "HostFault"],
    ),
];

const UNSURE: &[Row] = &[
    (
        "cut off",
        || plain(30, |all| all.hosts[0].side = 1),
        "This agent has been partitioned from its cluster for … s.\nweb1 | this agent appears to be partitioned…",
        &["AgentCutOff"],
    ),
    (
        "not met",
        || alone(true),
        "This agent has not joined its cluster yet.\nweb1 | this agent has not joined its cluster yet: …connection refused",
        &["AgentCutOff"],
    ),
];

/// Sends a request to `web1`, and waits for the body of its answer.
fn ask<T: FromReply>(cluster: &mut Cluster, request: &Request) -> T {
    cluster.local_client(0, 2);
    cluster.request(0, 2, 1, request);
    let mut objects = Objects::new(Limits::RESPONSE);
    while objects.buffered() == 0 {
        objects.push(&cluster.take(0, 2));
        cluster.pass(SECOND / 100);
    }
    objects.next_object().expect("it has a header");
    T::from_reply(objects.next_object().expect("it is whole").expect("it has a body"))
        .expect("it is the answer")
}

fn status(cluster: &mut Cluster, node: &str) -> Status {
    ask(cluster, &Request::Status(StatusOf { node: node.into(), gone: false }))
}

fn get(cluster: &mut Cluster, at: usize, path: &str) -> String {
    cluster.browse(
        at,
        7,
        "127.0.0.1:40000",
        format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n").as_bytes(),
    );
    cluster.page(at, 7).split_once("\r\n\r\n").expect("it is answered at once").1.to_owned()
}

fn words(status: &Status, titles: impl Fn(&str) -> bool) -> String {
    let faults = status.faults.iter().map(|fault| format!("\n{} | {}", fault.subject, fault.text));
    let lists = status.lists.iter().filter(|list| titles(&list.title.to_string()));
    let items = lists.flat_map(|list| {
        list.items.iter().map(|item| format!("\n{}: {} {}", list.title, item.name, item.text))
    });
    status.headline.to_string() + &faults.chain(items).collect::<String>()
}

fn fits(text: &str, pattern: &str) -> bool {
    let pattern = regex::escape(pattern).replace('…', ".*");
    regex::Regex::new(&format!("^{pattern}$")).expect("it is escaped").is_match(text)
}

/// The series of Prometheus after ten minutes in this state, with the targets of `web2` if it runs, or else of `web1`.
fn series(cluster: &mut Cluster) -> Vec<Value> {
    let second = cluster.hosts.get(1).filter(|host| host.exit.is_none());
    let node = second.unwrap_or(&cluster.hosts[0]).agent.node();
    let is_target = |name: &str| {
        node.member(name.as_bytes()).is_some_and(|member| ["alive", "failed"].contains(&member.status.name()))
    };
    // An agent that is restarted is back before an alert is due.
    let is_back_soon =
        |name: &str| node.absence(name.as_bytes()) == Some(villein_core::member::Absence::Restarting);
    let targets: Vec<(usize, String)> = (0..cluster.hosts.len())
        .map(|at| (at, format!("web{}", at + 1)))
        .filter(|(_, name)| is_target(name) && !is_back_soon(name))
        .collect();
    let mut series = Vec::new();
    for (at, name) in targets {
        let (labels, is_up) = (format!("job=\"villein\",name=\"{name}\""), cluster.hosts[at].exit.is_none());
        series.push(
            json!({"series": format!("up{{{labels}}}"), "values": format!("{}+0x20", u8::from(is_up))}),
        );
        let metrics = if is_up { get(cluster, at, "/metrics") } else { String::new() };
        for (metric, value) in metrics
            .lines()
            .filter(|line| !line.starts_with('#') && !line.contains("_info"))
            .filter_map(|line| line.rsplit_once(' '))
        {
            let values = if metric == "villein_time_seconds" {
                format!("{}+30x20", cluster.hosts[at].clock_ahead)
            } else {
                format!("{value}+0x20")
            };
            let metric = metric
                .strip_suffix('}')
                .map_or_else(|| format!("{metric}{{{labels}}}"), |open| format!("{open},{labels}}}"));
            series.push(json!({"series": metric, "values": values}));
        }
    }
    series
}

/// A test for `promtool`: exactly these alerts fire at each of these minutes.
fn case(name: &str, series: Vec<Value>, expected: &[(u32, &[&str])]) -> Value {
    let test = |(minute, alerts): &(u32, &[&str])| {
        let samples: Vec<Value> = alerts
            .iter()
            .map(|alert| json!({"labels": format!("{{alertname=\"Villein{alert}\"}}"), "value": 1}))
            .collect();
        json!({"expr": "group by (alertname) (ALERTS{alertstate=\"firing\"})", "eval_time": format!("{minute}m"), "exp_samples": samples})
    };
    json!({"name": name, "interval": "30s", "input_series": Value::from(series), "promql_expr_test": expected.iter().map(test).collect::<Value>()})
}

fn check_alerts(name: &str, cases: Vec<Value>) {
    let rules = concat!(env!("CARGO_MANIFEST_DIR"), "/../dist/examples/monitoring/villein.rules.yml");
    let file = format!("{}/alerts-{name}.json", env!("CARGO_TARGET_TMPDIR"));
    let test = json!({"rule_files": [rules], "evaluation_interval": "30s", "tests": Value::from(cases)});
    std::fs::write(&file, test.to_string()).expect("the folder is ours");
    let Ok(output) = Command::new("promtool").args(["test", "rules", &file]).output() else {
        assert!(std::env::var_os("VILLEIN_REQUIRE_INTEROP").is_none(), "promtool is required and absent");
        return drop(
            std::io::stderr().write_all(b"SKIPPED: promtool (Debian's package `prometheus`) is absent\n"),
        );
    };
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&[output.stdout, output.stderr].concat()));
}

fn check(rows: &[Row], verdict: &str) {
    let (mut wrong, mut cases) = (Vec::new(), Vec::new());
    for (name, make, expected, alerts) in rows {
        let mut cluster = make();
        cases.push(case(name, series(&mut cluster), &[(9, alerts)]));
        let status = status(&mut cluster, "");
        let said = words(&status, |title| title != "Last" && title != "Changes");
        let page: Value = serde_json::from_str(&get(&mut cluster, 0, "/v1/status")).expect("it is JSON");
        let doctor: Vec<Finding> = ask(&mut cluster, &Request::Doctor(Doctor::default()));
        let is_well = doctor.iter().all(|finding| finding.weight == "note");
        if !fits(&said, expected)
            || status.verdict != verdict
            || page["headline"] != *status.headline.to_string()
            || is_well != (verdict == "well")
        {
            wrong.push(format!("{name}: {}\n{said}\n{}\n{doctor:?}", status.verdict, page["headline"]));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n\n"));
    check_alerts(verdict, cases);
}

#[test]
fn what_is_nobodys_fault_is_no_fault() {
    check(WELL, "well");
}

#[test]
fn each_fault_has_one_line_and_its_alert() {
    check(FAULTS, "faults");
}

#[test]
fn an_agent_without_its_cluster_blames_nobody() {
    check(UNSURE, "unsure");
}

#[test]
fn alerts_fire_in_the_moments_of_change() {
    let one = |metric: &str, labels: &str, values: &str| json!({"series": format!("{metric}{{job=\"villein\",{labels}}}"), "values": values});
    let web1 = |metric: &str, labels: &str, values: &str| {
        vec![one("up", "name=\"web1\"", "1+0x200"), one(metric, &format!("name=\"web1\",{labels}"), values)]
    };
    let (none, down, failed): (&[&str], &[&str], &[&str]) = (&[], &["HostDown"], &["HostsFailed"]);
    let mut duty = web1("villein_duty_offered", "duty=\"vip\"", "1+0x10 stale");
    duty.push(one("villein_duty_held", "name=\"web1\",duty=\"vip\"", "1+0x10 stale"));
    let mut retagged = web1("villein_faults", "fault=\"file\",version=\"1\"", "1+0x4 stale");
    retagged.push(one("villein_faults", "name=\"web1\",fault=\"file\",version=\"2\"", "_ _ _ _ _ 1+0x20"));
    let mut queue = web1("villein_queue_messages", "queue=\"events\"", "4000+0x20");
    queue.push(one("villein_queue_limit_messages", "name=\"web1\"", "4096+0x20"));
    let cases = vec![
        case(
            "all agents are restarted",
            web1("villein_members", "status=\"failed\"", "1+0x11 stale 1+0x10"),
            &[(5, failed), (6, failed), (7, failed)],
        ),
        case(
            "a tag named status",
            web1("villein_members", "status=\"failed\",tag_status=\"production\"", "1+0x20"),
            &[(5, failed)],
        ),
        case(
            "shut down for good",
            web1("up", "port=\"other\"", "1+0x200")
                .into_iter()
                .chain([one("up", "name=\"web2\"", "1 1 stale _x19 0+0x20")])
                .collect(),
            &[(10, none), (13, down)],
        ),
        case(
            "all hosts of a duty are gone",
            duty,
            &[(4, none), (8, &["DutyOnNobody"]), (50, &["DutyOnNobody"])],
        ),
        case("labels change in between", retagged, &[(3, &["HostFault"]), (5, &["HostFault"])]),
        case("a full queue", queue, &[(2, &["QueueFull"])]),
        case("no targets", vec![json!({"series": "other", "values": "1+0x20"})], &[(2, &["NoAgent"])]),
    ];
    check_alerts("moments", cases);
}

#[test]
fn targets_keep_their_labels_in_a_drain_and_hide_none_that_alerts_need() {
    let mut cluster =
        cluster(|_, config| drop(config.node.tags.insert("status".into(), "production".into())));
    let before = get(&mut cluster, 0, "/v1/targets?port=1");
    assert!(before.contains("\"tag_status\"") && !before.contains("\"status\""), "{before}");
    let mut cluster = after(cluster, 5, |all| drain(all, 2));
    assert_eq!(get(&mut cluster, 0, "/v1/targets?port=1"), before);
}

#[test]
fn others_are_asked_once_however_many_look() {
    let mut cluster = plain(1, |_| ());
    let dialed = |cluster: &Cluster| cluster.env.dialed.values().sum::<usize>();
    let before = dialed(&cluster);
    for _ in 0..40 {
        status(&mut cluster, "");
        cluster.pass(SECOND / 10);
    }
    assert_eq!(dialed(&cluster) - before, HOSTS - 1);
    cluster.pass(SECOND);
    status(&mut cluster, "");
    assert_eq!(dialed(&cluster) - before, 2 * (HOSTS - 1));
}

#[test]
fn a_member_has_a_view_of_its_own() {
    let mut cluster = with_check();
    let said = words(&status(&mut cluster, "web2"), |_| true);
    let expected = "1 warning. web2 is alive.\ncheck disk | on web2: failing for 2 min: exit status 1\nAbout: address 127.0.0.2:7946\nAbout: release 0.…\n\
                    About: round trip … ms\nAbout: out of service check disk fails\nAbout: tags rack=r1\nChecks: disk fails, last …: exit status 1\n\
                    Changes: web2 went out of service: check disk fails";
    assert!(fits(&said, expected), "{said}");
    let mut cluster = after(cluster, 30, |all| kill(all, &[3]));
    let view = status(&mut cluster, "web4");
    let titles: BTreeSet<String> = view.lists.iter().map(|list| list.title.to_string()).collect();
    assert_eq!(
        (view.headline.to_string(), titles),
        (
            "1 critical problem. web4 has failed.".to_owned(),
            ["About", "Changes", "Evidence"].map(str::to_owned).into()
        )
    );
    assert!(get(&mut cluster, 0, "/v1/status?node=web9").contains("no member is named \\\"web9\\\""));
}

#[test]
fn events_push_no_change_of_members_out() {
    let mut cluster = plain(20, |all| kill(all, &[3]));
    for number in 0..2000 {
        tell(
            &mut cluster,
            0,
            &Request::Event(UserEvent { name: format!("job{number}").into(), ..UserEvent::default() }),
        );
        cluster.pass(SECOND / 20);
    }
    let said = words(&status(&mut cluster, ""), |title| title == "Last");
    assert!(
        said.ends_with("\nLast: event job1999\nLast: web4 failed\nLast: web1 started its agent"),
        "{said}"
    );
}

#[test]
fn the_time_of_a_drain_outlives_the_agent() {
    let config = || {
        let mut config = config_of("web1", 1);
        config.node.snapshot = true;
        config
    };
    let before = after(Cluster::new([config()]), 200, |all| {
        all.local_client(0, CLIENT);
        drain(all, 0);
    });
    let mut cluster = Cluster::new([]);
    cluster.pass(Duration::from_hours(80));
    cluster.add(config(), Restored::parse(before.hosts[0].snapshot.bytes(), false));
    cluster.give(0, Input::Surroundings(villein_agent::io::ProcessEnv::default()));
    cluster.begin(0);
    assert!(
        words(&status(&mut cluster, ""), |title| title == "Out of service").ends_with("web1 drained 3 d ago")
    );
}

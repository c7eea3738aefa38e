//! States of a cluster, each with the text of `status` and the alerts that it must cause.

use crate::lab::cluster::{Cluster, config_of};
use crate::lab::{Configure, handlers};
use villein_agent::io::Input;
use villein_config::raw::{RawCheck, RawDuty, RawFile, RawService};
use villein_config::{File, Settings};
use villein_core::crypto::{Key, Keyring};
use villein_core::snapshot::Snapshot;
use villein_core::time::Duration;
use villein_model::io::{ChildStatus, ConfigFile, Printed, Service, Signal};
use villein_rpc::Request;
use villein_rpc::request::{
    self, Ability, Drain, DrainService, ForceLeave, Lock, LockState, TagChange, UserEvent,
};

pub(crate) const SECOND: Duration = Duration::from_secs(1);
pub(crate) const CLIENT: u64 = 1;
pub(crate) const HOSTS: usize = 6;
const KEYS: [&str; 2] = ["MDEyMzQ1Njc4OWFiY2RlZg==", "ZmVkY2JhOTg3NjU0MzIxMA=="];

/// Six hosts, `web1` to `web6`, of which the last three stand in one rack.
pub(crate) fn cluster(change: impl Fn(usize, &mut Settings)) -> Cluster {
    let config = |at: usize| {
        let mut config = config_of(&format!("web{}", at + 1), at as u8 + 1);
        config.node.native = true;
        config.node.tags.insert("rack".into(), if at < 3 { "r1" } else { "r2" }.into());
        config.process_env.service = Some(Service { unit: "villein.service".to_owned(), is_of_user: false });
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

pub(crate) fn after(mut cluster: Cluster, seconds: u32, change: impl FnOnce(&mut Cluster)) -> Cluster {
    change(&mut cluster);
    cluster.pass(SECOND * seconds);
    cluster
}

pub(crate) fn plain(seconds: u32, change: impl FnOnce(&mut Cluster)) -> Cluster {
    after(cluster(|_, _| ()), seconds, change)
}

pub(crate) fn send(cluster: &mut Cluster, at: usize, request: &Request) {
    cluster.request(at, CLIENT, 1, request);
}

pub(crate) fn kill(cluster: &mut Cluster, hosts: &[usize]) {
    for at in hosts {
        cluster.hosts[*at].exit = Some(1);
    }
}

/// Ends an agent while systemd has this job.
pub(crate) fn end(cluster: &mut Cluster, at: usize, job: &str) {
    cluster.give(at, Input::Signal(Signal::Interrupt));
    let (id, _) = cluster.hosts[at].programs.pop().expect("systemd is asked");
    let (status, output) = (ChildStatus::Exited(0), Printed { last: job.as_bytes(), ..Printed::default() });
    cluster.give(at, Input::ProgramEnded { id, status, output, errors: Printed::default() });
}

pub(crate) const SHUTDOWN: &str = "1 shutdown.target start waiting";

pub(crate) fn drain(cluster: &mut Cluster, at: usize) {
    send(cluster, at, &Request::Drain(Drain::default()));
}

/// These hosts have a file whose check refuses it once the members change.
fn with_files(hosts: &'static [usize]) -> Cluster {
    let file = RawFile {
        path: Some("/etc/web.json".into()),
        format: Some("json".into()),
        reload: Some("reload".into()),
        ..RawFile::default()
    };
    let cluster = cluster(|at, config| {
        config.add_entries(File {
            files: Vec::from_iter(hosts.contains(&at).then(|| file.clone())),
            ..File::default()
        });
    });
    after(cluster, 150, |cluster| {
        cluster.env.failing.insert("reload".to_owned());
        send(
            cluster,
            0,
            &Request::Tags(TagChange { tags: [("a".into(), "b".into())].into(), ..TagChange::default() }),
        );
    })
}

pub(crate) fn with_check() -> Cluster {
    let check = RawCheck {
        name: Some("disk".into()),
        command: Some("df".into()),
        failures: Some(1),
        ..RawCheck::default()
    };
    let cluster = cluster(|at, config| {
        config.add_entries(File {
            checks: Vec::from_iter((at == 1).then(|| check.clone())),
            ..File::default()
        });
    });
    after(cluster, 135, |cluster| cluster.env.failing.extend(["df".to_owned()]))
}

/// `web2` and `web3` offer the service `shop`, and `web4` has a file for the service with this name, if there is one.
fn with_shop(file_for: Option<&str>) -> Cluster {
    let shop = RawService { name: Some("shop".into()), port: Some(80), ..RawService::default() };
    let file = |service: &str| RawFile {
        path: Some("/etc/shop.json".into()),
        format: Some("json".into()),
        service: Some(service.into()),
        ..RawFile::default()
    };
    let cluster = cluster(|at, config| {
        config.add_entries(File {
            services: Vec::from_iter([1, 2].contains(&at).then(|| shop.clone())),
            ..File::default()
        });
        config.add_entries(File {
            files: Vec::from_iter(file_for.filter(|_| at == 3).map(file)),
            ..File::default()
        });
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
        let at = all.add(config, Snapshot::default());
        all.hosts[at].files.insert("/shop.j2".to_owned(), "{{ services.shop | length }}".into());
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
    send(
        cluster,
        at,
        &Request::DrainService(DrainService { name: "shop".into(), ..DrainService::default() }),
    );
}

fn shop_leaves(file_for: Option<&str>, seconds: u32) -> Cluster {
    after(with_shop(file_for), seconds, |all| (1..3).for_each(|at| send(all, at, &Request::Leave)))
}

fn with_handler() -> Cluster {
    let cluster = cluster(|at, config| {
        config.dynamic.handlers = handlers(if at == 2 { &["user=TOKEN=x deploy now"] } else { &[] });
    });
    after(cluster, 150, |cluster| {
        cluster.env.failing.insert("TOKEN=x deploy now".to_owned());
        send(cluster, 0, &Request::Event(UserEvent { name: "deploy".into(), ..UserEvent::default() }));
    })
}

/// These hosts vote, and `web2` and `web3` offer the duty `vip`.
fn with_voters(voters: [&str; 3]) -> Cluster {
    cluster(|at, config| {
        config.lease_voters = voters.map(Into::into).into();
        config.snapshot_path = Some("/snapshot".into());
        let vip = RawDuty { name: Some("vip".into()), run: Some("hold".into()), ..RawDuty::default() };
        config.add_entries(File {
            duties: Vec::from_iter([1, 2].contains(&at).then_some(vip)),
            ..File::default()
        });
    })
}

/// `web2` holds the duty.
fn with_duty(voters: [&str; 3]) -> Cluster {
    let lock = Lock { name: "vip".into(), at_most: 1, wait: true, ..Lock::default() };
    after(with_voters(voters), 2, |cluster| send(cluster, 1, &Request::Lock(lock)))
}

const VOTERS: [&str; 3] = ["web1", "web2", "web4"];

fn guard_reports(cluster: &mut Cluster, at: usize, state: Ability, why: &str) {
    let told = LockState { name: "vip".into(), state, why: why.into(), ..LockState::default() };
    cluster.request(at, CLIENT, 2, &Request::LockState(told));
}

fn with_new_key(has_keyring_file: bool) -> Cluster {
    let cluster = cluster(|at, config| {
        config.keyring_file = has_keyring_file.then(|| "/keyring".into());
        let key = Key::from_bytes(b"0123456789abcdef").expect("it has the length of one");
        config.node.keyring = Keyring::new(key, []).ok();
        config.dynamic.configured_key = Key::from_base64(KEYS[0]).ok().filter(|_| at < 2);
    });
    let key = || request::Key { key: KEYS[1].into() };
    let cluster = after(cluster, 5, |cluster| send(cluster, 0, &Request::InstallKey(key())));
    after(cluster, 5, |cluster| send(cluster, 0, &Request::UseKey(key())))
}

/// `web6` misses a key rotation, and returns with the old key.
pub(crate) fn with_locked_out(is_removed: bool) -> Cluster {
    let cluster = cluster(|_, config| {
        config.node.keyring = Keyring::new(Key::from_base64(KEYS[0]).expect("it is a key"), []).ok();
    });
    let cluster = after(cluster, 30, |all| all.hosts[5].side = 1);
    let key = |at: usize| request::Key { key: KEYS[at].into() };
    let removal = is_removed.then(|| Request::ForceLeave(ForceLeave { node: "web6".into(), prune: true }));
    let rotation = [Request::InstallKey(key(1)), Request::UseKey(key(1)), Request::RemoveKey(key(0))];
    let steps = removal.into_iter().chain(rotation);
    let cluster = steps.fold(cluster, |cluster, step| after(cluster, 10, |all| send(all, 0, &step)));
    after(cluster, 300, |all| all.hosts[5].side = 0)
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
pub(crate) type Row = (&'static str, fn() -> Cluster, &'static str, &'static [&'static str]);

pub(crate) const HEALTHY: &[Row] = &[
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
        || plain(5, |all| send(all, 5, &Request::Leave)),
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
    ("a completed key rotation", || with_new_key(true), "Nothing is wrong. All 6 hosts are alive.", &[]),
    (
        "a reload is accepted after a refused one",
        || after(after(with_seventh("{}"), 1, |all| reload(all, 6, "{")), 1, |all| reload(all, 6, "{}")),
        "Nothing is wrong. All 7 hosts are alive.\nServices: shop 2/2 healthy",
        &[],
    ),
    (
        "a change that needs a restart is undone",
        || after(plain(1, |all| reload(all, 2, r#"{"profile": "wan"}"#)), 1, |all| reload(all, 2, "{}")),
        "Nothing is wrong. All 6 hosts are alive.",
        &[],
    ),
    (
        "the configured key is updated after a rotation",
        || {
            let text = format!(r#"{{"encrypt_key": "{}"}}"#, KEYS[1]);
            after(with_new_key(false), 1, |all| (0..2).for_each(|at| reload(all, at, &text)))
        },
        "Nothing is wrong. All 6 hosts are alive.",
        &[],
    ),
    (
        "a removed host is locked out",
        || with_locked_out(true),
        "Nothing is wrong. All 5 hosts are alive.\nNotes: … locked out a sender at 127.0.0.6, …",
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
                send(all, 0, &Request::ForceLeave(ForceLeave { node: "web6".into(), prune: false }));
            })
        },
        "Nothing is wrong. All 5 hosts are alive.",
        &[],
    ),
];

pub(crate) const FAULTS: &[Row] = &[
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
        "the service manager refuses a reload",
        || plain(5, |all| all.give(2, Input::ReloadRejected)),
        "1 warning. All 6 hosts are alive.\nreload | on web3: failed 5 s ago: …",
        &["HostFault"],
    ),
    (
        "changes wait for a restart",
        || plain(1, |all| reload(all, 2, &format!(r#"{{"profile": "wan", "encrypt_key": "{}"}}"#, KEYS[0]))),
        "1 warning. All 6 hosts are alive.\nconfiguration | on web3: needs a restart to apply encrypt_key and profile",
        &["HostFault"],
    ),
    (
        "a restart would fail",
        || plain(1, |all| reload(all, 2, r#"{"profile": "fast", "log_level": "loud"}"#)),
        "1 warning. All 6 hosts are alive.\nconfiguration | on web3: has an error in log_level and profile, so the agent would fail to restart",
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
                guard_reports(all, 2, Ability::Unable, "its check fails with status 1");
            })
        },
        "1 warning. All 6 hosts are alive.\nvip | no standby: on web3, its check fails with status 1\nDuties: vip on web2",
        &["DutyNoStandby"],
    ),
    (
        "the quorum is lost",
        || {
            after(with_duty(["web1", "web5", "web6"]), 30, |all| {
                (4..6).for_each(|at| send(all, at, &Request::Leave));
            })
        },
        "1 critical problem. All 4 hosts are alive.\nquorum | lost: 1 of 3 voters available\nvip | no leader: no quorum…\n2 hosts | (web5 and web6) voter unavailable…",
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
        "1 critical problem. All 6 hosts are alive.\nweb.json | on web2: failing to update for 2 min: reload: exit status 1; the new file was kept, because reloading fails without it too…",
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
                    guard_reports(all, at, Ability::Unable, "its command exited with status 127");
                });
            })
        },
        "1 critical problem. All 6 hosts are alive.\nvip | no leader: on web2 and web3, its command exited with status 127\nvip | on web2 and web3: cannot run: its command exited with status 127",
        &["DutyOnNobody"],
    ),
    (
        "all hosts of a duty are drained",
        || after(with_voters(VOTERS), 5, |all| (1..3).for_each(|at| drain(all, at))),
        "1 critical problem. All 6 hosts are alive.\nvip | no leader: …\nOut of service: web2 drained 5 s ago\nOut of service: web3 drained 5 s ago",
        &["DutyOnNobody"],
    ),
    (
        "a duty leads again after a failure",
        || {
            after(with_duty(VOTERS), 2, |all| {
                guard_reports(all, 1, Ability::Unable, "its leader check failed");
            })
        },
        "1 warning. All 6 hosts are alive.\nvip | on web2: has recently failed: its leader check failed\nDuties: vip on web2",
        &["HostFault"],
    ),
    (
        "a stuck duty",
        || after(with_duty(VOTERS), 2, |all| guard_reports(all, 1, Ability::Stuck, "its stop has failed")),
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
        "1 warning. All 6 hosts are alive.\n2 hosts | (web1 and web2) the configured encrypt_key is not the cluster's primary key, so a new host could not join with it",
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
        "1 warning. All 6 hosts are alive.\nweb5 | flapping: failed and recovered 3 times…\nweb5 | agent stalled for … s, most recently 45 s ago",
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

pub(crate) const UNSURE: &[Row] = &[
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

pub(crate) fn get(cluster: &mut Cluster, at: usize, path: &str) -> String {
    cluster.browse(
        at,
        7,
        "127.0.0.1:40000",
        format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n").as_bytes(),
    );
    cluster.page(at, 7).split_once("\r\n\r\n").expect("it is answered at once").1.to_owned()
}

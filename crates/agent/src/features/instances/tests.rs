//! Registrations, and the state file.

use super::*;
use crate::cx::request::{AsSent, CheckAccess, CheckChange, HostChecks, KeptChecks};
use crate::cx::state_file::StateFiles;
use crate::cx::testing::{CLIENT, TestCx};
use crate::io::Action;
use villein_config::Settings;
use villein_config::entry::check::Method;
use villein_config::entry::service::ServiceRule;
use villein_core::catalog::{List, Lists};
use villein_core::time::Duration;
use villein_model::io::FileOp;
use villein_model::service::check_state::{CheckState, Status};
use villein_model::service::consul_check::{ConsulCheck, Heartbeat, Kind};
use villein_model::service::twin::Twin;
use villein_rpc::instances::Register;

/// The feature with a disk.
pub(super) struct Host {
    pub(super) feature: Instances,
    pub(super) test: TestCx,
    pub(super) file: Option<Vec<u8>>,
    run_file: Option<Vec<u8>>,
    is_disk_full: bool,
    writes: usize,
    /// What the health feature was last told.
    pub(super) discovered: Option<Vec<ServiceRule>>,
}

impl Host {
    pub(super) fn start(json: &str, boot: &str, file: Option<Vec<u8>>) -> Host {
        Host::start_at(None, json, boot, file)
    }

    fn start_at(uptime: Option<Duration>, json: &str, boot: &str, file: Option<Vec<u8>>) -> Host {
        let mut host = Host::new(uptime, json, boot, file);
        host.give(Input::ProcessStarted);
        host
    }

    fn new(uptime: Option<Duration>, json: &str, boot: &str, file: Option<Vec<u8>>) -> Host {
        let mut settings = Settings::of_json(json);
        settings.uptime_ahead = uptime;
        settings.snapshot_path = Some("snapshot".into());
        settings.node.addr = settings.node.addr.with_ip([10, 0, 0, 1].into());
        boot.clone_into(&mut settings.process_env.boot);
        let (feature, test) = (Instances::default(), TestCx::new(settings));
        Host { feature, test, file, run_file: None, is_disk_full: false, writes: 0, discovered: None }
    }

    /// The next agent, which has a run directory.
    fn next_with_run_dir(&mut self, run_file: Option<Vec<u8>>) -> Host {
        let mut host =
            Host { run_file, ..Host::new(Some(self.test.cx().uptime()), "{}", "1", self.file.clone()) };
        host.test.settings.process_env.run_files = "/run/a".into();
        host.give(Input::ProcessStarted);
        host
    }

    /// Gives an input and its tick, and performs the operations on files.
    pub(super) fn give(&mut self, input: Input<'_>) {
        let done = self.test.out.actions().count();
        self.feature.handle(input, &mut self.test.cx());
        self.feature.handle(Input::Tick, &mut self.test.cx());
        StateFiles::on_tick(&mut self.test.cx());
        let mut results = Vec::new();
        for action in self.test.out.actions().skip(done) {
            let (Action::File { id, path, .. } | Action::AppendFile { id, path, .. }) = action else {
                continue;
            };
            let is_on_disk = !path.starts_with("/run");
            let file = if is_on_disk { &mut self.file } else { &mut self.run_file };
            let result = match action {
                Action::File { op: FileOp::Read, .. } => Ok(file.clone().map(FileContents)),
                _ if is_on_disk && self.is_disk_full => Err("no space left on device"),
                change => {
                    self.writes += usize::from(is_on_disk);
                    apply(&change, file).map(|()| None)
                }
            };
            results.push((id, result));
        }
        for effect in &self.test.effects {
            if let Effect::Discovered(rules) = effect {
                self.discovered = Some(rules.iter().map(|rule| (**rule).clone()).collect());
            }
        }
        for (id, result) in results {
            self.give(Input::File(id, result));
        }
    }

    pub(super) fn pass(&mut self, seconds: u64) {
        self.test.advance(Duration::from_secs(seconds));
        self.give(Input::Tick);
    }

    /// Unlike `pass`, it gives each tick in time.
    fn run(&mut self, seconds: u64) {
        (0..seconds).for_each(|_| self.pass(1));
    }

    /// A host with TTLs of 20 s: on the registration `a`, and on the check of `b`.
    fn with_ttls() -> Host {
        let mut host = Host::start_at(Some(Duration::from_secs(100)), "{}", "1", None);
        let check = ConsulCheck::new("b".to_owned(), Kind::Ttl(Duration::from_secs(20)));
        let request = Register { name: "b".into(), id: "b".into(), port: 81, ..Register::default() };
        assert_eq!(
            host.ask(InstanceChange::Register(request.into(), vec![check], KeptChecks::All, None)),
            Ok(())
        );
        host.renew();
        host
    }

    fn renew(&mut self) {
        assert_eq!(self.register("a", 80, |request| request.ttl = "20s".into()), Ok(()));
        let change = CheckChange::Heartbeat(Heartbeat::Passing, String::new());
        let access = CheckAccess { of_registrations: true, of_host: HostChecks::None };
        assert_eq!(self.ask(InstanceChange::Check { id: "b".to_owned(), change, access }), Ok(()));
    }

    /// The next agent, which starts after this time.
    fn next(&mut self, seconds: u64) -> Host {
        Host::start_at(
            Some(self.test.cx().uptime() + Duration::from_secs(seconds)),
            "{}",
            "1",
            self.file.clone(),
        )
    }

    /// The seconds for which `a` and `b` stay in service without a renewal.
    fn lifetimes(mut self) -> [u32; 2] {
        let mut seconds = [0; 2];
        for _ in 0..60 {
            for rule in self.discovered.iter().flatten() {
                seconds[0] += u32::from(rule.endpoint.id == "a");
                seconds[1] += u32::from(
                    rule.checks.iter().any(|one| one.method == Method::Reported(Some(Heartbeat::Passing))),
                );
            }
            self.run(1);
        }
        seconds
    }

    fn ask(&mut self, change: InstanceChange) -> Result<(), RegisterError> {
        self.test.effects.clear();
        self.give(Input::Request(CLIENT, change));
        match self.test.responses()[..] {
            [Response::Done(Ok(()))] => Ok(()),
            [Response::Unregistered(error, _)] => Err(*error),
            ref others => panic!("{others:?}"),
        }
    }

    pub(super) fn register(
        &mut self,
        id: &str,
        port: u64,
        change: impl FnOnce(&mut Register),
    ) -> Result<(), RegisterError> {
        let mut request = Register { name: "web".into(), id: id.into(), port, ..Register::default() };
        change(&mut request);
        self.ask(InstanceChange::Register(request.into(), Vec::new(), KeptChecks::Added, None))
    }

    fn ids(&self) -> String {
        self.discovered.iter().flatten().map(|rule| &*rule.endpoint.id).collect::<Vec<_>>().join(" ")
    }
}

/// Changes a file as the driver does.
fn apply(change: &Action<'_>, file: &mut Option<Vec<u8>>) -> Result<(), &'static str> {
    match change {
        Action::AppendFile { tail, .. } => {
            let file = file.as_mut().filter(|file| file.len() as u64 == tail.offset);
            file.ok_or("another program has changed it")?.extend(&tail.bytes.0);
        }
        Action::File { op: FileOp::Keep(contents), .. } => *file = Some(contents.0.to_vec()),
        _ => *file = None,
    }
    Ok(())
}

#[test]
fn kept_registration_must_pass_again_after_a_boot() {
    const KEEP: &str = r#"{"keep_registrations": true}"#;
    for shuts_down in [false, true] {
        let mut host = Host::start(KEEP, "1", Host::with_ttls().file);
        if shuts_down {
            host.give(Input::HostShutsDown);
        }
        let booted = Host::start(KEEP, "2", host.file);
        assert_eq!((&*booted.ids(), booted.feature.report().dropped), ("b", &["web:a".to_owned()][..]));
        assert_eq!(booted.lifetimes(), [0, 0]);
    }
}

#[test]
fn consul_registration_outlasts_a_boot_and_awaits_its_port() {
    let mut host = Host::start("{}", "1", None);
    let (name, check) = ("web".into(), "none".into());
    let request = Register { name, id: "a".into(), port: 80, check, ..Register::default() };
    let sent = Some(Box::new(AsSent { tags: Vec::new(), address: String::new() }));
    assert_eq!(host.ask(InstanceChange::Register(request.into(), Vec::new(), KeptChecks::All, sent)), Ok(()));
    host.give(Input::HostShutsDown);

    let only_check = |host: &Host| host.discovered.as_ref().expect("it has started")[0].checks[0].clone();
    let booted = Host::start("{}", "2", host.file);
    let mut restarted = Host::start("{}", "2", booted.file);
    let check = only_check(&restarted);
    assert_eq!(check.method, Method::Listens(80));

    restarted.give(Input::CheckStates(&[Arc::new(CheckState {
        service: "web".to_owned(),
        instance: "a".to_owned(),
        identity: check.identity,
        kind: "tcp",
        schedule: None,
        status: Status::Passing,
        output: String::new(),
    })]));
    assert_eq!(only_check(&restarted).method, Method::Nothing, "it is as it was registered");
}

#[test]
fn clone_that_waits_for_a_hung_disk_withdraws_instances_once() {
    let mut settings = Settings::of_json("{}");
    settings.snapshot_path = Some("snapshot".into());
    settings.is_state_copied = true;
    let (mut feature, mut test) = (Instances::default(), TestCx::new(settings));
    feature.handle(Input::ProcessStarted, &mut test.cx());
    for expected in [0, 1, 1] {
        test.advance(INSTANCES_UNREAD / 2);
        feature.handle(Input::Tick, &mut test.cx());
        assert_eq!(
            test.effects.iter().filter(|effect| matches!(effect, Effect::WithdrawInstances)).count(),
            expected
        );
    }
    assert_eq!(feature.deadline(), None);
}

#[test]
fn start_that_waits_for_docker_withdraws_instances_only_after_a_boot() {
    let mut host = Host::start("{}", "1", None);
    assert_eq!(host.register("a", 80, |_| {}), Ok(()));
    for (boot, file, withdraws) in [("1", &host.file, false), ("2", &None, false), ("2", &host.file, true)] {
        let next = Host::start(r#"{"docker": "/run/docker.sock"}"#, boot, file.clone());
        assert_eq!(
            next.test.effects.iter().any(|effect| matches!(effect, Effect::WithdrawInstances)),
            withdraws
        );
    }
}

#[test]
fn a_registration_survives_a_restart_and_ends_with_the_boot() {
    let mut host = Host::start("{}", "1", None);
    assert_eq!((host.discovered.clone(), host.writes), (Some(Vec::new()), 0));
    assert_eq!(host.register("a", 80, |_| {}), Ok(()));
    assert_eq!(Host::start("{}", "1", host.file.clone()).ids(), "a");
    assert_eq!(Host::start("{}", "2", host.file.clone()).ids(), "");
    host.give(Input::HostShutsDown);
    assert_eq!(Host::start("{}", "1", host.file.clone()).ids(), "", "a soft reboot keeps the boot ID");
    let mut next = Host::start("{}", "2", host.file);
    assert_eq!(next.feature.report().dropped, ["web:a"]);
    assert_eq!(next.register("b", 80, |_| {}), Ok(()));
    assert_eq!(next.feature.report().dropped, [""; 0]);
}

#[test]
fn ttl_with_unknown_uptime_renews_without_a_write_and_resets_after_a_restart() {
    let mut host = Host::start("{}", "1", None);
    for _ in 0..3 {
        assert_eq!(host.register("a", 80, |request| request.ttl = "10s".into()), Ok(()));
        host.run(9);
    }
    assert_eq!((&*host.ids(), host.writes), ("a", 1));
    let mut next = Host::start("{}", "1", host.file.clone());
    next.run(9);
    assert_eq!(
        (&*next.ids(), next.feature.deadline()),
        ("a", Some(next.test.clock.now + Duration::from_secs(1)))
    );
    next.pass(1);
    assert_eq!((&*next.ids(), next.file), ("", None));
}

#[test]
fn registration_replaces_only_another_registration() {
    let mut host = Host::start(r#"{"services": [{"name": "web", "port": 80}]}"#, "1", None);
    assert_eq!(host.register("", 81, |_| {}), Err(RegisterError::Conflict));
    assert_eq!(host.register("a", 80, |_| {}), Err(RegisterError::Conflict));
    assert_eq!(host.register("b", 81, |_| {}), Ok(()));
    assert_eq!(host.register("c", 82, |_| {}), Ok(()));
    assert_eq!(host.register("a", 82, |_| {}), Ok(()));
    assert_eq!(host.register("web", 81, |_| {}), Err(RegisterError::Conflict), "b is put back");
    assert_eq!(host.register("a", 0, |_| {}), Err(RegisterError::Invalid));
    assert_eq!(host.ask(InstanceChange::Deregister("web".into())), Err(RegisterError::Conflict));
    assert_eq!(host.ask(InstanceChange::Deregister("c".into())), Err(RegisterError::Unknown));
    assert_eq!(host.ids(), "a b");
    let next = Host::start(r#"{"services": [{"name": "db", "id": "a", "port": 1}]}"#, "1", host.file);
    assert_eq!((&*next.ids(), &*next.feature.report().rejected[0].subject), ("b", "registration a"));
}

#[test]
fn reload_that_takes_the_place_or_the_id_of_an_unchanged_registration_displaces_it() {
    let mut host = Host::start("{}", "1", None);
    for (id, port) in [("a", 80), ("b", 81), ("c", 82)] {
        assert_eq!(host.register(id, port, |_| {}), Ok(()));
    }

    let files = r#"{"services": [{"name": "WEB", "port": 80}, {"name": "db", "id": "c", "port": 1}]}"#;
    for (json, expected) in [(files, "b"), ("{}", "a b c")] {
        host.test.settings.dynamic.services = Settings::of_json(json).dynamic.services;
        host.give(Input::Reload);
        assert_eq!(host.ids(), expected);
    }
}

#[test]
#[ignore = "slow"]
fn the_limits_of_a_host_leave_room_for_its_configuration() {
    let mut host = Host::start(r#"{"services": [{"name": "db", "port": 80}]}"#, "1", None);
    let pad = |bytes: usize| {
        move |request: &mut Register| drop(request.tags.insert("x".into(), "y".repeat(bytes).into()))
    };
    assert_eq!([host.register("a", 1, pad(30_000)), host.register("b", 2, pad(30_000))], [Ok(()), Ok(())]);
    assert_eq!(host.register("c", 3, pad(30_000)), Err(RegisterError::Full));
    assert_eq!(host.register("a", 1, pad(40_000)), Err(RegisterError::Full), "it would displace b");
    for port in 3..256 {
        assert_eq!(host.register(&port.to_string(), port, |_| {}), Ok(()));
    }
    assert_eq!(host.register("z", 999, |_| {}), Err(RegisterError::Full));
}

#[test]
fn a_full_cluster_refuses_only_new_instances() {
    let mut host = Host::start("{}", "1", None);
    assert_eq!(host.register("a", 1, |_| {}), Ok(()));
    let listed = |id: usize| villein_model::service::testing::endpoint(&format!("+db:{id}:1")).listed();
    let list = List::new((0..250).map(listed).collect()).expect("it fits");
    host.test.lists =
        (0..Lists::LIMIT.instances / 250).map(|at| (at.to_string().into(), list.clone())).collect();
    assert_eq!(
        [host.register("b", 2, |_| {}), host.register("a", 3, |_| {})],
        [Err(RegisterError::Full), Ok(())]
    );
}

#[test]
fn unstored_deregistration_is_confirmed_only_once_it_is_stored() {
    let through_consul: fn() -> InstanceChange = || InstanceChange::DeregisterOne("a".to_owned());
    let by_command: fn() -> InstanceChange = || InstanceChange::Deregister("a".into());
    for (removal, when_stored) in [(through_consul, Ok(())), (by_command, Err(RegisterError::Unknown))] {
        let mut host = Host::start("{}", "1", None);
        assert_eq!([host.register("a", 80, |_| {}), host.register("b", 81, |_| {})], [Ok(()); 2]);
        host.is_disk_full = true;
        for _ in 0..3 {
            assert_eq!((host.ask(removal()), &*host.ids()), (Err(RegisterError::NotStored), "b"));
        }

        host.is_disk_full = false;
        assert_eq!(host.ask(removal()), when_stored);
        assert_eq!(Host::start("{}", "1", host.file).ids(), "b");
    }
}

/// Release 0.8.0 stores this after two registrations have swapped their ports.
#[test]
fn stored_instance_gives_up_the_id_of_a_registration_elsewhere() {
    let file = concat!(
        r#"{"format":1,"boot":"1","registrations":[{"name":"web","id":"a","port":81,"check":"none"},"#,
        r#"{"name":"web","id":"b","port":80,"check":"none"}],"containers":{},"images":{},"#,
        r#""twins":{"a":{"instance":"a_1-f8cc4da0","order":0},"b":{"instance":"a","order":1}}}"#,
    );
    let mut host = Host::start("{}", "1", Some(file.into()));
    let is_renamed =
        |effect: &Effect| matches!(effect, Effect::Renamed(ids) if ids.len() == 1 && ids["a"] == "b");
    assert!(host.test.effects.iter().any(is_renamed));

    assert_eq!((host.ask(InstanceChange::Deregister("a".into())), &*host.ids()), (Ok(()), "b"));
}

#[test]
fn unstored_registration_is_reported_as_active() {
    let mut host = Host::start("{}", "1", None);
    host.is_disk_full = true;
    for _ in 0..2 {
        assert_eq!((host.register("a", 80, |_| {}), &*host.ids()), (Err(RegisterError::NotStored), "a"));
    }
    assert!(host.test.state_files.failures().next().is_some());
    host.is_disk_full = false;
    host.pass(10);
    assert!(host.test.state_files.failures().next().is_none());
    assert_eq!(Host::start("{}", "1", host.file).ids(), "a");
}

#[test]
fn ttl_after_a_restart_gets_a_short_grace() {
    for (downtime, left) in [(1, 20), (15, 15), (29, 1), (30, 0)] {
        assert_eq!(Host::with_ttls().next(downtime).lifetimes(), [left; 2], "{downtime}");
    }
    let effects = Host::with_ttls().next(30).test.effects;
    assert_eq!(
        effects.iter().filter(|one| matches!(one, Effect::Discovered(_))).count(),
        1,
        "nothing passes briefly"
    );
}

#[test]
fn ttl_after_many_restarts_gets_one_grace() {
    assert_eq!((0..9).fold(Host::with_ttls(), |mut host, _| host.next(3)).lifetimes(), [3; 2]);
}

#[test]
fn ttl_after_a_leave_gets_no_grace() {
    let mut host = Host::with_ttls();
    host.give(Input::StopsForGood);
    assert_eq!(host.next(5).lifetimes(), [15, 0]);
    let mut next = host.next(5);
    next.renew();
    assert_eq!(next.lifetimes(), [20; 2]);
}

#[test]
fn ttl_does_not_count_a_stall() {
    let mut host = Host::with_ttls();
    host.run(19);
    host.pass(100);
    assert_eq!(host.lifetimes(), [1; 2]);
}

#[test]
fn ttl_with_constantly_late_ticks_still_expires() {
    let mut host = Host::with_ttls();
    (0..21).for_each(|_| host.pass(2));
    assert_eq!(host.lifetimes(), [0; 2]);
}

#[test]
fn ttl_renewals_share_writes_and_are_stored_at_the_exit() {
    let mut host = Host::with_ttls();
    host.writes = 0;
    for _ in 0..53 {
        host.run(1);
        host.renew();
    }
    assert_eq!((host.writes, host.next(20).lifetimes()), (10, [6; 2]));
    host.give(Input::Close);
    assert_eq!(host.next(20).lifetimes(), [10; 2]);
}

#[test]
fn ttl_renewals_on_a_full_disk_succeed() {
    let mut host = Host::with_ttls();
    host.is_disk_full = true;
    for _ in 0..5 {
        host.run(10);
        host.renew();
    }
    assert_eq!(host.lifetimes(), [20; 2]);
}

#[test]
fn heartbeats_write_only_to_the_run_dir_and_its_loss_ends_no_instance() {
    let mut host = Host::with_ttls().next_with_run_dir(None);
    let writes = host.writes;
    for _ in 0..5 {
        host.renew();
        host.run(15);
    }
    assert_eq!(host.writes, writes);

    // Five seconds are left, and a restart adds ten.
    assert_eq!(host.next_with_run_dir(host.run_file.clone()).lifetimes(), [15; 2]);
    assert_eq!(host.next_with_run_dir(None).lifetimes(), [20; 2]);

    host.give(Input::Close);
    assert_eq!(host.next(0).lifetimes(), [15; 2]);
}

/// Never change these texts: after a crash of release 0.7.0, the next agent finds them.
#[test]
fn deadlines_of_0_7_decode_and_are_stored_unchanged() {
    let deadlines = Deadlines {
        registrations: [("web".to_owned(), Duration::new(1, 2))].into_iter().collect(),
        checks: [("ttl".to_owned(), Duration::new(3, 4))].into_iter().collect(),
    };
    let file = r#"{"registrations":{"web":{"secs":1,"nanos":2}},"checks":{"ttl":{"secs":3,"nanos":4}}}"#;
    assert_eq!(serde_json::to_string(&deadlines).expect("keys are strings"), file);
    assert_eq!(serde_json::from_str(file).ok(), Some(deadlines));

    let saved = || Saved { has_moved_deadlines: true, ..Saved::default() };
    let file = br#"{"format":1,"boot":"b","registrations":[],"containers":{},"images":{},"has_moved_deadlines":true}"#;
    assert_eq!(saved().encode("b"), file);
    assert_eq!(Saved::decode(file, "b", false), Some(saved()));
}

/// Never change this text: the state files of release 0.8.0 have it.
#[test]
fn twins_and_loopback_checks_of_0_8_decode_and_are_stored_unchanged() {
    let check = ConsulCheck::new("disk".to_owned(), Kind::Ttl(Duration::new(1, 2)));
    let saved = || Saved {
        host_checks: vec![ConsulCheck { is_by_loopback: true, ..check.clone() }],
        twins: [("b".to_owned(), Twin { instance: "a".to_owned(), order: 3 })].into_iter().collect(),
        ..Saved::default()
    };
    let file = concat!(
        r#"{"format":1,"boot":"b","registrations":[],"containers":{},"images":{},"#,
        r#""host_checks":[{"id":"disk","name":"","notes":"","kind":{"Ttl":{"secs":1,"nanos":2}},"status":null,"#,
        r#""remove_after":null,"is_added":false,"is_by_loopback":true}],"twins":{"b":{"instance":"a","order":3}}}"#,
    );
    assert_eq!(String::from_utf8_lossy(&saved().encode("b")), file);
    assert_eq!(Saved::decode(file.as_bytes(), "b", false), Some(saved()));
}

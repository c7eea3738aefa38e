//! How long drains last: through absences, restarts, boots, steps of the clock and upgrades.

use super::*;
use crate::cx::testing::{CLIENT, TestCx};
use crate::features::health::{Health, Input};
use crate::io::Action;
use std::sync::Arc;
use villein_config::Settings;
use villein_config::entry::registration;
use villein_config::entry::service::ReportedState;
use villein_core::snapshot::Restored;
use villein_core::time::Instant;
use villein_model::io::{FileContents, FileOp};
use villein_model::service::State;
use villein_rpc::instances::Register;

const DB: &str = r#"{"services": [{"name": "db", "port": 1}]}"#;
const SECOND: Duration = Duration::from_secs(1);

/// What release 0.4 keeps of the snapshot's marks.
const BY_0_4: &str = "service ~ drained; service *~ drained";

/// `SNAPSHOT.drains` with the drains of two instances and two services. The second instance is absent.
fn backup() -> Vec<u8> {
    let rules =
        [("web", "a"), ("api", "b"), ("db", "c"), ("web", "absent")].map(|(name, id)| registered(name, id));
    let mut host = Host::new(DB);
    host.with(&rules);
    for target in ["@a", "api", "db", "@absent"] {
        host.drain(target);
    }
    host.with(&rules[..3]);

    let is_kept = |part: &&str| part.starts_with("service @") || part.starts_with("service *");
    let parts: Vec<&str> = host.health.stored.split("; ").filter(is_kept).collect();
    format!("villein drains 1\n{}\n", parts.join("; ")).into_bytes()
}

/// The health feature with a disk.
struct Host {
    health: Health,
    test: TestCx,
    file: Option<Vec<u8>>,
}

impl Host {
    fn new(json: &str) -> Host {
        Host::start(json, "", None, ("1", 100), 10_000)
    }

    fn start(
        json: &str,
        stored: &str,
        file: Option<Vec<u8>>,
        (boot, uptime): (&str, u32),
        today: i64,
    ) -> Host {
        let mut settings = Settings::of_json(json);
        (settings.snapshot_path, settings.uptime_ahead) = (Some("snapshot".into()), Some(SECOND * uptime));
        boot.clone_into(&mut settings.process_env.boot);
        let restored = Restored { drained: stored.into(), ..Restored::default() };
        let health = Health::new(&mut settings, &restored, Instant::ORIGIN);
        let mut host = Host { health, test: TestCx::new(settings), file };
        host.test.clock.unix_seconds = today;
        host.give(Input::BootKnown);
        host.give(Input::ProcessStarted);
        host
    }

    fn rebooted(&self, json: &str) -> Host {
        Host::start(json, &self.health.stored, self.file.clone(), ("2", 5), self.test.clock.unix_seconds)
    }

    fn give(&mut self, input: Input<'_>) {
        let done = self.test.out.actions().count();
        self.health.handle(input, &mut self.test.cx());
        self.health.handle(Input::Tick, &mut self.test.cx());
        let operation = self.test.out.actions().skip(done).find(|one| matches!(one, Action::File { .. }));
        let Some(Action::File { id, op, .. }) = operation else { return };
        match op {
            FileOp::Keep(_) => panic!("the file is only read and removed"),
            FileOp::Remove => self.file = None,
            _ => {}
        }
        self.give(Input::File(id, &Ok(self.file.clone().map(FileContents))));
    }

    fn pass(&mut self, time: Duration) {
        self.test.clock.now = self.test.clock.now + time;
        self.test.clock.unix_seconds += time.as_secs() as i64;
        self.give(Input::Tick);
    }

    fn drain(&mut self, target: &str) {
        self.give(Input::DrainService(CLIENT, &target.into(), Some(Drain::default())));
    }

    /// Discovers these instances, and returns the IDs of all that are drained.
    fn with(&mut self, rules: &[ServiceRule]) -> String {
        let rules: Vec<_> = rules.iter().cloned().map(Arc::new).collect();
        self.give(Input::Discovered(&rules));
        let announced = self.health.services.announced().map(|one| &one.endpoint);
        let drained = announced.filter(|one| one.service.state == State::Drained);
        drained.map(|one| &*one.id).collect::<Vec<_>>().join(" ")
    }
}

fn registered(service: &str, id: &str) -> ServiceRule {
    let request = Register {
        name: service.into(),
        id: id.into(),
        port: 80,
        check: "none".into(),
        ..Register::default()
    };
    registration::parse(&request, Source::Registration, [127, 0, 0, 1].into()).expect("it is valid").0
}

fn container(id: &str, number: u64) -> ServiceRule {
    let source = Source::Container {
        is_verified: true,
        main: None,
        identity: (number, 0),
        run: number.to_string(),
        state: ReportedState::Running,
    };
    ServiceRule { source, ..registered("web", id) }
}

#[test]
fn registration_drain_outlasts_absence_and_boot_but_not_deregistration() {
    let (mut host, rules) = (Host::new("{}"), [registered("web", "a")]);
    host.with(&rules);
    host.drain("@a");
    assert_eq!([host.with(&[]), host.with(&rules)], ["", "a"]);
    let mut host = host.rebooted("{}");
    assert_eq!([host.with(&[]), host.with(&rules), host.with(&[])], ["", "a", ""]);
    host.give(Input::Removed(&Removal::Registration("a".to_owned())));
    assert!(!host.health.stored.contains("@a"), "{}", host.health.stored);
    assert_eq!(host.with(&rules), "");
}

fn twin(id: &str, instance: &str) -> ServiceRule {
    let twin = villein_model::service::twin::Twin::first(instance);
    ServiceRule { twin: Some(twin), ..registered("web", id) }
}

#[test]
fn drain_of_a_twin_is_stored_under_its_instance_and_follows_it_after_a_boot() {
    let mut host = Host::new("{}");
    host.with(&[twin("a", "a"), twin("b", "a")]);
    host.drain("@b");
    let stored = &host.health.stored;
    assert!(stored.contains("service @a drained; ") && stored.contains("service @a follows b"), "{stored}");

    let mut host = host.rebooted("{}");
    assert_eq!([host.with(&[]), host.with(&[registered("web", "a"), registered("web", "b")])], ["", "b"]);
}

#[test]
fn stored_drain_stays_with_an_instance_that_is_renamed_at_the_start() {
    let mut host = Host::new("{}");
    host.with(&[registered("web", "a")]);
    host.drain("@a");

    let mut host = host.rebooted("{}");
    host.give(Input::Renamed(&[("a".to_owned(), "b".to_owned())].into()));
    assert_eq!(host.with(&[twin("a", "a_1"), registered("web", "b")]), "b");
}

#[test]
fn container_drain_stays_with_its_container_until_that_is_removed() {
    let mut host = Host::new("{}");
    host.with(&[container("a", 1)]);
    host.drain("@a");
    assert_eq!([host.with(&[]), host.with(&[container("a", 1)])], ["", "a"]);
    assert_eq!(host.with(&[container("a", 2)]), "");
    let mut host = host.rebooted("{}");
    assert_eq!(host.with(&[container("a", 2), container("old", 1)]), "old");
    host.with(&[]);
    host.give(Input::Removed(&Removal::Container(1)));
    assert!(!host.health.stored.contains("drained"), "{}", host.health.stored);
}

#[test]
fn configured_drain_ends_with_its_entry() {
    for target in ["db", "@db"] {
        let mut host = Host::new(DB);
        host.drain(target);
        assert_eq!(host.rebooted(DB).with(&[]), "db");
        let mut host = host.rebooted("{}");
        host.with(&[]);
        assert_eq!(host.rebooted(DB).with(&[]), "");
    }
}

#[test]
fn absent_drain_expires_in_time_despite_a_boot() {
    let (early, late) = (ABSENT_DRAIN / 3, ABSENT_DRAIN / 2);
    for (target, rest, drained) in
        [("@a", early, "a"), ("@a", late, ""), ("web", early, "a"), ("web", late, "")]
    {
        let (mut host, rules) = (Host::new("{}"), [registered("web", "a")]);
        host.with(&rules);
        host.drain(target);
        host.pass(ABSENT_DRAIN);
        host.with(&[]);
        host.pass(ABSENT_DRAIN / 2);
        let mut host = host.rebooted("{}");
        host.with(&[]);
        host.pass(rest);
        assert_eq!(host.with(&rules), drained, "{target}");
        host.pass(ABSENT_DRAIN);
        assert_eq!(host.with(&rules), drained, "the return of {target} stops the timer");
    }
}

#[test]
fn absent_drains_over_the_limit_lose_the_oldest() {
    let (mut drains, mut test) = (Drains::default(), Host::new("{}").test);
    for id in (0..=ABSENT_DRAINS).rev() {
        test.advance(SECOND);
        let instance = format!("@{id}");
        drains.set(
            &instance,
            &instance,
            Drain::default(),
            &DrainReason::default(),
            DrainKind::Ordinary,
            Now::of(&test.cx()),
        );
        let service = format!("s{id}");
        drains.set(
            &service,
            &service,
            Drain::default(),
            &DrainReason::default(),
            DrainKind::Ordinary,
            Now::of(&test.cx()),
        );
        drains.follow(&[registered(&service, "a")].iter(), Some(Now::of(&test.cx())));
        drains.follow(&[].iter(), Some(Now::of(&test.cx())));
    }
    let oldest = ["s", "@"].map(|prefix| (format!("{prefix}{ABSENT_DRAINS}"), Expiry::TooManyAbsent));
    assert_eq!(drains.expire(Now::of(&test.cx())).0, oldest);
    assert_eq!(drains.iter().count(), 2 * ABSENT_DRAINS);
}

#[test]
fn timed_drain_ignores_clock_steps_also_across_a_restart() {
    for step in [3600, -3600] {
        let (mut host, drain) = (Host::new(DB), Some(Drain { until: Some(10_600) }));
        host.give(Input::DrainHost(CLIENT, drain));
        host.give(Input::DrainService(CLIENT, &"db".into(), drain));
        assert!(!host.health.report().has_clock_stepped(host.test.clock));
        host.test.clock.unix_seconds += step;
        assert!(host.health.report().has_clock_stepped(host.test.clock));
        host.pass(SECOND * 100);
        assert_eq!(Drain::read(&host.health.stored), Some(Drain { until: Some(10_600 + step) }));

        let mut host = Host::start(DB, &host.health.stored, None, ("1", 300), 10_200 + 2 * step);
        host.pass(SECOND * 399);
        assert_eq!((&*host.with(&[]), host.health.report().is_in_service()), ("db", false));
        host.pass(SECOND);
        assert_eq!((&*host.with(&[]), host.health.report().is_in_service()), ("", true));
    }
}

#[test]
fn service_drain_covers_and_stores_every_spelling() {
    let (mut host, rules) = (Host::new(DB), [registered("Db", "a"), registered("web", "A")]);
    host.with(&rules);
    host.drain("DB");
    assert_eq!(host.with(&rules), "db a");
    for part in ["service db drained", "service Db drained", "service *Db drained"] {
        assert!(host.health.stored.contains(part), "{}", host.health.stored);
    }
    let mut host = host.rebooted(DB);
    assert_eq!(host.with(&rules), "db a");
    host.give(Input::DrainService(CLIENT, &"dB".into(), None));
    host.drain("@A");
    assert_eq!(host.with(&rules), "A", "IDs keep their case");
}

#[test]
fn backup_restores_only_what_the_older_release_could_not_keep() {
    let rules =
        [("web", "a"), ("api", "b"), ("db", "c"), ("web", "absent")].map(|(name, id)| registered(name, id));
    for (stored, drained) in [
        ("", "a b absent"),
        ("service db drained", "db a b c absent"),
        (BY_0_4, "absent"),
        (&format!("service @c drained; {BY_0_4}"), "c absent"),
        (&format!("{BY_0_4}; drains complete"), ""),
    ] {
        let mut upgraded = Host::start(DB, stored, Some(backup()), ("1", 200), 10_100);
        assert_eq!(upgraded.with(&rules), drained, "{stored}");
    }
}

#[test]
fn backup_is_removed_once_the_stored_snapshot_has_its_drains() {
    let host = Host::start(DB, "", Some(backup()), ("1", 200), 10_100);
    assert!(host.file.is_some(), "a crash could still lose the snapshot's new line");

    let mut host = host.rebooted(DB);
    assert_eq!(host.with(&[registered("web", "a")]), "a");
    assert_eq!(host.file, None);
}

#[test]
fn backup_that_cannot_be_removed_revives_no_ended_drain() {
    let rules = [registered("web", "a")];
    let mut host = Host::start(DB, "", Some(backup()), ("1", 200), 10_100);
    assert_eq!(host.with(&rules), "a");
    host.give(Input::DrainService(CLIENT, &"@a".into(), None));
    assert_eq!(host.file, None);

    for _ in 0..2 {
        host.file = Some(backup());
        host = host.rebooted(DB);
        assert_eq!(host.with(&rules), "");
    }
}

#[test]
fn reason_outlasts_renewal_boot_and_rename_but_not_its_drain() {
    let reasons = |host: &Host| {
        host.health.report().drain_reasons().map(|(name, why)| why.after(&name)).collect::<Vec<_>>()
    };
    let mut host = Host::new(DB);
    host.with(&[container("a", 1)]);
    for (target, why) in [("", "x; boot 2"), ("@a", "y"), ("db", "z")] {
        host.give(Input::DrainWithReason(
            CLIENT,
            &target.into(),
            Drain::default(),
            &DrainReason::new(why.as_bytes()),
        ));
    }
    host.drain("db");
    let mut host = host.rebooted(DB);
    host.with(&[container("b", 1)]);
    assert_eq!(reasons(&host), [" (reason: x; boot 2)", "web:b (reason: y)", "db (reason: z)"]);
    host.give(Input::DrainService(CLIENT, &"db".into(), None));
    host.drain("db");
    assert_eq!(reasons(&host)[2], "db");
}

use super::*;
use crate::text::time::time;
use proptest::prelude::*;
use std::collections::BTreeSet;

const MINUTE: i64 = 60;
const HOUR: i64 = 3600;
const DAY: i64 = 86_400;

/// 2027-01-01 00:00 UTC.
const START: i64 = 1_798_761_600;

/// A file of rules that has no transitions, and the rule of Central Europe for all times.
fn berlin() -> Zone {
    let counts = [0u32, 0, 0, 0, 1, 4].map(u32::to_be_bytes);
    let block =
        [b"TZif2", &[0; 15][..], counts.as_flattened(), &3600i32.to_be_bytes(), b"\0\0CET\0"].concat();
    let file = [&block, &block, &b"\nCET-1CEST,M3.5.0,M10.5.0/3\n"[..]].concat();
    Zone::parse("Europe/Berlin", &file).expect("it is valid")
}

struct Host {
    name: &'static str,
    schedule: Schedule,
    zone: Zone,
    since: i64,
}

impl Host {
    fn new(name: &'static str, schedule: &str, since: i64) -> Host {
        Host { name, schedule: Schedule::parse(schedule).expect("it is valid"), zone: Zone::default(), since }
    }

    fn plan(&self) -> Plan<'_> {
        Plan { host: self.name, schedule: &self.schedule, zone: &self.zone, since: self.since }
    }

    fn declare(&self) -> Record {
        let mut record = Record::default();
        record.keep(self.plan(), self.since);
        record
    }

    /// Runs the job if it is due, and returns the instant.
    fn run(&self, record: &mut Record, now: i64, outcome: Outcome) -> Option<i64> {
        let lease = record.runs.first().map_or(1, |run| run.lease + 1);
        record.claim(self.plan(), lease, now).then_some(())?;
        record.finish(self.name, lease, outcome, now);
        record.runs[0].scheduled
    }

    fn succeed(&self, record: &mut Record, now: i64) -> Option<i64> {
        self.run(record, now, Outcome::Succeeded)
    }
}

fn reported(record: &Record, now: i64) -> Option<String> {
    Some(record.fault(now, |host| host != "dead")?.problem("backup", now).sentence())
}

#[test]
fn invalid_schedule_names_its_mistake() {
    for (text, expected) in [
        ("", "must have five fields, but has 0"),
        ("0 0 3 * * *", "must have five fields, but has 6"),
        ("0 3 * * * root", "must have five fields, but has 6"),
        ("0 24 * * *", "is not valid"),
        ("@reboot", "is not valid"),
        ("0 0 30 2 *", "names a day that does not exist"),
    ] {
        let error = Schedule::parse(text).expect_err(text);
        assert!(error.starts_with(expected), "{text}: {error}");
    }
}

#[test]
fn schedule_follows_cron() {
    for (text, expected) in [
        (" 0\t3  * * *", "2027-01-01T03:00:00Z"),
        ("*/15 * * * *", "2027-01-01T00:15:00Z"),
        ("@daily", "2027-01-02T00:00:00Z"),
        ("0 3 * * mon-wed", "2027-01-04T03:00:00Z"),
        ("0 3 * * 7", "2027-01-03T03:00:00Z"),
        ("0 3 15 * 2", "2027-01-05T03:00:00Z"),
        ("0 0 29 2 *", "2028-02-29T00:00:00Z"),
    ] {
        let next = Schedule::parse(text).expect(text).after(START, &Zone::default());
        assert_eq!(next.map(time).as_deref(), Some(expected), "{text}");
    }
}

#[test]
fn fixed_time_runs_once_when_the_clocks_change() {
    let (spring, autumn) = (START + 85 * DAY + 23 * HOUR, START + 302 * DAY + 23 * HOUR);
    for (text, from, expected) in [
        ("30 2 * * *", spring, ["2027-03-28T01:00:00Z", "2027-03-29T00:30:00Z", "2027-03-30T00:30:00Z"]),
        ("30 2 * * *", autumn, ["2027-10-31T00:30:00Z", "2027-11-01T01:30:00Z", "2027-11-02T01:30:00Z"]),
        ("30 * * * *", autumn, ["2027-10-30T23:30:00Z", "2027-10-31T00:30:00Z", "2027-10-31T01:30:00Z"]),
    ] {
        let host = Host { zone: berlin(), ..Host::new("a", text, from) };
        let mut record = host.declare();
        let ticks = (0..4 * DAY).step_by(5 * MINUTE as usize);
        let instants = ticks.filter_map(|passed| host.succeed(&mut record, from + passed));
        assert_eq!(instants.take(3).map(time).collect::<Vec<_>>(), expected, "{text}");
    }
}

#[test]
fn zone_name_stays_in_its_directory() {
    assert_eq!(zone_file("Etc/GMT+1"), Some("/usr/share/zoneinfo/Etc/GMT+1".into()));
    for name in ["", "/etc/passwd", "../a", "Europe/", "Europe/New York"] {
        assert_eq!(zone_file(name), None, "{name}");
    }
}

#[test]
fn one_run_catches_up_after_an_outage() {
    let host = Host::new("a", "0 3 * * *", START);
    let mut record = host.declare();
    assert_eq!(host.succeed(&mut record, START + 3 * HOUR), Some(START + 3 * HOUR));
    assert_eq!(reported(&record, START + DAY + 3 * HOUR + 9 * MINUTE), None);

    let back = START + 3 * DAY + 9 * HOUR;
    let missed = "job backup missed its run of 2027-01-02 03:00:00 UTC";
    assert_eq!(reported(&record, back).as_deref(), Some(missed));

    let host = Host { since: back, ..host };
    assert!(record.claim(host.plan(), 2, back));
    assert_eq!(reported(&record, back), Some(format!("{missed}: a is running it")));
    record.finish("a", 2, Outcome::Succeeded, back);
    assert_eq!((record.runs[0].scheduled, reported(&record, back)), (Some(back - 6 * HOUR), None));
    assert_eq!(host.succeed(&mut record, back + HOUR), None);
}

#[test]
fn job_that_has_never_run_does_not_catch_up_but_is_reported() {
    let host = Host::new("a", "0 3 * * *", START);
    let mut record = host.declare();

    let host = Host { since: START + 3 * HOUR + MINUTE, ..host };
    for now in [host.since, host.since + HOUR] {
        record.keep(host.plan(), now);
        assert!(!record.is_due(host.plan(), now));
    }
    assert_eq!(record.next, Some(START + DAY + 3 * HOUR));
    assert!(
        reported(&record, START + 5 * HOUR).is_some_and(|text| text.contains("missed its run of 2027-01-01"))
    );

    // An operator's run must not bring the missed one back.
    record.requested = Some(START + 5 * HOUR);
    assert!(!record.is_due(host.plan(), START + 6 * HOUR), "the request has expired");
    record.requested = Some(START + 6 * HOUR);
    assert_eq!(host.succeed(&mut record, START + 6 * HOUR), None);
    assert!(!record.is_due(host.plan(), START + 6 * HOUR) && record.runs.len() == 1);
    assert_eq!(reported(&record, START + 6 * HOUR), None);
}

#[test]
fn new_schedule_has_no_past() {
    let old = Host::new("a", "0 3 * * *", START);
    let mut record = old.declare();
    old.succeed(&mut record, START + 3 * HOUR);

    let now = START + 12 * HOUR + MINUTE;
    let new = Host::new("a", "0 12 * * *", now);
    assert!(!record.is_due(new.plan(), now));
    record.keep(new.plan(), now);
    assert!(!record.is_due(new.plan(), now));
    assert_eq!((record.next, reported(&record, now + HOUR)), (Some(START + DAY + 12 * HOUR), None));
}

#[test]
fn removed_job_is_not_reported_and_returns_without_a_past() {
    let host = Host::new("a", "0 3 * * *", START);
    let mut record = host.declare();
    host.succeed(&mut record, START + 3 * HOUR);
    record.keeper = None;

    let now = START + 30 * DAY;
    assert_eq!(reported(&record, now), None);
    let host = Host { since: now, ..host };
    record.keep(host.plan(), now);
    assert_eq!((record.is_due(host.plan(), now), reported(&record, now)), (false, None));
}

#[test]
fn failure_is_reported_until_a_run_succeeds() {
    let host = Host::new("a", "* * * * *", START);
    let mut record = host.declare();
    host.run(&mut record, START + MINUTE, Outcome::Failed(3));
    assert!(record.claim(host.plan(), 2, START + 2 * MINUTE));
    assert_eq!(
        reported(&record, START + 2 * MINUTE).as_deref(),
        Some("job backup failed on a 60 s ago: exit status 3")
    );

    record.finish("a", 2, Outcome::Succeeded, START + 2 * MINUTE);
    assert_eq!(reported(&record, START + 2 * MINUTE), None);
}

#[test]
fn run_without_a_result_is_lost_until_its_result_arrives() {
    let [dead, other] = ["dead", "b"].map(|name| Host::new(name, "* * * * *", START));
    let mut record = dead.declare();
    let lost = Some("job backup lost its run on dead: no result was recorded");
    assert!(record.claim(dead.plan(), 1, START + MINUTE));
    assert_eq!(reported(&record, START + MINUTE).as_deref(), lost);
    assert!(record.claim(other.plan(), 2, START + 2 * MINUTE));
    assert_eq!(reported(&record, START + 2 * MINUTE).as_deref(), lost);

    record.finish("dead", 1, Outcome::Succeeded, START + 2 * MINUTE);
    assert_eq!(reported(&record, START + 2 * MINUTE), None);
}

#[test]
fn record_from_the_future_is_reported_and_blocks_nothing() {
    let [right, ahead] = ["a", "b"].map(|name| Host::new(name, "0 3 * * *", START));
    let mut record = right.declare();
    right.succeed(&mut record, START + 3 * HOUR);
    let future = START + 10 * DAY + 3 * HOUR;
    assert_eq!(ahead.succeed(&mut record, future + HOUR), Some(future));
    assert!(reported(&record, START + 4 * HOUR).is_some_and(|text| text.ends_with("is 10 d ahead")));

    let days = (1..=11).map(|day| START + day * DAY + 3 * HOUR);
    for now in days {
        assert_eq!(right.succeed(&mut record, now), (now != future).then_some(now));
        assert_eq!(reported(&record, now), None);
    }
}

#[test]
fn first_format_is_read() {
    let stored =
        br#"{"keeper":"a","schedule":"0 3 * * *","zone":"UTC","next":1798858800,"updated":1798772400,
        "requested":null,"missed":null,"succeeded":null,"runs":[{"host":"a","lease":1,"scheduled":1798772400,
        "started":1798772400,"ended":1798772400,"outcome":{"failed":3}}],
        "claimed":[{"first":1798761600,"last":1798761600},{"first":1798771800,"last":1798772400}]}"#;
    let host = Host::new("a", "0 3 * * *", START);
    let mut record = host.declare();
    host.run(&mut record, START + 3 * HOUR, Outcome::Failed(3));
    assert_eq!(Record::decode(stored), Some(record));
}

proptest! {
    #[test]
    fn no_instant_is_claimed_twice_whatever_the_clocks(
        steps in prop::collection::vec((0..3usize, 0..200i64, prop_oneof![-400..400i64, -9 * DAY..9 * DAY], 0..9u8), 0..80),
    ) {
        let hosts = [("a", "* * * * *"), ("b", "* * * * *"), ("c", "*/2 * * * *")];
        let hosts = hosts.map(|(name, text)| Host::new(name, text, START - 10 * DAY));
        let (mut record, mut claimed, mut true_time) = (Record::default(), BTreeSet::new(), START);
        for (host, passed, skew, action) in steps {
            true_time += passed;
            let (host, now) = (&hosts[host], true_time + skew);
            match action {
                0 => record.keeper = None,
                1 => record.keep(host.plan(), now),
                2 => record.requested = Some(now),
                _ => {
                    let instant = host.succeed(&mut record, now);
                    prop_assert!(instant.is_none_or(|instant| instant <= now && claimed.insert(instant)));
                }
            }
            prop_assert_eq!(Record::decode(&record.encode()), Some(record.clone()));
        }
    }

    #[test]
    fn any_schedule_is_refused_or_usable(text in "([0-9*/,LW#?-]{1,4} ){4}[0-9*/,L#a-z-]{1,4}") {
        exercise(text.as_bytes());
    }
}

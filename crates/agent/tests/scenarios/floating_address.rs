//! The bounds on the lease time for `hold-address` (`leases.md 5`), with the times of the shipped files and of real leases.

use villein_config::File;
use villein_config::decoder::{Problem, decode};
use villein_config::lint::lint;
use villein_core::lease::{Action, Event, Input, Leases, Past, Terms, Want};
use villein_core::time::{Duration, Instant};

const UNIT: &str = include_str!("../../../dist/villein.service");
const PLAIN: &str = r#"{"duties": [{"run": "exec /usr/lib/villein/hold-address 10.0.0.100 eth0"}]}"#;
const SHORT: &str = r#"{"duties": [{"run": "exec /usr/lib/villein/hold-address -short 10.0.0.100 eth0"}]}"#;
const TUTORIAL_CLUSTER: &str = include_str!("../../../dist/examples/tutorial/cluster.json");

fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

fn settings(text: &str) -> File {
    decode(text.as_bytes()).expect("it is valid").file
}

fn tutorial_lease_time() -> Duration {
    Duration::from_nanos(settings(TUTORIAL_CLUSTER).lease_time_ns.expect("it is set").unsigned_abs())
}

fn number_between(text: &str, before: &str, after: &str) -> u64 {
    let number = text.split_once(before).and_then(|(_, rest)| rest.split_once(after));
    number.expect(before).0.parse().expect(before)
}

fn terms(lease_time: Duration) -> Terms {
    Terms::new("a".into(), vec!["a".into()], lease_time).expect("they are valid")
}

/// Holds a lease in simulated time. Returns the time from one renewal to the next, and from then until the work would stop.
fn renewal_and_slack(lease_time: Duration) -> (Duration, Duration) {
    let mut now = Instant::from_nanos(1 << 40);
    let mut leases = Leases::new(terms(lease_time), [0; 32], Past::default(), now);
    let want =
        Want { name: "x".into(), at_most: 1, priority: 0, takes_back: false, waits: true, ends_in: ms(0) };
    let (mut inputs, mut grants) = (vec![Input::Want { id: 1, want }], Vec::new());
    for _ in 0..100 {
        let input = inputs.pop().unwrap_or_else(|| {
            now = now.max(leases.deadline());
            Input::Tick
        });
        let mut actions = Vec::new();
        leases.handle(now, input, &mut actions);
        for action in actions {
            match action {
                Action::Save(bound) => inputs.push(Input::Saved(bound)),
                Action::SaveTime(time) => inputs.push(Input::SavedTime(time)),
                Action::Event(_, Event::Held { stop, .. }) => grants.push((now, stop)),
                _ => {}
            }
        }
    }
    let times = grants.windows(2).map(|pair| (pair[1].0.since(pair[0].0), pair[0].1.since(pair[1].0)));
    times.max().expect("the lease is renewed")
}

/// Whether the address of a host that freezes just before a renewal is gone when voters with 10 % faster clocks are free.
fn expires_in_time(duty: &str, lease_time: Duration) -> bool {
    let lifetime = if duty == SHORT { 1 } else { 2 };
    let kernel_delay = ms(1100);
    let gone = renewal_and_slack(lease_time).0 + Duration::from_secs(lifetime) + kernel_delay;
    gone * 11 / 10 <= terms(lease_time).grant(Duration::ZERO)
}

fn remedies(duty: &str, lease_time: Duration) -> Vec<String> {
    let file = File { lease_time_ns: Some(lease_time.as_nanos() as i64), ..settings(duty) };
    lint(&file).into_iter().map(|warning| Problem::from(warning).remedy).collect()
}

#[test]
fn a_crashed_agent_is_back_before_the_tutorial_gives_up_its_address() {
    let delay = ms(number_between(UNIT, "\nRestartSec=", "ms\n"));
    let (systemd_timer_slack, start, reconnect, lost_packet) = (ms(250), ms(200), ms(100), ms(250));
    let outage = delay + systemd_timer_slack + start + reconnect + lost_packet;
    assert!(outage <= renewal_and_slack(tutorial_lease_time()).1);
}

#[test]
fn exactly_the_unsafe_lease_times_get_a_warning() {
    for duty in [PLAIN, SHORT] {
        for time in (1000..6000).step_by(100).map(ms) {
            assert_eq!(remedies(duty, time).is_empty(), expires_in_time(duty, time), "{time:?}: {duty}");
        }
    }
    assert_eq!(remedies(PLAIN, ms(3000)), ["use 'hold-address -short'"]);
    assert_eq!(remedies(SHORT, ms(2000)), ["set lease_time to at least 3s on all hosts"]);
    for harmless in [r#""run": "queue""#, r#""run": "hold-address 10.0.0.1 eth0", "ends_in": "3s""#] {
        assert!(remedies(&format!(r#"{{"duties": [{{{harmless}}}]}}"#), ms(1000)).is_empty(), "{harmless}");
    }
}

#[test]
fn several_holders_in_one_duty_get_a_warning() {
    let warnings = |run: &str| remedies(&format!(r#"{{"duties": [{{"run": "{run}"}}]}}"#), ms(5000));
    assert_eq!(
        warnings("hold-address 10.0.0.1 a & hold-address 10.0.1.1 b & wait"),
        ["list them in 'addresses' instead"]
    );
    assert!(warnings("hold-address -check 10.0.0.1 a && hold-address 10.0.0.1 a").is_empty());
}

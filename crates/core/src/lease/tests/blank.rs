//! Voters that start without their files, in a cluster whose leases have a stop time.

use super::*;
use crate::lease::blank::{blank_wait, expect_stop_time};

const VOTERS: [&str; 3] = ["a", "b", "c"];
const ENDS_IN: Duration = Duration::from_secs(20);

fn slow() -> Want {
    Want { ends_in: ENDS_IN, ..want("vip") }
}

fn grant(ends_in: Duration) -> Duration {
    terms("a", &VOTERS).grant(ends_in)
}

impl Cluster {
    /// Three voters, and two other hosts of which `d` holds a lease with a stop time.
    fn with_slow_holder() -> Cluster {
        let mut cluster = Cluster::new(5, 3);
        cluster.want("d", 1, slow());
        cluster.run(TIME);
        assert_eq!(cluster.holders().len(), 1);
        cluster
    }

    /// Starts these voters again with empty disks.
    fn wipe(&mut self, names: &[&str]) {
        for name in names {
            self.agents.remove(&text(name));
        }
        for name in names {
            self.start(terms(name, &VOTERS));
        }
    }

    /// Time until this host gets a lease.
    fn time_to_acquire(&mut self, name: &str, want: Want) -> Duration {
        let from = self.now;
        self.want(name, 9, want);
        let is_held = |(host, id, event): &(Text, WantId, Event)| {
            host == name && *id == 9 && matches!(event, Event::Held { .. })
        };
        while !self.events.iter().any(is_held) {
            assert!(self.now < from + TIME * 20, "{name} never gets it");
            self.run(ms(10));
        }
        self.now.since(from)
    }

    fn leases(&mut self, name: &str) -> &mut Leases {
        &mut self.agents.get_mut(&text(name)).expect("it runs").0
    }
}

/// Asserts that a lease was granted as soon as this wait was over.
#[track_caller]
fn assert_waited(taken: Duration, wait: Duration) {
    assert!(wait <= taken && taken < wait + ms(100), "it took {taken:?} instead of {wait:?}");
}

#[test]
fn blank_voters_learn_the_stop_time_from_a_request() {
    let mut cluster = Cluster::with_slow_holder();
    cluster.deaf = vec![text("d")];
    cluster.wipe(&VOTERS);
    assert_waited(cluster.time_to_acquire("e", slow()), grant(ENDS_IN));
}

#[test]
fn blank_voters_learn_the_stop_time_from_another_voter() {
    let mut cluster = Cluster::with_slow_holder();
    cluster.deaf = vec![text("d")];
    cluster.wipe(&["a", "b"]);
    assert_waited(cluster.time_to_acquire("e", want("vip")), grant(ENDS_IN));
}

#[test]
fn blank_voters_learn_the_stop_time_from_their_configuration() {
    let mut cluster = Cluster::with_slow_holder();
    cluster.deaf = vec![text("d")];
    cluster.wipe(&VOTERS);
    for name in VOTERS {
        expect_stop_time(cluster.leases(name), ENDS_IN);
    }
    assert_waited(cluster.time_to_acquire("e", want("vip")), grant(ENDS_IN));
}

#[test]
fn blank_voters_that_were_isolated_learn_the_stop_time_later() {
    let mut cluster = Cluster::with_slow_holder();
    cluster.deaf = ["a", "b", "c", "d"].map(text).into();
    cluster.wipe(&VOTERS);
    for name in VOTERS {
        let mut actions = Vec::new();
        let now = cluster.now;
        cluster.leases(name).handle(now, Input::Joined(name.as_bytes()), &mut actions);
        assert_eq!(actions, [], "its own announcement would count as the first contact");
    }
    cluster.run(TIME * 3);
    cluster.deaf = vec![text("d")];
    assert_waited(cluster.time_to_acquire("e", slow()) + TIME * 3, grant(ENDS_IN));
}

#[test]
fn blank_voters_without_stop_times_abstain_as_after_a_crash() {
    let mut cluster = Cluster::new(5, 3);
    cluster.wipe(&VOTERS);
    assert_waited(cluster.time_to_acquire("e", want("vip")), grant(Duration::ZERO));
    assert_eq!(cluster.agents[&text("a")].1.1, grant(Duration::ZERO), "the next run is not blank");
}

#[test]
fn stop_time_that_is_new_to_the_cluster_delays_no_host() {
    let mut cluster = Cluster::new(5, 3);
    let taken = cluster.time_to_acquire("e", Want { ends_in: Duration::from_hours(1), ..want("vip") });
    assert!(taken < ms(500), "{taken:?}");
}

#[test]
fn voter_with_its_files_ignores_longer_stop_times() {
    let mut cluster = Cluster::new(5, 3);
    for name in VOTERS {
        cluster.start(terms(name, &VOTERS));
        expect_stop_time(cluster.leases(name), ENDS_IN);
    }
    assert_waited(cluster.time_to_acquire("e", slow()), grant(Duration::ZERO));
}

#[test]
fn rolling_wipe_keeps_the_lease_and_preempts_no_leader() {
    let mut cluster = Cluster::with_slow_holder();
    for name in VOTERS {
        cluster.wipe(&[name]);
        cluster.run(grant(Duration::ZERO) + TIME / 2);
    }
    cluster.want("e", 1, Want { priority: 1, takes_back: true, ..slow() });
    cluster.run(TIME * 2);
    assert_eq!(cluster.holders(), [], "no successor could get the lease yet");

    cluster.run(grant(ENDS_IN));
    assert!(cluster.news().contains(&(text("d"), 1, Event::GiveWay)));
}

#[test]
fn blank_voter_that_starts_again_still_waits() {
    type Restart = fn(&mut Cluster, &str);
    let crash: Restart = |cluster, name| cluster.start(terms(name, &VOTERS));
    for restart in [crash, Cluster::restart] {
        for (pause, wish) in [(TIME / 2, slow()), (TIME * 2, want("vip"))] {
            let mut cluster = Cluster::with_slow_holder();
            cluster.deaf = vec![text("d")];
            cluster.wipe(&VOTERS);
            if wish.ends_in.is_zero() {
                // Only the first run knows the stop time.
                for name in VOTERS {
                    expect_stop_time(cluster.leases(name), ENDS_IN);
                }
            }
            cluster.run(pause);
            for name in VOTERS {
                restart(&mut cluster, name);
            }
            let taken = cluster.time_to_acquire("e", wish) + pause;
            assert!(taken >= grant(ENDS_IN), "{taken:?} after a pause of {pause:?}");
        }
    }
}

#[test]
fn stop_time_that_no_duty_uses_is_not_passed_on() {
    let mut cluster = Cluster::with_slow_holder();
    cluster.give_back("d", 1);
    cluster.run(TIME);
    let waits = ["a", "b", "c"].map(|name| {
        cluster.wipe(&[name]);
        cluster.run(TIME * 2);
        let now = cluster.now;
        !blank_wait(cluster.leases(name), now).is_zero()
    });
    assert_eq!(waits, [true, true, false]);
}

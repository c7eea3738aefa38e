//! The behaviour of a `Cluster`, with several agents in the simulator.

use futures_lite::future;
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;
use villein::sim::Simulation;
use villein::{Builder, Cluster, Error, Health, Lease, MemberChange, Missed, Service, StopReason};

const HOSTS: [&str; 3] = ["a", "b", "c"];

fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

/// Three voters whose programs hand their `Cluster` to the test.
struct Site {
    sim: Simulation,
    clusters: Rc<RefCell<Vec<Cluster>>>,
}

impl Site {
    fn new() -> Site {
        Site::with(|builder| builder)
    }

    fn with(settings: impl Fn(Builder) -> Builder) -> Site {
        let (mut sim, clusters) = (Simulation::new(1), Rc::new(RefCell::new(Vec::new())));
        for name in HOSTS {
            let clusters = clusters.clone();
            let builder =
                Builder::new(name).voters(HOSTS).tag("zone", if name == "c" { "x.y" } else { "xzy" });
            sim.add_host(settings(builder), async move |cluster| clusters.borrow_mut().push(cluster));
        }
        sim.run_for(seconds(10));
        Site { sim, clusters }
    }

    fn cluster(&self, name: &str) -> Cluster {
        self.clusters.borrow().iter().rfind(|cluster| cluster.name() == name).expect("it has started").clone()
    }

    /// The output of a future, unless it takes longer than this.
    fn within<T>(&mut self, limit: Duration, future: impl Future<Output = T>) -> Option<T> {
        let (mut future, mut output) = (Box::pin(future), None);
        let _ = self.sim.run_until(limit, || {
            output = future::block_on(future::poll_once(&mut future));
            output.is_some()
        });
        output
    }

    fn wait<T>(&mut self, future: impl Future<Output = T>) -> T {
        self.within(seconds(60), future).expect("it completes")
    }

    fn acquire(&mut self, name: &str) -> Lease {
        self.wait(self.cluster(name).lease("job").acquire()).expect("there are voters")
    }
}

fn summary(change: Option<MemberChange>) -> String {
    let change = change.expect("the stream goes on");
    let kind = format!("{change:?}");
    format!("{} {}", &kind[..kind.find('(').expect("it has a member")], change.member().name)
}

#[test]
fn members_precede_uncoalesced_changes() {
    let mut site = Site::new();
    let (a, b) = (site.cluster("a"), site.cluster("b"));
    let mut changes = a.member_changes();
    assert_eq!([(); 3].map(|()| summary(site.wait(changes.next()))), ["Joined a", "Joined b", "Joined c"]);

    let set = future::or(
        async {
            b.set_tag("load", "1").await.expect("it fits");
            future::pending().await
        },
        changes.next(),
    );
    let change =
        site.within(Duration::from_millis(100), set).flatten().expect("the coalescer takes a second");
    assert_eq!(change.member().tags["load"], "1");

    site.sim.crash("c");
    assert_eq!(summary(site.wait(changes.next())), "Failed c");
    site.sim.restart("c");
    assert_eq!(summary(site.wait(changes.next())), "Joined c");
    site.wait(b.leave());
    assert_eq!(summary(site.wait(changes.next())), "Left b");
    assert!(matches!(site.wait(b.members()), Err(Error::Closed)));
}

#[test]
fn slow_reader_gets_net_changes_and_lost_count() {
    let mut site = Site::new();
    let (a, b) = (site.cluster("a"), site.cluster("b"));
    let (mut changes, mut events) = (a.member_changes(), a.events("tick"));
    while site.within(seconds(1), changes.next()).is_some() {}
    for value in ["1", "2", "3"] {
        site.wait(b.set_tag("load", value)).expect("it fits");
    }
    for number in 0..1030_u32 {
        site.wait(a.send_event("tick", number.to_be_bytes())).expect("it fits");
    }
    site.wait(a.send_event("other", "")).expect("it fits");
    assert_eq!(site.wait(changes.next()).expect("b has changed").member().tags["load"], "3");
    assert_eq!(site.within(seconds(1), changes.next()), None);
    assert_eq!(site.wait(events.next()), Some(Err(Missed::Lagged(6))));
    let rest: Vec<_> = std::iter::from_fn(|| site.within(seconds(1), events.next())?)
        .map(|event| event.expect("no gap").payload)
        .collect();
    assert!(rest.iter().eq((6..1030_u32).map(u32::to_be_bytes).collect::<Vec<_>>().iter()));
}

#[test]
fn query_reaches_members_with_exact_tag() {
    let mut site = Site::new();
    let (mut asked_b, mut asked_c) = (site.cluster("b").queries("load"), site.cluster("c").queries("load"));
    let query = site.cluster("a").query("load").payload("cpu").with_tag("zone", "x.y");
    let mut responses = site.wait(query.send()).expect("it is valid");
    let asked = site.wait(asked_c.next()).expect("it goes on").expect("no gap");
    assert_eq!(asked.payload(), b"cpu");
    site.wait(asked.respond("0.5")).expect("it is in time");
    let response = site.wait(responses.next()).expect("c has responded").expect("no error");
    assert_eq!((&*response.from, &*response.payload), ("c", &b"0.5"[..]));
    assert!(site.wait(responses.next()).is_none());
    assert!(site.within(seconds(1), asked_b.next()).is_none());
}

#[test]
fn instance_lasts_as_long_as_registration() {
    let mut site = Site::new();
    let (mut watch, b, c) = (site.cluster("a").watch_service("web"), site.cluster("b"), site.cluster("c"));
    let mut settle = |site: &mut Site| {
        site.sim.run_for(seconds(45));
        let all = site.within(seconds(1), watch.next()).flatten()?;
        Some(all.into_iter().map(|one| (one.member, one.addr.port(), one.health)).collect::<Vec<_>>())
    };
    assert_eq!(settle(&mut site), Some(Vec::new()));
    let replaced = site.wait(b.register(Service::new("web", 80).id("one"))).expect("it is valid");
    let on_b = site.wait(b.register(Service::new("web", 81).id("one"))).expect("it is valid");
    let _on_c = site.wait(c.register(Service::new("web", 82).http_check("/up"))).expect("it is valid");
    drop(replaced);
    assert_eq!(
        settle(&mut site),
        Some(vec![("b".into(), 81, Health::Healthy), ("c".into(), 82, Health::Healthy)])
    );
    assert_eq!(settle(&mut site), None, "renewals change nothing");
    site.wait(on_b.deregister()).expect("it is registered");
    site.sim.crash("c");
    assert_eq!(settle(&mut site), Some(vec![("c".into(), 82, Health::Failed)]));
    assert!(
        matches!(site.wait(b.register(Service::new("a b", 80))), Err(Error::Rejected(why)) if why.contains("'name'"))
    );
}

#[test]
fn partitioned_member_list_is_incomplete() {
    let mut site = Site::new();
    site.sim.partition(&["a"], seconds(60));
    site.sim.run_for(seconds(20));
    assert!(matches!(site.wait(site.cluster("a").instances("web")), Err(Error::NotReady(_))));
}

#[test]
fn lease_expires_before_next_begins() {
    let mut site = Site::new();
    let first = site.acquire("a");
    let mut next = Box::pin(site.cluster("b").lease("job").acquire());
    assert!(site.within(seconds(20), &mut next).is_none() && first.is_held());

    site.sim.hang_agent("a", seconds(20));
    assert_eq!(site.wait(first.must_stop()), StopReason::NotRenewed);
    assert!(site.within(first.remaining(), &mut next).is_none(), "the work has time to stop");
    assert!(site.wait(next).expect("there are voters").token() > first.token());
    site.sim.run_for(seconds(30));
    assert!(!first.is_held());
    assert_eq!(
        site.wait(first.run(async { unreachable!("the work must not begin") })),
        Err::<(), _>(StopReason::NotRenewed)
    );
}

#[test]
fn dropped_or_preempted_lease_passes_on_at_once() {
    let mut site = Site::new();
    let first = site.acquire("a");
    assert!(site.wait(site.cluster("b").lease("job").try_acquire()).expect("there is a quorum").is_none());
    assert!(site.within(seconds(1), site.cluster("c").lease("job").acquire()).is_none(), "and it withdraws");
    drop(first);
    let second = site
        .within(seconds(1), site.cluster("b").lease("job").acquire())
        .expect("it is free")
        .expect("no error");

    let mut third = Box::pin(site.cluster("c").lease("job").priority(1).preempt().acquire());
    assert!(site.within(seconds(2), &mut third).is_none());
    assert!(matches!(site.wait(second.must_stop()), StopReason::Revoked(_)));
    drop(second);
    assert!(site.within(seconds(1), third).is_some());
}

#[test]
fn leave_waits_for_work_under_lease() {
    let mut site = Site::new();
    let (a, lease) = (site.cluster("a"), site.acquire("a"));
    let (mut leaving, mut next) = (Box::pin(a.leave()), Box::pin(site.cluster("b").lease("job").acquire()));
    assert!(site.within(seconds(1), future::or(&mut leaving, async { drop((&mut next).await) })).is_none());
    assert_eq!(site.wait(lease.must_stop()), StopReason::Leaving);
    drop(lease);
    assert!(site.within(seconds(1), next).is_some());
    site.wait(leaving);
    assert!(matches!(site.wait(a.lease("job").acquire()), Err(Error::Closed)));
}

#[test]
fn paused_leader_notices_takeover() {
    let mut site = Site::new();
    let first = site.acquire("a");
    site.sim.pause("a", seconds(20));
    let second = site.acquire("b");
    assert!(second.token() > first.token() && !first.is_held());
}

#[test]
fn lease_needs_voters() {
    let (mut sim, outcome) = (Simulation::new(1), Rc::new(RefCell::new(None)));
    let seen = outcome.clone();
    sim.add_host(Builder::new("a"), async move |cluster: Cluster| {
        let result = cluster.lease("job").acquire().await;
        seen.replace(result.err());
    });
    sim.run_for(seconds(1));
    assert!(matches!(outcome.take(), Some(Error::NoVoters)));
}

#[test]
fn bad_input_is_refused_harmlessly() {
    let mut site = Site::new();
    let (a, lease) = (site.cluster("a"), site.acquire("a"));
    for size in [100 << 10, 2 << 20] {
        assert!(matches!(site.wait(a.send_event("big", vec![0; size])), Err(Error::Rejected(_))));
    }
    assert!(matches!(site.wait(a.lease("job").holders(0).acquire()), Err(Error::InvalidConfig(_))));
    assert!(site.wait(a.members()).is_ok() && lease.is_held());
}

#[test]
fn lease_without_quorum_is_neither_free_nor_taken() {
    let mut site = Site::new();
    site.sim.partition(&["a"], seconds(60));
    assert!(matches!(site.wait(site.cluster("a").lease("job").try_acquire()), Err(Error::NotReady(_))));
}

#[test]
fn only_voters_with_state_grant_time_to_stop() -> Result<(), Error> {
    let request = |site: &Site| site.cluster("a").lease("job").time_to_stop(seconds(20)).acquire();
    let mut site = Site::new();
    assert!(matches!(site.wait(request(&site)), Err(Error::Rejected(why)) if why.contains("state_dir")));
    assert!(site.wait(site.cluster("a").lease("job").acquire())?.is_held());
    let mut site = Site::with(|builder| builder.state_dir("/state"));
    let lease = site.wait(request(&site))?;
    site.sim.run_for(seconds(30));
    assert!(lease.is_held() && lease.remaining() > seconds(20));
    Ok(())
}

#[test]
fn followers_see_the_leader_change_and_the_old_one_its_partition() -> Result<(), Error> {
    let mut site = Site::new();
    let [a, b, c] = HOSTS.map(|name| site.cluster(name));
    let (mut leaders, mut states) = (c.watch_leader("job"), a.watch_state());
    let mut next = |site: &mut Site| {
        site.wait(leaders.next()).expect("it goes on").map(|leader| (leader.member.name, leader.token))
    };
    assert_eq!(
        (next(&mut site), site.wait(states.next())),
        (None, Some(villein::ConnectionState::Connected))
    );
    let first = site.wait(a.lease("job").acquire())?;
    assert_eq!(next(&mut site), Some(("a".to_owned(), first.token())));
    site.sim.partition(&["a"], seconds(40));
    assert_eq!(
        (next(&mut site), site.wait(states.next())),
        (None, Some(villein::ConnectionState::Partitioned))
    );
    let second = site.wait(b.lease("job").acquire())?;
    assert_eq!(next(&mut site), Some(("b".to_owned(), second.token())));
    assert!(matches!(site.wait(a.leader("job")), Err(Error::NotReady(_))));
    site.wait(a.joined())?;
    assert_eq!(site.wait(a.leader("job"))?.map(|leader| leader.token), Some(second.token()));
    Ok(())
}

#[test]
fn failure_after_tolerates_a_pause() {
    for (time, has_failed) in [(3, true), (15, false)] {
        let mut site = Site::with(|builder| builder.failure_after(seconds(time)));
        let mut changes = site.cluster("a").member_changes();
        site.sim.pause("c", seconds(8));
        let failure = async { while !matches!(changes.next().await, Some(MemberChange::Failed(_))) {} };
        assert_eq!(site.within(seconds(20), failure).is_some(), has_failed);
    }
}

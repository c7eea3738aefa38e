//! Whole programs in the simulator. They name each type that they use, so that a change of the interface fails here.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;
use villein::sim::{self, Failure, Fault, Simulation, StaleToken, Storage, Timeline};
use villein::{Builder, Cluster, StopReason};

const PATIENCE: Duration = Duration::from_secs(120);

#[test]
fn simulated_leader_stops_before_its_successor_starts() {
    const HOSTS: [&str; 3] = ["a", "b", "c"];
    let (mut sim, log) = (Simulation::new(4), Rc::new(RefCell::new(Vec::new())));
    for name in HOSTS {
        let log = log.clone();
        let builder = Builder::new(name).voters(HOSTS).state_dir("/var/lib/app");
        sim.add_host(builder, async move |cluster: Cluster| {
            while let Ok(lease) = cluster.lease("leader").acquire().await {
                log.borrow_mut().push((name, lease.token(), None));
                let reason = lease.must_stop().await;
                log.borrow_mut().push((name, lease.token(), Some(reason)));
            }
        });
    }
    assert!(sim.run_until(PATIENCE, || log.borrow().len() == 1));
    let leader = log.borrow()[0].0;
    sim.partition(&[leader], PATIENCE);
    sim.run_for(PATIENCE / 2);

    let log = log.take();
    let [(_, first, None), (stopped, _, Some(StopReason::NotRenewed)), (successor, second, None)] = log[..]
    else {
        panic!("the lease moves once: {log:?}");
    };
    assert!(stopped == leader && successor != leader && first < second, "{log:?}");
}

#[test]
fn simulated_writes_stay_fenced_under_faults() {
    const HOSTS: [&str; 3] = ["a", "b", "c"];
    sim::check([5], |sim| {
        let storage: Storage<u64> = sim.storage();
        for name in HOSTS {
            let storage = storage.clone();
            let builder = Builder::new(name).voters(HOSTS).state_dir("/var/lib/app");
            sim.add_host(builder, async move |cluster: Cluster| {
                while let Ok(lease) = cluster.lease("leader").acquire().await {
                    if let Err(StaleToken { token, highest, .. }) =
                        storage.write_fenced(lease.token(), lease.token()).await
                    {
                        assert!(token < highest);
                    }
                    lease.must_stop().await;
                }
            });
        }
        let written = storage.clone();
        sim.invariant("tokens never fall", move || written.history().is_sorted());
        assert!(sim.run_until(PATIENCE, || !storage.history().is_empty()));
        sim.run_with_faults(Fault::ALL, PATIENCE / 4);
        sim.run_with_faults(&[Fault::Partition, Fault::Kill], PATIENCE / 4);

        let before = storage.history().len();
        for name in HOSTS {
            sim.kill(name);
            sim.restart(name);
        }
        assert!(sim.run_until(PATIENCE, || storage.history().len() > before));
    });
}

#[test]
fn violated_invariant_is_reported_with_its_seed() {
    let test = |sim: &mut Simulation| {
        let (storage, timeline): (Storage<u64>, Timeline) = (sim.storage(), sim.timeline());
        let (written, seed) = (storage.clone(), sim.seed());
        sim.invariant("nothing is written", move || written.history().is_empty());
        sim.add_host(Builder::new("a"), async move |_: Cluster| {
            assert_eq!(storage.read().await, None);
            timeline.note("about to write");
            storage.write(seed).await;
        });
        sim.run_for(PATIENCE);
    };
    let failure: Failure = sim::try_check([7], test).expect_err("the program writes");
    assert_eq!(failure.seed(), 7);
    assert!(failure.message().contains("nothing is written"), "{failure}");
    assert!(failure.to_string().contains("about to write"), "{failure}");
}

//! The simulator itself: its faults, its storage, its reports, and the bugs that it must find.

use futures_lite::future;
use std::cell::{Cell, RefCell};
use std::process::Command;
use std::rc::Rc;
use std::time::Duration;
use std::{env, thread};
use villein::sim::{self, Fault, Simulation};
use villein::{Builder, Cluster, MemberStatus};

const HOSTS: [&str; 3] = ["a", "b", "c"];
const WORK_IN_ORDER: &str = "no old leader works after a new one";
const WRITES_IN_ORDER: &str = "no old leader overwrites a new one";

fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Bug {
    IgnoresMustStop,
    ChecksThenSleeps,
    IgnoresToken,
}

/// Works once a second while it leads.
async fn schedule(cluster: &Cluster, bug: Option<Bug>, work: impl AsyncFn(u64)) {
    loop {
        let lease = cluster.lease("scheduler").acquire().await.expect("there are voters");
        let job = async {
            while bug != Some(Bug::ChecksThenSleeps) || lease.is_held() {
                cluster.sleep(seconds(1)).await;
                work(lease.token()).await;
            }
        };
        match bug {
            Some(Bug::IgnoresMustStop | Bug::ChecksThenSleeps) => job.await,
            Some(Bug::IgnoresToken) | None => drop(lease.run(job).await),
        }
    }
}

/// One test for all programs, each of which has at most one bug.
fn test_scheduler(sim: &mut Simulation, bug: Option<Bug>) {
    let (storage, begun) = (sim.storage(), Rc::new(RefCell::new(Vec::new())));
    for name in HOSTS {
        let (storage, begun) = (storage.clone(), begun.clone());
        sim.add_host(Builder::new(name).voters(HOSTS).state_dir("/state"), async move |cluster: Cluster| {
            let work = async |token| {
                begun.borrow_mut().push(token);
                if bug == Some(Bug::IgnoresToken) {
                    storage.write(token).await;
                } else {
                    let _ = storage.write_fenced(token, token).await;
                }
            };
            schedule(&cluster, bug, work).await;
        });
    }
    let written = storage.clone();
    sim.invariant(WORK_IN_ORDER, move || begun.borrow().is_sorted());
    sim.invariant(WRITES_IN_ORDER, move || written.history().is_sorted());
    sim.run_with_faults(Fault::ALL, seconds(240));
    let done = storage.history().len() + HOSTS.len();
    assert!(sim.run_until(seconds(60), || storage.history().len() > done), "there is no leader");
}

#[test]
#[ignore = "slow"]
fn planted_bugs_are_found_within_20_seeds() {
    for (bug, invariant) in [
        (Bug::IgnoresMustStop, WORK_IN_ORDER),
        (Bug::ChecksThenSleeps, WORK_IN_ORDER),
        (Bug::IgnoresToken, WRITES_IN_ORDER),
    ] {
        let test = |sim: &mut Simulation| test_scheduler(sim, Some(bug));
        let Err(failure) = sim::try_check(0..20, test) else { panic!("{bug:?} is not found") };
        println!("{bug:?}: {failure}");
        assert!(failure.message().ends_with(invariant));
        let report = failure.to_string();
        assert!(report.contains("agent: acquired scheduler") && !report.contains("EventMemberJoin"));
        assert_eq!(sim::try_check([failure.seed()], test), Err(failure));
    }
}

#[test]
#[ignore = "slow"]
fn correct_program_passes_20_seeds() {
    sim::check(0..20, |sim| test_scheduler(sim, None));
}

#[test]
#[ignore = "slow"]
fn seed_repeats_exactly() {
    let timeline = |seed| {
        let mut sim = Simulation::new(seed);
        test_scheduler(&mut sim, None);
        sim.timeline().to_string()
    };
    let first = timeline(1);
    assert!(first.contains("agent: acquired scheduler"), "{first}");
    assert_eq!(first, timeline(1));
    assert_ne!(first, timeline(2));
}

/// Runs a program that panics after 7 s, from seed 2 on.
fn test_panicking(sim: &mut Simulation) {
    let (seed, timeline) = (sim.seed(), sim.timeline());
    sim.add_host(Builder::new("a"), async move |cluster: Cluster| {
        cluster.sleep(seconds(7)).await;
        timeline.note("awake");
        assert!(seed < 2, "a bug");
    });
    sim.run_for(seconds(1));
    sim.partition(&["a"], seconds(2));
    sim.run_for(seconds(9));
}

#[test]
fn program_panic_reports_seed_host_and_timeline() {
    let report = sim::try_check(0..5, test_panicking).expect_err("it panics").to_string();
    for part in [
        "seed 2 failed at 7.000 s in the program of host 'a': a bug\n",
        "1.000 s  a  FAULT: partitioned until 3.000 s\n",
        "7.000 s  a  note: awake\n",
        "VILLEIN_SEED=2 cargo test simulator::program_panic_reports_seed_host_and_timeline",
    ] {
        assert!(report.contains(part), "{part} is missing in {report}");
    }
}

#[test]
#[should_panic(expected = "seed 1 failed at 10.000 s: 1 is too high\n\n  (entries omitted: ")]
fn failed_assertion_reports_seed_without_host() {
    sim::check(0..2, |sim| {
        test_panicking(sim);
        (0..100).for_each(|number| sim.timeline().note(number));
        assert!(sim.seed() == 0, "{} is too high", sim.seed());
    });
}

/// Runs the present test in a child process with this `VILLEIN_SEED`, and returns its output.
fn rerun(seed: &str) -> String {
    let mut command = Command::new(env::current_exe().expect("this test has a path"));
    command.args(["--exact", thread::current().name().expect("a test has a name")]).env("VILLEIN_SEED", seed);
    let output = command.output().expect("it starts");
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

#[test]
fn seed_variable_selects_one_seed() {
    if env::var_os("VILLEIN_SEED").is_some() {
        return sim::check(0..5, test_panicking);
    }
    assert!(rerun("1").contains("1 passed"));
    let output = rerun("77");
    assert!(output.contains("seed 77 failed") && output.contains("EventMemberJoin"), "{output}");
    assert!(rerun("x").contains("VILLEIN_SEED must be a number, not 'x'"));
}

#[test]
fn panic_outside_check_prints_timeline() {
    if env::var_os("VILLEIN_SEED").is_some() {
        return test_panicking(&mut Simulation::new(5));
    }
    let output = rerun("");
    assert!(output.contains("seed 5 failed at 7.000 s") && output.contains("note: awake"), "{output}");
}

#[test]
fn crash_and_kill_run_no_destructors() {
    struct Flush(Rc<Cell<u32>>);
    impl Drop for Flush {
        fn drop(&mut self) {
            self.0.update(|count| count + 1);
        }
    }
    for fault in [Simulation::crash, Simulation::kill, Simulation::restart] {
        let (mut sim, flushes) = (Simulation::new(1), Rc::new(Cell::new(0)));
        let counter = flushes.clone();
        sim.add_host(Builder::new("a"), async move |cluster: Cluster| {
            let _flush = Flush(counter.clone());
            cluster.sleep(seconds(2)).await;
        });
        sim.run_for(seconds(1));
        fault(&mut sim, "a");
        assert_eq!(flushes.get(), 0);
        sim.restart("a");
        sim.run_for(seconds(3));
        assert_eq!(flushes.get(), 1, "only the run that returns flushes");
    }
}

/// Three members, and the names of those that are alive in the view of `a`.
fn watched_cluster() -> (Simulation, Rc<RefCell<Vec<String>>>) {
    let (mut sim, alive) = (Simulation::new(1), Rc::new(RefCell::new(Vec::new())));
    for name in HOSTS {
        let alive = if name == "a" { alive.clone() } else { Rc::default() };
        sim.add_host(Builder::new(name), async move |cluster: Cluster| {
            let mut changes = cluster.member_changes();
            while changes.next().await.is_some() {
                let members = cluster.members().await.expect("the agent runs").into_iter();
                alive.replace(
                    members.filter(|one| one.status == MemberStatus::Alive).map(|one| one.name).collect(),
                );
            }
        });
    }
    sim.run_for(seconds(10));
    assert_eq!(*alive.borrow(), HOSTS);
    (sim, alive)
}

#[test]
fn kill_is_detected_sooner_than_crash() {
    let [killed, crashed] = [Simulation::kill, Simulation::crash].map(|fault| {
        let (mut sim, alive) = watched_cluster();
        fault(&mut sim, "c");
        assert!(sim.run_until(seconds(60), || *alive.borrow() == ["a", "b"]));
        sim.elapsed()
    });
    assert!(killed < crashed, "{killed:?} and {crashed:?}");
}

#[test]
fn random_faults_end_and_leave_stopped_hosts_down() {
    let (mut sim, alive) = watched_cluster();
    sim.crash("c");
    sim.run_with_faults(&[], seconds(20));
    sim.run_with_faults(&[Fault::Kill], seconds(60));
    assert_eq!(sim.elapsed(), seconds(90));
    sim.run_for(seconds(30));
    assert_eq!(*alive.borrow(), ["a", "b"]);
    let timeline = sim.timeline().to_string();
    let count = |text| timeline.matches(text).count();
    assert!(count("FAULT: killed") > 0);
    assert_eq!([count("FAULT") - 1, count("program: restarted")], [count("FAULT: killed"); 2]);
}

#[test]
fn cancelled_write_arrives_after_partition_unless_fenced() {
    let mut sim = Simulation::new(1);
    let (plain, fenced) = (sim.storage(), sim.storage());
    for (name, token) in [("old", 1), ("new", 2)] {
        let (plain, fenced) = (plain.clone(), fenced.clone());
        sim.add_host(Builder::new(name), async move |cluster: Cluster| {
            cluster.sleep(seconds(token)).await;
            future::poll_once(future::zip(plain.write(name), fenced.write_fenced(token, name))).await;
        });
    }
    sim.partition(&["old"], seconds(5));
    sim.run_for(seconds(4));
    assert_eq!(plain.history(), ["new"]);
    sim.kill("old");
    sim.run_for(seconds(2));
    assert_eq!((plain.history(), fenced.history()), (vec!["new", "old"], vec!["new"]));

    let mut requests = Box::pin(future::zip(plain.read(), fenced.write_fenced(1, "test")));
    assert_eq!(future::block_on(future::poll_once(&mut requests)), None);
    sim.run_for(seconds(1));
    let (read, written) = future::block_on(future::poll_once(requests)).expect("the replies have arrived");
    assert_eq!((read, written.map_err(|error| error.highest)), (Some("old"), Err(2)));
}

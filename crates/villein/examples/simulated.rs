//! Tests the job of the example `leader` under random faults: `cargo test -p villein --example simulated`.
//!
//! `cargo run -p villein --example simulated -- --no-fencing` plants a bug, and shows the report of a failure.

#[path = "leader/job.rs"]
mod job;

use std::time::Duration;
use villein::sim::{self, Fault, Simulation};
use villein::{Builder, Cluster};

const HOSTS: [&str; 3] = ["app1", "app2", "app3"];

/// The leader writes its token to a database, so the history shows who wrote after whom.
fn simulate(sim: &mut Simulation, is_fenced: bool) {
    let storage = sim.storage();
    for name in HOSTS {
        let storage = storage.clone();
        let builder = Builder::new(name).voters(HOSTS).state_dir("/var/lib/app");
        sim.add_host(builder, async move |cluster: Cluster| {
            let work = async |token| {
                if !is_fenced {
                    storage.write(token).await;
                } else if let Err(error) = storage.write_fenced(token, token).await {
                    println!("{name} has been replaced: {error}");
                }
            };
            job::run(&cluster, work).await.expect("the job runs forever");
        });
    }
    let written = storage.clone();
    sim.invariant("no old leader overwrites a new one", move || written.history().is_sorted());
    sim.run_with_faults(Fault::ALL, Duration::from_secs(240));

    // Each host may still have a write in flight, which is no sign of recovery.
    let done = storage.history().len() + HOSTS.len();
    assert!(sim.run_until(Duration::from_secs(60), || storage.history().len() > done), "there is no leader");
}

fn main() {
    let is_fenced = !std::env::args().any(|argument| argument == "--no-fencing");
    sim::check(0..20, |sim| simulate(sim, is_fenced));
    println!("all seeds passed");
}

#[test]
fn leader_is_fenced_and_fails_over() {
    sim::check(0..2, |sim| simulate(sim, true));
}

//! Tests the job of the example `leader` under partitions, crashes and hung agents, from a seed:
//! `cargo test -p villein --example simulated`.

#[path = "leader/job.rs"]
mod job;

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;
use villein::sim::Simulation;
use villein::{Builder, Cluster};

const HOSTS: [&str; 3] = ["app1", "app2", "app3"];

/// Returns the fencing token of each piece of work, in order.
fn simulate(seed: u64) -> Vec<u64> {
    let (mut sim, tokens) = (Simulation::new(seed), Rc::new(RefCell::new(Vec::new())));
    for name in HOSTS {
        let tokens = tokens.clone();
        let builder = Builder::new(name).voters(HOSTS).state_dir("/var/lib/app");
        sim.add_host(builder, async move |cluster: Cluster| {
            job::run(&cluster, |token| tokens.borrow_mut().push(token)).await.expect("the job runs forever");
        });
    }
    for _ in 0..8 {
        let (host, time) = (HOSTS[sim.random(HOSTS.len())], Duration::from_secs(1 + sim.random(20) as u64));
        match sim.random(3) {
            0 => sim.partition(&[host], time),
            1 => sim.hang_agent(host, time),
            _ => sim.restart(host),
        }
        let pause = Duration::from_secs(sim.random(30) as u64);
        sim.run_for(pause);
    }
    sim.run_for(Duration::from_secs(20));

    let done = tokens.borrow().len();
    assert!(
        sim.run_until(Duration::from_secs(60), || tokens.borrow().len() > done),
        "seed {seed}: nobody leads"
    );
    assert!(tokens.borrow().is_sorted(), "seed {seed}: an old leader has worked after a new one");
    tokens.take()
}

fn main() {
    let mut leases = simulate(std::env::args().nth(1).and_then(|seed| seed.parse().ok()).unwrap_or(1));
    leases.dedup();
    println!("{} leases, and never two at once", leases.len());
}

#[test]
fn leader_is_unique_and_fails_over() {
    for seed in 0..20 {
        simulate(seed);
    }
}

#[test]
fn seed_repeats_exactly() {
    assert_eq!(simulate(1), simulate(1));
    assert_ne!(simulate(1), simulate(2));
}

//! The world behaves like real hosts and networks.

use std::collections::BTreeMap;
use villein_core::command::Command;
use villein_core::member::Status;
use villein_core::time::{Duration, Instant};
use villein_sim::digest::Digest;
use villein_sim::network::{Chance, Change, HostId, Latency, Weather};
use villein_sim::seed::Seed;
use villein_sim::world::{Deed, World};

/// Starts `count` nodes that all join the first one.
fn cluster(seed: &str, count: usize) -> (World, Vec<HostId>) {
    let mut world = World::new(&Seed::new(seed), Latency::LAN);
    let hosts: Vec<HostId> =
        (0..count).map(|number| world.add_host(0, &format!("node{number}"), |_| {})).collect();
    for host in &hosts {
        world.act(Deed::Start(*host));
    }
    for host in &hosts[1..] {
        world.join(world.now(), *host, &hosts[..1]);
    }
    (world, hosts)
}

fn statuses(world: &World, host: HostId) -> BTreeMap<String, Status> {
    let node = world.node(host).expect("it runs");
    node.members().map(|member| (member.name.to_string(), member.status)).collect()
}

fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

#[test]
fn nodes_join_and_detect_failure() {
    let (mut world, hosts) = cluster("1", 20);
    world.run_for(seconds(10), &mut ());
    for host in &hosts {
        let seen = statuses(&world, *host);
        assert!(seen.len() == 20 && seen.values().all(|status| *status == Status::Alive), "{seen:?}");
    }
    world.act(Deed::Kill(hosts[3]));
    world.act(Deed::Unplug(hosts[4], 0));
    world.act(Deed::Leave(hosts[5]));
    world.run_for(seconds(40), &mut ());
    assert!(world.node(hosts[5]).is_none(), "who has left ends");
    let seen = statuses(&world, hosts[0]);
    let wanted = [("node3", Status::Failed), ("node4", Status::Failed), ("node5", Status::Left)];
    assert!(wanted.iter().all(|(name, status)| seen[*name] == *status), "{seen:?}");
    for host in hosts {
        world.act(Deed::Kill(host));
    }
    world.run_for(seconds(130), &mut ());
    assert_eq!(world.connections(), 0, "the kernels have given up by now");
}

#[test]
fn pending_input_does_not_reach_restarted_process() {
    let (mut world, hosts) = cluster("1", 1);
    world.run_for(seconds(1), &mut ());
    let events = |world: &World| world.node(hosts[0]).expect("it runs").stats().event_time;
    let fresh = events(&world);
    world.act(Deed::Pause(hosts[0]));
    world.tell(
        world.now(),
        hosts[0],
        Command::UserEvent { name: "x".into(), payload: None, coalesce: false },
    );
    world.run_for(seconds(1), &mut ());
    for deed in [Deed::Resume, Deed::Kill, Deed::Start] {
        world.act(deed(hosts[0]));
    }
    world.run_for(seconds(1), &mut ());
    assert_eq!(events(&world), fresh);
}

#[test]
fn seed_determines_run() {
    let run = |seed| {
        let (mut world, _) = cluster(seed, 8);
        let mut digest = Digest::default();
        world.run_for(seconds(20), &mut digest);
        digest
    };
    assert_eq!(run("7"), run("7"));
    assert_ne!(run("7"), run("8"));
}

#[test]
fn streams_survive_loss_and_fragmentation() {
    let (mut world, hosts) = cluster("2", 5);
    let weather = Weather { loss: Chance::of(0.3), is_choppy: true, ..Weather::CALM };
    world.act(Deed::Network(Change::Weather(weather)));
    world.run_for(seconds(30), &mut ());
    assert!(world.network().strikes().lost > 0);
    for host in hosts {
        assert_eq!(statuses(&world, host).len(), 5);
    }
    assert!(world.now() > Instant::ORIGIN + seconds(30));
}

#[test]
fn broken_connections_are_retried() {
    let (mut world, hosts) = cluster("3", 5);
    for host in &hosts {
        world.act(Deed::Network(Change::Reset(*host, world.now() + seconds(10))));
    }
    world.join(world.now() + seconds(11), hosts[1], &hosts[2..]);
    world.run_for(seconds(60), &mut ());
    assert!(world.network().strikes().reset > 0);
    assert_eq!(world.connections(), 0);
    for host in hosts {
        assert_eq!(statuses(&world, host).len(), 5);
    }
}

/// `cargo xtask sim digests` compares the same file with a run of an optimised build.
#[test]
fn digests_of_ten_seeds_are_unchanged() {
    assert_eq!(villein_sim::swarm::digests(), include_str!("../golden/digests.txt"));
}

//! Hosts far back in the queue cost the voters little, and lose neither their turn nor time.

use super::*;

const VOTERS: [&str; 3] = ["a", "b", "c"];

fn host(number: usize) -> String {
    format!("h{number:03}")
}

/// Three voters, and hosts that ask for ten duties one after the other. The first one holds them.
fn queue(hosts: usize) -> Cluster {
    let mut cluster = Cluster::new(3, 3);
    for number in 0..hosts {
        cluster.start(terms(&host(number), &VOTERS));
        (0..10).for_each(|duty| cluster.want(&host(number), duty, want(&format!("duty{duty}"))));
        cluster.run(ms(20));
    }
    cluster.run(TIME * 4);
    assert_eq!(cluster.holders().len(), 10);
    cluster
}

fn packets_a_minute(cluster: &mut Cluster) -> usize {
    cluster.packets = 0;
    cluster.run(Duration::from_mins(4));
    cluster.packets / 4
}

fn new_holders(cluster: &mut Cluster) -> Vec<String> {
    let mut names: Vec<String> = cluster.holders().into_iter().map(|(name, ..)| name).collect();
    names.dedup();
    names
}

#[test]
fn standby_host_asks_once_a_minute_for_all_its_duties() {
    let (few, many) = (packets_a_minute(&mut queue(10)), packets_a_minute(&mut queue(40)));
    // For each voter: an ask, its answer, and the list that the host tells.
    assert!((few + 30 * 8..=few + 30 * 9).contains(&many), "{few} and {many} packets");
}

#[test]
fn standby_hosts_take_over_in_order_and_at_once() {
    let mut cluster = queue(12);
    for number in 0..11 {
        (0..10).for_each(|duty| cluster.give_back(&host(number), duty));
        cluster.run(ms(20));
        assert_eq!(new_holders(&mut cluster), [host(number + 1)]);
    }
}

#[test]
fn dead_standby_hosts_do_not_delay_failover() {
    let mut cluster = queue(20);
    (1..19).for_each(|number| _ = cluster.agents.remove(&text(&host(number))));
    cluster.run(TIME * 6 + ms(100));
    (0..10).for_each(|duty| cluster.give_back(&host(0), duty));
    cluster.run(ms(20));
    assert_eq!(new_holders(&mut cluster), [host(19)]);
}

#[test]
fn crashed_voters_learn_all_standby_hosts_again() {
    let mut cluster = queue(10);
    for voter in VOTERS {
        cluster.start(terms(voter, &VOTERS));
        (0..10).for_each(|number| cluster.give(&text(&host(number)), Input::Joined(voter.as_bytes())));
        cluster.run(TIME * 2);
        let mut known = cluster.agents[&text(voter)].0.known().expect("it votes");
        assert!(known.next().is_some_and(|lease| lease.waiting.len() == 9));
    }
}

#[test]
fn resting_requires_support_by_all_voters() {
    let mut cluster = queue(10);
    let rested = packets_a_minute(&mut cluster);
    cluster.old.push(text("c"));
    cluster.run(Duration::from_mins(2));
    let asked = packets_a_minute(&mut cluster) - rested;
    assert!(
        asked >= 6 * 6 * 7,
        "six hosts ask each 7 s instead of each minute, but there are {asked} packets more"
    );
}

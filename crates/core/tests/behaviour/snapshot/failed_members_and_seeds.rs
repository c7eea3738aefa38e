//! The snapshot keeps failed members and seeds.

use crate::lab::{Disk, Lab, addr, config};
use villein_core::command::{Command, Reply};
use villein_core::config::Config;
use villein_core::member::Status;
use villein_core::note::Note;
use villein_core::snapshot::Restored;
use villein_core::text::Text;
use villein_core::time::Duration;

fn keeper() -> Config {
    Config { snapshot: true, ..config("node0", 0) }
}

fn remember(lab: &mut Lab, seeds: &[&str]) {
    let seeds = seeds.iter().map(|seed| Text::from(*seed)).collect();
    assert_eq!(lab.command(0, Command::RememberSeeds(seeds)), Reply::Done);
    lab.run_for(Duration::from_secs(1));
}

fn restored(lab: &Lab, index: usize) -> Restored {
    Restored::parse(&lab.disk(index).bytes, false)
}

#[test]
fn failed_member_is_saved_in_a_comment_that_serf_ignores() {
    let mut lab = Lab::cluster_with(2, |index, config| {
        config.snapshot = index == 0;
        config.reconnect_timeout = Duration::from_mins(5);
    });
    lab.kill(1);
    lab.run_until("it has failed", Duration::from_mins(1), |lab| lab.status(0, "node1") == Status::Failed);
    lab.run_for(Duration::from_secs(1));
    let end = "not-alive: node1\n# failed: node1 10.0.0.2:7946\n";
    assert!(lab.disk(0).text().contains(end), "{}", lab.disk(0).text());
    let known = restored(&lab, 0);
    assert_eq!((known.alive.len(), known.failed), (1, vec![("node1".into(), addr(1))]));
    // When the cluster forgets the member, the file forgets it too.
    lab.run_until("it is forgotten", Duration::from_mins(6), |lab| lab.status(0, "node1") == Status::None);
    lab.run_for(Duration::from_secs(1));
    assert_eq!(restored(&lab, 0).failed, []);
}

#[test]
fn force_left_member_is_not_retried() {
    let mut lab = Lab::cluster_with(2, |index, config| config.snapshot = index == 0);
    lab.kill(1);
    lab.run_until("it has failed", Duration::from_mins(1), |lab| lab.status(0, "node1") == Status::Failed);
    lab.command(0, Command::ForceLeave { name: "node1".into(), prune: false });
    lab.run_for(Duration::from_secs(1));
    let known = restored(&lab, 0);
    assert_eq!((known.alive.len(), known.failed), (1, vec![]));
}

#[test]
fn failed_members_are_tried_after_live_ones() {
    let file = "# failed: node1 10.0.0.2:7946\nalive: node5 10.0.0.6:7946\n# failed: node6 10.0.0.7:7946\n\
        alive: node7 10.0.0.8:7946\n";
    let mut lab = Lab::new();
    lab.add_with_disk(keeper(), Disk::with(file.as_bytes()));
    lab.add(config("node1", 1));
    lab.run_until("it is found", Duration::from_secs(1), |lab| lab.status(0, "node1") == Status::Alive);
    let tried: Vec<String> = lab
        .notes(0)
        .filter_map(|note| match note {
            Note::Rejoining { name, .. } => Some(name.to_string()),
            _ => None,
        })
        .collect();
    let mut first = tried[..2].to_vec();
    first.sort();
    assert_eq!(first, ["node5", "node7"]);
    assert_eq!(tried.last().map(String::as_str), Some("node1"));
}

#[test]
fn joined_seeds_survive_a_restart() {
    let mut lab = Lab::new();
    lab.add(keeper());
    remember(&mut lab, &["seed.example.com", "10.0.0.2:7946", "a\nb"]);
    remember(&mut lab, &["10.0.0.2:7946"]);
    assert!(lab.disk(0).text().ends_with("# seed: seed.example.com\n# seed: 10.0.0.2:7946\n# seed: a\\nb\n"));
    assert_eq!(restored(&lab, 0).seeds, ["seed.example.com", "10.0.0.2:7946", "a\nb"].map(Text::from));
    let again = lab.restart(0, keeper());
    lab.run_for(Duration::from_secs(1));
    assert_eq!(restored(&lab, again).seeds.len(), 3);
}

#[test]
fn seeds_are_bounded_and_the_latest_stay() {
    let mut lab = Lab::new();
    lab.add(keeper());
    let seeds: Vec<String> = (0..100).map(|number| format!("seed{number}")).collect();
    remember(&mut lab, &seeds.iter().map(String::as_str).collect::<Vec<_>>());
    let known = restored(&lab, 0).seeds;
    assert_eq!((known.len(), known.last()), (64, Some(&"seed99".into())));
    remember(&mut lab, &["", &"x".repeat(513)]);
    assert_eq!(restored(&lab, 0).seeds, known);
    assert_eq!(lab.noted(0, "SnapshotSeedOdd"), 2);
}

#[test]
fn failed_members_and_seeds_survive_compaction_but_not_a_leave() {
    let mut lab = Lab::new();
    // The file is damaged, so it is rewritten.
    lab.add_with_disk(keeper(), Disk::with(b"# failed: lost 10.0.9.9:7946\n# seed: example.com\nalive: h"));
    assert_eq!(lab.disk(0).replaces, 1);
    let known = restored(&lab, 0);
    assert_eq!((known.failed.len(), known.seeds.len()), (1, 1));
    assert_eq!(lab.command(0, Command::Leave), Reply::Done);
    assert_eq!(lab.command(0, Command::Stop), Reply::Done);
    let known = restored(&lab, 0);
    assert_eq!((known.alive, known.failed, known.seeds), (vec![], vec![], vec![]));
}

/// Members that went while this node was down are missed like all others, and forgotten like all others.
#[test]
fn member_missing_since_the_restart_is_eventually_forgotten() {
    let file = "alive: node1 10.0.0.2:7946\nalive: gone 10.0.0.9:7946\n# failed: lost 10.0.0.8:7946\n";
    let mut lab = Lab::new();
    let keeper = Config { reconnect_timeout: Duration::from_mins(20), ..keeper() };
    lab.add_with_disk(keeper, Disk::with(file.as_bytes()));
    lab.run_for(Duration::from_mins(10));
    assert_eq!((restored(&lab, 0).alive.len(), restored(&lab, 0).failed.len()), (1, 3));
    lab.add(config("node1", 1));
    lab.run_until("it is found", Duration::from_secs(40), |lab| lab.status(0, "node1") == Status::Alive);
    lab.run_for(Duration::from_mins(11));
    let known = restored(&lab, 0);
    let alive: Vec<String> = known.alive.iter().map(|(name, _)| name.to_string()).collect();
    assert_eq!((alive.join(" ").as_str(), known.failed.len()), ("node0 node1", 0));
    assert_eq!(lab.statuses(0).len(), 2);
}

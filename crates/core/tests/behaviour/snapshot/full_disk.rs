//! A node keeps working when its snapshot cannot be written.

use crate::lab::{Lab, config};
use villein_core::command::{Command, Reply};
use villein_core::config::Config;
use villein_core::member::Status;
use villein_core::note::{Level, Note};
use villein_core::snapshot::Restored;
use villein_core::text::Text;
use villein_core::time::Duration;

fn keeper() -> Config {
    Config { snapshot: true, ..config("node2", 2) }
}

/// Three nodes, of which the third has a full disk.
fn lab() -> Lab {
    let mut lab = Lab::cluster_with(3, |index, config| config.snapshot = index == 2);
    lab.clear_records();
    lab.set_disk_full(2, true);
    lab
}

fn complaints(lab: &Lab) -> Vec<String> {
    lab.notes(2).filter(|note| note.level() == Level::Err).map(Note::to_string).collect()
}

/// Knowledge that a restart would find in the file: the members that are alive, and the event clock.
fn known(lab: &Lab) -> (Vec<Text>, u64) {
    let Restored { alive, event_clock, torn, oddities, .. } = Restored::parse(&lab.disk(2).bytes, false);
    assert!(!torn && oddities.is_empty(), "{oddities:?}");
    (alive.into_iter().map(|(name, _)| name).collect(), event_clock)
}

#[test]
fn write_failure_is_logged_twice_a_minute_and_the_node_keeps_working() {
    let mut lab = lab();
    for _ in 0..100 {
        lab.event(0, "deploy", b"");
        lab.run_for(Duration::from_secs(1));
    }
    let line = "Failed to update snapshot: write snap: no space left on device";
    assert_eq!(complaints(&lab), [line; 4]);
    assert_eq!(lab.status(0, "node2"), Status::Alive);
    assert_eq!(crate::lab::user_events(&lab.take_events(2)).len(), 100);
    // Nothing is appended to half a line. The node tries to write a new file from time to time.
    assert_eq!((lab.disk(2).appends, lab.disk(2).replaces), (2, 4));
}

#[test]
fn snapshot_is_complete_once_space_returns() {
    let mut lab = lab();
    lab.event(0, "e1", b"");
    lab.run_for(Duration::from_secs(10));
    lab.add(config("node3", 3));
    lab.join(3, &[0]);
    lab.run_for(Duration::from_secs(5));
    lab.set_disk_full(2, false);
    lab.run_for(Duration::from_secs(20));
    assert_eq!(known(&lab), (["node0", "node1", "node2", "node3"].map(Text::from).to_vec(), 1));
    lab.event(0, "e2", b"");
    lab.run_for(Duration::from_secs(1));
    assert_eq!(known(&lab).1, 2, "what comes next is appended");
    assert_eq!(lab.disk(2).replaces, 2);
}

#[test]
fn leave_is_saved_if_space_returns_before_the_stop() {
    let mut lab = lab();
    lab.event(0, "e1", b"");
    lab.run_for(Duration::from_secs(5));
    assert_eq!(lab.command(2, Command::Leave), Reply::Done);
    lab.set_disk_full(2, false);
    assert_eq!(lab.command(2, Command::Stop), Reply::Done);
    assert_eq!(known(&lab), (vec![], 0));
}

#[test]
fn leave_is_saved_if_only_its_record_fits() {
    let mut lab = lab();
    lab.event(0, "e1", b"");
    lab.run_for(Duration::from_secs(5));
    assert!(Restored::parse(&lab.disk(2).bytes, false).torn);
    lab.set_disk_full(2, false);
    lab.start(2, Command::Leave);
    lab.kill(2);
    let again = lab.restart(2, keeper());
    lab.run_for(Duration::from_secs(5));
    // The others may not have noticed that the node was gone.
    let looks = |note: &Note| matches!(note, Note::Rejoining { .. } | Note::RejoinFailed);
    assert!(!lab.notes(again).any(looks), "it does not look for them");
}

/// The host may report a failed write at any time.
#[test]
fn store_failure_without_a_snapshot_is_ignored() {
    let mut node = villein_core::Node::new(
        config("a", 0),
        [1; 32],
        Restored::default(),
        villein_core::time::Instant::from_nanos(1),
    );
    let mut out = villein_core::io::Outbox::new();
    let now = villein_core::time::Instant::from_nanos(2);
    node.handle(now, villein_core::io::Input::StoreFailed { why: "no such device" }, &mut out);
    let store = |action| matches!(action, villein_core::io::Action::Store(_));
    assert!(!out.actions().any(store));
}

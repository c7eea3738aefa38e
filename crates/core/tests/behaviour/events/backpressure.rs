//! Accepted events wait for room in the gossip queue.

use crate::lab::{Lab, user_events};
use villein_core::command::{Command, CommandError, Reply};
use villein_core::limits;
use villein_core::note::Note;
use villein_core::time::Duration;

/// The flood has more events than any queue holds, all at the same time.
#[test]
fn every_accepted_event_of_a_flood_is_delivered() {
    const FLOOD: usize = limits::SERF_QUEUE + limits::WAITING_COMMANDS;
    let mut lab = Lab::cluster(5);
    lab.run_for(Duration::from_secs(10));
    lab.clear_records();
    let event =
        |number| Command::UserEvent { name: format!("e{number}").into(), payload: None, coalesce: false };
    let asked: Vec<_> = (0..FLOOD).map(|number| lab.start(0, event(number))).collect();
    lab.run_for(Duration::from_secs(20));
    let is_accepted = |id| match lab.reply(id) {
        Some(Reply::Done) => true,
        Some(Reply::Failed(CommandError::Busy)) => false,
        other => panic!("{other:?}"),
    };
    let accepted = asked.into_iter().filter(|id| is_accepted(*id)).count();
    assert!((limits::WAITING_COMMANDS..FLOOD).contains(&accepted), "{accepted}");
    for index in 0..5 {
        assert_eq!(user_events(&lab.take_events(index)).len(), accepted, "node{index}");
        assert!(!lab.notes(index).any(|note| matches!(note, Note::QueueFull { .. })));
    }
}

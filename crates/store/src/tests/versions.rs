//! What the version of the log does to files, snapshots and packets.

use super::{converted, header, message, packet, state, written};
use crate::file::{Cursor, Unreadable, read};
use crate::log::Log;
use crate::state::{Command, Entry, State};
use raft::eraftpb::{Message, MessageType};
use villein_core::store::LogVersion;

/// The offset of the format in a file.
const FORMAT: usize = 16;

const UNKNOWN: LogVersion = LogVersion(LogVersion::LATEST.0 + 1);

fn upgrade(version: LogVersion) -> Entry {
    Entry { index: state().index + 1, term: 1, command: Command::Upgrade(version) }
}

fn first_log() -> Log {
    let mut log = Log::default();
    log.install(state());
    log
}

#[test]
fn upgrade_is_stored_only_in_the_format_of_its_version() {
    let (mut cursor, mut log) = (Cursor::default(), first_log());
    assert_eq!(written(cursor.rewrite(&header(), &log, 1))[FORMAT], 1);
    let entry = upgrade(LogVersion::LONG_KEYS);
    log.append(vec![entry.clone()]);
    assert!(!cursor.can_append(&log, entry.index));

    for (commit, version) in [(entry.index - 1, LogVersion::FIRST), (entry.index, LogVersion::LONG_KEYS)] {
        log.hard_state.commit = commit;
        log.apply(commit);
        let file = written(cursor.rewrite(&header(), &log, 1));
        let (_, found) = read(&file).expect("it is intact");
        assert_eq!((file[FORMAT], found.version(), found.position()), (2, version, log.position()));
    }
}

#[test]
fn upgrade_that_a_new_leader_replaces_leaves_the_first_format() {
    let mut log = first_log();
    log.append(vec![upgrade(LogVersion::LONG_KEYS)]);
    log.append(vec![Entry { term: 2, command: Command::Noop, ..upgrade(LogVersion::LONG_KEYS) }]);
    assert_eq!(written(Cursor::default().rewrite(&header(), &log, 1))[FORMAT], 1);
}

#[test]
fn snapshot_and_recovery_keep_the_version() {
    let mut upgraded = state();
    upgraded.apply(&upgrade(LogVersion::LONG_KEYS));
    let snapshot = upgraded.encode();
    assert_eq!(State::decode(&snapshot).as_ref(), Some(&upgraded));
    assert_eq!(snapshot[0], 0, "release 0.5 refuses a state with index 0");
    assert_eq!(State::first(upgraded.list.clone(), Some(upgraded)).version, LogVersion::LONG_KEYS);
}

#[test]
fn later_version_is_refused_and_not_taken_for_damage() {
    let mut log = first_log();
    log.append(vec![upgrade(UNKNOWN)]);
    assert_eq!(
        read(&written(Cursor::default().rewrite(&header(), &log, 1))),
        Err(Unreadable::Format(UNKNOWN.0))
    );

    let entries = vec![(&upgrade(UNKNOWN)).into()].into();
    assert_eq!(
        converted(&packet(&Message { index: state().index, entries, ..message(MessageType::MsgAppend) })),
        None
    );

    log.apply(u64::MAX);
    assert_eq!(State::decode(&log.state.expect("it has one").encode()), None);
}

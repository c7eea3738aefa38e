//! The formats of the file and of packets. `cargo xtask sim store` tests replicas together.

mod digests;
mod large_reads;
mod pings;
mod released;
mod responses;
mod salvage;
mod single;
mod versions;

use crate::file::{Cursor, DiskOp, Header, Unreadable, read};
use crate::kv::Ticket;
use crate::log::{HardState, Log};
use crate::replica::{Action, Input, Replica};
use crate::state::{Command, Entry, State};
use crate::wire::Packet;
use raft::eraftpb::{Message, MessageType};
use villein_core::rng::Rng;
use villein_core::store::{ListVersion, LogId, Open, Phase, Role, Seat, ToReplica, VoterList, encode, kv};
use villein_core::time::{Duration, Instant};

const GOLDEN: &[u8] = include_bytes!("../tests/golden/log");

pub(crate) fn seat(name: &str) -> Seat {
    Seat { votes: true, ..Seat::new(name.into(), 9, ([192, 0, 2, 1], 7946).into(), Role::Voter) }
}

pub(crate) fn list() -> VoterList {
    VoterList {
        version: ListVersion { log: LogId { store: 1, epoch: 2, nonce: 3 }, index: 4 },
        generation: 5,
        phase: Phase::Joint,
        lease_time: Duration::from_secs(6),
        floor: 8,
        first_token: 7,
        seats: vec![seat("a")],
        leader: 9,
        size: 3,
        pins: vec!["b".into()],
    }
}

fn header() -> Header {
    Header { owner: "a".into(), id: 9, log: list().version.log }
}

fn state() -> State {
    State::first(list(), None)
}

fn write(key: &str) -> Command {
    let change = kv::Change::Transaction(vec![kv::Op {
        verb: kv::Verb::Lock(3),
        key: key.into(),
        value: "v".into(),
        flags: 4,
    }]);
    Command::Write(Ticket { run: 1, number: 2 }, kv::Write { floor: 1, after: 4, change })
}

fn written(ops: Vec<DiskOp>) -> Vec<u8> {
    ops.into_iter().flat_map(|op| if let DiskOp::Append(bytes) = op { bytes } else { Vec::new() }).collect()
}

fn random_entries(first: u64, term: u64, rng: &mut Rng) -> Vec<Entry> {
    let count = rng.below(4);
    let mut command = || {
        if rng.below(2) == 0 {
            Command::Noop
        } else {
            Command::Configure(VoterList { floor: rng.u64() >> 8, ..list() }.into())
        }
    };
    (first..).take(count).map(|index| Entry { index, term, command: command() }).collect()
}

/// A file whose batches also overwrite entries, and its length and log after each record.
fn random_file(rng: &mut Rng) -> (Vec<u8>, Vec<(usize, Log)>) {
    let (mut cursor, mut log) = (Cursor::default(), Log::default());
    log.install(state());
    let mut file = written(cursor.rewrite(&header(), &log, rng.u64()));
    let mut history = vec![(file.len(), log.clone())];
    let between =
        |log: &Log, rng: &mut Rng| log.applied() + rng.u64() % (log.position().index - log.applied() + 1);
    for term in 2..6 {
        let first = between(&log, rng) + 1;
        log.append(random_entries(first, term, rng));
        (log.hard_state.term, log.hard_state.vote, log.hard_state.commit) =
            (term, rng.u64(), between(&log, rng));
        log.apply(log.hard_state.commit);
        file.extend(written(cursor.append(&log, first)));
        history.push((file.len(), log.clone()));
    }
    (file, history)
}

#[test]
fn torn_write_loses_only_its_batch() {
    let rng = &mut Rng::new([1; 32]);
    for _ in 0..5 {
        let (file, history) = random_file(rng);
        for ((start, before), (end, after)) in history.iter().zip(&history[1..]) {
            for cut in *start..=*end {
                let mut torn = [cut, *end, *end].map(|length| file[..length].to_vec());
                torn[1][*start..cut].fill(0);
                torn[2][cut..].fill_with(|| rng.u64() as u8);
                for torn in torn {
                    let log = if torn == file[..*end] { after } else { before };
                    assert_eq!(read(&torn), Ok((header(), log.clone())));
                }
            }
        }
    }
}

#[test]
fn flipped_bit_before_last_batch_is_damage() {
    let rng = &mut Rng::new([2; 32]);
    for _ in 0..10 {
        let (file, history) = random_file(rng);
        for at in 0..history[history.len() - 2].0 {
            let mut flipped = file.clone();
            flipped[at] ^= 1 << rng.below(8);
            assert_eq!(read(&flipped), Err(Unreadable::Damaged), "{at}");
        }
    }
}

#[test]
fn truncated_first_record_is_damage() {
    let (file, history) = random_file(&mut Rng::new([3; 32]));
    for end in 0..history[0].0 {
        assert_eq!(read(&file[..end]), Err(Unreadable::Damaged));
    }
}

#[test]
fn log_file_matches_golden_bytes() {
    let (mut cursor, mut log) = (Cursor::default(), Log::default());
    log.install(state());
    let first = written(cursor.rewrite(&header(), &log, 77));
    let entry = |index, command| Entry { index, term: 2, command };
    log.append(vec![
        entry(5, Command::Noop),
        entry(6, Command::Configure(list().into())),
        entry(7, write("b")),
    ]);
    (log.hard_state.term, log.hard_state.vote) = (2, 9);
    assert_eq!([first, written(cursor.append(&log, 5))].concat(), GOLDEN);
    assert_eq!(read(GOLDEN), Ok((header(), log)));
}

fn message(msg_type: MessageType) -> Message {
    Message { msg_type, from: 1, to: 9, term: 7, ..Message::default() }
}

fn packet(message: &Message) -> Vec<u8> {
    encode(&Packet::of(message).expect("this kind is sent"))
}

fn converted(bytes: &[u8]) -> Option<Message> {
    if let Packet::Step(step) = Packet::decode(bytes)? { Some(step.into_message()) } else { None }
}

fn random_messages(rng: &mut Rng) -> [Message; 3] {
    let [index, commit, log_term, commit_term] = [(); 4].map(|()| rng.u64() >> (2 + rng.below(60)));
    let entries = random_entries(index + 1, 7, rng).iter().map(Into::into).collect();
    [
        Message { log_term, index, entries, commit, ..message(MessageType::MsgAppend) },
        Message { index, reject: true, reject_hint: commit, ..message(MessageType::MsgAppendResponse) },
        Message { commit_term, context: vec![1, 2].into(), ..message(MessageType::MsgRequestVote) },
    ]
}

#[test]
fn packet_decodes_only_when_whole() {
    let rng = &mut Rng::new([4; 32]);
    for message in (0..20).flat_map(|_| random_messages(rng)) {
        let bytes = packet(&message);
        assert_eq!(converted(&bytes), Some(message));
        assert_eq!((0..bytes.len()).find_map(|end| Packet::decode(&bytes[..end])), None);
    }
}

#[test]
fn mutated_packet_is_rejected_or_converts() {
    let rng = &mut Rng::new([5; 32]);
    for _ in 0..1000 {
        for mut bytes in random_messages(rng).map(|message| packet(&message)) {
            let at = rng.below(bytes.len());
            bytes[at] = rng.u64() as u8;
            if let Some(message) = converted(&bytes) {
                assert_eq!(Packet::of(&message), Packet::decode(&bytes));
            }
        }
    }
}

#[test]
fn contradictory_packet_is_rejected() {
    let append = |index, command| Message {
        entries: vec![(&Entry { index, term: 1, command }).into()].into(),
        ..message(MessageType::MsgAppend)
    };
    for message in [
        Message { term: 0, ..message(MessageType::MsgHeartbeat) },
        Message { from: 9, ..message(MessageType::MsgHeartbeat) },
        append(2, Command::Noop),
        append(1, Command::Configure(VoterList { seats: Vec::new(), ..list() }.into())),
        append(1, write("")),
    ] {
        assert_eq!(Packet::decode(&packet(&message)), None);
    }
}

#[test]
fn replica_that_lost_its_last_batch_sets_log_aside() {
    for (lost, sets_aside) in [(0, false), (1, true)] {
        let open =
            Open { name: "a".into(), id: Some(9), log: Some(header().log), shared: None, seed: [6; 32] };
        let (now, out) = (Instant::ORIGIN, &mut Vec::new());
        let mut replica =
            Replica::open(&open, Some(&GOLDEN[..GOLDEN.len() - lost]), now, out).expect("it opens");
        replica.handle(now, Input::Written, out);
        let heartbeat = packet(&Message { commit: 6, ..message(MessageType::MsgHeartbeat) });
        replica.handle(
            now,
            Input::FromAgent(ToReplica::Packet { from: "b".into(), bytes: heartbeat.into() }),
            out,
        );
        assert_eq!(
            matches!(out.last(), Some(Action::Exit(ops, Err(_))) if ops[0] == DiskOp::SetAside),
            sets_aside
        );
    }
}

/// The engine takes term 0 for that of every entry that it lacks, so it would accept these.
#[test]
fn entries_that_follow_no_entry_are_ignored() {
    for (file, index) in [(None, 0), (Some(GOLDEN), 20)] {
        let open =
            Open { name: "a".into(), id: Some(9), log: Some(header().log), shared: None, seed: [6; 32] };
        let (now, out) = (Instant::ORIGIN, &mut Vec::new());
        let mut replica = Replica::open(&open, file, now, out).expect("it opens");
        replica.handle(now, Input::Written, out);
        let before = replica.log().clone();
        let entries = vec![(&Entry { index: index + 1, term: 7, command: Command::Noop }).into()].into();
        let append = Message {
            to: replica.id(),
            index,
            entries,
            commit: index + 1,
            ..message(MessageType::MsgAppend)
        };
        replica.handle(
            now,
            Input::FromAgent(ToReplica::Packet { from: "b".into(), bytes: packet(&append).into() }),
            out,
        );
        assert_eq!(*replica.log(), before);
    }
}

#[test]
fn hard_state_allows_one_vote_in_a_term() {
    let voted = HardState { term: 2, vote: 7, commit: 5 };
    for (earlier, later, is_allowed) in [
        (HardState { vote: 0, ..voted }, voted, true),
        (voted, HardState { commit: 6, ..voted }, true),
        (voted, HardState { term: 3, vote: 8, ..voted }, true),
        (voted, HardState { vote: 8, ..voted }, false),
        (voted, HardState { vote: 0, ..voted }, false),
        (voted, HardState { term: 1, ..voted }, false),
        (voted, HardState { commit: 4, ..voted }, false),
    ] {
        assert_eq!(later.may_follow(earlier), is_allowed, "{earlier:?} to {later:?}");
    }
}

#[test]
fn snapshot_that_contradicts_its_keys_is_rejected() {
    let mut state = state();
    let set = kv::Op { value: "value".into(), ..kv::Op::new(kv::Verb::Set, "key".into()) };
    state.data.write(&kv::Change::Transaction(vec![set]), 5, &mut Vec::new()).expect("there is room");
    let mut bytes = encode(&state);
    assert_eq!(State::decode(&bytes), Some(state));
    // The count of bytes follows the value and five other fields of its entry.
    let count = bytes.windows(5).position(|window| window == b"value").expect("it has the value") + 10;
    bytes[count] -= 1;
    assert_eq!(postcard::from_bytes::<State>(&bytes).expect("it is well-formed").data.usage().bytes, 7);
    assert_eq!(State::decode(&bytes), None);
}

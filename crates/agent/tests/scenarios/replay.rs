//! A replay repeats a recording exactly, and finds the first difference.

use crate::lab::cluster::{Cluster, config_of};
use crate::lab::contains;
use std::net::SocketAddr;
use villein_agent::Heard;
use villein_agent::io::Input;
use villein_agent::recording::{End, Ending, MAGIC, Reader, RecordedConfig};
use villein_agent::replay::{Replay, Stop};
use villein_config::entry::handler::HandlerSpec;
use villein_config::raw::RawFile;
use villein_config::{File, HostFacts, Machine, Sources};
use villein_core::crypto::{Key, Keyring};
use villein_core::snapshot::Snapshot;
use villein_core::time::Duration;
use villein_model::io::{Conn, ConnEvent, Signal};
use villein_rpc::Request;
use villein_rpc::request::{Query, UserEvent};

/// Bytes of the length and the checksum before each frame.
const HEAD: usize = 8;

fn keyring() -> Keyring {
    Keyring::new(Key::from_bytes(&[3; 32]).expect("it is long enough"), []).expect("it has one key")
}

/// A node `alpha` on 127.0.0.1 with a handler that answers queries, keys and a snapshot.
fn recipe() -> RecordedConfig {
    recipe_with(Vec::new())
}

fn recipe_with(files: Vec<RawFile>) -> RecordedConfig {
    let merged = File {
        files,
        node_name: Some("alpha".into()),
        event_handlers: vec![HandlerSpec::Line("query:who=hostname".into())],
        snapshot_path: Some("snapshot".into()),
        ..File::default()
    };
    let machine = Machine { os: "linux".to_owned(), arch: "amd64".to_owned(), cpu_count: 2, pid: 7 };
    let found = HostFacts {
        tags: [("role".into(), "web".into())].into(),
        keyring: Some(keyring()),
        ..HostFacts::new(SocketAddr::from(([127, 0, 0, 1], 7946)), machine)
    };
    RecordedConfig::new(&Sources { merged, ..Sources::default() }, found, None)
}

/// Runs three agents for this time. Returns the recording of the first one and its output. Another agent fails and
/// comes back, there are an event and a query, and at the end the first agent leaves.
fn record(time: Duration) -> (Vec<u8>, String) {
    let mut cluster = Cluster::new([]);
    cluster.env.prints.insert(b"hostname".to_vec(), b"here".to_vec());
    cluster.start_recorded(recipe(), b"alive: beta 127.0.0.2:7946\nclock: 7\n");
    for (name, number) in [("beta", 2), ("gamma", 3)] {
        let mut config = config_of(name, number);
        config.node.keyring = Some(keyring());
        let place = cluster.start(config, Snapshot::default());
        cluster.join(place, 0);
    }
    cluster.pass(Duration::from_secs(5));
    assert_eq!(cluster.alive(), [3; 3]);
    cluster.hosts[1].side = 1;
    cluster.pass(time / 2);
    cluster.hosts[1].side = 0;
    cluster.client(0, 1);
    let event = UserEvent { name: "deploy".into(), payload: Some(b"1.2".to_vec()), coalesce: false };
    cluster.request(0, 1, 1, &Request::Event(event));
    cluster.client(2, 2);
    cluster.request(2, 2, 1, &Request::Query(Query { name: "who".into(), ..Query::default() }));
    cluster.pass(time / 2);
    cluster.give(0, Input::Signal(Signal::Interrupt));
    cluster.pass(Duration::from_secs(20));
    assert_eq!(cluster.hosts[0].exit, Some(0));
    (cluster.recording(0), cluster.hosts[0].printed.clone())
}

/// Replays a recording. Returns the number of faithful inputs, the end or the number of the input that diverges, and the reports.
fn replay(recording: &[u8], notes: bool) -> (u64, Result<Ending, u64>, Vec<Heard>) {
    let (header, reader) = Reader::open(recording).expect("it begins as it should");
    let mut replay = Replay::new(header, reader).expect("its settings are known");
    replay.agent().listen(notes);
    let (mut count, mut heard) = (0, Vec::new());
    loop {
        match replay.step() {
            Ok(step) => {
                count = step.number;
                heard.extend(replay.agent().heard());
            }
            Err(Stop::Ended(ending)) => return (count, Ok(ending), heard),
            Err(Stop::Diverged(entry)) => {
                assert!(matches!(replay.step(), Err(Stop::Diverged(again)) if again.number == entry.number));
                return (count, Err(entry.number), heard);
            }
        }
    }
}

/// Position of each frame.
fn frames(recording: &[u8]) -> Vec<usize> {
    let mut frames = vec![MAGIC.len()];
    while let Some(head) =
        recording.get(*frames.last().expect("there is one")..).and_then(<[u8]>::first_chunk::<4>)
    {
        frames.push(frames.last().expect("there is one") + HEAD + u32::from_le_bytes(*head) as usize);
    }
    frames.pop();
    frames
}

#[test]
#[ignore = "slow"]
fn an_hour_replays_exactly() {
    let (recording, printed) = record(Duration::from_hours(1));
    let (count, ending, heard) = replay(&recording, false);
    assert_eq!(ending, Ok(Ending::Proper(End::Exit)));
    assert_eq!(count as usize, frames(&recording).len() - 2, "all but the header and the end");
    let lines: Vec<&str> = printed.lines().filter_map(|line| line.strip_prefix("    2")).collect();
    assert!(lines.len() > 10, "{printed}");
    let info = heard.iter().filter_map(|heard| match heard {
        Heard::Line(level, line) if *level >= villein_core::note::Level::Info => line.strip_prefix('2'),
        _ => None,
    });
    assert_eq!(info.collect::<Vec<_>>(), lines, "the log is the same, with its times");
    let events = heard.iter().filter(|heard| matches!(heard, Heard::Event(_))).count();
    assert_eq!(events, printed.matches("agent: Received event: ").count());
}

#[test]
fn slow_renders_replay_without_their_output() {
    let file = RawFile { path: Some("/out".into()), template: Some("/t".into()), ..RawFile::default() };
    let mut cluster = Cluster::new([]);
    cluster.start_recorded(recipe_with(vec![file]), b"");
    cluster.hosts[0].files.insert("/t".to_owned(), "{{ members | map(attribute='name') | join }}".into());
    cluster.hosts[0].render_time = Duration::from_secs(4);
    for (name, number) in [("beta", 2), ("gamma", 3)] {
        let mut config = config_of(name, number);
        config.node.keyring = Some(keyring());
        let place = cluster.start(config, Snapshot::default());
        cluster.join(place, 0);
        cluster.pass(Duration::from_secs(3));
    }
    cluster.pass(Duration::from_secs(20));
    assert_eq!(cluster.hosts[0].file("/out"), "alphabetagamma");

    let recording = cluster.recording(0);
    assert!(!contains(&recording, b"alphabetagamma"));
    assert!(replay(&recording, false).1.is_ok());
}

#[test]
fn with_notes_every_log_line_is_still_reported_once() {
    let (recording, _) = record(Duration::from_mins(1));
    let texts = |notes| {
        let (_, ending, heard) = replay(&recording, notes);
        assert_eq!(ending, Ok(Ending::Proper(End::Exit)), "listening changes nothing");
        let text = |heard| match heard {
            Heard::Line(_, text) | Heard::Note(text) => Some(text),
            Heard::Event(_) => None,
        };
        heard.into_iter().filter_map(text).collect::<Vec<String>>()
    };
    let (without, with) = (texts(false), texts(true));
    let mut rest = with.iter();
    assert!(without.iter().all(|line| rest.any(|other| other == line)), "in the same order");
    let count =
        |lines: &[String]| lines.iter().filter(|line| line.contains("EventMemberJoin: gamma")).count();
    assert_eq!((count(&without), count(&with)), (1, 1));
}

#[test]
fn a_changed_byte_is_found_in_its_input() {
    let (mut recording, _) = record(Duration::from_mins(1));
    let (_, mut reader) = Reader::open(&recording).expect("it begins as it should");
    let mut number = 0;
    loop {
        number += 1;
        let entry = reader.entry().expect("a client sends the event");
        if let Input::Conn { conn: Conn::Rpc(1), event: ConnEvent::Data(bytes) } = entry.input
            && bytes.windows(6).any(|window| window == b"deploy")
        {
            break;
        }
    }
    let at = frames(&recording)[number];
    let length =
        recording[at + HEAD..].windows(6).position(|window| window == b"deploy").expect("it is there");
    recording[at + HEAD + length] = b'D';
    let damaged = replay(&recording, false);
    let why = "checksum mismatch";
    assert_eq!((damaged.0, damaged.1), (number as u64 - 1, Ok(Ending::Damaged(at, why))));

    let end = frames(&recording)[number + 1];
    let sum = crc32fast::hash(&recording[at + HEAD..end]);
    recording[at + 4..at + HEAD].copy_from_slice(&sum.to_le_bytes());
    let (count, ending, _) = replay(&recording, false);
    assert_eq!((count, ending), (number as u64 - 1, Err(number as u64)), "nothing follows a divergence");
}

#[test]
fn a_recording_may_be_cut_anywhere() {
    let (recording, _) = record(Duration::from_secs(10));
    let frames = frames(&recording);
    let [first, .., before, last] = frames[..] else { panic!("there are more") };
    for end in 0..=first + HEAD {
        assert!(Reader::open(&recording[..end]).is_err(), "{end}");
    }
    for end in before..recording.len() {
        let (count, ending, _) = replay(&recording[..end], false);
        let whole = frames.len() - if end < last { 3 } else { 2 };
        assert_eq!((count as usize, ending), (whole, Ok(Ending::Cut)), "{end}");
    }
}

#[test]
fn an_invalid_recording_is_refused_with_a_reason() {
    let why = |bytes: &[u8]| Reader::open(bytes).expect_err("it is none");
    assert_eq!(why(b""), "not a Villein recording");
    assert_eq!(why(b"{}"), "not a Villein recording");
    let other = "unsupported recording format 3 (this build reads formats 1 and 2): replay it with the build that recorded it";
    assert_eq!(why(b"villein recording 3\nxyz"), other);
    assert_eq!(why(MAGIC), "the recording is truncated before its first input");
    let (mut recording, _) = record(Duration::from_secs(10));
    recording[MAGIC.len() + HEAD] ^= 1;
    assert_eq!(why(&recording), "the recording is damaged at byte 20: checksum mismatch");
}

/// Recordings of `record` in each format. They are never rewritten.
const STORED: [&str; 2] = ["recording", "recording-2"];

#[test]
fn stored_recordings_of_each_format_are_read_whole() {
    for name in STORED {
        let path = format!("{}/tests/golden/{name}", env!("CARGO_MANIFEST_DIR"));
        let recording = std::fs::read(path).expect("it is checked in");
        let (header, mut reader) = Reader::open(&recording).expect(name);
        assert_eq!(header.config.setup().expect(name).settings.node.name[..], *b"alpha");

        let entries: Vec<_> =
            std::iter::from_fn(|| reader.clone().entry().is_ok().then(|| reader.entry().expect(name)))
                .collect();
        assert_eq!(reader.entry().expect_err(name).1, Ending::Proper(End::Exit));
        assert_eq!(entries.last().expect(name).number as usize, frames(&recording).len() - 2);
        let sends_event = |input: &Input<'_>| matches!(input, Input::Conn { conn: Conn::Rpc(1), event: ConnEvent::Data(bytes) } if contains(bytes, b"deploy"));
        assert!(entries.iter().any(|entry| sends_event(&entry.input)), "{name}");
    }
}

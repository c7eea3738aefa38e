//! The recordings of earlier releases, and what `replay` says of them.

use crate::support::{Program, run};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use villein_agent::io::{Input, Outbox};
use villein_agent::recording::{Ending, Entry, Header, Reader, Scribe};
use villein_agent::{Agent, Heard};
use villein_core::snapshot::Snapshot;
use villein_model::io::{Conn, ConnEvent};

/// Each release, with the path of its recording and the number of inputs.
const RECORDINGS: [(&str, &str, u64); 10] = [
    ("0.1.0", "recording", 199),
    ("0.2.0", "0.2.0/recording", 266),
    ("0.3.0", "0.3.0/recording", 326),
    ("0.4.0", "0.4.0/recording", 539),
    ("0.5.0", "0.5.0/rel1/recording", 1727),
    ("0.6.0", "0.6.0/rel1/recording", 1876),
    ("0.7.0", "0.7.0/rel1/recording", 4042),
    ("0.8.0", "0.8.0/rel1/recording", 6667),
    ("0.9.0", "0.9.0/rel1/recording", 7478),
    ("0.10.0", "0.10.0/rel1/recording", 1614),
];

fn path_of(recording: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released").join(recording)
}

/// All inputs of a recording, each with its time, and how it ends.
fn contents(bytes: &[u8]) -> (Header<'_>, Vec<Entry<'_>>, Ending) {
    let (header, mut reader) = Reader::open(bytes).expect("it is a recording");
    let mut entries = Vec::new();
    loop {
        match reader.entry() {
            Ok(entry) => entries.push(entry),
            Err((_, ending)) => return (header, entries, ending),
        }
    }
}

/// The banner and the log of an agent that gets every input of a recording, even after it has diverged.
///
/// That is no faithful replay, but its lines show that the converted settings, packets and requests still mean the same.
/// Every packet must be understood. Streams may fail, because a diverged agent numbers them differently.
pub(super) fn log_with_all_inputs(recording: impl AsRef<Path>) -> String {
    let stored = fs::read(recording).expect("it is checked in");
    let (header, entries, _) = contents(&stored);
    let setup = header.config.setup().expect("the settings are known");
    let snapshot = Snapshot::parse(header.snapshot, setup.settings.node.rejoin_after_leave);
    let mut agent = Agent::new(setup, header.seed, snapshot, header.clock.now);

    let mut lines = vec![agent.banner()];
    agent.listen(true);
    for entry in entries {
        let is_packet = matches!(entry.input, Input::Datagram { .. });
        agent.handle(entry.clock, entry.input, &mut Outbox::new());
        for heard in agent.heard() {
            if let Heard::Line(_, line) | Heard::Note(line) = heard {
                // The time of a stream can run out during any input.
                let is_refusal = is_packet && line.contains("[ERR]") && !line.contains("i/o timeout");
                assert!(!is_refusal, "packet {} is refused: {line}", entry.number);
                lines.push(line);
            }
        }
    }
    lines.join("\n")
}

/// Whether an RPC client has sent all these words in one piece.
pub(super) fn has_request(recording: impl AsRef<Path>, words: &[&str]) -> bool {
    let stored = fs::read(recording).expect("it is checked in");
    contents(&stored).1.iter().any(|entry| match entry.input {
        Input::Conn { conn: Conn::Rpc(_), event: ConnEvent::Data(bytes) } => {
            words.iter().all(|word| String::from_utf8_lossy(bytes).contains(word))
        }
        _ => false,
    })
}

#[test]
fn earlier_recording_opens_whole_and_survives_the_current_format() {
    for (release, path, inputs) in RECORDINGS {
        let stored = fs::read(path_of(path)).expect("it is checked in");
        let (header, entries, ending) = contents(&stored);
        assert!(!matches!(ending, Ending::Damaged(..)), "{release}: {ending:?}");
        assert_eq!(
            (&*header.build.version, entries.last().map(|entry| entry.number)),
            (release, Some(inputs))
        );

        let (scribe, mut rewritten) = (Scribe::default(), Vec::new());
        Scribe::begin(&header, &mut rewritten);
        for entry in &entries {
            scribe.put_input(entry.clock, &entry.input, &mut rewritten);
        }
        let (header_again, entries_again, _) = contents(&rewritten);
        let shown = |entries: &[Entry<'_>]| -> Vec<String> {
            entries.iter().map(|entry| format!("{:?} {:?}", entry.clock, entry.input)).collect()
        };
        assert_eq!(shown(&entries_again), shown(&entries), "{release}");
        let [setup, setup_again] = [header, header_again].map(|header| header.config.setup().expect(release));
        assert_eq!(setup_again.sources, setup.sources, "{release}");
    }
}

#[test]
fn replay_of_earlier_recording_ends_at_its_divergence_and_names_its_release() {
    for (release, path, inputs) in RECORDINGS {
        let printed = run(Command::new(Program::Villein.path()).arg("replay").arg(path_of(path)));
        // A build acts like the latest release until a change affects this recording.
        if release == RECORDINGS[RECORDINGS.len() - 1].0 && printed.status == Some(0) {
            assert!(printed.stdout.contains(&format!("==> Replayed {inputs} inputs ")), "{printed:?}");
            continue;
        }
        assert_eq!((printed.status, &*printed.stderr), (Some(1), ""), "{release}");

        let (before, after) = printed.stdout.split_once("diverges from the recording").expect(release);
        assert!(
            before.contains("Node name: 'rel1'") && before.contains(&format!("Inputs: {inputs}\n")),
            "{before}"
        );
        for part in [
            "==> The replay first diverged at input ",
            &format!("For a faithful replay, use villein {release} "),
        ] {
            assert!(after.contains(part), "{part:?} is missing in {after}");
        }
        // Only log lines and events begin in the first column.
        assert!(
            after.lines().skip(1).all(|line| line.starts_with(' ') || line.starts_with("==> ")),
            "{after}"
        );
    }
}

//! Inputs that the stored recordings of the releases lack, and damaged frames.

use super::{Event, frame, header};
use crate::recording::{Build, End, Header, Reader, Scribe};
use proptest::prelude::*;

/// Each line has a name, a space, and the bytes that a release wrote, in hexadecimal.
const RELEASED: [&str; 2] = [
    include_str!("../../../tests/golden/messages-0.7.0"),
    include_str!("../../../tests/golden/messages-0.8.0"),
];

const RECORDING: &[u8] = include_bytes!("../../../tests/golden/recording");

/// A frame at the time 0 with the later input of this name.
fn released(name: &str) -> Vec<u8> {
    let mut lines = RELEASED.iter().flat_map(|file| file.lines());
    let hex = lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')).expect(name);
    let input = (0..hex.len())
        .step_by(2)
        .map(|at| u8::from_str_radix(&hex[at..at + 2], 16).expect("it is hexadecimal"));
    [0, 0, 0, 0, 2].into_iter().chain(input).collect()
}

/// Asserts that a frame has this input, and that the current format keeps it.
fn assert_input(content: &[u8], expected: &str) {
    let Some((.., Event::Input(Some(input)))) = frame(content) else { panic!("no input: {expected}") };
    assert_eq!(format!("{input:?}"), expected);

    let (header, _) = Reader::open(RECORDING).expect("it is a recording");
    let (scribe, mut bytes) = (Scribe::default(), Vec::new());
    Scribe::begin(&header, &mut bytes);
    scribe.put_input(header.clock, &input, &mut bytes);
    scribe.put_end(header.clock, End::Exit, &mut bytes);
    let (_, mut reader) = Reader::open(&bytes).expect("it is a recording");
    assert_eq!(format!("{:?}", reader.entry().expect(expected).input), expected);
}

#[test]
fn later_inputs_are_converted() {
    let copy = |state| format!(r#"MountedCopy {{ path: [97], holder: "container lb", state: {state} }}"#);
    let copies = ["Attached", "Detached", "Outdated"].map(copy).join(", ");
    let mounts = |gap| format!("Mounts(FoundMounts {{ copies: [{copies}], gap: Some({gap}) }})");
    let loaded = |outcome| format!(r#"TlsLoaded {{ address: ":7381", outcome: {outcome} }}"#);
    let dates = "Validity { not_before: -11, not_after: 12 }";
    let cases = [
        ("tls-loaded", loaded("Loaded")),
        ("tls-unchanged", loaded("Unchanged")),
        ("tls-outdated", loaded(r#"Outdated("why")"#)),
        ("tls-unavailable", loaded(r#"Unavailable("why")"#)),
        ("exposed", r#"Inspected(InspectedFiles { id: 11, readable: [[97]], failed: [([98], "why")], writable: [] })"#.into()),
        ("inspected", "Inspected(InspectedFiles { id: 13, readable: [[97]], failed: [], writable: [[98]] })".into()),
        ("synced-snapshot", "Synced(Snapshot)".into()),
        ("synced-events", "Synced(Events)".into()),
        ("mounts-hidden", mounts("HiddenProcesses")),
        ("mounts-too-many", mounts("TooMany")),
        ("preflighted", PREFLIGHTED.into()),
        ("preflight-failed", r#"Preflighted(Err("why"))"#.into()),
        ("listener-certificate", format!(r#"ListenerCertificate {{ address: ":7381", dates: {dates} }}"#)),
        ("probe-certificate", format!("ProbeCertificate {{ id: ChildId(13), validity: {dates} }}")),
    ];
    for (name, expected) in cases {
        assert_input(&released(name), &expected);
    }
    assert_input(b"\0\0\0\0\x02\x03\x07\x01\x01e", r#"UnixEnd { id: 7, error: Some("e") }"#);
}

const PREFLIGHTED: &str = concat!(
    r#"Preflighted(Ok(Preflight { files: [ConfigFile { path: "agent.json", bytes: 2 bytes }], "#,
    r#"errors: [SettingError { key: "key", text: "text", is_fatal: true }], warnings: ["warning"], log_lines: ["line"], "#,
    r#"obstacles: [AddressObstacle { duty: [119, 119, 119], why: "why", is_held_by_other: true, was_blocked: false }] }))"#,
);

#[test]
fn inputs_that_no_longer_exist_are_skipped() {
    for content in [&b"\0\0\0\0\x02\0"[..], b"\0\0\0\0\0\x0e\x07"] {
        assert!(matches!(frame(content), Some((.., Event::Input(None)))));
    }
}

#[test]
fn frame_with_further_bytes_is_refused() {
    assert_input(b"\0\0\0\0\0\x01", "Tick");
    assert!(frame(b"\0\0\0\0\0\x01\0").is_none());
}

#[test]
fn header_has_the_settings_of_its_agent() {
    let (Header { build: Build { version, .. }, config, .. }, _) =
        Reader::open(RECORDING).expect("it is a recording");
    let settings = config.setup().expect("the settings are valid").settings;
    assert_eq!((&*version, &settings.node.name[..]), ("0.1.0", &b"alpha"[..]));
    assert_eq!(settings.dynamic.handlers[0].command, b"hostname");
    assert_eq!(settings.node.keyring.expect("it has one").primary().as_bytes(), [3; 32]);
}

proptest! {
    #[test]
    fn damaged_frame_is_decoded_only_whole(at in 5..80_usize, byte: u8) {
        let mut content = released("preflighted");
        let at = at % content.len();
        content[at] = byte;
        prop_assert!(header(&content).is_none());
        if frame(&content).is_some() {
            content.pop();
            prop_assert!(frame(&content).is_none());
        }
    }
}

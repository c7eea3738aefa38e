//! Maps inputs and actions to their stored positions, and reads and replays all inputs.
//!
//! Invariant: the frozen ones keep their bytes. An added input is a third kind of entry, which [`Event`](super::Event) lacks.

use super::replay::Replay;
use super::{End, Ending, Reader, Scribe, put};
use crate::io::Clock;
use crate::io::inner::{Action, Input, added, frozen};
use serde::{Deserialize, Serialize};
use villein_core::wire::native::append;

/// Stored form of an event: the variants of [`Event`](super::Event) in their positions, then the appended kinds.
#[derive(Serialize, Deserialize)]
enum StoredEvent<'a> {
    Frozen(#[serde(borrow)] frozen::Input<'a>),
    End(End),
    Added(added::Input<'a>),
}

/// One recorded input.
#[derive(Clone, Debug)]
pub struct AnyEntry<'a> {
    /// Digest of all actions before this input.
    pub digest: u32,
    /// Time of the input.
    pub clock: Clock,
    /// The input.
    pub input: Input<'a>,
}

/// One replayed input.
#[derive(Debug)]
pub struct AnyStep<'a> {
    /// Number of the input, from 1.
    pub number: u64,
    /// Time of the input.
    pub clock: Clock,
    /// The input.
    pub input: Input<'a>,
    /// Whether the actions differ from those of the recorded agent.
    pub diverges: bool,
}

/// Appends the entry for an input.
pub fn put_input(scribe: &Scribe, clock: Clock, input: Input<'_>, out: &mut Vec<u8>) {
    let event = input.split().map_or_else(StoredEvent::Added, StoredEvent::Frozen);
    put(&(scribe.digest, clock, event), out);
}

/// Appends the bytes of an action that the digest covers.
pub(super) fn put_action(action: Action<'_>, out: &mut Vec<u8>) {
    match action.split() {
        Ok(frozen) => append(&frozen, out),
        // No frozen action has this position.
        Err(added) => append(&(u32::MAX, added), out),
    }
}

/// Like [`Reader::entry`], but skips nothing.
pub fn next_entry<'a>(reader: &mut Reader<'a>) -> Result<AnyEntry<'a>, (Option<u32>, Ending)> {
    let (digest, clock, event) = reader.read().map_err(|ending| (None, ending))?;
    let input = match event {
        StoredEvent::Frozen(input) => input.into(),
        StoredEvent::Added(input) => input.into(),
        StoredEvent::End(end) => return Err((Some(digest), Ending::Proper(end))),
    };
    Ok(AnyEntry { digest, clock, input })
}

/// Like [`Replay::step`], but returns and counts every input.
pub fn step<'a>(replay: &mut Replay<'a>) -> Result<AnyStep<'a>, Ending> {
    replay.step_any()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::recording::Event;

    const RELEASED: &[u8] = include_bytes!("../../tests/golden/recording");

    /// The header of a released recording, then `Started` between two added inputs.
    fn recording() -> Vec<u8> {
        let (header, _) = Reader::open(RELEASED).expect("it is a recording");
        let (scribe, mut bytes) = (Scribe::default(), Vec::new());
        Scribe::begin(&header, &mut bytes);
        for input in [Input::Enable, Input::Started, Input::Enable] {
            put_input(&scribe, header.clock, input, &mut bytes);
        }
        scribe.put(header.clock, Event::End(End::Exit), &mut bytes);
        bytes
    }

    #[test]
    fn added_inputs_and_actions_have_the_bytes_of_0_4_0() {
        let mut bytes = Vec::new();
        put_action(Action::UnixRequest { id: 7, socket: b"s", request: "r" }, &mut bytes);
        assert_eq!(bytes, b"\xff\xff\xff\xff\x0f\x03\x07\x01s\x01r");
        bytes.clear();
        append(&StoredEvent::Added(added::Input::UnixEnd { id: 7, error: Some("e".into()) }), &mut bytes);
        assert_eq!(bytes, b"\x02\x03\x07\x01\x01e");
    }

    #[test]
    fn the_released_reader_skips_added_inputs() {
        let bytes = recording();
        let (_, mut reader) = Reader::open(&bytes).expect("it is a recording");
        let mut all = reader.clone();
        let inputs: Vec<_> = std::iter::from_fn(|| Some(next_entry(&mut all).ok()?.input)).collect();
        assert_eq!(format!("{inputs:?}"), "[Enable, Started, Enable]");
        assert!(matches!(reader.entry().expect("there is one").event, Event::Input(frozen::Input::Started)));
        assert_eq!(reader.entry().expect_err("there is no other"), (Some(0), Ending::Proper(End::Exit)));
    }

    #[test]
    fn the_released_replay_applies_added_inputs_without_counting_them() {
        let bytes = recording();
        for (bytes, all_actions) in [(&bytes[..], true), (RELEASED, false)] {
            let (header, reader) = Reader::open(bytes).expect("it is a recording");
            let mut replay = Replay::new(header, reader).expect("its settings are known");
            assert_eq!(replay.step().expect("there is an input").number, 1);
            assert_eq!(replay.agent().capabilities.all_actions, all_actions);
        }
    }
}

//! Records, reads and replays all inputs, including those that the frozen [`Event`] cannot hold.
//!
//! An [`ExtInput`] is stored as a third kind of entry. Invariant: the other two kinds have the bytes of [`Event`].

use super::replay::Replay;
use super::{End, Ending, Event, Reader, Scribe, put};
use crate::io::extension::{AnyInput, ExtInput};
use crate::io::{Clock, Input};
use serde::{Deserialize, Serialize};

/// Stored form of an event: the variants of [`Event`] in their positions, then the appended kinds.
#[derive(Serialize, Deserialize)]
enum StoredEvent<'a> {
    Input(#[serde(borrow)] Input<'a>),
    End(End),
    Extension(ExtInput),
}

/// One recorded input.
#[derive(Clone, Debug)]
pub struct AnyEntry<'a> {
    /// Digest of all actions before this input.
    pub digest: u32,
    /// Time of the input.
    pub clock: Clock,
    /// The input.
    pub input: AnyInput<'a>,
}

/// One replayed input.
#[derive(Debug)]
pub struct AnyStep<'a> {
    /// Number of the input, from 1.
    pub number: u64,
    /// Time of the input.
    pub clock: Clock,
    /// The input.
    pub input: AnyInput<'a>,
    /// Whether the actions differ from those of the recorded agent.
    pub diverges: bool,
}

/// Appends the entry for an input.
pub fn put_input(scribe: &Scribe, clock: Clock, input: AnyInput<'_>, out: &mut Vec<u8>) {
    match input {
        AnyInput::Released(input) => scribe.put(clock, Event::Input(input), out),
        AnyInput::Extension(input) => put(&(scribe.digest, clock, StoredEvent::Extension(input)), out),
    }
}

/// Like [`Reader::entry`], but skips nothing.
pub fn next_entry<'a>(reader: &mut Reader<'a>) -> Result<AnyEntry<'a>, (Option<u32>, Ending)> {
    let (digest, clock, event) = reader.read().map_err(|ending| (None, ending))?;
    let input = match event {
        StoredEvent::Input(input) => input.into(),
        StoredEvent::Extension(input) => input.into(),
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

    const RELEASED: &[u8] = include_bytes!("../../tests/golden/recording");

    /// The header of a released recording, then `Started` between two extension inputs.
    fn recording() -> Vec<u8> {
        let (header, _) = Reader::open(RELEASED).expect("it is a recording");
        let (scribe, mut bytes) = (Scribe::default(), Vec::new());
        Scribe::begin(&header, &mut bytes);
        for input in [ExtInput::Enable.into(), Input::Started.into(), ExtInput::Enable.into()] {
            put_input(&scribe, header.clock, input, &mut bytes);
        }
        scribe.put(header.clock, Event::End(End::Exit), &mut bytes);
        bytes
    }

    #[test]
    fn the_released_reader_skips_extension_inputs() {
        let bytes = recording();
        let (_, mut reader) = Reader::open(&bytes).expect("it is a recording");
        let mut all = reader.clone();
        let inputs: Vec<_> = std::iter::from_fn(|| Some(next_entry(&mut all).ok()?.input)).collect();
        assert_eq!(format!("{inputs:?}"), "[Enable, Started, Enable]");
        assert!(matches!(reader.entry().expect("there is one").event, Event::Input(Input::Started)));
        assert_eq!(reader.entry().expect_err("there is no other"), (Some(0), Ending::Proper(End::Exit)));
    }

    #[test]
    fn the_released_replay_applies_extension_inputs_without_counting_them() {
        let bytes = recording();
        for (bytes, has_extensions) in [(&bytes[..], true), (RELEASED, false)] {
            let (header, reader) = Reader::open(bytes).expect("it is a recording");
            let mut replay = Replay::new(header, reader).expect("its settings are known");
            assert_eq!(replay.step().expect("there is an input").number, 1);
            assert_eq!(replay.outbox().has_extensions, has_extensions);
        }
    }
}

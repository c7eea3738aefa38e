//! Writes the frames of a recording, always in the current format.

use super::digest::Digest;
use super::{End, Event, Frame, HEAD, Header, MAGIC};
use crate::io::{Input, Outbox};
use serde::Serialize;
use villein_model::io::Clock;

/// Writes the frames of one recording.
#[derive(Debug, Default)]
pub struct Scribe {
    digest: Digest,
}

impl Scribe {
    /// Appends [`MAGIC`] and the header.
    pub fn begin(header: &Header<'_>, out: &mut Vec<u8>) {
        out.extend_from_slice(MAGIC);
        put_frame(header, out);
    }

    /// Appends the agent's next input.
    pub fn put_input(&self, clock: Clock, input: &Input<'_>, out: &mut Vec<u8>) {
        self.put(clock, Event::Input(input), out);
    }

    /// Appends the end of the recording.
    pub fn put_end(&self, clock: Clock, end: End, out: &mut Vec<u8>) {
        self.put(clock, Event::End(end), out);
    }

    /// Adds the agent's next actions to the digest.
    pub fn on_actions(&mut self, outbox: &Outbox) {
        self.digest.add(outbox);
    }

    /// Digest of all actions so far.
    pub fn digest(&self) -> u32 {
        self.digest.value()
    }

    fn put(&self, clock: Clock, event: Event<&Input<'_>>, out: &mut Vec<u8>) {
        let frame: Frame<_> =
            (self.digest(), clock.now.as_nanos(), clock.unix_seconds, clock.offset_seconds, event);
        put_frame(&frame, out);
    }
}

fn put_frame(content: &impl Serialize, out: &mut Vec<u8>) {
    let start = out.len();
    out.extend_from_slice(&[0; HEAD]);
    rmp_serde::encode::write_named(out, content).expect("a vector has room");

    let (head, body) = out[start..].split_at_mut(HEAD);
    let length = u32::try_from(body.len()).expect("no input is that long");
    head[..4].copy_from_slice(&length.to_le_bytes());
    head[4..].copy_from_slice(&crc32fast::hash(body).to_le_bytes());
}

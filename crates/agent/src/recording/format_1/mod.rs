//! Format 1, which releases up to 0.9 wrote. It is only read, and converted to today's types at once.
//!
//! Its frames are postcard, which identifies fields and variants by their positions. So this module describes every stored
//! type again, and today's types are free to change. Invariant: no description ever changes; only its conversion does.

mod header;
mod inputs;
mod parts;
#[cfg(test)]
mod tests;

use super::{End, Event, Frame, Header};
use crate::io::Input;
use serde::Deserialize;

pub(super) const MAGIC: &[u8] = b"villein recording 1\n";

/// Number of the actions that release 0.3 had.
const FIRST_ACTIONS: u8 = 18;

/// The position `u32::MAX`, below which the later actions were numbered from 0.
const LATER_ACTIONS: [u8; 5] = [0xff, 0xff, 0xff, 0xff, 0x0f];

#[derive(Deserialize)]
enum EventV1<'a> {
    First(#[serde(borrow)] inputs::First<'a>),
    End(EndV1),
    Later(#[serde(borrow)] inputs::Later<'a>),
}

#[derive(Deserialize)]
enum EndV1 {
    Exit,
    Full,
    Behind,
}

/// Decodes the first frame.
pub(super) fn header(content: &[u8]) -> Option<Header<'_>> {
    decode::<header::HeaderV1<'_>>(content)?.convert()
}

/// Decodes any other frame. Its input is `None` if agents no longer have such an input.
pub(super) fn frame(content: &[u8]) -> Option<Frame<Option<Input<'_>>>> {
    let (digest, nanoseconds, unix_seconds, offset_seconds, event) = decode(content)?;
    let event = match event {
        EventV1::First(input) => Event::Input(input.convert()),
        EventV1::Later(input) => Event::Input(input.convert()),
        EventV1::End(EndV1::Exit) => Event::End(End::Exit),
        EventV1::End(EndV1::Full) => Event::End(End::Full),
        EventV1::End(EndV1::Behind) => Event::End(End::Behind),
    };
    Some((digest, nanoseconds, unix_seconds, offset_seconds, event))
}

/// Gives an action in postcard the position that it had in the digests of this format.
///
/// That does not bind today's actions. If one changes, a replay reports a divergence at its first use.
pub(super) fn renumber_action(action: &mut Vec<u8>) {
    if let Some(position) = action[0].checked_sub(FIRST_ACTIONS) {
        action[0] = position;
        action.splice(..0, LATER_ACTIONS);
    }
}

/// Postcard would ignore further bytes, and so hide a description that lacks a field.
fn decode<'a, T: Deserialize<'a>>(content: &'a [u8]) -> Option<T> {
    let (value, rest) = postcard::take_from_bytes(content).ok()?;
    rest.is_empty().then_some(value)
}

fn convert_all<A, B: From<A>>(stored: Vec<A>) -> Vec<B> {
    stored.into_iter().map(B::from).collect()
}

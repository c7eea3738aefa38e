//! The fuzz targets of the decoders alone. They need no node, so they are quick to build and to run.
//!
//! Each takes any bytes as a packet, as a message and as a stream, and panics unless what it decodes survives a round trip.

use super::message::{Message, SerfMessage, StreamMessage};
use super::serf::{
    Batch, Codec, Parts, Settings, Side, StreamReader, check_filter, decode, decode_conflict,
    decode_coordinate, decode_filter, decode_key_response, decode_meta, decode_serf, decode_stream, encode,
    encode_conflict, encode_coordinate, encode_filter, encode_key_response, encode_meta, encode_serf,
};
use super::{Dialect, native};
use crate::rng::Rng;

/// Serf's dialect, with its checksums, compression and compounds.
pub fn serf_decoder(bytes: &[u8]) {
    check_message(bytes);
    check_serf_codec(bytes);

    let (mut codec, mut parts) = (plain_codec(), Parts::default());
    if codec.open(bytes, &mut parts).is_ok() {
        parts.iter().for_each(check_message);
        check_packet(&parts, &mut codec);
    }
    check_stream(bytes, &mut codec);
}

/// The native dialect. The bytes are what follows its version in a datagram, and its length in a stream.
pub fn native_decoder(bytes: &[u8]) {
    check_message(&[&[native::VERSION], bytes].concat());
    native::decode_trailer(bytes);

    let length = u32::try_from(bytes.len()).unwrap_or(u32::MAX).to_be_bytes();
    check_stream(&[&[native::VERSION][..], &length, bytes].concat(), &mut plain_codec());
}

/// Target with a deliberate fault: it panics on a packet of three messages. A fuzzer that does not find it within
/// seconds finds nothing.
pub fn canary(bytes: &[u8]) {
    let mut parts = Parts::default();
    if plain_codec().open(bytes, &mut parts).is_ok() {
        assert_ne!(parts.len(), 3, "the canary sings");
    }
}

/// A codec without label, keys and compression of its own.
fn plain_codec() -> Codec {
    Codec::new(Settings { compression: false, ..Settings::default() })
}

/// Checks that the valid messages of a packet stay the same in a packet of ours.
fn check_packet(parts: &Parts, codec: &mut Codec) {
    // One of our packets has no more parts than this, and no more bytes in each.
    let is_kept = |part: &&[u8]| u16::try_from(part.len()).is_ok() && decode(part).is_ok();
    let valid: Vec<&[u8]> = parts.iter().filter(is_kept).take(usize::from(u8::MAX)).collect();
    if valid.is_empty() {
        return;
    }

    let (mut batch, mut packet, mut again) = (Batch::default(), Vec::new(), Parts::default());
    for part in &valid {
        batch.push(part);
    }
    codec.seal(&batch, true, &mut Rng::new([0; 32]), &mut packet);
    assert_eq!(codec.open(&packet, &mut again), Ok(()));
    assert!(again.iter().eq(valid));
}

/// Checks that the message of a stream stays the same in the native dialect, which has all of Serf's.
fn check_stream(bytes: &[u8], codec: &mut Codec) {
    let mut reader = StreamReader::new(Side::Accepted);
    if reader.push(bytes).is_err() || reader.poll(codec) != Ok(true) {
        return;
    }
    let Ok(message): Result<StreamMessage<'_>, _> = reader.message() else { return };

    let mut again = Vec::new();
    native::encode_stream(&message, &mut again);
    assert_eq!(decode_stream(&again), Ok(message));
}

/// Checks that a decoded message stays the same when it is encoded and decoded again.
pub fn check_message(part: &[u8]) {
    let Ok(message) = decode(part) else { return };
    let mut again = Vec::new();
    native::encode(&message, &mut again);
    assert_eq!(decode(&again).as_ref(), Ok(&message));
    again.clear();
    encode(&message, &mut again);
    // Serf's dialect has fewer fields and leaves out the rest, so there the messages may differ.
    if native::dialect(part) == Dialect::Native {
        return assert!(decode(&again).is_ok());
    }
    assert_eq!(decode(&again).as_ref(), Ok(&message));
    match message {
        Message::User(body) => check_serf_codec(body),
        Message::Alive(alive) => {
            let tags = decode_meta(alive.meta);
            let mut again = Vec::new();
            encode_meta(&tags, 5, &mut again);
            assert_eq!(decode_meta(&again), tags);
        }
        Message::Ack(ack) => {
            let Some(Ok(coordinate)) = ack.payload.map(decode_coordinate) else { return };
            // NaN is not equal to itself, so the bytes are compared.
            let (mut once, mut twice) = (Vec::new(), Vec::new());
            encode_coordinate(&coordinate, &mut once);
            encode_coordinate(&decode_coordinate(&once).expect("our own bytes are understood"), &mut twice);
            assert_eq!(once, twice);
        }
        _ => {}
    }
}

fn check_serf_codec(body: &[u8]) {
    let Ok(message) = decode_serf(body) else { return };
    let mut again = Vec::new();
    encode_serf(&message, &mut again);
    assert_eq!(decode_serf(&again).as_ref(), Ok(&message));
    match message {
        SerfMessage::Relay(relay) => check_serf_codec(relay.inner),
        SerfMessage::Query(query) => {
            for bytes in query.filters {
                let Ok(filter) = decode_filter(bytes) else { continue };
                assert_eq!(check_filter(bytes), Ok(()));
                let mut again = Vec::new();
                encode_filter(&filter, &mut again);
                assert_eq!(decode_filter(&again).as_ref(), Ok(&filter));
            }
        }
        SerfMessage::Response(response) => {
            let Some(payload) = response.payload else { return };
            if let Ok(answer) = decode_key_response(payload) {
                let mut again = Vec::new();
                encode_key_response(&answer, &mut again);
                assert_eq!(decode_key_response(&again).as_ref(), Ok(&answer));
            }
            if let Ok(record) = decode_conflict(payload) {
                let mut again = Vec::new();
                encode_conflict(record.as_ref(), &mut again);
                assert_eq!(decode_conflict(&again), Ok(record));
            }
        }
        _ => {}
    }
}

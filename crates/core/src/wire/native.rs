//! The native dialect: messages between nodes of this implementation.
//!
//! A message is a version byte and then a [`Message`] in postcard, which has no field names and short integers. It can
//! stand wherever a message in Serf's dialect can stand. So compounds, checksums, encryption and labels are the same,
//! and one packet may hold both dialects. A node that understands this dialect says so in its version vector
//! ([`Versions::NATIVE`]).
//!
//! Invariant: every message that is decoded here can be encoded in Serf's dialect, because it is passed on to agents
//! that understand only that.

use super::Dialect;
use super::message::{Absentees, Alive, Message, SerfMessage, StreamMessage};
use super::serf::{DecodeError, Fault};
use crate::coordinate::Coordinate;
use crate::limits;
#[cfg(doc)]
use crate::member::Versions;
use postcard::ser_flavors::Flavor;
use postcard::{DeserializerError, UnexpectedEnd};
use serde::Serialize;
use std::convert::Infallible;

/// First byte of a message. Serf's dialect has no such type. A later version of this dialect must use another byte.
pub(super) const VERSION: u8 = 64;

/// First byte of a coordinate. In Serf's dialect it is 1.
const COORDINATE: u8 = 2;

/// Size of the length field of a message on a stream.
const LENGTH: usize = 4;

/// Numbers in a coordinate: eight dimensions, error, adjustment and height.
const NUMBERS: usize = 11;

/// Decodes the message after the version byte. Bytes after the message are ignored.
pub(super) fn decode(body: &[u8]) -> Result<Message<'_>, DecodeError> {
    let message = postcard::from_bytes(body).map_err(|error| refused(&error))?;
    if names(&message).iter().any(|name| name.len() > limits::NAME) {
        return Err(DecodeError::new("name", Fault::Range));
    }
    // A query with an empty filter would crash Serf's agents (gossip.md 13.10).
    if let Message::Serf(SerfMessage::Query(query)) = &message
        && query.filters.iter().any(|filter| filter.is_empty())
    {
        return Err(DecodeError::new("filters", Fault::Empty));
    }
    Ok(message)
}

/// Dialect of a message, which its first byte shows.
pub fn dialect(message: &[u8]) -> Dialect {
    if message.first() == Some(&VERSION) { Dialect::Native } else { Dialect::Serf }
}

/// Whether this is a message in this dialect that nodes pass on: a claim that a node is alive, suspect or dead, or a
/// message of the Serf layer.
pub(crate) fn is_gossip(message: &[u8]) -> bool {
    matches!(message, [VERSION, 4..=6 | 8, ..])
}

/// Whether this is a message of the Serf layer in this dialect.
pub(crate) fn is_for_serf(message: &[u8]) -> bool {
    matches!(message, [VERSION, 8, ..])
}

/// Whether this is a whole user event in this dialect.
pub(crate) fn is_event(message: &[u8]) -> bool {
    matches!(message, [VERSION, 8, 3, ..])
}

/// Lamport time of a user event in this dialect, or of its offer or mention. The rest is not decoded.
pub(crate) fn event_ltime(message: &[u8]) -> Option<u64> {
    let [VERSION, 8, 3 | 7 | 11, fields @ ..] = message else { return None };
    postcard::from_bytes(fields).ok()
}

/// Appends a message with its version byte.
pub fn encode(message: &Message<'_>, out: &mut Vec<u8>) {
    out.push(VERSION);
    append(message, out);
}

/// Appends any value in postcard, without a version byte.
pub fn append(value: &impl Serialize, out: &mut Vec<u8>) {
    postcard::serialize_with_flavor(value, Tail(out)).expect("there is always room in memory");
}

/// Appends the absent members to a state, if there are any.
pub fn encode_absentees(absentees: &Absentees<'_>, out: &mut Vec<u8>) {
    if !absentees.0.is_empty() {
        out.push(VERSION);
        append(absentees, out);
    }
}

/// Decodes the bytes behind a state. Anything else than a list of absent members means nothing there.
pub fn decode_absentees(rest: &[u8]) -> Absentees<'_> {
    decode_trailer(rest).0
}

/// What the sender of a state knows about members that are not among its live nodes (native.md 10).
#[derive(Debug, Default, PartialEq, Serialize, serde::Deserialize)]
pub(crate) struct FailureReport<'a> {
    /// Names of the members that have failed.
    #[serde(borrow)]
    pub(crate) failed: Vec<&'a [u8]>,
    /// Last address and tags of the members that are restarting, sorted by name. The incarnations are 0.
    #[serde(borrow)]
    pub(crate) restarting: Vec<Alive<'a>>,
    /// Whether the state names every member of the cluster, also those that are restarting. It follows the ages of events.
    #[serde(skip)]
    pub(crate) is_complete: bool,
}

/// Appends everything that follows a state. `ages` has the
/// seconds since the last event in each of the state's slots.
pub(crate) fn encode_trailer(
    absentees: &Absentees<'_>,
    testimony: &FailureReport<'_>,
    ages: &[u32],
    out: &mut Vec<u8>,
) {
    let has_ages = ages.iter().any(|age| *age > 0);
    if *testimony == FailureReport::default() && !has_ages {
        return encode_absentees(absentees, out);
    }
    out.push(VERSION);
    append(&(absentees, testimony), out);
    let ages = if has_ages { ages } else { &[] };
    if testimony.is_complete {
        append(&(ages, true), out);
    } else if has_ages {
        append(&ages, out);
    }
}

/// Decodes the bytes behind a state. A part that is missing or malformed is empty.
pub(crate) fn decode_trailer(rest: &[u8]) -> (Absentees<'_>, FailureReport<'_>, Vec<u32>) {
    let first = rest.strip_prefix(&[VERSION]).and_then(|body| postcard::take_from_bytes(body).ok());
    let (absentees, rest) = first.unwrap_or_default();
    let (testimony, rest) = postcard::take_from_bytes(rest).unwrap_or_default();
    let (ages, rest) = postcard::take_from_bytes(rest).unwrap_or_default();
    let is_complete = postcard::from_bytes(rest).unwrap_or_default();
    (absentees, FailureReport { is_complete, ..testimony }, ages)
}

/// Decodes a stream message after the version byte.
pub(super) fn decode_stream(body: &[u8]) -> Result<StreamMessage<'_>, DecodeError> {
    let cut = DecodeError::new("length", Fault::Truncated);
    let (length, body) = body.split_first_chunk::<LENGTH>().ok_or(cut)?;
    // More bytes may follow the message. They mean nothing.
    let body = body.get(..u32::from_be_bytes(*length) as usize).ok_or(cut)?;
    postcard::from_bytes(body).map_err(|error| refused(&error))
}

/// Number of bytes that the message after the version byte takes on a stream; `None` if its length has not arrived yet.
pub(super) fn stream_length(body: &[u8]) -> Option<usize> {
    body.first_chunk().map(|length| LENGTH + u32::from_be_bytes(*length) as usize)
}

/// Appends a stream message: the version byte, the length of the rest in 4 bytes, and the message.
pub fn encode_stream(message: &StreamMessage<'_>, out: &mut Vec<u8>) {
    out.extend([VERSION, 0, 0, 0, 0]);
    let start = out.len();
    append(message, out);
    let length = u32::try_from(out.len() - start).expect("a state is far shorter than 4 GiB");
    out[start - LENGTH..start].copy_from_slice(&length.to_be_bytes());
}

/// Decodes the coordinate in the payload of an ack, if it is in this dialect. It may hold numbers that are not finite.
pub(super) fn decode_coordinate(bytes: &[u8]) -> Option<Coordinate> {
    let (&COORDINATE, body) = bytes.split_first()? else { return None };
    let (numbers, []) = body.as_chunks() else { return None };
    let [vec @ .., error, adjustment, height]: [f64; NUMBERS] = <[[u8; 3]; NUMBERS]>::try_from(numbers)
        .ok()?
        .map(|[a, b, c]| f32::from_be_bytes([a, b, c, 0]).into());
    Some(Coordinate { vec, error, adjustment, height })
}

/// Appends a coordinate as the payload of an ack. It has 34 bytes, which are most of what an idle node sends. Each
/// number is a 32-bit float without its last byte. For 100 ms the precision is still about a microsecond, and no
/// network is that steady.
pub fn encode_coordinate(coordinate: &Coordinate, out: &mut Vec<u8>) {
    let Coordinate { vec, error, adjustment, height } = coordinate;
    let mut numbers = [0.0; NUMBERS];
    numbers[..vec.len()].copy_from_slice(vec);
    numbers[vec.len()..].copy_from_slice(&[*error, *adjustment, *height]);
    let rounded = numbers.map(|number| {
        let [a, b, c, _] = (number as f32).to_bits().saturating_add(0x80).to_be_bytes();
        [a, b, c]
    });
    out.push(COORDINATE);
    out.extend_from_slice(rounded.as_flattened());
}

fn refused(error: &DeserializerError<UnexpectedEnd, Infallible>) -> DecodeError {
    let is_cut = matches!(error, DeserializerError::Decode(postcard::DecodeError::Pop(_)));
    DecodeError::new("native message", if is_cut { Fault::Truncated } else { Fault::Type })
}

/// Names of nodes in a message.
fn names<'a>(message: &Message<'a>) -> [&'a [u8]; 2] {
    let one = |name| [name, &[][..]];
    match message {
        Message::Ping(ping) => [ping.node, ping.source.node],
        Message::IndirectPing(ping) => [ping.node, ping.source.node],
        Message::Suspect(claim) | Message::Dead(claim) => [claim.node, claim.from],
        Message::Alive(alive) => one(alive.node),
        Message::Serf(message) => match message {
            SerfMessage::Leave(intent) => one(intent.node),
            SerfMessage::Join(intent) | SerfMessage::Noted(intent) => one(intent.node),
            SerfMessage::Absent(absent) => one(absent.node),
            SerfMessage::Query(query) => one(query.source_node),
            SerfMessage::Response(response) => one(response.from),
            SerfMessage::Relay(relay) => one(relay.name),
            SerfMessage::Fetch(fetch) => one(fetch.node),
            SerfMessage::PushPull(_)
            | SerfMessage::UserEvent(_)
            | SerfMessage::Offer(_)
            | SerfMessage::Mention(_) => one(&[]),
        },
        Message::Ack(_) | Message::Nack(_) | Message::User(_) | Message::Tell(_) => one(&[]),
    }
}

/// Byte string to whose end postcard writes.
struct Tail<'o>(&'o mut Vec<u8>);

impl Flavor for Tail<'_> {
    type Output = ();
    type PushError = Infallible;
    type FinalizeError = Infallible;

    fn try_push(&mut self, byte: u8) -> Result<(), Infallible> {
        self.0.push(byte);
        Ok(())
    }

    fn try_extend(&mut self, bytes: &[u8]) -> Result<(), Infallible> {
        match bytes {
            // Nearly every piece is a single byte, and `push` is faster for it than a call to copy.
            [byte] => self.0.push(*byte),
            _ => self.0.extend_from_slice(bytes),
        }
        Ok(())
    }

    fn finalize(self) -> Result<(), Infallible> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::message::{
        Accusation, Ack, Alive, Ping, PushNode, PushPull, Query, Source, Summary, UserEvent, View,
    };
    use crate::wire::serf;
    use proptest::prelude::*;

    fn encoded(message: &Message<'_>) -> Vec<u8> {
        let mut bytes = Vec::new();
        encode(message, &mut bytes);
        bytes
    }

    #[test]
    fn event_ltime_is_read_from_events_offers_and_mentions() {
        let event = UserEvent { ltime: 300, name: b"x", payload: None, coalesce: false };
        let offer = crate::wire::message::Offer::of(&event);
        for (message, is_whole) in [
            (SerfMessage::UserEvent(event), true),
            (SerfMessage::Offer(offer), false),
            (SerfMessage::Mention(offer), false),
        ] {
            let bytes = encoded(&Message::Serf(message));
            assert_eq!((event_ltime(&bytes), is_event(&bytes)), (Some(300), is_whole));
        }
        assert_eq!(event_ltime(&encoded(&Message::User(b"x"))), None);
    }

    /// Other releases must be able to read these bytes.
    #[test]
    fn encoding_is_stable() {
        let view = View { members: 1, event_ltime: 2, events: 3 };
        let event = UserEvent { ltime: 300, name: b"deploy", payload: Some(b"1"), coalesce: true };
        let rows: [(Message<'_>, &[u8]); 5] = [
            (
                Message::Ping(Ping { seq: 5, node: b"b", source: Source::default(), view }),
                &[64, 0, 5, 1, b'b', 0, 0, 0, 1, 2, 3],
            ),
            (Message::Ack(Ack { seq: 300, payload: None, view }), &[64, 2, 0xac, 2, 0, 1, 2, 3]),
            (
                Message::Suspect(Accusation { incarnation: 2, node: b"b", from: b"a" }),
                &[64, 4, 2, 1, b'b', 1, 1, b'a'],
            ),
            // A node that leaves sends its name once.
            (Message::Dead(Accusation { incarnation: 2, node: b"b", from: b"b" }), &[64, 6, 2, 1, b'b', 0]),
            (Message::Serf(SerfMessage::UserEvent(event)), b"\x40\x08\x03\xac\x02\x06deploy\x01\x011\x01"),
        ];
        for (message, bytes) in rows {
            assert_eq!(encoded(&message), bytes);
            assert_eq!(serf::decode(bytes).as_ref(), Ok(&message));
            for length in 1..bytes.len() {
                assert!(serf::decode(&bytes[..length]).is_err(), "{message:?} is whole");
            }
        }
    }

    #[test]
    fn values_that_serf_cannot_encode_are_refused() {
        let long = vec![b'x'; limits::NAME + 1];
        let alive = |node| Message::Alive(Alive { node, ..Alive::default() });
        assert_eq!(serf::decode(&encoded(&alive(&long[1..]))), Ok(alive(&long[1..])));
        assert_eq!(serf::decode(&encoded(&alive(&long))).unwrap_err().fault, Fault::Range);
        let query = Query { filters: vec![b"x", b""], ..Query::default() };
        let refused = serf::decode(&encoded(&Message::Serf(SerfMessage::Query(query)))).unwrap_err().fault;
        assert_eq!(refused, Fault::Empty);
    }

    /// Without bounds, a few bytes of a compressed message could fill the memory.
    #[test]
    fn lists_on_streams_are_bounded() {
        let groups = |count| Summary { groups: vec![0; count], ..Summary::default() };
        let nodes = |count| PushPull { nodes: vec![PushNode::default(); count], ..PushPull::default() };
        let is_read = |message| {
            let mut bytes = Vec::new();
            encode_stream(&message, &mut bytes);
            decode_stream(&bytes[1..]).is_ok()
        };
        assert!(is_read(StreamMessage::Summary(groups(limits::GROUPS))));
        assert!(!is_read(StreamMessage::Summary(groups(limits::GROUPS + 1))));
        assert!(is_read(StreamMessage::PushPull(nodes(limits::LIST))));
        assert!(!is_read(StreamMessage::PushPull(nodes(limits::LIST + 1))));
    }

    #[test]
    fn a_coordinate_keeps_nearly_five_digits() {
        let exact = Coordinate { vec: [0.012_345_678_9; 8], height: 1e-5, ..Coordinate::ORIGIN };
        let mut bytes = Vec::new();
        encode_coordinate(&exact, &mut bytes);
        assert_eq!(bytes.len(), 34);
        let near = decode_coordinate(&bytes).unwrap();
        assert!(near.vec.iter().zip(exact.vec).all(|(near, exact)| (near / exact - 1.0).abs() < 1e-5));
        assert_eq!((near.error, near.adjustment), (exact.error, exact.adjustment));
        for other in [&bytes[1..], &bytes[..33], &[]] {
            assert_eq!(decode_coordinate(other), None);
        }
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_decode_or_are_refused(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            if let Ok(message) = decode(&bytes) {
                let again = encoded(&message);
                prop_assert_eq!(&serf::decode(&again).unwrap(), &message);
                let mut in_serf = Vec::new();
                serf::encode(&message, &mut in_serf);
                prop_assert!(serf::decode(&in_serf).is_ok());
            }
        }
    }

    #[test]
    fn failure_report_follows_the_list_that_earlier_releases_read() {
        let testimony = FailureReport { failed: vec![b"a"], ..FailureReport::default() };
        let mut bytes = Vec::new();
        encode_trailer(&Absentees::default(), &testimony, &[], &mut bytes);
        assert_eq!(bytes, [VERSION, 0, 1, 1, b'a', 0]);
        assert_eq!(postcard::from_bytes(&bytes[1..]), Ok(Absentees::default()));
        assert_eq!(decode_trailer(&bytes).1, testimony);
        for cut in 0..bytes.len() {
            assert_eq!(decode_trailer(&bytes[..cut]).1, FailureReport::default(), "{cut}");
        }
    }

    #[test]
    fn completeness_follows_the_ages_that_earlier_releases_read() {
        let testimony = FailureReport { is_complete: true, ..FailureReport::default() };
        for (ages, expected) in
            [(&[0][..], &[VERSION, 0, 0, 0, 0, 1][..]), (&[7], &[VERSION, 0, 0, 0, 1, 7, 1])]
        {
            let mut bytes = Vec::new();
            encode_trailer(&Absentees::default(), &testimony, ages, &mut bytes);
            assert_eq!(bytes, expected);
            assert_eq!(decode_trailer(&bytes).1, testimony);
            for cut in 0..bytes.len() {
                assert!(!decode_trailer(&bytes[..cut]).1.is_complete, "{cut}");
            }
        }
    }
}

//! The layers of a packet and their order, in both directions (gossip.md 4.1, 4.2).
//!
//! A packet is sealed in the order compound, compression, CRC, encryption, label, and opened in the opposite order.
//! Compounds and compression may be nested; all other layers are accepted only on the outside. This module does not
//! decide what is sent to which node, nor whether a peer understands a CRC.
//!
//! Invariant: [`Codec::open`] turns the result of [`Codec::seal`] into the same messages, and a datagram that is
//! refused as a whole leaves no messages.

use super::lzw::{Lzw, LzwError};
use super::messages::{self, kind};
use super::msgpack::{DecodeError, Reader, Record, Writer, records};
use super::refusal::Refusal;
use crate::crypto::{Key, Keyring, OpenError, Version};
use crate::limits;
use crate::rng::Rng;
use crate::wire::message::Message;
use crate::wire::{Dialect, native};
use std::fmt;
use std::ops::Range;

/// Size of the CRC wrapper: type byte and checksum.
const CRC_HEADER: usize = 5;
/// Number of the only algorithm in the compression wrapper.
const LZW: u8 = 0;

/// Settings for the layers of packets. They are equal on all nodes of a cluster, except while they are being changed.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Label of the cluster, of at most 255 bytes, or empty for none. Only newer members understand it (gossip.md 4.3).
    pub label: Vec<u8>,
    /// Whether a proxy in front of this node has checked and removed the label. Incoming packets then have no label
    /// header, but are still authenticated with the label (gossip.md 4.3).
    pub skip_inbound_label_check: bool,
    /// Keys of the cluster. Encryption is on if there is a keyring.
    pub keyring: Option<Keyring>,
    /// Whether unencrypted packets and streams are refused when encryption is on (gossip.md 6.5).
    pub verify_incoming: bool,
    /// Whether outgoing messages are encrypted when encryption is on (gossip.md 6.5).
    pub verify_outgoing: bool,
    /// Whether outgoing messages are compressed. Compressed packets are always understood.
    pub compression: bool,
}

/// Settings without a label, keys and compression.
impl Default for Settings {
    fn default() -> Settings {
        Settings {
            label: Vec::new(),
            skip_inbound_label_check: false,
            keyring: None,
            verify_incoming: true,
            verify_outgoing: true,
            compression: false,
        }
    }
}

/// Seals and opens packets, and keeps the buffers for that.
pub struct Codec {
    pub(super) settings: Settings,
    pub(super) lzw: Lzw,
    /// Content of the datagram that is being sealed, followed by its compressed form.
    plain: Vec<u8>,
    /// Data that is being compressed or decompressed.
    packed: Vec<u8>,
}

impl Codec {
    /// # Panics
    ///
    /// If the label is longer than its length byte can say.
    pub fn new(settings: Settings) -> Codec {
        assert!(settings.label.len() <= limits::LABEL, "a label has at most 255 bytes");
        Codec { settings, lzw: Lzw::new(), plain: Vec::new(), packed: Vec::new() }
    }

    /// The keys, if encryption is on.
    pub fn keyring(&self) -> Option<&Keyring> {
        self.settings.keyring.as_ref()
    }

    /// The keys, for changes. A change takes effect with the next packet.
    pub fn keyring_mut(&mut self) -> Option<&mut Keyring> {
        self.settings.keyring.as_mut()
    }

    /// Bytes that label and encryption add to a datagram (L + E of gossip.md 4.8).
    pub fn overhead(&self) -> usize {
        let label = if self.settings.label.is_empty() { 0 } else { 2 + self.settings.label.len() };
        label + self.sealing_keys().map_or(0, |_| Version::Plain.overhead())
    }

    /// Opens a datagram and replaces the content of `parts` with its messages.
    ///
    /// If this fails, `parts` is empty and the datagram has no effect. If only a part of a compound is refused, the
    /// other parts are still returned; see [`Parts::refused`].
    pub fn open(&mut self, datagram: &[u8], parts: &mut Parts) -> Result<(), Refusal> {
        parts.clear();
        let result = self.open_outer(datagram, &mut parts.bytes).and_then(|is_decrypted| {
            parts.is_plaintext = !is_decrypted && self.settings.keyring.is_some();
            let from = if check_crc(&parts.bytes)? { CRC_HEADER } else { 0 };
            self.unfold(from..parts.bytes.len(), 0, parts)
        });
        if result.is_err() {
            parts.clear();
        }
        result
    }

    /// Seals the messages of `batch` in one datagram, which is appended to `out`.
    ///
    /// `crc` says that the receiver understands a CRC (gossip.md 4.5). A receiver that understands the native dialect
    /// always does; it gets a CRC only without encryption, which makes the CRC unnecessary. Messages in the native
    /// dialect are not compressed, because it is not worth it.
    ///
    /// # Panics
    ///
    /// If the batch is empty.
    pub fn seal(&mut self, batch: &Batch, crc: bool, rng: &mut Rng, out: &mut Vec<u8>) {
        self.seal_with(None, batch, crc, rng, out);
    }

    /// Does the same with this key instead of the primary one, if messages are encrypted at all.
    pub(crate) fn seal_with(
        &mut self,
        key: Option<&Key>,
        batch: &Batch,
        crc: bool,
        rng: &mut Rng,
        out: &mut Vec<u8>,
    ) {
        assert!(!batch.is_empty(), "a datagram carries at least one message");
        self.plain.clear();
        batch.join(&mut self.plain);
        let plain = self.plain.len();
        let is_native = batch.dialect == Dialect::Native;
        if self.settings.compression && !is_native {
            self.packed.clear();
            self.lzw.compress(&self.plain, &mut self.packed);
            put_compressed(&self.packed, &mut self.plain);
        }
        // The compressed form is used only if it is shorter. Otherwise the receiver would decompress it for nothing
        // (gossip.md 7).
        let packed = self.plain.len() - plain;
        let body = if 0 < packed && packed < plain { &self.plain[plain..] } else { &self.plain[..plain] };
        put_label(&self.settings.label, out);
        let from = out.len();
        if if is_native { self.sealing_keys().is_none() } else { crc } {
            out.push(kind::CRC);
            out.extend_from_slice(&crc32fast::hash(body).to_be_bytes());
        }
        out.extend_from_slice(body);
        if let Some(keys) = self.sealing_keys() {
            let label = &self.settings.label;
            let nonce = rng.nonce(label, &out[from..]);
            key.unwrap_or(keys.primary()).seal_block(Version::Plain, &nonce, label, out, from);
        }
    }

    /// The keys, if outgoing messages must be encrypted.
    pub(crate) fn sealing_keys(&self) -> Option<&Keyring> {
        self.settings.keyring.as_ref().filter(|_| self.settings.verify_outgoing)
    }

    /// Label with which incoming packets must begin.
    pub(super) fn inbound_label(&self) -> &[u8] {
        if self.settings.skip_inbound_label_check { &[] } else { &self.settings.label }
    }

    /// Removes the label and the encryption. Returns whether a key has decrypted the datagram.
    fn open_outer(&self, datagram: &[u8], plain: &mut Vec<u8>) -> Result<bool, Refusal> {
        if datagram.is_empty() {
            return Err(Refusal::Empty);
        }
        let body = &datagram[strip_label(datagram, self.inbound_label())?..];
        if let Some(keys) = &self.settings.keyring {
            match keys.open(body, &self.settings.label, plain) {
                Ok(()) => return Ok(true),
                Err(_) if !self.settings.verify_incoming => {}
                Err(OpenError::NotABlock) => return Err(Refusal::NotEncrypted),
                Err(OpenError::NoKey | OpenError::Padding) => return Err(Refusal::Undecryptable),
            }
        }
        plain.extend_from_slice(body);
        Ok(false)
    }

    /// Finds the messages at `range` of the parts' bytes, which lies below `layers` nested layers.
    fn unfold(&mut self, range: Range<usize>, layers: usize, parts: &mut Parts) -> Result<(), Refusal> {
        let number = *parts.bytes[range.clone()].first().ok_or(Refusal::Empty)?;
        match number {
            kind::COMPOUND | kind::COMPRESS if layers == limits::PACKET_LAYERS => Err(Refusal::TooDeep),
            kind::COMPOUND => self.unfold_compound(range, layers + 1, parts),
            kind::COMPRESS => {
                let room = limits::DATAGRAM_EXPANDED.saturating_sub(parts.bytes.len());
                self.packed.clear();
                decompress(&mut self.lzw, &parts.bytes[range.start + 1..range.end], room, &mut self.packed)
                    .map_err(|error| match error {
                    LzwError::TooLong => Refusal::TooLong,
                    LzwError::Broken => Refusal::Compression,
                })?;
                let from = parts.bytes.len();
                parts.bytes.extend_from_slice(&self.packed);
                self.unfold(from..parts.bytes.len(), layers + 1, parts)
            }
            kind::PING..=kind::DEAD | kind::USER | kind::NACK | native::VERSION => parts.find(range),
            other => Err(Refusal::UnknownType(other)),
        }
    }

    fn unfold_compound(
        &mut self,
        range: Range<usize>,
        layers: usize,
        parts: &mut Parts,
    ) -> Result<(), Refusal> {
        let lengths = range.start + 2;
        let count = usize::from(*parts.bytes[range.clone()].get(1).ok_or(Refusal::Compound)?);
        let mut at = lengths + 2 * count;
        if at > range.end {
            return Err(Refusal::Compound);
        }
        for entry in (lengths..at).step_by(2) {
            let length = usize::from(u16::from_be_bytes([parts.bytes[entry], parts.bytes[entry + 1]]));
            if at + length > range.end {
                return parts.refuse(Refusal::CompoundTruncated);
            }
            if let Err(refusal) = self.unfold(at..at + length, layers, parts) {
                parts.refuse(refusal)?;
            }
            at += length;
        }
        Ok(())
    }
}

/// The debug output of keys hides the secrets.
impl fmt::Debug for Codec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Codec").field("settings", &self.settings).finish_non_exhaustive()
    }
}

/// Messages of one datagram. The buffers are reused for the next one.
#[derive(Clone, Debug, Default)]
pub struct Parts {
    /// The decrypted datagram, followed by everything that was decompressed.
    bytes: Vec<u8>,
    found: Vec<Range<usize>>,
    refused: Vec<Refusal>,
    /// The datagram was accepted without encryption, although there are keys.
    pub(crate) is_plaintext: bool,
}

impl Parts {
    /// Messages in the order of the datagram, each with its type byte. They are not decoded yet.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &[u8]> + ExactSizeIterator {
        self.found.iter().map(|range| &self.bytes[range.clone()])
    }

    /// Number of messages.
    pub fn len(&self) -> usize {
        self.found.len()
    }

    /// Whether there are no messages.
    pub fn is_empty(&self) -> bool {
        self.found.is_empty()
    }

    /// Reasons for which other parts of the datagram were dropped.
    pub fn refused(&self) -> &[Refusal] {
        &self.refused
    }

    fn clear(&mut self) {
        self.bytes.clear();
        self.found.clear();
        self.refused.clear();
        self.is_plaintext = false;
    }

    fn find(&mut self, message: Range<usize>) -> Result<(), Refusal> {
        if self.found.len() == limits::PARTS {
            return Err(Refusal::TooManyParts);
        }
        self.found.push(message);
        Ok(())
    }

    fn refuse(&mut self, refusal: Refusal) -> Result<(), Refusal> {
        if self.refused.len() == limits::PARTS {
            return Err(Refusal::TooManyParts);
        }
        self.refused.push(refusal);
        Ok(())
    }
}

/// Messages for a datagram to be sent. The buffers are reused for the next one.
#[derive(Clone, Debug, Default)]
pub struct Batch {
    dialect: Dialect,
    bytes: Vec<u8>,
    ends: Vec<usize>,
}

impl Batch {
    /// Sets the dialect of the receiver, in which the next messages are encoded.
    pub fn speak(&mut self, dialect: Dialect) {
        self.dialect = dialect;
    }

    /// Dialect of the receiver.
    pub fn dialect(&self) -> Dialect {
        self.dialect
    }

    /// Removes the messages, resets the dialect, and keeps the memory.
    pub fn clear(&mut self) {
        self.dialect = Dialect::default();
        self.bytes.clear();
        self.ends.clear();
    }

    /// Number of messages.
    pub fn len(&self) -> usize {
        self.ends.len()
    }

    /// Whether there are no messages.
    pub fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    /// Whether the batch has [`limits::COMPOUND_PARTS`] messages, so that no other may be added.
    pub fn is_full(&self) -> bool {
        self.ends.len() == limits::COMPOUND_PARTS
    }

    /// Bytes of all messages together, without the overhead of a compound.
    pub fn bytes_len(&self) -> usize {
        self.bytes.len()
    }

    /// Adds an encoded message, which begins with its type byte.
    ///
    /// # Panics
    ///
    /// If the batch is full, or the message is empty or longer than the 65,535 bytes of a compound's part.
    pub fn push(&mut self, message: &[u8]) {
        self.bytes.extend_from_slice(message);
        self.finish();
    }

    /// Adds a message of the Serf layer. Panics like [`push`](Self::push).
    pub fn push_user(&mut self, content: &[u8]) {
        self.push_message(&Message::User(content));
    }

    /// Adds a message. Panics like [`push`](Self::push).
    pub fn push_message(&mut self, message: &Message<'_>) {
        match self.dialect {
            Dialect::Serf => messages::encode(message, &mut self.bytes),
            Dialect::Native => native::encode(message, &mut self.bytes),
        }
        self.finish();
    }

    fn finish(&mut self) {
        let length = self.bytes.len() - self.ends.last().copied().unwrap_or(0);
        assert!(!self.is_full(), "a batch has at most 127 messages");
        assert!(length > 0 && u16::try_from(length).is_ok(), "a message fits a part of a compound");
        self.ends.push(self.bytes.len());
    }

    /// Appends the only message, or a compound of all messages.
    fn join(&self, out: &mut Vec<u8>) {
        if self.ends.len() > 1 {
            out.extend([kind::COMPOUND, self.ends.len() as u8]);
            let mut start = 0;
            for end in &self.ends {
                out.extend_from_slice(&((end - start) as u16).to_be_bytes());
                start = *end;
            }
        }
        out.extend_from_slice(&self.bytes);
    }
}

/// Compares the label header with the expected label, and returns the length of the header (gossip.md 4.3). If no label
/// is expected, a packet must have no header.
pub(super) fn strip_label(bytes: &[u8], due: &[u8]) -> Result<usize, Refusal> {
    let (label, header) = match bytes {
        [kind::LABEL, 0, ..] | [kind::LABEL] => return Err(Refusal::Label),
        [kind::LABEL, length, rest @ ..] => {
            let length = usize::from(*length);
            (rest.get(..length).ok_or(Refusal::Label)?, 2 + length)
        }
        _ => (&[][..], 0),
    };
    if label == due { Ok(header) } else { Err(Refusal::Label) }
}

/// Appends the label header, if there is a label.
pub(super) fn put_label(label: &[u8], out: &mut Vec<u8>) {
    if !label.is_empty() {
        out.extend([kind::LABEL, label.len() as u8]);
        out.extend_from_slice(label);
    }
}

/// Checks the CRC, and returns whether there is one. A packet that begins with the type byte of a CRC but is shorter
/// than a CRC wrapper has none (gossip.md 4.2).
fn check_crc(packet: &[u8]) -> Result<bool, Refusal> {
    match packet {
        [kind::CRC, a, b, c, d, rest @ ..] => {
            let sum = u32::from_be_bytes([*a, *b, *c, *d]);
            if crc32fast::hash(rest) == sum { Ok(true) } else { Err(Refusal::Crc) }
        }
        _ => Ok(false),
    }
}

/// Compression wrapper, without its type byte.
#[derive(Default)]
struct Compressed<'a> {
    algorithm: u8,
    data: &'a [u8],
}

records! {
    Compressed<'a> {
        "Algo": uint => algorithm,
        "Buf": bytes => data,
    }
}

/// Appends a compression wrapper with data that is already compressed.
pub(super) fn put_compressed(data: &[u8], out: &mut Vec<u8>) {
    out.push(kind::COMPRESS);
    Writer::new(out).record(&Compressed { algorithm: LZW, data });
}

/// Decompresses the content of a compression wrapper (without its type byte) and appends it to `out`.
pub(super) fn decompress(
    lzw: &mut Lzw,
    wrapper: &[u8],
    limit: usize,
    out: &mut Vec<u8>,
) -> Result<(), LzwError> {
    let wrapper: Compressed<'_> = Reader::new(wrapper).record("compress").map_err(|_| LzwError::Broken)?;
    if wrapper.algorithm != LZW {
        return Err(LzwError::Broken);
    }
    lzw.decompress(wrapper.data, limit, out)
}

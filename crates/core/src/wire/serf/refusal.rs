//! Reasons for which a packet or a stream is refused. They are the peer's fault; they are logged and counted.

use super::msgpack::DecodeError;
use crate::limits;
use std::fmt;

/// Reason for which a datagram, or one part of it, is dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The datagram or one of its layers is empty.
    Empty,
    /// The label is broken, or that of another cluster.
    Label,
    /// This node uses encryption, and the packet is not encrypted.
    NotEncrypted,
    /// No key of this node decrypts it.
    Undecryptable,
    /// The checksum is wrong.
    Crc,
    /// The table of lengths in a compound is incomplete.
    Compound,
    /// A part of a compound ends after the packet. This part and those after it are lost.
    CompoundTruncated,
    /// The compressed data is broken, or its algorithm is unknown.
    Compression,
    /// The datagram decompresses to more than [`limits::DATAGRAM_EXPANDED`] bytes.
    TooLong,
    /// The datagram has more than [`limits::PACKET_LAYERS`] nested layers.
    TooDeep,
    /// The part comes after [`limits::PARTS`] messages, or after the same number of refused parts.
    TooManyParts,
    /// The type number does not exist for datagrams.
    UnknownType(u8),
}

impl Refusal {
    /// Text for the log.
    pub const fn text(self) -> &'static str {
        match self {
            Refusal::Empty => "empty message",
            Refusal::Label => "label missing, broken or not ours",
            Refusal::NotEncrypted => "Encryption is configured but the packet is not encrypted",
            Refusal::Undecryptable => "No installed keys could decrypt the message",
            Refusal::Crc => "checksum mismatch",
            Refusal::Compound => "truncated compound header",
            Refusal::CompoundTruncated => "truncated compound message, some parts are lost",
            Refusal::Compression => "corrupt compressed data",
            Refusal::TooLong => "decompressed size exceeds the limit",
            Refusal::TooDeep => "too many nested layers",
            Refusal::TooManyParts => "too many malformed parts",
            Refusal::UnknownType(_) => "unknown message type",
        }
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Refusal::UnknownType(number) => write!(f, "{} {number}", self.text()),
            _ => f.write_str(self.text()),
        }
    }
}

impl std::error::Error for Refusal {}

/// Reason for which a stream is given up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamRefusal {
    /// The label is broken, or that of another cluster.
    Label,
    /// The stream is encrypted, and this node has no keys.
    Encrypted,
    /// This node uses encryption, and the stream is not encrypted.
    NotEncrypted,
    /// No key of this node decrypts it.
    Undecryptable,
    /// An encrypted message announces more than [`limits::STREAM_MESSAGE`] bytes.
    EncryptedTooLong,
    /// The compressed data is broken, or its algorithm is unknown.
    Compression,
    /// The message decompresses to more than [`limits::STREAM_EXPANDED`] bytes.
    TooLong,
    /// A layer is empty.
    Empty,
    /// The type number does not exist for streams.
    UnknownType(u8),
    /// The message inside the layers is broken.
    Message(DecodeError),
    /// The peer sent more bytes than any message can have.
    Flood,
}

impl StreamRefusal {
    /// Whether the peer is told the reason in an error message before the stream is closed. This is so if the fault is
    /// in a layer and not in the message itself (gossip.md 5.3). The text is that of [`Display`](fmt::Display).
    pub const fn is_answered(self) -> bool {
        match self {
            StreamRefusal::Encrypted
            | StreamRefusal::NotEncrypted
            | StreamRefusal::Undecryptable
            | StreamRefusal::EncryptedTooLong
            | StreamRefusal::Compression
            | StreamRefusal::TooLong
            | StreamRefusal::Empty => true,
            StreamRefusal::Label
            | StreamRefusal::UnknownType(_)
            | StreamRefusal::Message(_)
            | StreamRefusal::Flood => false,
        }
    }
}

/// The texts for an encryption mismatch are Serf's (agent.md 5.3).
impl fmt::Display for StreamRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            StreamRefusal::Label => f.write_str("label missing, broken or not ours"),
            StreamRefusal::Encrypted => {
                f.write_str("Remote state is encrypted and encryption is not configured")
            }
            StreamRefusal::NotEncrypted => {
                f.write_str("Encryption is configured but remote state is not encrypted")
            }
            StreamRefusal::Undecryptable => f.write_str("No installed keys could decrypt the message"),
            StreamRefusal::EncryptedTooLong => {
                write!(f, "Remote node state is larger than limit ({} bytes)", limits::STREAM_MESSAGE)
            }
            StreamRefusal::Compression => f.write_str("Compressed data is broken"),
            StreamRefusal::TooLong => {
                write!(f, "Message unfolds to more than {} bytes", limits::STREAM_EXPANDED)
            }
            StreamRefusal::Empty => f.write_str("Message is empty"),
            StreamRefusal::UnknownType(number) => write!(f, "Unknown message type {number}"),
            StreamRefusal::Message(error) => write!(f, "Malformed message: {error}"),
            StreamRefusal::Flood => f.write_str("More bytes than any message has"),
        }
    }
}

impl std::error::Error for StreamRefusal {}

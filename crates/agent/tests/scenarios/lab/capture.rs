//! The traffic between agents, as a member with the gossip key can read it.

use std::collections::{BTreeMap, BTreeSet};
use villein_core::crypto::{Key, Keyring};
use villein_core::io::StreamId;
use villein_core::wire::serf::{Codec, Parts, Settings};
use villein_model::io::Conn;
use villein_sim::agents::world::Message;

/// The first byte of a compressed message (gossip.md 7).
const COMPRESSED: u8 = 9;

/// The type and the length before each encrypted message of a stream (gossip.md 6.3).
const STREAM_HEADER: usize = 5;

#[derive(Default)]
pub(crate) struct Capture {
    datagrams: Vec<Vec<u8>>,
    /// By the receiving host.
    streams: BTreeMap<(usize, StreamId), Vec<u8>>,
}

impl Capture {
    pub(super) fn add(&mut self, host: usize, message: &Message) {
        match message {
            Message::Datagram(_, bytes) => self.datagrams.push(bytes.clone()),
            Message::Data(Conn::Gossip(id), bytes) => {
                self.streams.entry((host, *id)).or_default().extend(bytes);
            }
            _ => {}
        }
    }

    /// The hosts that have received data on a stream.
    pub(crate) fn stream_receivers(&self) -> BTreeSet<usize> {
        self.streams.keys().map(|(host, _)| *host).collect()
    }

    /// The decrypted messages of all datagrams.
    pub(crate) fn datagram_messages(&self, key: &str) -> Vec<Vec<u8>> {
        let mut codec = Codec::new(Settings { keyring: Some(keyring(key)), ..Settings::default() });
        let (mut parts, mut messages) = (Parts::default(), Vec::new());
        for datagram in &self.datagrams {
            codec.open(datagram, &mut parts).expect("the key opens every datagram");
            messages.extend(parts.iter().map(<[u8]>::to_vec));
        }
        messages
    }

    /// The decrypted messages of all streams. The agents must not compress them.
    pub(crate) fn stream_messages(&self, key: &str) -> Vec<Vec<u8>> {
        let (keyring, mut messages) = (keyring(key), Vec::new());
        for mut rest in self.streams.values().map(Vec::as_slice) {
            while let Some((header @ [_, length @ ..], body)) = rest.split_first_chunk::<STREAM_HEADER>() {
                let (block, after) = body.split_at(u32::from_be_bytes(*length) as usize);
                let mut message = Vec::new();
                keyring.open(block, header, &mut message).expect("the key opens every message");
                assert_ne!(message[0], COMPRESSED, "a search would miss its contents");
                messages.push(message);
                rest = after;
            }
        }
        messages
    }
}

fn keyring(key: &str) -> Keyring {
    Keyring::new(Key::from_base64(key).expect("it is a key"), []).expect("it has one key")
}

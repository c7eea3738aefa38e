//! The stored form of an encrypted value (docs/protocol/store.md, "Encrypted values").
//!
//! The nonce is a keyed hash of the name and the value. So it needs no randomness, which a restored machine would repeat, and a
//! write that changes nothing still wakes no watcher. Invariant: a nonce is used again only for the same name and value.

use super::Fault;
use hmac::{Hmac, KeyInit as _, Mac as _};
use sha2::Sha256;
use std::fmt;
use villein_cipher::{Cipher, NONCE, TAG};

/// It is not UTF-8, so no text begins with it, and the templates of earlier releases refuse it.
const MAGIC: &[u8] = b"\xffvillein";
const VERSION: u8 = 1;

/// Bytes of a key's ID.
pub const LONGEST_ID: usize = 32;

/// Bytes that encryption adds to a value, at most.
pub const OVERHEAD: usize = MAGIC.len() + 2 + LONGEST_ID + NONCE + TAG;

/// An entry of `kv_keys`, ready for use.
#[derive(Clone)]
pub struct ValueKey {
    pub id: String,
    cipher: Cipher,
    nonce_key: [u8; 32],
}

/// The parts of a stored value.
pub(super) struct Envelope<'a> {
    pub(super) key_id: &'a str,
    nonce: &'a [u8; NONCE],
    ciphertext: &'a [u8],
    tag: &'a [u8; TAG],
}

/// Whether a value claims to be encrypted.
pub fn has_header(value: &[u8]) -> bool {
    value.starts_with(MAGIC)
}

/// An ID from another member appears in messages, so it has no character that needs escaping.
pub fn valid_id(bytes: &[u8]) -> Option<&str> {
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"._-".contains(byte);
    str::from_utf8(bytes).ok().filter(|id| (1..=LONGEST_ID).contains(&id.len()) && bytes.iter().all(is_plain))
}

impl<'a> Envelope<'a> {
    pub(super) fn parse(value: &'a [u8]) -> Result<Envelope<'a>, Fault> {
        match value.strip_prefix(MAGIC).ok_or(Fault::Plain)? {
            [VERSION, id_length, rest @ ..] => {
                Envelope::split(rest, usize::from(*id_length)).ok_or(Fault::Invalid)
            }
            [version, ..] if *version > VERSION => Err(Fault::LaterFormat),
            _ => Err(Fault::Invalid),
        }
    }

    fn split(bytes: &'a [u8], id_length: usize) -> Option<Envelope<'a>> {
        let (id, rest) = bytes.split_at_checked(id_length)?;
        let (nonce, rest) = rest.split_first_chunk()?;
        let (ciphertext, tag) = rest.split_last_chunk()?;
        Some(Envelope { key_id: valid_id(id)?, nonce, ciphertext, tag })
    }
}

impl ValueKey {
    pub fn new(id: &str, secret: &[u8]) -> ValueKey {
        assert!(valid_id(id.as_bytes()).is_some(), "the configuration has checked the ID");
        let cipher =
            Cipher::new(&keyed_hash(secret, &[b"villein value encryption 1"])).expect("it has 32 bytes");
        ValueKey { id: id.to_owned(), cipher, nonce_key: keyed_hash(secret, &[b"villein value nonce 1"]) }
    }

    pub(super) fn encrypt(&self, name: &[u8], plain: &[u8]) -> Vec<u8> {
        let header = self.header();
        let associated = [&header, name].concat();
        let hash =
            keyed_hash(&self.nonce_key, &[&(associated.len() as u64).to_be_bytes(), &associated, plain]);
        let nonce: &[u8; NONCE] = hash.first_chunk().expect("a hash is longer than a nonce");

        let mut value = [&header, &nonce[..], plain].concat();
        let tag = self.cipher.seal(nonce, &associated, &mut value[header.len() + NONCE..]);
        value.extend(tag);
        value
    }

    /// `None` unless this key has encrypted exactly this value for this name.
    pub(super) fn decrypt(&self, name: &[u8], envelope: &Envelope<'_>) -> Option<Vec<u8>> {
        assert_eq!(envelope.key_id, self.id, "the header is authenticated with this key's ID");
        let associated = [&self.header(), name].concat();
        let mut plain = vec![0; envelope.ciphertext.len()];
        self.cipher
            .open(envelope.nonce, &associated, envelope.ciphertext, envelope.tag, &mut plain)
            .then_some(plain)
    }

    fn header(&self) -> Vec<u8> {
        [MAGIC, &[VERSION, self.id.len() as u8], self.id.as_bytes()].concat()
    }
}

/// The nonce key stands for the configured secret, from which it is derived.
impl PartialEq for ValueKey {
    fn eq(&self, other: &ValueKey) -> bool {
        self.id == other.id && self.nonce_key == other.nonce_key
    }
}

impl fmt::Debug for ValueKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ValueKey({})", self.id)
    }
}

/// HMAC-SHA-256 of the joined parts.
fn keyed_hash(key: &[u8], parts: &[&[u8]]) -> [u8; 32] {
    let mut hash = Hmac::<Sha256>::new_from_slice(key).expect("HMAC takes keys of any length");
    for part in parts {
        hash.update(part);
    }
    hash.finalize().into_bytes().into()
}

/// For the fuzzer: any bytes survive encryption, and verify as a stored value only if the key has made them.
pub fn verify_envelope(bytes: &[u8]) {
    let key = ValueKey::new("a", &[7; 32]);
    let open = |value: &[u8]| {
        let envelope = Envelope::parse(value).ok().filter(|envelope| envelope.key_id == key.id)?;
        key.decrypt(b"secret/a", &envelope)
    };

    assert_eq!(open(&key.encrypt(b"secret/a", bytes)).as_deref(), Some(bytes));
    if let Some(plain) = open(bytes) {
        assert_eq!(key.encrypt(b"secret/a", &plain), bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::fmt::Write as _;

    /// The value `hunter2` of `secret/db`, as an independent implementation of the format computes it.
    const GOLDEN: &str = "ff76696c6c65696e0107323032372d303173a81c38535976ac8fe6d1ee7f72a99fcd4af8120469b71178caf604fecf2d2ef3ddbe";

    fn key() -> ValueKey {
        ValueKey::new("2027-01", &std::array::from_fn::<u8, 32, _>(|at| at as u8))
    }

    fn open(name: &[u8], value: &[u8]) -> Option<Vec<u8>> {
        let envelope = Envelope::parse(value).ok().filter(|envelope| envelope.key_id == key().id)?;
        key().decrypt(name, &envelope)
    }

    #[test]
    fn first_format_has_its_golden_bytes() {
        let value = key().encrypt(b"secret/db", b"hunter2");
        let mut hex = String::new();
        for byte in &value {
            write!(hex, "{byte:02x}").expect("a string takes any text");
        }
        assert_eq!(hex, GOLDEN);
        assert_eq!(open(b"secret/db", &value).as_deref(), Some(&b"hunter2"[..]));
    }

    #[test]
    fn longest_id_has_the_stated_overhead() {
        assert_eq!(ValueKey::new(&"a".repeat(LONGEST_ID), b"key").encrypt(b"a", b"").len(), OVERHEAD);
    }

    proptest! {
        #[test]
        fn changed_truncated_or_moved_value_never_verifies(plain: Vec<u8>, at: prop::sample::Index, change in 1..=u8::MAX) {
            let mut value = key().encrypt(b"secret/a", &plain);
            prop_assert_eq!(open(b"secret/b", &value), None);

            let at = at.index(value.len());
            prop_assert_eq!(open(b"secret/a", &value[..at]), None);
            value[at] ^= change;
            prop_assert_eq!(open(b"secret/a", &value), None);
        }

        /// Also if the boundary between the name and the value moves.
        #[test]
        fn nonce_repeats_only_for_the_same_name_and_value(one in ["[ab]{0,2}"; 2], other in ["[ab]{0,2}"; 2]) {
            let nonce = |[name, plain]: &[String; 2]| {
                *Envelope::parse(&key().encrypt(name.as_bytes(), plain.as_bytes())).expect("it is valid").nonce
            };
            prop_assert_eq!(nonce(&one) == nonce(&other), one == other);
        }

        #[test]
        fn any_bytes_after_the_magic_are_parsed_safely(version in 0..3_u8, rest: Vec<u8>) {
            verify_envelope(&[MAGIC, &[version], &rest].concat());
        }
    }
}

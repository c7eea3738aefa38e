//! Encrypted prefixes of the store: what this host writes there, and which values it accepts.
//!
//! The store knows nothing of them, so voters of any release carry the values. Invariant: below such a prefix, a host without a
//! key neither writes nor accepts plain text, unless its operator forces the write.

mod envelope;
mod fault;
mod results;
#[cfg(test)]
mod tests;

pub use self::envelope::{LONGEST_ID, ValueKey, has_header, valid_id};
pub use self::envelope::{OVERHEAD, verify_envelope};
pub use self::fault::{Fault, KeyFault};
pub use self::results::{Decrypted, Decrypting, Expected, is_in_scope};

use self::envelope::Envelope;
use super::kv::{is_below, stores_value, trees_overlap};
use villein_core::store::kv::{Op, Verb, limits};
use villein_core::text::Text;

/// The prefixes of the store whose values are encrypted, with this host's keys for them.
#[derive(Debug, Default)]
pub struct EncryptedPrefixes(pub Vec<Prefix>);

/// An entry of `encrypted_prefixes`, with this host's keys for it.
#[derive(Debug)]
pub struct Prefix {
    pub name: Text,
    pub accepts_plain: bool,
    pub keys: Vec<ValueKey>,
    /// One of those keys.
    pub encrypts_with: Option<ValueKey>,
}

/// How a request treats the values below encrypted prefixes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    Usual,
    /// Reads them as they are stored.
    Export,
    /// Also writes ciphertext below a prefix for which this host has no keys at all.
    Import,
    /// Writes as it is whatever this host cannot encrypt.
    Force,
    /// Refuses to write anything that it does not encrypt.
    Convert,
}

impl EncryptedPrefixes {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The longest prefix of a key.
    pub fn of(&self, key: &[u8]) -> Option<&Prefix> {
        self.0.iter().filter(|prefix| is_below(key, &prefix.name)).max_by_key(|prefix| prefix.name.len())
    }

    /// The value that a reader gets for a stored one.
    pub fn decrypt(&self, key: &[u8], stored: &Text) -> Result<Text, Fault> {
        let Some(prefix) = self.of(key) else { return Ok(stored.clone()) };
        match prefix.open(key, stored) {
            _ if prefix.keys.is_empty() => Err(Fault::NoKey),
            Err(Fault::Plain) if prefix.accepts_plain => Ok(stored.clone()),
            result => result.map(Text::from),
        }
    }

    /// The prefixes of which this host tells others that their values must be encrypted. During a conversion they need not be.
    pub fn announced(&self) -> impl Iterator<Item = &Text> {
        let is_settled = |prefix: &&Prefix| prefix.encrypts_with.is_some() && !prefix.accepts_plain;
        self.0.iter().filter(is_settled).map(|prefix| &prefix.name)
    }

    /// The key with which this host would decrypt a stored value. The value is not verified.
    pub fn key_for(&self, key: &[u8], stored: &[u8]) -> Option<&ValueKey> {
        let id = Envelope::parse(stored).ok()?.key_id;
        self.of(key)?.keys.iter().find(|own| own.id == id)
    }

    /// Replaces the values of these operations with their stored forms. Returns the keys whose values it has encrypted.
    pub fn encrypt(&self, ops: &mut [Op], mode: Mode) -> Result<Vec<Text>, KeyFault> {
        let mut encrypted = Vec::new();
        for op in ops.iter_mut().filter(|op| op.verb.writes()) {
            let value = if stores_value(op.verb) {
                self.stored_form(op, mode)
            } else {
                self.check_deletion(op, mode).map(|()| None)
            };
            if let Some(value) = value.map_err(|fault| KeyFault { key: op.key.clone(), fault })? {
                op.value = value.into();
                encrypted.push(op.key.clone());
            }
        }
        Ok(encrypted)
    }

    /// `None` if the value is stored as it is.
    fn stored_form(&self, op: &Op, mode: Mode) -> Result<Option<Vec<u8>>, Fault> {
        let Some(prefix) = self.of(&op.key) else {
            return if mode == Mode::Convert { Err(Fault::NoPrefix) } else { Ok(None) };
        };

        // If an export were encrypted again, its readers would take the ciphertext for the value.
        if has_header(&op.value) {
            return match (prefix.open(&op.key, &op.value), mode) {
                (Ok(_), _) | (_, Mode::Force) => Ok(None),
                // A host with keys would replace values that it can read with ones that it cannot.
                (Err(Fault::NoKey | Fault::LaterFormat), Mode::Import) if prefix.keys.is_empty() => Ok(None),
                (Err(fault), _) => Err(fault),
            };
        }

        match &prefix.encrypts_with {
            Some(key) => {
                let value = key.encrypt(&op.key, &op.value);
                if value.len() > limits::VALUE { Err(Fault::TooLarge) } else { Ok(Some(value)) }
            }
            None if mode == Mode::Force => Ok(None),
            None if prefix.keys.is_empty() => Err(Fault::NoKey),
            // The first step of a conversion: other readers may still lack the key.
            None if prefix.accepts_plain && mode != Mode::Convert => Ok(None),
            None => Err(Fault::NoEncryptingKey),
        }
    }

    fn check_deletion(&self, op: &Op, mode: Mode) -> Result<(), Fault> {
        let is_inside = |prefix: &&Prefix| {
            op.verb == Verb::DeleteTree
                && trees_overlap(&op.key, &prefix.name)
                && !is_below(&op.key, &prefix.name)
        };
        let mut affected = self.of(&op.key).into_iter().chain(self.0.iter().filter(is_inside));
        if mode != Mode::Force && affected.any(|prefix| prefix.keys.is_empty()) {
            Err(Fault::NoKey)
        } else {
            Ok(())
        }
    }
}

impl Prefix {
    fn open(&self, name: &[u8], stored: &[u8]) -> Result<Vec<u8>, Fault> {
        let envelope = Envelope::parse(stored)?;
        match self.keys.iter().find(|key| key.id == envelope.key_id) {
            Some(key) => key.decrypt(name, &envelope).ok_or(Fault::Invalid),
            None if self.keys.is_empty() => Err(Fault::NoKey),
            None => Err(Fault::UnknownKey(envelope.key_id.to_owned())),
        }
    }
}

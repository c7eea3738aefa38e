//! Why an encrypted value cannot be read or written. No sentence has a value or an encryption key.

use super::envelope::OVERHEAD;
use crate::text::escape;
use std::fmt;
use villein_core::text::Text;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// This host has no encryption key for the prefix.
    NoKey,
    /// It has some, but none with this ID.
    UnknownKey(String),
    Plain,
    Invalid,
    LaterFormat,
    /// For a write: it has keys for the prefix, and none of them encrypts.
    NoEncryptingKey,
    TooLarge,
    /// For a conversion: no encrypted prefix has the key.
    NoPrefix,
    /// For a write: this host lacks the setting for a prefix that another host encrypts.
    Announced {
        prefix: Text,
        host: Text,
    },
}

/// A fault with its key of the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyFault {
    pub key: Text,
    pub fault: Fault,
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Fault::NoKey => f.write_str("it is encrypted, and this host has no entry of kv_keys for its prefix"),
            Fault::UnknownKey(id) => {
                write!(f, "it is encrypted with the key '{id}', which is not in this host's kv_keys")
            }
            Fault::Plain => f.write_str("it is below an encrypted prefix, but its value is not encrypted"),
            Fault::Invalid => f.write_str(
                "its encrypted value does not verify: it was changed or moved, or another key with the same ID has encrypted it",
            ),
            Fault::LaterFormat => f.write_str("its encrypted value has a format that this release does not know"),
            Fault::NoEncryptingKey => {
                f.write_str("it must be encrypted, and no entry of this host's kv_keys for its prefix has \"encrypts\": true")
            }
            Fault::TooLarge => {
                write!(f, "the value is too large: the limit is 512 KiB, of which encryption takes up to {OVERHEAD} bytes")
            }
            Fault::NoPrefix => f.write_str("it is not below an entry of this host's encrypted_prefixes"),
            Fault::Announced { prefix, host } => write!(
                f,
                "{} encrypts the prefix '{}', which is not in this host's encrypted_prefixes, so the value would be stored in plain text",
                escape::line(host),
                escape::line(prefix)
            ),
        }
    }
}

impl KeyFault {
    /// The error for a client that has read the key. `has_written` says that its transaction has also changed the store.
    pub fn read_error(&self, has_written: bool) -> String {
        let applied = if has_written { "the write was applied, but the agent " } else { "" };
        let remedy = match self.fault {
            Fault::NoKey | Fault::UnknownKey(_) => "use a host that has the key",
            _ => "see 'villein status'",
        };
        format!("{applied}cannot read '{}': {}; {remedy}", escape::line(&self.key), self.fault)
    }

    pub fn write_error(&self) -> String {
        let remedy = match self.fault {
            Fault::NoKey | Fault::NoEncryptingKey => "; use a host whose key encrypts",
            Fault::UnknownKey(_) => {
                "; add that key to kv_keys first, or add -force to 'villein kv' to store a value that this host cannot read"
            }
            Fault::LaterFormat => "; upgrade this host first",
            Fault::Announced { .. } => {
                "; use a host whose key encrypts, and add the prefix to this host's settings"
            }
            Fault::NoPrefix => "; write the prefix as that setting has it, with its final slash",
            _ => "",
        };
        format!("cannot write '{}': {}{remedy}", escape::line(&self.key), self.fault)
    }
}

//! The replacement of a compromised key, as one host stores it and tells it to others (native.md 9.1).
//!
//! Invariant: it holds only fingerprints of keys, because a thief can read what hosts tell each other.

use crate::problem::listed;
use serde::{Deserialize, Serialize};
use std::fmt;
use villein_core::text::Text;

/// What a host stores from its seal on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Seal {
    /// Names of the stolen hosts, sorted. There are none if only the key has leaked.
    pub hosts: Vec<Vec<u8>>,
    /// Fingerprint of the new key. It is stored before the key, so it may match none.
    pub new_key: Option<u64>,
    /// The seal has ended. It is remembered so that a step can be repeated.
    pub is_finished: bool,
}

/// How far one host is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// Why it cannot take part.
    pub obstacle: Option<String>,
    /// Set while it is sealed.
    pub expelled: Option<Vec<Text>>,
    /// Fingerprint of the new key, if it has that.
    pub new_key: Option<u64>,
    /// Fingerprint of the key with which it encrypts.
    pub primary_key: u64,
}

impl Seal {
    /// The hosts that the node is sealed against; `None` once that has ended.
    pub fn expelled(&self) -> Option<Vec<Text>> {
        (!self.is_finished).then(|| self.names())
    }

    pub fn names(&self) -> Vec<Text> {
        self.hosts.iter().map(|name| name[..].into()).collect()
    }
}

impl Progress {
    pub fn uses_new_key(&self) -> bool {
        self.new_key == Some(self.primary_key)
    }
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hosts = match (&self.obstacle, &self.expelled, self.new_key) {
            (Some(why), ..) => return write!(f, "cannot take part: {why}"),
            (_, None, Some(key)) if self.uses_new_key() => {
                return write!(f, "is not sealed; its last replacement ended with the key {key:016x}");
            }
            (_, None, _) => return f.write_str("is not sealed"),
            (_, Some(hosts), _) => hosts,
        };
        let against = if hosts.is_empty() { String::new() } else { format!(" against {}", listed(hosts)) };
        match self.new_key {
            None => write!(f, "is sealed{against}, and has no new key"),
            Some(key) if self.uses_new_key() => {
                write!(f, "is sealed{against}, and uses the new key {key:016x}")
            }
            Some(key) => write!(f, "is sealed{against}, and has installed the new key {key:016x}"),
        }
    }
}

//! The entries of `kv_tokens`. Invariant: a key that is left out never widens the access.

use super::Entry;
use crate::diagnostic::Diagnostic;
use crate::raw::RawKvToken;
use villein_core::text::{Secret, Text};

#[derive(Clone, Debug)]
pub struct KvToken {
    /// Empty for the clients on loopback.
    pub token: Secret,
    pub prefix: Text,
    pub writes: bool,
    pub name: Option<Text>,
}

impl Entry for RawKvToken {
    const LIST: &'static str = "kv_tokens";
    const NOUN: &'static str = "token";

    fn id(&self) -> Option<Text> {
        None
    }
}

pub fn parse(spec: &RawKvToken) -> Result<KvToken, Diagnostic> {
    let token = spec.token.clone().filter(|token| !token.is_empty());
    let token = match (token, spec.loopback == Some(true)) {
        (Some(token), false) => token,
        (None, true) => Secret::default(),
        (Some(_), true) => {
            return Err(Diagnostic::fatal("loopback", "conflicts with 'token': write two entries"));
        }
        (None, false) => return Err(Diagnostic::missing("token", "must be set: 'villein keygen' makes one")),
    };
    let prefix = prefix(spec.prefix.as_ref())?;
    let writes = match spec.access.as_deref().unwrap_or_default() {
        b"" | b"read" => false,
        b"write" => true,
        _ => return Err(Diagnostic::fatal("access", "must be read or write")),
    };
    Ok(KvToken { token, prefix, writes, name: spec.name.clone().filter(|name| !name.is_empty()) })
}

/// The key `prefix` of an entry, without a final `*`.
pub(super) fn prefix(given: Option<&Text>) -> Result<Text, Diagnostic> {
    match given.map_or_default(Text::as_bytes) {
        [] => Err(Diagnostic::missing(
            "prefix",
            "must be set: write one such as \"app/\", or \"*\" for all keys",
        )),
        [b'/', ..] => Err(Diagnostic::fatal("prefix", "begins with '/', but keys do not: remove it")),
        [prefix @ .., b'*'] | prefix => Ok(prefix.into()),
    }
}

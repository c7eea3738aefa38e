//! The join token: everything that a new host needs to become a member, in one line (rpc.md 12.1).
//!
//! Invariant: neither an error nor `Debug` shows the key.

use crate::limits::JOIN_TOKEN_ADDRESSES;
use crate::text::encoding::utf8;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::fmt;
use std::net::SocketAddr;
use villein_core::crypto::Key;
use villein_core::limits::LABEL;
use villein_core::wire::native::append;

/// Bytes of a token file. The longest token has fewer than 600; the rest is for UTF-16 and for later kinds of tokens.
const JOIN_TOKEN_BYTES: usize = 16 << 10;

const PREFIX: &str = "villein-join-";

/// Fewest characters after the prefix for which a text counts as a token. A key alone takes more.
const BODY_MIN: usize = 40;

/// The kind of token that holds the cluster's shared key. All kinds have the same prefix and checksum.
const VERSION: u8 = 1;

/// A decoded token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinToken {
    /// The cluster to join.
    pub cluster: ClusterRef,
    /// Its primary key when the token was printed.
    pub key: Key,
}

/// The part of a token that is not secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterRef {
    /// ID of the cluster's store.
    pub store: u64,
    /// Gossip label; empty for none.
    pub label: Vec<u8>,
    /// Gossip addresses of some members; at least one.
    pub addresses: Vec<SocketAddr>,
}

/// Why a text is not a usable token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TokenError {
    /// There is only white space.
    Empty,
    /// It is something else, such as a key.
    NotAToken,
    /// It was truncated or altered.
    Damaged,
    /// A later release has printed it.
    Unsupported,
}

impl JoinToken {
    /// Longest input of [`decode`](JoinToken::decode), in bytes.
    pub const BYTES_MAX: usize = JOIN_TOKEN_BYTES;

    /// What [`hide`](JoinToken::hide) leaves of a token. It is harmless as a host name, as a path and in a shell.
    pub const HIDDEN: &str = "HIDDEN-JOIN-TOKEN";

    /// Replaces each token within a text, also a truncated one. `None` if it has none.
    pub fn hide(text: &[u8]) -> Option<Vec<u8>> {
        let (mut hidden, mut copied, mut at) = (Vec::new(), 0, 0);
        while let Some(start) = text[at..].windows(PREFIX.len()).position(|word| word == PREFIX.as_bytes()) {
            let (start, rest) = (at + start, &text[at + start + PREFIX.len()..]);
            let is_base64 = |byte: &&u8| byte.is_ascii_alphanumeric() || b"-_".contains(byte);
            let body = &rest[..rest.iter().take_while(is_base64).count()];
            at = start + PREFIX.len() + body.len();
            // A host or a directory may have a long name with the same beginning, but hardly with capitals.
            if body.len() >= BODY_MIN && body.iter().any(u8::is_ascii_uppercase) {
                hidden.extend([&text[copied..start], JoinToken::HIDDEN.as_bytes()].concat());
                copied = at;
            }
        }
        (copied > 0).then(|| [&hidden, &text[copied..]].concat())
    }

    /// A message without the tokens that it may quote.
    pub fn hide_in_message(text: &str) -> Cow<'_, str> {
        // This search is the faster one, and each line of the log passes it.
        let hidden = text.contains(PREFIX).then(|| JoinToken::hide(text.as_bytes())).flatten();
        hidden.map_or(text.into(), |hidden| String::from_utf8_lossy(&hidden).into_owned().into())
    }

    /// Whether a text looks like a token, and so must not be echoed or looked up as a name.
    pub fn is_like(text: &[u8]) -> bool {
        text.trim_ascii()
            .strip_prefix(PREFIX.as_bytes())
            .is_some_and(|rest| rest.len() >= BODY_MIN && !rest.contains(&b'.'))
    }

    /// The token as one word that needs no quoting in a shell, JSON or YAML.
    pub fn encode(&self) -> String {
        let mut bytes = vec![VERSION];
        append(&(&self.cluster, self.key.as_bytes()), &mut bytes);
        wrap(bytes)
    }

    /// Decodes the contents of a token file. White space is ignored, because terminals and mail programs wrap lines.
    pub fn decode(text: &[u8]) -> Result<JoinToken, TokenError> {
        if text.len() > JOIN_TOKEN_BYTES {
            return Err(TokenError::NotAToken);
        }
        let text: Vec<u8> = utf8(text).iter().copied().filter(|byte| !byte.is_ascii_whitespace()).collect();
        if text.is_empty() {
            return Err(TokenError::Empty);
        }
        let encoded = text.strip_prefix(PREFIX.as_bytes()).ok_or(TokenError::NotAToken)?;
        let bytes = URL_SAFE_NO_PAD.decode(encoded).map_err(|_| TokenError::Damaged)?;
        match bytes.split_last_chunk().filter(|(body, sum)| crc32fast::hash(body).to_le_bytes() == **sum) {
            Some(([VERSION, body @ ..], _)) => JoinToken::of_body(body).ok_or(TokenError::Damaged),
            Some(([_, ..], _)) => Err(TokenError::Unsupported),
            _ => Err(TokenError::Damaged),
        }
    }

    fn of_body(body: &[u8]) -> Option<JoinToken> {
        let ((cluster, key), rest) = postcard::take_from_bytes::<(ClusterRef, &[u8])>(body).ok()?;
        let is_valid = rest.is_empty()
            && cluster.label.len() <= LABEL
            && (1..=JOIN_TOKEN_ADDRESSES).contains(&cluster.addresses.len());
        is_valid.then_some(JoinToken { cluster, key: Key::from_bytes(key).ok()? })
    }
}

impl fmt::Display for TokenError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const REMEDY: &str = "run 'villein token' on a member, and copy the whole line";
        match self {
            TokenError::Empty => write!(f, "the join token is empty: {REMEDY}"),
            TokenError::NotAToken => {
                write!(f, "this is not a join token, which starts with '{PREFIX}': {REMEDY}")
            }
            TokenError::Damaged => write!(f, "the join token is incomplete or damaged: {REMEDY}"),
            TokenError::Unsupported => {
                f.write_str("the join token is from a newer release: upgrade Villein on this host")
            }
        }
    }
}

fn wrap(mut bytes: Vec<u8>) -> String {
    bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
    format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::sample::Index;
    use std::net::IpAddr;

    fn tokens() -> impl Strategy<Value = JoinToken> {
        let addresses = vec(any::<(IpAddr, u16)>().prop_map(SocketAddr::from), 1..=JOIN_TOKEN_ADDRESSES);
        (any::<u64>(), vec(any::<u8>(), 0..=LABEL), addresses, any::<[u8; 32]>()).prop_map(
            |(store, label, addresses, key)| JoinToken {
                cluster: ClusterRef { store, label, addresses },
                key: Key::from_bytes(&key).expect("32 bytes are a key"),
            },
        )
    }

    #[test]
    fn token_of_version_1_keeps_its_layout() {
        let text = wrap([&[1, 7, 1, b'x', 1, 0, 10, 0, 0, 1, 0x8a, 0x3e, 16][..], &[9; 16]].concat());
        let token = JoinToken::decode(text.as_bytes()).expect("it is valid");
        let addresses = vec![SocketAddr::from(([10, 0, 0, 1], 7946))];
        assert_eq!(token.cluster, ClusterRef { store: 7, label: b"x".to_vec(), addresses });
        assert_eq!(token.key.as_bytes(), [9; 16]);
    }

    #[test]
    fn invalid_token_has_a_specific_error() {
        for (text, error) in [
            (" \n".to_owned(), TokenError::Empty),
            ("AQEBAQEBAQEBAQEBAQEBAQ==".to_owned(), TokenError::NotAToken),
            (wrap([&[1, 7, 0, 0, 16][..], &[9; 16]].concat()), TokenError::Damaged),
            (wrap(vec![VERSION + 1]), TokenError::Unsupported),
        ] {
            assert_eq!(JoinToken::decode(text.as_bytes()), Err(error), "{text}");
        }
    }

    proptest! {
        #[test]
        fn wrapped_token_round_trips(token in tokens(), at in any::<Index>()) {
            let mut text = token.encode();
            text.insert_str(at.index(text.len()), "\r\n ");
            prop_assert_eq!(JoinToken::decode(format!("\u{feff}{text}\n").as_bytes()), Ok(token));
        }

        #[test]
        fn truncated_or_altered_token_is_refused(token in tokens(), at in any::<Index>(), flip in 1..=u8::MAX) {
            let mut text = token.encode().into_bytes();
            let at = at.index(text.len());
            prop_assert!(JoinToken::decode(&text[..at]).is_err());
            text[at] ^= flip;
            prop_assert!(JoinToken::decode(&text).is_err());
        }

        #[test]
        fn arbitrary_body_is_valid_or_damaged(body in vec(any::<u8>(), 0..100)) {
            let decoded = JoinToken::decode(wrap([vec![VERSION], body].concat()).as_bytes());
            prop_assert!(matches!(decoded, Ok(_) | Err(TokenError::Damaged)));
        }
    }
}

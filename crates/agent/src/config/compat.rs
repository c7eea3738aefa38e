//! The configuration interface of release 0.1.0, in terms of its successors. The workspace does not use it.

use crate::config::decode::DecodeError;
use crate::config::kept::{self, KeptError};
use std::fmt;
use villein_core::crypto::Keyring;
use villein_core::member::Tags;

/// Decodes a tags file. From release 0.1.0; the successor is [`kept::kept_tags`].
pub fn kept_tags(bytes: &[u8]) -> Result<Tags, String> {
    kept::kept_tags(bytes).map(|kept| kept.value).map_err(message)
}

/// Decodes a keyring file. From release 0.1.0; the successor is [`kept::kept_keys`].
pub fn kept_keys(bytes: &[u8]) -> Result<Keyring, String> {
    kept::kept_keys(bytes).map_err(message)
}

fn message(KeptError { what, problem }: KeptError) -> String {
    format!("{what}{}", problem.reason)
}

/// Serf's message, without the path and the remedies that [`DecodeError::in_file`] adds.
#[doc(hidden)]
impl fmt::Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

#[doc(hidden)]
impl std::error::Error for DecodeError {}

#[cfg(test)]
mod tests {
    use super::{kept_keys, kept_tags};
    use crate::config::decode::decode;
    use villein_core::member::Tags;

    #[test]
    fn tags_and_keyring_files_decode_as_in_0_1_0() {
        assert_eq!(kept_tags(br#"{"role": "web"}"#), Ok(Tags::from([("role".into(), "web".into())])));
        let error = "Failed to decode tags file: invalid character 'x' after top-level value";
        assert_eq!(kept_tags(b"{} x"), Err(error.to_owned()));
        let keyring = kept_keys(br#"["AAAAAAAAAAAAAAAAAAAAAA=="]"#).expect("the key has 16 bytes");
        assert_eq!(keyring.keys().len(), 1);
        assert_eq!(kept_keys(b"[]").err().as_deref(), Some("Keyring file contains no keys"));
    }

    #[test]
    fn a_decode_error_is_a_standard_error() {
        let error: Box<dyn std::error::Error> = decode(b"{x").expect_err("it is not JSON").into();
        assert_eq!(error.to_string(), "invalid character 'x' looking for beginning of object key string");
    }

    #[test]
    fn trailing_text_and_repeated_keys_have_their_own_fields() {
        let decoded = decode(b"{\n\"bind\": \"a\",\n\"bind\": \"b\"}\nx").expect("both are tolerated");
        let repeated: Vec<_> = decoded.repeated.iter().map(|problem| (problem.line, &*problem.key)).collect();
        assert_eq!((decoded.rest, repeated), (Some(4), vec![(Some(2), "bind")]));
    }
}

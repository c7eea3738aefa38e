//! An AES key of 16, 24 or 32 bytes, ready for use.
//!
//! The secret is available only through [`Key::as_bytes`] and [`Key::to_base64`]. Debug output shows only the length.

use crate::character;
use base64::engine::general_purpose::{GeneralPurpose, PAD, STANDARD};
use base64::{Engine as _, alphabet};
use std::fmt;
use villein_cipher::Cipher;

/// Decoder that is as lenient as Serf's: the unused bits of the last character need not be zero.
const LENIENT: GeneralPurpose =
    GeneralPurpose::new(&alphabet::STANDARD, PAD.with_decode_allow_trailing_bits(true));

/// AES key with its key schedule (gossip.md 6.1).
#[derive(Clone)]
pub struct Key {
    bytes: Box<[u8]>,
    pub(super) cipher: Cipher,
}

impl Key {
    /// Creates a key of these 16, 24 or 32 bytes.
    pub fn from_bytes(bytes: &[u8]) -> Result<Key, KeyError> {
        Ok(Key { cipher: Cipher::new(bytes).ok_or(KeyError::Size)?, bytes: bytes.into() })
    }

    /// Decodes a key from padded standard base64, as in flags and files.
    pub fn from_base64(text: &str) -> Result<Key, KeyError> {
        Key::from_bytes(&decode_base64(text.as_bytes())?)
    }

    /// The secret itself.
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// The secret itself, in base64.
    pub fn to_base64(&self) -> String {
        STANDARD.encode(&self.bytes)
    }
}

/// Decodes padded standard base64, without a check that the length is that of a key. Line breaks are skipped, and so is
/// white space at both ends.
pub fn decode_base64(text: &[u8]) -> Result<Vec<u8>, KeyError> {
    let text = str::from_utf8(text).map_or(text, |text| character::trimmed(text).as_bytes());
    let text: Vec<u8> = text.iter().copied().filter(|byte| !matches!(byte, b'\r' | b'\n')).collect();
    if is_hex(&text) && matches!(text.len(), 48 | 64) {
        return Err(KeyError::Hex);
    }
    LENIENT.decode(&text).map_err(|error| {
        let at = offset(&error, &text);
        Notation::of(&text).map_or(KeyError::Base64 { at }, |notation| KeyError::Notation { at, notation })
    })
}

/// Whether this is a key in hex digits. No key in base64 looks like that by chance.
pub fn is_hex(text: &[u8]) -> bool {
    let text = text.trim_ascii();
    matches!(text.len(), 32 | 48 | 64) && text.iter().all(u8::is_ascii_hexdigit)
}

impl PartialEq for Key {
    fn eq(&self, other: &Key) -> bool {
        self.bytes == other.bytes
    }
}

impl Eq for Key {}

/// The secret must not appear in logs or panic messages.
impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Key({} bytes)", self.bytes.len())
    }
}

/// Reason why a text or a byte string is no key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyError {
    /// The key does not have 16, 24 or 32 bytes.
    Size,
    /// The text is not base64.
    Base64 {
        /// Offset of the first wrong byte from the start of the text.
        at: usize,
    },
    /// The text has hex digits instead of base64, which decode to too many bytes.
    Hex,
    /// The text is not standard base64, but its notation is known.
    Notation {
        /// Offset of the first wrong byte from the start of the text.
        at: usize,
        /// Notation of the text.
        notation: Notation,
    },
}

/// Notations of a key other than standard base64.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Notation {
    /// Base64 with `-` and `_`.
    UrlSafe,
    /// Base64 without the `=` at its end; the number says how many are missing.
    Unpadded(usize),
    /// Full-width characters, as Chinese input methods produce them.
    FullWidth,
    /// A key in quotes.
    Quoted,
}

impl Notation {
    fn of(text: &[u8]) -> Option<Notation> {
        let characters = || String::from_utf8_lossy(text).into_owned();
        let is_alphabet = |byte: &u8| byte.is_ascii_alphanumeric() || b"+/-_".contains(byte);
        let end = text.iter().rposition(|byte| *byte != b'=').map_or(0, |at| at + 1);
        if !text.is_ascii() && characters().chars().any(|c| matches!(c, '\u{ff01}'..='\u{ff5e}')) {
            Some(Notation::FullWidth)
        } else if characters()
            .chars()
            .next()
            .is_some_and(|c| matches!(character::plain(c).unwrap_or(c), '"' | '\''))
        {
            Some(Notation::Quoted)
        } else if !text[..end].iter().all(is_alphabet) {
            None
        } else if text.iter().any(|byte| matches!(byte, b'-' | b'_')) {
            Some(Notation::UrlSafe)
        } else {
            // Lengths of keys in base64 without their padding.
            let missing = |padding: usize| (text.len() == end).then_some(Notation::Unpadded(padding));
            match end {
                22 => missing(2),
                43 => missing(1),
                _ => None,
            }
        }
    }
}

impl KeyError {
    /// Serf's text, which scripts and people know (agent.md 14).
    pub fn words(&self) -> String {
        match self {
            KeyError::Size | KeyError::Hex => "key size must be 16, 24 or 32 bytes".to_owned(),
            KeyError::Base64 { at } | KeyError::Notation { at, .. } => {
                format!("illegal base64 data at input byte {at}")
            }
        }
    }

    /// Advice for the correction; empty if there is none.
    pub fn remedy(&self) -> &'static str {
        match self {
            KeyError::Size | KeyError::Base64 { .. } => "",
            KeyError::Hex => "the key is in hexadecimal; use base64, as printed by 'openssl rand -base64 32'",
            KeyError::Notation { notation, .. } => match notation {
                Notation::UrlSafe => "the key is in URL-safe base64; replace - with + and _ with /",
                Notation::Unpadded(1) => "write = at its end",
                Notation::Unpadded(_) => "write == at its end",
                Notation::FullWidth => "the key contains full-width characters; use ASCII",
                Notation::Quoted => "remove the surrounding quotes",
            },
        }
    }
}

impl fmt::Display for KeyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.words())?;
        if self.remedy().is_empty() { Ok(()) } else { write!(f, ": {}", self.remedy()) }
    }
}

impl std::error::Error for KeyError {}

/// Offset of the first wrong byte; for an incomplete group, the offset of its start.
fn offset(error: &base64::DecodeError, text: &[u8]) -> usize {
    match error {
        base64::DecodeError::InvalidByte(at, _)
        | base64::DecodeError::InvalidLastSymbol { offset: at, .. } => *at,
        _ if text.ends_with(b"=") => text.len(),
        _ => text.len() / 4 * 4,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_has_16_or_24_or_32_bytes() {
        for length in 0..=64 {
            let key = Key::from_bytes(&vec![7; length]);
            assert_eq!(key.is_ok(), [16, 24, 32].contains(&length), "{length}");
        }
        assert_eq!(Key::from_bytes(&[]).unwrap_err().to_string(), "key size must be 16, 24 or 32 bytes");
    }

    #[test]
    fn base64_is_standard_and_padded() {
        let text = "ZmVkY2JhOTg3NjU0MzIxMA==";
        let key = Key::from_base64(text).unwrap();
        assert_eq!(key.as_bytes(), b"fedcba9876543210");
        assert_eq!(key.to_base64(), text);
        assert!(Key::from_base64("ZmVkY2JhOTg3NjU0MzIxMA").is_err());
        assert_eq!(
            Key::from_base64("*mVkY2JhOTg3NjU0MzIxMA==").unwrap_err().to_string(),
            "illegal base64 data at input byte 0"
        );
        assert_eq!(Key::from_base64("YWJj"), Err(KeyError::Size));
    }

    /// Serf names the same offsets.
    #[test]
    fn invalid_base64_reports_its_offset() {
        for (text, at) in [
            ("***", 0),
            ("A", 0),
            ("not base64!", 3),
            ("T9jncgl9mbLus+baTTa7q7nPSUrXwbDi2dhbtqir37s", 40),
            ("AAA", 0),
            ("AA=", 3),
            ("A===", 1),
            ("AAAAA===", 5),
            ("=", 0),
            ("AAAA*", 4),
        ] {
            let words = decode_base64(text.as_bytes()).map_err(|error| error.words());
            assert_eq!(words, Err(format!("illegal base64 data at input byte {at}")), "{text}");
        }
        assert_eq!(decode_base64(b""), Ok(Vec::new()));
        assert_eq!(decode_base64(b"AB==\n"), Ok(vec![0]));
    }

    #[test]
    fn whitespace_around_a_key_is_ignored() {
        let key = Key::from_base64("ZmVkY2JhOTg3NjU0MzIxMA==");
        for text in [
            " ZmVkY2JhOTg3NjU0MzIxMA==\t",
            "\u{feff}ZmVkY2JhOTg3NjU0MzIxMA==\u{3000}",
            "\u{a0}ZmVkY2JhOTg3NjU0\r\nMzIxMA==\r\n",
        ] {
            assert_eq!(Key::from_base64(text), key, "{text}");
        }
    }

    #[test]
    fn other_key_notations_are_recognized() {
        let hex = "0f08f9aecb040e7afa5d612b695c760bbe5af5f9d86ff3220e80b1d641816c04";
        let size = "key size must be 16, 24 or 32 bytes: the key is in hexadecimal; use base64, \
                    as printed by 'openssl rand -base64 32'";
        let byte = |at: usize, remedy| format!("illegal base64 data at input byte {at}: {remedy}");
        let url_safe = "the key is in URL-safe base64; replace - with + and _ with /";
        for (text, expected) in [
            (hex, size.to_owned()),
            (&hex[..48], size.to_owned()),
            ("Dwj5rssEDnr6XWEraVx2C75a9fnYb_MiDoCx1kGBbAQ=", byte(29, url_safe)),
            ("Dwj5rssEDnr6XWEraVx2C75a9fnYb-MiDoCx1kGBbAQ", byte(29, url_safe)),
            ("Dwj5rssEDnr6XWEraVx2C75a9fnYb/MiDoCx1kGBbAQ", byte(40, "write = at its end")),
            ("ZmVkY2JhOTg3NjU0MzIxMA", byte(20, "write == at its end")),
            (
                "Ｄwj5rssEDnr6XWEraVx2C75a9fnYb/MiDoCx1kGBbAQ=",
                byte(0, "the key contains full-width characters; use ASCII"),
            ),
            ("\"ZmVkY2JhOTg3NjU0MzIxMA==\"", byte(0, "remove the surrounding quotes")),
            ("“ZmVkY2JhOTg3NjU0MzIxMA==”", byte(0, "remove the surrounding quotes")),
            ("not base64!", "illegal base64 data at input byte 3".to_owned()),
        ] {
            assert_eq!(Key::from_base64(text).expect_err("it is no key").to_string(), expected, "{text}");
        }
        // Serf accepts each of them as a key too.
        assert!(is_hex(&hex.as_bytes()[..32]) && Key::from_base64(&hex[..32]).is_ok());
    }

    #[test]
    fn debug_output_hides_the_secret() {
        let key = Key::from_bytes(b"fedcba9876543210").unwrap();
        assert_eq!(format!("{key:?}"), "Key(16 bytes)");
    }
}

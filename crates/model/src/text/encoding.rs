//! Converts a file that a person wrote to UTF-8, as its byte-order mark says. No other file does this.
//!
//! Editors and shells of Windows put a mark before UTF-8, or write UTF-16 with a mark. A file without one is UTF-8:
//! nothing is guessed from its contents.

use encoding_rs::{Encoding, UTF_8};
use std::borrow::Cow;

/// Why a text with NUL bytes is refused, with the remedy. It follows the name of the file.
pub const HAS_NUL_BYTES: &str = "contains NUL bytes, so it is damaged or is UTF-16 without a byte-order mark: \
    restore it, or convert it with 'iconv -f UTF-16LE -t UTF-8', and with -f UTF-16BE if that result is unreadable";

/// Converts a text to UTF-8 without a byte-order mark.
///
/// Invalid UTF-8 stays as it is, so that the caller can say where it is, and replace it byte by byte as Serf does.
pub fn utf8(bytes: &[u8]) -> Cow<'_, [u8]> {
    let (text, encoding, _) = UTF_8.decode(bytes);
    if encoding == UTF_8 { bytes[mark_length(bytes)..].into() } else { text.into_owned().into_bytes().into() }
}

/// Length of the byte-order mark with which a file begins; 0 without one.
pub(crate) fn mark_length(bytes: &[u8]) -> usize {
    Encoding::for_bom(bytes).map_or(0, |(_, length)| length)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn text_without_a_byte_order_mark_is_unchanged() {
        let unmarked_utf16 = [&b"{\0}\0"[..], b"\0{\0}"];
        let others = [&b""[..], b"{}", b"\xef\xbb", b"{\"a\":\"\x93\x8c\"}", "東京".as_bytes()];
        for bytes in others.into_iter().chain(unmarked_utf16) {
            assert_eq!(utf8(bytes), bytes);
        }
    }

    #[test]
    fn invalid_utf8_stays_and_invalid_utf16_is_replaced() {
        assert_eq!(&*utf8(b"\xef\xbb\xbfK\xf6ln"), b"K\xf6ln");
        assert_eq!(&*utf8(b"\xff\xfe{\0}"), "{\u{fffd}".as_bytes());
        assert_eq!(&*utf8(b"\xff\xfe\x00\xd8"), "\u{fffd}".as_bytes());
    }

    proptest! {
        #[test]
        fn marked_text_is_the_same_in_each_encoding(text in any::<String>()) {
            let marked = format!("\u{feff}{text}");
            let wide = |unit: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(unit).collect::<Vec<u8>>();
            for bytes in [marked.as_bytes(), &wide(u16::to_le_bytes), &wide(u16::to_be_bytes)] {
                prop_assert_eq!(&*utf8(bytes), text.as_bytes());
            }
        }
    }
}

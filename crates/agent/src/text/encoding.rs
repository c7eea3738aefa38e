//! Detects the encoding of a file that a person wrote, and converts it to UTF-8. No other file does this.
//!
//! Editors and shells of Windows put a byte-order mark before UTF-8, or write UTF-16; both can be recognized. A file in
//! another encoding cannot, so its bytes stay as they are, and the code that reads a text from it reports the invalid
//! bytes.

use std::borrow::Cow;

/// Converts a text to UTF-8 without a byte-order mark.
pub fn utf8(bytes: &[u8]) -> Cow<'_, [u8]> {
    match bytes {
        [0xef, 0xbb, 0xbf, rest @ ..] => rest.into(),
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes).into(),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes).into(),
        // Text contains no zero bytes, but in UTF-16 each ASCII character has one.
        [1..=0x7f, 0, 1..=0x7f, 0, ..] => utf16(bytes, u16::from_le_bytes).into(),
        [0, 1..=0x7f, 0, 1..=0x7f, ..] => utf16(bytes, u16::from_be_bytes).into(),
        _ => bytes.into(),
    }
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Vec<u8> {
    let (units, rest) = bytes.as_chunks();
    let characters = char::decode_utf16(units.iter().map(|&pair| unit(pair)));
    let mut text: String =
        characters.map(|character| character.unwrap_or(char::REPLACEMENT_CHARACTER)).collect();
    // An incomplete character at the end.
    text.extend(rest.iter().map(|_| char::REPLACEMENT_CHARACTER));
    text.into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn encoded(text: &str, unit: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(unit).collect()
    }

    #[test]
    fn text_without_a_byte_order_mark_is_unchanged() {
        for bytes in [&b""[..], b"{}", b"\xef\xbb", b"{\"a\":\"\x93\x8c\"}", "東京".as_bytes(), b"\0", b"{\0"]
        {
            assert_eq!(utf8(bytes), bytes);
        }
        assert_eq!(&*utf8(b"\xff\xfe{\0}"), "{\u{fffd}".as_bytes());
        assert_eq!(&*utf8(b"\xff\xfe\x00\xd8"), "\u{fffd}".as_bytes());
    }

    proptest! {
        #[test]
        fn a_text_is_the_same_in_each_encoding(text in any::<String>()) {
            let marked = format!("\u{feff}{text}");
            // This one is recognized without a byte-order mark.
            let json = format!("{{\"{text}");
            for (written, expected) in [(&marked, &text), (&json, &json)] {
                let (little, big) = (encoded(written, u16::to_le_bytes), encoded(written, u16::to_be_bytes));
                for bytes in [written.as_bytes(), &little, &big] {
                    prop_assert_eq!(&*utf8(bytes), expected.as_bytes());
                }
            }
        }
    }
}

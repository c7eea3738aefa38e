//! Decodes the forms that a field may have beyond its plain type (rpc.md 2.2 and 2.4).
//!
//! Client libraries differ: text comes in the str or the bin family, byte strings also as lists of small numbers,
//! booleans also as 0 and 1. `nil` means the zero value of any field and of a whole record. The input is always one
//! complete object, whose size and depth the scanner of [`crate::framing`] has checked, so this file checks neither.

use crate::response::DecodeError;
use crate::text::Text;
use serde::de::{self, Deserialize, DeserializeOwned, Deserializer, SeqAccess, Visitor};
use std::collections::BTreeMap;
use std::fmt;

/// Decodes one complete object into a record; `nil` makes a record of zero values.
pub(crate) fn record<T: DeserializeOwned + Default>(object: &[u8]) -> Result<T, DecodeError> {
    Ok(rmp_serde::from_slice::<Option<T>>(object)?.unwrap_or_default())
}

/// Value that can be read from a field of a record.
pub(crate) trait Get: Sized {
    fn get<'de, D: Deserializer<'de>>(field: D) -> Result<Self, D::Error>;
}

/// Value that has no other forms than those of serde, and `nil` for its zero value.
pub(crate) trait Plain: DeserializeOwned + Default {}

impl Plain for Text {}
impl Plain for u16 {}
impl Plain for u64 {}
impl Plain for i32 {}
impl Plain for i64 {}
impl Plain for f64 {}
impl<T: Plain> Plain for Vec<T> {}
impl<T: Plain> Plain for Option<T> {}
impl<T: Plain> Plain for BTreeMap<Text, T> {}

impl<T: Plain> Get for T {
    fn get<'de, D: Deserializer<'de>>(field: D) -> Result<T, D::Error> {
        Option::deserialize(field).map(Option::unwrap_or_default)
    }
}

/// It is not [`Plain`], because a list of them is a byte string.
impl Get for u8 {
    fn get<'de, D: Deserializer<'de>>(field: D) -> Result<u8, D::Error> {
        Option::deserialize(field).map(Option::unwrap_or_default)
    }
}

/// True and false, 0 and 1, `nil` for false.
impl Get for bool {
    fn get<'de, D: Deserializer<'de>>(field: D) -> Result<bool, D::Error> {
        Option::<Flag>::deserialize(field).map(|flag| flag.is_some_and(|Flag(value)| value))
    }
}

/// Bin, str or a list of small numbers; `nil` means that it is missing.
impl Get for Option<Vec<u8>> {
    fn get<'de, D: Deserializer<'de>>(field: D) -> Result<Option<Vec<u8>>, D::Error> {
        Option::<Bytes>::deserialize(field).map(|bytes| bytes.map(|Bytes(bytes)| bytes))
    }
}

/// The same, empty if it is missing.
impl Get for Vec<u8> {
    fn get<'de, D: Deserializer<'de>>(field: D) -> Result<Vec<u8>, D::Error> {
        Option::get(field).map(Option::unwrap_or_default)
    }
}

struct Flag(bool);

impl<'de> Deserialize<'de> for Flag {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Flag, D::Error> {
        struct FlagVisitor;

        impl Visitor<'_> for FlagVisitor {
            type Value = Flag;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a boolean")
            }

            fn visit_bool<E: de::Error>(self, value: bool) -> Result<Flag, E> {
                Ok(Flag(value))
            }

            fn visit_u64<E: de::Error>(self, value: u64) -> Result<Flag, E> {
                match value {
                    0 => Ok(Flag(false)),
                    1 => Ok(Flag(true)),
                    other => Err(E::invalid_value(de::Unexpected::Unsigned(other), &self)),
                }
            }
        }

        deserializer.deserialize_bool(FlagVisitor)
    }
}

struct Bytes(Vec<u8>);

impl<'de> Deserialize<'de> for Bytes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Bytes, D::Error> {
        struct BytesVisitor;

        impl<'de> Visitor<'de> for BytesVisitor {
            type Value = Bytes;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a byte string")
            }

            fn visit_str<E: de::Error>(self, text: &str) -> Result<Bytes, E> {
                Ok(Bytes(text.as_bytes().to_vec()))
            }

            fn visit_bytes<E: de::Error>(self, bytes: &[u8]) -> Result<Bytes, E> {
                Ok(Bytes(bytes.to_vec()))
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Bytes, A::Error> {
                let mut bytes = Vec::new();
                while let Some(byte) = list.next_element()? {
                    bytes.push(byte);
                }
                Ok(Bytes(bytes))
            }
        }

        deserializer.deserialize_bytes(BytesVisitor)
    }
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;
    use serde::de::IgnoredAny;
    use std::fmt::Debug;

    fn read<'de, T: Deserialize<'de>>(object: &'de [u8]) -> Result<T, String> {
        rmp_serde::from_slice(object).map_err(|error| error.to_string())
    }

    #[test]
    fn numbers_decode_in_every_form() {
        let cases: [(&[u8], i64); 12] = [
            (b"\x7f", 127),
            (b"\xe0", -32),
            (b"\xcc\xff", 255),
            (b"\xcd\x01\x00", 256),
            (b"\xce\x00\x01\x00\x00", 65536),
            (b"\xcf\x7f\xff\xff\xff\xff\xff\xff\xff", i64::MAX),
            (b"\xd0\x80", -128),
            (b"\xd0\x7f", 127),
            (b"\xd1\xff\x00", -256),
            (b"\xd2\xff\xff\x00\x00", -65536),
            (b"\xd3\x80\x00\x00\x00\x00\x00\x00\x00", i64::MIN),
            (b"\xd3\x00\x00\x00\x00\x00\x00\x00\x01", 1),
        ];
        for (object, expected) in cases {
            assert_eq!(read(object), Ok(expected), "{object:x?}");
        }
        assert_eq!(read(b"\xca\x3f\xc0\x00\x00"), Ok(1.5));
        assert_eq!(read(b"\xcb\x3f\xf8\x00\x00\x00\x00\x00\x00"), Ok(1.5));
        assert!(read::<u8>(b"\xcd\x01\x00").is_err());
    }

    #[test]
    fn strings_lists_and_maps_decode() {
        fn has<'de, T: Deserialize<'de> + Debug + PartialEq>(object: &'de [u8], expected: T) {
            assert_eq!(read(object), Ok(expected), "{object:x?}");
        }
        for object in [&b"\xa2ab"[..], b"\xd9\x02ab", b"\xda\x00\x02ab", b"\xdb\x00\x00\x00\x02ab"] {
            has(object, "ab");
        }
        for object in [
            &b"\xc4\x02\xff\x00"[..],
            b"\xc5\x00\x02\xff\x00",
            b"\xc6\x00\x00\x00\x02\xff\x00",
            b"\xa2\xff\x00",
        ] {
            has(object, &b"\xff\x00"[..]);
        }
        has(b"\x92\x01\xc0", vec![Some(1), None]);
        has(b"\xdc\x00\x01\xc3", vec![true]);
        has(b"\xdd\x00\x00\x00\x01\xc2", [false]);
        for object in [&b"\x81\xa1a\x92\x01\x02"[..], b"\xde\x00\x01\xa1a\x92\x01\x02"] {
            has(object, std::collections::BTreeMap::from([("a", (1, 2))]));
        }
        // A list with nested values, an extension, and one more value.
        let object = b"\x93\x81\x01\x92\x02\x03\xc7\x01\x05x\x07";
        assert_eq!(read::<(IgnoredAny, IgnoredAny, u8)>(object).map(|(_, _, last)| last), Ok(7));
        assert!(read::<(u8,)>(b"\x92\x01\x02").is_err(), "an element too many");
        assert!(read::<u8>(b"\xd4\x01\x02").is_err(), "an extension");
        assert!(read::<u8>(b"").is_err(), "nothing");
    }
}

//! Encodes records exactly in the forms of rpc.md 2.1.
//!
//! A record is a map that has all its fields, with text keys in byte order. Integers take their shortest form, text the
//! str family, byte strings the bin family; a missing byte string is `nil`. Maps with free keys are sorted by key, so
//! equal messages have equal bytes.

use crate::text::Text;
use rmp::encode as msgpack;
use std::collections::BTreeMap;

/// Value that can be a field of a record.
pub(crate) trait Put {
    /// Appends one msgpack object.
    fn put(&self, out: &mut Vec<u8>);
}

/// Key and value of a field, or `None` for one that is left out.
pub(crate) type Field<'a> = Option<(&'static str, &'a dyn Put)>;

/// A record of [`records`](crate::table::records).
pub(crate) trait Fields: Put {
    /// Appends the record with one more field, which says of what kind it is.
    fn put_with(&self, more: Field<'_>, out: &mut Vec<u8>);
}

/// Appends a record that has no type of its own: `record!(out, { "Name" => name, ... })`.
macro_rules! record {
    ($out:expr, { $($key:literal => $value:expr),+ $(,)? }) => {
        $crate::encode::map($out, &mut [$(Some(($key, &$value as &dyn $crate::encode::Put))),+])
    };
}
pub(crate) use record;

/// Appends a record with these fields.
pub(crate) fn map(out: &mut Vec<u8>, fields: &mut [Field<'_>]) {
    fields.sort_unstable_by_key(|field| field.map(|(key, _)| key));
    map_len(out, fields.iter().flatten().count());
    for (key, value) in fields.iter().flatten() {
        text(out, key.as_bytes());
        value.put(out);
    }
}

fn map_len(out: &mut Vec<u8>, len: usize) {
    written(msgpack::write_map_len(out, length(len)));
}

pub(crate) fn list_len(out: &mut Vec<u8>, len: usize) {
    written(msgpack::write_array_len(out, length(len)));
}

fn text(out: &mut Vec<u8>, bytes: &[u8]) {
    written(msgpack::write_str_len(out, length(bytes.len())));
    out.extend_from_slice(bytes);
}

fn nil(out: &mut Vec<u8>) {
    written(msgpack::write_nil(out));
}

/// Appends a list that is present, even if it is empty.
fn list<T: Put>(out: &mut Vec<u8>, items: &[T]) {
    list_len(out, items.len());
    for item in items {
        item.put(out);
    }
}

/// Length of a part of a message. It always fits into 32 bits, because a message is much shorter than 4 GiB.
fn length(len: usize) -> u32 {
    u32::try_from(len).expect("a message is shorter than 4 GiB")
}

/// Unwraps a result of `rmp`, whose functions also support outputs that can fail.
fn written<T, E: std::fmt::Debug>(result: Result<T, E>) {
    result.expect("appending to a Vec never fails");
}

/// Implements [`Put`] for numbers and booleans with a function of `rmp`.
macro_rules! put_by {
    ($($write:ident: $($type:ty),+;)+) => {$($(
        impl Put for $type {
            fn put(&self, out: &mut Vec<u8>) {
                written(msgpack::$write(out, (*self).into()));
            }
        }
    )+)+};
}

put_by! {
    write_uint: u8, u16, u64;
    write_sint: i32, i64;
    write_f64: f64;
    write_bool: bool;
}

impl Put for str {
    fn put(&self, out: &mut Vec<u8>) {
        text(out, self.as_bytes());
    }
}

impl<T: Put + ?Sized> Put for &T {
    fn put(&self, out: &mut Vec<u8>) {
        (**self).put(out);
    }
}

impl Put for Text {
    fn put(&self, out: &mut Vec<u8>) {
        text(out, self);
    }
}

/// Byte string that is present.
impl Put for [u8] {
    fn put(&self, out: &mut Vec<u8>) {
        written(msgpack::write_bin(out, self));
    }
}

impl Put for Vec<u8> {
    fn put(&self, out: &mut Vec<u8>) {
        self[..].put(out);
    }
}

/// Value that may be missing.
impl<T: Put> Put for Option<T> {
    fn put(&self, out: &mut Vec<u8>) {
        match self {
            Some(value) => value.put(out),
            None => nil(out),
        }
    }
}

/// List of records, which is present even if it is empty.
impl<T: Fields> Put for Vec<T> {
    fn put(&self, out: &mut Vec<u8>) {
        list(out, self);
    }
}

/// List of texts. An empty one is encoded as missing, as Serf's client does.
impl Put for Vec<Text> {
    fn put(&self, out: &mut Vec<u8>) {
        if self.is_empty() { nil(out) } else { list(out, self) }
    }
}

/// List of floats. An empty one is encoded as missing: it is the vector of an unknown coordinate.
impl Put for Vec<f64> {
    fn put(&self, out: &mut Vec<u8>) {
        if self.is_empty() { nil(out) } else { list(out, self) }
    }
}

/// Map that is present, even if it is empty.
impl<V: Put> Put for BTreeMap<Text, V> {
    fn put(&self, out: &mut Vec<u8>) {
        map_len(out, self.len());
        for (key, value) in self {
            key.put(out);
            value.put(out);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bytes(value: &(impl Put + ?Sized)) -> Vec<u8> {
        let mut out = Vec::new();
        value.put(&mut out);
        out
    }

    #[test]
    fn integers_use_shortest_form() {
        let unsigned: [(u64, &[u8]); 8] = [
            (0, b"\x00"),
            (127, b"\x7f"),
            (128, b"\xcc\x80"),
            (255, b"\xcc\xff"),
            (7946, b"\xcd\x1f\x0a"),
            (65_536, b"\xce\x00\x01\x00\x00"),
            (1 << 32, b"\xcf\x00\x00\x00\x01\x00\x00\x00\x00"),
            (u64::MAX, b"\xcf\xff\xff\xff\xff\xff\xff\xff\xff"),
        ];
        for (value, expected) in unsigned {
            assert_eq!(bytes(&value), expected, "{value}");
        }
        let signed: [(i64, &[u8]); 8] = [
            (127, b"\x7f"),
            (200, b"\xcc\xc8"),
            (-1, b"\xff"),
            (-32, b"\xe0"),
            (-33, b"\xd0\xdf"),
            (-129, b"\xd1\xff\x7f"),
            (-32_769, b"\xd2\xff\xff\x7f\xff"),
            (i64::MIN, b"\xd3\x80\x00\x00\x00\x00\x00\x00\x00"),
        ];
        for (value, expected) in signed {
            assert_eq!(bytes(&value), expected, "{value}");
        }
    }

    #[test]
    fn text_and_bytes_use_distinct_families() {
        let heads: [(usize, &[u8], &[u8]); 5] = [
            (0, b"\xa0", b"\xc4\x00"),
            (31, b"\xbf", b"\xc4\x1f"),
            (32, b"\xd9\x20", b"\xc4\x20"),
            (256, b"\xda\x01\x00", b"\xc5\x01\x00"),
            (65_536, b"\xdb\x00\x01\x00\x00", b"\xc6\x00\x01\x00\x00"),
        ];
        for (len, text_head, bytes_head) in heads {
            let body = vec![0xff; len];
            assert_eq!(bytes(&Text::from(&body[..])), [text_head, &body].concat());
            assert_eq!(bytes(&body[..]), [bytes_head, &body].concat());
        }
    }

    #[test]
    fn missing_and_empty_differ() {
        assert_eq!(bytes(&None::<Vec<u8>>), b"\xc0");
        assert_eq!(bytes(&Some(Vec::<u8>::new())), b"\xc4\x00");
        assert_eq!(bytes(&None::<BTreeMap<Text, u64>>), b"\xc0");
        assert_eq!(bytes(&Some(BTreeMap::<Text, u64>::new())), b"\x80");
        assert_eq!(bytes(&Vec::<Text>::new()), b"\xc0");
        assert_eq!(bytes(&vec![Text::from("a")]), b"\x91\xa1a");
    }
}

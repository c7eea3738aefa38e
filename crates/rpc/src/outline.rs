//! Encodes a reply in parts, for lists that are too long to encode at once.

use crate::encode::{self, Put};
use crate::framing::{Limits, Objects};
use crate::instances::Listed;
use crate::kv::KvEntry;
use crate::response::Member;

/// An element of a long list.
pub trait Element {
    /// Appends it.
    fn append(&self, out: &mut Vec<u8>);
}

macro_rules! elements {
    ($($type:ty),+) => {$(
        impl Element for $type {
            fn append(&self, out: &mut Vec<u8>) {
                self.put(out);
            }
        }
    )+};
}

elements!(Member, Listed, KvEntry);

/// Appends the head of a list, which its elements follow.
pub fn append_list_head(elements: usize, out: &mut Vec<u8>) {
    encode::list_len(out, elements);
}

/// Cuts the values of these keys out of an encoded record, and returns the bytes before, between and after them. The keys must be
/// sorted, as those of the record are.
pub fn split(record: &[u8], keys: &[&str]) -> Vec<Vec<u8>> {
    // No record has 16 fields, so the head of its map is one byte.
    let (head, fields) = record.split_at(1);
    let mut objects = Objects::new(Limits::RESPONSE);
    objects.push(fields);
    let mut next = || objects.next_object().expect("an encoded record is valid").map(<[u8]>::to_vec);

    let (mut parts, mut part) = (Vec::new(), head.to_vec());
    while let Some((key, value)) = next().zip(next()) {
        part.extend_from_slice(&key);
        // A key is shorter than 32 bytes, so its head is one byte too.
        if keys.get(parts.len()).is_some_and(|wanted| key[1..] == *wanted.as_bytes()) {
            parts.push(std::mem::take(&mut part));
        } else {
            part.extend(value);
        }
    }
    assert_eq!(parts.len(), keys.len(), "the record has each key");
    parts.push(part);
    parts
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::instances::Instances;
    use crate::response::Reply;

    #[test]
    fn parts_with_their_lists_are_the_whole_reply() {
        let encoded = |body: Instances| {
            let mut bytes = Vec::new();
            Reply::Instances(body).encode(&mut bytes);
            bytes
        };
        // A text that looks like a key must not be taken for one.
        let rest = Instances { expelled: vec![b"\xa7Members\x90"[..].into()], ..Instances::default() };
        let (instances, members) = (vec![Listed::default(); 17], vec![Member::default(); 2]);

        let parts = split(&encoded(rest.clone()), &["Instances", "Members"]);
        let mut joined = parts[0].clone();
        append_list_head(instances.len(), &mut joined);
        for one in &instances {
            one.append(&mut joined);
        }
        joined.extend(&parts[1]);
        append_list_head(members.len(), &mut joined);
        for one in &members {
            one.append(&mut joined);
        }
        joined.extend(&parts[2]);
        assert_eq!(joined, encoded(Instances { members, instances, ..rest }));
    }
}

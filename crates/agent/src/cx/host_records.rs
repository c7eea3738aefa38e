//! The layout of a state file that has entries for every host, so that a change of one host is only appended (catalog.md 7).
//!
//! After its first line, the file has a postcard list of entries. That is the whole format up to release 0.6, which ignores
//! what follows. Each *amendment* after the list replaces all entries of some hosts. The files of this host's instances have
//! the same amendments after their JSON, with the IDs of registrations in place of hosts.
//!
//! Invariant: an amendment counts completely or not at all, and none counts after a damaged one.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use serde::de::DeserializeOwned;
use villein_core::text::Text;
use villein_core::wire::native;
use xxhash_rust::xxh64::xxh64;

/// A file without amendments.
pub(crate) fn whole<T: Serialize>(magic: &[u8], entries: &[T]) -> Vec<u8> {
    let mut file = magic.to_vec();
    native::append(&entries, &mut file);
    file
}

/// The bytes after which these hosts have exactly these entries.
pub(crate) fn amendment<T: Serialize>(hosts: &BTreeSet<Text>, entries: &[T]) -> Vec<u8> {
    let mut body = Vec::new();
    native::append(&(hosts, entries), &mut body);
    [&(body.len() as u32).to_be_bytes()[..], &xxh64(&body, 0).to_be_bytes(), &body].concat()
}

/// The entries of a file; none if its list is damaged. Those of one host keep their order.
pub(crate) fn decode<T: DeserializeOwned>(magic: &[u8], file: &[u8], host_of: fn(&T) -> &Text) -> Vec<T> {
    let Some(Ok((mut entries, rest))) = file.strip_prefix(magic).map(postcard::take_from_bytes::<Vec<T>>)
    else {
        return Vec::new();
    };

    let mut amended: BTreeMap<Text, Vec<T>> = BTreeMap::new();
    for (hosts, newer) in amendments::<T>(rest) {
        amended.extend(hosts.into_iter().map(|host| (host, Vec::new())));
        for entry in newer {
            amended.entry(host_of(&entry).clone()).or_default().push(entry);
        }
    }

    entries.retain(|entry| !amended.contains_key(host_of(entry)));
    entries.extend(amended.into_values().flatten());
    entries
}

/// The hosts and the entries of each amendment, up to the first damaged one.
pub(crate) fn amendments<T: DeserializeOwned>(mut bytes: &[u8]) -> impl Iterator<Item = (Vec<Text>, Vec<T>)> {
    std::iter::from_fn(move || postcard::from_bytes(take_body(&mut bytes)?).ok()).fuse()
}

/// Splits the next amendment off, if it is intact.
fn take_body<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (length, rest) = bytes.split_first_chunk()?;
    let (checksum, rest) = rest.split_first_chunk()?;
    let (body, rest) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)?;
    *bytes = rest;
    (xxh64(body, 0) == u64::from_be_bytes(*checksum)).then_some(body)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::sample::Index;

    const MAGIC: &[u8] = b"test 1\n";

    fn read(file: &[u8]) -> BTreeMap<Text, u8> {
        decode::<(Text, u8)>(MAGIC, file, |(host, _)| host).into_iter().collect()
    }

    proptest! {
        #[test]
        fn amendment_counts_unless_it_is_torn_or_damaged(
            changes in prop::collection::vec(("[abc]", any::<Option<u8>>()), 1..8),
            damage: Index,
        ) {
            let first = vec![(Text::from("a"), 0_u8)];
            let mut file = whole(MAGIC, &first);
            let mut expected: BTreeMap<Text, u8> = first.iter().cloned().collect();

            for (host, value) in changes {
                let host = Text::from(host);
                let entry = value.map(|value| (host.clone(), value));
                let bytes = amendment(&[host.clone()].into_iter().collect(), entry.as_slice());
                let at = file.len() + damage.index(bytes.len());
                file.extend(bytes);

                let mut damaged = file.clone();
                damaged[at] ^= 1;
                prop_assert_eq!(&read(&damaged), &expected);
                prop_assert_eq!(&read(&file[..at]), &expected);

                expected.remove(&host);
                expected.extend(entry);
                prop_assert_eq!(&read(&file), &expected);
            }

            // This is how release 0.6 reads it.
            prop_assert_eq!(postcard::from_bytes(&file[MAGIC.len()..]), Ok(first));
        }
    }
}

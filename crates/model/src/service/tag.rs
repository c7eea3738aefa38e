//! The tag that carries the services of a host: `+web:8080:version:1.4;!postgres:5432`.
//!
//! Each service has a state sign, a name, a port, and the names and values of its tags. Bytes that are special here or in a
//! tag list are percent-encoded (`%3A`). Invariant: the length does not depend on the states.

use std::collections::BTreeSet;

use super::ServiceName;
use crate::domain::is_label;
use crate::limits::INSTANCE_ID;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode, percent_encode};
use serde::{Deserialize, Serialize};
use villein_core::member::Tags;
use villein_core::text::Text;

/// Name of the tag.
pub const SERVICES: &str = "villein_services";

/// The bytes that are percent-encoded in the tags of a service.
const ESCAPED: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'.').remove(b'_').remove(b'-').remove(b'/').remove(b'@').remove(b'+');

/// A service, as its host tells it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Service {
    /// Name: see [`is_name`].
    pub name: String,
    /// Port at the address of its host.
    pub port: u16,
    /// Its own tags.
    pub tags: Tags,
    /// Its own state, whatever that of its host is.
    pub state: State,
}

/// State of a service. The history file stores the position of a variant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum State {
    /// Its check succeeds.
    Well,
    /// Its check fails.
    Ill,
    /// An operator has drained it.
    Drained,
    /// Its check has no result yet; or the sign is one of a later release.
    Unknown,
}

const SIGNS: [(State, u8); 4] =
    [(State::Well, b'+'), (State::Ill, b'!'), (State::Drained, b'-'), (State::Unknown, b'?')];

impl State {
    /// The byte for this state, in the tag and in the catalog.
    pub fn sign(self) -> u8 {
        SIGNS.iter().find(|(state, _)| *state == self).map_or(b'?', |(_, sign)| *sign)
    }

    pub fn of_sign(sign: u8) -> State {
        SIGNS.iter().find(|(_, known)| *known == sign).map_or(State::Unknown, |(state, _)| *state)
    }
    /// Why a service in this state gets no traffic, as the predicate of a sentence. It becomes part of a tag value.
    pub fn reason(self) -> Option<&'static str> {
        match self {
            State::Well => None,
            State::Ill => Some("fails"),
            State::Drained => Some("is drained"),
            State::Unknown => Some("has not succeeded yet"),
        }
    }
}

/// Whether a service can have this name: DNS labels of letters, digits, `-` and `_`, with dots between them.
pub fn is_name(name: &[u8]) -> bool {
    // The name is also the default ID.
    name.len() <= INSTANCE_ID && has_plain_labels(name)
}

pub(super) fn has_plain_labels(name: &[u8]) -> bool {
    name.iter().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(byte))
        && name.split(|byte| *byte == b'.').all(is_label)
}

/// Makes the value of the tag.
pub fn write(services: &[Service]) -> String {
    let entry = |service: &Service| {
        let mut entry = format!("{}{}:{}", char::from(service.state.sign()), service.name, service.port);
        for text in service.tags.iter().flat_map(<[&Text; 2]>::from) {
            entry.push(':');
            entry.extend(percent_encode(text, ESCAPED));
        }
        entry
    };
    services.iter().map(entry).collect::<Vec<_>>().join(";")
}

/// Reads the value of the tag. Any member can set it, so an entry that is damaged or repeats a name is left out.
pub fn read(tag: &[u8]) -> Vec<Service> {
    let mut names = BTreeSet::new();
    let all = tag.split(|byte| *byte == b';').filter_map(entry);
    all.filter(|service| names.insert(ServiceName(service.name.clone()))).collect()
}

fn entry(entry: &[u8]) -> Option<Service> {
    let (sign, rest) = entry.split_first().filter(|(sign, _)| sign.is_ascii_punctuation())?;
    let state = State::of_sign(*sign);
    let mut parts = rest.split(|byte| *byte == b':');
    let name = str::from_utf8(parts.next().filter(|name| is_name(name))?).ok()?.to_owned();
    let port = str::from_utf8(parts.next()?).ok()?.parse().ok().filter(|port| *port > 0)?;
    let mut tags = Tags::new();
    while let Some(name) = parts.next() {
        tags.insert(unescaped(name)?, unescaped(parts.next()?)?);
    }
    tags.retain(|name, _| !crate::tags::is_reserved(name));
    Some(Service { name, port, tags, state })
}

/// `None` if a `%` lacks its two digits. The decoder alone would keep it as text.
fn unescaped(text: &[u8]) -> Option<Text> {
    let has_digits =
        |escape: &[u8]| escape.get(..2).is_some_and(|pair| pair.iter().all(u8::is_ascii_hexdigit));
    let is_valid = text.split(|byte| *byte == b'%').skip(1).all(has_digits);
    is_valid.then(|| percent_decode(text).collect::<Vec<u8>>().into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn corrupt_entry_loses_one_service() {
        let tag = b"+web:8080:version:1.4%20b;+a b:1;+x:0;+y:1:k;+z:1:k:%4;web2:1;!WEB:1;*new:2;-db:5432:villein_out:x";
        assert_eq!(write(&read(tag)), "+web:8080:version:1.4%20b;?new:2;-db:5432");
    }

    #[test]
    fn escaped_bytes_are_pinned() {
        let tag = "+web:1:k:aZ9._-/@+%00%20%25%2A%2C%3A%3B%3D%7E%7F%C3%FF";
        let services = read(tag.as_bytes());
        let values: Vec<&[u8]> = services[0].tags.values().map(Text::as_bytes).collect();
        assert_eq!(values, [b"aZ9._-/@+\0 %*,:;=~\x7f\xc3\xff"]);
        assert_eq!(write(&services), tag);
    }

    proptest! {
        #[test]
        fn service_tag_round_trips(
            all in prop::collection::btree_map("[a-z0-9-]{1,9}", (1_u16.., 0_usize..4, any::<Vec<(Vec<u8>, Vec<u8>)>>()), 0..4)
        ) {
            let service = |(name, (port, state, tags)): (String, (u16, usize, Vec<(Vec<u8>, Vec<u8>)>))| {
                let tags = tags.into_iter().take(3).map(|(name, value)| (name.into(), value.into())).collect();
                Service { name, port, tags, state: SIGNS[state].0 }
            };
            let services: Vec<Service> = all.into_iter().map(service).collect();
            let tag = write(&services);
            prop_assert!(tag.bytes().all(|byte| byte.is_ascii_graphic() && !b",=".contains(&byte)));
            prop_assert_eq!(read(tag.as_bytes()), services);
        }
    }
}

//! Why a host is out of service: the sentence in its tag [`UNAVAILABLE_TAG`], as a type.
//!
//! Agents of all releases show that sentence to people, so its form is frozen. Invariant: only this file parses it, which
//! `cargo xtask tidy` enforces.

use super::drain::{DRAINED, Drain};
use super::tags::UNAVAILABLE_TAG;
use std::borrow::Cow;
use std::fmt;
use villein_core::Node;
use villein_core::member::{Member, Status, Tags};
use villein_core::text::Text;

/// The value of the tag when there is no room for its reasons.
pub(crate) const SHORT: &str = "yes";

const SHUTTING_DOWN: &str = "shuts down";
const SEPARATOR: &str = "; ";

/// The reasons of a host that is out of service. It is displayed as its tag.
#[derive(Clone, Debug)]
pub struct OutOfService<'a> {
    tag: &'a [u8],
    sentence: Cow<'a, str>,
}

/// One reason why a host is out of service. A drain comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason<'a> {
    Drained(Drain),
    ShuttingDown,
    CheckFails(&'a str),
    /// The check must pass once first.
    CheckPending(&'a str),
    /// [`SHORT`], the state of an instance in a template's record, or words of a later release.
    Other(&'a str),
}

impl<'a> OutOfService<'a> {
    /// `None` if a host with these tags is in service.
    pub fn of(tags: &'a Tags) -> Option<OutOfService<'a>> {
        tags.get(UNAVAILABLE_TAG.as_bytes()).map(|tag| OutOfService::parse(tag))
    }

    /// Reads a value of the tag. Any bytes are valid.
    pub fn parse(tag: &'a [u8]) -> OutOfService<'a> {
        OutOfService { tag, sentence: String::from_utf8_lossy(tag) }
    }

    /// Whether an operator has drained the host.
    pub fn is_drained(&self) -> bool {
        self.drain().is_some()
    }

    pub fn drain(&self) -> Option<Drain> {
        Drain::read(&self.sentence)
    }

    pub fn is_shutting_down(&self) -> bool {
        self.reasons().any(|reason| reason == Reason::ShuttingDown)
    }

    /// Whether a drain or a shutdown is among the reasons.
    pub fn is_planned(&self) -> bool {
        self.is_drained() || self.is_shutting_down()
    }

    /// Whether the tag had no room for the reasons, which may then include a drain.
    pub(crate) fn is_shortened(&self) -> bool {
        self.sentence == SHORT
    }

    pub fn reasons(&self) -> impl Iterator<Item = Reason<'_>> {
        self.sentence.split(SEPARATOR).map(Reason::parse)
    }

    /// The sentence, with the age of its drain, such as ` 5 min ago`, after the first word.
    pub fn with_drain_age(&self, age: &str) -> String {
        match self.sentence.strip_prefix(DRAINED) {
            Some(rest) => format!("{DRAINED}{age}{rest}"),
            None => self.sentence.to_string(),
        }
    }

    /// The bytes of the tag, for those who store it or notice its changes.
    pub fn to_tag(&self) -> Text {
        self.tag.into()
    }
}

impl PartialEq for OutOfService<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.tag == other.tag
    }
}

impl fmt::Display for OutOfService<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.sentence)
    }
}

impl Reason<'_> {
    fn parse(text: &str) -> Reason<'_> {
        if let Some(check) = text.strip_prefix("check ") {
            if let Some(name) = check.strip_suffix(" fails") {
                return Reason::CheckFails(name);
            }
            if let Some(name) = check.strip_suffix(" has not succeeded yet") {
                return Reason::CheckPending(name);
            }
        }

        match Drain::read(text) {
            Some(drain) => Reason::Drained(drain),
            None if text == SHUTTING_DOWN => Reason::ShuttingDown,
            None => Reason::Other(text),
        }
    }
}

impl fmt::Display for Reason<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Reason::Drained(drain) => drain.fmt(f),
            Reason::ShuttingDown => f.write_str(SHUTTING_DOWN),
            Reason::CheckFails(name) => write!(f, "check {name} fails"),
            Reason::CheckPending(name) => write!(f, "check {name} has not succeeded yet"),
            Reason::Other(text) => f.write_str(text),
        }
    }
}

/// The value of the tag for these reasons; `None` if there are none.
pub fn sentence<'a>(reasons: impl Iterator<Item = Reason<'a>>) -> Option<String> {
    let mut parts = Vec::new();
    for reason in reasons {
        debug_assert!(
            parts.is_empty() || !matches!(reason, Reason::Drained(_)),
            "readers expect a drain first"
        );
        parts.push(reason.to_string());
    }
    (!parts.is_empty()).then(|| parts.join(SEPARATOR))
}

/// Whether this is the name of the tag.
pub fn is_tag(name: &[u8]) -> bool {
    name == UNAVAILABLE_TAG.as_bytes()
}

/// Whether a host with these tags is in service, as far as it has said itself.
pub fn is_in_service(tags: &Tags) -> bool {
    !tags.contains_key(UNAVAILABLE_TAG.as_bytes())
}

/// Marks a copy of a host's tags as out of service.
pub fn mark(tags: &mut Tags, reason: Reason<'_>) {
    tags.insert(UNAVAILABLE_TAG.into(), reason.to_string().into());
}

/// A host's tags without any but that mark.
pub(crate) fn only_mark(tags: &Tags) -> Tags {
    let mark = tags.get_key_value(UNAVAILABLE_TAG.as_bytes());
    mark.map(|(name, value)| (name.clone(), value.clone())).into_iter().collect()
}

/// Removes that mark.
pub fn unmark(tags: &mut Tags) {
    tags.remove(UNAVAILABLE_TAG.as_bytes());
}

/// The members that are out of service, whatever their presence. It visits no others.
pub fn members(node: &Node) -> impl Iterator<Item = Member> {
    node.tagged(UNAVAILABLE_TAG.as_bytes())
}

/// Whether a member is drained, shuts down, is away or has left.
pub fn is_in_maintenance(member: &Member) -> bool {
    matches!(member.status, Status::Leaving | Status::Left)
        || OutOfService::of(&member.tags).is_some_and(|out| out.is_planned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn sentences_of_all_releases_are_understood() {
        for (tag, is_drained, is_shutting_down, failing) in [
            ("drained", true, false, 0),
            ("drained until 2026-12-31 23:59:59 UTC; shuts down; check a fails", true, true, 1),
            ("shuts down", false, true, 0),
            ("check a b fails; check c has not succeeded yet; check drained fails", false, false, 2),
            ("check a fails; drained", false, false, 1),
            ("yes", false, false, 0),
            ("", false, false, 0),
        ] {
            let out = OutOfService::parse(tag.as_bytes());
            let checks = out.reasons().filter(|reason| matches!(reason, Reason::CheckFails(_))).count();
            assert_eq!(
                (out.is_drained(), out.is_shutting_down(), checks),
                (is_drained, is_shutting_down, failing),
                "{tag}"
            );
        }
    }

    proptest! {
        #[test]
        fn reasons_round_trip(until in prop::option::of(0_i64..4_000_000_000), name in "[a-z :~]{0,12}", skipped in 0..4_usize) {
            let all =
                [Reason::Drained(Drain { until }), Reason::ShuttingDown, Reason::CheckFails(&name), Reason::CheckPending(&name)];
            let tag = sentence(all[skipped..].iter().copied()).expect("there is a reason");
            let out = OutOfService::parse(tag.as_bytes());
            prop_assert_eq!(out.reasons().collect::<Vec<_>>(), &all[skipped..]);
        }

        #[test]
        fn any_tag_keeps_its_bytes(tag: Vec<u8>) {
            prop_assert_eq!(OutOfService::parse(&tag).to_tag(), Text::from(&tag[..]));
        }
    }
}

//! How a drain is written into the tag and the snapshot: `drained`, or `drained until 2026-12-31 23:59:59 UTC`.

use super::status_items::OutOfServiceLine;
use crate::text::time::{EPOCH, utc};
use jiff::civil::DateTime;
use std::fmt;

/// Bytes of the reason for a drain: one line of `status`, which the snapshot and each report repeat.
const DRAIN_REASON: usize = 200;

/// Format of the end of a drain.
const UNTIL: &str = "%F %T UTC";

/// The word with which the text of a drain begins.
pub const DRAINED: &str = "drained";

/// Precedes the ID of an instance where a request names the service to drain. No name of a service has it.
pub const INSTANCE_MARK: char = '@';

/// What a barrier reports during its short pause after all members have confirmed.
pub const FINAL_PAUSE: &str = "services and DNS resolvers may still be applying the change";

/// A drain.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Drain {
    /// Its end, in seconds since 1970-01-01 00:00 UTC; `None` if an operator ends it.
    pub until: Option<i64>,
}

/// An operator's reason for a drain, or none. It is in no tag, so it never reaches generated files or handlers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DrainReason(String);

impl DrainReason {
    /// Longest reason, in bytes.
    pub const MAX: usize = DRAIN_REASON;

    /// Takes any bytes. Control characters become spaces, and the rest is truncated.
    pub fn new(text: &[u8]) -> DrainReason {
        let text = String::from_utf8_lossy(text).replace(char::is_control, " ");
        DrainReason(text[..text.floor_char_boundary(DRAIN_REASON)].trim().to_owned())
    }

    /// The text, if there is one.
    pub fn text(&self) -> Option<&str> {
        Some(&*self.0).filter(|text| !text.is_empty())
    }

    /// Appends the reason to a description of its drain.
    pub fn after(&self, drain: &str) -> String {
        OutOfServiceLine { service: None, state: drain, reason: self.text() }.encode()
    }
}

/// What sets a drain from the Consul API apart from an operator's.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DrainKind {
    #[default]
    Ordinary,
    /// A client on loopback has begun it without a token. Such a client can end no other kind.
    ByLoopback,
    /// It covers only the registration with its ID, and not the twins of that.
    OneRegistration,
}

/// A deliberate removal of instances, which ends their drains.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Removal {
    /// The registration with this ID. The drain of its instance stays while a twin remains.
    Registration(String),
    /// The container whose ID has this [`fingerprint`].
    Container(u64),
}

impl fmt::Display for Drain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(until) = self.until else { return f.write_str(DRAINED) };
        write!(f, "drained until {}", utc(until).strftime(UNTIL))
    }
}

impl Drain {
    /// Reads the first reason of a tag. `None` if it is no drain.
    pub fn read(text: &str) -> Option<Drain> {
        let first = text.split("; ").next()?;
        if first == DRAINED {
            return Some(Drain { until: None });
        }
        let until = DateTime::strptime(UNTIL, first.strip_prefix("drained until ")?).ok()?;
        (until >= EPOCH).then(|| Drain { until: Some(until.duration_since(EPOCH).as_secs()) })
    }
}

/// A short form of the ID of a boot or a container (FNV-1a). It is stored with drains, so it must never change.
pub fn fingerprint(id: &str) -> u64 {
    id.bytes()
        .fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn drain_is_formatted_for_display() {
        let until = Drain { until: Some(1_798_761_599) };
        assert_eq!(until.to_string(), "drained until 2026-12-31 23:59:59 UTC");
        assert_eq!(Drain::read("drained; check web fails"), Some(Drain { until: None }));
        for other in [
            "",
            "check web fails",
            "drained until",
            "drained until 2026-13-01 00:00:00 UTC",
            "drained until 1969-12-31 23:59:59 UTC",
            "drained until 2026-12-31 23:59:59",
            "drained until x",
        ] {
            assert_eq!(Drain::read(other), None, "{other}");
        }
    }

    proptest! {
        #[test]
        fn reason_is_one_bounded_line(text in prop::collection::vec(any::<u8>(), 0..400)) {
            let reason = DrainReason::new(&text);
            prop_assert!(reason.0.len() <= DRAIN_REASON && !reason.0.contains(char::is_control));
            prop_assert_eq!(DrainReason::new(reason.0.as_bytes()), reason);
        }

        #[test]
        fn drain_round_trips(until in 0_i64..250_000_000_000) {
            let drained = Drain { until: Some(until) };
            prop_assert_eq!(Drain::read(&drained.to_string()), Some(drained));
        }
    }
}

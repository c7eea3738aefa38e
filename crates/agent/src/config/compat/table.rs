//! The frozen records, which have the keys of release 0.3.0, and their conversions.
//!
//! They are generated from the same [table](crate::config::keys) as the records with all keys. Invariant: the keys of a
//! frozen record are the first keys of its counterpart, in the same order.

pub use crate::config::raw::Setting;

use crate::config::entry::handler::HandlerSpec;
use crate::config::keys::table;
use crate::config::raw::{self, RawCheck, RawConfig, RawDuty, RawFile, RawService, field};
use std::path::PathBuf;
use villein_core::text::{Secret, Text};

/// Mutable place of a value, with its type and the rule that merges it.
#[derive(Debug, PartialEq)]
pub enum Slot<'a> {
    /// Text; the last one that is not empty wins.
    Text(&'a mut Option<Text>),
    /// Secret text, which is not shown; the last one that is not empty wins.
    Secret(&'a mut Option<Secret>),
    /// Path; the last one that is not empty wins.
    Path(&'a mut Option<PathBuf>),
    /// A boolean that is false by default: one true is enough.
    Flag(&'a mut Option<bool>),
    /// A boolean that is true by default: the last one wins.
    Switch(&'a mut Option<bool>),
    /// An integer; the last one that is not 0 wins.
    Number(&'a mut Option<i64>),
    /// An integer; the last one above 0 wins.
    Positive(&'a mut Option<i64>),
    /// Nanoseconds, which files and flags give as text; the last one that is not 0 wins.
    Duration(&'a mut Option<i64>),
    /// Map of text to text. Later entries are appended; the last one with the same name wins.
    Tags(&'a mut Vec<(Text, Text)>),
    /// List of texts; later ones are appended.
    Texts(&'a mut Vec<Text>),
    /// List of handlers; later ones are appended.
    Handlers(&'a mut Vec<HandlerSpec>),
    /// List of generated files; later ones are appended.
    Files(&'a mut Vec<FileSpec>),
    /// List of checks of this host; later ones are appended.
    Checks(&'a mut Vec<CheckSpec>),
    /// List of duties that this host offers; later ones are appended.
    Duties(&'a mut Vec<DutySpec>),
    /// List of services that this host offers; later ones are appended.
    Services(&'a mut Vec<ServiceSpec>),
}

/// Object with keys of its own, each with a place for its value.
pub trait Record: Clone + Default {
    /// All keys, in the order in which they are listed.
    const KEYS: &'static [Setting];

    /// All keys, each with the place of its value.
    fn places(&mut self) -> impl Iterator<Item = (&'static Setting, Slot<'_>)>;

    /// Keys whose values the check in their row refuses, with the reasons.
    fn refusals(&self) -> impl Iterator<Item = (&'static str, String)> {
        std::iter::empty()
    }
}

/// A record with all keys that has a frozen counterpart.
pub(super) trait Extended: raw::Record {
    /// Number of keys that the counterpart has.
    const FROZEN_KEYS: usize;
}

/// Type of a frozen field, by the kind of its setting.
macro_rules! frozen_field {
    (Files) => { Vec<FileSpec> };
    (Checks) => { Vec<CheckSpec> };
    (Duties) => { Vec<DutySpec> };
    (Services) => { Vec<ServiceSpec> };
    ($kind:ident) => { field!($kind) };
}

/// Copies the value of a field, in either direction.
macro_rules! copy {
    (Files, $value:expr) => {
        convert($value)
    };
    (Checks, $value:expr) => {
        convert($value)
    };
    (Duties, $value:expr) => {
        convert($value)
    };
    (Services, $value:expr) => {
        convert($value)
    };
    ($kind:ident, $value:expr) => {
        Clone::clone($value)
    };
}

/// Converts the entries of a list, in either direction.
pub(super) fn convert<'a, A, B: From<&'a A>>(list: &'a [A]) -> Vec<B> {
    list.iter().map(B::from).collect()
}

/// Declares a frozen record with the rows before `since`.
macro_rules! frozen {
    // A later record has no frozen form. It is always recorded whole.
    ($(#[doc = $about:literal])+ $record:ident: $($rows:tt)*) => {
        impl Extended for raw::$record {
            const FROZEN_KEYS: usize = <raw::$record as raw::Record>::KEYS.len();
        }
    };
    ($(#[doc = $about:literal])+ $record:ident, frozen as $frozen:ident { $($group:literal: { $(
        $(#[doc = $help:literal])+
        $field:ident: $kind:ident { $($columns:tt)* } $(needs $need:ident)? $(checked by $check:path)?,
    )* })* } $($later:tt)*) => {
        $(#[doc = $about])+
        ///
        /// `None` and empty lists were not given; durations are in nanoseconds.
        #[derive(Clone, Debug, Default, PartialEq)]
        pub struct $frozen {
            $($( $(#[doc = $help])+ pub $field: frozen_field!($kind), )*)*
        }

        impl Extended for $record {
            const FROZEN_KEYS: usize = [$($( stringify!($field), )*)*].len();
        }

        impl Record for $frozen {
            const KEYS: &'static [Setting] = <$record as raw::Record>::KEYS.split_at($record::FROZEN_KEYS).0;

            fn places(&mut self) -> impl Iterator<Item = (&'static Setting, Slot<'_>)> {
                Self::KEYS.iter().zip([$($( Slot::$kind(&mut self.$field), )*)*])
            }

            fn refusals(&self) -> impl Iterator<Item = (&'static str, String)> {
                raw::Record::refusals(&$record::from(self)).collect::<Vec<_>>().into_iter()
            }
        }

        /// Drops the later keys.
        #[doc(hidden)]
        impl From<&$record> for $frozen {
            fn from(record: &$record) -> $frozen {
                $frozen { $($( $field: copy!($kind, &record.$field), )*)* }
            }
        }

        /// Leaves the later keys unset.
        #[doc(hidden)]
        impl From<&$frozen> for $record {
            fn from(frozen: &$frozen) -> $record {
                let mut record = $record::default();
                $($( record.$field = copy!($kind, &frozen.$field); )*)*
                record
            }
        }
    };
}

table!(frozen);

/// The settings of [`File`], in the order in which they are listed.
pub const SETTINGS: &[Setting] = File::KEYS;

impl File {
    /// Merges these files, and then these flags.
    pub fn merged(files: impl IntoIterator<Item = File>, flags: &File) -> File {
        let files = files.into_iter().map(|file| RawConfig::from(&file));
        File::from(&RawConfig::merged(files, &flags.into()))
    }

    /// Keys whose values differ in `other` and take effect only after a restart.
    pub fn keys_for_a_restart(&self, other: &File) -> Vec<&'static str> {
        RawConfig::from(self).keys_for_a_restart(&other.into())
    }

    /// All settings, each with the place of its value.
    pub fn slots(&mut self) -> impl Iterator<Item = (&'static Setting, Slot<'_>)> {
        self.places()
    }

    /// All keys. A key inside an object has the name of the object and a dot before it.
    pub fn keys() -> Vec<&'static str> {
        SETTINGS.iter().map(|setting| setting.key).collect()
    }
}

impl Setting {
    /// The setting with this key.
    pub fn of(key: &str) -> Option<&'static Setting> {
        SETTINGS.iter().find(|setting| setting.key == key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::decode::decode;
    use crate::config::{Config, HostFacts, Machine, Sources};
    use std::collections::BTreeSet;
    use std::net::SocketAddr;

    #[test]
    fn keys_and_flags_are_named_once() {
        let keys: BTreeSet<&str> = SETTINGS.iter().map(|setting| setting.key).collect();
        let flags: Vec<&str> = SETTINGS.iter().filter_map(|setting| Some(setting.flag()?.0)).collect();
        assert_eq!(keys.len(), SETTINGS.len());
        assert_eq!(flags.iter().collect::<BTreeSet<_>>().len(), flags.len());
        assert!(keys.len() > 50 && flags.len() > 35);
    }

    /// Everything that an agent with these settings is configured with, as text.
    fn told(merged: File) -> String {
        let machine = Machine { os: "linux".to_owned(), arch: "amd64".to_owned(), cpu_count: 1, pid: 1 };
        let found = HostFacts::new(SocketAddr::from(([127, 0, 0, 1], 7946)), machine);
        let config = Config::of(Sources { merged, ..Sources::default() }, found).expect("they are right");
        format!("{:?}", Config { sources: Sources::default(), ..config })
    }

    #[test]
    fn defaults_are_as_they_are_shown() {
        let plain = told(File::default());
        assert_ne!(told(File { profile: Some("wan".into()), ..File::default() }), plain);
        let mut kinds = File::default();
        let mut seen = 0;
        for (setting, slot) in kinds.slots() {
            // Other defaults are described in words.
            if setting.default.is_empty() || setting.default.contains(' ') {
                continue;
            }
            let value = match slot {
                Slot::Flag(_) | Slot::Switch(_) | Slot::Number(_) | Slot::Positive(_) => {
                    setting.default.to_owned()
                }
                _ => format!("\"{}\"", setting.default),
            };
            let text = match setting.key.split_once('.') {
                Some((object, key)) => format!("{{\"{object}\": {{\"{key}\": {value}}}}}"),
                None => format!("{{\"{}\": {value}}}", setting.key),
            };
            let file = decode(text.as_bytes()).expect("it can be written into a file").file;
            assert_eq!(told(file), plain, "{}", setting.key);
            seen += 1;
        }
        assert!(seen > 30, "{seen}");
    }

    #[test]
    fn fields_are_named_like_their_keys() {
        let shown = format!("{:#?}", File::default());
        for (setting, slot) in File::default().slots() {
            let suffix = if matches!(slot, Slot::Duration(_)) { "_ns" } else { "" };
            let field = format!("    {}{suffix}: ", setting.key.replace('.', "_"));
            assert!(shown.contains(&field), "{}", setting.key);
        }
    }
}

//! The configuration as it is written: the records that the [table](super::keys) generates.
//!
//! Values have their types, but are neither checked nor defaulted; [`Settings`](super::Settings) does that. Code that
//! treats all keys alike, such as the decoder, reaches them through [`Record`] and [`Slot`].

use super::entry::handler::HandlerSpec;
pub use super::keys::{
    File, RawCheck, RawDuty, RawEncryptedPrefix, RawFile, RawJob, RawKvKey, RawKvToken, RawService,
    RawServiceCheck, RawSiteCheck, RawTls,
};
use super::lint::needs::Need;
use std::path::PathBuf;
use villein_core::text::{Secret, Text};

/// Description of a setting, without its value.
#[derive(Clone, Copy, Debug)]
pub struct Setting {
    /// Name in a file. A key inside an object has the name of the object and a dot before it.
    pub key: &'static str,
    /// Flag as it is typed, with the name of its value if it takes one: `-node=NAME`. Empty if there is none.
    pub flag: &'static str,
    /// Whether the flag means the opposite of the key.
    pub is_opposite: bool,
    /// Default value as people read it; empty for none.
    pub default: &'static str,
    /// Whether a reload applies a change without a restart (agent.md 10.2).
    pub reload: bool,
    /// Description in a sentence or two.
    pub help: &'static str,
    /// Heading under which the setting is listed.
    pub group: &'static str,
    /// What the setting needs to have an effect.
    pub needs: &'static [Need],
}

impl Setting {
    /// Name of the flag without its dash, and the name of its value if it takes one.
    pub fn flag(&self) -> Option<(&'static str, Option<&'static str>)> {
        let flag = self.flag.strip_prefix('-')?;
        Some(flag.split_once('=').map_or((flag, None), |(name, value)| (name, Some(value))))
    }
}

/// All top-level settings, group by group, as the help and the manual list them.
pub fn all_settings() -> Vec<&'static Setting> {
    File::KEYS.iter().collect()
}

/// The top-level setting with this key.
pub fn find_setting(key: &str) -> Option<&'static Setting> {
    File::KEYS.iter().find(|setting| setting.key == key)
}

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
    Files(&'a mut Vec<RawFile>),
    /// List of checks of this host; later ones are appended.
    Checks(&'a mut Vec<RawCheck>),
    /// List of duties that this host offers; later ones are appended.
    Duties(&'a mut Vec<RawDuty>),
    /// List of jobs that this host may run; later ones are appended.
    Jobs(&'a mut Vec<RawJob>),
    /// List of services that this host offers; later ones are appended.
    Services(&'a mut Vec<RawService>),
    /// List of checks within one service.
    ServiceChecks(&'a mut Vec<RawServiceCheck>),
    /// List of tokens for keys; later ones are appended.
    KvTokens(&'a mut Vec<RawKvToken>),
    /// List of addresses with TLS; later ones are appended.
    Tls(&'a mut Vec<RawTls>),
    /// Site checks.
    SiteChecks(&'a mut Vec<RawSiteCheck>),
    /// List of encrypted prefixes; later ones are appended.
    EncryptedPrefixes(&'a mut Vec<RawEncryptedPrefix>),
    /// List of their encryption keys; later ones are appended.
    KvKeys(&'a mut Vec<RawKvKey>),
}

impl Slot<'_> {
    /// Number of elements, if the value is a list.
    pub(super) fn list_len(&self) -> Option<usize> {
        match self {
            Slot::Texts(list) => Some(list.len()),
            Slot::Handlers(list) => Some(list.len()),
            Slot::Files(list) => Some(list.len()),
            Slot::Checks(list) => Some(list.len()),
            Slot::Duties(list) => Some(list.len()),
            Slot::Services(list) => Some(list.len()),
            Slot::ServiceChecks(list) => Some(list.len()),
            Slot::KvTokens(list) => Some(list.len()),
            Slot::Tls(list) => Some(list.len()),
            Slot::Jobs(list) => Some(list.len()),
            Slot::SiteChecks(list) => Some(list.len()),
            Slot::EncryptedPrefixes(list) => Some(list.len()),
            Slot::KvKeys(list) => Some(list.len()),
            _ => None,
        }
    }

    /// Whether a value was given.
    pub fn is_set(&self) -> bool {
        match self {
            Slot::Text(value) => value.is_some(),
            Slot::Secret(value) => value.is_some(),
            Slot::Path(value) => value.is_some(),
            Slot::Flag(value) | Slot::Switch(value) => value.is_some(),
            Slot::Number(value) | Slot::Positive(value) | Slot::Duration(value) => value.is_some(),
            Slot::Tags(tags) => !tags.is_empty(),
            list => list.list_len() != Some(0),
        }
    }
}

/// Object with keys of its own, each with a place for its value.
pub trait Record: Clone + Default {
    /// All keys, in the order of the table.
    const KEYS: &'static [Setting];

    /// All keys, each with the place of its value.
    fn places(&mut self) -> impl Iterator<Item = (&'static Setting, Slot<'_>)>;

    /// Keys whose values the check in their row refuses, with the reasons.
    fn refusals(&self) -> impl Iterator<Item = (&'static str, String)>;
}

/// Type of a field, by the kind of its setting.
macro_rules! field {
    (Text) => { Option<Text> };
    (Secret) => { Option<Secret> };
    (Path) => { Option<PathBuf> };
    (Flag) => { Option<bool> };
    (Switch) => { Option<bool> };
    (Number) => { Option<i64> };
    (Positive) => { Option<i64> };
    (Duration) => { Option<i64> };
    (Tags) => { Vec<(Text, Text)> };
    (Texts) => { Vec<Text> };
    (Handlers) => { Vec<HandlerSpec> };
    (Files) => { Vec<RawFile> };
    (Checks) => { Vec<RawCheck> };
    (Duties) => { Vec<RawDuty> };
    (Services) => { Vec<RawService> };
    (ServiceChecks) => { Vec<RawServiceCheck> };
    (KvTokens) => { Vec<RawKvToken> };
    (Tls) => { Vec<RawTls> };
    (Jobs) => { Vec<RawJob> };
    (SiteChecks) => { Vec<RawSiteCheck> };
    (EncryptedPrefixes) => { Vec<RawEncryptedPrefix> };
    (KvKeys) => { Vec<RawKvKey> };
}

pub(super) use field;

/// Declares a record with its rows.
macro_rules! record {
    ($(#[doc = $about:literal])+ $record:ident: $($group:literal: { $(
        $(#[doc = $help:literal])+
        $field:ident: $kind:ident { $($column:ident: $value:literal),* } $(needs $need:ident)? $(checked by $check:path)?,
    )* })*) => {
        $(#[doc = $about])+
        ///
        /// `None` and empty lists were not given; durations are in nanoseconds.
        #[derive(Clone, Debug, Default, PartialEq)]
        pub struct $record {
            $($( $(#[doc = $help])+ pub $field: field!($kind), )*)*
        }

        impl Record for $record {
            const KEYS: &'static [Setting] = &[$($(
                Setting {
                    help: concat!($($help),+),
                    group: $group,
                    needs: &[$(needs::$need)?],
                    $($column: $value,)*
                    ..Setting { key: stringify!($field), flag: "", is_opposite: false, default: "", reload: false, help: "", group: "", needs: &[] }
                },
            )*)*];

            fn places(&mut self) -> impl Iterator<Item = (&'static Setting, Slot<'_>)> {
                Self::KEYS.iter().zip([$($( Slot::$kind(&mut self.$field), )*)*])
            }

            fn refusals(&self) -> impl Iterator<Item = (&'static str, String)> {
                let reasons: Vec<Option<String>> = Vec::from([$($( None$(.or($check(self).err()))?, )*)*]);
                Self::KEYS.iter().zip(reasons).filter_map(|(setting, reason)| Some((setting.key, reason?)))
            }
        }
    };
}

pub(super) use record;

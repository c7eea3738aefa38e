//! The header of format 1, with the configuration.

use super::convert_all;
use crate::recording::config::{Value, Values};
use crate::recording::{Build, Header, RecordedConfig};
use serde::Deserialize;
use std::time::Duration;
use villein_config::enrollment::Enrollment;
use villein_config::entry::handler::HandlerSpec;
use villein_config::{self as config, HostFacts};
use villein_core::crypto::{Key, Keyring};
use villein_core::member::WireAddr;
use villein_core::note;
use villein_core::text::Text;
use villein_core::time::Instant;
use villein_model::io::{Clock, ConfigFile};

#[derive(Deserialize)]
pub(super) struct HeaderV1<'a> {
    version: String,
    build_digest: u32,
    paths: Vec<Text>,
    flags: ValuesV1,
    merged: ValuesV1,
    facts: Facts,
    seed: [u8; 32],
    snapshot: &'a [u8],
    nanoseconds: u64,
    unix_seconds: i64,
    offset_seconds: i32,
}

impl<'a> HeaderV1<'a> {
    /// `None` if a value is invalid.
    pub(super) fn convert(self) -> Option<Header<'a>> {
        let mut config = RecordedConfig {
            paths: self.paths,
            flags: Vec::new(),
            merged: values(self.merged),
            files: Vec::new(),
            enrollment: Enrollment::default(),
            is_binary: false,
            facts: self.facts.convert()?,
            machine_id: None,
        };

        // The header could not grow, so later facts are flags with names that no setting has.
        for (key, value) in values(self.flags) {
            match (&*key, value) {
                ("machine ID", Value::Number(id)) => config.machine_id = Some(id.cast_unsigned()),
                ("is binary", _) => config.is_binary = true,
                ("stored enrollment", Value::Text(json)) => config.enrollment = Enrollment::decode(&json)?,
                ("source files", Value::Tags(files)) => {
                    let file = |(path, text): (Text, Text)| ConfigFile {
                        path: path.to_string(),
                        bytes: text.into_bytes(),
                    };
                    config.files = files.into_iter().map(file).collect();
                }
                (_, value) => config.flags.push((key, value)),
            }
        }

        let now = Instant::from_nanos(self.nanoseconds);
        Some(Header {
            build: Build { version: self.version, digest: self.build_digest },
            config,
            seed: self.seed,
            snapshot: self.snapshot,
            clock: Clock { now, unix_seconds: self.unix_seconds, offset_seconds: self.offset_seconds },
        })
    }
}

type ValuesV1 = Vec<(String, ValueV1)>;

#[derive(Deserialize)]
enum ValueV1 {
    Text(Text),
    Flag(bool),
    Number(i64),
    Tags(Vec<(Text, Text)>),
    Texts(Vec<Text>),
    Handlers(Vec<Handler>),
    Records(Vec<ValuesV1>),
}

/// An entry of a list has only its keys of release 0.3. Its other keys follow the list, with names such as `services[2].id`.
fn values(stored: ValuesV1) -> Values {
    let mut values = Values::new();
    for (key, value) in stored {
        let value = match value {
            ValueV1::Text(text) => Value::Text(text),
            ValueV1::Flag(flag) => Value::Flag(flag),
            ValueV1::Number(number) => Value::Number(number),
            ValueV1::Tags(tags) => Value::Tags(tags),
            ValueV1::Texts(texts) => Value::Texts(texts),
            ValueV1::Handlers(handlers) => Value::Handlers(convert_all(handlers)),
            ValueV1::Records(records) => Value::Records(records.into_iter().map(self::values).collect()),
        };
        match entry_of(&mut values, &key) {
            Some((entry, key)) => entry.push((key.to_owned(), value)),
            None => values.push((key, value)),
        }
    }
    values
}

/// The entry that such a name refers to, and the key within it.
fn entry_of<'v, 'k>(values: &'v mut Values, name: &'k str) -> Option<(&'v mut Values, &'k str)> {
    let (list, rest) = name.split_once('[')?;
    let (index, key) = rest.split_once("].")?;
    let (_, Value::Records(entries)) = values.iter_mut().find(|(key, _)| key == list)? else { return None };
    Some((entries.get_mut(index.parse::<usize>().ok()?)?, key))
}

#[derive(Deserialize)]
enum Handler {
    Line(Text),
    Fields(HandlerFields),
    Repeatable(HandlerFields),
}

#[derive(Deserialize)]
struct HandlerFields {
    filter: Text,
    command: Text,
    timeout: Option<Text>,
    queue: Option<i64>,
    concurrency: Option<i64>,
}

impl From<Handler> for HandlerSpec {
    fn from(stored: Handler) -> Self {
        let (HandlerFields { filter, command, timeout, queue, concurrency }, again) = match stored {
            Handler::Line(line) => return Self::Line(line),
            Handler::Fields(fields) => (fields, false),
            Handler::Repeatable(fields) => (fields, true),
        };
        Self::Fields { filter, command, timeout, queue, concurrency, again }
    }
}

#[derive(Deserialize)]
struct Facts {
    host_name: String,
    tags: Vec<(Text, Text)>,
    /// The primary key comes first.
    keys: Vec<Vec<u8>>,
    addr: [u8; 16],
    is_addr_short: bool,
    port: u16,
    bind_text: String,
    advertise_text: Option<String>,
    rpc_text: String,
    bind_port: u16,
    families: Vec<Family>,
    journal: bool,
    runtime_name: String,
    machine: Machine,
    service_manager: Option<ServiceManager>,
    start_lines: Vec<(Level, String)>,
}

impl Facts {
    fn convert(self) -> Option<HostFacts> {
        let keys: Vec<Key> =
            self.keys.iter().map(|bytes| Key::from_bytes(bytes).ok()).collect::<Option<_>>()?;
        let mut keys = keys.into_iter();
        let keyring = keys.next().map(|primary| Keyring::new(primary, keys)).transpose().ok()?;
        let addr_length = if self.is_addr_short { 4 } else { 16 };

        Some(HostFacts {
            host_name: self.host_name,
            tags: self.tags.into_iter().collect(),
            keyring,
            addr: WireAddr::from_bytes(&self.addr[..addr_length])?,
            port: self.port,
            bind_text: self.bind_text,
            advertise_text: self.advertise_text,
            rpc_text: self.rpc_text,
            bind_port: self.bind_port,
            families: convert_all(self.families),
            journal: self.journal,
            runtime_name: self.runtime_name,
            machine: self.machine.into(),
            service_manager: self.service_manager.map(Into::into),
            start_lines: self.start_lines.into_iter().map(|(level, line)| (level.into(), line)).collect(),
            // Agents that wrote this format had the defaults that the name `serf` has kept.
            is_serf: true,
            is_unjoined: false,
            saved_drains: String::new(),
        })
    }
}

#[derive(Deserialize)]
enum Family {
    V4,
    V6,
}

impl From<Family> for config::Family {
    fn from(stored: Family) -> Self {
        match stored {
            Family::V4 => Self::V4,
            Family::V6 => Self::V6,
        }
    }
}

#[derive(Deserialize)]
struct Machine {
    os: String,
    arch: String,
    cpu_count: usize,
    pid: u32,
}

impl From<Machine> for config::Machine {
    fn from(Machine { os, arch, cpu_count, pid }: Machine) -> Self {
        Self { os, arch, cpu_count, pid }
    }
}

#[derive(Deserialize)]
struct ServiceManager {
    watchdog: Option<Duration>,
}

impl From<ServiceManager> for config::ServiceManager {
    fn from(ServiceManager { watchdog }: ServiceManager) -> Self {
        Self { watchdog }
    }
}

#[derive(Deserialize)]
enum Level {
    Trace,
    Debug,
    Info,
    Warn,
    Err,
}

impl From<Level> for note::Level {
    fn from(stored: Level) -> Self {
        match stored {
            Level::Trace => Self::Trace,
            Level::Debug => Self::Debug,
            Level::Info => Self::Info,
            Level::Warn => Self::Warn,
            Level::Err => Self::Err,
        }
    }
}

//! Builds a [`Config`] from its parts, and stores those parts in a recording.
//!
//! A configuration depends only on its [`Sources`] and on [`HostFacts`], so a replay can rebuild it on another machine.
//! Settings are stored by name, so recordings stay readable when keys are added. Invariant: only [`RecordedConfig`] exposes
//! secrets to serde, and only recordings use it.

use super::entry::{check, duty, entries, file, service};
use super::extension::{Extension, SourcesExtension};
use super::table::{Record, Slot};
use super::{Config, Discover, Family, Machine, RPC_ADDR, ServiceManager, Sources, settings};
use crate::config::entry::handler::HandlerSpec;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::ffi::OsString;
use std::net::SocketAddr;
use std::os::unix::ffi::OsStringExt;
use villein_core::config::Config as NodeConfig;
use villein_core::crypto::{Key, Keyring};
use villein_core::member::{Tags, WireAddr};
use villein_core::note::Level;
use villein_core::text::{Secret, Text};

/// [`HostFacts`] is frozen, so this fact is recorded as the last flag. No setting has such a name.
const MACHINE_ID: &str = "machine ID";

/// Facts about the host, collected at startup.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct HostFacts {
    /// Host name of the machine, which is also the name of a node without one.
    pub host_name: String,
    /// Tags from the settings or the tags file.
    pub tags: Tags,
    /// Keys from the settings or the keyring file.
    #[serde(serialize_with = "write_keys", deserialize_with = "read_keys")]
    pub keyring: Option<Keyring>,
    /// Advertised gossip address.
    pub addr: WireAddr,
    /// Advertised gossip port.
    pub port: u16,
    /// Bind address as the banner shows it. This and all following fields are as in [`Config`].
    pub bind_text: String,
    /// The advertise address, if one was given.
    pub advertise_text: Option<String>,
    /// The RPC address.
    pub rpc_text: String,
    /// The port that gossip is bound to.
    pub bind_port: u16,
    /// IP versions over which discovery works.
    pub families: Vec<Family>,
    /// Whether standard output is the journal.
    pub journal: bool,
    /// The event loop.
    pub runtime_name: String,
    /// The machine.
    pub machine: Machine,
    /// Service manager that gets the state of the agent.
    pub service_manager: Option<ServiceManager>,
    /// Warnings for the operator.
    pub start_lines: Vec<(Level, String)>,
}

impl HostFacts {
    /// Makes minimal facts for a node that gossips at this address.
    pub fn new(addr: SocketAddr, machine: Machine) -> HostFacts {
        HostFacts {
            host_name: "localhost".to_owned(),
            tags: Tags::new(),
            keyring: None,
            addr: WireAddr::from_ip(addr.ip()),
            port: addr.port(),
            bind_text: addr.to_string(),
            advertise_text: None,
            rpc_text: RPC_ADDR.to_owned(),
            bind_port: addr.port(),
            families: Vec::new(),
            journal: false,
            runtime_name: "none".to_owned(),
            machine,
            service_manager: None,
            start_lines: Vec::new(),
        }
    }
}

impl Config {
    /// Makes a configuration of these parts. `Err` is the message for the operator.
    pub fn of(sources: Sources, found: HostFacts) -> Result<Config, String> {
        Config::extended(sources, &Extension::default(), found)
    }

    pub(super) fn extended(
        sources: Sources,
        extension: &Extension,
        found: HostFacts,
    ) -> Result<Config, String> {
        extension.check()?;
        let file = &sources.merged;
        let name = file.node_name.clone().unwrap_or_else(|| Text::from(found.host_name.as_str()));
        let node = NodeConfig::new(name, found.addr, found.port);
        let node = settings::node(file, NodeConfig { tags: found.tags, keyring: found.keyring, ..node })?;
        let discover = |cluster: &Text| Discover {
            cluster: cluster.to_string(),
            host_name: found.host_name.clone(),
            families: found.families,
        };
        let config = Config {
            bind_text: found.bind_text,
            advertise_text: found.advertise_text,
            rpc_text: found.rpc_text,
            log_level: settings::log_level(file)?,
            log_format: settings::log_format(file)?,
            journal: found.journal,
            syslog: settings::syslog(file)?,
            handlers: settings::handlers(file)?,
            files: entries(&file.files, extension, file::parse).strict().map(|_| file.files.clone())?,
            checks: entries(&file.checks, extension, check::parse).strict().map(|_| file.checks.clone())?,
            exec: settings::exec(file)?,
            rpc_changes: settings::rpc_changes(file)?,
            duties: duty::validate_merged(file, extension).map(|()| file.duties.clone())?,
            services: entries(&file.services, extension, service::parse)
                .strict()
                .map(|_| file.services.clone())?,
            discover: file.discover.as_ref().map(discover),
            host_name: found.host_name,
            bind_port: found.bind_port,
            runtime_name: found.runtime_name,
            service_manager: found.service_manager,
            start_lines: found.start_lines,
            ..settings::agent(file, node, found.machine)
        };
        Ok(Config { sources, ..config })
    }
}

/// Sources and found facts of a configuration, in the form in which a recording holds them.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RecordedConfig {
    paths: Vec<Text>,
    flags: Vec<(String, Value)>,
    merged: Vec<(String, Value)>,
    found: HostFacts,
}

impl RecordedConfig {
    /// Records the parts of a configuration.
    pub fn new(sources: &Sources, found: HostFacts) -> RecordedConfig {
        let paths = sources.paths.iter().map(|path| path.as_os_str().as_encoded_bytes().into());
        let [flags, merged] = [&sources.flags, &sources.merged].map(Value::all_of);
        RecordedConfig { paths: paths.collect(), flags, merged, found }
    }

    /// Makes the configuration. `Err` says which setting this build does not know or refuses.
    pub fn config(self) -> Result<Config, String> {
        self.into_parts().map(|(config, _)| config)
    }

    /// Appends the new keys that are set.
    pub(super) fn extended(mut self, flags: &Extension, merged: &Extension) -> RecordedConfig {
        for (values, extension) in [(&mut self.flags, flags), (&mut self.merged, merged)] {
            extension.visit(|key, slot| values.extend(Value::of(slot).map(|value| (key.to_owned(), value))));
        }
        self
    }

    pub(super) fn with_machine_id(mut self, id: Option<u64>) -> RecordedConfig {
        self.flags.extend(id.map(|id| (MACHINE_ID.to_owned(), Value::Number(id.cast_signed()))));
        self
    }

    /// Makes the configuration, with the values of new keys.
    pub(crate) fn into_parts(mut self) -> Result<(Config, SourcesExtension), String> {
        let machine_id = match self.flags.pop_if(|(key, _)| key == MACHINE_ID) {
            Some((_, Value::Number(id))) => Some(id.cast_unsigned()),
            _ => None,
        };
        let path = |text: Text| OsString::from_vec(text.into()).into();
        let ((flags, new_flags), (merged, extension)) =
            (Value::source(self.flags)?, Value::source(self.merged)?);
        let sources = Sources { paths: self.paths.into_iter().map(path).collect(), flags, merged };
        let config = Config::extended(sources, &extension, self.found)?;
        Ok((config, SourcesExtension { flags: new_flags.keys, merged: extension, machine_id }))
    }
}

/// Value of one key.
#[derive(Clone, Serialize, Deserialize)]
enum Value {
    Text(Text),
    Flag(bool),
    Number(i64),
    Tags(Vec<(Text, Text)>),
    Texts(Vec<Text>),
    Handlers(Vec<HandlerSpec>),
    /// Objects with keys of their own.
    Records(Vec<Vec<(String, Value)>>),
}

impl Value {
    /// Values of all keys that are set.
    fn all_of<R: Record>(record: &R) -> Vec<(String, Value)> {
        let mut record = record.clone();
        let values = record.places().filter_map(|(key, slot)| Some((key.key.to_owned(), Value::of(slot)?)));
        values.collect()
    }

    /// All records of a list; `None` for an empty one, so that builds without this setting can read the recording.
    fn records<R: Record>(records: &[R]) -> Option<Value> {
        (!records.is_empty()).then(|| Value::Records(records.iter().map(Value::all_of).collect()))
    }

    fn of(slot: Slot<'_>) -> Option<Value> {
        Some(match slot {
            Slot::Text(text) => Value::Text(text.take()?),
            Slot::Secret(secret) => Value::Text(secret.take()?.reveal().into()),
            Slot::Path(path) => Value::Text(path.take()?.into_os_string().into_vec().into()),
            Slot::Flag(flag) | Slot::Switch(flag) => Value::Flag((*flag)?),
            Slot::Number(number) | Slot::Positive(number) | Slot::Duration(number) => {
                Value::Number((*number)?)
            }
            Slot::Tags(tags) => Value::Tags(std::mem::take(tags)),
            Slot::Texts(texts) => Value::Texts(std::mem::take(texts)),
            Slot::Handlers(handlers) => Value::Handlers(std::mem::take(handlers)),
            Slot::Files(files) => Value::records(files)?,
            Slot::Checks(checks) => Value::records(checks)?,
            Slot::Duties(duties) => Value::records(duties)?,
            Slot::Services(services) => Value::records(services)?,
        })
    }

    /// Splits the values of one source into released and new keys.
    fn source(mut values: Vec<(String, Value)>) -> Result<(super::File, Extension), String> {
        let mut extension = Extension::default();
        values.retain(|(key, value)| !extension.store(key, |slot| value.clone().put(slot)));
        Ok((Value::record(values)?, extension))
    }

    /// Makes the record that has these values.
    fn record<R: Record>(values: Vec<(String, Value)>) -> Result<R, String> {
        let mut record = R::default();
        for (key, value) in values {
            let slot = record.places().find(|(setting, _)| setting.key == key).map(|(_, slot)| slot);
            if !slot.is_some_and(|slot| value.put(slot)) {
                return Err(format!(
                    "the recording uses the setting '{key}', which this build does not support"
                ));
            }
        }
        Ok(record)
    }

    /// Stores the value in a slot. Returns whether its type fits.
    fn put(self, slot: Slot<'_>) -> bool {
        match (slot, self) {
            (Slot::Text(place), Value::Text(text)) => *place = Some(text),
            (Slot::Secret(place), Value::Text(text)) => *place = Some(Secret::from(text.to_vec())),
            (Slot::Path(place), Value::Text(text)) => *place = Some(OsString::from_vec(text.into()).into()),
            (Slot::Flag(place) | Slot::Switch(place), Value::Flag(flag)) => *place = Some(flag),
            (Slot::Number(place) | Slot::Positive(place) | Slot::Duration(place), Value::Number(number)) => {
                *place = Some(number);
            }
            (Slot::Tags(place), Value::Tags(tags)) => *place = tags,
            (Slot::Texts(place), Value::Texts(texts)) => *place = texts,
            (Slot::Handlers(place), Value::Handlers(handlers)) => *place = handlers,
            (Slot::Files(place), Value::Records(records)) => return put_records(place, records),
            (Slot::Checks(place), Value::Records(records)) => return put_records(place, records),
            (Slot::Duties(place), Value::Records(records)) => return put_records(place, records),
            (Slot::Services(place), Value::Records(records)) => return put_records(place, records),
            _ => return false,
        }
        true
    }
}

fn put_records<R: Record>(place: &mut Vec<R>, records: Vec<Vec<(String, Value)>>) -> bool {
    let records: Result<Vec<R>, String> = records.into_iter().map(Value::record).collect();
    records.map(|records| *place = records).is_ok()
}

/// Hides the value, because some are secret.
impl std::fmt::Debug for Value {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("hidden")
    }
}

#[expect(clippy::ref_option, reason = "serde gives the field as it is")]
fn write_keys<S: Serializer>(keyring: &Option<Keyring>, serializer: S) -> Result<S::Ok, S::Error> {
    let keys = keyring.as_ref().map(Keyring::keys).unwrap_or_default();
    serializer.collect_seq(keys.iter().map(Key::as_bytes))
}

fn read_keys<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Keyring>, D::Error> {
    let keys = Vec::<Vec<u8>>::deserialize(deserializer)?;
    let keys: Result<Vec<Key>, _> = keys.iter().map(|bytes| Key::from_bytes(bytes)).collect();
    let mut keys = keys.map_err(D::Error::custom)?.into_iter();
    keys.next().map(|primary| Keyring::new(primary, keys)).transpose().map_err(D::Error::custom)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::table::{CheckSpec, DutySpec, File, FileSpec, ServiceSpec};
    use villein_core::time::Duration;

    fn found() -> HostFacts {
        let keys = [[1; 16], [2; 16]].map(|bytes| Key::from_bytes(&bytes).expect("it is long enough"));
        let [primary, other] = keys;
        let machine = Machine { os: "linux".to_owned(), arch: "amd64".to_owned(), cpu_count: 2, pid: 7 };
        HostFacts {
            host_name: "host".to_owned(),
            tags: [("a".into(), "b".into())].into(),
            keyring: Some(Keyring::new(primary, [other]).expect("there is room")),
            advertise_text: Some("127.0.0.2:8".to_owned()),
            rpc_text: "127.0.0.1:9".to_owned(),
            bind_port: 10,
            families: vec![Family::V6],
            journal: true,
            runtime_name: "smol".to_owned(),
            service_manager: Some(ServiceManager { watchdog: Some(Duration::from_secs(3)) }),
            start_lines: vec![(Level::Warn, "careful".to_owned())],
            ..HostFacts::new(SocketAddr::from(([127, 0, 0, 1], 7)), machine)
        }
    }

    /// Makes a file with a value for every key that can have one.
    fn full() -> File {
        let mut file = File::default();
        for (setting, slot) in file.slots() {
            match (setting.key, slot) {
                ("log_level", Slot::Text(text)) => *text = Some("warn".into()),
                ("log_format", Slot::Text(text)) => *text = Some("json".into()),
                ("profile", Slot::Text(text)) => *text = Some("wan".into()),
                ("dialect", Slot::Text(text)) => *text = Some("serf".into()),
                ("rpc_changes", Slot::Text(text)) => *text = Some("group".into()),
                ("syslog_facility", Slot::Text(text)) => *text = Some("LOCAL3".into()),
                (_, Slot::Text(text)) => *text = Some(Text::from(&b"x\xff"[..])),
                (_, Slot::Secret(secret)) => *secret = Some(Secret::from("sekret")),
                (_, Slot::Path(path)) => *path = Some(OsString::from_vec(b"/p\xff".to_vec()).into()),
                ("validate_node_names", Slot::Flag(flag)) => *flag = Some(false),
                (_, Slot::Flag(flag)) => *flag = Some(true),
                (_, Slot::Switch(flag)) => *flag = Some(false),
                (_, Slot::Number(number) | Slot::Positive(number)) => *number = Some(4),
                (_, Slot::Duration(number)) => *number = Some(5_000_000_000),
                (_, Slot::Tags(tags)) => *tags = vec![("a".into(), "b".into())],
                ("lease_voters", Slot::Texts(texts)) => *texts = vec!["one".into()],
                (_, Slot::Texts(texts)) => *texts = vec!["one".into(), "two".into()],
                (_, Slot::Handlers(handlers)) => *handlers = vec![HandlerSpec::Line("user=x.sh".into())],
                (_, Slot::Files(files)) => {
                    let json = FileSpec { format: Some("json".into()), ..FileSpec::default() };
                    *files = vec![FileSpec { path: Some("/f".into()), at_least: Some(0), ..json }];
                }
                (_, Slot::Checks(checks)) => {
                    let web = CheckSpec { name: Some("web".into()), ..CheckSpec::default() };
                    *checks = vec![CheckSpec { command: Some("true".into()), ..web }];
                }
                (_, Slot::Services(services)) => {
                    *services = vec![ServiceSpec {
                        name: Some("web".into()),
                        port: Some(80),
                        ..ServiceSpec::default()
                    }];
                }
                (_, Slot::Duties(duties)) => {
                    let vip = DutySpec { name: Some("vip".into()), ..DutySpec::default() };
                    *duties = vec![DutySpec { run: Some("hold".into()), ..vip }];
                }
            }
        }
        file
    }

    #[test]
    fn a_recipe_that_was_written_down_makes_the_same_configuration() {
        let merged = full();
        let flags = File { rpc_auth: Some("typed".into()), ..File::default() };
        let sources = Sources { paths: vec![OsString::from_vec(b"/c\xff".to_vec()).into()], flags, merged };
        let config = Config::of(sources.clone(), found()).expect("every value is right");
        let recipe = RecordedConfig::new(&sources, found());
        assert!(!format!("{recipe:?}").contains("sekret"));
        let written = postcard::to_stdvec(&recipe).expect("all of it can be written");
        let read: RecordedConfig = postcard::from_bytes(&written).expect("it was written so");
        let again = read.config().expect("every value is still right");
        assert_eq!(again.sources, config.sources);
        assert_eq!(again.node.keyring, config.node.keyring);
        assert_eq!(format!("{again:?}"), format!("{config:?}"));
    }

    #[test]
    fn a_setting_of_another_build_is_named() {
        let mut recipe = RecordedConfig::new(&Sources::default(), found());
        recipe.merged.push(("new_key".to_owned(), Value::Flag(true)));
        let why = recipe.config().expect_err("nobody knows it");
        assert_eq!(why, "the recording uses the setting 'new_key', which this build does not support");
    }
}

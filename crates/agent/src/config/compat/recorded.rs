//! The stored form of a configuration: its sources and the facts about its host.
//!
//! Settings are stored by name. The keys of the frozen records come first; later keys follow with their full names, and
//! only if they are set, so that an earlier release can read a recording that does not use them. Invariant: only
//! [`RecordedConfig`] exposes secrets to serde, and only recordings use it.

use super::config::{Config, Sources};
use super::table::Extended;
use crate::config::HostFacts;
use crate::config::enrollment::Enrollment;
use crate::config::entry::handler::HandlerSpec;
use crate::config::raw::{RawConfig, Record, Setting, Slot};
use crate::config::setup::{RawSources, Setup};
use crate::io::ConfigFile;
use serde::{Deserialize, Serialize};
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use villein_core::text::{Secret, Text};
use villein_sorted::internal::{SortedMap, StableSort};

/// [`HostFacts`] is frozen, so this fact is recorded as the last flag. No setting has such a name.
const MACHINE_ID: &str = "machine ID";

/// The same for these fields of [`RawSources`], which come before it if they are set.
const IS_BINARY: &str = "is binary";
const ENROLLMENT: &str = "stored enrollment";
const FILES: &str = "source files";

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
        RawSources::from(sources).record(found, None)
    }

    /// Makes the configuration. `Err` says which setting this build does not know or refuses.
    pub fn config(self) -> Result<Config, String> {
        let Setup { settings, sources: RawSources { paths, flags, merged, .. }, .. } =
            Setup::from_recorded(self)?;
        Ok(Config::of_settings(settings, Sources { paths, flags: (&flags).into(), merged: (&merged).into() }))
    }
}

impl RawSources {
    /// Records these sources with the other arguments of [`Setup::new`].
    pub fn record(&self, found: HostFacts, machine_id: Option<u64>) -> RecordedConfig {
        let paths = self.paths.iter().map(|path| path.as_os_str().as_encoded_bytes().into());
        let [mut flags, merged] = [&self.flags, &self.merged]
            .map(|source| [Value::frozen(source), later_values(source, &self.entry_files)].concat());
        if !self.files.is_empty() {
            let files = self.files.iter().map(|file| (file.path.as_str().into(), file.bytes.clone().into()));
            flags.push((FILES.to_owned(), Value::Tags(files.collect())));
        }
        if self.enrollment != Enrollment::default() {
            flags.push((ENROLLMENT.to_owned(), Value::Text(self.enrollment.encode().into())));
        }
        flags.extend(self.is_binary.then(|| (IS_BINARY.to_owned(), Value::Flag(true))));
        flags.extend(machine_id.map(|id| (MACHINE_ID.to_owned(), Value::Number(id.cast_signed()))));
        RecordedConfig { paths: paths.collect(), flags, merged, found }
    }
}

impl Setup {
    /// Rebuilds what was recorded. `Err` says which setting this build does not know or refuses.
    pub fn from_recorded(mut recorded: RecordedConfig) -> Result<Setup, String> {
        let machine_id = match recorded.flags.pop_if(|(key, _)| key == MACHINE_ID) {
            Some((_, Value::Number(id))) => Some(id.cast_unsigned()),
            _ => None,
        };
        let is_binary = recorded.flags.pop_if(|(key, _)| key == IS_BINARY).is_some();
        let enrollment = match recorded.flags.pop_if(|(key, _)| key == ENROLLMENT) {
            Some((_, Value::Text(text))) => Enrollment::decode(&text)
                .ok_or("the recording has a join token that this build cannot read")?,
            _ => Enrollment::default(),
        };
        let files = match recorded.flags.pop_if(|(key, _)| key == FILES) {
            Some((_, Value::Tags(files))) => files
                .into_iter()
                .map(|(path, text)| ConfigFile { path: path.to_string(), bytes: text.into_bytes() })
                .collect(),
            _ => Vec::new(),
        };
        let sources = RawSources {
            files,
            is_embedded: false,
            enrollment,
            is_binary,
            paths: recorded.paths.into_iter().map(|text| OsString::from_vec(text.into()).into()).collect(),
            flags: Value::record(recorded.flags)?,
            merged: Value::record(recorded.merged)?,
            entry_files: SortedMap::new(),
        };
        Setup::new(sources, recorded.found, machine_id)
    }
}

/// The values that are set and that the frozen records cannot hold, with full keys such as `services[2].id`. Top-level keys
/// come first, and then those of entries, file by file.
pub(super) fn later_values(
    source: &RawConfig,
    entry_files: &SortedMap<String, usize>,
) -> Vec<(String, Value)> {
    fn of_list<R: Extended>(list: &str, entries: &[R]) -> Vec<(String, Vec<(String, Value)>)> {
        entries.iter().enumerate().map(|(at, entry)| (format!("{list}[{at}]"), Value::later(entry))).collect()
    }
    let mut entries = [
        of_list("files", &source.files),
        of_list("checks", &source.checks),
        of_list("services", &source.services),
        of_list("duties", &source.duties),
    ]
    .concat();
    entries.stable_sort_by_key(|(entry, _)| entry_files.get(entry));
    let mut all = Value::later(source);
    for (entry, values) in entries {
        all.extend(values.into_iter().map(|(key, value)| (format!("{entry}.{key}"), value)));
    }
    all
}

/// Value of one key.
#[derive(Clone, Serialize, Deserialize)]
pub(super) enum Value {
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
    /// Values of the keys that the frozen record has.
    fn frozen<R: Extended>(record: &R) -> Vec<(String, Value)> {
        record.clone().places().take(R::FROZEN_KEYS).filter_map(Value::named).collect()
    }

    /// Values of the other keys that are set.
    fn later<R: Extended>(record: &R) -> Vec<(String, Value)> {
        let mut record = record.clone();
        record
            .places()
            .skip(R::FROZEN_KEYS)
            .filter(|(_, slot)| slot.is_set())
            .filter_map(Value::named)
            .collect()
    }

    fn named((setting, slot): (&Setting, Slot<'_>)) -> Option<(String, Value)> {
        Some((setting.key.to_owned(), Value::of(slot)?))
    }

    /// All records of a list; `None` for an empty one, so that builds without this setting can read the recording.
    fn records<R: Extended>(records: &[R]) -> Option<Value> {
        (!records.is_empty()).then(|| Value::Records(records.iter().map(Value::frozen).collect()))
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
            Slot::KvTokens(tokens) => Value::records(tokens)?,
            Slot::Tls(list) => Value::records(list)?,
            Slot::SiteChecks(list) => Value::records(list)?,
            Slot::EncryptedPrefixes(list) => Value::records(list)?,
            Slot::KvKeys(list) => Value::records(list)?,
            Slot::Services(services) => Value::records(services)?,
            Slot::ServiceChecks(checks) => Value::records(checks)?,
        })
    }

    /// Makes the record that has these values.
    fn record<R: Record>(values: Vec<(String, Value)>) -> Result<R, String> {
        let mut record = R::default();
        for (key, value) in values {
            if !slot_of(&mut record, &key).is_some_and(|slot| value.put(slot)) {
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
            (Slot::KvTokens(place), Value::Records(records)) => return put_records(place, records),
            (Slot::Tls(place), Value::Records(records)) => return put_records(place, records),
            (Slot::SiteChecks(place), Value::Records(records)) => return put_records(place, records),
            (Slot::EncryptedPrefixes(place), Value::Records(records)) => return put_records(place, records),
            (Slot::KvKeys(place), Value::Records(records)) => return put_records(place, records),
            (Slot::Services(place), Value::Records(records)) => return put_records(place, records),
            (Slot::ServiceChecks(place), Value::Records(records)) => return put_records(place, records),
            _ => return false,
        }
        true
    }
}

/// The place of a key, which may be that of an entry, such as `services[2].id`.
fn slot_of<'a>(record: &'a mut impl Record, key: &str) -> Option<Slot<'a>> {
    fn own<'a>(record: &'a mut impl Record, key: &str) -> Option<Slot<'a>> {
        record.places().find(|(setting, _)| setting.key == key).map(|(_, slot)| slot)
    }
    let Some((list, rest)) = key.split_once('[') else { return own(record, key) };
    let (index, key) = rest.split_once("].")?;
    let index: usize = index.parse().ok()?;
    match own(record, list)? {
        Slot::Files(entries) => own(entries.get_mut(index)?, key),
        Slot::Checks(entries) => own(entries.get_mut(index)?, key),
        Slot::Duties(entries) => own(entries.get_mut(index)?, key),
        Slot::Services(entries) => own(entries.get_mut(index)?, key),
        _ => None,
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::table::{CheckSpec, DutySpec, File, FileSpec, ServiceSpec, Slot};
    use crate::config::{Family, Machine, ServiceManager};
    use std::net::SocketAddr;
    use villein_core::crypto::{Key, Keyring};
    use villein_core::note::Level;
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
    fn frozen_config_round_trip_keeps_every_setting() {
        let sources = Sources { merged: full(), ..Sources::default() };
        let direct = Setup::new(RawSources::from(&sources), found(), None).expect("every value is right");
        let config = Config::of(sources, found()).expect("every value is right");
        assert_eq!(format!("{:?}", Setup::from_config(config)), format!("{direct:?}"));
    }

    #[test]
    fn later_keys_are_stored_last_and_file_by_file() {
        let texts = [
            r#"{"services": [{"name": "a", "port": 1, "may_fail": true, "id": "x"}]}"#,
            r#"{"docker": true, "checks": [{"name": "b", "command": "true", "successes": 2}]}"#,
        ];
        let files = texts.map(|text| crate::io::ConfigFile { path: "f".to_owned(), bytes: text.into() });
        let mut sources = RawSources::default();
        sources.read(&files).expect("the files are valid");
        let recorded = sources.record(found(), Some(1));
        let keys: Vec<&str> = recorded.merged.iter().map(|(key, _)| &**key).collect();
        let last = ["exec.allow", "docker", "services[0].id", "services[0].may_fail", "checks[0].successes"];
        assert!(keys.ends_with(&last), "{keys:?}");
    }

    #[test]
    fn a_setting_of_another_build_is_named() {
        let mut recipe = RecordedConfig::new(&Sources::default(), found());
        recipe.merged.push(("new_key".to_owned(), Value::Flag(true)));
        let why = recipe.config().expect_err("nobody knows it");
        assert_eq!(why, "the recording uses the setting 'new_key', which this build does not support");
    }
}

//! The recorded form of a configuration: its sources and the facts about its host.
//!
//! Settings are stored by their keys, and only if they are set. Invariant: only [`RecordedConfig`] exposes secrets to serde.

use serde::{Deserialize, Serialize};
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use villein_config::enrollment::Enrollment;
use villein_config::entry::handler::HandlerSpec;
use villein_config::raw::{Record, Slot};
use villein_config::setup::Setup;
use villein_config::{HostFacts, Sources};
use villein_core::text::{Secret, Text};
use villein_model::io::ConfigFile;

/// The arguments of [`Setup::new`], as a recording holds them.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RecordedConfig {
    pub(super) paths: Vec<Text>,
    pub(super) flags: Values,
    pub(super) merged: Values,
    pub(super) files: Vec<ConfigFile>,
    pub(super) enrollment: Enrollment,
    pub(super) is_binary: bool,
    pub(super) facts: HostFacts,
    pub(super) machine_id: Option<u64>,
}

impl RecordedConfig {
    /// Records the arguments of [`Setup::new`].
    pub fn new(sources: &Sources, facts: HostFacts, machine_id: Option<u64>) -> RecordedConfig {
        RecordedConfig {
            paths: sources.paths.iter().map(|path| path.as_os_str().as_encoded_bytes().into()).collect(),
            flags: values_of(&sources.flags),
            merged: values_of(&sources.merged),
            files: sources.files.clone(),
            enrollment: sources.enrollment.clone(),
            is_binary: sources.is_binary,
            facts,
            machine_id,
        }
    }

    /// Rebuilds what was recorded. `Err` says which setting this build does not know or refuses.
    pub fn setup(self) -> Result<Setup, String> {
        let sources = Sources {
            paths: self.paths.into_iter().map(|text| OsString::from_vec(text.into()).into()).collect(),
            flags: record_of(self.flags)?,
            merged: record_of(self.merged)?,
            files: self.files,
            enrollment: self.enrollment,
            is_binary: self.is_binary,
            is_embedded: false,
        };
        Setup::new(sources, self.facts, self.machine_id)
    }
}

/// The keys of one record that are set, with their values.
pub(super) type Values = Vec<(String, Value)>;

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
    Records(Vec<Values>),
}

impl Value {
    fn records<R: Record>(records: &[R]) -> Value {
        Value::Records(records.iter().map(values_of).collect())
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
            Slot::Files(files) => Value::records(files),
            Slot::Checks(checks) => Value::records(checks),
            Slot::Duties(duties) => Value::records(duties),
            Slot::KvTokens(tokens) => Value::records(tokens),
            Slot::Tls(list) => Value::records(list),
            Slot::Jobs(list) => Value::records(list),
            Slot::SiteChecks(list) => Value::records(list),
            Slot::EncryptedPrefixes(list) => Value::records(list),
            Slot::KvKeys(list) => Value::records(list),
            Slot::Services(services) => Value::records(services),
            Slot::ServiceChecks(checks) => Value::records(checks),
        })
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
            (Slot::Jobs(place), Value::Records(records)) => return put_records(place, records),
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

/// Hides the value, because some are secret.
impl std::fmt::Debug for Value {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("hidden")
    }
}

fn values_of<R: Record>(record: &R) -> Values {
    let mut record = record.clone();
    let set = record.places().filter(|(_, slot)| slot.is_set());
    set.filter_map(|(setting, slot)| Some((setting.key.to_owned(), Value::of(slot)?))).collect()
}

fn record_of<R: Record>(values: Values) -> Result<R, String> {
    let mut record = R::default();
    for (key, value) in values {
        let place = record.places().find(|(setting, _)| setting.key == key);
        if !place.is_some_and(|(_, slot)| value.put(slot)) {
            return Err(format!("the recording uses the setting '{key}', which this build does not support"));
        }
    }
    Ok(record)
}

fn put_records<R: Record>(place: &mut Vec<R>, records: Vec<Values>) -> bool {
    let records: Result<Vec<R>, String> = records.into_iter().map(record_of).collect();
    records.map(|records| *place = records).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::SocketAddr;
    use villein_config::enrollment::{KeyringOrigin, NewKey};
    use villein_config::{Family, File, Machine, ServiceManager};
    use villein_core::crypto::{Key, Keyring};
    use villein_core::note::Level;
    use villein_core::time::Duration;

    fn facts() -> HostFacts {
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

    /// A record with a value for every key, also in its lists.
    fn full<R: Record>() -> R {
        let mut record = R::default();
        for (_, slot) in record.places() {
            match slot {
                Slot::Text(text) => *text = Some(Text::from(&b"x\xff"[..])),
                Slot::Secret(secret) => *secret = Some(Secret::from("sekret")),
                Slot::Path(path) => *path = Some(OsString::from_vec(b"/p\xff".to_vec()).into()),
                Slot::Flag(flag) | Slot::Switch(flag) => *flag = Some(false),
                Slot::Number(number) | Slot::Positive(number) | Slot::Duration(number) => *number = Some(-4),
                Slot::Tags(tags) => tags.push(("a".into(), "b".into())),
                Slot::Texts(texts) => texts.push("one".into()),
                Slot::Handlers(list) => list.push(HandlerSpec::Line("user=x.sh".into())),
                Slot::Files(list) => list.push(full()),
                Slot::Checks(list) => list.push(full()),
                Slot::Duties(list) => list.push(full()),
                Slot::Services(list) => list.push(full()),
                Slot::ServiceChecks(list) => list.push(full()),
                Slot::KvTokens(list) => list.push(full()),
                Slot::Tls(list) => list.push(full()),
                Slot::Jobs(list) => list.push(full()),
                Slot::SiteChecks(list) => list.push(full()),
                Slot::EncryptedPrefixes(list) => list.push(full()),
                Slot::KvKeys(list) => list.push(full()),
            }
        }
        record
    }

    fn stored(config: &RecordedConfig) -> RecordedConfig {
        let bytes = rmp_serde::to_vec_named(config).expect("a vector has room");
        rmp_serde::from_slice(&bytes).expect("it was written so")
    }

    #[test]
    fn every_key_is_recorded_and_none_is_shown() {
        let sources = Sources { merged: full(), ..Sources::default() };
        let config = RecordedConfig::new(&sources, facts(), None);
        assert!(!format!("{config:?}").contains("sekret"));
        assert_eq!(config.merged.len(), File::KEYS.len());
        assert_eq!(record_of(stored(&config).merged), Ok(sources.merged));
    }

    #[test]
    fn recorded_config_makes_the_same_setup() {
        let json = r#"{"docker": true, "services": [{"name": "b", "port": 2}], "event_handlers": [{"command": "x", "again": true}]}"#;
        let mut sources = Sources {
            paths: vec![OsString::from_vec(b"/c\xff".to_vec()).into()],
            flags: File { rpc_auth: Some("typed".into()), ..File::default() },
            enrollment: Enrollment {
                keyring: KeyringOrigin::Created,
                new_key: Some(NewKey(vec![200; 16])),
                ..Enrollment::default()
            },
            is_binary: true,
            ..Sources::default()
        };
        sources.read(&[ConfigFile { path: "f".to_owned(), bytes: json.into() }]).expect("the file is valid");

        let again =
            stored(&RecordedConfig::new(&sources, facts(), Some(u64::MAX))).setup().expect("it is valid");
        let direct = Setup::new(sources, facts(), Some(u64::MAX)).expect("it is valid");
        assert_eq!(again.sources, direct.sources);
        assert_eq!(again.settings.node.keyring, direct.settings.node.keyring);
        assert_eq!(format!("{again:?}"), format!("{direct:?}"));
    }

    #[test]
    fn unknown_setting_is_named() {
        let mut config = RecordedConfig::new(&Sources::default(), facts(), None);
        config.merged.push(("new_key".to_owned(), Value::Flag(true)));
        let why = config.setup().expect_err("nobody knows it");
        assert_eq!(why, "the recording uses the setting 'new_key', which this build does not support");
    }
}

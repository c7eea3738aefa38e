//! What the host finds out at the start, and the settings do not say.
//!
//! Settings depend only on their sources and on these facts, so a replay can rebuild them on another machine.

use super::{Family, Machine, RPC_ADDR, ServiceManager};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::net::SocketAddr;
use villein_core::crypto::{Key, Keyring};
use villein_core::member::{Tags, WireAddr};
use villein_core::note::Level;

/// Extension of the file in the run directory that has [`HostFacts::saved_drains`].
pub const HEALTH_EXTENSION: &str = "health";

/// Extension of the empty file beside the snapshot that stands for [`HostFacts::is_unjoined`].
pub const UNJOINED_EXTENSION: &str = "unjoined";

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
    /// Bind address as the banner shows it.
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
    /// Whether the binary runs under the name `serf`, and so has Serf's defaults.
    #[serde(default)]
    pub is_serf: bool,
    /// Whether this host was set up with `"bind": "private"`, and has had no peer since.
    #[serde(default)]
    pub is_unjoined: bool,
    /// The drains that the previous agent has left in the run directory, for want of a snapshot.
    #[serde(default)]
    pub saved_drains: String,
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
            is_serf: false,
            is_unjoined: false,
            saved_drains: String::new(),
        }
    }
}

#[expect(clippy::ref_option, reason = "serde gives the field as it is")]
fn write_keys<S: Serializer>(keyring: &Option<Keyring>, serializer: S) -> Result<S::Ok, S::Error> {
    let keys = keyring.as_ref().map_or_default(Keyring::keys);
    serializer.collect_seq(keys.iter().map(Key::as_bytes))
}

fn read_keys<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Keyring>, D::Error> {
    let keys = Vec::<Vec<u8>>::deserialize(deserializer)?;
    let keys: Result<Vec<Key>, _> = keys.iter().map(|bytes| Key::from_bytes(bytes)).collect();
    let mut keys = keys.map_err(D::Error::custom)?.into_iter();
    keys.next().map(|primary| Keyring::new(primary, keys)).transpose().map_err(D::Error::custom)
}

//! Settings for the unit tests of this crate and of those above it.

use crate::decoder::decode;
use crate::entry::{check, entries, service};
use crate::{Dynamic, File, HostFacts, Machine, Settings};
use std::net::{IpAddr, Ipv4Addr};
use villein_core::config::Config as NodeConfig;
use villein_core::member::WireAddr;

/// Default settings of a node `n` on 127.0.0.1.
pub fn config() -> Settings {
    let addr = WireAddr::from_ip(IpAddr::V4(Ipv4Addr::LOCALHOST));
    let machine = Machine { os: "linux".to_owned(), arch: "amd64".to_owned(), cpu_count: 2, pid: 7 };
    Settings::new(NodeConfig::new("n".into(), addr, 7946), machine)
}

/// The settings of that node with this file. The keys of the node itself have no effect.
pub fn configured(file: File) -> Settings {
    let Settings { node, machine, .. } = config();
    let facts = HostFacts::new((node.addr.ip(), node.port).into(), machine);
    let file = File { node_name: Some(node.name.clone()), ..file };
    Settings { node, ..Settings::parse(&file, facts).expect("the values are valid") }
}

impl Settings {
    /// Changes some of the settings that a reload replaces.
    #[must_use]
    pub fn with(mut self, change: impl FnOnce(&mut Dynamic)) -> Settings {
        change(&mut self.dynamic);
        self
    }

    /// The same as [`configured`], for the text of a file. Invalid services and checks are left out.
    pub fn of_json(json: &str) -> Settings {
        let mut file = decode(json.as_bytes()).expect("the configuration is valid").file;
        let (services, checks) = (std::mem::take(&mut file.services), std::mem::take(&mut file.checks));
        let mut settings = configured(file);
        settings.dynamic.services = entries(&services, service::parse).parsed;
        settings.dynamic.checks = entries(&checks, check::parse).parsed;
        settings
    }
}

//! `SNAPSHOT.instances`: the registrations and containers of this host, for the next agent in the same boot.
//!
//! The file is JSON: `{"format": 1, "boot": ID, "registrations": [...], "containers": {...}, "images": {...},
//! "terms": {...}, "deadlines": {...}, "has_left": true}`.
//! Unknown keys are ignored.

use super::docker::{SavedContainer, SavedImages};
use crate::config::entry::registration::{from_json, to_json};
use crate::model::service::terms::Terms;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use villein_core::time::Duration;
use villein_rpc::internal::Register;

const FORMAT: u32 = 1;

#[derive(Debug, Default, PartialEq)]
pub(super) struct Saved {
    pub(super) registrations: Vec<(Register, Terms)>,
    /// By the ID that Docker has given them.
    pub(super) containers: BTreeMap<String, SavedContainer>,
    /// These count in later boots too.
    pub(super) images: SavedImages,
    /// By the ID of their registration. Release 0.4 stores none.
    pub(super) deadlines: BTreeMap<String, Deadlines>,
    /// Whether the agent has ended, and not for a restart.
    pub(super) has_left: bool,
}

/// The uptimes of the host at which the TTLs of a registration expire.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Deadlines {
    pub(super) registration: Option<Duration>,
    pub(super) check: Option<Duration>,
}

#[derive(Serialize, Deserialize)]
struct File {
    format: u32,
    boot: String,
    registrations: Vec<Value>,
    containers: BTreeMap<String, SavedContainer>,
    #[serde(default)]
    images: SavedImages,
    /// By the ID of their registration.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    terms: BTreeMap<String, Terms>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    deadlines: BTreeMap<String, Deadlines>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_left: bool,
}

impl Saved {
    pub(super) fn encode(self, boot: &str) -> Vec<u8> {
        let registrations = self.registrations.iter().map(|(request, _)| to_json(request)).collect();
        let terms = self.registrations.into_iter().filter(|(_, terms)| *terms != Terms::default());
        let file = File {
            format: FORMAT,
            boot: boot.to_owned(),
            registrations,
            containers: self.containers,
            images: self.images,
            deadlines: self.deadlines,
            has_left: self.has_left,
            terms: terms.map(|(request, terms)| (request.id.to_string(), terms)).collect(),
        };
        serde_json::to_vec(&file).expect("keys are strings")
    }

    /// Whether the file proves that the host has booted since it was written.
    pub(super) fn is_of_another_boot(bytes: &[u8], boot: &str) -> bool {
        serde_json::from_slice::<File>(bytes).is_ok_and(|file| file.boot != boot)
    }

    /// `None` if the file is damaged. One from another boot has no instances.
    pub(super) fn decode(bytes: &[u8], boot: &str) -> Option<Saved> {
        let file = serde_json::from_slice::<File>(bytes).ok().filter(|file| file.format == FORMAT)?;
        if file.boot != boot {
            return Some(Saved { images: file.images, ..Saved::default() });
        }
        let with_terms = |request: Register| {
            let terms = file.terms.get(&request.id.to_string()).cloned().unwrap_or_default();
            (request, terms)
        };
        let registrations =
            file.registrations.iter().filter_map(|value| from_json(value).ok()).map(with_terms).collect();
        Some(Saved {
            registrations,
            containers: file.containers,
            images: file.images,
            deadlines: file.deadlines,
            has_left: file.has_left,
        })
    }
}

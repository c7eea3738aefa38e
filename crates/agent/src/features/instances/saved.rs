//! `SNAPSHOT.instances`: the registrations and containers of this host, for the next agent.
//!
//! The file is a [`File`] as JSON. Unknown keys are ignored. [Amendments](host_records) may follow, each with the IDs of the
//! registrations that it replaces, and a [`File`] with their successors and with new deadlines. The file of [`Deadlines`] has
//! the same layout.

use std::collections::{BTreeMap, BTreeSet};

use super::docker::{SavedContainer, SavedImages};
use super::release_0_4::{self, Terms};
use super::retired::Declarations;
use crate::cx::host_records;
use crate::cx::request::AsSent;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use villein_config::entry::registration_json::{from_json, to_json};
use villein_core::text::Text;
use villein_core::time::Duration;
use villein_model::service::consul_check::ConsulCheck;
use villein_model::service::endpoint::label;
use villein_model::service::twin::Twin;
use villein_rpc::instances::Register;

const FORMAT: u32 = 1;

#[derive(Debug, Default, PartialEq)]
pub(super) struct Saved {
    pub(super) registrations: Vec<(Register, Vec<ConsulCheck>)>,
    /// By the ID of their registration.
    pub(super) sent: BTreeMap<String, AsSent>,
    /// The same for those that are not the first at their address.
    pub(super) twins: BTreeMap<String, Twin>,
    /// The IDs of the registrations of the Consul API that have shown no sign of life since a boot.
    pub(super) unconfirmed: BTreeSet<String>,
    pub(super) host_checks: Vec<ConsulCheck>,
    /// The labels of what a reboot has dropped.
    pub(super) dropped: Vec<String>,
    pub(super) retired: Declarations,
    /// The references with `@docker` that were rewritten.
    pub(super) resolved: BTreeSet<String>,
    /// By the ID that Docker has given them.
    pub(super) containers: BTreeMap<String, SavedContainer>,
    /// These count in later boots too.
    pub(super) images: SavedImages,
    /// Release 0.4 stores none.
    pub(super) deadlines: Deadlines,
    /// Whether they are in the run directory instead. An earlier release drops this, and leaves that file outdated.
    pub(super) has_moved_deadlines: bool,
    /// Whether the agent has ended, and not for a restart.
    pub(super) has_left: bool,
}

/// The uptimes of the host at which TTLs expire, by ID.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Deadlines {
    pub(super) registrations: BTreeMap<String, Duration>,
    pub(super) checks: BTreeMap<String, Duration>,
}

impl Deadlines {
    pub(super) fn is_empty(&self) -> bool {
        self.registrations.is_empty() && self.checks.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.registrations.len() + self.checks.len()
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("keys are strings")
    }

    /// None if the file is damaged.
    pub(super) fn decode(file: &[u8]) -> Deadlines {
        let Some((mut all, rest)) = split::<Deadlines>(file) else { return Deadlines::default() };
        for (_, newer) in amendments(rest) {
            all.extend(newer);
        }
        all
    }

    /// Adds the deadlines of `newer`, which replace those with the same IDs.
    pub(super) fn extend(&mut self, newer: Deadlines) {
        self.registrations.extend(newer.registrations);
        self.checks.extend(newer.checks);
    }
}

#[derive(Serialize, Deserialize)]
struct File {
    format: u32,
    boot: String,
    registrations: Vec<Value>,
    containers: BTreeMap<String, SavedContainer>,
    #[serde(default)]
    images: SavedImages,
    /// The checks of release 0.4, by the ID of their registration. They are only read.
    #[serde(default, skip_serializing)]
    terms: BTreeMap<String, Terms>,
    #[serde(default, skip_serializing_if = "Deadlines::is_empty")]
    deadlines: Deadlines,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_moved_deadlines: bool,
    /// The registrations with checks from the Consul API. Files up to release 0.9 also have copies above, which these override.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    checked: Vec<(Value, Vec<ConsulCheck>)>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    host_checks: Vec<ConsulCheck>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    dropped: Vec<String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    retired: Declarations,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    resolved: BTreeSet<String>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_left: bool,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    sent: BTreeMap<String, AsSent>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    twins: BTreeMap<String, Twin>,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    unconfirmed: BTreeSet<String>,
}

impl Saved {
    pub(super) fn encode(self, boot: &str) -> Vec<u8> {
        let mut registrations = Vec::new();
        let mut checked = Vec::new();
        for (request, checks) in self.registrations {
            if checks.is_empty() {
                registrations.push(to_json(&request));
            } else {
                checked.push((to_json(&request), checks));
            }
        }

        let file = File {
            format: FORMAT,
            boot: boot.to_owned(),
            registrations,
            containers: self.containers,
            images: self.images,
            deadlines: self.deadlines,
            has_moved_deadlines: self.has_moved_deadlines,
            has_left: self.has_left,
            terms: BTreeMap::new(),
            sent: self.sent,
            twins: self.twins,
            unconfirmed: self.unconfirmed,
            checked,
            host_checks: self.host_checks,
            retired: self.retired,
            resolved: self.resolved,
            dropped: self.dropped,
        };
        serde_json::to_vec(&file).expect("keys are strings")
    }

    /// What is left of it in the next boot: all that has come through the Consul API, and with `keeps_registrations` the rest too.
    /// A registration with a TTL of its own belongs to a process, which has ended.
    pub(super) fn after_reboot(self, keeps_registrations: bool) -> Saved {
        let Saved { mut registrations, mut host_checks, mut dropped, mut sent, mut twins, images, .. } = self;
        let is_kept =
            |one: &Register| one.ttl.is_empty() && (keeps_registrations || sent.contains_key(&id(one)));
        let ended: Vec<_> = registrations.extract_if(.., |(one, _)| !is_kept(one)).collect();
        for (request, _) in ended {
            dropped.push(label(&request.name.to_string(), &id(&request)));
            sent.remove(&id(&request));
            twins.remove(&id(&request));
        }

        for check in registrations.iter_mut().flat_map(|(_, checks)| checks).chain(&mut host_checks) {
            check.status = None;
        }
        let unconfirmed = sent.keys().cloned().collect();
        Saved { registrations, sent, twins, unconfirmed, host_checks, dropped, images, ..Saved::default() }
    }

    /// Whether the file proves that the host has booted since it was written.
    pub(super) fn is_of_another_boot(bytes: &[u8], boot: &str) -> bool {
        split::<File>(bytes).is_some_and(|(file, _)| file.boot != boot)
    }

    /// `None` if the file is damaged.
    pub(super) fn decode(bytes: &[u8], boot: &str, keeps_registrations: bool) -> Option<Saved> {
        let (file, rest) = split::<File>(bytes).filter(|(file, _)| file.format == FORMAT)?;
        let is_same_boot = file.boot == boot;

        let mut saved = Saved::of_file(file);
        for (ids, newer) in amendments(rest) {
            saved.amend(&ids, Saved::of_file(newer));
        }
        Some(if is_same_boot { saved } else { saved.after_reboot(keeps_registrations) })
    }

    /// Replaces the registrations with these IDs by those of `newer`, and adds its deadlines.
    fn amend(&mut self, ids: &[Text], newer: Saved) {
        let ids: BTreeSet<String> = ids.iter().map(ToString::to_string).collect();
        self.registrations.retain(|(request, _)| !ids.contains(&id(request)));
        for id in &ids {
            self.sent.remove(id);
            self.twins.remove(id);
            self.unconfirmed.remove(id);
        }

        self.registrations.extend(newer.registrations);
        self.sent.extend(newer.sent);
        self.twins.extend(newer.twins);
        self.unconfirmed.extend(newer.unconfirmed);
        self.deadlines.extend(newer.deadlines);
    }

    fn of_file(file: File) -> Saved {
        let plain = file.registrations.iter().filter_map(|value| from_json(value).ok()).map(|request| {
            let terms = file.terms.get(&request.id.to_string()).cloned().unwrap_or_default();
            release_0_4::upgrade(request, terms)
        });
        let checked =
            file.checked.into_iter().filter_map(|(value, checks)| Some((from_json(&value).ok()?, checks)));
        let by_id: BTreeMap<_, _> = plain.chain(checked).map(|one| (id(&one.0), one)).collect();
        Saved {
            registrations: by_id.into_values().collect(),
            host_checks: file.host_checks,
            dropped: file.dropped,
            sent: file.sent,
            twins: file.twins,
            unconfirmed: file.unconfirmed,
            retired: file.retired,
            resolved: file.resolved,
            containers: file.containers,
            images: file.images,
            deadlines: file.deadlines,
            has_moved_deadlines: file.has_moved_deadlines,
            has_left: file.has_left,
        }
    }
}

/// The bytes that add an encoded [`Saved`] or [`Deadlines`] to its file, in place of the registrations with these IDs.
pub(super) fn amendment(ids: &BTreeSet<Text>, document: Vec<u8>) -> Vec<u8> {
    host_records::amendment(ids, &[Text::from(document)])
}

/// Whether anything follows the JSON at the beginning of a file.
pub(super) fn has_amendments(file: &[u8]) -> bool {
    split::<IgnoredAny>(file).is_some_and(|(_, rest)| !rest.is_empty())
}

/// The JSON at the beginning of a file, and the bytes after it; `None` if the JSON is damaged.
fn split<T: DeserializeOwned>(file: &[u8]) -> Option<(T, &[u8])> {
    let mut documents = serde_json::Deserializer::from_slice(file).into_iter::<T>();
    let first = documents.next()?.ok()?;
    Some((first, &file[documents.byte_offset()..]))
}

/// The IDs and the document of each amendment, up to the first damaged one.
fn amendments<T: DeserializeOwned>(bytes: &[u8]) -> impl Iterator<Item = (Vec<Text>, T)> {
    host_records::amendments::<Text>(bytes)
        .map_while(|(ids, documents)| Some((ids, serde_json::from_slice(documents.first()?).ok()?)))
}

fn id(request: &Register) -> String {
    if request.id.is_empty() { &request.name } else { &request.id }.to_string()
}

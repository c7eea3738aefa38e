//! Members, instances and their states as the objects of Consul's API.

use super::tags;
use crate::model::records;
use crate::model::service::State;
use crate::model::service::endpoint::Endpoint;
use crate::model::tags::{UNAVAILABLE_TAG, is_reserved};
use serde::Serialize;
use serde_json::{Value, json};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::IpAddr;
use villein_core::member::{self, Member};
use xxhash_rust::xxh64::xxh64;

/// The version of Consul whose API this follows. Some clients choose their requests by it.
pub(super) const VERSION: &str = "1.7.3";

/// What all objects of a response share.
#[derive(Clone, Copy, Debug)]
pub(super) struct Context<'a> {
    pub(super) datacenter: &'a str,
    pub(super) index: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Status {
    Passing,
    Warning,
    Critical,
}

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Node<'a> {
    #[serde(rename = "ID")]
    id: String,
    #[serde(rename = "Node")]
    name: Cow<'a, str>,
    address: IpAddr,
    datacenter: &'a str,
    tagged_addresses: Addresses,
    pub(super) meta: BTreeMap<Cow<'a, str>, Cow<'a, str>>,
    create_index: u64,
    modify_index: u64,
}

#[derive(Clone, Copy, Debug, Serialize)]
struct Addresses {
    lan: IpAddr,
    wan: IpAddr,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Service<'a> {
    #[serde(rename = "ID")]
    pub(super) id: Cow<'a, str>,
    #[serde(rename = "Service")]
    name: &'a str,
    tags: Vec<String>,
    /// Never empty, although Consul's may be: many programs do not fall back on the node's.
    address: IpAddr,
    meta: BTreeMap<String, String>,
    port: u16,
    weights: Weights,
    enable_tag_override: bool,
    create_index: u64,
    modify_index: u64,
}

#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Weights {
    passing: u8,
    warning: u8,
}

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Check<'a> {
    node: Cow<'a, str>,
    #[serde(rename = "CheckID")]
    pub(super) id: String,
    name: Cow<'a, str>,
    pub(super) status: Status,
    notes: Cow<'a, str>,
    output: &'a str,
    #[serde(rename = "ServiceID")]
    service_id: Cow<'a, str>,
    service_name: &'a str,
    service_tags: Vec<String>,
    create_index: u64,
    modify_index: u64,
}

/// An element of `health/service`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Entry<'a> {
    pub(super) node: Node<'a>,
    pub(super) service: Service<'a>,
    pub(super) checks: Vec<Check<'a>>,
}

impl<'a> Context<'a> {
    pub(super) fn node(self, member: &'a Member) -> Node<'a> {
        let meta = member.tags.iter().filter(|(name, _)| !is_reserved(name));
        Node {
            id: node_id(&member.name),
            name: String::from_utf8_lossy(&member.name),
            address: member.addr.ip(),
            datacenter: self.datacenter,
            tagged_addresses: Addresses { lan: member.addr.ip(), wan: member.addr.ip() },
            meta: meta
                .map(|(name, value)| (String::from_utf8_lossy(name), String::from_utf8_lossy(value)))
                .collect(),
            create_index: 1,
            modify_index: self.index,
        }
    }

    pub(super) fn service(self, member: &Member, endpoint: &'a Endpoint) -> Service<'a> {
        Service {
            id: tags::id(endpoint),
            name: &endpoint.service.name,
            tags: tags::list(&endpoint.service.tags),
            address: endpoint.address.unwrap_or(member.addr.ip()),
            meta: tags::meta(&endpoint.service.tags),
            port: endpoint.service.port,
            weights: Weights { passing: 1, warning: 1 },
            enable_tag_override: false,
            create_index: 1,
            modify_index: self.index,
        }
    }

    /// An element of `catalog/service`, which has the fields of both.
    pub(super) fn catalog_entry(self, member: &'a Member, endpoint: &'a Endpoint) -> Value {
        let (node, service) = (self.node(member), self.service(member, endpoint));
        json!({
            "ID": node.id, "Node": node.name, "Address": node.address, "Datacenter": node.datacenter,
            "TaggedAddresses": node.tagged_addresses, "NodeMeta": node.meta,
            "ServiceKind": "", "ServiceID": service.id, "ServiceName": service.name, "ServiceTags": service.tags,
            "ServiceAddress": service.address, "ServiceWeights": service.weights, "ServiceMeta": service.meta,
            "ServicePort": service.port, "ServiceEnableTagOverride": false, "CreateIndex": 1, "ModifyIndex": self.index,
        })
    }

    fn check(self, member: &'a Member, id: &str, name: &'a str, status: Status) -> Check<'a> {
        Check {
            node: String::from_utf8_lossy(&member.name),
            id: id.to_owned(),
            name: name.into(),
            status,
            notes: "".into(),
            output: "",
            service_id: "".into(),
            service_name: "",
            service_tags: Vec::new(),
            create_index: 1,
            modify_index: self.index,
        }
    }

    /// The checks of a host: `serfHealth`, and `_node_maintenance` while it is out of service for any reason.
    pub(super) fn node_checks(self, member: &'a Member) -> Vec<Check<'a>> {
        let (status, output) = match member.status {
            member::Status::Alive => (Status::Passing, "the host is alive"),
            member::Status::Leaving => (Status::Critical, "the host is leaving"),
            _ => (Status::Critical, "the host has failed"),
        };
        let alive = Check { output, ..self.check(member, "serfHealth", "Serf Health Status", status) };
        [alive].into_iter().chain(self.node_maintenance(member)).collect()
    }

    pub(super) fn node_maintenance(self, member: &'a Member) -> Option<Check<'a>> {
        let notes = String::from_utf8_lossy(member.tags.get(UNAVAILABLE_TAG.as_bytes())?);
        Some(Check {
            notes,
            ..self.check(member, "_node_maintenance", "Node Maintenance Mode", Status::Critical)
        })
    }

    /// The check of an instance, and `_service_maintenance:ID` while it is drained. Its host announces no health then.
    pub(super) fn service_checks(self, member: &'a Member, endpoint: &'a Endpoint) -> Vec<Check<'a>> {
        let Endpoint { service, .. } = endpoint;
        let (status, output) = match service.state {
            State::Well if tags::has_warning(endpoint) => (Status::Warning, ""),
            State::Well | State::Drained => (Status::Passing, ""),
            State::Ill => (Status::Critical, "the check fails"),
            State::Unknown => (Status::Critical, "the check has not passed yet"),
        };
        let own = Check {
            name: format!("Service '{}' check", service.name).into(),
            output,
            service_id: tags::id(endpoint),
            service_name: &service.name,
            service_tags: tags::list(&service.tags),
            ..self.check(member, &tags::check_id(endpoint), "", status)
        };
        let maintenance = (service.state == State::Drained).then(|| Check {
            id: format!("_service_maintenance:{}", own.service_id),
            name: "Service Maintenance Mode".into(),
            status: Status::Critical,
            notes: "drained".into(),
            ..own.clone()
        });
        [own].into_iter().chain(maintenance).collect()
    }

    /// An element of `agent/members`. The tags are those from which `consul members` makes its columns.
    pub(super) fn member(self, member: &Member) -> Value {
        let (ip, status, member) = (member.addr.ip(), member.status as u8, records::of_member(member));
        json!({
            "Name": member.name.to_string(), "Addr": ip, "Port": member.port,
            "Tags": {"role": "node", "dc": self.datacenter, "build": VERSION, "vsn": "2", "segment": ""},
            "Status": status,
            "ProtocolMin": member.protocol_min, "ProtocolMax": member.protocol_max, "ProtocolCur": member.protocol_cur,
            "DelegateMin": member.delegate_min, "DelegateMax": member.delegate_max, "DelegateCur": member.delegate_cur,
        })
    }
}

/// A UUID (version 8) that all agents derive alike. Traefik keys health by it and the instance's ID, which hosts may share.
pub(super) fn node_id(name: &[u8]) -> String {
    let hex = format!("{:016x}{:016x}", xxh64(name, 0), xxh64(name, 1));
    format!("{}-{}-8{}-8{}-{}", &hex[..8], &hex[8..12], &hex[13..16], &hex[17..20], &hex[20..])
}

/// Encodes a response.
pub(super) fn encode(value: &impl Serialize, is_pretty: bool) -> Vec<u8> {
    let encoded = if is_pretty { serde_json::to_vec_pretty(value) } else { serde_json::to_vec(value) };
    let mut bytes = encoded.expect("keys are strings");
    bytes.extend(is_pretty.then_some(b'\n'));
    bytes
}

/// An array that is encoded element by element, because a large cluster's would take many times the memory of its text.
#[derive(Debug, Default)]
pub(super) struct Array {
    bytes: Vec<u8>,
    is_pretty: bool,
}

impl Array {
    pub(super) fn new(is_pretty: bool) -> Array {
        Array { bytes: vec![b'['], is_pretty }
    }

    pub(super) fn push(&mut self, element: &impl Serialize) {
        self.bytes.extend((self.bytes.len() > 1).then_some(b','));
        let encoded = if self.is_pretty {
            serde_json::to_writer_pretty(&mut self.bytes, element)
        } else {
            serde_json::to_writer(&mut self.bytes, element)
        };
        encoded.expect("keys are strings");
    }

    pub(super) fn finish(mut self) -> Vec<u8> {
        self.bytes.push(b']');
        self.bytes.extend(self.is_pretty.then_some(b'\n'));
        self.bytes
    }
}

//! Members, instances and their states as the objects of Consul's API.

use super::tags;
use crate::cx::Cx;
use crate::records::discovery::entries::{Entries, Part};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::IpAddr;
use villein_config::entry::registration::REGISTERED_CHECK;
use villein_core::coordinate::Coordinate;
use villein_core::gotext::duration;
use villein_core::member::{self, Member, Versions, WireAddr};
use villein_model::out_of_service::{OutOfService, Reason};
use villein_model::records;
use villein_model::service::check_state::{CheckState, Status};
use villein_model::service::endpoint::Endpoint;
use villein_model::service::{self, Provider, State};
use villein_model::tags::is_reserved;
use xxhash_rust::xxh64::xxh64;

/// The version of Consul whose API this follows. Some clients choose their requests by it, and Nomad places no job
/// with a service below this one.
pub(super) const VERSION: &str = "1.8.0";

/// The check that shows whether a host is alive.
pub(super) const LIVENESS_ID: &str = "serfHealth";
pub(super) const LIVENESS_NAME: &str = "Serf Health Status";

/// What all objects of a response share.
#[derive(Clone, Copy, Debug)]
pub(super) struct Context<'a> {
    pub(super) datacenter: &'a str,
    pub(super) own_name: &'a [u8],
    pub(super) entries: &'a Entries,
    /// The routes below `agent/` have none, as in Consul.
    pub(super) has_indexes: bool,
}

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Node<'a> {
    #[serde(rename = "ID")]
    pub(super) id: String,
    #[serde(rename = "Node")]
    pub(super) name: Cow<'a, str>,
    pub(super) address: IpAddr,
    pub(super) datacenter: &'a str,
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
    pub(super) name: &'a str,
    pub(super) tags: Vec<String>,
    /// Empty in the catalog only if a client has registered it so, because some programs do not fall back on the node's.
    pub(super) address: String,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) tagged_addresses: TaggedAddresses,
    pub(super) meta: BTreeMap<String, String>,
    pub(super) port: u16,
    pub(super) weights: Weights,
    pub(super) enable_tag_override: bool,
    create_index: u64,
    modify_index: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Weights {
    #[serde(alias = "passing")]
    pub(super) passing: u16,
    #[serde(alias = "warning")]
    pub(super) warning: u16,
}

impl Default for Weights {
    fn default() -> Weights {
        Weights { passing: 1, warning: 1 }
    }
}

pub(super) type TaggedAddresses = BTreeMap<String, TaggedAddress>;

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct TaggedAddress {
    #[serde(alias = "address")]
    pub(super) address: String,
    #[serde(alias = "port")]
    pub(super) port: u16,
}

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Check<'a> {
    pub(super) node: Cow<'a, str>,
    #[serde(rename = "CheckID")]
    pub(super) id: String,
    pub(super) name: Cow<'a, str>,
    pub(super) status: Status,
    pub(super) notes: Cow<'a, str>,
    pub(super) output: &'a str,
    #[serde(rename = "ServiceID")]
    pub(super) service_id: Cow<'a, str>,
    pub(super) service_name: &'a str,
    pub(super) service_tags: Vec<String>,
    #[serde(rename = "Type")]
    pub(super) kind: &'static str,
    /// Only the check's own agent knows these.
    #[serde(skip_serializing_if = "Option::is_none")]
    interval: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    timeout: Option<String>,
    create_index: u64,
    modify_index: u64,
}

impl Check<'_> {
    pub(super) fn is_maintenance(&self) -> bool {
        self.kind == CheckState::MAINTENANCE
    }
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
    pub(super) fn new(entries: &'a Entries, cx: &Cx<'a>) -> Context<'a> {
        Context {
            datacenter: &cx.settings.consul_datacenter,
            own_name: cx.node.name(),
            entries,
            has_indexes: true,
        }
    }

    fn index(self, member: &Member, part: Part<'_>) -> u64 {
        if self.has_indexes { self.entries.of(&member.name, part).max(1) } else { 1 }
    }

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
            modify_index: self.index(member, Part::Node),
        }
    }

    pub(super) fn service(self, member: &Member, endpoint: &'a Endpoint) -> Service<'a> {
        Service {
            id: tags::id(endpoint),
            name: &endpoint.service.name,
            tags: tags::list(&endpoint.service.tags),
            address: endpoint.sent_address.clone().unwrap_or_else(|| endpoint.address_text(member.addr.ip())),
            tagged_addresses: tags::echoed(endpoint, tags::ADDRESSES),
            meta: tags::meta(&endpoint.service.tags),
            port: endpoint.service.port,
            weights: tags::echoed(endpoint, tags::WEIGHTS),
            enable_tag_override: tags::echoed(endpoint, tags::TAG_OVERRIDE),
            create_index: 1,
            modify_index: self.index(member, Part::Instance(&endpoint.id)),
        }
    }

    /// An element of `catalog/service`, which has the fields of both.
    pub(super) fn catalog_entry(node: &Node<'_>, service: &Service<'_>) -> Value {
        json!({
            "ID": node.id, "Node": node.name, "Address": node.address, "Datacenter": node.datacenter,
            "TaggedAddresses": node.tagged_addresses, "NodeMeta": node.meta,
            "ServiceKind": "", "ServiceID": service.id, "ServiceName": service.name, "ServiceTags": service.tags,
            "ServiceAddress": service.address, "ServiceWeights": service.weights, "ServiceMeta": service.meta,
            "ServicePort": service.port, "ServiceTaggedAddresses": service.tagged_addresses,
            "ServiceEnableTagOverride": service.enable_tag_override, "CreateIndex": 1, "ModifyIndex": service.modify_index,
        })
    }

    /// A critical check of a host or of its instance, with a default name. It has last changed at this index.
    fn check(self, member: &'a Member, instance: Option<&'a Endpoint>, id: String, index: u64) -> Check<'a> {
        Check {
            node: String::from_utf8_lossy(&member.name),
            name: instance
                .map_or_else(|| id.clone(), |one| format!("Service '{}' check", one.service.name))
                .into(),
            id,
            status: Status::Critical,
            notes: "".into(),
            output: "",
            service_id: instance.map_or_default(tags::id),
            service_name: instance.map_or("", |one| &one.service.name),
            service_tags: instance.map_or_default(|one| tags::list(&one.service.tags)),
            kind: "",
            interval: None,
            timeout: None,
            create_index: 1,
            modify_index: index.max(instance.map_or(1, |one| self.index(member, Part::Instance(&one.id)))),
        }
    }

    /// The single checks of an instance, or the registered ones of the host. Only their own agent knows them.
    pub(super) fn own_checks(self, member: &'a Member, instance: Option<&'a Endpoint>) -> Vec<Check<'a>> {
        if *member.name != *self.own_name {
            return Vec::new();
        }
        let check = |(state, index): (&'a CheckState, u64)| {
            let CheckState { identity, kind, status, output, schedule, .. } = state;
            let id = identity.id_for(&instance.map_or_default(tags::id));
            let plain = self.check(member, instance, id, if self.has_indexes { index } else { 1 });
            let name = if identity.name.is_empty() { plain.name } else { (&identity.name).into() };
            let (interval, timeout) = schedule.map(|it| (duration(it.every), duration(it.timeout))).unzip();
            Check {
                name,
                status: *status,
                notes: (&identity.notes).into(),
                output,
                kind,
                interval,
                timeout,
                ..plain
            }
        };
        let all = self.entries.own_checks(instance.map_or("", |one| &one.id));
        all.filter(|(state, _)| state.kind != CheckState::MAINTENANCE).map(check).collect()
    }

    /// Gives the check of a drain its reason, which only the host's own agent knows. The host itself has an empty ID.
    fn with_reason(self, mut check: Check<'a>, member: &Member, instance: &str) -> Check<'a> {
        let mut own = self.entries.own_checks(instance).filter(|_| *member.name == *self.own_name);
        if let Some((state, index)) = own.find(|(state, _)| state.kind == CheckState::MAINTENANCE) {
            check.notes = (&state.identity.notes).into();
            check.modify_index = check.modify_index.max(if self.has_indexes { index } else { 1 });
        }
        Check { kind: CheckState::MAINTENANCE, ..check }
    }

    /// Whether a check of the host has a warning. Its own agent knows that even if the list has no room for the marker.
    pub(super) fn has_warning(self, host: &Provider) -> bool {
        if *host.member.name != *self.own_name {
            return host.has_warning();
        }
        self.entries.own_checks("").any(|(state, _)| state.status == Status::Warning)
    }

    /// The checks of a host, beginning with `serfHealth`.
    pub(super) fn node_checks(self, member: &'a Member, has_warning: bool) -> Vec<Check<'a>> {
        let (status, output) = match member.status {
            member::Status::Alive => (Status::Passing, "the host is alive"),
            member::Status::Leaving => (Status::Critical, "the host is leaving"),
            _ => (Status::Critical, "the host has failed"),
        };
        let alive = self.check(member, None, LIVENESS_ID.to_owned(), self.index(member, Part::Liveness));
        let alive = Check { name: LIVENESS_NAME.into(), status, output, ..alive };
        [alive]
            .into_iter()
            .chain(self.own_checks(member, None))
            .chain((has_warning && *member.name != *self.own_name).then(|| self.node_warning(member)))
            .chain(self.node_maintenance(member))
            .collect()
    }

    /// Stands for the checks of another host that have a warning.
    fn node_warning(self, member: &'a Member) -> Check<'a> {
        let check =
            self.check(member, None, "_node_warning".to_owned(), self.index(member, Part::NodeWarning));
        let output = "a check of the host has a warning";
        Check { name: "Node Warning".into(), status: Status::Warning, output, ..check }
    }

    /// Present while the host is out of service, unless checks that are listed beside it are the only reason.
    pub(super) fn node_maintenance(self, member: &'a Member) -> Option<Check<'a>> {
        let out = OutOfService::of(&member.tags)?;
        if *member.name == *self.own_name && out.reasons().all(is_registered_check) {
            return None;
        }
        let check = self.check(
            member,
            None,
            "_node_maintenance".to_owned(),
            self.index(member, Part::NodeMaintenance),
        );
        let notes = out.to_string().into();
        Some(self.with_reason(Check { name: "Node Maintenance Mode".into(), notes, ..check }, member, ""))
    }

    /// The checks of an instance. Where they are not known, one check has their verdict.
    pub(super) fn service_checks(self, member: &'a Member, endpoint: &'a Endpoint) -> Vec<Check<'a>> {
        let mut all = self.own_checks(member, Some(endpoint));
        if all.is_empty() {
            let ((status, output), index) =
                (endpoint.verdict(), self.index(member, Part::Verdict(&endpoint.id)));
            all.push(Check {
                status,
                output,
                ..self.check(member, Some(endpoint), tags::check_id(endpoint), index)
            });
        }
        all.extend(self.service_maintenance(member, endpoint));
        all
    }

    /// Present while the instance is drained.
    pub(super) fn service_maintenance(self, member: &'a Member, endpoint: &'a Endpoint) -> Option<Check<'a>> {
        (endpoint.service.state == State::Drained).then(|| {
            let id = format!("_service_maintenance:{}", tags::id(endpoint));
            let check =
                self.check(member, Some(endpoint), id, self.index(member, Part::Maintenance(&endpoint.id)));
            let check = Check { name: "Service Maintenance Mode".into(), notes: "drained".into(), ..check };
            self.with_reason(check, member, &endpoint.id)
        })
    }

    /// An element of `agent/members`. The tags are those from which `consul members` makes its columns.
    pub(super) fn member(member: &Member, datacenter: &str) -> Value {
        let (ip, status, member) = (member.addr.ip(), member.status as u8, records::of_member(member));
        json!({
            "Name": member.name.to_string(), "Addr": ip, "Port": member.port,
            "Tags": {"role": "node", "dc": datacenter, "build": VERSION, "vsn": "2", "segment": ""},
            "Status": status,
            "ProtocolMin": member.protocol_min, "ProtocolMax": member.protocol_max, "ProtocolCur": member.protocol_cur,
            "DelegateMin": member.delegate_min, "DelegateMax": member.delegate_max, "DelegateCur": member.delegate_cur,
        })
    }
}

/// A network coordinate, from which `consul rtt` computes a round trip.
pub(super) fn coordinate(coordinate: &Coordinate) -> Value {
    let Coordinate { vec, error, adjustment, height } = coordinate;
    json!({"Vec": vec, "Error": error, "Adjustment": adjustment, "Height": height})
}

/// A host with an unhealthy instance, on which the fuzzer and the tests evaluate filters.
pub(super) fn sample() -> (Member, Endpoint) {
    let member = Member {
        name: "n1".into(),
        addr: WireAddr::from_ip([10, 0, 0, 1].into()),
        port: 7946,
        tags: [("zone".into(), "a".into())].into(),
        status: member::Status::Alive,
        versions: Versions::ours(5),
    };
    let tags = [("v1".into(), "".into()), ("meta.env".into(), "prod".into())].into();
    let service = service::Service { name: "web".to_owned(), port: 80, tags, state: State::Ill };
    (member, Endpoint { id: "a".to_owned(), ..service.into() })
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

/// Such a check is listed by itself.
fn is_registered_check(reason: Reason<'_>) -> bool {
    matches!(reason, Reason::CheckFails(name) | Reason::CheckPending(name) if name.starts_with(REGISTERED_CHECK))
}

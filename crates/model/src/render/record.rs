//! An instance as the member record that formats, templates and their filters take.
//!
//! The records of RPC have no field for the identity of an instance, so inside `render` a reserved tag carries it:
//! `SERVICE:ID`, and for an [external](super::external) backend `SERVICE:ID/DNS_NAME/NAME`.

use crate::records::octets;
use crate::service::endpoint::Endpoint;
use crate::tags::{INSTANCE_TAG, instance_parts, set_instance_parts};
use villein_core::member::Tags;
use villein_rpc::response::Member;

/// The member with the address, port, tags and identity of one of its instances.
pub(super) fn of(endpoint: &Endpoint, member: &Member) -> Member {
    let mut record = endpoint.service.on(member);
    set_identity(&mut record.tags, &endpoint.service.name, &endpoint.id);
    if let Some(ip) = endpoint.address {
        record.addr = octets(ip);
    }
    record
}

/// Service and ID of the instance that has these tags.
pub(super) fn identity(tags: &Tags) -> Option<(&str, &str)> {
    let (service, rest) = instance_parts(tags)?;
    Some((service, rest.split_once('/').map_or(rest, |(id, _)| id)))
}

/// What a template sees of an external backend beyond its declaration.
pub(super) struct External<'a> {
    pub(super) dns_name: Option<&'a str>,
    pub(super) name: &'a str,
}

pub(super) fn external(tags: &Tags) -> Option<External<'_>> {
    let (_, rest) = instance_parts(tags)?.1.split_once('/')?;
    let (dns_name, name) = rest.split_once('/')?;
    Some(External { dns_name: Some(dns_name).filter(|name| !name.is_empty()), name })
}

pub(super) fn set_external(tags: &mut Tags, dns_name: Option<&str>, name: &str) {
    let (service, id) = identity(tags).expect("it is the record of an instance");
    let (service, rest) = (service.to_owned(), format!("{id}/{}/{name}", dns_name.unwrap_or_default()));
    set_instance_parts(tags, &service, rest);
}

pub(super) fn set_identity(tags: &mut Tags, service: &str, id: &str) {
    set_instance_parts(tags, service, id);
}

pub(crate) fn is_identity(tag: &[u8]) -> bool {
    tag == INSTANCE_TAG.as_bytes()
}

//! An instance as the member record that formats, templates and their filters take.
//!
//! The records of RPC have no field for the identity of an instance, so inside `render` a reserved tag carries it.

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
    instance_parts(tags)
}

pub(super) fn set_identity(tags: &mut Tags, service: &str, id: &str) {
    set_instance_parts(tags, service, id);
}

pub(crate) fn is_identity(tag: &[u8]) -> bool {
    tag == INSTANCE_TAG.as_bytes()
}

//! Converts members, events and coordinates of the node to RPC records.

use std::net::IpAddr;
use villein_core::coordinate::Coordinate;
use villein_core::member::{Event, Member};
use villein_rpc::{Record, response as rpc};

/// Highest protocol version of Serf's membership layer (gossip.md 3.6).
const PROTOCOL_MAX: u8 = 5;

/// Makes a member record (rpc.md 6.4). Every IPv4 address has 4 bytes here, even if the member announces it with 16.
/// Clients understand both forms.
pub(crate) fn of_member(member: &Member) -> rpc::Member {
    let addr = match member.addr.ip() {
        IpAddr::V4(v4) => v4.octets().to_vec(),
        IpAddr::V6(v6) => v6.octets().to_vec(),
    };
    let [protocol_min, protocol_max, protocol_cur, delegate_min, delegate_max, delegate_cur] =
        member.versions.0;
    rpc::Member {
        name: member.name.clone(),
        addr,
        port: member.port,
        tags: member.tags.clone(),
        status: member.status.name().into(),
        protocol_min,
        // Serf has no higher version, and clients may check this number.
        protocol_max: protocol_max.min(PROTOCOL_MAX),
        protocol_cur,
        delegate_min,
        delegate_max,
        delegate_cur,
    }
}

/// Makes the record of an event for a stream; `id` identifies a query. `None` for events that streams do not get.
pub(crate) fn of_event(event: &Event, id: u64) -> Option<Record> {
    let bytes = |payload: &Option<Box<[u8]>>| payload.as_deref().map(<[u8]>::to_vec);
    Some(match event {
        Event::Members { kind, members } => Record::Members(rpc::MemberEvent {
            event: kind.name().into(),
            members: members.iter().map(of_member).collect(),
        }),
        Event::User { ltime, name, payload, coalesce } => Record::User(rpc::UserEvent {
            ltime: *ltime,
            name: name.clone(),
            payload: bytes(payload),
            coalesce: *coalesce,
        }),
        Event::Query { key, name, payload, .. } => Record::Query(rpc::QueryEvent {
            id,
            ltime: key.ltime,
            name: name.clone(),
            payload: bytes(payload),
        }),
        _ => return None,
    })
}

/// Makes the answer to `get-coordinate`.
pub(crate) fn of_coordinate(coordinate: Option<&Coordinate>) -> rpc::Located {
    let coord = coordinate.map(|coordinate| rpc::Coordinate {
        adjustment: coordinate.adjustment,
        error: coordinate.error,
        height: coordinate.height,
        vec: coordinate.vec.to_vec(),
    });
    rpc::Located { ok: coord.is_some(), coord: coord.unwrap_or_default() }
}

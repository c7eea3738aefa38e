//! Converts members, events and coordinates of the node to RPC records.

use std::net::{IpAddr, Ipv4Addr};
use villein_core::coordinate::Coordinate;
use villein_core::member::{Event, Member, Status, Tags, Versions, WireAddr};
use villein_rpc::{Record, response as rpc};

/// Highest protocol version of Serf's membership layer (gossip.md 3.6).
const PROTOCOL_MAX: u8 = 5;

/// Makes a member record (rpc.md 6.4). Every IPv4 address has 4 bytes here, even if the member announces it with 16.
/// Clients understand both forms.
pub fn of_member(member: &Member) -> rpc::Member {
    let [protocol_min, protocol_max, protocol_cur, delegate_min, delegate_max, delegate_cur] =
        member.versions.0;
    rpc::Member {
        name: member.name.clone(),
        addr: octets(member.addr.ip()),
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

/// Bytes that a member with these tags takes in a snapshot, roughly. The texts themselves are small.
pub fn weight(tags: &Tags) -> usize {
    512 + 64 * tags.len()
}

/// An address as a member record has it.
pub fn octets(ip: IpAddr) -> Vec<u8> {
    match ip {
        IpAddr::V4(v4) => v4.octets().to_vec(),
        IpAddr::V6(v6) => v6.octets().to_vec(),
    }
}

/// The status in a member record.
pub fn status(record: &rpc::Member) -> Status {
    let all = [Status::Alive, Status::Leaving, Status::Left, Status::Failed];
    all.into_iter().find(|status| record.status == status.name()).unwrap_or(Status::None)
}

/// The inverse of [`of_member`], for clients.
pub fn to_member(record: &rpc::Member) -> Member {
    let rpc::Member {
        protocol_min,
        protocol_max,
        protocol_cur,
        delegate_min,
        delegate_max,
        delegate_cur,
        ..
    } = *record;
    Member {
        name: record.name.clone(),
        addr: WireAddr::from_ip(record.ip().unwrap_or(Ipv4Addr::UNSPECIFIED.into())),
        port: record.port,
        tags: record.tags.clone(),
        status: status(record),
        versions: Versions([
            protocol_min,
            protocol_max,
            protocol_cur,
            delegate_min,
            delegate_max,
            delegate_cur,
        ]),
    }
}

/// Makes the record of an event for a stream; `id` identifies a query. `None` for events that streams do not get.
pub fn of_event(event: &Event, id: u64) -> Option<Record> {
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
pub fn of_coordinate(coordinate: Option<&Coordinate>) -> rpc::Located {
    let coord = coordinate.map(|coordinate| rpc::Coordinate {
        adjustment: coordinate.adjustment,
        error: coordinate.error,
        height: coordinate.height,
        vec: coordinate.vec.to_vec(),
    });
    rpc::Located { ok: coord.is_some(), coord: coord.unwrap_or_default() }
}

//! `GET /v1/members` and `/v1/coordinates`, and the members with which an event stream begins.

use super::{Contents, Key, Lists, filter};
use crate::api::http::records::{self, line};
use crate::api::http::request::Request;
use crate::api::listing::{Frame, Reader, Step};
use crate::cx::Cx;
use serde_json::json;
use villein_core::coordinate::Coordinate;
use villein_core::member::{Member, MemberHead};
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};
use villein_model::filter::Filter;
use villein_model::records::weight;
use villein_model::text::{gojson, time};

/// Time for which new streams share one list of members. Round trips hardly change meanwhile.
const HTTP_STATE_AGE: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) struct Members {
    rows: Vec<Row>,
    filter: Option<Filter>,
    frame: Frame,
}

#[derive(Debug)]
struct Row {
    member: Member,
    rtt_ms: Option<f64>,
    /// The Unix time at which it has left or failed. Only a stream shows it.
    gone_since: Option<i64>,
}

#[derive(Debug)]
pub(super) struct Coordinates(Vec<(Text, Coordinate)>);

/// The first record of an event stream: the bytes before its members, and those. A line end completes it.
pub(in crate::api::http) struct State {
    pub(in crate::api::http) head: Vec<u8>,
    pub(in crate::api::http) members: Reader,
}

/// `Err` says what is wrong with the request.
pub(in crate::api::http) fn matching(
    request: &Request,
    lists: &mut Lists,
    cx: &Cx<'_>,
) -> Result<Reader, String> {
    let (node, filter, near) = (cx.node, filter(request, "")?, request.parameter("near"));
    let from: &[u8] = match near {
        Some(name) if node.coordinate(name).is_none() => {
            return Err(format!("near={name}: this member has no network coordinates"));
        }
        Some(name) => name,
        None => node.name(),
    };

    let key = Key::of(request);
    Ok(lists.open(key.clone(), [cx.member_cache.node_inputs(), 0], || {
        let row = |member: Member| Row {
            rtt_ms: records::rtt_ms(from, &member.name, node),
            member,
            gone_since: None,
        };
        let mut rows: Vec<Row> = filter.candidates(node).into_iter().map(row).collect();
        if near.is_some() {
            let distance = |row: &Row| row.rtt_ms.unwrap_or(f64::INFINITY);
            rows.sort_by(|one, other| distance(one).total_cmp(&distance(other)));
        }
        let frame = Frame::compact(r#"{"members":["#, "]}\n");
        key.list(Contents::Members(Members { rows, filter: Some(filter), frame }))
    }))
}

/// The record with this identifier. `recent` are records for display. Its round-trip times may be [`HTTP_STATE_AGE`] old, so that
/// clients which connect at about the same time share the members.
pub(in crate::api::http) fn state(
    id: &str,
    missed: bool,
    recent: &[&[u8]],
    lists: &mut Lists,
    cx: &Cx<'_>,
) -> State {
    let (node, unix_seconds) = (cx.node, cx.clock.unix_seconds);
    let period = cx.clock.now.since(Instant::ORIGIN).as_secs() / HTTP_STATE_AGE.as_secs();
    let members = lists.open(Key::default(), [node.changes(), period], || {
        let row = |member: Member| Row {
            rtt_ms: records::rtt_ms(node.name(), &member.name, node),
            gone_since: node
                .gone_for(&member.name)
                .map(|ago| unix_seconds.saturating_sub_unsigned(ago.as_secs())),
            member,
        };
        let (rows, frame) = (node.members().map(row).collect(), Frame::compact(r#""members":["#, "]}"));
        Key::default().list(Contents::Members(Members { rows, filter: None, frame }))
    });

    let (time, own) = (time::time(unix_seconds), gojson::text(node.name()));
    let fields = line(&json!({"id": id, "type": "members", "time": time, "self": own, "missed": missed}));
    let recent: Vec<&[u8]> = recent.iter().map(|record| record.trim_ascii_end()).collect();
    let open = &fields[..fields.len() - "}\n".len()];
    State { head: [open, b",\"recent\":[", &recent.join(&b","[..]), b"],"].concat(), members }
}

pub(in crate::api::http) fn coordinates(request: &Request, lists: &mut Lists, cx: &Cx<'_>) -> Reader {
    let key = Key::of(request);
    lists.open(key.clone(), [cx.member_cache.node_inputs(), 0], || {
        let known = MemberHead::all(cx.node)
            .filter_map(|member| Some((member.name.into(), *cx.node.coordinate(member.name)?)));
        key.list(Contents::Coordinates(Coordinates(known.collect())))
    })
}

impl Members {
    pub(super) fn step(&self, step: &mut Step) -> bool {
        step.json(self.frame, self.rows.len(), |unit, step| {
            let Row { member, rtt_ms, gone_since } = &self.rows[unit];
            step.spend(1);
            step.scan(self.filter.as_ref().map_or(0, |filter| filter.work(member)));
            if self.filter.as_ref().is_some_and(|filter| !filter.matches(member)) {
                return;
            }

            let mut record = records::member(member, *rtt_ms);
            if let Some(since) = gone_since {
                record["since"] = time::time(*since).into();
            }
            step.element(&record);
        })
    }

    pub(super) fn weight(&self) -> usize {
        self.rows.iter().map(|row| weight(&row.member.tags)).sum()
    }
}

impl Coordinates {
    pub(super) fn step(&self, step: &mut Step) -> bool {
        step.json(Frame::compact(r#"{"coordinates":{"#, "}}\n"), self.0.len(), |unit, step| {
            let (name, Coordinate { vec, height, adjustment, .. }) = &self.0[unit];
            step.spend(1);
            step.member(&name.to_string(), &json!({"vec": vec, "height": height, "adjustment": adjustment}));
        })
    }

    pub(super) fn weight(&self) -> usize {
        size_of_val(&self.0[..])
    }
}

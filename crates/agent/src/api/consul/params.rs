//! The parameters of a request.
//!
//! Invariant: one that would change Consul's response is honoured or refused. Consul ignores all others, and so does this.

use super::catalog::Filter;
use super::filter::{Expression, Shape};
use super::refuse;
use crate::api::http::request::Request;
use crate::api::http::response::Response;
use crate::cx::Cx;
use crate::limits::{CONSUL_WAIT, CONSUL_WAIT_MAX};
use villein_core::gotext::parse_duration;
use villein_core::text::Text;
use villein_core::time::Duration;

/// Parameters of every route. The modes of consistency differ only for keys and sessions.
const COMMON: [&str; 10] =
    ["token", "pretty", "dc", "ns", "partition", "stale", "consistent", "cached", "index", "wait"];

/// Refuses what cannot be honoured, and drops all parameters but the common and the `known` ones.
pub(super) fn check(request: &mut Request, known: &[&str], cx: &Cx<'_>) -> Result<(), Response> {
    let datacenter = &*cx.settings.consul_datacenter;
    for (name, value) in &request.query {
        let is_default = value.is_empty() || *value == "default";
        let (status, why) = match &**name {
            b"dc" if !value.is_empty() && !value.eq_ignore_ascii_case(datacenter.as_bytes()) => (
                400,
                format!(
                    "there is no datacenter '{value}', only '{datacenter}': set consul_datacenter to rename it"
                ),
            ),
            b"ns" | b"partition" if !is_default => {
                (501, "Villein has no namespaces or partitions: use tags".to_owned())
            }
            b"filter" | b"peer" if value.is_empty() => continue,
            b"filter" if !known.contains(&"filter") => {
                (501, "this endpoint takes no filter expression: filter in the client".to_owned())
            }
            b"segment" if !value.is_empty() && *value != "_all" => {
                (501, "Villein has no network segments: use tags".to_owned())
            }
            b"peer" | b"sameness-group" => (501, "Villein has no cluster peering".to_owned()),
            _ => continue,
        };
        return Err(refuse(status, &why));
    }
    request.query.retain(|(name, _)| COMMON.iter().chain(known).any(|known| *name == **known));
    Ok(())
}

/// A boolean in any form that Consul takes. Without a value it is true.
pub(super) fn flag(request: &Request, name: &str) -> Result<Option<bool>, Response> {
    let parse = |value: &Text| match &*value.to_ascii_lowercase() {
        b"" | b"1" | b"t" | b"true" => Ok(true),
        b"0" | b"f" | b"false" => Ok(false),
        _ => Err(refuse(400, &format!("{name}={value}: expected true or false"))),
    };
    request.parameter(name).map(parse).transpose()
}

/// The index that the client has, and how long it waits for another one.
pub(super) fn blocking(request: &Request) -> Result<(Option<u64>, Duration), Response> {
    let given = |name| request.parameter(name).filter(|value| !value.is_empty()).map(Text::to_string);
    let index = given("index").map(|text| {
        text.parse().map_err(|_| {
            refuse(400, &format!("index={text}: expected the value of the header X-Consul-Index"))
        })
    });
    let wait = given("wait").map(|text| {
        let nanos = parse_duration(&text).ok().and_then(|nanos| u64::try_from(nanos).ok());
        nanos
            .map(Duration::from_nanos)
            .ok_or_else(|| refuse(400, &format!("wait={text}: expected a duration such as 30s")))
    });
    let wait = wait.transpose()?.filter(|wait| !wait.is_zero()).unwrap_or(CONSUL_WAIT);
    Ok((index.transpose()?, wait.min(CONSUL_WAIT_MAX)))
}

/// The parameter `filter`, for a response with elements of this shape. As in Consul, only the first one counts.
pub(super) fn expression(request: &Request, shape: Shape) -> Result<Option<Expression>, Response> {
    let text = request.parameters("filter").next().filter(|text| !text.is_empty());
    let parsed = text.map(|text| Expression::parse(text, shape)).transpose();
    parsed.map_err(|why| refuse(400, &format!("invalid filter: {why}")))
}

pub(super) fn filter(request: &Request, shape: Option<Shape>, cx: &Cx<'_>) -> Result<Filter, Response> {
    let pair = |text: &Text| {
        let mut parts = text.splitn(2, |byte| *byte == b':').map(Text::from);
        (parts.next().unwrap_or_default(), parts.next().unwrap_or_default())
    };
    let near = request.parameter("near").filter(|name| !name.is_empty());
    let near = near
        .map(|name| if *name == "_agent" || *name == "_ip" { cx.node.name().into() } else { name.clone() });
    Ok(Filter {
        only_passing: flag(request, "passing")?.unwrap_or(false),
        tags: request.parameters("tag").filter(|tag| !tag.is_empty()).map(Text::to_string).collect(),
        node_meta: request.parameters("node-meta").map(pair).collect(),
        near,
        expression: shape.map(|shape| expression(request, shape)).transpose()?.flatten(),
    })
}

/// Fingerprint of the parameters that a client sends with each of its requests.
pub(super) fn shape(request: &Request) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    for (name, _) in request.query.iter().filter(|(name, _)| *name != "index" && *name != "wait") {
        hasher.update(name);
    }
    hasher.finalize()
}

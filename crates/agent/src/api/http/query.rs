//! A query sent over HTTP: its targets, and which of them have responded.

use std::collections::BTreeSet;

use super::records::line;
use super::request::Request;
use crate::limits::RPC_QUERY_TIMEOUT;
use serde_json::json;
use villein_core::Node;
use villein_core::command::QueryParams;
use villein_core::expression::{Allowance, Expression, Extent, anchored};
use villein_core::gotext::parse_duration;
use villein_core::limits::QUERY_EXPRESSIONS_TEXT;
use villein_core::member::{Event, Status};
use villein_core::text::Text;
use villein_core::time::Duration;
use villein_model::text::gojson::text;

/// A running query.
#[derive(Debug, Default)]
pub(crate) struct PendingQuery {
    /// Members that were asked and have not confirmed it.
    silent: BTreeSet<Text>,
    acks: u64,
    responses: u64,
}

impl PendingQuery {
    /// Makes the query of a request, with its body as payload. `Err` says what is wrong.
    pub(super) fn of(
        request: &Request,
        name: &Text,
        body: &[u8],
        node: &Node,
    ) -> Result<(PendingQuery, QueryParams), String> {
        let timeout = request.parameter("timeout").map(|text| duration(&text.to_string())).transpose()?;
        // As for the command, 0 leaves the time to the size of the cluster.
        let timeout = timeout.filter(|time| *time > Duration::ZERO);
        let nodes: Vec<Text> = request.parameters("node").cloned().collect();
        if nodes.iter().any(|node| node.is_empty()) {
            return Err("node= is empty: name a member, or omit it to query all members".to_owned());
        }
        let mut tags = Vec::new();
        for tag in request.parameters("tag") {
            let at = tag.iter().position(|&byte| byte == b'=').filter(|&at| at > 0);
            let at = at.ok_or_else(|| format!("tag={tag}: expected tag=NAME=EXPRESSION"))?;
            if at + 1 == tag.len() {
                // Expressions of queries match a part of the value, so only anchors mean "nothing".
                return Err(format!(
                    "tag={tag} has an empty expression: use tag={tag}^$ for hosts without this tag"
                ));
            }
            tags.push((Text::from(&tag[..at]), anchored(&tag[at + 1..])));
        }
        let mut allowance = Allowance::new(tags.len(), QUERY_EXPRESSIONS_TEXT).ok_or("too many tags")?;
        let mut compiled = Vec::new();
        for (tag, expression) in &tags {
            let expression = allowance.compile(expression, Extent::Part);
            compiled.push((tag, expression.map_err(|why| format!("tag={tag}: {why}"))?));
        }
        let is_asked = |member: &villein_core::member::Member| {
            let has = |(tag, expression): &(&Text, Expression)| {
                expression.is_match(member.tags.get(*tag).map_or(&[], |value| value.as_bytes()))
            };
            member.status == Status::Alive
                && (nodes.is_empty() || nodes.contains(&member.name))
                && compiled.iter().all(has)
        };
        let silent = node.members().filter(is_asked).map(|member| member.name).collect();
        let params = QueryParams {
            name: name.clone(),
            payload: (!body.is_empty()).then(|| body.into()),
            nodes,
            tags: tags.into_iter().collect(),
            ack: true,
            timeout,
            failures: true,
            ..QueryParams::default()
        };
        Ok((PendingQuery { silent, ..PendingQuery::default() }, params))
    }

    /// The record of an answer, and whether it is the last one.
    pub(super) fn record(&mut self, event: &Event) -> Option<(Vec<u8>, bool)> {
        Some(match event {
            Event::QueryAck { from, .. } => {
                self.silent.remove(from);
                self.acks += 1;
                (line(&json!({"type": "ack", "from": text(from)})), false)
            }
            Event::QueryResponse { from, payload, is_cut, .. } => {
                self.silent.remove(from);
                self.responses += 1;
                let payload = text(payload.as_deref().unwrap_or_default());
                (
                    line(
                        &json!({"type": "response", "from": text(from), "payload": payload, "truncated": is_cut}),
                    ),
                    false,
                )
            }
            Event::QueryFailed { from, why, .. } => {
                self.silent.remove(from);
                (line(&json!({"type": "failure", "from": text(from), "why": text(why)})), false)
            }
            Event::QueryDone { .. } => {
                let silent: Vec<_> = self.silent.iter().map(|name| text(name)).collect();
                let (acks, responses) = (self.acks, self.responses);
                (line(&json!({"type": "done", "acks": acks, "responses": responses, "silent": silent})), true)
            }
            _ => return None,
        })
    }
}

fn duration(text: &str) -> Result<Duration, String> {
    let nanos = parse_duration(text).ok().and_then(|nanos| u64::try_from(nanos).ok());
    let time = nanos
        .map(Duration::from_nanos)
        .ok_or_else(|| format!("timeout={text}: expected a duration such as 5s"))?;
    Ok(time.min(RPC_QUERY_TIMEOUT))
}

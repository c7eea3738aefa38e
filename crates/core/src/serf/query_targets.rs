//! The nodes that a query of this node is for, as far as the member table knows (gossip.md 13.10).
//!
//! A query that all of these nodes have answered need not wait until its time is over. They are chosen once, when the
//! query begins: the live members that its filters match, and named nodes that are unknown, because they may be there
//! nevertheless. Members that failed or left are known not to be there, and those of an earlier life have yet to be found. A node that joins later may hear of the query
//! and answer, but the query does not wait for it. If a node goes, the query waits for it until the end.
//!
//! The invariant: nothing is guessed. If it cannot be said which nodes match, the set is empty, and the query takes its
//! whole time.

use std::collections::BTreeSet;

use super::entry::Memory;
use super::members::Members;
use crate::command::QueryParams;
use crate::expression::{Allowance, Extent, Refusal};
use crate::identity::Identity;
use crate::limits;
use crate::member::{Status, Tags};
use crate::note::Note;
use crate::text::Text;
use crate::wire::serf::decode_meta;

/// Names of the nodes that should answer. The error says that an expression is invalid, so that no node can match it,
/// wherever the query is sent.
pub(super) fn addressed(params: &QueryParams, members: &Members) -> Result<BTreeSet<Text>, Note> {
    let count = usize::from(!params.nodes.is_empty()) + params.tags.len();
    let Some(mut allowance) = Allowance::new(count, limits::QUERY_EXPRESSIONS_TEXT) else {
        return Ok(BTreeSet::new());
    };
    let mut expressions = Vec::new();
    for (tag, expr) in &params.tags {
        match allowance.compile(expr, Extent::Part) {
            Ok(expression) => expressions.push((tag, expression)),
            Err(Refusal::Malformed(why)) => return Err(Note::FilterInvalid { expr: expr.clone(), why }),
            // Other nodes may have other bounds.
            Err(Refusal::TooCostly(_)) => return Ok(BTreeSet::new()),
        }
    }
    let is_meant = |identity: &Identity, status: Status| {
        let tags = if expressions.is_empty() { Tags::new() } else { decode_meta(identity.meta()) };
        let value = |tag: &Text| tags.get(tag).map_or_default(Text::as_bytes);
        matches!(status, Status::Alive | Status::Leaving)
            && expressions.iter().all(|(tag, expression)| expression.is_match(value(tag)))
    };
    Ok(if params.nodes.is_empty() {
        let found = members.entries().filter(|(_, entry)| entry.memory == Memory::Found);
        let meant = found.filter(|(identity, entry)| is_meant(identity, entry.status));
        meant.map(|(identity, _)| identity.name().into()).collect()
    } else {
        let may_answer =
            |name: &[u8]| members.get(name).is_none_or(|(identity, status)| is_meant(identity, status));
        params.nodes.iter().filter(|name| may_answer(name)).cloned().collect()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member::{Versions, WireAddr};
    use crate::time::Instant;
    use crate::wire::serf::encode_meta;

    /// a is a web server, b and c are databases, c has failed, d has no role.
    fn members() -> Members {
        let mut members = Members::new();
        for (name, role) in [("a", "web"), ("b", "db"), ("c", "db"), ("d", "")] {
            let tags = if role.is_empty() { Tags::new() } else { Tags::from([("role".into(), role.into())]) };
            let mut meta = Vec::new();
            encode_meta(&tags, 5, &mut meta);
            let addr = WireAddr::from_ip([127, 0, 0, 1].into());
            let identity = Identity::new(name.as_bytes(), addr, 7946, Versions::ours(5), &meta);
            assert!(members.appear(identity, Instant::ORIGIN));
        }
        members.vanish(b"c", Instant::ORIGIN);
        members
    }

    /// Returns the names of the nodes that should answer, for `nodes` and for `tags` such as `role=web`, both separated
    /// by spaces.
    fn to(nodes: &str, tags: &str) -> Result<String, Note> {
        let pair = |tag: &str| tag.split_once('=').map(|(tag, expr)| (tag.into(), expr.into())).unwrap();
        let params = QueryParams {
            nodes: nodes.split_whitespace().map(Text::from).collect(),
            tags: tags.split_whitespace().map(pair).collect(),
            ..QueryParams::default()
        };
        let names = addressed(&params, &members())?;
        Ok(names.iter().map(Text::to_string).collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn matching_live_members_are_targets() {
        let rows = [
            ("", "", "a b d"),
            ("", "role=b", "a b"),
            ("", "role=^b", ""),
            // A missing tag counts as empty.
            ("", "role=^$", "d"),
            ("", "role=web dc=eu", ""),
            // A failed member is known not to answer. Nothing is known of a node that was never seen.
            ("b c", "", "b"),
            ("b x", "", "b x"),
            ("x", "role=web", "x"),
            ("a b", "role=web", "a"),
        ];
        for (nodes, tags, expected) in rows {
            assert_eq!(to(nodes, tags).as_deref(), Ok(expected), "{nodes} {tags}");
        }
    }

    #[test]
    fn filters_too_costly_to_evaluate_give_no_targets() {
        let long = "x".repeat(limits::QUERY_EXPRESSIONS_TEXT + 1);
        assert_eq!(to("", &format!("role={long}")).as_deref(), Ok(""));
        assert_eq!(to("", &"role=w.b ".repeat(limits::EXPRESSIONS + 1)).as_deref(), Ok(""));
        assert!(matches!(to("a", "role=["), Err(Note::FilterInvalid { expr, .. }) if *expr == *b"["));
    }
}

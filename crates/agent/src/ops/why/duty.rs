//! `villein why DUTY`: the leaders that a duty has had, and why it has moved.

use crate::cx::Cx;
use crate::limits::WHY_DAY;
use crate::model::leaders::{Move, Table, Term};
use crate::model::remedy;
use villein_core::text::Text;
use villein_rpc::response::{Account, Finding, Trace};
use villein_sorted::internal::StableSort;

/// The history of a duty, oldest first; empty if no duty of this name has had a leader.
pub(crate) fn traces(name: &Text, table: &Table, cx: &Cx<'_>) -> Vec<Trace> {
    let mut traces = Vec::new();
    for slot in table.slots().filter(|slot| slot[0].id.duty == *name) {
        let mut lines = vec![(slot[0].began, "started", format!("started on {}", slot[0].node))];
        lines.extend(Move::all(slot).map(|one| (one.to.began, "moved", one.describe())));
        if let Some(Term { node, end: Some(end), .. }) = slot.last() {
            lines.push((end.at, "stopped", format!("stopped on {node}: {}", end.reason.phrase())));
        }
        // The clocks of two leaders may differ, but the order is certain.
        let (mut at, offset) = (0, cx.clock.offset_seconds);
        for (time, kind, what) in lines {
            at = time.min(cx.clock.unix_seconds).max(at);
            traces.push(Trace { at, offset, by: name.clone(), kind: kind.into(), what: what.into() });
        }
    }
    traces.stable_sort_by_key(|trace| trace.at);
    traces
}

/// The answer about a name that only a duty has.
pub(super) fn account(name: &Text, table: &Table, cx: &Cx<'_>) -> Option<Account> {
    let traces = traces(name, table, cx);
    let failures = failovers(table, cx).filter(|one| one.to.id.duty == *name).count() as u64;
    (!traces.is_empty() && cx.node.member(name).is_none()).then(|| Account {
        failures,
        node: name.clone(),
        status: super::DUTY_STATUS.into(),
        traces,
    })
}

/// The duties that have had unplanned moves in the last day.
pub(super) fn outliers(table: &Table, cx: &Cx<'_>) -> Vec<Finding> {
    let all: Vec<Move<'_>> = failovers(table, cx).collect();
    let finding = |moves: &[Move<'_>]| {
        let node = moves[0].to.id.duty.clone();
        let what = format!("is a duty with {}", super::unplanned_moves(moves.len() as u64));
        let remedy = String::from(remedy::move_history(&node));
        Finding { weight: "odd".into(), node, what: what.into(), remedy: remedy.into() }
    };
    all.chunk_by(|one, other| one.to.id.duty == other.to.id.duty).map(finding).collect()
}

fn failovers<'a>(table: &'a Table, cx: &Cx<'_>) -> impl Iterator<Item = Move<'a>> + use<'a> {
    let now = cx.clock.unix_seconds;
    table.moves().filter(move |one| !one.is_planned() && one.to.began.abs_diff(now) < WHY_DAY.as_secs())
}

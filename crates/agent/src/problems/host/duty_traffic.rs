//! The problems of a duty that has a leader, but may not get its traffic.

use crate::cx::Cx;
use crate::features::duties::{Report, Unreachable};
use villein_core::text::Text;
use villein_model::leaders::Move;
use villein_model::problem::{Code, Problem, listed};
use villein_model::remedy;
use villein_model::text::escape;

pub(super) fn problems(report: Report<'_>, cx: &Cx<'_>) -> Vec<Problem> {
    let mut all: Vec<Problem> = report.unreachable().map(|found| of_unreachable(found, cx)).collect();

    for rule in &cx.settings.dynamic.duties {
        let repairs_itself = rule.start_after_overlap || rule.leader_check.is_some();
        if rule.start.is_none() || repairs_itself {
            continue;
        }
        let moves = Move::all(report.terms().slot(&rule.name, 0));
        let won = moves.filter(|one| *one.to.node == *cx.node.name() && one.counts_as_overlap());
        all.extend(won.last().map(of_overlap));
    }
    all
}

fn of_unreachable(Unreachable { duty, leader, addresses }: Unreachable<'_>, cx: &Cx<'_>) -> Problem {
    let addresses: Vec<Text> = addresses.iter().map(|ip| ip.to_string().into()).collect();
    let what = format!("cannot reach {} on the leader {}", listed(&addresses), escape::line(leader));
    let why = format!(
        "the port of either {} or {} may be dead",
        escape::line(leader),
        escape::line(cx.node.name())
    );

    let remedy = remedy::unreachable_address(remedy::argument(duty));
    Problem::new(Code::DutyAddressUnreachable, &what, remedy).of(duty.to_string()).because(&why)
}

fn of_overlap(overlap: Move<'_>) -> Problem {
    let duty = &overlap.to.id.duty;
    let what = format!(
        "also ran on {}, whose commands may have undone 'start' here",
        escape::line(&overlap.from.node)
    );
    Problem::new(Code::DutyOverlapped, &what, remedy::overlapped_duty(remedy::argument(duty)))
        .of(duty.to_string())
}

//! What a file with fewer members than `at_least` lacks. Only maintenance of that can explain its problem.

use super::departed::may_return;
use crate::cx::Cx;
use villein_config::entry::file::{FileRule, Source};
use villein_core::member::{Member, Status};
use villein_model::limits::PROBLEM_NAMES;
use villein_model::out_of_service::is_in_maintenance;
use villein_model::problem::Dependency;
use villein_model::records::of_member;
use villein_model::service::Health;
use villein_rpc::response;

pub(super) fn lacking(rule: &FileRule, cx: &Cx<'_>) -> Vec<Dependency> {
    if let Some(service) = rule.choice.service() {
        return vec![Dependency::Service(service.to_string())];
    }

    let expected =
        cx.node.members().filter(|member| member.status != Status::Left || may_return(&member.name, cx.node));
    let mut missing: Vec<Member> = expected.filter(|member| is_missing(member, rule)).collect();

    // A single failure makes the shortage unplanned, so it must not fall off the end of the list.
    missing.sort_by_cached_key(is_in_maintenance);
    missing.into_iter().take(PROBLEM_NAMES).map(|member| Dependency::Member(member.name)).collect()
}

/// Whether the file would count this member if it were alive and in service, but does not count it now.
fn is_missing(member: &Member, rule: &FileRule) -> bool {
    let record = of_member(member);
    let when_alive = response::Member { status: Status::Alive.name().into(), ..record.clone() };
    if rule.choice.member(&when_alive).is_none() {
        return false;
    }

    // Only templates leave out the members that are out of service.
    let is_template = matches!(rule.source, Source::Template(_));
    let is_in_service = Health::of_host(Status::Alive, &member.tags).gets_traffic();
    rule.choice.member(&record).is_none() || is_template && !is_in_service
}

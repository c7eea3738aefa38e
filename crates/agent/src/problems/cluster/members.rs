//! The problems that only others can see in a member: it has failed, is flapping, or does not respond.

use super::absence;
use crate::cx::Cx;
use crate::cx::fanout::NoAnswer;
use crate::view::View;
use villein_core::member::{MemberHead, Status};
use villein_core::time::Duration;
use villein_model::problem::{Age, Code, Problem};
use villein_model::remedy;
use villein_model::text::time::span;

/// A member flaps if it has failed so often within this time.
const FLAPPING: (usize, Duration) = (3, Duration::from_hours(1));

/// The problem that this agent sees with a member: it has failed, or is flapping.
pub(crate) fn of_member(member: MemberHead<'_>, view: View<'_>, cx: &Cx<'_>) -> Option<Problem> {
    let name = member.name;
    if member.status == Status::Failed {
        let why = cx.node.absence(name).map_or_else(
            || view.journal.evidence(name),
            |absence| format!("it {}", absence::describe(absence).1),
        );
        return Some(failed(
            name,
            &why,
            cx.node.gone_for(name).map_or(Age::Unknown, |time| Age::Ago(time.as_secs())),
        ));
    }
    flapping(member, view, cx)
}

/// The problem of a failed host.
pub(super) fn failed(host: &[u8], why: &str, age: Age) -> Problem {
    let remedy = remedy::failed_host(remedy::argument(host));
    Problem::new(Code::HostFailed, "failed", remedy).because(why).aged(age)
}

/// The number of members that are flapping.
pub(crate) fn flapping_members(view: View<'_>, cx: &Cx<'_>) -> usize {
    let (times, _) = FLAPPING;
    let candidates = view.journal.failed_at_least(times).filter_map(|name| MemberHead::named(cx.node, name));
    candidates.filter_map(|member| flapping(member, view, cx)).count()
}

/// The problem of a member that is alive, but fails again and again.
fn flapping(member: MemberHead<'_>, view: View<'_>, cx: &Cx<'_>) -> Option<Problem> {
    let (name, (times, within)) = (member.name, FLAPPING);
    let recent: Vec<Duration> =
        view.journal.failure_times(name, cx.clock.now).filter(|ago| *ago < within).collect();
    let last = recent.last().filter(|_| recent.len() >= times && member.status == Status::Alive)?;
    let what = format!(
        "flapping: failed and recovered {} times within {}, most recently",
        recent.len(),
        span(within)
    );
    Some(Problem::new(Code::HostFlapping, &what, remedy::flapping_host()).aged(Age::Ago(last.as_secs())))
}

/// A member counts as alive, and has given no report.
pub(crate) fn unresponsive(why: &NoAnswer) -> Problem {
    let why = match why {
        NoAnswer::TimedOut => String::new(),
        NoAnswer::Lost(error) => error.to_string(),
        NoAnswer::Unknown => why.to_string(),
        NoAnswer::NotAsked => {
            let problem = Problem::new(Code::HostNotAsked, "not asked", remedy::not_asked());
            return problem.because("the agent that collects the status has too many open connections");
        }
    };
    Problem::new(Code::HostUnresponsive, "listed as alive, but not responding", remedy::unresponsive_host())
        .because(&why)
}

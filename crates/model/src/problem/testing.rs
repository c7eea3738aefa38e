//! Problems for the unit tests of this crate and of those above it.

use super::row::Subject;
use super::{Code, Problem, kind};
use crate::outages::Outages;
use crate::peer::HostReport;
use crate::remedy::Remedy;

/// A problem for each code of `status`, and each of its severities.
pub fn examples() -> Vec<Problem> {
    let mut all = Vec::new();
    for code in Code::all().filter(|code| code.row().kind != kind::NONE) {
        let row = code.row();
        let name = if matches!(row.subject, Subject::Host | Subject::Part(_)) { "" } else { "web" };
        let problem = Problem {
            name: name.to_owned(),
            remedy: row.remedies.first().copied().unwrap_or_default().to_owned(),
            ..Problem::new(code, row.code, Remedy::NONE)
        };
        all.extend(row.severities.iter().map(|severity| problem.clone().with_severity(*severity)));
    }
    all
}

/// The problem as it arrives from an agent whose sentences are all different.
pub fn reworded(problem: &Problem) -> Problem {
    let reversed = |text: &str| text.chars().rev().collect::<String>() + "!";
    let sent = Problem {
        what: reversed(&problem.what),
        why: reversed(&problem.why),
        remedy: reversed(&problem.remedy),
        ..problem.clone()
    };
    let received =
        HostReport::decode(&report(vec![sent.clone()])).expect("it is a report").problems.remove(0);
    assert_eq!(received, sent);
    received
}

pub(super) fn report(problems: Vec<Problem>) -> Box<[u8]> {
    HostReport { problems, ..HostReport::default() }.encode(Outages::default().digest(true), &[])
}

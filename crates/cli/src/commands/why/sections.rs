//! The sections that the explanations of a service and of a duty share.

use villein_rpc::response::{Finding, StatusFault, Trace};

use super::trace_line;
use crate::commands::doctor;
use crate::terminal::Terminal;

const CHANGES_SHOWN: usize = 15;
const INDENT: &str = "  ";

/// The problems with their remedies.
pub(in crate::commands) fn problems(all: &[StatusFault], terminal: Option<Terminal>) -> String {
    let finding = |problem: &StatusFault| {
        let StatusFault { weight, subject, text, remedy, code, cause, .. } = problem.clone();
        // Only the remedy of its cause helps an effect.
        let remedy = if cause == 0 { remedy } else { "".into() };
        Finding { weight, node: subject, what: text, remedy, code }
    };
    let findings: Vec<Finding> = all.iter().map(finding).collect();
    format!("Problems\n{}", doctor::indented(&findings, INDENT, terminal))
}

/// The last of these changes, which are in chronological order.
pub(in crate::commands) fn changes(all: &[Trace]) -> String {
    let omitted = all.len().saturating_sub(CHANGES_SHOWN);
    let more = if omitted > 0 { " ('villein why -format=json' has more)" } else { "" };
    let mut text = format!("Recent changes{more}\n");
    for trace in &all[omitted..] {
        text.extend([INDENT, &trace_line(trace)]);
    }
    text
}

//! Descriptions of announced absences (restart, shutdown), shared by the log, `why` and `doctor`.

use crate::cx::Cx;
use villein_core::member::{Absence, Status};
use villein_model::text::time::span;

/// A word for programs, and the rest of a sentence that begins with the name of the member.
pub(crate) fn describe(absence: Absence) -> (&'static str, &'static str) {
    match absence {
        Absence::Restarting => ("restarting", "is restarting its agent"),
        Absence::Away => ("away", "was shut down, and is expected back"),
        Absence::NotRestarted => ("not-restarted", "did not return after an agent restart"),
        Absence::NotBack => ("not-back", "did not return after a shutdown"),
    }
}

/// Says since when a member has failed, and why if it said so itself; `None` if it has not failed.
pub(crate) fn failure(name: &[u8], cx: &Cx<'_>) -> Option<String> {
    cx.node.member(name).filter(|member| member.status == Status::Failed)?;
    let since = format!("failed {} ago", span(cx.node.gone_for(name)?));
    Some(match cx.node.absence(name) {
        Some(absence) => format!("{}, and was marked as {since}", describe(absence).1),
        None => since,
    })
}

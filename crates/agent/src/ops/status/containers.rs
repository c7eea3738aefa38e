//! The sentences about containers that are not announced, or not as their labels ask.

use crate::cx::Cx;
use crate::features::instances::docker::Note;
use crate::limits::CRASH_LOOP;
use crate::model::problem::Severity::{Info, Warning};
use crate::model::problem::{Problem, kind};
use crate::model::remedy;
use crate::text::escape;

/// `name` is escaped already.
pub(super) fn of_container(name: &str, note: &Note, cx: &Cx<'_>) -> Problem {
    let (severity, what, remedy) = match note {
        Note::Inherited(labels) => (
            Info,
            format!("has labels of its image that do not count: {}", labels.join(", ")),
            remedy::labels("if you trust them, add the label villein.inherit=true", name),
        ),
        Note::Unpublished => (
            Info,
            "is not announced, because it publishes no port".to_owned(),
            remedy::unpublished(cx.settings.node.addr.ip()),
        ),
        Note::SharesNetwork => (
            Info,
            "is not announced, because it uses the network of another container".to_owned(),
            remedy::labels("move its labels to that container", name),
        ),
        Note::Label(lint) => (
            if lint.is_warning { Warning } else { Info },
            format!("has {lint}"),
            remedy::labels(lint.remedy, name),
        ),
        Note::Public(addr) => (
            Warning,
            format!("is open to the internet at {addr}, past the host's firewall and the proxy"),
            remedy::public_port(name),
        ),
        Note::CrashLoop => (
            Warning,
            format!(
                "is in a crash loop: it was restarted at least {} times in {} minutes",
                CRASH_LOOP.0,
                CRASH_LOOP.1.as_secs() / 60
            ),
            remedy::crash_loop(name),
        ),
    };
    let kind = if let Note::CrashLoop = note { kind::SERVICE } else { kind::SETTINGS };
    Problem::new(severity, kind, escape::line(what.as_bytes()), remedy).of(format!("container {name}"))
}

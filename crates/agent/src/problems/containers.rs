//! The sentences about containers that are not announced, or not as their labels ask.

use crate::cx::Cx;
use crate::features::instances::docker::Note;
use crate::limits::CRASH_LOOP;
use villein_model::problem::{Code, Problem, Severity};
use villein_model::remedy;
use villein_model::text::escape;

/// `name` is escaped already.
pub(super) fn of_container(name: &str, note: &Note, cx: &Cx<'_>) -> Problem {
    let problem =
        |code, what: &str, remedy| Problem::new(code, &escape::line(what.as_bytes()), remedy).of(name);
    match note {
        Note::Inherited(labels) => {
            let what = format!("has labels of its image that do not count: {}", labels.join(", "));
            let remedy = remedy::labels("if you trust them, add the label villein.inherit=true", name);
            problem(Code::ContainerLabel, &what, remedy).with_severity(Severity::Info)
        }
        Note::Unpublished => {
            let what = "is not announced, because it publishes no port";
            problem(Code::ContainerUnpublished, what, remedy::unpublished(cx.settings.node.addr.ip()))
        }
        Note::SharesNetwork => {
            let what = "is not announced, because it uses the network of another container";
            problem(
                Code::ContainerUnpublished,
                what,
                remedy::labels("move its labels to that container", name),
            )
        }
        Note::Label(lint) => {
            let severity = if lint.is_warning { Severity::Warning } else { Severity::Info };
            problem(Code::ContainerLabel, &format!("has {lint}"), remedy::labels(lint.remedy, name))
                .with_severity(severity)
        }
        Note::Public(addr) => {
            let what = format!("is open to the internet at {addr}, past the host's firewall and the proxy");
            problem(Code::ContainerPublic, &what, remedy::public_port(name))
        }
        Note::CrashLoop => {
            let (restarts, within) = CRASH_LOOP;
            let minutes = within.as_secs() / 60;
            let what = format!(
                "is in a crash loop: it was restarted at least {restarts} times in {minutes} minutes"
            );
            problem(Code::ContainerCrashLoop, &what, remedy::crash_loop(name))
        }
    }
}

//! Asks a program for its revision, as its entry's `loaded` says, and reads the answer.

use super::update::Reply;
use crate::cx::Cx;
use crate::cx::child::Command;
use crate::cx::ids::ChildOwner;
use crate::limits::LOADED_ANSWER;
use villein_config::entry::check::Url;
use villein_config::entry::file::RevisionSource;
use villein_config::entry::http_check::HttpCheck;
use villein_core::time::Instant;
use villein_model::io::{ChildId, ChildStatus, ProbeErrorKind, UrlProbe, http_response};
use villein_model::render::revision::Revision;
use villein_model::text::escape;

/// A question that is under way.
#[derive(Debug)]
pub(super) enum Question {
    Probe { id: ChildId, until: Instant },
    Command(Command),
}

impl Question {
    pub(super) fn ask(source: &RevisionSource, cx: &mut Cx<'_>) -> Question {
        match source {
            RevisionSource::Command(line) => {
                Question::Command(Command::start(ChildOwner::Files, line, LOADED_ANSWER, cx))
            }
            RevisionSource::Url(url) => {
                let (id, probe) = (cx.ids.new_child(ChildOwner::Files), probe(url, cx));
                cx.out.probe_url(id, probe);
                Question::Probe { id, until: cx.clock.now + LOADED_ANSWER }
            }
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        match self {
            Question::Probe { until, .. } => Some(*until),
            Question::Command(command) => command.deadline(),
        }
    }

    pub(super) fn on_tick(&mut self, cx: &mut Cx<'_>) -> Option<Reply> {
        let is_given_up = match self {
            Question::Probe { until, .. } => *until <= cx.clock.now,
            Question::Command(command) => command.on_tick(cx).is_some(),
        };
        is_given_up.then_some(Reply::Silent)
    }

    /// `None` if another child has ended. With `has_values`, the output of a command may quote values of the store.
    pub(super) fn on_child(
        &self,
        (id, status): (ChildId, &ChildStatus),
        output: &[u8],
        has_values: bool,
    ) -> Option<Reply> {
        match self {
            Question::Probe { id: awaited, .. } if *awaited == id => Some(of_probe(status, output)),
            Question::Command(command) if command.id == id => {
                Some(of_command(command, status, output, has_values))
            }
            _ => None,
        }
    }
}

fn probe(url: &Url, cx: &Cx<'_>) -> UrlProbe {
    let (http, own) = (HttpCheck::default(), cx.settings.node.addr.ip());
    UrlProbe {
        hosts: vec![url.host(own)],
        port: url.port,
        tls_name: url.is_tls.then(|| http.virtual_host(url, own)),
        tls_skip_verify: false,
        request: http.request(url, own),
        avoids_link_local: false,
        // The agent's own timeout must come first, because only that counts as silence.
        longest: LOADED_ANSWER * 2,
        reads_greeting: false,
        expected_text: String::new(),
        grpc: None,
        reports_body: true,
    }
}

fn of_probe(status: &ChildStatus, output: &[u8]) -> Reply {
    let shown = || escape::line(output).into_owned();
    match status {
        ChildStatus::Exited(0) => {
            let end = output.iter().position(|byte| *byte == b'\n').unwrap_or(output.len());
            let (status_line, body) = output.split_at(end);
            of_answer(body).unwrap_or_else(|| {
                let code = http_response::status(status_line);
                Reply::Unexpected(code.map_or_else(|| "not HTTP".to_owned(), |code| format!("status {code}")))
            })
        }
        ChildStatus::NotStarted(why) => Reply::Unexpected(escape::line(why.as_bytes()).into_owned()),
        ChildStatus::ProbeFailed(ProbeErrorKind::Refused) => Reply::Refused(shown()),
        _ => Reply::Unexpected(shown()),
    }
}

fn of_command(command: &Command, status: &ChildStatus, output: &[u8], has_values: bool) -> Reply {
    if command.has_timed_out() {
        return Reply::Silent;
    }
    let quotable = if has_values { &[] } else { output };
    match (command.ended(status, quotable), status) {
        (Ok(()), _) => of_answer(output).unwrap_or_else(|| Reply::Unexpected("exit status 0".to_owned())),
        // A command that the shell cannot find or run says nothing about the program.
        (Err(why), ChildStatus::NotStarted(_) | ChildStatus::Exited(126 | 127)) => Reply::Unexpected(why),
        (Err(why), _) => Reply::Refused(why),
    }
}

/// One answer may have the revisions of several files.
fn of_answer(answer: &[u8]) -> Option<Reply> {
    let revisions: Vec<Revision> = Revision::each_in(answer).collect();
    (!revisions.is_empty()).then_some(Reply::Revisions(revisions))
}

#[cfg(test)]
mod tests {
    use super::*;
    use ChildStatus::{Exited, ProbeFailed};

    #[test]
    fn only_a_refused_connection_may_be_a_stopped_program() {
        let (one, two) = (Revision(1), Revision(2));
        let cases = [
            (Exited(0), format!("HTTP/1.1 503 Busy\n{one} {two}"), Reply::Revisions(vec![one, two])),
            (Exited(0), format!("HTTP/1.1 404 {one}\nnothing"), Reply::Unexpected("status 404".to_owned())),
            (Exited(0), "SSH-2.0".to_owned(), Reply::Unexpected("not HTTP".to_owned())),
            (
                ProbeFailed(ProbeErrorKind::Refused),
                "refused".to_owned(),
                Reply::Refused("refused".to_owned()),
            ),
            (
                ProbeFailed(ProbeErrorKind::Other),
                "connection reset".to_owned(),
                Reply::Unexpected("connection reset".to_owned()),
            ),
            // A name server that refuses a query says nothing about the program.
            (
                ProbeFailed(ProbeErrorKind::Lookup),
                "connection refused".to_owned(),
                Reply::Unexpected("connection refused".to_owned()),
            ),
        ];
        for (status, output, expected) in cases {
            assert_eq!(of_probe(&status, output.as_bytes()), expected);
        }
    }
}

//! Timeouts of child processes, and the text that describes a failed child.
//!
//! A child that exceeds its timeout gets SIGTERM, then SIGKILL. If it survives that too, the agent abandons it. Each step
//! waits for [`HANDLER_GRACE`].

use crate::cx::Cx;
use crate::limits::HANDLER_GRACE;
use villein_core::time::Instant;
use villein_model::io::{ChildId, ChildStatus, Kill};
use villein_model::text::escape;

/// Time limit of a child: the next step to end it, and the time of that step.
#[derive(Debug)]
pub(crate) struct Limit(Option<(Instant, Stop)>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stop {
    Ask,
    Kill,
    GiveUp,
}

/// Step that [`Limit::enforce`] has done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Enforced {
    NotDue,
    Told,
    /// The child cannot be ended, so nobody waits for it any more.
    GivenUp,
}

impl Limit {
    /// A limit that ends at this time, if there is one.
    pub(crate) fn new(end: Option<Instant>) -> Limit {
        Limit(end.map(|end| (end, Stop::Ask)))
    }

    /// Ends the limit now, unless the child was asked to end already.
    pub(crate) fn expire(&mut self, now: Instant) {
        if !self.is_over() {
            self.0 = Some((now, Stop::Ask));
        }
    }

    /// Whether the child was asked to end.
    pub(crate) fn is_over(&self) -> bool {
        self.0.is_some_and(|(_, stop)| stop != Stop::Ask)
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.0.map(|(at, _)| at)
    }

    /// Does the step that is due.
    pub(crate) fn enforce(&mut self, id: ChildId, cx: &mut Cx<'_>) -> Enforced {
        let Some((_, stop)) = self.0.filter(|&(at, _)| at <= cx.clock.now) else { return Enforced::NotDue };
        let next = match stop {
            Stop::Ask => {
                cx.out.kill(id, Kill::Politely);
                Stop::Kill
            }
            Stop::Kill => {
                cx.out.kill(id, Kill::AtOnce);
                Stop::GiveUp
            }
            Stop::GiveUp => return Enforced::GivenUp,
        };
        self.0 = Some((cx.clock.now + HANDLER_GRACE, next));
        Enforced::Told
    }
}

/// Reason of a failure; `None` if the child has succeeded.
pub fn failure(status: &ChildStatus) -> Option<String> {
    match status {
        ChildStatus::Exited(0) | ChildStatus::Unknown | ChildStatus::Gone => None,
        ChildStatus::Exited(status) => Some(format!("exit status {status}")),
        ChildStatus::Signaled(signal) => Some(format!("signal: {}", signal_name(*signal))),
        ChildStatus::NotStarted(why) => Some(escape::line(why.as_bytes()).into_owned()),
        ChildStatus::ProbeFailed(_) => Some("the probe failed".to_owned()),
    }
}

/// The same, followed by the last line of the output.
pub fn reason(status: &ChildStatus, output: &[u8]) -> Result<(), String> {
    let Some(mut text) = failure(status) else { return Ok(()) };
    if let Some(last) = last_line(output) {
        text.push_str(": ");
        text.push_str(&escape::line(last));
    }
    Err(text)
}

/// The output of a failed command without the parts that quote the command line, which may hold secrets. Reasons that are
/// shown to every user and sent to other hosts are made of this; the log gets the original.
pub(crate) fn redacted(status: &ChildStatus, output: &[u8]) -> Vec<u8> {
    // Wrappers such as `env` and `timeout` use these statuses too, each with a message of its own.
    match status {
        ChildStatus::Exited(126) => return b"program cannot be executed".to_vec(),
        ChildStatus::Exited(127) => return NOT_FOUND.to_vec(),
        _ => {}
    }
    let lines = output.split(|&byte| byte == b'\n').map(|line| match line.trim_ascii_end() {
        _ if !is_from_shell(line) => line,
        text if text.ends_with(b"not found") => NOT_FOUND,
        _ => b"shell error, see the log",
    });
    lines.collect::<Vec<_>>().join(&b'\n')
}

const NOT_FOUND: &[u8] = b"program not found";

/// Whether a line has a diagnostic of a shell. It may follow output that lacks its final newline.
fn is_from_shell(line: &[u8]) -> bool {
    let line = String::from_utf8_lossy(line);
    let speaker = line.split_once(": ").and_then(|(speaker, _)| speaker.rsplit('/').next());
    line.contains("/bin/sh: ") || matches!(speaker, Some("sh" | "bash" | "dash" | "ash"))
}

/// Last line of a failed script's output, which usually gives the reason.
fn last_line(output: &[u8]) -> Option<&[u8]> {
    let lines = || output.rsplit(|&byte| byte == b'\n').map(<[u8]>::trim_ascii);
    // After a certificate error curl prints a paragraph that only points to its web site.
    let has_epilogue = lines().any(|line| line.starts_with(b"More details here: "));
    let of_curl = lines().find(|line| has_epilogue && line.starts_with(b"curl: ("));
    of_curl.or_else(|| lines().find(|line| !line.is_empty()))
}

fn signal_name(signal: i32) -> String {
    match signal {
        1 => "hangup",
        2 => "interrupt",
        3 => "quit",
        4 => "illegal instruction",
        5 => "trace/breakpoint trap",
        6 => "aborted",
        7 => "bus error",
        8 => "floating point exception",
        9 => "killed",
        10 => "user defined signal 1",
        11 => "segmentation fault",
        12 => "user defined signal 2",
        13 => "broken pipe",
        14 => "alarm clock",
        15 => "terminated",
        other => return format!("signal {other}"),
    }
    .to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_line_is_the_reason() {
        assert_eq!(last_line(b"one\ntwo\r\n\n"), Some(&b"two"[..]));
        assert_eq!(last_line(b"\n \n"), None);
        assert_eq!(last_line(b""), None);
    }

    #[test]
    fn diagnostics_that_quote_the_command_are_redacted() {
        for (status, output, expected) in [
            (127, "env: 'SECRET': No such file or directory\n", "program not found"),
            (126, "/bin/sh: 1: ./SECRET: Permission denied\n", "program cannot be executed"),
            (1, "/bin/sh: 1: http://x/SECRET: not found\n", "program not found\n"),
            (1, "waiting.../bin/sh: 1: SECRET: not found", "program not found"),
            (2, "up\nbash: -c: line 1: `curl SECRET )'", "up\nshell error, see the log"),
            (2, "sh: 1: cannot open SECRET: No such file", "shell error, see the log"),
            (1, "ssh: no route to host\n", "ssh: no route to host\n"),
        ] {
            let shown = redacted(&ChildStatus::Exited(status), output.as_bytes());
            assert_eq!(String::from_utf8_lossy(&shown), expected);
        }
    }

    #[test]
    fn signals_have_the_names_that_scripts_grep() {
        assert_eq!(signal_name(9), "killed");
        assert_eq!(signal_name(34), "signal 34");
    }
}

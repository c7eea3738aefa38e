//! The end of a child: its time limit, and what the log says of a failure.
//!
//! A child that exceeds its time limit is asked to end (SIGTERM). If it does not end it is killed, and if even that does
//! not end it, the agent gives it up. Each step waits for [`HANDLER_GRACE`].

use crate::cx::Cx;
use crate::escape;
use crate::io::{ChildId, ChildStatus, Kill};
use crate::limits::HANDLER_GRACE;
use villein_core::time::Instant;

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

/// Last line of a failed script's output, which usually gives the reason.
fn last_line(output: &[u8]) -> Option<&[u8]> {
    output.rsplit(|&byte| byte == b'\n').map(<[u8]>::trim_ascii).find(|line| !line.is_empty())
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
    fn signals_have_the_names_that_scripts_grep() {
        assert_eq!(signal_name(9), "killed");
        assert_eq!(signal_name(34), "signal 34");
    }
}

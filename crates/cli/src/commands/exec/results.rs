//! Prints each host's result: grouped, one by one, or as JSON lines.
//!
//! In text format, a single line of output follows the host names, and longer output goes below them. Lines from
//! standard error start with `!`. Invariant: a host's output can neither control the terminal nor pass for a heading.

use std::io::{self, IsTerminal, Write};
use std::time::Duration;

use serde::Serialize;
use villein_agent::client::exec::{Targets, natural_order};
use villein_agent::cx::child::timeout::failure;
use villein_core::gotext::duration;
use villein_model::io::ChildStatus;
use villein_model::text::escape;
use villein_rpc::Text;
use villein_rpc::response::ExecEnd;

use super::super::Format;
use super::NO_ANSWER;
use crate::terminal::{Colour, Terminal};

/// Names of running hosts in the line of progress.
const SHOWN: usize = 5;

/// Output of a command.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Printed {
    output: Vec<u8>,
    errors: Vec<u8>,
    /// Bytes that were left out of both.
    left_out: u64,
}

impl Printed {
    pub(super) fn push(&mut self, is_error: bool, skipped: u64, bytes: &[u8]) {
        let text = if is_error { &mut self.errors } else { &mut self.output };
        if skipped > 0 {
            if !text.ends_with(b"\n") {
                text.push(b'\n');
            }
            text.extend(format!("[{skipped} bytes omitted]\n").bytes());
            self.left_out += skipped;
        }
        text.extend_from_slice(bytes);
    }

    /// Removes the end of the last line.
    fn trim(&mut self) {
        for text in [&mut self.output, &mut self.errors] {
            text.pop_if(|last| *last == b'\n');
            text.pop_if(|last| *last == b'\r');
        }
    }

    fn lines(&self) -> Vec<String> {
        let shown = |mark: &'static str, text: &[u8]| {
            let text = text.strip_suffix(b"\n").unwrap_or(text);
            let lines = (!text.is_empty()).then(|| text.split(|byte| *byte == b'\n'));
            let line =
                |line: &[u8]| format!("{mark}{}", escape::block(line.strip_suffix(b"\r").unwrap_or(line)));
            lines.into_iter().flatten().map(line).collect::<Vec<_>>()
        };
        [shown("", &self.output), shown("! ", &self.errors)].concat()
    }
}

/// Prints results, and remembers those that are printed at the end.
pub(super) struct Printer {
    format: Format,
    is_folded: bool,
    terminal: Option<Terminal>,
    /// Whether progress is shown, which needs a terminal.
    is_watched: bool,
    groups: Vec<Group>,
    asked: usize,
    done: usize,
    failures: usize,
    lost: usize,
    /// The line of progress that is shown.
    progress: String,
}

/// Hosts with the same result.
#[derive(Debug)]
struct Group {
    names: Vec<Text>,
    end: ExecEnd,
    /// Time limit that the command has exceeded.
    late: Option<Duration>,
    printed: Printed,
}

impl Printer {
    pub(super) fn new(format: Format, each: bool, terminal: Option<Terminal>, asked: usize) -> Printer {
        Printer {
            format,
            is_folded: !each,
            terminal,
            is_watched: io::stderr().is_terminal(),
            groups: Vec::new(),
            asked,
            done: 0,
            failures: 0,
            lost: 0,
            progress: String::new(),
        }
    }

    /// Takes the result of a host.
    pub(super) fn add(
        &mut self,
        node: Text,
        (end, late): (ExecEnd, Option<Duration>),
        mut printed: Printed,
        took: Duration,
        out: &mut impl Write,
    ) -> io::Result<()> {
        self.done += 1;
        self.failures += usize::from(late.is_some() || end != ExecEnd::Exited(0));
        self.lost += usize::from(matches!(end, ExecEnd::Lost(_)));
        if self.format == Format::Json {
            return self.print(&Line::of(&node, (&end, late), &printed, took).text(), out);
        }
        // Results that look the same are the same.
        printed.trim();
        if self.is_folded {
            let is_same =
                |group: &&mut Group| (&group.end, group.late, &group.printed) == (&end, late, &printed);
            match self.groups.iter_mut().find(is_same) {
                Some(group) => group.names.push(node),
                None => self.groups.push(Group { names: vec![node], end, late, printed }),
            }
            return Ok(());
        }
        let text = shown(&Group { names: vec![node], end, late, printed }, self.terminal);
        self.print(&text, out)
    }

    /// Whether there is no result yet.
    pub(super) fn is_idle(&self) -> bool {
        self.done == 0
    }

    /// Prints the remaining results. Returns the exit status.
    pub(super) fn finish(
        &mut self,
        who: &Targets,
        left: &[(Text, String)],
        out: &mut impl Write,
    ) -> io::Result<u8> {
        let mut groups = std::mem::take(&mut self.groups);
        for group in &mut groups {
            group.names.sort_by_cached_key(natural_order);
        }
        groups.sort_by_cached_key(|group| (rank(&group.end), group.names.first().map(natural_order)));
        let has_left = !left.is_empty();
        let lists = [
            ("no answer", "lost", Some(Colour::Bad), &who.missing[..]),
            ("not asked", "skipped", None, &who.skipped),
            ("not asked", "skipped", None, left),
        ];
        for group in &groups {
            self.print(&shown(group, self.terminal), out)?;
        }
        for (heading, result, colour, list) in lists {
            if self.format == Format::Json {
                for (node, why) in list {
                    self.print(&Line { why: Some(why.clone()), ..Line::new(node, result) }.text(), out)?;
                }
                continue;
            }
            let mut reasons: Vec<&String> = list.iter().map(|(_, why)| why).collect();
            reasons.sort_unstable();
            reasons.dedup();
            for why in reasons {
                let names: Vec<Text> =
                    list.iter().filter(|(_, other)| other == why).map(|(name, _)| name.clone()).collect();

                self.print(&about(heading, &names, why, (self.terminal, colour)), out)?;
            }
        }
        self.print("", out)?;
        Ok(match () {
            () if self.lost > 0 || !who.missing.is_empty() => NO_ANSWER,
            // If no host was asked at all, nothing was done, and a script has to know that.
            () if self.failures > 0 || has_left || self.done == 0 => 1,
            () => 0,
        })
    }

    /// Updates the progress line, on a terminal.
    pub(super) fn progress<'a>(
        &mut self,
        running: impl ExactSizeIterator<Item = &'a Text>,
        is_interrupted: bool,
    ) {
        if !self.is_watched {
            return;
        }
        let count = running.len();
        let names: Vec<String> = running.take(SHOWN).map(|name| escape::line(name).into_owned()).collect();
        let doing = if is_interrupted { "stopping (Ctrl-C again to quit)" } else { "running" };
        let more = if count > SHOWN { " ..." } else { "" };
        let failed = if self.failures > 0 { format!(", {} failed", self.failures) } else { String::new() };
        let text = format!(
            "{} of {} done{failed}; {doing} on {count}: {}{more}",
            self.done,
            self.asked,
            names.join(" ")
        );
        let text: String = text.chars().take(Terminal::columns().saturating_sub(1)).collect();
        if text != self.progress {
            // Failing to show progress is not an error.
            let _ = write!(io::stderr(), "\r\x1b[K{text}");
            self.progress = text;
        }
    }

    /// Removes the line of progress.
    pub(super) fn clear(&mut self) {
        if !std::mem::take(&mut self.progress).is_empty() {
            let _ = write!(io::stderr(), "\r\x1b[K");
        }
    }

    /// Prints whole lines where the progress was.
    fn print(&mut self, text: &str, out: &mut impl Write) -> io::Result<()> {
        self.clear();
        if text.is_empty() { Ok(()) } else { out.write_all(format!("{text}\n").as_bytes()) }
    }
}

/// Order in which results are printed: what needs attention comes last.
fn rank(end: &ExecEnd) -> u8 {
    match end {
        ExecEnd::Exited(0) => 0,
        ExecEnd::Exited(_) | ExecEnd::Signaled(_) => 1,
        ExecEnd::Refused(_) => 2,
        ExecEnd::Lost(_) => 3,
    }
}

/// The result of a group as text, without a newline at the end.
fn shown(group: &Group, terminal: Option<Terminal>) -> String {
    let status = match &group.end {
        ExecEnd::Exited(status) => ChildStatus::Exited(*status),
        ExecEnd::Signaled(signal) => ChildStatus::Signaled(*signal),
        ExecEnd::Refused(why) => {
            return about("refused", &group.names, &why.to_string(), (terminal, Some(Colour::Odd)));
        }
        ExecEnd::Lost(why) => {
            return about("no answer", &group.names, &why.to_string(), (terminal, Some(Colour::Bad)));
        }
    };
    let late = group.late.map(|limit| format!("timed out after {}", duration(limit)));
    let status = late
        .or_else(|| failure(&status))
        .map(|how| format!("        {}", paint(&how, (terminal, Some(Colour::Bad)))));
    let (names, status) = (names(&group.names), status.unwrap_or_default());
    let count = if group.names.len() > 1 { format!(" ({})", group.names.len()) } else { String::new() };
    match &group.printed.lines()[..] {
        [] if status.is_empty() => format!("{names}{count}: (no output)"),
        [] => format!("{names}{count}:{status}"),
        [line] => format!("{names}{count}: {line}{status}"),
        lines => format!("{names}{count}:{status}\n  {}", lines.join("\n  ")),
    }
}

fn about(
    heading: &str,
    hosts: &[Text],
    why: &str,
    (terminal, colour): (Option<Terminal>, Option<Colour>),
) -> String {
    let heading = paint(heading, (terminal, colour));
    format!("{heading}: {} ({})", names(hosts), escape::line(why.as_bytes()))
}

fn names(names: &[Text]) -> String {
    names.iter().map(|name| escape::line(name).into_owned()).collect::<Vec<_>>().join(" ")
}

fn paint(text: &str, (terminal, colour): (Option<Terminal>, Option<Colour>)) -> String {
    terminal.map_or_else(|| text.to_owned(), |terminal| terminal.paint(text, colour))
}

/// A result as a line of JSON.
#[derive(Debug, Default, Serialize)]
struct Line {
    node: String,
    /// How it ended: `exited`, `signaled`, `timed_out`, `refused`, `lost` or `skipped`.
    result: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    status: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    signal: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    why: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    stdout: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    stderr: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    left_out: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    seconds: Option<f64>,
}

impl Line {
    fn new(node: &Text, result: &'static str) -> Line {
        Line { node: node.to_string(), result, ..Line::default() }
    }

    fn of(node: &Text, (end, late): (&ExecEnd, Option<Duration>), printed: &Printed, took: Duration) -> Line {
        let (result, status, signal) = match end {
            ExecEnd::Exited(_) | ExecEnd::Signaled(_) if late.is_some() => ("timed_out", None, None),
            ExecEnd::Exited(status) => ("exited", Some(*status), None),
            ExecEnd::Signaled(signal) => ("signaled", None, Some(*signal)),
            ExecEnd::Refused(why) => {
                return Line { why: Some(why.to_string()), ..Line::new(node, "refused") };
            }
            ExecEnd::Lost(why) => return Line { why: Some(why.to_string()), ..Line::new(node, "lost") },
        };
        let text = |bytes: &[u8]| Some(String::from_utf8_lossy(bytes).into_owned());
        Line {
            status,
            signal,
            stdout: text(&printed.output),
            stderr: text(&printed.errors),
            left_out: Some(printed.left_out).filter(|count| *count > 0),
            seconds: Some((took.as_secs_f64() * 1000.0).round() / 1000.0),
            ..Line::new(node, result)
        }
    }

    fn text(&self) -> String {
        serde_json::to_string(self).expect("texts and numbers can be written")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn printed(output: &str, errors: &str) -> Printed {
        Printed { output: output.into(), errors: errors.into(), left_out: 0 }
    }

    fn print(format: Format, each: bool, who: &Targets) -> (String, u8) {
        let mut printer = Printer::new(format, each, None, 6);
        printer.is_watched = false;
        let mut out = Vec::new();
        for (name, end, printed) in [
            ("web4", ExecEnd::Exited(0), printed("active\n", "")),
            ("web3", ExecEnd::Exited(3), printed("inactive\n", "")),
            ("web1", ExecEnd::Exited(0), printed("active\n", "")),
            ("web2", ExecEnd::Exited(1), printed("one\r\ntwo\x1b[2J", "oh\n")),
            ("web5", ExecEnd::Refused("not allowed".into()), Printed::default()),
            ("web6", ExecEnd::Exited(0), Printed::default()),
        ] {
            printer
                .add(name.into(), (end, None), printed, Duration::from_millis(7), &mut out)
                .expect("a vector takes all");
        }
        let status = printer
            .finish(who, &[("web9".into(), "it was interrupted".to_owned())], &mut out)
            .expect("a vector takes all");
        (String::from_utf8(out).expect("it is text"), status)
    }

    #[test]
    fn equal_results_have_one_heading() {
        let missing = vec![("web7".into(), "failed".to_owned()), ("web8".into(), "failed".to_owned())];
        let (text, status) = print(Format::Text, false, &Targets { missing, ..Targets::default() });
        let expected = "web1 web4 (2): active\n\
                        web6: (no output)\n\
                        web2:        exit status 1\n  one\n  two\\x1b[2J\n  ! oh\n\
                        web3: inactive        exit status 3\n\
                        refused: web5 (not allowed)\n\
                        no answer: web7 web8 (failed)\n\
                        not asked: web9 (it was interrupted)\n";
        assert_eq!((&text[..], status), (expected, 2));
        let (text, status) = print(Format::Text, true, &Targets::default());
        assert!(text.starts_with("web4: active\nweb3: inactive"), "{text}");
        assert_eq!(status, 1);
    }

    #[test]
    fn results_as_lines_of_json() {
        let skipped = vec![("web0".into(), "drained".to_owned())];
        let (text, _) = print(Format::Json, false, &Targets { skipped, ..Targets::default() });
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(
            lines[1],
            r#"{"node":"web3","result":"exited","status":3,"stdout":"inactive\n","stderr":"","seconds":0.007}"#
        );
        assert_eq!(lines[4], r#"{"node":"web5","result":"refused","why":"not allowed"}"#);
        assert_eq!(lines[6], r#"{"node":"web0","result":"skipped","why":"drained"}"#);
        assert_eq!(lines.len(), 8);
    }

    #[test]
    fn a_gap_is_marked() {
        let mut printed = Printed::default();
        printed.push(false, 0, b"one");
        printed.push(false, 7, b"two\n");
        assert_eq!(printed.lines(), ["one", "[7 bytes omitted]", "two"]);
    }
}

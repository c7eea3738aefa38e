//! The log: lines with time, level and component. The last lines are kept for monitors.
//!
//! All readers share one ring of lines. A monitor remembers the number of the next line that it wants; if the oldest
//! line has a higher number, the monitor has missed lines. The console gets lines at once after it is opened
//! (agent.md 1, step 15).
//!
//! Invariant: a line gets one number, stays at least among the last [`LOG_LINES`], and contains no control character
//! that its writer did not intend.

use crate::cx::throttle::{Bursts, Hidden, Repeats, Speaker};
use crate::io::Outbox;
use crate::limits::{LOG_BACKLOG, LOG_LINES};
use std::collections::VecDeque;
use villein_config::{Facility, LogFormat, Settings};
use villein_core::note::Level;
use villein_core::time::{Instant, earliest};
use villein_model::io::{Clock, Sink};
use villein_model::join_token::JoinToken;
use villein_model::limits::LOG_LINE_BYTES;
use villein_model::text::time::{TIME, local, time_text, with_offset};

/// Line of the log.
#[derive(Debug)]
pub(crate) struct Line {
    pub(crate) level: Level,
    /// `YYYY/MM/DD HH:MM:SS [LEVEL] component: text`, without the newline at its end.
    pub(crate) text: String,
    component: &'static str,
    /// Position in `text` after the component.
    message: usize,
    /// Offset of the local time in the text from UTC.
    offset_seconds: i32,
    /// RPC connection that this line is about. Its monitor does not get the line, because sending it could cause
    /// further lines.
    pub(crate) hidden_from: Option<u64>,
}

/// Component of the lines that name keys of the store.
pub(crate) const KEY_CHANGES: &str = "agent.kv";

impl Line {
    /// Whether it is only for clients that may list all keys.
    pub(crate) fn names_keys(&self) -> bool {
        self.component == KEY_CHANGES
    }
}

/// The kept lines, and the state of the outputs that get lines at once.
#[derive(Debug)]
pub(crate) struct Log {
    lines: VecDeque<Line>,
    /// Bytes of all kept texts.
    bytes: usize,
    /// Number of the next line.
    end: u64,
    console_level: Level,
    console_format: LogFormat,
    console_is_journal: bool,
    console_open: bool,
    syslog: Option<Syslog>,
    bursts: Bursts,
    repeats: Repeats,
    /// Formatted time of the last line, with its Unix time in seconds and its offset from UTC.
    time: (Option<(i64, i32)>, String),
}

impl Log {
    /// Creates an empty log whose console is still closed.
    pub(crate) fn new(settings: &Settings) -> Log {
        Log {
            lines: VecDeque::new(),
            bytes: 0,
            end: 0,
            console_level: settings.dynamic.log_level,
            console_format: settings.log_format,
            console_is_journal: settings.journal,
            console_open: false,
            syslog: settings.syslog.map(|facility| Syslog { facility, pid: settings.machine.pid }),
            bursts: Bursts::default(),
            repeats: Repeats::default(),
            time: (None, String::new()),
        }
    }

    /// Sets the lowest level of lines for the console and syslog.
    pub(crate) fn set_level(&mut self, level: Level) {
        self.console_level = level;
    }

    /// Appends a line, unless it repeats the last one again and again; `hidden_from` as in [`Line`].
    pub(crate) fn write(
        &mut self,
        clock: Clock,
        speaker: Speaker,
        text: &str,
        hidden_from: Option<u64>,
        out: &mut Outbox,
    ) {
        // Clients and commands can put a token where an address or a name belongs.
        let text = JoinToken::hide_in_message(text);
        let text = clipped(text.strip_suffix('\n').unwrap_or(&text));
        let (admitted, hidden) = self.repeats.admit(speaker, text, clock.now);
        if let Some(hidden) = hidden {
            self.write_line(&hidden, clock, out);
        }
        if admitted {
            self.append(clock, speaker, text, hidden_from, out);
        }
    }

    /// Writes the summaries that are due: how many lines were left out of finished bursts, and how often the last line
    /// was repeated. Call it before lines are written.
    pub(crate) fn end_bursts(&mut self, clock: Clock, out: &mut Outbox) {
        self.write_summaries(clock.now, clock, out);
    }

    /// Writes all summaries at once, because the agent ends.
    pub(crate) fn finish(&mut self, clock: Clock, out: &mut Outbox) {
        self.write_summaries(Instant::NEVER, clock, out);
    }

    /// Time at which the next summary is due.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        earliest([self.bursts.deadline(), self.repeats.deadline()])
    }

    /// Writes the summaries of bursts that are over by `until`.
    fn write_summaries(&mut self, until: Instant, clock: Clock, out: &mut Outbox) {
        while let Some(hidden) = self.repeats.end(until).or_else(|| self.bursts.end_one(until)) {
            self.write_line(&hidden, clock, out);
        }
    }

    fn write_line(&mut self, hidden: &Hidden, clock: Clock, out: &mut Outbox) {
        self.append(clock, hidden.speaker, &hidden.to_string(), None, out);
    }

    /// Whether another line of a kind that clients and other nodes can cause may be written now.
    pub(crate) fn admits(&mut self, kind: &'static str, speaker: Speaker, now: Instant) -> bool {
        self.bursts.admit(kind, speaker, now)
    }

    /// The same for a line about ordinary work, of which one in a minute is enough.
    pub(crate) fn admits_ordinary(&mut self, kind: &'static str, speaker: Speaker, now: Instant) -> bool {
        self.bursts.admit_ordinary(kind, speaker, now)
    }

    /// Shows the lines that were collected, and every later line at once.
    pub(crate) fn open_console(&mut self, out: &mut Outbox) {
        if !std::mem::replace(&mut self.console_open, true) {
            self.print_dropped(out);
            for line in self.lines.iter().filter(|line| line.level >= self.console_level) {
                self.print(line, out);
            }
        }
    }

    /// Prints how many early lines are no longer kept, so that the console will never show them.
    fn print_dropped(&self, out: &mut Outbox) {
        if self.first() > 0
            && let Some(oldest) = self.lines.front()
        {
            let message = format!("{} earlier log lines were dropped", self.first());
            let text = [&oldest.text[..TIME], " [WARN] agent: ", &message].concat();
            let message = text.len() - message.len();
            let line = Line { level: Level::Warn, text, component: "agent", message, ..*oldest };
            self.print(&line, out);
        }
    }

    /// Drops lines before `unread` if there are more than new monitors get. Call it between two inputs, because one
    /// input can cause more lines than any reader takes at once.
    pub(crate) fn forget(&mut self, unread: u64) {
        while self.console_open && self.is_long() && self.first() < unread {
            self.drop_first();
        }
    }

    /// Whether the log keeps more lines than new monitors get.
    pub(crate) fn is_long(&self) -> bool {
        self.lines.len() > LOG_LINES
    }

    fn drop_first(&mut self) {
        self.bytes -= self.lines.pop_front().map_or(0, |line| line.text.len());
    }

    /// Number of the first line that a new monitor gets.
    pub(crate) fn recent(&self) -> u64 {
        self.first().max(self.end.saturating_sub(LOG_LINES as u64))
    }

    /// Number of the oldest line that is kept.
    pub(crate) fn first(&self) -> u64 {
        self.end - self.lines.len() as u64
    }

    /// Number of the next line.
    pub(crate) fn end(&self) -> u64 {
        self.end
    }

    /// The line with this number, if it is kept.
    pub(crate) fn line(&self, number: u64) -> Option<&Line> {
        self.lines.get(usize::try_from(number.checked_sub(self.first())?).ok()?)
    }

    fn append(
        &mut self,
        clock: Clock,
        (level, component): Speaker,
        text: &str,
        hidden_from: Option<u64>,
        out: &mut Outbox,
    ) {
        let second = (clock.unix_seconds, clock.offset_seconds);
        if self.time.0 != Some(second) {
            self.time = (Some(second), time_text(clock));
        }
        let line = [&self.time.1, " [", level_name(level), "] ", component, ": ", text].concat();
        let message = line.len() - text.len();
        if level >= self.console_level
            && let Some(syslog) = &self.syslog
        {
            let said = &line[message - component.len() - 2..];
            out.report(Sink::Syslog, syslog.packet(clock, level, said).as_bytes());
        }
        let offset_seconds = clock.offset_seconds;
        let line = Line { level, text: line, component, message, offset_seconds, hidden_from };
        if self.console_open && level >= self.console_level {
            self.print(&line, out);
        }
        self.bytes += line.text.len();
        self.lines.push_back(line);
        self.end += 1;
        while self.is_long() && self.bytes > LOG_BACKLOG {
            self.drop_first();
        }
    }

    fn print(&self, line: &Line, out: &mut Outbox) {
        let text = match self.console_format {
            LogFormat::Json => format!("{}\n", json(line)),
            LogFormat::Text => {
                let text = ["    ", &line.text, "\n"].concat();
                if self.console_is_journal { with_priority(line.level, &text) } else { text }
            }
        };
        out.print(text.as_bytes());
    }
}

/// Identity of this process in lines for syslog.
#[derive(Debug)]
struct Syslog {
    facility: Facility,
    pid: u32,
}

impl Syslog {
    /// Formats a line as `<PRI>Mon DD HH:MM:SS serf[PID]: TEXT` (agent.md 17). Log collectors look for the name `serf`.
    fn packet(&self, clock: Clock, level: Level, said: &str) -> String {
        let severity = match level {
            Level::Trace => 7,
            Level::Debug => 6,
            Level::Info => 5,
            Level::Warn => 4,
            Level::Err => 3,
        };
        let priority = u32::from(self.facility.0) * 8 + severity;
        format!("<{priority}>{} serf[{}]: {said}", local(clock).strftime("%b %e %T"), self.pid)
    }
}

/// Puts `<N>` before each line of the text, which the journal removes (`sd-daemon(3)`). A prefix sets the level of one
/// line only, and after the first prefix of a line, a second one in the text has no effect. So text from outside cannot
/// change its level.
fn with_priority(level: Level, text: &str) -> String {
    let prefix = match level {
        Level::Trace | Level::Debug => "<7>",
        Level::Info => "<6>",
        Level::Warn => "<4>",
        Level::Err => "<3>",
    };
    text.split_inclusive('\n').flat_map(|line| [prefix, line]).collect()
}

/// Formats a line as one JSON object: `time` (RFC 3339), `level`, `component`, `message`.
fn json(line: &Line) -> serde_json::Value {
    serde_json::json!({
        "time": with_offset(&line.text, line.offset_seconds),
        "level": level_name(line.level),
        "component": line.component,
        "message": &line.text[line.message..],
    })
}

/// Beginning of every line: time and level.
pub(crate) fn prefix(clock: Clock, level: Level) -> String {
    format!("{} [{}] ", time_text(clock), level_name(level))
}

pub(crate) fn clipped(text: &str) -> &str {
    &text[..text.floor_char_boundary(LOG_LINE_BYTES)]
}

/// Name of the level, as printed in the brackets.
pub(crate) fn level_name(level: Level) -> &'static str {
    match level {
        Level::Trace => "TRACE",
        Level::Debug => "DEBUG",
        Level::Info => "INFO",
        Level::Warn => "WARN",
        Level::Err => "ERR",
    }
}

/// The level with this name in upper case. Operators can choose only these levels (agent.md 17).
pub(crate) fn level_named(name: &str) -> Option<Level> {
    [Level::Trace, Level::Debug, Level::Info, Level::Warn, Level::Err]
        .into_iter()
        .find(|&level| level_name(level) == name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cx::throttle::LOSS_INTERVAL;
    use crate::io::Action;
    use crate::limits::BURST_LINES;
    use std::net::{IpAddr, Ipv4Addr};
    use villein_config::Machine;
    use villein_core::config::Config as NodeConfig;
    use villein_core::member::WireAddr;

    fn clock(unix_seconds: i64, offset_seconds: i32) -> Clock {
        Clock { now: Instant::ORIGIN, unix_seconds, offset_seconds }
    }

    fn config(log_level: Level) -> Settings {
        let addr = WireAddr::from_ip(IpAddr::V4(Ipv4Addr::LOCALHOST));
        let machine = Machine { os: "linux".to_owned(), arch: "amd64".to_owned(), cpu_count: 1, pid: 4711 };
        Settings::new(NodeConfig::new("a".into(), addr, 7946), machine)
            .with(|dynamic| dynamic.log_level = log_level)
    }

    fn printed(out: &Outbox) -> String {
        let mut text = String::new();
        for action in out.actions() {
            let Action::Print(bytes) = action else { panic!("only lines are printed, not {action:?}") };
            text.push_str(std::str::from_utf8(bytes).expect("a line is UTF-8"));
        }
        text
    }

    #[test]
    fn timestamps_are_in_local_time() {
        for (seconds, offset, text) in [
            (0, 0, "1970/01/01 00:00:00"),
            (-1, 0, "1969/12/31 23:59:59"),
            (951_782_400, 0, "2000/02/29 00:00:00"),
            (1_795_380_331, 0, "2026/11/22 20:45:31"),
            (1_795_380_331, 3600, "2026/11/22 21:45:31"),
            (4_107_542_399, 0, "2100/02/28 23:59:59"),
            (4_107_542_400, 0, "2100/03/01 00:00:00"),
            (1_767_225_599, 0, "2025/12/31 23:59:59"),
            (1_767_225_599, -86_399, "2025/12/31 00:00:00"),
        ] {
            assert_eq!(time_text(clock(seconds, offset)), text);
        }
    }

    #[test]
    fn console_prints_the_backlog_when_it_opens() {
        let (mut log, mut out) = (Log::new(&config(Level::Info)), Outbox::new());
        log.write(clock(0, 0), (Level::Info, "agent"), "one", None, &mut out);
        log.write(clock(0, 0), (Level::Debug, "agent"), "hidden", None, &mut out);
        assert!(out.is_empty());
        log.open_console(&mut out);
        log.write(clock(1, 0), (Level::Err, "serf"), "two\n\n", None, &mut out);
        log.open_console(&mut out);
        assert_eq!(
            printed(&out),
            "    1970/01/01 00:00:00 [INFO] agent: one\n    1970/01/01 00:00:01 [ERR] serf: two\n\n"
        );
    }

    #[test]
    fn early_lines_are_printed_or_counted_as_dropped() {
        let line = "x".repeat(LOG_LINE_BYTES);
        for (count, missing) in [(LOG_BACKLOG / LOG_LINE_BYTES, false), (2 * LOG_LINES, true)] {
            let (mut log, mut out) = (Log::new(&config(Level::Info)), Outbox::new());
            for number in 0..count {
                log.write(clock(0, 0), (Level::Info, "agent"), &format!("{number}{line}"), None, &mut out);
                log.forget(u64::MAX);
            }
            log.open_console(&mut out);
            let text = printed(&out);
            let (first, dropped) = (text.lines().next().expect("it is shown"), log.first());
            assert_eq!(dropped > 0, missing);
            let told = format!("[WARN] agent: {dropped} earlier log lines were dropped");
            assert_eq!(first.ends_with(&told), missing);
            assert_eq!(text.lines().count(), count - dropped as usize + usize::from(missing));
        }
    }

    #[test]
    fn the_last_lines_are_kept_by_number() {
        let (mut log, mut out) = (Log::new(&config(Level::Err)), Outbox::new());
        for number in 0..LOG_LINES as u64 + 3 {
            log.write(clock(0, 0), (Level::Trace, "agent"), &number.to_string(), None, &mut out);
        }
        assert_eq!((log.first(), log.recent()), (0, 3));
        log.forget(2);
        assert_eq!(log.first(), 0, "the console has shown nothing yet");
        log.open_console(&mut out);
        log.forget(2);
        assert_eq!(log.first(), 2, "somebody has yet to read the third");
        log.forget(u64::MAX);
        assert_eq!((log.first(), log.end()), (3, LOG_LINES as u64 + 3));
        assert!(log.line(2).is_none());
        assert!(log.line(3).unwrap().text.ends_with("[TRACE] agent: 3"));
        assert!(log.line(log.end()).is_none());
    }

    #[test]
    fn long_lines_are_cut_between_characters() {
        let (mut log, mut out) = (Log::new(&config(Level::Err)), Outbox::new());
        log.write(clock(0, 0), (Level::Info, "agent"), &"\u{e9}".repeat(LOG_LINE_BYTES), None, &mut out);
        let kept = log.line(0).unwrap().text.len();
        assert!(kept <= LOG_LINE_BYTES + 40 && kept > LOG_LINE_BYTES - 2, "{kept}");
    }

    #[test]
    fn json_format_writes_one_object_per_line() {
        let config = Settings { log_format: LogFormat::Json, ..config(Level::Info) };
        let (mut log, mut out) = (Log::new(&config), Outbox::new());
        log.open_console(&mut out);
        log.write(clock(0, -5400), (Level::Warn, "agent.ipc"), "say \"no\"\n\tand: why", None, &mut out);
        assert_eq!(
            printed(&out),
            "{\"time\":\"1969-12-31T22:30:00-01:30\",\"level\":\"WARN\",\"component\":\"agent.ipc\",\
             \"message\":\"say \\\"no\\\"\\n\\tand: why\"}\n"
        );
        let text = "1969/12/31 22:30:00 [WARN] agent.ipc: say \"no\"\n\tand: why";
        assert_eq!(log.line(0).unwrap().text, text, "monitors get text");
    }

    #[test]
    fn journald_lines_carry_their_level() {
        let config = Settings { journal: true, ..config(Level::Trace) };
        let (mut log, mut out) = (Log::new(&config), Outbox::new());
        log.write(clock(0, 0), (Level::Warn, "agent"), "early", None, &mut out);
        log.open_console(&mut out);
        for level in [Level::Trace, Level::Debug, Level::Info, Level::Err] {
            log.write(clock(0, 0), (level, "serf"), "x", None, &mut out);
        }
        log.write(clock(0, 0), (Level::Info, "agent"), "one\n<0>two\n\nthree\n", None, &mut out);
        assert_eq!(
            printed(&out),
            "<4>    1970/01/01 00:00:00 [WARN] agent: early\n\
             <7>    1970/01/01 00:00:00 [TRACE] serf: x\n\
             <7>    1970/01/01 00:00:00 [DEBUG] serf: x\n\
             <6>    1970/01/01 00:00:00 [INFO] serf: x\n\
             <3>    1970/01/01 00:00:00 [ERR] serf: x\n\
             <6>    1970/01/01 00:00:00 [INFO] agent: one\n<6><0>two\n<6>\n<6>three\n"
        );
        let kept = &log.line(0).unwrap().text;
        assert_eq!(kept, "1970/01/01 00:00:00 [WARN] agent: early", "monitors get the text alone");
    }

    #[test]
    fn json_lines_are_unchanged_for_journald() {
        let texts = [false, true].map(|journal| {
            let config = Settings { log_format: LogFormat::Json, journal, ..config(Level::Info) };
            let (mut log, mut out) = (Log::new(&config), Outbox::new());
            log.open_console(&mut out);
            log.write(clock(0, 0), (Level::Err, "agent"), "one\ntwo", None, &mut out);
            printed(&out)
        });
        assert!(texts[0].starts_with('{'), "{}", texts[0]);
        assert_eq!(texts[0], texts[1]);
    }

    #[test]
    fn syslog_gets_what_the_console_shows_at_once() {
        let config = Settings { syslog: Some(Facility(16)), journal: true, ..config(Level::Info) };
        let (mut log, mut out) = (Log::new(&config), Outbox::new());
        let levels = [Level::Trace, Level::Debug, Level::Info, Level::Warn, Level::Err];
        for level in levels {
            log.write(clock(1_795_380_331, 0), (level, "agent"), "x", None, &mut out);
        }
        log.set_level(Level::Trace);
        log.write(clock(1_793_750_400, 0), (Level::Trace, "serf"), "one\ntwo", None, &mut out);
        let packets: Vec<String> = (out.actions())
            .map(|action| match action {
                Action::Report { sink: Sink::Syslog, bytes } => String::from_utf8_lossy(bytes).into_owned(),
                other => panic!("only packets are made, not {other:?}"),
            })
            .collect();
        let wanted = [
            "<133>Nov 22 20:45:31 serf[4711]: agent: x",
            "<132>Nov 22 20:45:31 serf[4711]: agent: x",
            "<131>Nov 22 20:45:31 serf[4711]: agent: x",
            "<135>Nov  4 00:00:00 serf[4711]: serf: one\ntwo",
        ];
        assert_eq!(packets, wanted);
    }

    #[test]
    fn a_line_that_repeats_is_folded() {
        let (mut log, mut out) = (Log::new(&config(Level::Info)), Outbox::new());
        log.open_console(&mut out);
        let at = |now: Instant| Clock { now, ..clock(0, 0) };
        let again = |log: &mut Log, out: &mut Outbox, count: u32| {
            for _ in 0..count {
                log.write(at(Instant::ORIGIN), (Level::Info, "agent"), "again", None, out);
            }
        };
        again(&mut log, &mut out, BURST_LINES + 7);
        assert_eq!(printed(&out).lines().count(), BURST_LINES as usize);
        assert_eq!(log.deadline(), Some(Instant::ORIGIN + LOSS_INTERVAL));
        log.write(at(Instant::ORIGIN), (Level::Info, "agent"), "other", None, &mut out);
        let text = printed(&out);
        let mut last = text.lines().rev();
        assert!(last.next().unwrap().ends_with("[INFO] agent: other"));
        assert!(last.next().unwrap().ends_with("[INFO] agent: ... last message repeated 7 times"));
        again(&mut log, &mut out, BURST_LINES + 1);
        out.clear();
        log.end_bursts(at(Instant::ORIGIN + LOSS_INTERVAL), &mut out);
        assert!(printed(&out).ends_with("last message repeated 1 times\n"));
        assert_eq!(log.deadline(), None);
    }

    #[test]
    fn shutdown_reports_suppressed_lines() {
        let (mut log, mut out) = (Log::new(&config(Level::Info)), Outbox::new());
        log.open_console(&mut out);
        let speaker = (Level::Info, "agent");
        for _ in 0..BURST_LINES + 2 {
            log.write(clock(0, 0), speaker, "again", None, &mut out);
            log.admits("odd things", speaker, Instant::ORIGIN);
        }
        out.clear();
        log.finish(clock(0, 0), &mut out);
        let text = printed(&out);
        let ends: Vec<&str> =
            text.lines().map(|line| line.split_once("...").expect("it is told").1).collect();
        assert_eq!(ends, [" last message repeated 2 times", " and 2 more like these (odd things)"]);
    }
}

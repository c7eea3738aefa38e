//! Times and durations as text, for logs, records and people.

use crate::io::Clock;
use jiff::SignedDuration;
use jiff::civil::DateTime;
use villein_core::time::Duration;

/// Length of the time at the beginning of each line.
pub const TIME: usize = "YYYY/MM/DD HH:MM:SS".len();

/// The time from which Unix counts its seconds, in UTC.
pub(crate) const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);

/// Turns the time at the beginning of a line into that of RFC 3339.
pub fn with_offset(text: &str, offset_seconds: i32) -> String {
    let (date, of_day) = (text[..10].replace('/', "-"), &text[11..TIME]);
    let minutes = offset_seconds / 60;
    let sign = if minutes < 0 { '-' } else { '+' };
    let (hours, minutes) = (minutes.abs() / 60, minutes.abs() % 60);
    format!("{date}T{of_day}{sign}{hours:02}:{minutes:02}")
}

/// Date and time in UTC. A peer can send any number, so the result is clamped to the years -9999 to 9999.
pub fn utc(unix_seconds: i64) -> DateTime {
    EPOCH.saturating_add(SignedDuration::from_secs(unix_seconds))
}

/// Local date and time.
pub fn local(clock: Clock) -> DateTime {
    utc(clock.unix_seconds.saturating_add(clock.offset_seconds.into()))
}

/// Formats the local time as `YYYY/MM/DD HH:MM:SS`, as in every log line.
pub fn time_text(clock: Clock) -> String {
    local(clock).strftime("%Y/%m/%d %T").to_string()
}

/// Formats the local time as RFC 3339 has it, as in log lines of JSON.
pub fn iso_time(clock: Clock) -> String {
    with_offset(&time_text(clock), clock.offset_seconds)
}

/// Formats a duration in a suitable unit.
pub fn span(time: Duration) -> String {
    match time.as_secs() {
        seconds @ 0..120 => format!("{seconds} s"),
        seconds @ 120..7200 => format!("{} min", seconds / 60),
        seconds @ 7200..259_200 => format!("{} h", seconds / 3600),
        seconds => format!("{} d", seconds / 86_400),
    }
}

/// Time in the form of RFC 3339.
pub fn time(unix_seconds: i64) -> String {
    utc(unix_seconds).strftime("%FT%TZ").to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_beyond_the_calendar_is_clamped() {
        assert_eq!(time(951_782_400), "2000-02-29T00:00:00Z");
        assert_eq!(time(253_402_300_799), "9999-12-31T23:59:59Z");
        assert_eq!(time(i64::MAX), "9999-12-31T23:59:59Z");
        assert_eq!(time(i64::MIN), "-9999-01-01T00:00:00Z");
    }
}

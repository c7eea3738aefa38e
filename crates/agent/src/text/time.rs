//! Times and durations as text, for logs, records and people.

use crate::io::Clock;
use villein_core::time::Duration;

/// Length of the time at the beginning of each line.
pub(crate) const TIME: usize = "YYYY/MM/DD HH:MM:SS".len();

/// Turns the time at the beginning of a line into that of RFC 3339.
pub(crate) fn with_offset(text: &str, offset_seconds: i32) -> String {
    let (date, of_day) = (text[..10].replace('/', "-"), &text[11..TIME]);
    let minutes = offset_seconds / 60;
    let sign = if minutes < 0 { '-' } else { '+' };
    let (hours, minutes) = (minutes.abs() / 60, minutes.abs() % 60);
    format!("{date}T{of_day}{sign}{hours:02}:{minutes:02}")
}

/// Local date and time.
pub(crate) struct LocalTime {
    year: i64,
    pub(crate) month: i64,
    pub(crate) day: i64,
    /// Seconds since the beginning of the day.
    second: i64,
}

impl LocalTime {
    pub(crate) fn of(clock: Clock) -> LocalTime {
        let local = clock.unix_seconds.saturating_add(i64::from(clock.offset_seconds));
        let (year, month, day) = civil_date(local.div_euclid(86_400));
        LocalTime { year, month, day, second: local.rem_euclid(86_400) }
    }

    /// Formats as `YYYY-MM-DD HH:MM:SS`.
    pub(crate) fn dashed(&self) -> String {
        format!("{:04}-{:02}-{:02} {}", self.year, self.month, self.day, self.of_day())
    }

    /// Formats as `HH:MM:SS`.
    pub(crate) fn of_day(&self) -> String {
        format!("{:02}:{:02}:{:02}", self.second / 3600, self.second / 60 % 60, self.second % 60)
    }
}

pub(crate) const MONTHS: [&str; 12] =
    ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];

/// Formats the local time as `YYYY/MM/DD HH:MM:SS`, as in every log line.
pub fn time_text(clock: Clock) -> String {
    let time = LocalTime::of(clock);
    format!("{:04}/{:02}/{:02} {}", time.year, time.month, time.day, time.of_day())
}

/// Formats the local time as RFC 3339 has it, as in log lines of JSON.
pub fn iso_time(clock: Clock) -> String {
    with_offset(&time_text(clock), clock.offset_seconds)
}

/// Year, month and day of the Gregorian calendar, from the number of days since 1970-01-01.
///
/// The calculation lets the year begin in March, so that the leap day is its last day. 400 years are 146 097 days, and
/// from March on, every five months have 153 days.
pub(crate) fn civil_date(days: i64) -> (i64, i64, i64) {
    let shifted = days + 719_468;
    let era = shifted.div_euclid(146_097);
    let day_of_era = shifted.rem_euclid(146_097);
    let year_of_era = (day_of_era - day_of_era / 1460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
    let day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
    let month_from_march = (5 * day_of_year + 2) / 153;
    let day = day_of_year - (153 * month_from_march + 2) / 5 + 1;
    let month = if month_from_march < 10 { month_from_march + 3 } else { month_from_march - 9 };
    (era * 400 + year_of_era + i64::from(month <= 2), month, day)
}

/// Number of days from 1970-01-01 to a date: the opposite of [`civil_date`].
pub(crate) fn days_to(year: i64, month: i64, day: i64) -> i64 {
    let year = if month > 2 { year } else { year - 1 };
    let (era, year_of_era) = (year.div_euclid(400), year.rem_euclid(400));
    let day_of_year = (153 * ((month + 9) % 12) + 2) / 5 + day - 1;
    era * 146_097 + year_of_era * 365 + year_of_era / 4 - year_of_era / 100 + day_of_year - 719_468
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
pub(crate) fn time(unix_seconds: i64) -> String {
    let (days, second) = (unix_seconds.div_euclid(86_400), unix_seconds.rem_euclid(86_400));
    let (year, month, day) = civil_date(days);
    let (hour, minute, second) = (second / 3600, second / 60 % 60, second % 60);
    format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}Z")
}

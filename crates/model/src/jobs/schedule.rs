//! When a job is due: cron's five fields, in a time zone whose rules are given as bytes.
//!
//! All times are seconds since 1970, so an hour that daylight saving time repeats has distinct instants.

use croner::Cron;
use croner::parser::{CronParser, FixedTimeRule, Seconds, Year};
use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};
use std::path::PathBuf;

/// Where the package `tzdata` installs the rules.
const ZONE_DIRECTORY: &str = "/usr/share/zoneinfo";

/// Bytes of a schedule. One that lists every minute has 177.
const SCHEDULE_LENGTH: usize = 256;

/// Bytes of a zone's name. The longest one has 32.
const ZONE_LENGTH: usize = 64;

const FIELDS: &str = "minute, hour, day of the month, month and day of the week, as in \"0 3 * * *\"";

/// A valid schedule that has an instant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Schedule {
    /// As it was written, with single spaces.
    text: String,
    cron: Cron,
}

/// The rules of a time zone. The default is UTC.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Zone {
    name: String,
    rules: TimeZone,
}

impl Schedule {
    /// `Err` completes a sentence that begins with the name of the setting.
    pub fn parse(text: &str) -> Result<Schedule, String> {
        let fields: Vec<&str> = text.split_whitespace().collect();
        let is_shorthand = fields.len() == 1 && fields[0].starts_with('@');
        if fields.len() != 5 && !is_shorthand {
            return Err(format!("must have five fields, but has {}: write {FIELDS}", fields.len()));
        }
        let text = fields.join(" ");
        if text.len() > SCHEDULE_LENGTH {
            return Err(format!("is longer than {SCHEDULE_LENGTH} bytes: use ranges and steps"));
        }

        // As in Vixie cron, "30 2,14 * * *" counts as fixed times when the clocks change.
        let parser = CronParser::builder()
            .seconds(Seconds::Disallowed)
            .year(Year::Disallowed)
            .fixed_time_rule(FixedTimeRule::NoWildcard)
            .build();
        let cron = parser.parse(&text).map_err(|error| format!("is not valid ({error}): write {FIELDS}"))?;

        let schedule = Schedule { text, cron };
        if schedule.after(0, &Zone::default()).is_none() {
            return Err(format!("names a day that does not exist: write {FIELDS}"));
        }
        Ok(schedule)
    }

    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// The first instant that is later than `time`; `None` beyond the calendar.
    pub fn after(&self, time: i64, zone: &Zone) -> Option<i64> {
        let next = self.cron.find_next_occurrence(&zone.at(time)?, false).ok()?;
        Some(next.timestamp().as_second())
    }

    /// The last instant that is not later than `time`.
    pub fn latest(&self, time: i64, zone: &Zone) -> Option<i64> {
        let previous = self.cron.find_previous_occurrence(&zone.at(time)?, true).ok()?;
        Some(previous.timestamp().as_second())
    }
}

impl Zone {
    pub const UTC: &str = "UTC";

    /// Reads the contents of a [`zone_file`]. `Err` is the reason for people.
    pub fn parse(name: &str, contents: &[u8]) -> Result<Zone, String> {
        let rules = TimeZone::tzif(name, contents).map_err(|_| "it has no time zone rules".to_owned())?;
        Ok(Zone { name: name.to_owned(), rules })
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    fn at(&self, time: i64) -> Option<ZonedDateTime> {
        Some(Timestamp::from_second(time).ok()?.to_zoned_datetime(self.rules.clone()))
    }
}

impl Default for Zone {
    fn default() -> Zone {
        Zone { name: Zone::UTC.to_owned(), rules: TimeZone::UTC }
    }
}

/// The file with the rules of a zone such as `Europe/Berlin`; `None` if no zone can have that name.
pub fn zone_file(name: &str) -> Option<PathBuf> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"_+-".contains(&byte);
    let has_plain_parts = name.split('/').all(|part| !part.is_empty() && part.bytes().all(is_plain));
    (has_plain_parts && name.len() <= ZONE_LENGTH).then(|| [ZONE_DIRECTORY, name].iter().collect())
}

//! Time zone of the machine: from `TZ`, read as the C library does, or from `/etc/localtime`.
//!
//! `jiff` can find it as well, but reads the names of all zones for that, which takes longer than the rest of an
//! agent's start. Invariant: without a readable zone the result is UTC.

use jiff::tz::TimeZone;
use std::ffi::OsString;
use std::path::Path;
use std::{env, fs};

/// Reads the current time zone.
pub(crate) fn local() -> TimeZone {
    let folder = env::var_os("TZDIR").unwrap_or_else(|| "/usr/share/zoneinfo".into());
    chosen(env::var_os("TZ"), Path::new(&folder)).unwrap_or(TimeZone::UTC)
}

/// Finds the zone that `TZ` names: a file, perhaps in the directory of all zones, or a rule such as
/// `CET-1CEST,M3.5.0,M10.5.0/3`.
fn chosen(tz: Option<OsString>, folder: &Path) -> Option<TimeZone> {
    let Some(tz) = tz else { return read(Path::new("/etc/localtime")) };
    let tz = tz.into_string().ok()?;
    let name = tz.strip_prefix(':').unwrap_or(&tz);
    read(&folder.join(name)).or_else(|| TimeZone::posix(name).ok())
}

fn read(path: &Path) -> Option<TimeZone> {
    TimeZone::tzif("local", &fs::read(path).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use jiff::Timestamp;

    #[test]
    fn a_zone_is_a_rule_or_a_file() {
        let folder = Path::new("/usr/share/zoneinfo");
        let summer = Timestamp::from_second(1_783_000_000).expect("a day in July 2026");
        let hours = |tz: &str| {
            let zone = chosen(Some(tz.into()), folder)?;
            Some(zone.to_offset(summer).seconds() / 3600)
        };
        let rows =
            [("CET-1CEST,M3.5.0,M10.5.0/3", Some(2)), ("XYZ4", Some(-4)), ("nowhere", None), ("", None)];
        for (tz, expected) in rows {
            assert_eq!(hours(tz), expected, "{tz}");
        }
        if !folder.join("Europe/Berlin").exists() {
            return eprintln!("SKIPPED: there are no time zones on this machine");
        }
        let path = folder.join("Asia/Tokyo").display().to_string();
        for (tz, expected) in [("Europe/Berlin", 2), (":America/New_York", -4), (&path, 9)] {
            assert_eq!(hours(tz), Some(expected), "{tz}");
        }
    }
}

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
    let dir = env::var_os("TZDIR").unwrap_or_else(|| "/usr/share/zoneinfo".into());
    chosen(env::var_os("TZ"), Path::new(&dir)).unwrap_or(TimeZone::UTC)
}

/// Finds the zone that `TZ` names: a file, perhaps in the directory of all zones, or a rule such as
/// `CET-1CEST,M3.5.0,M10.5.0/3`.
fn chosen(tz: Option<OsString>, dir: &Path) -> Option<TimeZone> {
    let Some(tz) = tz else { return read(Path::new("/etc/localtime")) };
    let tz = tz.into_string().ok()?;
    let name = tz.strip_prefix(':').unwrap_or(&tz);
    read(&dir.join(name)).or_else(|| TimeZone::posix(name).ok())
}

fn read(path: &Path) -> Option<TimeZone> {
    TimeZone::tzif("local", &fs::read(path).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fs::files::tests::TempDir;
    use jiff::Timestamp;

    /// A zone file (RFC 8536, version 2) without transitions, so that its rule applies at all times.
    fn zone_file(rule: &str) -> Vec<u8> {
        // One type of local time, with an abbreviation of four bytes.
        let counts = [0_u32, 0, 0, 0, 1, 4].map(u32::to_be_bytes).concat();
        let block = [&b"TZif2"[..], &[0; 15], &counts, &[0; 6], b"LMT\0"].concat();
        [&block[..], &block, format!("\n{rule}\n").as_bytes()].concat()
    }

    #[test]
    fn zone_is_rule_or_file() {
        let temporary = TempDir::new();
        let dir = temporary.path();
        for (name, rule) in [
            ("Europe/Berlin", "CET-1CEST,M3.5.0,M10.5.0/3"),
            ("America/New_York", "EST5EDT,M3.2.0,M11.1.0"),
            ("Asia/Tokyo", "JST-9"),
        ] {
            let path = dir.join(name);
            fs::create_dir_all(path.parent().expect("it has a region"))
                .expect("the directory can be written");
            fs::write(path, zone_file(rule)).expect("the directory can be written");
        }
        let summer = Timestamp::from_second(1_783_000_000).expect("a day in July 2026");
        let hours = |tz: &str| {
            let zone = chosen(Some(tz.into()), dir)?;
            Some(zone.to_offset(summer).seconds() / 3600)
        };
        let rows =
            [("CET-1CEST,M3.5.0,M10.5.0/3", Some(2)), ("XYZ4", Some(-4)), ("nowhere", None), ("", None)];
        for (tz, expected) in rows {
            assert_eq!(hours(tz), expected, "{tz}");
        }
        let path = dir.join("Asia/Tokyo").display().to_string();
        for (tz, expected) in [("Europe/Berlin", 2), (":America/New_York", -4), (&path, 9)] {
            assert_eq!(hours(tz), Some(expected), "{tz}");
        }
    }
}

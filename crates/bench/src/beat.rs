//! Work that writes down when it is done: `villein-bench beat FILE`, a command for duties.
//!
//! The file holds intervals, each with its first and its last moment. A process that stood still begins a new interval, because
//! nothing was done meanwhile. Times are those of `CLOCK_MONOTONIC`, which all processes of the machine share.

use nix::time::{ClockId, clock_gettime};
use std::ffi::OsString;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::ExitCode;
use std::thread;
use std::time::Duration;

/// Pause between two entries, which is also how exactly an interval is known.
pub(crate) const BEAT: Duration = Duration::from_millis(10);

/// Longest time between two entries of one interval. A busy machine lets a process wait, too.
const STILL: f64 = 0.1;

/// Bytes of an interval: its first and last moment.
const INTERVAL_BYTES: usize = 16;

/// Time in which work was done, in seconds of the machine's clock.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Interval {
    pub(crate) from: f64,
    pub(crate) until: f64,
}

/// Seconds of the machine's clock.
pub(crate) fn now() -> f64 {
    let time = clock_gettime(ClockId::CLOCK_MONOTONIC).expect("every Linux has this clock");
    time.tv_sec() as f64 + time.tv_nsec() as f64 / 1e9
}

/// Works until it is killed, or until the file that the second word names is gone.
pub(crate) fn run(words: &[OsString]) -> ExitCode {
    let [path, more @ ..] = words else { return ExitCode::FAILURE };
    match write(Path::new(path), more.first().map(Path::new)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{}: {error}", path.display());
            ExitCode::FAILURE
        }
    }
}

fn write(path: &Path, reason: Option<&Path>) -> io::Result<()> {
    let file = OpenOptions::new().create(true).append(false).write(true).truncate(false).open(path)?;
    let mut place = file.metadata()?.len();
    let mut interval = Interval { from: now(), until: now() };
    while reason.is_none_or(Path::exists) {
        let now = now();
        if now - interval.until > STILL {
            (place, interval.from) = (place + INTERVAL_BYTES as u64, now);
        }
        interval.until = now;
        put(&file, place, interval)?;
        thread::sleep(BEAT);
    }
    Ok(())
}

fn put(file: &File, place: u64, interval: Interval) -> io::Result<()> {
    let mut bytes = [0; INTERVAL_BYTES];
    bytes[..INTERVAL_BYTES / 2].copy_from_slice(&interval.from.to_le_bytes());
    bytes[INTERVAL_BYTES / 2..].copy_from_slice(&interval.until.to_le_bytes());
    file.write_all_at(&bytes, place)
}

/// The intervals in a file; none if there is no such file.
pub(crate) fn intervals(path: &Path) -> Vec<Interval> {
    let bytes = fs::read(path).unwrap_or_default();
    let (intervals, _) = bytes.as_chunks::<INTERVAL_BYTES>();
    let number = |bytes: &[u8]| f64::from_le_bytes(bytes.try_into().expect("half of a spell is a number"));
    intervals
        .iter()
        .map(|interval| Interval {
            from: number(&interval[..INTERVAL_BYTES / 2]),
            until: number(&interval[INTERVAL_BYTES / 2..]),
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn intervals_round_trip() {
        let file = tempfile::NamedTempFile::new().expect("there is room for a file");
        let written = [Interval { from: 1.5, until: 2.25 }, Interval { from: 7.0, until: 7.5 }];
        for (place, interval) in written.iter().enumerate() {
            put(file.as_file(), (place * INTERVAL_BYTES) as u64, *interval).expect("it is open");
        }
        let path = file.path().to_owned();
        assert_eq!(intervals(&path), written);

        file.close().expect("it is there");
        assert_eq!(intervals(&path), []);
    }
}

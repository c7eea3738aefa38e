//! Checks the flags that pace `exec`.

use std::time::Duration;

use villein_agent::client::exec::Pace;
use villein_client::Failure;

use crate::args::ExecArgs;

/// The pace for this many hosts, of which `most` can run the command at once.
pub(super) fn of(args: &ExecArgs, timeout_ns: u64, hosts: usize, most: usize) -> Result<Pace, Failure> {
    let misuse = |text| Failure::Misuse(Some(text));
    let at_once = match &args.at_once {
        None => hosts,
        Some(given) => at_once(given, hosts)
            .ok_or(misuse("-at-once takes a number of hosts or a percentage, such as 2 or 10%"))?,
    };
    let pause = u64::try_from(args.pause_ns).map_err(|_| misuse("-pause cannot be negative"))?;
    if pause > 0 && args.at_once.is_none() {
        return Err(misuse("-pause requires -at-once"));
    }

    // Batches limit the damage of a bad command only if its first failure ends the run.
    let stop_after = args.stop_after.unwrap_or(args.at_once.is_some().into());
    let stop_after = usize::try_from(stop_after).map_err(|_| misuse("-stop-after cannot be negative"))?;
    Ok(Pace {
        at_once: at_once.min(most),
        pause: Duration::from_nanos(pause),
        stop_after: (stop_after > 0).then_some(stop_after),
        keep: usize::try_from(args.keep).map_err(|_| misuse("-keep cannot be negative"))?,
        timeout: (timeout_ns > 0).then(|| Duration::from_nanos(timeout_ns)),
    })
}

/// Parses a host count such as `2` or `10%`. A percentage yields at least one host.
fn at_once(word: &[u8], hosts: usize) -> Option<usize> {
    let word = str::from_utf8(word).ok()?.trim();
    let count = match word.strip_suffix('%') {
        Some(part) => {
            (part.trim_end().parse::<usize>().ok().filter(|part| (1..=100).contains(part))? * hosts / 100)
                .max(1)
        }
        None => word.parse().ok()?,
    };
    (count > 0).then_some(count)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parallelism_is_a_count_or_percentage_of_at_least_one() {
        for (word, hosts, expected) in [
            ("2", 65, Some(2)),
            ("10%", 65, Some(6)),
            ("1%", 5, Some(1)),
            ("100%", 5, Some(5)),
            ("0", 5, None),
            ("0%", 5, None),
            ("101%", 5, None),
            ("-1", 5, None),
            ("x", 5, None),
            ("", 5, None),
        ] {
            assert_eq!(at_once(word.as_bytes(), hosts), expected, "{word}");
        }
    }
}

//! Measures CPU time, and how fast this machine is beside the one for which the budgets are written.

use std::fs;
use std::io::Write;
use std::process::{Command, Stdio};
use std::time::Duration;

/// The unit of the times in `/proc`, on every architecture that Villein supports.
const TICK: Duration = Duration::from_millis(10);

/// Most of a run is compilation, so the yardstick is a small one. A slower compiler then raises the budgets too.
const YARDSTICK: &str = "
    use std::collections::BTreeMap;
    pub fn count(words: Vec<String>) -> String {
        let mut counts: BTreeMap<String, usize> = words.into_iter().zip(0..).collect();
        *counts.entry(String::new()).or_default() += 1;
        counts.retain(|word, count| word.len() > *count);
        format!(\"{counts:?}\")
    }";

/// The CPU time of compiling the yardstick on a 2.0 GHz Xeon.
const YARDSTICK_REFERENCE: Duration = Duration::from_millis(850);

/// Runs `work`, and returns the CPU time of the child processes that it has waited for, including their descendants.
pub(super) fn measure<T>(work: impl FnOnce() -> T) -> (T, Duration) {
    let so_far =
        || fs::read_to_string("/proc/self/stat").ok().and_then(|stat| of_children(&stat)).unwrap_or_default();
    let before = so_far();
    (work(), so_far().saturating_sub(before))
}

/// The factor by which this machine's budgets differ from the written ones. It is 1 if it cannot be measured.
pub(super) fn slowness() -> f64 {
    // Other work on the machine only ever adds time.
    let attempts = (0..5).map(|_| measure(compile_yardstick));
    let best = attempts.filter_map(|(compiled, time)| compiled.map(|()| time)).min();
    best.unwrap_or(YARDSTICK_REFERENCE).div_duration_f64(YARDSTICK_REFERENCE)
}

fn compile_yardstick() -> Option<()> {
    let mut rustc = Command::new("rustc");
    rustc.args(["-", "--edition=2024", "--crate-type=lib", "--emit=obj", "-Copt-level=1", "-o"]);
    let mut rustc = rustc.arg(crate::target_dir().join("yardstick.o")).stdin(Stdio::piped()).spawn().ok()?;

    let is_written =
        rustc.stdin.take().is_some_and(|mut stdin| stdin.write_all(YARDSTICK.as_bytes()).is_ok());
    (rustc.wait().ok()?.success() && is_written).then_some(())
}

/// Adds `cutime` and `cstime`, which are fields 16 and 17 in `proc_pid_stat(5)`. Field 2 is a name in parentheses.
fn of_children(stat: &str) -> Option<Duration> {
    let (_, after_name) = stat.rsplit_once(')')?;
    let times = after_name.split_whitespace().skip(13).take(2);
    times.map(|ticks| Some(TICK * ticks.parse::<u32>().ok()?)).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_of_children_leaves_out_that_of_the_process() {
        let stat = "7 (a) b) S 1 7 7 0 -1 4194304 91 5 0 0 1000 2000 130 20 20 0 1";
        assert_eq!(of_children(stat), Some(Duration::from_millis(1_500)));
    }
}

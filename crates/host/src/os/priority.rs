//! The nice level of agents and guards, which must renew leases on time however busy the host is.
//!
//! Linux keeps a level for each thread, and copies it to the threads and processes that it starts. `SCHED_RESET_ON_FORK`
//! cannot prevent that here: it also resets new threads, and systemd's `RestrictRealtime=` may reject it.
//!
//! Invariant: a program other than a guard has the original level before its first instruction.

use rustix::process::{Resource, getpriority_process, getrlimit, setpriority_process};
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::sync::OnceLock;
use std::{env, fs};

/// Weighs as much as 28 ordinary processes, and less than the kernel's urgent workers.
const RAISED: i32 = -15;

/// Passes the original level to a guard, which starts at the raised one.
const VARIABLE: &str = "VILLEIN_ORIGINAL_NICE";

/// The level for programs. It is set only if this process runs at another one.
static ORIGINAL: OnceLock<i32> = OnceLock::new();

/// Raises the priority of this process as far as it is permitted. Call it before any thread starts.
pub fn raise() {
    let Ok(current) = getpriority_process(None) else { return };
    let passed = env::var(VARIABLE).ok().and_then(|level| level.parse().ok());
    let original = passed.unwrap_or(current);
    let level = candidates(current, has_capability(), getrlimit(Resource::Nice).current)
        .find(|level| setpriority_process(None, *level).is_ok());
    if level.unwrap_or(current) < original {
        ORIGINAL.get_or_init(|| original);
    }
}

/// The levels to try. None is tried without permission, because a sandbox may kill a process for the attempt. The limit is
/// still needed in a user namespace, where the capability has no effect.
fn candidates(current: i32, has_capability: bool, limit: Option<u64>) -> impl Iterator<Item = i32> {
    let by_limit = limit.and_then(|limit| i32::try_from(limit).ok()).map_or(RAISED, |limit| 20 - limit);
    let levels = has_capability.then_some(RAISED).into_iter().chain([by_limit.max(RAISED)]);
    // A positive level is the operator's decision that other work comes first.
    levels.filter(move |level| current <= 0 && *level < current)
}

fn has_capability() -> bool {
    const CAP_SYS_NICE: u64 = 1 << 23;
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("CapEff:"));
    mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok())
        .is_some_and(|mask| mask & CAP_SYS_NICE != 0)
}

/// Lets a guard start at the raised level, and tells it the level for its commands.
pub(crate) fn pass_on(guard: &mut Command) {
    guard.envs(ORIGINAL.get().map(|level| (VARIABLE, level.to_string())));
}

/// Makes a command return to the original level between fork and exec. On a busy host, the exec may come much later.
#[expect(unsafe_code, reason = "only the child itself can change its level before its program runs")]
pub fn reset_before_exec(command: &mut Command) {
    command.env_remove(VARIABLE);
    let reset = || {
        lower_thread();
        Ok(())
    };
    // SAFETY: an atomic load and two system calls neither take a lock nor allocate, so they may follow a fork.
    unsafe {
        command.pre_exec(reset);
    }
}

/// Calls `spawn` at the original level, for `posix_spawn`, which has no attribute for it. The thread may wait long for
/// the CPU meanwhile, so it must not hold a lock that the event loop needs.
pub(crate) fn at_original_level<T>(spawn: impl FnOnce() -> T) -> T {
    let raised = lower_thread();
    let spawned = spawn();
    if let Some(raised) = raised {
        // The thread works at either level.
        let _ = setpriority_process(None, raised);
    }
    spawned
}

/// Gives the calling thread the original level. Returns its previous level if that was a change.
fn lower_thread() -> Option<i32> {
    let original = *ORIGINAL.get()?;
    let current = getpriority_process(None).ok().filter(|current| *current < original)?;
    setpriority_process(None, original).ok().map(|()| current)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn candidates_respect_permissions_and_operator() {
        let cases: [(i32, bool, Option<u64>, &[i32]); 9] = [
            (0, true, Some(0), &[RAISED]),
            (0, true, Some(25), &[RAISED, -5]),
            (0, false, Some(0), &[]),
            (0, false, Some(25), &[-5]),
            (0, false, Some(40), &[RAISED]),
            (0, false, None, &[RAISED]),
            (-5, true, Some(0), &[RAISED]),
            (-20, true, None, &[]),
            (1, true, None, &[]),
        ];
        for (current, has_capability, limit, expected) in cases {
            let levels: Vec<i32> = candidates(current, has_capability, limit).collect();
            assert_eq!(levels, expected, "{current} {has_capability} {limit:?}");
        }
    }
}

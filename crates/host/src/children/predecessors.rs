//! Commands of generated files that an earlier agent has left running.
//!
//! Such a `reload` may have read the file already. If it ended after the next agent's own, the program would get the older
//! contents, and nothing would correct that. Killing it could leave the program stopped. So the same command starts again only
//! when it has ended, or has had the time that its own agent would have given it.
//!
//! They are found by their environment, which needs no writable disk, and works however the earlier agent has ended.

use crate::limits;
use crate::os::process::{self, Stat};
use nix::time::{ClockId, clock_gettime};
use nix::unistd::{Pid, geteuid, getsid};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::Duration;
use villein_agent::limits::FILE_COMMAND;
use villein_model::io::Spawn;
use villein_rpc::reload::CALLER_VARIABLE;
use xxhash_rust::xxh64::xxh64;

/// Variable with a fingerprint of the command line and the agent's name. The arguments do not tell, because a shell may
/// replace itself with its last command.
const FINGERPRINT_VARIABLE: &str = "VILLEIN_FILE_COMMAND_HASH";

/// The unit of [`Stat::started`].
const TICK: Duration = Duration::from_millis(10);

/// The commands that were running before this agent started its first one.
#[derive(Clone, Debug, Default)]
pub(super) struct Predecessors(Arc<OnceLock<Vec<Predecessor>>>);

#[derive(Debug)]
struct Predecessor {
    process: Stat,
    fingerprint: Vec<u8>,
}

impl Predecessors {
    /// If this is the command of a generated file, waits for its predecessor, and marks it for the next agent.
    pub(super) fn take_turn(&self, spawn: &mut Spawn) {
        let Some(fingerprint) = fingerprint(spawn) else { return };

        let all = self.0.get_or_init(|| process::all().filter_map(Predecessor::of).collect());
        while all.iter().any(|one| one.fingerprint == fingerprint && one.is_awaited()) {
            thread::sleep(limits::GROUP_POLL);
        }
        spawn.env.push((FINGERPRINT_VARIABLE.into(), fingerprint));
    }
}

impl Predecessor {
    fn of(process: Stat) -> Option<Predecessor> {
        // Daemons inherit the variable, but only the command's shell leads a process group without leading a session.
        let pid = Pid::from_raw(process.pid);
        if process.group != process.pid || has_timed_out(&process) || getsid(Some(pid)).ok()? == pid {
            return None;
        }

        // Another user must not be able to delay an update.
        let directory = format!("/proc/{pid}");
        if fs::metadata(&directory).ok()?.uid() != geteuid().as_raw() {
            return None;
        }

        let environment = fs::read(format!("{directory}/environ")).ok()?;
        let prefix = format!("{FINGERPRINT_VARIABLE}=");
        let mut variables = environment.split(|byte| *byte == 0);
        let fingerprint = variables.find_map(|variable| variable.strip_prefix(prefix.as_bytes()))?;
        Some(Predecessor { process, fingerprint: fingerprint.to_vec() })
    }

    fn is_awaited(&self) -> bool {
        let runs = |now: Stat| now.started == self.process.started && !now.has_ended;
        !has_timed_out(&self.process) && process::stat(self.process.pid).is_some_and(runs)
    }
}

/// `None` unless this is the command of a generated file.
fn fingerprint(spawn: &Spawn) -> Option<Vec<u8>> {
    let (_, caller) = spawn.env.iter().find(|(name, _)| name == CALLER_VARIABLE.as_bytes())?;
    let agent = caller.splitn(2, |byte| *byte == b'@').last()?;
    Some(format!("{:016x}", xxh64(&spawn.command, xxh64(agent, 0))).into_bytes())
}

fn has_timed_out(process: &Stat) -> bool {
    let Ok(uptime) = clock_gettime(ClockId::CLOCK_BOOTTIME) else { return true };
    let ticks = |time: Duration| time.as_millis() / TICK.as_millis();
    ticks(uptime.into()) >= u128::from(process.started) + ticks(FILE_COMMAND)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::process::CommandExt;
    use std::process::{Command, Stdio};

    fn file_command(line: &str, caller: &str) -> Spawn {
        Spawn {
            command: line.into(),
            env: vec![(CALLER_VARIABLE.into(), caller.into())],
            unset: Vec::new(),
            stdin: Arc::default(),
            own_group: true,
        }
    }

    #[test]
    fn fingerprint_depends_on_the_command_and_the_agent_alone() {
        let own = fingerprint(&file_command("reload", "1@lb"));
        assert_eq!(own, fingerprint(&file_command("reload", "27@lb")));
        assert_ne!(own, fingerprint(&file_command("reload", "1@other")));
        assert_ne!(own, fingerprint(&file_command("check", "1@lb")));
        assert_eq!(fingerprint(&Spawn { env: Vec::new(), ..file_command("reload", "1@lb") }), None);
    }

    #[test]
    fn only_a_running_command_within_its_time_is_awaited() {
        for (line, leads_group, is_predecessor) in [
            ("cat", true, true),
            // These are the two ways in which a command leaves a daemon behind.
            ("cat", false, false),
            ("setsid cat", false, false),
        ] {
            let words: Vec<&str> = line.split(' ').collect();
            let mut command = Command::new(words[0]);
            command.args(&words[1..]).env(FINGERPRINT_VARIABLE, "test").stdin(Stdio::piped());
            if leads_group {
                command.process_group(0);
            }
            let mut child = command.spawn().expect("it starts");
            let read = |name: &str| fs::read(format!("/proc/{}/{name}", child.id())).expect("it runs");
            while read("cmdline") != b"cat\0" || read("environ").is_empty() {
                thread::yield_now();
            }

            let stat = process::stat(child.id() as i32).expect("it runs");
            let found = Predecessor::of(stat);
            assert_eq!(found.as_ref().is_some_and(Predecessor::is_awaited), is_predecessor, "{line}");

            drop(child.stdin.take());
            child.wait().expect("it is ours");
            assert!(!found.is_some_and(|one| one.is_awaited()));
        }
    }

    #[test]
    fn command_times_out_as_under_its_own_agent() {
        let uptime: Duration = clock_gettime(ClockId::CLOCK_BOOTTIME).expect("Linux has it").into();
        let started_before = |age: Duration| {
            let started = (uptime.checked_sub(age)?.as_millis() / TICK.as_millis()) as u64;
            Some(Stat { pid: 1, has_ended: false, parent: 0, group: 1, started })
        };
        assert!(!has_timed_out(&started_before(Duration::ZERO).expect("it is now")));
        assert!(started_before(FILE_COMMAND).is_none_or(|process| has_timed_out(&process)));
    }
}

//! `lock`: runs a command while this host holds a lease.
//!
//! The process that the user starts is only the front. It spawns the guard, a second process of the same binary, and
//! exits with the guard's status. If the front dies, the guard stops the command. If the guard is killed, the command
//! dies with it, and the front kills any remaining processes. Invariant: the command has exited when the front exits,
//! unless both were killed.

mod children;
mod events;
mod guard;
mod hold_address;
mod link;
mod network;
mod shared_lease;
mod signals;
mod state_file;
mod stderr;
mod token_file;

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, PipeWriter, Write};
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::time::Duration;

use nix::sys::prctl;
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;
use rustix::event::{PollFd, PollFlags, poll};
use rustix::fs::{MemfdFlags, memfd_create};
use rustix::io::{FdFlags, fcntl_setfd};
use villein_agent::features::duties::guard::{GUARD, GuardSpec, Nanos, ORDER};
use villein_core::limits::LEASE_ENDS_IN;
use villein_rpc::Text;

pub(crate) use self::guard::run as guard;
pub(crate) use self::hold_address::{HOLD_ADDRESS, run as hold_address};
use self::signals::{Heard, Signals};
use self::stderr::Stderr;
use super::{Failure, Outcome};
use crate::args::LockArgs;

/// Minimum and maximum interval for polling whether killed processes have exited.
const GONE: [Duration; 2] = [Duration::from_millis(10), Duration::from_secs(1)];

/// Variable with the time at which the guard stops waiting, by the clock of leases. [`GuardSpec`] is frozen.
const WAIT_UNTIL: &str = "VILLEIN_GUARD_WAIT_UNTIL";

pub(crate) fn run(args: &LockArgs) -> Outcome {
    if args.words.is_empty() || command(args).is_empty() {
        return Err(Failure::Misuse(Some("A lock name and a command must be specified.")));
    }
    // The parsed arguments do not record where `--` was. If the name is an empty variable, the command must not become
    // the name.
    let typed = std::env::args_os().collect::<Vec<OsString>>();
    let behind = typed.iter().position(|word| word == "--").map(|at| typed.len() - at - 1);
    if behind != Some(args.words.len() - 1) {
        return Err(Failure::Remark("Write -- before the command: villein lock NAME -- COMMAND".into()));
    }
    let order = order(args).map_err(|why| Failure::Remark(why.into()))?;
    let notes = File::from(memfd_create("lease", MemfdFlags::empty()).map_err(io::Error::from)?);
    let order = GuardSpec { notes: Some(notes.as_raw_fd()), ..order };
    let words = args.words[..1].iter().chain(command(args));
    let words: Vec<OsString> = words.map(|word| OsStr::from_bytes(word).to_owned()).collect();
    let wait_until = (args.timeout_ns > 0).then(|| guard::now().saturating_add_signed(args.timeout_ns));
    let ended = lead(&words, order.clone(), wait_until)?;
    // A killed guard has not run `-stop`. Another one does, and keeps the lease meanwhile.
    if matches!(ended, WaitStatus::Signaled(..)) && args.stop.is_some() && notes.metadata()?.len() > 0 {
        lead(&words, GuardSpec { only_clears: true, ..order }, None)?;
    }
    match children::status_of(ended).unwrap_or(1) {
        0 => Ok(()),
        status => Err(Failure::Status(status)),
    }
}

/// Whether this process is the guard of a duty, or was started by one.
pub(super) fn is_within_duty() -> bool {
    let is_set = |name| std::env::var_os(name).is_some();
    is_set("SERF_SELF_NAME") && (is_set(ORDER) || is_set(children::NAME))
}

/// Spawns a guard with these arguments and waits for it. Returns its status.
fn lead(words: &[OsString], order: GuardSpec, wait_until: Option<Nanos>) -> io::Result<WaitStatus> {
    prctl::set_child_subreaper(true).map_err(io::Error::from)?;
    // A shell that has replaced itself by this program may have left children of its own.
    let others = children::descendants(&[]);
    let signals = Signals::take(false)?;
    let (lifeline, pipe) = io::pipe()?;
    fcntl_setfd(&lifeline, FdFlags::empty()).map_err(io::Error::from)?;
    let mut guard = Command::new("/proc/self/exe");
    guard.arg0(crate::args::PROGRAM).arg(GUARD).args(words);
    guard.env(ORDER, GuardSpec { front: Some(lifeline.as_raw_fd()), ..order }.encode());
    guard.env(WAIT_UNTIL, wait_until.map_or_default(|time| time.to_string()));
    let guard = Pid::from_raw(guard.spawn()?.id().cast_signed());
    drop(lifeline);
    let ended = attend(guard, &signals, pipe);
    if let WaitStatus::Signaled(_, signal, _) = ended {
        end_all_but(&others);
        if signal == Signal::SIGKILL {
            let stderr = Stderr::new()?;
            stderr.print(
                "The guard was killed, and the command with it. The lock is released when its lease expires.",
            );
            stderr.finish(guard::FLUSH_TIMEOUT);
        }
    }
    Ok(ended)
}

/// Forwards signals to the guard until it exits.
fn attend(guard: Pid, signals: &Signals, mut pipe: PipeWriter) -> WaitStatus {
    loop {
        while let Some(heard) = signals.next() {
            // Both fail only if the guard has just ended.
            let _ = match heard {
                Heard::Child => Ok(()),
                Heard::Told(signal) => kill(guard, signal).map_err(io::Error::from),
                // The command has got it from the terminal too. Only the guard knows whether there is one.
                Heard::Typed(signal) => pipe.write_all(&[signal as u8]),
            };
        }
        match waitpid(guard, Some(WaitPidFlag::WNOHANG)) {
            Ok(WaitStatus::StillAlive) => {}
            Ok(ended) => return ended,
            Err(_) => return WaitStatus::Exited(guard, 1),
        }
        // An interrupted wait counts as a wait without a result.
        let _ = poll(&mut [PollFd::new(signals, PollFlags::IN)], None);
    }
}

/// Kills what a killed guard has left.
fn end_all_but(others: &[children::Found]) {
    let [mut pause, longest] = GONE;
    loop {
        let left = children::descendants(others);
        if left.is_empty() {
            return;
        }
        children::send_signal(&left, Signal::SIGKILL);
        std::thread::sleep(pause);
        pause = (pause * 2).min(longest);
    }
}

/// The command with its arguments.
fn command(args: &LockArgs) -> &[Text] {
    let words = args.words.get(1..).unwrap_or_default();
    if words.first().is_some_and(|word| *word == "--") { &words[1..] } else { words }
}

/// The order for the guard. `Err` says which flag is wrong.
fn order(args: &LockArgs) -> Result<GuardSpec, &'static str> {
    let at_most = u8::try_from(args.at_most).ok().filter(|number| (1..=64).contains(number));
    let priority = i32::try_from(args.priority);
    let times =
        [args.timeout_ns, args.grace_ns, args.ends_in_ns, args.at_least_ns, args.check_interval_ns - 1];
    if times.iter().any(|time| *time < 0) {
        return Err(
            "-timeout, -grace, -ends-in and -at-least cannot be negative, and -check-interval must be positive.",
        );
    }
    if args.ends_in_ns > LEASE_ENDS_IN.as_nanos() as i64 {
        return Err("-ends-in must be at most 1h.");
    }
    Ok(GuardSpec {
        at_most: at_most.ok_or("-at-most must be between 1 and 64.")?,
        priority: priority.map_err(|_| "-priority must be between -2147483648 and 2147483647.")?,
        takes_back: args.take_back,
        waits: !args.once,
        is_quiet: args.quiet,
        stop: args.stop.clone(),
        fence: args.fence.clone(),
        check: args.check.clone(),
        check_interval: args.check_interval_ns.cast_unsigned(),
        grace: args.grace_ns.cast_unsigned(),
        ends_in: args.ends_in_ns.cast_unsigned(),
        at_least: args.at_least_ns.cast_unsigned(),
        rpc_addr: args.rpc.rpc_addr.clone(),
        token: args.rpc.rpc_auth.as_ref().map(|token| token.reveal().into()),
        ..GuardSpec::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn typed(line: &str) -> LockArgs {
        use clap::{Args, FromArgMatches};
        let matches = LockArgs::augment_args(clap::Command::new("lock"))
            .get_matches_from(format!("lock {line}").split(' '));
        LockArgs::from_arg_matches(&matches).expect("it is right")
    }

    #[test]
    fn guard_spec_carries_all_flags() {
        let args = typed(
            "--try=true --ends-in=1m --at-least=2s --at-most=2 --priority=-3 --stop=a=b --grace=1ms web echo",
        );
        let order =
            GuardSpec::decode(order(&args).expect("it is right").encode().as_bytes()).expect("it is one");
        let request = order.request("web".into());
        assert_eq!(
            (request.at_most, request.priority, request.wait, request.ends_in),
            (2, -3, false, 60_000_000_000)
        );
        assert_eq!((order.at_least, order.grace, order.stop), (2_000_000_000, 1_000_000, Some("a=b".into())));
    }

    #[test]
    fn numeric_flags_are_bounded() {
        for (flag, is_right) in [
            ("-at-most=0", false),
            ("-at-most=64", true),
            ("-at-most=65", false),
            ("-priority=3000000000", false),
        ] {
            assert_eq!(order(&typed(&format!("-{flag} x"))).is_ok(), is_right, "{flag}");
        }
    }
}

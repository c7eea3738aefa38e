//! Restarts the agent in place, by executing the binary again.
//!
//! The process keeps its ID, arguments and standard streams, so systemd, a container runtime or a shell notices nothing.

use crate::limits;
use crate::net::fd_store;
use crate::os::{notify, priority, process};
use nix::errno::Errno;
use nix::sys::wait::waitpid;
use nix::unistd::Pid;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::{env, io, thread};

/// Replaces this process, whose agent has exited. It returns only if that fails.
pub fn restart() -> io::Error {
    // The link works even if the binary was replaced, but it would rename the process to `exe`.
    let binary = env::current_exe().ok().filter(|path| path.exists());
    let mut command = Command::new(binary.unwrap_or_else(|| "/proc/self/exe".into()));
    let mut args = env::args_os();
    command.arg0(args.next().unwrap_or_default()).args(args);
    notify::mark_restart(&mut command);
    priority::reset_before_exec(&mut command);
    fd_store::clear();
    command.exec()
}

/// Reaps the handlers and guards of the previous agent when they exit. They are still children of this process.
pub(super) fn reap_inherited() {
    // Process 1 reaps all children anyway.
    if !notify::has_restarted() || std::process::id() == 1 {
        return;
    }
    for child in process::all().filter(|stat| stat.parent == Pid::this().as_raw()) {
        let pid = Pid::from_raw(child.pid);
        let thread = thread::Builder::new().name("reaper".to_owned()).stack_size(limits::THREAD_STACK);
        // Without the thread, the child only remains a zombie.
        let _ = thread.spawn(move || while waitpid(pid, None) == Err(Errno::EINTR) {});
    }
}

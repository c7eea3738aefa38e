//! Orphans: processes that outlive the scripts which started them.
//!
//! As the first process of a container, the agent becomes the parent of every process whose own parent has ended, and
//! no other process can reap it. Without reaping, each leaves an entry in the process table for as long as the
//! container runs. If the agent is not the first process, this module does nothing.
//!
//! Invariant: a child that [`Waited`] has started is reaped by [`Waited::reap`] alone, so its status is there for the
//! thread that waits for it. Until then it is known here, and no other process gets its number.

use crate::os::worker::thread_named;
use nix::sys::wait::{WaitPidFlag, waitpid};
use nix::unistd::Pid;
use rustix::io::retry_on_intr;
use rustix::process::{self, WaitOptions, WaitStatus};
use signal_hook::consts::SIGCHLD;
use signal_hook::iterator::Signals;
use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};

/// Children of the agent that a thread waits for.
#[derive(Clone, Debug, Default)]
pub(crate) struct Waited {
    /// `None` if the agent is not the first process, and so has no orphans to reap.
    known: Option<Arc<Mutex<BTreeSet<Pid>>>>,
    /// Locked for reading while a child is being started.
    starting: Arc<RwLock<()>>,
}

impl Waited {
    /// Starts to reap all other children as soon as they end, if this is the first process.
    pub(crate) fn new() -> Waited {
        if std::process::id() != 1 {
            return Waited::default();
        }
        let waited = Waited { known: Some(Arc::default()), ..Waited::default() };
        let reaper = waited.clone();
        let started = Signals::new([SIGCHLD]).and_then(|mut signals| {
            thread_named("orphans").spawn(move || {
                // Several children that end may cause only one signal.
                for _ in signals.forever() {
                    reaper.reap_others();
                }
            })
        });
        // Without this thread orphans stay in the process table, but the agent can still run.
        let _ = started;
        waited
    }

    /// Starts a child that the caller reaps with [`reap`](Waited::reap).
    pub(crate) fn start(&self, begin: impl FnOnce() -> io::Result<Pid>) -> io::Result<Pid> {
        let _starting = self.starting.read().unwrap_or_else(PoisonError::into_inner);
        let Some(mut known) = self.lock() else { return begin() };
        let child = begin()?;
        known.insert(child);
        Ok(child)
    }

    /// Waits until each child that is being started runs its own program. Until then it has copies of all descriptors
    /// that were open in this process, even if they have been closed here in the meantime.
    pub(crate) fn settle(&self) {
        drop(self.starting.write());
    }

    /// Reaps a child that has exited, and returns its status.
    pub(crate) fn reap(&self, child: Pid) -> io::Result<WaitStatus> {
        let mut known = self.lock();
        let status =
            retry_on_intr(|| process::waitpid(process::Pid::from_raw(child.as_raw()), WaitOptions::empty()));
        if let Some(known) = &mut known {
            known.remove(&child);
        }
        let (_, status) = status?.expect("who waits without end hears of one");
        Ok(status)
    }

    fn lock(&self) -> Option<MutexGuard<'_, BTreeSet<Pid>>> {
        self.known.as_ref().map(|known| known.lock().unwrap_or_else(PoisonError::into_inner))
    }

    fn reap_others(&self) {
        let Some(known) = self.lock() else { return };
        let orphans =
            crate::os::process::all().filter(|stat| stat.has_ended && stat.parent == Pid::this().as_raw());
        for pid in orphans.map(|stat| Pid::from_raw(stat.pid)).filter(|pid| !known.contains(pid)) {
            // The status of an orphan is not needed.
            let _ = waitpid(pid, Some(WaitPidFlag::WNOHANG));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::children::shell;
    use villein_model::io::Spawn;

    #[test]
    fn reaper_skips_known_children() {
        let waited = Waited { known: Some(Arc::default()), ..Waited::default() };
        let spawn = Spawn {
            command: b"exit 3".to_vec(),
            env: Vec::new(),
            unset: Vec::new(),
            stdin: Arc::default(),
            own_group: false,
        };
        let (child, _ends) = shell::start(&spawn, &waited, &[]).expect("it starts");
        while !crate::os::process::stat(child.as_raw()).expect("it is not reaped").has_ended {
            std::thread::yield_now();
        }
        // Reaping here would also take the children of other tests, which this value does not know.
        assert!(waited.lock().is_some_and(|known| known.contains(&child)));
        assert_eq!(waited.reap(child).expect("its status is there").exit_status(), Some(3));
        assert!(waited.lock().is_some_and(|known| known.is_empty()));
    }
}

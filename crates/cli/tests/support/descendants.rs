//! Kills what the agents of a test have started: guards, replicas and handlers outlive their agent by design.
//!
//! A restarted agent adopts them, so they must survive until the test ends. They are recognised by an inherited variable.

use nix::sys::signal::{SIGKILL, kill};
use nix::unistd::Pid;
use std::fs;
use std::hash::{BuildHasher, RandomState};
use std::process::Command;
use std::sync::Arc;

const VARIABLE: &str = "STARTED_BY_TEST";

/// The processes that descend from the commands which one thread has marked.
pub(crate) struct Descendants {
    id: String,
}

impl Descendants {
    /// Marks a command. Its descendants are killed once this thread has exited and all its handles are dropped.
    pub(crate) fn of(command: &mut Command) -> Arc<Descendants> {
        thread_local! {
            static OWN: Arc<Descendants> = Arc::new(Descendants { id: RandomState::new().hash_one(()).to_string() });
        }
        let own = OWN.with(Arc::clone);
        command.env(VARIABLE, &own.id);
        own
    }

    fn running(&self) -> Vec<Pid> {
        let mark = format!("{VARIABLE}={}", self.id);
        let marked = |entry: fs::DirEntry| {
            let pid = Pid::from_raw(entry.file_name().to_str()?.parse().ok()?);
            let environment = fs::read(entry.path().join("environ")).ok()?;
            String::from_utf8_lossy(&environment).contains(&mark).then_some(pid)
        };
        fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(marked).collect()
    }
}

impl Drop for Descendants {
    fn drop(&mut self) {
        // A process may start another one before the signal reaches it. The runner reports any that survives all rounds.
        for _ in 0..50 {
            let running = self.running();
            if running.is_empty() {
                return;
            }
            for pid in running {
                // It may have exited meanwhile.
                let _ = kill(pid, SIGKILL);
            }
            std::thread::sleep(std::time::Duration::from_millis(20));
        }
    }
}

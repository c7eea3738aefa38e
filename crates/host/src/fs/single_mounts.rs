//! Tells whether a file is the source of a mount, in any namespace. Replacing it would leave that mount with the old contents.
//!
//! It reads only mount tables, so a container's file system cannot block it. The kernel can still hold up such a read, so a
//! thread of its own searches. Invariant: at most one search runs, and writes wait for it only until its deadline.

use crate::limits;
use crate::os::mount_table::{MountTable, Place};
use crate::os::namespaces::{mount_table, other_namespaces};
use crate::os::worker::thread_named;
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::sync::mpsc::{Receiver, RecvTimeoutError, TryRecvError, channel};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// The mounts belong to the host, so all agents of a process share the search.
static SEARCH: Mutex<Search> = Mutex::new(Search::Idle);

/// `false` if that cannot be told. The agent's search after the write then reports the outdated copy.
pub(super) fn is_mounted(path: &Path) -> bool {
    let Ok(real) = fs::canonicalize(path) else { return false };
    let mut search = SEARCH.lock().unwrap_or_else(PoisonError::into_inner);
    search.current(Sources::find, limits::MOUNT_SEARCH).is_some_and(|sources| sources.has(&real))
}

enum Search {
    Idle,
    /// It has missed its deadline.
    Overdue(Receiver<Sources>),
    Done {
        sources: Sources,
        at: Instant,
    },
}

impl Search {
    /// Searches, unless that has just been done. `None` if the search takes too long.
    fn current(
        &mut self,
        find: impl FnOnce() -> Sources + Send + 'static,
        patience: Duration,
    ) -> Option<&Sources> {
        let is_due = match self {
            Search::Idle => true,
            // A late result may be of any age, so it only shows that a search can end again.
            Search::Overdue(result) => !matches!(result.try_recv(), Err(TryRecvError::Empty)),
            Search::Done { at, .. } => at.elapsed() >= limits::MOUNT_SEARCH_REUSE,
        };
        if is_due {
            *self = Search::run(find, patience);
        }
        match self {
            Search::Done { sources, .. } => Some(sources),
            Search::Idle | Search::Overdue(_) => None,
        }
    }

    fn run(find: impl FnOnce() -> Sources + Send + 'static, patience: Duration) -> Search {
        let (sender, result) = channel();
        // If the thread cannot start, the channel closes.
        let _ = thread_named("mounts").spawn(move || drop(sender.send(find())));
        match result.recv_timeout(patience) {
            Ok(sources) => Search::Done { sources, at: Instant::now() },
            Err(RecvTimeoutError::Timeout) => Search::Overdue(result),
            Err(RecvTimeoutError::Disconnected) => Search::Idle,
        }
    }
}

/// What is mounted anywhere, and still has its name.
#[derive(Default)]
struct Sources {
    own: MountTable,
    places: BTreeSet<Place>,
}

impl Sources {
    fn find() -> Sources {
        let others = other_namespaces().0.into_iter().map(|process| mount_table(&process));
        Sources::of(mount_table(Path::new("/proc/self")), others)
    }

    fn of(own: MountTable, others: impl Iterator<Item = MountTable>) -> Sources {
        let mut places = BTreeSet::new();
        let mut add = |table: &MountTable| {
            let attached = table.0.iter().filter(|mount| !mount.is_deleted);
            places.extend(attached.map(|mount| mount.source.clone()));
        };
        add(&own);
        others.for_each(|table| add(&table));
        Sources { own, places }
    }

    fn has(&self, real: &Path) -> bool {
        self.own.place_of(real).is_some_and(|place| self.places.contains(&place))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_attached_mount_of_the_file_itself_counts() {
        for (mount, expected) in [
            ("8:1 /etc/lb/a.conf", true),
            ("8:1 /etc/lb/a.conf//deleted", false),
            ("8:1 /etc/lb", false),
            ("8:2 /etc/lb/a.conf", false),
        ] {
            let container = MountTable::parse(format!("9 8 {mount} /inside ro\n").as_bytes());
            let sources = Sources::of(MountTable::parse(b"2 1 8:1 / / rw\n"), [container].into_iter());
            assert_eq!(sources.has(Path::new("/etc/lb/a.conf")), expected, "{mount}");
        }
    }

    #[test]
    fn hung_search_delays_one_write_and_is_repeated_once_it_ends() {
        const PATIENCE: Duration = Duration::from_mins(1);
        let (release, held) = channel::<()>();
        let hang = move || {
            let _ = held.recv();
            Sources::default()
        };
        let mut search = Search::Idle;
        assert!(search.current(hang, Duration::ZERO).is_none());
        assert!(search.current(Sources::default, PATIENCE).is_none(), "no second search starts");

        drop(release);
        let give_up = Instant::now() + PATIENCE;
        while search.current(Sources::default, PATIENCE).is_none() {
            assert!(Instant::now() < give_up, "the search stays overdue");
            std::thread::yield_now();
        }
    }
}

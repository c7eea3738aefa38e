//! Decides whether a master reads one of some files, and when that must be found out again.
//!
//! The configuration on disk is all there is to go by, and it changes during a reload. So the answer is renewed only after a
//! pause in the questions. Invariant: a master stays a reader throughout a reload, and until it is seen not to be one.

use super::root::{Inode, Root};
use super::table::Candidate;
use super::{haproxy, nginx};
use crate::limits;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::time::Instant;
use villein_model::io::processes::{Family, Gap, ProcessId};

/// The result of one search through a configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Inclusion {
    Included,
    Absent,
    /// The process has no arguments at this moment, or its main file is missing.
    Unknown,
}

#[derive(Debug, Default)]
pub(super) struct Inclusions {
    /// By the master and the paths in the question.
    answers: BTreeMap<(ProcessId, Vec<Vec<u8>>), Answer>,
    builds: nginx::Builds,
}

#[derive(Debug)]
struct Answer {
    reads: bool,
    /// The files at the time of the search; `None` for a missing one.
    inodes: Vec<Option<Inode>>,
    asked_at: Instant,
}

impl Inclusions {
    pub(super) fn retain(&mut self, living: &BTreeSet<ProcessId>, now: Instant) {
        self.answers
            .retain(|(id, _), answer| living.contains(id) && now < answer.asked_at + limits::READER_MEMORY);
    }

    pub(super) fn reads(&mut self, master: &Candidate, paths: &[Vec<u8>], now: Instant) -> Result<bool, Gap> {
        let key = (master.id, paths.to_vec());
        // A file that has just been created or replaced may have become part of the configuration.
        if let Some(answer) = self.answers.get_mut(&key)
            && now < answer.asked_at + limits::READER_PAUSE
            && (answer.reads || answer.inodes == inodes_of(paths))
        {
            answer.asked_at = now;
            return Ok(answer.reads);
        }

        let inodes = inodes_of(paths);
        let was_reader = self.answers.get(&key).is_some_and(|answer| answer.reads);
        let reads = match self.search(master, &inodes.iter().flatten().copied().collect())? {
            Inclusion::Included => true,
            // The search cannot find a file that is missing, or is replaced meanwhile.
            Inclusion::Absent => was_reader && (inodes.contains(&None) || inodes != inodes_of(paths)),
            Inclusion::Unknown if was_reader => true,
            Inclusion::Unknown => return Ok(false),
        };
        self.answers.insert(key, Answer { reads, inodes, asked_at: now });
        Ok(reads)
    }

    fn search(&mut self, master: &Candidate, wanted: &BTreeSet<Inode>) -> Result<Inclusion, Gap> {
        let Some(mut root) = Root::of(master.id)? else { return Ok(Inclusion::Unknown) };
        if master.args.is_empty() {
            return Ok(Inclusion::Unknown);
        }

        match master.family {
            Family::Nginx => match self.builds.main_file(master)? {
                Some(main) => nginx::search(&mut root, &main, wanted),
                None => Ok(Inclusion::Unknown),
            },
            Family::HaProxy => {
                let arguments = haproxy::Arguments::parse(&master.args);
                let inside = arguments.search(&mut root, wanted)?;
                // Without a master, the process that has read the files is the one that enters HAProxy's `chroot`.
                match Root::before_chroot(master.id)? {
                    Some(mut outer) if inside != Inclusion::Included => arguments.search(&mut outer, wanted),
                    _ => Ok(inside),
                }
            }
        }
    }
}

fn inodes_of(paths: &[Vec<u8>]) -> Vec<Option<Inode>> {
    paths.iter().map(|path| fs::metadata(OsStr::from_bytes(path)).ok().as_ref().map(Inode::of)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fs::files::tests::TempDir;
    use std::time::Duration;

    /// This process, with the title of a master whose main file is `main`.
    fn master(dir: &TempDir) -> Candidate {
        let args = vec![format!("nginx: master process nginx -c {}", dir.at("main").display()).into_bytes()];
        let id = ProcessId { pid: std::process::id(), start: 0 };
        Candidate { id, parent: 1, family: Family::Nginx, name: "nginx".into(), age: Duration::ZERO, args }
    }

    #[test]
    fn reader_stays_one_until_a_later_reload_finds_the_include_gone() {
        let dir = TempDir::new();
        let paths = [dir.at("a.conf").as_os_str().as_bytes().to_vec()];
        let (mut inclusions, mut now) = (Inclusions::default(), Instant::now());
        let mut reads_after = |pause| {
            now += pause;
            inclusions.reads(&master(&dir), &paths, now).expect("the files are ours")
        };

        dir.with("main", "include *.conf;");
        assert!(!reads_after(Duration::ZERO));
        dir.with("a.conf", "");
        assert!(reads_after(Duration::ZERO), "a new file is noticed at once");

        for name in ["a.conf", "main"] {
            fs::rename(dir.at(name), dir.at("away")).expect("it is there");
            assert!(reads_after(limits::READER_PAUSE), "without {name}");
            fs::rename(dir.at("away"), dir.at(name)).expect("it is there");
        }

        dir.with("main", "# include *.conf;");
        assert!((0..5).all(|_| reads_after(limits::READER_PAUSE / 2)));
        assert!(!reads_after(limits::READER_PAUSE));
    }
}

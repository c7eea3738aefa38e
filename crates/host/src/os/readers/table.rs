//! Lists the processes that are HAProxy or nginx by their name and their executable.
//!
//! A look reads the directory `/proc`, but not the files of every process. Any process may still call exec, and a young one
//! is likely to, so each is read again after a tenth of its age. Invariant: a process that reuses a PID is read at once.

use super::procfs;
use crate::limits;
use crate::os::process::Stat;
use nix::time::{ClockId, clock_gettime};
use std::collections::HashMap;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::DirEntryExt;
use std::time::Duration;
use std::{fs, io};
use villein_model::io::processes::{Family, Gap, ProcessId};

/// The beginnings of the programs' names.
const NAMES: [(&str, Family); 4] = [
    ("haproxy", Family::HaProxy),
    ("nginx", Family::Nginx),
    ("openresty", Family::Nginx),
    ("angie", Family::Nginx),
];

/// The unit of times in `/proc/PID/stat`, on every architecture that Rust supports.
const TICK_MS: u64 = 10;

/// A living process of one of the programs.
#[derive(Clone, Debug)]
pub(super) struct Candidate {
    pub(super) id: ProcessId,
    pub(super) parent: u32,
    pub(super) family: Family,
    pub(super) name: Vec<u8>,
    pub(super) age: Duration,
    /// Empty during exec and exit. nginx replaces them with one title.
    pub(super) args: Vec<Vec<u8>>,
}

impl Candidate {
    /// Another name means another program, such as an exporter or a controller.
    pub(super) fn is_child_of(&self, other: &Candidate) -> bool {
        self.parent == other.id.pid && self.name == other.name
    }

    pub(super) fn children<'a>(&'a self, all: &'a [Candidate]) -> impl Iterator<Item = &'a Candidate> {
        all.iter().filter(move |process| process.is_child_of(self))
    }
}

#[derive(Debug, Default)]
pub(super) struct Table {
    /// The other processes, by PID.
    ignored: HashMap<u32, Ignored>,
}

#[derive(Clone, Copy, Debug)]
struct Ignored {
    /// The inode of its directory, which the listing has. Another process with this PID gets another one.
    inode: u64,
    /// Time since the boot.
    until: Duration,
}

enum Finding {
    Candidate(Candidate),
    Other {
        age: Duration,
    },
    /// It has ended, or is in a state that does not last.
    Nothing,
}

impl Table {
    /// Returns the candidates in the order of their IDs.
    pub(super) fn scan(&mut self) -> Result<Vec<Candidate>, Gap> {
        let uptime: Duration = clock_gettime(ClockId::CLOCK_BOOTTIME).map_err(|_| Gap::Unanswered)?.into();
        let entries = fs::read_dir("/proc").map_err(|error| {
            if procfs::is_absent(&error) { Gap::HiddenProcesses } else { Gap::Unanswered }
        })?;

        let mut ignored = HashMap::with_capacity(self.ignored.len());
        let mut candidates = Vec::new();
        let mut gap = None;
        for entry in entries {
            let entry = entry.map_err(|_| Gap::Unanswered)?;
            let Some(pid) = entry.file_name().to_str().and_then(|name| name.parse().ok()) else { continue };
            let inode = entry.ino();
            if let Some(known) =
                self.ignored.get(&pid).filter(|known| known.inode == inode && uptime < known.until)
            {
                ignored.insert(pid, *known);
                continue;
            }

            match inspect(pid, uptime) {
                Ok(Finding::Candidate(candidate)) => candidates.push(candidate),
                Ok(Finding::Other { age }) => {
                    ignored.insert(
                        pid,
                        Ignored { inode, until: uptime + limits::PROCESS_RECHECK.min(age / 10) },
                    );
                }
                Ok(Finding::Nothing) => {}
                // The scan goes on, so that the next one is cheap for an agent that is always refused.
                Err(why) => gap = Some(why),
            }
        }

        self.ignored = ignored;
        candidates.sort_by_key(|candidate| candidate.id);
        gap.map_or(Ok(candidates), Err)
    }
}

fn inspect(pid: u32, uptime: Duration) -> Result<Finding, Gap> {
    let text = match procfs::read_path(&format!("/proc/{pid}/stat")) {
        Ok(text) => text,
        Err(error) if procfs::is_absent(&error) => return Ok(Finding::Nothing),
        // `hidepid` hides even the name. The observation has a gap for that.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            return Ok(Finding::Other { age: uptime });
        }
        Err(_) => return Err(Gap::Unanswered),
    };
    let (Some(stat), Some(name)) = (Stat::parse(&String::from_utf8_lossy(&text)), name_in(&text)) else {
        return Ok(Finding::Nothing);
    };
    let age = uptime.saturating_sub(Duration::from_millis(stat.started.saturating_mul(TICK_MS)));
    let Some(family) = family_of(name).filter(|_| !stat.has_ended) else { return Ok(Finding::Other { age }) };

    // The executable counts too, because a script such as `haproxy-start` has a similar name.
    let id = ProcessId { pid, start: stat.started };
    let Some(executable) = procfs::link(id, "exe")? else { return Ok(Finding::Nothing) };
    if family_of(executable.file_name().unwrap_or_default().as_bytes()) != Some(family) {
        return Ok(Finding::Other { age });
    }

    let Some(line) = procfs::read(id, "cmdline")? else { return Ok(Finding::Nothing) };
    let args = line.split(|byte| *byte == 0).filter(|arg| !arg.is_empty()).map(<[u8]>::to_vec).collect();
    Ok(Finding::Candidate(Candidate {
        id,
        parent: stat.parent as u32,
        family,
        name: name.to_vec(),
        age,
        args,
    }))
}

/// The name in `PID (NAME) STATE ...`, which may contain any character.
fn name_in(stat: &[u8]) -> Option<&[u8]> {
    let open = stat.iter().position(|byte| *byte == b'(')?;
    let close = stat.iter().rposition(|byte| *byte == b')')?;
    stat.get(open + 1..close)
}

fn family_of(name: &[u8]) -> Option<Family> {
    NAMES.iter().find(|(start, _)| name.starts_with(start.as_bytes())).map(|(_, family)| *family)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    #[test]
    fn ignored_process_is_read_again_when_its_pid_is_reused() {
        let pid = std::process::id();
        let mut table = Table::default();
        // The HAProxy of another user may cause a gap, which changes nothing here.
        let _ = table.scan();
        let inode = table.ignored[&pid].inode;

        table.ignored.insert(pid, Ignored { inode: inode + 1, until: Duration::MAX });
        let _ = table.scan();
        assert!(table.ignored[&pid].until < Duration::MAX);
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn any_name_is_found(name: Vec<u8>) {
            let stat = [b"7 (", &name[..], b") S 1 7"].concat();
            prop_assert_eq!(name_in(&stat), Some(&name[..]));
            prop_assert!(name_in(&name).is_none_or(|inner| inner.len() < name.len()));
        }
    }
}

//! Runs plans that were saved in files.
//!
//! Invariant: a run passes only if it has checked at least one plan.

use super::plan::Plan;
use super::run::{Coverage, Outcome};
use super::{Options, run};
use crate::campaign::Verdict;
use crate::say;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// Runs the plan in a file, or all plans in a directory, and returns whether every rule held.
pub(super) fn check(path: &Path, options: &Options, is_traced: bool) -> bool {
    let unreadable = |path: &Path, error: io::Error| format!("cannot read {}: {error}", path.display());
    let (mut verdict, mut coverage) = (Verdict::default(), Coverage::default());
    let failure = |file: &PathBuf| match read(file) {
        Ok(plan) => {
            let plan = options.narrow(plan);
            if let Err(why) = options.check_numbers(&plan) {
                return Some(format!("{} {why}", file.display()));
            }

            let Outcome { violation, coverage: covered, .. } = run::run(&plan, is_traced);
            coverage.extend(covered);
            verdict.add(plan.roles.len(), violation.is_some());
            Some(format!("{}: {}", file.display(), violation?))
        }
        Err(error) => Some(unreadable(file, error)),
    };
    let failures = match files(path) {
        Ok(files) => files.iter().filter_map(failure).collect(),
        Err(error) => vec![unreadable(path, error)],
    };
    say::line(if failures.is_empty() { verdict.text("hosts") } else { failures.join("\n") });
    if failures.is_empty() {
        options.caveats(&coverage).iter().for_each(say::line);
    }
    failures.is_empty()
}

fn files(path: &Path) -> io::Result<Vec<PathBuf>> {
    if !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let mut files = fs::read_dir(path)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    files.sort();
    if files.is_empty() { Err(io::Error::other("the directory has no plans")) } else { Ok(files) }
}

fn read(file: &Path) -> io::Result<Plan> {
    Ok(Plan::decode(&fs::read_to_string(file)?)?)
}

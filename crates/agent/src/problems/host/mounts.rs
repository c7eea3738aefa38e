//! The problems of generated files that a container has as a mount of its own.

use crate::features::files::Report;
use villein_core::text::Text;
use villein_model::io::mounts::{MountGap, MountedCopy};
use villein_model::problem::{Code, Problem, listed};
use villein_model::remedy;

pub(super) fn problems(files: Report<'_>) -> impl Iterator<Item = Problem> {
    files.mounted().filter_map(|(path, copies)| {
        let holders = holders(copies)?;
        let problem =
            Problem::new(Code::FileCopyOutdated, &format!("outdated in {holders}"), remedy::replaced_mount());
        Some(problem.because("it is mounted there as a single file, and was replaced since").of(path))
    })
}

/// What only `doctor` says. A host without a container engine has no reason to expect mounts that it cannot see.
pub(crate) fn notes(files: Report<'_>, has_containers: bool) -> Vec<Problem> {
    let why = match files.mount_gap() {
        Some(MountGap::HiddenProcesses) if has_containers => Some("the agent cannot see their processes"),
        Some(MountGap::TooMany) => Some("this host has too many processes or containers to search them all"),
        _ => None,
    };
    let unseen = why.map(|why| {
        let what = "may be outdated in containers that mount them as single files";
        Problem::new(Code::FileMountsUnseen, what, remedy::unseen_mounts()).because(why)
    });
    unseen.into_iter().collect()
}

/// Names those whose copy is outdated; `None` if there are none.
fn holders(copies: &[MountedCopy]) -> Option<String> {
    let copies = copies.iter().filter(|copy| copy.is_outdated());
    let names: Vec<Text> = copies.map(|copy| copy.holder.as_str().into()).collect();
    (!names.is_empty()).then(|| listed(&names))
}

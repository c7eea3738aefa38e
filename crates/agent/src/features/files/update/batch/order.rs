//! The order in which the files of a batch change.
//!
//! Invariant: a file that lists a mirrored directory names no file that is missing there, after any step of any pass. So
//! mirrored files appear before it changes, and disappear afterwards.

use super::{Backing, Batch, Cause, File, Role};
use crate::features::files::loaded::mentions;
use crate::features::files::update::steps::{Part, Standing, Trust};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Turn {
    First,
    Usual,
    Last,
}

impl Batch {
    pub(in crate::features::files::update) fn next_to_write(&self) -> Option<usize> {
        self.first_by(|file| Some(file.turn(file.next.as_ref()?.contents.is_some())))
    }

    /// A backup that outlasts a crash may be restored without the others, so backups go in the same order.
    pub(in crate::features::files::update) fn next_to_clean(&self) -> Option<usize> {
        self.first_by(|file| {
            let has_backup = matches!(file.backing, Backing::Unused | Backing::Due(_));
            has_backup.then(|| file.turn(file.contents.is_some()))
        })
    }

    /// The next file to restore or to put back. Those that must stay as they are fail on the way.
    pub(in crate::features::files::update) fn next_to_swap(&mut self, cause: &Cause) -> Option<usize> {
        loop {
            let at = self.next_to_write()?;
            if !self.would_break_listing(&self.files[at]) {
                return Some(at);
            }
            self.files[at]
                .give_up(cause, "it stays, because a file would otherwise list one that is missing");
        }
    }

    /// Puts off the removal of mirrored files if a file that may list them keeps its contents.
    pub(in crate::features::files::update) fn keep_listed(&mut self) {
        if self.of_part(Part::Listing).all(|file| file.outcome.change.is_ok()) {
            return;
        }
        for file in self.files.iter_mut().filter(|file| file.is_mirrored_removal()) {
            file.next = None;
            if !matches!(file.backing, Backing::Due(_)) {
                file.role = Role::Bystander;
            }
        }
    }

    fn would_break_listing(&self, file: &File) -> bool {
        let is_stuck = |file: &File| matches!(file.backing, Backing::Needed);
        if file.target.part == Part::Listing {
            return self.of_part(Part::Mirrored).any(|other| is_stuck(other) && other.contents.is_none());
        }

        // A listing that a rollback has brought back has no earlier contents, so it may still name a new file.
        let path = file.target.plan.path.as_os_str().as_encoded_bytes();
        let names_it = |listing: &File| listing.contents.as_deref().is_some_and(|text| mentions(text, path));
        file.is_mirrored_removal()
            && self.of_part(Part::Listing).any(|listing| is_stuck(listing) || names_it(listing))
    }

    fn of_part(&self, part: Part) -> impl Iterator<Item = &File> {
        self.files.iter().filter(move |file| file.target.part == part)
    }

    fn first_by(&self, turn: impl Fn(&File) -> Option<Turn>) -> Option<usize> {
        let turns = self.files.iter().enumerate().filter_map(|(at, file)| Some((turn(file)?, at)));
        turns.min().map(|(_, at)| at)
    }
}

impl File {
    /// Whether it is written as soon as it has passed its check, because the checks of later files may need it. A stopped
    /// program must not find suspect contents, so those wait for the examination.
    pub(in crate::features::files::update) fn is_written_early(&self) -> bool {
        self.target.part == Part::Mirrored
            && self.contents.is_none()
            && self.next.is_some()
            && self.trust != Trust::Suspect
    }

    pub(in crate::features::files::update) fn standing(&self) -> Standing {
        match (&self.contents, &self.backing) {
            _ if !self.was_read => Standing::Unknown,
            (None, _) => Standing::Absent,
            (Some(_), Backing::Due(None)) => Standing::Provisional,
            (Some(_), _) => Standing::Present,
        }
    }

    fn is_mirrored_removal(&self) -> bool {
        self.target.part == Part::Mirrored && self.next.as_ref().is_some_and(|next| next.contents.is_none())
    }

    fn turn(&self, exists_afterwards: bool) -> Turn {
        match self.target.part {
            Part::Mirrored if exists_afterwards => Turn::First,
            Part::Mirrored => Turn::Last,
            Part::Alone | Part::Directory | Part::Listing => Turn::Usual,
        }
    }
}

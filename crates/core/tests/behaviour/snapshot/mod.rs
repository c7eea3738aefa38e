//! The snapshot file, and what a node restores from it.

mod corruption;
mod delivered_events;
mod failed_members_and_seeds;
mod failure_reports;
mod full_disk;
mod leave;
mod long_drained_text;
mod rejoin;
mod restored_members;
mod restored_restarts;
mod writing;

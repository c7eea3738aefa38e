//! Starts the file operations of an update, and judges the end of its commands.

use super::update::Target;
use crate::cx::Cx;
use crate::cx::child::Command;
use crate::cx::child::output::explained;
use crate::cx::child::timeout::redacted;
use crate::cx::ids::FileOwner;
use crate::io::Overwrite;
use std::path::PathBuf;
use villein_model::io::{ChildStatus, FileContents, FileId, FileOp};

/// Judges the end of a file's `check` or `reload`.
pub(super) fn command_result(
    command: &Command,
    status: &ChildStatus,
    output: &[u8],
    has_values: bool,
) -> Result<(), String> {
    command.outcome(status).map_err(|ending| {
        if has_values {
            format!("{ending}; its output is hidden, because it may quote a value")
        } else {
            explained(ending, &redacted(status, output))
        }
    })
}

/// Has the driver work on a file that gets the ownership of this target.
pub(super) fn start_operation(
    owner: FileOwner,
    path: PathBuf,
    op: FileOp<'_>,
    like: Option<&Target>,
    cx: &mut Cx<'_>,
) -> FileId {
    let id = cx.ids.new_file(owner);
    let ownership = like.and_then(|target| target.ownership.clone());
    match (op, ownership) {
        (FileOp::Replace { old: Some(old), new, .. }, ownership)
            if like.is_some_and(|target| target.is_in_place) =>
        {
            let change = Overwrite {
                old: FileContents(old.0.to_vec()),
                new: FileContents(new.0.to_vec()),
                is_owned: ownership.is_some_and(|ownership| ownership.has_owner()),
            };
            cx.out.overwrite_file(id, path, change);
        }
        (_, Some(ownership)) => cx.out.file_as(id, path, op, ownership),
        (_, None) => cx.out.file(id, path, op),
    }
    id
}

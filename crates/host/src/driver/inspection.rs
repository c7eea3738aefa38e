//! Looks at files for the agent, without changing them. It runs on a thread, because a disk may hang.

use super::{exposure, mounts};
use crate::fs::files;
use crate::fs::path::Dir;
use crate::preflight::{reload, review};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use villein_agent::io::Input;
use villein_config::File;
use villein_model::io::preflight::{PreflightRequest, ReviewRequest};
use villein_model::io::secret_files::SecretFiles;

#[derive(Debug)]
pub(super) enum Inspection {
    /// Whether the files at these paths could be written.
    Writable(Vec<Vec<u8>>),
    /// The names in a directory.
    Directory(PathBuf),
    /// Which of these files give their secrets to every user.
    Exposure(SecretFiles),
    /// Which containers have these files as mounts of their own.
    Mounts(Vec<Vec<u8>>),
    /// What the configuration on disk would do, with these flags of the agent.
    Preflight(PreflightRequest, Arc<File>),
    /// What that configuration holds.
    Review(ReviewRequest, Arc<File>),
}

impl Inspection {
    pub(super) fn perform(self) -> Input<'static> {
        match self {
            Inspection::Exposure(files) => Input::Inspected(exposure::find(&files).into()),
            Inspection::Mounts(paths) => Input::Mounts(mounts::find(&paths).into()),
            Inspection::Preflight(request, flags) => Input::Preflighted(reload::run(&request, &flags).into()),
            Inspection::Review(request, flags) => Input::Reviewed(review::run(&request, &flags).into()),
            Inspection::Writable(paths) => {
                let error = |path: Vec<u8>| {
                    let why = files::check_access(Path::new(OsStr::from_bytes(&path))).err()?;
                    Some((path, why))
                };
                Input::Unwritable(paths.into_iter().filter_map(error).collect())
            }
            Inspection::Directory(directory) => {
                let entries =
                    Dir::open(&directory).and_then(|dir| dir.names()).into_iter().flatten().flatten();
                let mut names: Vec<String> =
                    entries.map(|name| name.to_string_lossy().into_owned()).collect();
                names.sort();
                Input::DirectoryListed(names)
            }
        }
    }
}

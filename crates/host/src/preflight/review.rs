//! Reads the configuration as the next start would, so that the agent can warn of what waits there.
//!
//! Invariant: it only reads, and opens no pipe or device as a configuration file.

use crate::fs::files::{open_regular, read_config, read_opened};
use crate::limits;
use crate::net::interface;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use villein_agent::Agent;
use villein_config::File;
use villein_model::io::FileContents;
use villein_model::io::preflight::{Review, ReviewRequest, StoredRefusal};

pub(crate) fn run(request: &ReviewRequest, flags: &File) -> Review {
    let paths: Vec<PathBuf> = request.paths.iter().map(|path| OsStr::from_bytes(path).into()).collect();
    // Reading a pipe would take away what its writer has meant for a reload.
    if paths.iter().any(|path| path.metadata().is_ok_and(|found| !found.is_file() && !found.is_dir())) {
        return Review::Skipped;
    }

    match read_config(&paths) {
        Ok(read) if interface::check(&read.files, flags).is_ok() => Review::Read {
            files: read.files,
            templates: request
                .templates
                .iter()
                .filter_map(|path| Some((path.clone(), template(path)?)))
                .collect(),
        },
        _ => Review::Refused,
    }
}

/// The record of a refusal that an earlier run has left, with the templates on disk; `None` if there is none.
pub(crate) fn stored_refusal(agent: &Agent) -> Option<StoredRefusal> {
    let path = agent.refusal_file().filter(|path| path.exists())?;
    let file =
        read_opened(open_regular(&path), &path, limits::SHARED_FILE).ok().flatten().unwrap_or_default();

    let paths = agent.templates().map(|path| path.as_os_str().as_bytes());
    let templates = paths.filter_map(|path| Some((path.to_vec(), template(path)?))).collect();
    Some(StoredRefusal { file: FileContents(file), templates })
}

fn template(path: &[u8]) -> Option<FileContents> {
    let path = Path::new(OsStr::from_bytes(path));
    read_opened(open_regular(path), path, limits::FILE).ok()?.map(FileContents)
}

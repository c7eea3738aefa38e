//! Finds the files with secrets that every user can read, for `doctor -security`.
//!
//! Invariants: a path that cannot be inspected is reported, and no reason quotes the contents of a file.

use crate::fs::files;
use crate::fs::path::Dir;
use crate::preflight::warnings::exposed_secret;
use std::ffi::OsStr;
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use villein_agent::internal::config::decoder::decode;
use villein_agent::internal::io::{ExposedFiles, SecretFiles};
use villein_agent::io::FileOp;
use villein_rpc::system::os_words;

pub(super) fn find(request: &SecretFiles) -> ExposedFiles {
    let mut found = ExposedFiles { id: request.id, ..ExposedFiles::default() };

    for path in request.config.iter().map(|path| Path::new(OsStr::from_bytes(path))) {
        match fs::metadata(path).and_then(|_| files::config_files(path).map_err(io::Error::other)) {
            Ok(listing) => {
                for file in &listing.files {
                    record(&mut found, file, is_config_exposed(file));
                }
            }
            Err(error) => record(&mut found, path, Err(error)),
        }
    }
    for path in request.private.iter().map(|path| Path::new(OsStr::from_bytes(path))) {
        record(&mut found, path, is_exposed(path));
    }
    found
}

fn record(found: &mut ExposedFiles, path: &Path, is_exposed: io::Result<bool>) {
    // The remedy is not run in the agent's working directory.
    let path = std::path::absolute(path).as_deref().unwrap_or(path).as_os_str().as_bytes().to_vec();
    match is_exposed {
        // A TLS key may be a generated file too.
        Ok(true) if !found.readable.contains(&path) => found.readable.push(path),
        Err(error) if error.kind() != ErrorKind::NotFound => found.failed.push((path, os_words(&error))),
        _ => {}
    }
}

fn is_config_exposed(path: &Path) -> io::Result<bool> {
    if !is_public_file(path)? {
        return Ok(false);
    }

    let bytes = files::work_on(path, FileOp::Read).map_err(io::Error::other)?.ok_or(ErrorKind::NotFound)?;
    let decoded = decode(&bytes).map_err(|_| io::Error::other("it is not a valid configuration"))?;
    Ok(exposed_secret(path, &decoded.file).is_some())
}

/// A directory is exposed if any file in it is.
fn is_exposed(path: &Path) -> io::Result<bool> {
    if !fs::metadata(path)?.is_dir() {
        return is_public_file(path);
    }

    for name in Dir::open(path)?.names()? {
        match is_public_file(&path.join(name?)) {
            Ok(false) => {}
            // The replica renames its files while it runs.
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            result => return result,
        }
    }
    Ok(false)
}

/// Pipes, devices and empty files store nothing.
fn is_public_file(path: &Path) -> io::Result<bool> {
    let found = fs::metadata(path)?;
    Ok(found.is_file() && found.len() > 0 && files::is_world_readable(path))
}

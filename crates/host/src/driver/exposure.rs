//! Finds the files with secrets that every user can read, and a configuration that every user can change, for `doctor -security`.
//!
//! Invariants: a path that cannot be inspected is reported, and no reason quotes the contents of a file.

use crate::fs::files;
use crate::fs::path::Dir;
use crate::preflight::warnings::exposed_secret;
use std::ffi::OsStr;
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use villein_config::decoder::decode;
use villein_model::io::FileOp;
use villein_model::io::secret_files::{InspectedFiles, SecretFiles};
use villein_rpc::reload::{CONFIG_DIR, PRIVATE_COPIES};
use villein_rpc::system::os_words;

/// Bits of a file's mode.
const OTHERS_ENTER: u32 = 0o001;
const OTHERS_WRITE: u32 = 0o002;
const STICKY: u32 = 0o1000;

pub(super) fn find(request: &SecretFiles) -> InspectedFiles {
    let mut found = InspectedFiles { id: request.id, ..InspectedFiles::default() };

    for path in request.config.iter().map(|path| Path::new(OsStr::from_bytes(path))) {
        inspect_config(path, &mut found);
        if path == Path::new(PRIVATE_COPIES) {
            inspect_originals(Path::new(CONFIG_DIR), &mut found);
        }
    }
    for path in request.private.iter().map(|path| Path::new(OsStr::from_bytes(path))) {
        record(&mut found, path, is_exposed(path));
    }
    found
}

fn inspect_config(path: &Path, found: &mut InspectedFiles) {
    let listing = fs::metadata(path).and_then(|_| files::config_files(path).map_err(io::Error::other));
    let listed = match listing {
        Ok(listing) => listing.files,
        Err(error) => return record(found, path, Err(error)),
    };
    for file in &listed {
        record(found, file, is_config_exposed(file));
    }

    for part in listed.iter().map(PathBuf::as_path).chain([path]).filter_map(world_writable_part) {
        let part = part.into_os_string().into_vec();
        if !found.writable.contains(&part) {
            found.writable.push(part);
        }
    }
}

/// Inspects the files that the operator edits, of which the agent reads private copies.
fn inspect_originals(directory: &Path, found: &mut InspectedFiles) {
    match fs::metadata(directory) {
        Ok(metadata) if metadata.mode() & OTHERS_ENTER != 0 => inspect_config(directory, found),
        // The agent may be unable to list it, but no other user reaches its files.
        Ok(_) => {}
        Err(error) => {
            found.failed.push((directory.as_os_str().as_bytes().to_vec(), os_words(&error)));
        }
    }
}

/// The path itself or a directory above it, if every user can change the path's contents through that.
fn world_writable_part(path: &Path) -> Option<PathBuf> {
    let path = fs::canonicalize(path).ok()?;
    let parts: Vec<&Path> = path.ancestors().collect();
    for part in parts.into_iter().rev() {
        let metadata = fs::metadata(part).ok()?;
        if !metadata.is_file() && (!metadata.is_dir() || metadata.mode() & OTHERS_ENTER == 0) {
            return None;
        }
        // In a sticky directory, users can add files, but cannot replace those of others.
        if metadata.mode() & OTHERS_WRITE != 0 && (part == path || metadata.mode() & STICKY == 0) {
            return Some(part.to_owned());
        }
    }
    None
}

fn record(found: &mut InspectedFiles, path: &Path, is_exposed: io::Result<bool>) {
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fs::files::tests::TempDir;
    use std::os::unix::fs::PermissionsExt;

    /// The names of the readable and of the writable paths, for a key file in a directory with these modes.
    fn inspect(directory_mode: u32, file_mode: u32) -> [String; 2] {
        let outer = TempDir::new();
        fs::create_dir(outer.at("etc")).expect("it can be made");
        let file = outer.with("etc/key.json", r#"{"kv_keys": [{"key": "MDEyMzQ1Njc4OWFiY2RlZg=="}]}"#);
        for (path, mode) in [(outer.path(), 0o755), (&outer.at("etc"), directory_mode), (&file, file_mode)] {
            fs::set_permissions(path, fs::Permissions::from_mode(mode)).expect("it is ours");
        }

        let mut found = InspectedFiles::default();
        inspect_originals(&outer.at("etc"), &mut found);
        assert_eq!(found.failed, []);
        [found.readable, found.writable].map(|paths| {
            let names =
                paths.iter().filter_map(|path| Path::new(OsStr::from_bytes(path)).file_name()?.to_str());
            names.collect::<Vec<_>>().join(" ")
        })
    }

    #[test]
    fn originals_are_exposed_by_their_modes_and_those_of_their_directory() {
        assert_eq!(inspect(0o755, 0o600), ["", ""]);
        assert_eq!(inspect(0o755, 0o644), ["key.json", ""]);
        assert_eq!(inspect(0o755, 0o602), ["", "key.json"]);
        assert_eq!(inspect(0o777, 0o600), ["", "etc"]);
        assert_eq!(inspect(0o1777, 0o600), ["", "etc"]);
        assert_eq!(inspect(0o750, 0o666), ["", ""]);
    }

    #[test]
    fn missing_originals_are_not_examined() {
        let mut found = InspectedFiles::default();
        inspect_originals(&TempDir::new().at("etc"), &mut found);
        assert_eq!(found.failed.len(), 1);
    }
}

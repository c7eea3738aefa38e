//! Reads the configuration for `villein reload`, and finds what `validate` would say of it but not of the running one.
//!
//! It runs in the agent's process, and so with the agent's privileges. Invariant: nothing is changed.

use super::validate::diagnose;
use super::{floating, lints};
use crate::fs::files::{ConfigRead, read_config};
use crate::net::interface;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use villein_config::File;
use villein_config::decoder::{Problem, decode};
use villein_config::diagnostic::{Diagnostic, Severity};
use villein_config::lint::check::never_failing;
use villein_config::lists::Lists;
use villein_config::origins::Origins;
use villein_model::io::ConfigFile;
use villein_model::io::preflight::{Preflight, PreflightRequest, SettingError};
use villein_rpc::reload::{PRIVATE_COPIES, STAGED};

/// `Err` is the message for the operator.
pub(crate) fn run(request: &PreflightRequest, flags: &File) -> Result<Preflight, String> {
    let ConfigRead { files, passed_over } = match &request.given {
        Some(files) => ConfigRead { files: files.clone(), passed_over: Vec::new() },
        None => read(request)?,
    };
    interface::check(&files, flags)?;

    let log_lines = lints::lines(&files, flags);
    let mut preflight = Preflight { warnings: passed_over, log_lines, ..Preflight::default() };
    // Of a file that cannot be decoded, the agent gives the error.
    if let Some((proposed, current)) = origins(&files, flags).zip(origins(&request.current, flags)) {
        let mut current = current.merged();
        Lists::decode(&request.current_lists.0).apply(&mut current);
        compare(&proposed, &current, &mut preflight);
    }
    Ok(Preflight { files, ..preflight })
}

fn read(request: &PreflightRequest) -> Result<ConfigRead, String> {
    let staged = Path::new(PRIVATE_COPIES).join(STAGED);
    let mut paths: Vec<PathBuf> = request.paths.iter().map(|path| OsStr::from_bytes(path).into()).collect();
    for path in paths.iter_mut().filter(|path| request.is_staged && *path == Path::new(PRIVATE_COPIES)) {
        path.clone_from(&staged);
    }

    let mut read = read_config(&paths)?;
    for file in &mut read.files {
        if let Ok(name) = Path::new(&file.path).strip_prefix(&staged) {
            file.path = Path::new(PRIVATE_COPIES).join(name).display().to_string();
        }
    }
    Ok(read)
}

fn origins(files: &[ConfigFile], flags: &File) -> Option<Origins> {
    let decoded = files.iter().map(|file| Some((file.path.clone(), decode(&file.bytes).ok()?)));
    Some(Origins::new(decoded.collect::<Option<_>>()?, flags))
}

fn compare(origins: &Origins, current: &File, preflight: &mut Preflight) {
    let proposed = origins.merged();
    preflight.obstacles = floating::obstacles(&proposed, current);

    // A new check that cannot fail would send traffic to a broken instance, and nothing would ever report that.
    let mut useless_checks = never_failing(&proposed);
    for (_, running) in never_failing(current) {
        if let Some(at) = useless_checks.iter().position(|(_, text)| *text == running) {
            useless_checks.remove(at);
        }
    }

    let known = findings(current, None);
    for (found, text) in findings(&proposed, Some(origins)) {
        // An entry that is inserted changes the keys of those after it, but not their reasons.
        let is_known =
            known.iter().any(|(old, _)| old.reason == found.reason && old.severity == found.severity);
        let is_obstacle = !preflight.obstacles.is_empty() && found.key.contains("].addresses[");
        // The preview cannot try a file's `reload`, and without it the service would stop following the file.
        let breaks_reload = found.key.ends_with("].reload") && found.reason.starts_with("cannot run");
        let severity = if breaks_reload { Severity::Error } else { found.severity };
        match severity {
            Severity::Warning if useless_checks.iter().any(|(key, _)| *key == found.key) => {
                preflight.errors.push(SettingError { key: found.key, text, is_fatal: false });
            }
            Severity::Fatal | Severity::Error if !is_known => {
                let is_fatal = found.severity == Severity::Fatal;
                preflight.errors.push(SettingError { key: found.key, text, is_fatal });
            }
            Severity::Info if is_known => {}
            Severity::Warning if is_obstacle => {}
            _ => preflight.warnings.push(text),
        }
    }
}

/// All diagnostics, each with its line for the operator if there are `origins`.
fn findings(file: &File, origins: Option<&Origins>) -> Vec<(Diagnostic, String)> {
    let diagnostics = diagnose(file, true);
    let mut all = Vec::new();
    for found in diagnostics.settings {
        let text = origins.map_or_default(|origins| origins.told(found.clone().into()));
        all.push((found, text));
    }
    for (path, found) in diagnostics.state_files {
        all.extend(found.into_iter().map(|found| (found.clone(), Problem::from(found).in_file(&path))));
    }
    all
}

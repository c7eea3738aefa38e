//! Checks the files of `tls` for `validate`. An error stops `systemctl reload`, so only the operator's own files can cause one.

use crate::fs::path::is_below_other_user;
use crate::net::tls_server;
use std::path::PathBuf;
use villein_config::File;
use villein_config::diagnostic::{Diagnostic, Severity};

pub(super) fn diagnose(config: &File) -> Vec<Diagnostic> {
    let is_generated = |path: &PathBuf| {
        config.files.iter().any(|file| {
            let own = if file.prefix.is_some() { path.parent() } else { Some(path.as_path()) };
            own.is_some() && file.path.as_deref() == own
        })
    };

    let mut all = Vec::new();
    for (index, entry) in config.tls.iter().enumerate() {
        let Some(files) = entry.files() else { continue };
        for mut found in tls_server::check(&files) {
            // A mismatch is reported for the key, but either file of the pair can cause it.
            let (path, other) = match (found.key.as_str(), &files.client_ca_file) {
                ("client_ca_file", Some(path)) => (path, path),
                ("key_file", _) => (&files.key_file, &files.cert_file),
                _ => (&files.cert_file, &files.cert_file),
            };

            if is_generated(path) && !path.exists() {
                found.severity = Severity::Info;
                found.reason = format!(
                    "{} is not generated yet; until then, the listener refuses clients",
                    path.display()
                );
            } else if [path, other].into_iter().any(|path| is_generated(path) || is_below_other_user(path)) {
                found.severity = Severity::Warning;
            }
            found.key = format!("tls[{index}].{}", found.key);
            all.push(found);
        }
    }
    all
}

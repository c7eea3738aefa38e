//! Lists the files that a configuration directory stands for (agent.md 4.1), and the files that only look like
//! configuration.
//!
//! Files whose names end in `.json` are read, in byte order. Programs leave files of their own beside the real ones,
//! and editors save files under other names than they show. Neither kind is read, and both are reported. Invariant: a
//! report changes nothing about the files that are read.

use crate::fs::files::{beginning, path_error};
use crate::fs::path::Dir;
use crate::limits;
use std::fs;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};
use villein_config::kept::kept_keys;

/// Beginnings of names that programs give to files of their own, and the reason for such files.
const LEFT: [(&[u8], &str); 2] =
    [(b"._", "it is a macOS metadata file"), (b".#", "it is an editor's lock file")];

/// Ends of names that other programs use for configuration, or that editors make of `.json`.
const LIKELY: [&str; 11] =
    [".json", ".json.txt", ".jsonc", ".json5", ".yaml", ".yml", ".conf", ".cfg", ".ini", ".toml", ".hcl"];

/// Bytes of a file that are read to recognise a keyring. They hold a thousand keys.
const KEYRING_BYTES: usize = 64 << 10;

/// Number of names that are reported for one directory.
const NAMES_SHOWN: usize = 5;

/// Files that a path of the configuration stands for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listing {
    /// The files, in the order in which they are merged.
    pub files: Vec<PathBuf>,
    /// Files that look like configuration but are not read: `PATH: why`.
    pub passed_over: Vec<String>,
}

impl Listing {
    /// Lists the files in this directory, without directories, devices and the like. Whether they can be read shows
    /// later.
    pub(crate) fn of(dir: &Path) -> Result<Listing, String> {
        let failed = |error: io::Error| path_error("open", dir, &error);
        let shown: PathBuf = dir.components().filter(|part| *part != Component::CurDir).collect();
        let (mut read, mut left, mut likely) = (Vec::new(), Vec::new(), Vec::new());
        for name in Dir::open(dir).and_then(|dir| dir.names()).map_err(failed)? {
            let name = name.map_err(failed)?;
            let path = shown.join(&name);
            if !name.as_bytes().ends_with(b".json") {
                if is_likely(&name.to_string_lossy())
                    && fs::metadata(&path).is_ok_and(|found| found.is_file())
                {
                    likely.push(name.to_string_lossy().into_owned());
                }
            } else if let Some((_, why)) = LEFT.iter().find(|(start, _)| name.as_bytes().starts_with(start)) {
                left.push(format!("{}: skipped: {why}", path.display()));
            } else if read.len() == limits::CONFIG_FILES {
                let bound = limits::CONFIG_FILES;
                return Err(format!("it holds more than {bound} configuration files"));
            } else {
                read.push(path);
            }
        }
        read.sort_unstable();
        read.retain(|path| fs::metadata(path).map_or(true, |found| found.is_file()));
        for keyring in read.extract_if(.., |path| is_keyring(path)) {
            left.push(format!("{}: skipped: it is a keyring", keyring.display()));
        }
        left.sort_unstable();
        likely.sort_unstable();
        let dir = dir.display();
        if read.is_empty() {
            left.push(format!("{dir}: no file in this directory ends in .json"));
        }
        if !likely.is_empty() {
            left.push(format!("{dir}: {} not read, because only names in .json count", several(&likely)));
        }
        Ok(Listing { files: read, passed_over: left })
    }
}

/// Whether a file is a list of keys, as the agent writes it if `keyring_file` lies in this directory. No configuration is a list.
fn is_keyring(path: &Path) -> bool {
    let bytes = beginning(path, KEYRING_BYTES).unwrap_or_default();
    bytes.trim_ascii_start().starts_with(b"[") && kept_keys(&bytes).is_ok()
}

/// Whether a file with this name may be meant as configuration. Hidden files, and copies such as `a.json~`, are not.
fn is_likely(name: &str) -> bool {
    let name = name.trim_end().to_lowercase();
    !name.starts_with('.') && LIKELY.iter().any(|end| name.ends_with(end))
}

/// Formats names as in `'a', 'b' and 3 more are`.
fn several(names: &[String]) -> String {
    let shown: Vec<String> = names.iter().take(NAMES_SHOWN).map(|name| format!("'{name}'")).collect();
    let shown = shown.join(", ");
    match names.len().saturating_sub(NAMES_SHOWN) {
        0 if names.len() == 1 => format!("{shown} is"),
        0 => format!("{shown} are"),
        more => format!("{shown} and {more} more are"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fs::files::tests::TempDir;
    use std::os::unix::fs::symlink;

    fn listed(dir: &TempDir) -> (Vec<String>, Vec<String>) {
        let Listing { files, passed_over } = Listing::of(dir.path()).expect("it can be read");
        let base = dir.path().display().to_string();
        let short = |text: String| text.replace(&format!("{base}/"), "").replace(&base, "DIR");
        let files = files.iter().map(|path| short(path.display().to_string())).collect();
        (files, passed_over.into_iter().map(short).collect())
    }

    #[test]
    fn editor_and_backup_files_are_ignored() {
        let dir = TempDir::new();
        for name in
            ["agent.json", ".hidden.json", "._agent.json", "agent.json~", ".agent.json.swp", "a.json.bak"]
        {
            dir.with(name, "{}");
        }
        symlink("me@host.1:2", dir.at(".#agent.json")).expect("a link can be made");
        let expected = [
            ".#agent.json: skipped: it is an editor's lock file",
            "._agent.json: skipped: it is a macOS metadata file",
        ];
        let (files, passed_over) = listed(&dir);
        assert_eq!(files, [".hidden.json", "agent.json"]);
        assert_eq!(passed_over, expected);
    }

    #[test]
    fn likely_config_files_are_reported() {
        let dir = TempDir::new();
        let none = "DIR: no file in this directory ends in .json";
        assert_eq!(listed(&dir), (Vec::new(), vec![none.to_owned()]));
        fs::create_dir(dir.at("d.conf")).expect("a directory can be made");
        for name in ["gone.sh", "notes.txt", ".x.yaml", "agent.JSON"] {
            dir.with(name, "{}");
        }
        let one = "DIR: 'agent.JSON' is not read, because only names in .json count";
        assert_eq!(listed(&dir).1, [none, one]);
        for name in ["a.json", "agent.json.txt", "b.yml", "c.conf", "d.json ", "e.toml", "f.HCL"] {
            dir.with(name, "{}");
        }
        let seven = "DIR: 'agent.JSON', 'agent.json.txt', 'b.yml', 'c.conf', 'd.json ' and 2 more are not read, \
                     because only names in .json count";
        assert_eq!(listed(&dir), (vec!["a.json".to_owned()], vec![seven.to_owned()]));
    }
}

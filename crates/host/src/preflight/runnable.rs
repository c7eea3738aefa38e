//! Finds out whether this machine can run a program: it exists, is executable, and has its interpreter.
//!
//! Invariant: nothing is run.

use crate::fs::files;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::{env, fs, io};
use villein_config::lint::command::{Line, required_programs};
use villein_config::lint::shebang::{self, Needed};
use villein_rpc::system::os_words;

/// Programs whose first argument is a script, each with whether a carriage return in the script does harm.
const INTERPRETERS: [(&str, bool); 5] =
    [("sh", true), ("bash", true), ("python3", false), ("perl", false), ("ruby", false)];

/// Reason why a command line cannot run.
pub(super) fn of_line(line: &Line) -> Option<String> {
    required_programs(line).iter().find_map(|words| why_not(words))
}

/// Reason why a program cannot run with these arguments.
pub(super) fn why_not(words: &[&str]) -> Option<String> {
    let (program, arguments) = words.split_first()?;
    let Some(path) = find(Path::new(program)) else {
        return Some(match () {
            () if program.contains(' ') => {
                format!("'{program}' is treated as a single command name: remove the quotes")
            }
            () if Path::new(program).is_file() => {
                format!("{program} was not found in PATH: use ./{program}")
            }
            () => format!("{program} was not found in PATH"),
        });
    };
    // Without a PATH the shell has directories of its own.
    if !path.as_os_str().as_bytes().contains(&b'/') {
        return None;
    }
    if program.contains(" -") && !path.exists() {
        return Some(format!("'{program}' is treated as a single command name: remove the quotes"));
    }
    of_file(&path).or_else(|| {
        let (_, minds_line_ends) = INTERPRETERS.iter().find(|(name, _)| path.ends_with(name))?;
        let script = Path::new(arguments.first().filter(|word| !word.starts_with(['-', '+']))?);
        absent(script).or_else(|| {
            let beginning = files::beginning(script, shebang::BEGINNING)
                .filter(|bytes| *minds_line_ends && bytes.contains(&b'\r'))?;
            Some(format!("{}: {}", script.display(), shebang::needed(&beginning).err()?))
        })
    })
}

/// The executable file with this name in a directory of PATH.
pub(super) fn in_path(name: &str) -> Option<PathBuf> {
    find(Path::new(name)).filter(|path| path.is_absolute() && is_executable(path))
}

/// The file for a program; `None` if it is looked for in PATH, and is not there.
fn find(program: &Path) -> Option<PathBuf> {
    match env::var_os("PATH").filter(|_| !program.as_os_str().as_bytes().contains(&b'/')) {
        None => Some(program.to_owned()),
        Some(dirs) => {
            let found = env::split_paths(&dirs).map(|dir| dir.join(program));
            found.filter(|path| path.is_file()).min_by_key(|path| !is_executable(path))
        }
    }
}

fn is_executable(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|file| file.permissions().mode() & 0o111 != 0)
}

fn absent(path: &Path) -> Option<String> {
    let shown = path.display();
    match fs::metadata(path).err()? {
        error if error.kind() == io::ErrorKind::NotFound => Some(format!("{shown} does not exist")),
        error => Some(format!("{shown}: {}", os_words(&error))),
    }
}

fn of_file(path: &Path) -> Option<String> {
    let shown = path.display();
    absent(path).or_else(|| match () {
        () if path.is_dir() => Some(format!("{shown} is a directory")),
        () if !is_executable(path) => Some(format!("{shown} is not executable: chmod +x")),
        () => {
            let needed = shebang::needed(&files::beginning(path, shebang::BEGINNING)?);
            Some(format!("{shown}: {}", needed.map_or_else(Some, |needed| missing(&needed))?))
        }
    })
}

/// Names the interpreter that a script needs and that this machine does not have.
fn missing(needed: &Needed) -> Option<String> {
    let interpreter = Path::new(OsStr::from_bytes(&needed.interpreter));
    if !needed.interpreter.is_empty() && !interpreter.exists() {
        return Some(format!("its interpreter {} does not exist", interpreter.display()));
    }
    let program = Path::new(OsStr::from_bytes(needed.program.as_ref()?));
    find(program).is_none().then(|| format!("its interpreter {} was not found in PATH", program.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unrunnable_programs_are_reported() {
        for (words, expected) in [
            (&["sh", "-c", "true"][..], None),
            (&["/bin/sh", "/etc/passwd"], None),
            (&["/etc/passwd", "x"], Some("/etc/passwd is not executable: chmod +x")),
            (&["/etc/"], Some("/etc/ is a directory")),
            (&["/none/東京.sh"], Some("/none/東京.sh does not exist")),
        ] {
            assert_eq!(why_not(words).as_deref(), expected, "{words:?}");
        }
    }

    #[test]
    fn bad_shebang_is_reported() {
        let temporary = tempfile::tempdir().expect("the temporary directory can be made");
        let dir = temporary.path();
        let cases = [
            ("#!/bin/sh\n", None),
            ("#!/bin/sh\r\n", Some("its first line ends with a carriage return")),
            ("#!/none/bash\n", Some("its interpreter /none/bash does not exist")),
            ("#!/usr/bin/env sh\n", None),
            ("#!/usr/bin/env no-such-shell\n", Some("its interpreter no-such-shell was not found in PATH")),
        ];
        for (text, expected) in cases {
            let path = dir.join("x.sh");
            fs::write(&path, text).expect("the directory is ours");
            fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).expect("the file is ours");
            let problem = of_file(&path);
            let expected = expected.map(|why| format!("{}: {why}", path.display()));
            assert_eq!(problem.is_some(), expected.is_some(), "{problem:?}");
            assert!(problem.unwrap_or_default().starts_with(&expected.unwrap_or_default()), "{text}");
        }
    }
}

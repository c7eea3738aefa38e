//! Runs the host's tools, and stages the directory trees that they pack.
//!
//! Tools run with a fixed locale and time zone. Invariant: two trees with equal content also have equal modes and
//! timestamps, regardless of the umask and the clock.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, SystemTime};

/// The timestamp of all artefacts, in seconds since 1970.
#[derive(Clone, Copy, Debug)]
pub struct Epoch(pub u64);

impl Epoch {
    /// `SOURCE_DATE_EPOCH`, or else the time of the last commit.
    ///
    /// # Errors
    /// Neither is available, or the value is not a number.
    pub(crate) fn find() -> Result<Epoch, String> {
        let (text, origin) = if let Ok(text) = std::env::var("SOURCE_DATE_EPOCH") {
            (text, "SOURCE_DATE_EPOCH")
        } else {
            let mut git = Command::new("git");
            git.args(["log", "-1", "--format=%ct"]).current_dir(crate::root());
            let text = output(&mut git).map_err(|error| {
                format!("cannot determine the date of the last commit ({error}): set SOURCE_DATE_EPOCH")
            })?;
            (text, "the date of the last commit")
        };
        let seconds = text.trim().parse().map_err(|_| format!("{origin} is not a number: {text:?}"))?;
        Ok(Epoch(seconds))
    }

    /// Formats the time in UTC with a format of date(1).
    pub(crate) fn formatted(self, format: &str) -> Result<String, String> {
        let mut date = Command::new("date");
        date.arg("-u").arg(format!("--date=@{}", self.0)).arg(format);
        output(&mut date).map(|text| text.trim_end().to_owned())
    }

    fn time(self) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_secs(self.0)
    }
}

/// Runs a command and returns its standard output.
///
/// # Errors
/// The command fails. The message includes its standard error.
pub fn output(command: &mut Command) -> Result<String, String> {
    both_outputs(command).map(|(output, _)| output)
}

/// Runs a command and returns its standard output and standard error.
///
/// # Errors
/// The command fails. The message includes its standard error.
pub(crate) fn both_outputs(command: &mut Command) -> Result<(String, String), String> {
    let name = command.get_program().to_string_lossy().into_owned();
    command.env("LC_ALL", "C.UTF-8").env("TZ", "UTC");
    let output = command.output().map_err(|error| match error.kind() {
        std::io::ErrorKind::NotFound => format!("{name} not found{}", package_of(&name)),
        _ => format!("cannot run {name}: {error}"),
    })?;
    let stderr = String::from_utf8_lossy(&output.stderr).trim_end().to_owned();
    if !output.status.success() {
        return Err(format!("{name} failed with {}: {stderr}", output.status));
    }
    let stdout =
        String::from_utf8(output.stdout).map_err(|_| format!("the output of {name} is not UTF-8"))?;
    Ok((stdout, stderr))
}

/// Prints a command and runs it, with its output on the terminal.
///
/// # Errors
/// The command fails.
pub(crate) fn show(command: &mut Command) -> Result<(), String> {
    println!("\n$ {command:?}");
    let name = command.get_program().display().to_string();
    match command.status() {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(format!("{name} failed with {status}")),
        Err(error) => Err(format!("cannot run {name}: {error}")),
    }
}

/// A cargo command that runs in the workspace root.
pub(crate) fn cargo() -> Command {
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.current_dir(crate::root());
    cargo
}

/// A hint on how to install a missing tool.
fn package_of(name: &str) -> String {
    let package = match name {
        "dpkg-deb" => "dpkg",
        "readelf" | "objcopy" => "binutils",
        "sha256sum" | "md5sum" | "date" => "coreutils",
        "tar" | "gzip" | "git" | "python3" => name,
        _ => return String::new(),
    };
    format!(": install the package {package}")
}

pub(crate) fn read(path: &Path) -> Result<Vec<u8>, String> {
    fs::read(path).map_err(|error| format!("{}: {error}", path.display()))
}

/// The relative paths of all files in `root` and its subdirectories, sorted.
pub(crate) fn files_below(root: &Path) -> Result<Vec<String>, String> {
    let (mut names, mut dirs) = (Vec::new(), vec![root.to_owned()]);
    while let Some(dir) = dirs.pop() {
        let failed = |error| format!("{}: {error}", dir.display());
        for entry in fs::read_dir(&dir).map_err(failed)? {
            let path = entry.map_err(failed)?.path();
            let name = path.strip_prefix(root).expect("it is below the root").to_string_lossy();
            if path.is_dir() { dirs.push(path.clone()) } else { names.push(name.into_owned()) }
        }
    }
    names.sort();
    Ok(names)
}

/// A staging directory.
pub struct Tree {
    root: PathBuf,
}

impl Tree {
    /// Creates an empty directory, and removes any earlier content.
    pub fn new(root: PathBuf) -> Result<Tree, String> {
        match fs::remove_dir_all(&root) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                return Err(format!("cannot remove {}: {error}", root.display()));
            }
            _ => {}
        }
        fs::create_dir_all(&root).map_err(|error| format!("{}: {error}", root.display()))?;
        Ok(Tree { root })
    }

    /// The root of the tree.
    pub fn path(&self) -> &Path {
        &self.root
    }

    /// Writes a file, and creates the parent directories.
    pub fn put(&self, name: &str, content: impl AsRef<[u8]>, mode: u32) -> Result<(), String> {
        let path = self.root.join(name);
        let dir = path.parent().unwrap_or(&self.root);
        let write = || {
            fs::create_dir_all(dir)?;
            fs::write(&path, content)?;
            fs::set_permissions(&path, fs::Permissions::from_mode(mode))
        };
        write().map_err(|error| format!("{}: {error}", path.display()))
    }

    /// Writes a compressed file, and adds `.gz` to its name.
    pub(crate) fn put_compressed(&self, name: &str, content: impl AsRef<[u8]>) -> Result<(), String> {
        self.put(name, content, 0o644)?;
        output(Command::new("gzip").args(["-9", "--no-name"]).arg(self.root.join(name))).map(drop)
    }

    /// The relative paths of all files, sorted.
    pub(crate) fn files(&self) -> Result<Vec<String>, String> {
        files_below(&self.root)
    }

    /// The checksums of these files, as `program` prints them.
    pub(crate) fn sums(&self, program: &str, names: &[String]) -> Result<String, String> {
        output(Command::new(program).arg("--").args(names).current_dir(&self.root))
    }

    /// Normalises all timestamps, and the modes of directories.
    pub(crate) fn settle(&self, epoch: Epoch) -> Result<(), String> {
        settle(&self.root, epoch).map_err(|error| format!("{}: {error}", self.root.display()))
    }
}

fn settle(path: &Path, epoch: Epoch) -> std::io::Result<()> {
    if path.is_dir() {
        for entry in fs::read_dir(path)? {
            settle(&entry?.path(), epoch)?;
        }
        fs::set_permissions(path, fs::Permissions::from_mode(0o755))?;
    }
    fs::File::open(path)?.set_modified(epoch.time())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tree_lists_and_normalizes_files() {
        let dir = tempfile::tempdir().expect("the temporary directory can be made");
        let tree = Tree::new(dir.path().join("tree")).expect("the directory is writable");
        for (name, mode) in [("b", 0o644), ("a/z", 0o755), ("a/b/c", 0o640)] {
            tree.put(name, name, mode).expect("the directory is writable");
        }
        assert_eq!(tree.files(), Ok(["a/b/c", "a/z", "b"].map(ToOwned::to_owned).to_vec()));
        tree.settle(Epoch(1_000_000_000)).expect("the files are ours");
        for (name, mode) in [("b", 0o644), ("a/z", 0o755), ("a/b/c", 0o640), ("a/b", 0o755), ("a", 0o755)] {
            let found = fs::metadata(tree.path().join(name)).expect("it is there");
            assert_eq!(found.permissions().mode() & 0o7777, mode, "{name}");
            assert_eq!(found.modified().expect("files have times"), Epoch(1_000_000_000).time(), "{name}");
        }
        let again = Tree::new(tree.path().to_owned()).expect("the directory is writable");
        assert_eq!(again.files(), Ok(Vec::new()));
    }

    #[test]
    fn missing_tool_is_named_with_its_package() {
        assert_eq!(package_of("dpkg-deb"), ": install the package dpkg");
        let error = output(&mut Command::new("villein-no-such-tool")).expect_err("it is not there");
        assert_eq!(error, "villein-no-such-tool not found");
        let error = output(Command::new("date").arg("--nosuch")).expect_err("it has no such flag");
        assert!(error.starts_with("date failed with exit status: 1: "), "{error}");
    }

    #[test]
    fn timestamps_are_utc() {
        assert_eq!(Epoch(86_399).formatted("+%F %T"), Ok("1970-01-01 23:59:59".to_owned()));
    }
}

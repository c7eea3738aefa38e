//! Reads configuration files, and replaces whole files of the agent (agent.md 4.1, 13 and 14).
//!
//! Symbolic links stay and lead to the new file, if [`Entry`] follows them. [`atomic_write`](crate::fs::atomic_write) replaces it, and
//! [`Listing`] decides which files of a configuration directory are read. Invariant: only regular files are replaced.

pub use super::file_ops::work_on;
use crate::fs::atomic_write::{Known, PRIVATE, Unsaved, replace};
pub use crate::fs::config_dir::Listing;
use crate::fs::path::{Dir, Entry, existing, remove_file};
use crate::limits;
use nix::errno::Errno;
use rustix::fs::OFlags;
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use villein_model::io::ConfigFile;
use villein_rpc::system::os_words;

/// Configuration files with their content.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConfigRead {
    /// The files, in the order in which they are merged.
    pub files: Vec<ConfigFile>,
    /// Files that look like configuration but were not read: `PATH: why`.
    pub passed_over: Vec<String>,
}

/// Reads these files, and the files in directories whose names end in `.json`, in the order of agent.md 4.1. `Err` is
/// the message for the operator.
pub fn read_config(paths: &[PathBuf]) -> Result<ConfigRead, String> {
    let mut read = ConfigRead::default();
    let mut total = 0;
    for path in paths {
        let Listing { files, passed_over } = config_files(path).map_err(|why| read_error(path, &why))?;
        read.passed_over.extend(passed_over);
        for path in files {
            let bytes = read_existing(&path).map_err(|why| read_error(&path, &why))?;
            total += bytes.len();
            if total > limits::CONFIG_BYTES {
                let bound = limits::CONFIG_BYTES;
                return Err(read_error(&path, &format!("the files exceed {bound} bytes in total")));
            }
            read.files.push(ConfigFile { path: path.display().to_string(), bytes });
        }
    }
    Ok(read)
}

/// Lists the files that `path` stands for: the file itself, or the configuration files in a directory. `Err` is for
/// instance `open PATH: permission denied`.
pub fn config_files(path: &Path) -> Result<Listing, String> {
    let found = fs::metadata(path).map_err(|error| path_error("open", path, &error))?;
    if found.is_dir() {
        return Listing::of(path);
    }
    Ok(Listing { files: vec![path.to_owned()], ..Listing::default() })
}

/// Whether every user of this host may read a file.
pub fn is_world_readable(path: &Path) -> bool {
    let Ok(path) = fs::canonicalize(path) else { return false };
    let allows = |path: &Path, bit| fs::metadata(path).is_ok_and(|found| found.mode() & bit != 0);
    allows(&path, 0o004) && path.ancestors().skip(1).all(|dir| allows(dir, 0o001))
}

fn read_error(path: &Path, why: &str) -> String {
    format!("Error reading '{}': {why}", path.display())
}

/// Reads at most `bytes` bytes from the beginning of a regular file; `None` if it cannot be read.
pub fn beginning(path: &Path, bytes: usize) -> Option<Vec<u8>> {
    let file = open_regular(path).ok()?;
    let mut read = Vec::new();
    file.take(bytes as u64).read_to_end(&mut read).ok()?;
    Some(read)
}

/// Reads a file as [`read`] does, but the file must exist.
pub fn read_existing(path: &Path) -> Result<Vec<u8>, String> {
    read(path)?.ok_or_else(|| path_error("open", path, &Errno::ENOENT.into()))
}

/// Reads a whole file of at most [`limits::FILE`] bytes; `None` if it does not exist. `Err` is for instance
/// `read PATH: is a directory`.
pub fn read(path: &Path) -> Result<Option<Vec<u8>>, String> {
    read_opened(Entry::input(path).and_then(|entry| entry.open_unattended()), path, limits::FILE)
}

/// Opens a regular file for reading.
pub(crate) fn open_regular(path: &Path) -> io::Result<File> {
    Entry::input(path)?.open(OFlags::RDONLY)
}

/// Checks that writing `target` leaves `template` as it is, whatever links lead to them.
pub fn check_distinct(template: &Path, target: &Path) -> Result<(), String> {
    let identity = |path| fs::metadata(path).ok().map(|found| (found.dev(), found.ino()));
    if template == target || identity(template).is_some_and(|one| identity(target) == Some(one)) {
        let name = template.display();
        return Err(format!(
            "{name} would be overwritten by its own output: use different paths for the template and the \
             generated file"
        ));
    }
    Ok(())
}

/// Reads the file that opening `path` has given; `None` if it does not exist.
pub(crate) fn read_opened(
    opened: io::Result<File>,
    path: &Path,
    bound: usize,
) -> Result<Option<Vec<u8>>, String> {
    let file = existing(opened).map_err(|error| path_error("open", path, &error))?;
    file.map(|file| read_whole(&file, path, bound)).transpose()
}

/// Reads the rest of `file`. Messages call it `path`.
pub(crate) fn read_whole(file: &File, path: &Path, bound: usize) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    file.take(bound as u64 + 1).read_to_end(&mut bytes).map_err(|error| path_error("read", path, &error))?;
    if bytes.len() > bound {
        return Err(format!("read {}: larger than {bound} bytes", path.display()));
    }
    Ok(bytes)
}

/// Replaces the file at `path`. A reader finds either the old or the new bytes. A new file is readable by its owner
/// only. `Err` is for instance `open PATH: permission denied`; the old bytes are then still there, unless the file had
/// to be written in place.
pub fn save(path: &Path, bytes: &[u8]) -> Result<(), String> {
    replace(path, bytes, PRIVATE, Known::Nothing).map_err(|unsaved| unsaved.message(path))
}

/// Replaces the file at `path` as [`save`] does, unless it no longer holds `old`; `None` if there was none. Then it stays,
/// and its contents are returned. A new file gets this mode.
pub fn exchange(path: &Path, old: Option<&[u8]>, new: &[u8], mode: u32) -> Result<Option<Vec<u8>>, String> {
    match replace(path, new, mode, Known::Holds(old)) {
        Err(Unsaved::Changed(Some(now))) => Ok(Some(now)),
        replaced => replaced.map(|()| None).map_err(|unsaved| unsaved.message(path)),
    }
}

/// Removes a file, if it exists.
pub fn remove(path: &Path) -> Result<(), String> {
    existing(remove_file(path)).map(drop).map_err(|error| path_error("remove", path, &error))
}

/// Checks whether [`save`] can succeed. `Err` is for instance `open PATH: permission denied`.
pub fn check_savable(path: &Path) -> Result<(), String> {
    let check = |target: Entry| match existing(target.open(OFlags::WRONLY))? {
        Some(_) => Ok(()),
        None => target.dir().check_writable(),
    };
    Entry::target(path).and_then(check).map_err(|error| path_error("open", path, &error))
}

/// Checks whether files can be created in a directory, or in the nearest one above it if it is missing.
pub(crate) fn check_directory(path: &Path) -> Result<(), String> {
    let ancestors = path.ancestors().map(|dir| if dir.as_os_str().is_empty() { Path::new(".") } else { dir });
    let nearest = ancestors.map(|dir| existing(Dir::open(dir))).find_map(Result::transpose);
    nearest.map_or(Ok(()), |dir| dir?.check_writable()).map_err(|error| path_error("open", path, &error))
}

/// Like [`check_savable`], but does not open a file whose permissions suffice. Programs that watch it would take that
/// for a change.
pub(crate) fn check_access(path: &Path) -> Result<(), String> {
    Entry::target(path).and_then(|target| target.check_writable()).or_else(|_| check_savable(path))
}

/// Formats an error as in `open PATH: permission denied`.
pub(crate) fn path_error(verb: &str, path: &Path, error: &io::Error) -> String {
    format!("{verb} {}: {}", path.display(), os_words(error))
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use nix::unistd::{Uid, setfsuid};
    use std::fs::Permissions;
    use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};

    /// Directory for a single test, removed at the end.
    pub(crate) struct TempDir(tempfile::TempDir);

    impl TempDir {
        pub(crate) fn new() -> TempDir {
            TempDir(tempfile::tempdir().expect("the temporary directory can be made"))
        }

        pub(crate) fn path(&self) -> &Path {
            self.0.path()
        }

        pub(crate) fn at(&self, name: &str) -> PathBuf {
            self.path().join(name)
        }

        pub(crate) fn with(&self, name: &str, bytes: impl AsRef<[u8]>) -> PathBuf {
            let path = self.at(name);
            fs::write(&path, bytes).expect("a file can be written");
            path
        }

        pub(crate) fn names(&self) -> Vec<String> {
            let entries = fs::read_dir(self.path()).expect("it is a directory");
            let names = entries.map(|entry| entry.expect("it can be read").file_name());
            let mut names: Vec<String> = names.map(|name| name.to_string_lossy().into_owned()).collect();
            names.sort();
            names
        }
    }

    pub(crate) fn mode(path: &Path) -> u32 {
        fs::metadata(path).expect("it is there").mode() & 0o7777
    }

    fn chmod(path: &Path, mode: u32) {
        fs::set_permissions(path, Permissions::from_mode(mode)).expect("it is ours");
    }

    #[test]
    fn config_is_read_in_path_and_name_order() {
        let dir = TempDir::new();
        let single = dir.with("single", "0");
        fs::create_dir_all(dir.at("d/sub.json")).expect("a directory can be made");
        for name in ["b.json", "B.json", ".hidden.json", "a.json", "c.JSON", "ignored.txt", "json", "é.json"]
        {
            dir.with(&format!("d/{name}"), name);
        }
        symlink("../single", dir.at("d/link.json")).expect("a link can be made");
        symlink("sub.json", dir.at("d/linked-sub.json")).expect("a link can be made");
        symlink("/dev/null", dir.at("d/masked.json")).expect("a link can be made");
        let paths = [single.clone(), dir.at("d/./"), dir.at("d/a.json")];
        let files = read_config(&paths).expect("all can be read").files;
        let base = dir.path().display();
        let shown: Vec<_> = files.iter().map(|file| file.path.replace(&format!("{base}/"), "")).collect();
        let sorted = ["d/.hidden.json", "d/B.json", "d/a.json", "d/b.json", "d/link.json", "d/é.json"];
        assert_eq!(shown[0], "single");
        assert_eq!(shown[1..7], sorted);
        assert_eq!(shown[7..], ["d/a.json"]);
        assert_eq!(files[5].bytes, b"0");
        assert_eq!(files[2].bytes, b"B.json");
        assert_eq!(read_config(&[dir.at("d/sub.json")]).map(|read| read.files), Ok(Vec::new()));
    }

    #[test]
    fn unreadable_path_is_named() {
        let dir = TempDir::new();
        let (absent, below) = (dir.at("absent"), dir.with("file", "").join("x"));
        symlink("nowhere", dir.at("x.json")).expect("a link can be made");
        symlink("loop", dir.at("loop")).expect("a link can be made");
        let cases = [
            (absent.clone(), &absent, "no such file or directory"),
            (below.clone(), &below, "not a directory"),
            (dir.at("loop"), &dir.at("loop"), "too many levels of symbolic links"),
            (dir.path().to_owned(), &dir.at("x.json"), "no such file or directory"),
        ];
        for (path, shown, why) in cases {
            let shown = shown.display();
            assert_eq!(read_config(&[path]), Err(format!("Error reading '{shown}': open {shown}: {why}")));
        }
        let words = "Error reading '': open : no such file or directory";
        assert_eq!(read_config(&[PathBuf::new()]), Err(words.to_owned()));
        assert_eq!(read(&absent), Ok(None));
        assert_eq!(read(dir.path()), Err(format!("read {}: is a directory", dir.path().display())));
    }

    #[test]
    fn config_size_is_bounded() {
        let dir = TempDir::new();
        let large = dir.with("large", vec![b' '; limits::FILE + 1]);
        let why = read_config(&[large]).expect_err("it is too large");
        assert!(why.ends_with("larger than 4194304 bytes"), "{why}");
        let full = dir.with("full", vec![b' '; limits::FILE]);
        let few = vec![full; limits::CONFIG_BYTES / limits::FILE];
        assert_eq!(read_config(&few).map(|read| read.files.len()), Ok(few.len()));
        let why = read_config(&[few, vec![dir.with("more", "1")]].concat()).expect_err("it is too much");
        assert!(why.contains("more': the files exceed"), "{why}");
        fs::create_dir(dir.at("d")).expect("a directory can be made");
        for number in 0..=limits::CONFIG_FILES {
            dir.with(&format!("d/{number}.json"), "");
        }
        let why = read_config(&[dir.at("d")]).expect_err("there are too many");
        assert!(why.contains("more than 1000 configuration files"), "{why}");
    }

    #[test]
    fn save_creates_new_file_without_leftovers() {
        let dir = TempDir::new();
        let path = dir.at("tags.json");
        save(&path, b"one").expect("the directory can be written");
        assert_eq!((read(&path), mode(&path)), (Ok(Some(b"one".to_vec())), 0o600));
        chmod(&path, 0o640);
        let mut reader = File::open(&path).expect("it is there");
        // A crash in the middle of the last save leaves such a file.
        dir.with(".tags.json.villein", "half of someth");
        save(&path, b"two").expect("the directory can be written");
        assert_eq!((read(&path), mode(&path)), (Ok(Some(b"two".to_vec())), 0o640));
        let mut text = String::new();
        reader.read_to_string(&mut text).expect("it was text");
        assert_eq!(text, "one", "who reads the old file gets all of it");
        assert_eq!(dir.names(), ["tags.json"]);
    }

    #[test]
    fn save_follows_symlinks() {
        let dir = TempDir::new();
        fs::create_dir(dir.at("d")).expect("a directory can be made");
        dir.with("d/real", "old");
        symlink("d/second", dir.at("link")).expect("a link can be made");
        symlink("real", dir.at("d/second")).expect("a link can be made");
        symlink("d/new", dir.at("dangling")).expect("a link can be made");
        for (link, real) in [("link", "d/real"), ("dangling", "d/new")] {
            save(&dir.at(link), b"new").expect("the directory can be written");
            assert_eq!(read(&dir.at(real)), Ok(Some(b"new".to_vec())));
            assert!(dir.at(link).is_symlink() && !dir.at(real).is_symlink());
        }
    }

    #[test]
    fn failed_save_is_named_and_changes_nothing() {
        let dir = TempDir::new();
        symlink("loop", dir.at("loop")).expect("a link can be made");
        symlink("/dev/null", dir.at("null")).expect("a link can be made");
        let cases = [
            ("nodir/tags.json", "no such file or directory"),
            ("", "is a directory"),
            ("loop", "too many levels of symbolic links"),
            ("null", "not a regular file"),
        ];
        for (name, why) in cases {
            let path = dir.at(name);
            let expected = Err(format!("open {}: {why}", path.display()));
            assert_eq!(save(&path, b"x"), expected);
            assert_eq!(check_savable(&path), expected);
        }
        assert_eq!(dir.names(), ["loop", "null"]);
        assert_eq!(check_savable(&dir.at("tags.json")), Ok(()));
        assert_eq!(dir.names(), ["loop", "null"], "a check changes nothing");
    }

    #[test]
    fn protected_file_is_unchanged() {
        let dir = TempDir::new();
        chmod(dir.path(), 0o777);
        let path = dir.with("keys.json", "old");
        chmod(&path, 0o400);
        let (root, other) = (Uid::from_raw(0), Uid::from_raw(65534));
        // Root may write everything. For this thread the system now checks the rights of another user.
        let was_root = setfsuid(other) == root;
        let results = [save(&path, b"new"), check_savable(&path)];
        if was_root {
            setfsuid(root);
        }
        let refused = Err(format!("open {}: permission denied", path.display()));
        assert_eq!(results, [refused.clone(), refused]);
        assert_eq!((dir.names(), read(&path)), (vec!["keys.json".to_owned()], Ok(Some(b"old".to_vec()))));
    }
}

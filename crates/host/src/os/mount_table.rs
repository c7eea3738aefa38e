//! Parses `/proc/PID/mountinfo`, and translates between paths and their places in file systems.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

/// What the kernel appends to the root of a mount whose file has lost its name.
const DELETED: &[u8] = b"//deleted";

/// A file or directory, whichever namespace looks at it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Place {
    /// Major and minor number of the file system, as text.
    device: Vec<u8>,
    /// The path from the root of that file system.
    pub(crate) path: PathBuf,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Mount {
    pub(crate) source: Place,
    /// Whether the source has been removed or replaced since.
    pub(crate) is_deleted: bool,
    pub(crate) point: PathBuf,
}

/// The mounts of one namespace, in the kernel's order: a mount follows those that it hides.
#[derive(Debug, Default)]
pub(crate) struct MountTable(pub(crate) Vec<Mount>);

impl Place {
    pub(crate) fn with_path(&self, path: PathBuf) -> Place {
        Place { device: self.device.clone(), path }
    }
}

impl MountTable {
    /// Skips truncated lines.
    pub(crate) fn parse(text: &[u8]) -> MountTable {
        MountTable(text.split(|byte| *byte == b'\n').filter_map(parse_line).collect())
    }

    /// The mount that has an absolute path without links.
    pub(crate) fn mount_of(&self, path: &Path) -> Option<&Mount> {
        let candidates = self.0.iter().filter(|mount| path.starts_with(&mount.point));
        candidates.max_by_key(|mount| mount.point.as_os_str().len())
    }

    pub(crate) fn place_of(&self, path: &Path) -> Option<Place> {
        let mount = self.mount_of(path)?;
        let rest = path.strip_prefix(&mount.point).ok()?;
        Some(mount.source.with_path(mount.source.path.components().chain(rest.components()).collect()))
    }

    /// A path under which this namespace has a place.
    pub(crate) fn path_of(&self, place: &Place) -> Option<PathBuf> {
        let mut mounts = self.0.iter().filter(|mount| mount.source.device == place.device);
        mounts.find_map(|mount| Some(mount.point.join(place.path.strip_prefix(&mount.source.path).ok()?)))
    }
}

fn parse_line(line: &[u8]) -> Option<Mount> {
    let mut fields = line.split(|byte| *byte == b' ').skip(2);
    let device = fields.next()?.to_vec();
    let root = fields.next()?;
    let point = unescape(fields.next()?);

    let living = root.strip_suffix(DELETED);
    let path = unescape(living.unwrap_or(root));
    Some(Mount { source: Place { device, path }, is_deleted: living.is_some(), point })
}

/// The kernel writes white space and backslashes as a backslash and three octal digits.
fn unescape(mut field: &[u8]) -> PathBuf {
    let mut path = Vec::with_capacity(field.len());
    while let [first, rest @ ..] = field {
        let digits = rest.get(..3).filter(|_| *first == b'\\').and_then(|digits| str::from_utf8(digits).ok());
        let escaped = digits.and_then(|digits| u8::from_str_radix(digits, 8).ok());
        path.push(escaped.unwrap_or(*first));
        field = if escaped.is_some() { &rest[3..] } else { rest };
    }
    OsString::from_vec(path).into()
}

/// Two mounts of a host and one of a container, for tests and as the fuzzer's seed.
#[cfg(any(test, feature = "conformance"))]
pub const SAMPLE: &[u8] = b"20 1 8:1 / / rw - ext4 /dev/sda1 rw
21 20 8:2 /@srv /srv/my\\040lb rw - btrfs /dev/sda2 rw
90 80 8:2 /@srv/nginx.conf//deleted /nginx.conf ro - btrfs /dev/sda2 rw
";

/// The fuzz target: any table can be read, and each mount point has a place that leads back to a path.
#[cfg(any(test, feature = "conformance"))]
pub fn check(bytes: &[u8]) {
    let table = MountTable::parse(bytes);
    for mount in table.0.iter().take(32) {
        let place = table.place_of(&mount.point).expect("a mount has its own point");
        assert!(table.path_of(&place).is_some(), "{place:?}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    #[test]
    fn path_and_place_translate_through_the_deepest_mount() {
        let path = Path::new("/srv/my lb/nginx.conf");
        let mut host = MountTable::parse(SAMPLE);
        let mount = host.0.pop().expect("the container's mount is the last one");

        assert!(mount.is_deleted);
        assert_eq!(host.place_of(path).as_ref(), Some(&mount.source));
        assert_eq!(host.path_of(&mount.source).as_deref(), Some(path));
        assert_ne!(host.place_of(Path::new("/@srv/nginx.conf")).as_ref(), Some(&mount.source));
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn escaped_path_round_trips(path in r"(/[a-c 0-7\\\t\né]{1,6}){1,3}", noise: Vec<u8>) {
            let escape = |character: char| {
                if " \t\n\\".contains(character) { format!("\\{:03o}", character as u8) } else { character.to_string() }
            };
            let field: String = path.chars().map(escape).collect();
            let table = MountTable::parse(&[format!("1 2 3:4 {field} {field} rw\n").as_bytes(), &noise].concat());
            prop_assert_eq!(&table.0[0].point, Path::new(&path));
            prop_assert_eq!(&table.0[0].source.path, Path::new(&path));
        }
    }
}

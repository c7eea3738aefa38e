//! Files on a file system with ACLs and extended attributes.

use crate::skip;
use rustix::fs::{XattrFlags, getxattr, setxattr};
use rustix::io::Errno;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use villein_host::fs::files::{exchange, save};

const ACL: &str = "system.posix_acl_access";

/// The owner and user 1234 may read and write, the group and others nothing: kind, rights and user of each entry.
fn acl() -> Vec<u8> {
    let entries = [(1, 6, u32::MAX), (2, 6, 1234), (4, 0, u32::MAX), (16, 6, u32::MAX), (32, 0, u32::MAX)];
    let entries =
        entries.into_iter().flat_map(|(kind, rights, user)| [[kind, 0, rights, 0], user.to_le_bytes()]);
    [[2, 0, 0, 0]].into_iter().chain(entries).flatten().collect()
}

fn get(path: &Path, name: &str) -> Result<Vec<u8>, Errno> {
    let mut buffer = [0; 256];
    let length = getxattr(path, name, &mut buffer[..])?;
    Ok(buffer[..length].to_vec())
}

fn set(path: &Path, name: &str, value: &[u8]) -> Result<(), Errno> {
    setxattr(path, name, value, XattrFlags::empty())
}

#[test]
fn replaced_file_keeps_exactly_its_xattrs() {
    let temporary = tempfile::tempdir().expect("the temporary directory can be made");
    let dir = temporary.path();
    let [marked, plain] = ["marked", "plain"].map(|name| dir.join(name));
    fs::write(&marked, "old").and_then(|()| fs::write(&plain, "old")).expect("the directory can be written");
    if let Err(why) = set(&marked, ACL, &acl()).and_then(|()| set(&marked, "user.note", b"mine")) {
        return skip(&format!("{} has no extended attributes: {why}", dir.display()));
    }
    assert_eq!(exchange(&marked, Some(b"old"), b"new", 0o644), Ok(None));
    assert_eq!(save(&marked, b"newer"), Ok(()));
    let mode = fs::metadata(&marked).expect("it exists").permissions().mode() & 0o7777;
    assert_eq!((get(&marked, ACL), mode), (Ok(acl()), 0o660));
    assert_eq!(get(&marked, "user.note"), Ok(b"mine".to_vec()));
    set(dir, "system.posix_acl_default", &acl()).expect("there are ACLs");
    assert_eq!(save(&plain, b"new"), Ok(()));
    assert_eq!(get(&plain, ACL), Err(Errno::NODATA));
}

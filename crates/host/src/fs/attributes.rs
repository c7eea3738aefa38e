//! Copies the extended attributes of a file to its replacement: the ACL, the security label and user attributes.
//!
//! Invariant: on success, the new file grants no permission that the old one did not.

use crate::limits::FILE_ATTRIBUTE;
use rustix::fs::{XattrFlags, fgetxattr, fremovexattr, fsetxattr, getxattr, listxattr};
use rustix::io::Errno;
use std::fs::File;
use std::path::Path;

const ACL: &[u8] = b"system.posix_acl_access";

/// Attributes that vouch for the old contents. The kernel drops or renews them when a file is written.
const OF_CONTENTS: [&[u8]; 3] = [b"security.capability", b"security.ima", b"security.evm"];

pub(crate) fn copy(old: &Path, new: &File) -> Result<(), Errno> {
    let names = match read_buffer(|buffer| listxattr(old, buffer)) {
        Err(Errno::NOTSUP | Errno::NOSYS) => return Ok(()),
        names => names?,
    };
    let own = |name: &[u8]| read_buffer(|buffer| fgetxattr(new, name, buffer));
    // A new file inherits the default ACL of its directory, which the old one may not have had.
    if own(ACL).is_ok() {
        fremovexattr(new, ACL)?;
    }
    for name in names.split(|&byte| byte == 0).filter(|name| !name.is_empty() && !OF_CONTENTS.contains(name))
    {
        let value = read_buffer(|buffer| getxattr(old, name, buffer))?;
        // Setting a label takes a privilege, also if it is the same one.
        if own(name).as_ref() != Ok(&value) {
            fsetxattr(new, name, &value, XattrFlags::empty())?;
        }
    }
    Ok(())
}

fn read_buffer(call: impl FnOnce(&mut [u8]) -> Result<usize, Errno>) -> Result<Vec<u8>, Errno> {
    let mut buffer = vec![0; FILE_ATTRIBUTE];
    let length = call(&mut buffer)?;
    buffer.truncate(length);
    Ok(buffer)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fs::files::tests::{Folder, mode};
    use crate::fs::files::{exchange, save};
    use rustix::fs::setxattr;

    /// The owner and user 1234 may read and write, the group and others nothing: kind, rights and user of each entry.
    fn acl() -> Vec<u8> {
        let entries =
            [(1, 6, u32::MAX), (2, 6, 1234), (4, 0, u32::MAX), (16, 6, u32::MAX), (32, 0, u32::MAX)];
        let entries =
            entries.into_iter().flat_map(|(kind, rights, user)| [[kind, 0, rights, 0], user.to_le_bytes()]);
        [[2, 0, 0, 0]].into_iter().chain(entries).flatten().collect()
    }

    #[test]
    fn a_file_keeps_its_attributes_and_gets_no_others() {
        let folder = Folder::new();
        let (marked, plain) = (folder.with("marked", "old"), folder.with("plain", "old"));
        let set = |path: &Path, name: &[u8], value: &[u8]| setxattr(path, name, value, XattrFlags::empty());
        if let Err(why) = set(&marked, ACL, &acl()).and_then(|()| set(&marked, b"user.note", b"mine")) {
            return eprintln!("SKIPPED: {} has no extended attributes: {why}", folder.0.display());
        }
        let get = |path: &Path, name: &[u8]| read_buffer(|buffer| getxattr(path, name, buffer));
        assert_eq!(exchange(&marked, Some(b"old"), b"new", 0o644), Ok(None));
        assert_eq!(save(&marked, b"newer"), Ok(()));
        assert_eq!((get(&marked, ACL), mode(&marked)), (Ok(acl()), 0o660));
        assert_eq!(get(&marked, b"user.note"), Ok(b"mine".to_vec()));
        set(&folder.0, b"system.posix_acl_default", &acl()).expect("there are ACLs");
        assert_eq!(save(&plain, b"new"), Ok(()));
        assert_eq!(get(&plain, ACL), Err(Errno::NODATA));
    }
}

//! Copies the extended attributes of a file to its replacement: the ACL, the security label and user attributes.
//!
//! Invariant: on success, the new file grants no permission that the old one did not.

use crate::limits::FILE_ATTRIBUTE;
use rustix::fs::{XattrFlags, fgetxattr, flistxattr, fremovexattr, fsetxattr};
use rustix::io::Errno;
use std::fs::File;

const ACL: &[u8] = b"system.posix_acl_access";

/// Attributes that vouch for the old contents. The kernel drops or renews them when a file is written.
const OF_CONTENTS: [&[u8]; 3] = [b"security.capability", b"security.ima", b"security.evm"];

pub(crate) fn copy(old: &File, new: &File) -> Result<(), Errno> {
    let names = match read_buffer(|buffer| flistxattr(old, buffer)) {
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
        let value = read_buffer(|buffer| fgetxattr(old, name, buffer))?;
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

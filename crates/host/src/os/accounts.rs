//! Users and groups of this machine.
//!
//! The dynamic binary asks the C library, which knows every source in `nsswitch.conf`. The static one reads `/etc/passwd`
//! and `/etc/group` itself, because a static C library would load modules that do not fit it.

use crate::os::is_static;
use nix::unistd::{Gid, Group, Uid, User, getgrouplist};
use std::ffi::CString;
use std::{fs, io};

pub(crate) fn user_named(name: &str) -> io::Result<Option<User>> {
    if is_static() {
        Ok(users(&read("/etc/passwd")).find(|user| user.name == name))
    } else {
        Ok(User::from_name(name)?)
    }
}

pub(crate) fn user_numbered(uid: Uid) -> io::Result<Option<User>> {
    if is_static() {
        Ok(users(&read("/etc/passwd")).find(|user| user.uid == uid))
    } else {
        Ok(User::from_uid(uid)?)
    }
}

pub(crate) fn group_named(name: &str) -> Option<Gid> {
    if is_static() {
        return groups(&read("/etc/group")).find(|(group, ..)| *group == name).map(|(_, gid, _)| gid);
    }
    Some(Group::from_name(name).ok()??.gid)
}

/// All groups of a user, with the primary one.
pub(crate) fn groups_of(user: &User) -> io::Result<Vec<Gid>> {
    if is_static() {
        Ok(memberships(&read("/etc/group"), user))
    } else {
        Ok(getgrouplist(&CString::new(&*user.name)?, user.gid)?)
    }
}

/// An empty image has none of these files.
fn read(path: &str) -> String {
    String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned()
}

fn records(text: &str) -> impl Iterator<Item = Vec<&str>> {
    text.lines().filter(|line| !line.starts_with(['#', '+', '-'])).map(|line| line.split(':').collect())
}

/// Reads passwd(5).
fn users(text: &str) -> impl Iterator<Item = User> {
    records(text).filter_map(|fields| {
        let [name, _, uid, gid, _, dir, shell] = fields[..] else { return None };
        Some(User {
            name: name.to_owned(),
            passwd: CString::default(),
            uid: Uid::from_raw(uid.parse().ok()?),
            gid: Gid::from_raw(gid.parse().ok()?),
            gecos: CString::default(),
            dir: dir.into(),
            shell: shell.into(),
        })
    })
}

/// Reads group(5): name, number, and the list of members.
fn groups(text: &str) -> impl Iterator<Item = (&str, Gid, &str)> {
    records(text).filter_map(|fields| {
        let [name, _, gid, members] = fields[..] else { return None };
        Some((name, Gid::from_raw(gid.parse().ok()?), members))
    })
}

fn memberships(text: &str, user: &User) -> Vec<Gid> {
    let has_user = |members: &str| {
        members.split(',').map(str::trim).any(|member| !member.is_empty() && member == user.name)
    };
    let others = groups(text).filter(|(_, gid, members)| *gid != user.gid && has_user(members));
    std::iter::once(user.gid).chain(others.map(|(_, gid, _)| gid)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn account_files_match_libc() {
        let passwd = read("/etc/passwd");
        assert!(users(&passwd).any(|user| user.name == "root"));
        for ours in users(&passwd) {
            let theirs = User::from_name(&ours.name).expect("it can be asked").expect("it is in the file");
            assert_eq!(
                (ours.uid, ours.gid, &ours.dir, &ours.shell),
                (theirs.uid, theirs.gid, &theirs.dir, &theirs.shell)
            );
            let all = groups_of(&theirs).expect("it can be asked");
            assert!(
                memberships(&read("/etc/group"), &ours).iter().all(|gid| all.contains(gid)),
                "{}",
                ours.name
            );
        }
    }

    #[test]
    fn group_member_needs_full_name() {
        let user = users("deploy:x:7:7::/home/deploy:/bin/sh").next().expect("it is one");
        let text = "deploy:x:7:deploy\nvillein:x:8:root, deploy\nwheel:x:9:deployer\n#adm:x:4:deploy\n";
        assert_eq!(memberships(text, &user), [7, 8].map(Gid::from_raw));
    }

    proptest! {
        #[test]
        fn damaged_line_is_skipped(line in "[a-z0-9:,# ]{0,30}") {
            prop_assert!(users(&(line.clone() + "\nroot:x:0:0::/:/bin/sh\n")).last().is_some_and(|user| user.uid.is_root()));
            let text = line + "\nroot:x:0:\n";
            prop_assert_eq!(groups(&text).last().map(|(_, gid, _)| gid.as_raw()), Some(0));
        }
    }
}

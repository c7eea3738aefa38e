//! A process in another mount namespace has a generated file as a mount of its own.

use super::{Running, can_run, wait_for};
use std::fs;
use std::os::unix::fs::MetadataExt;
use villein_host::fs::file_ops::work_on;
use villein_model::io::{Contents, FileOp};

#[test]
fn only_a_mounted_file_keeps_its_inode() {
    if !can_run(&["unshare", "mount"]) {
        return;
    }
    let dir = tempfile::tempdir().expect("the temporary directory can be made");
    let script = "printf old | tee mounted plain >inside
        exec unshare --mount sh -c 'mount --bind mounted inside && touch ready && exec sleep 600'";
    let container = Running::start(script, &dir);
    wait_for(|| dir.path().join("ready").exists(), |is_ready| *is_ready);

    for (name, keeps_inode) in [("mounted", true), ("plain", false)] {
        let path = dir.path().join(name);
        let inode = || fs::metadata(&path).expect("it exists").ino();
        let before = inode();
        let replace = FileOp::Replace { old: Some(Contents(b"old")), new: Contents(b"new"), mode: 0o644 };
        assert_eq!(work_on(&path, replace), Ok(None));
        assert_eq!(inode() == before, keeps_inode, "{name}");
    }
    let inside = fs::read(format!("/proc/{}/cwd/inside", container.pid()));
    assert_eq!(inside.expect("the container runs"), b"new");
}

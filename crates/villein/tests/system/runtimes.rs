//! An embedded agent in a program that is process 1 of its namespace.

use crate::support::guest::{GUEST, as_guest, during_and_after};
use std::env;
use std::io::{self, Write as _};
use std::process::{self, Command};

#[test]
fn process_1_keeps_its_children() {
    const UNSHARE: [&str; 4] = ["unshare", "--pid", "--fork", "--kill-child"];
    let is_possible =
        || Command::new("env").args(UNSHARE).arg("true").output().is_ok_and(|it| it.status.success());
    if env::var_os(GUEST).is_none() && !is_possible() {
        let what = "a PID namespace (root and `unshare`)";
        assert!(env::var_os("VILLEIN_REQUIRE_INTEROP").is_none(), "{what} is required and absent");
        // The harness would hide the output of `eprintln!`.
        let _ = io::stderr().write_all(format!("SKIPPED: {what} is absent\n").as_bytes());
        return;
    }
    as_guest(&[&UNSHARE[..], &["--mount-proc"]].concat(), || {
        assert_eq!(process::id(), 1);
        during_and_after("process-1", || {
            let mut early = Command::new("true").spawn().expect("it starts");
            for _ in 0..100 {
                assert!(Command::new("true").output().expect("nobody else reaps it").status.success());
            }
            assert!(early.wait().expect("nobody else has reaped it").success());
        });
    });
}

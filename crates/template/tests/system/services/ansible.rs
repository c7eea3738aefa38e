//! Ansible itself renders the text that the other tests expect of generated files.

use crate::cases::{SMALL, read, whole};
use std::io::{self, Write};
use std::path::Path;
use std::process::{Command, Stdio};
use std::{env, fs};

/// Prints that a test is skipped, or fails if `VILLEIN_REQUIRE_INTEROP` is set.
fn skip(reason: &str) {
    assert!(env::var_os("VILLEIN_REQUIRE_INTEROP").is_none(), "{reason}");
    // The test runner would hide the output of `eprintln!`.
    let _ = writeln!(io::stderr(), "SKIPPED: {reason}");
}

#[test]
fn ansible_renders_expected_text() {
    let Some(ansible) = env::var_os("VILLEIN_ANSIBLE") else {
        return skip("VILLEIN_ANSIBLE does not name the program 'ansible' of ansible-core 2.19");
    };
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join("ansible");
    fs::create_dir_all(&dir).expect("the directory is for tests");
    let small = SMALL.iter().map(|(text, expected)| (format!("{text}\n"), format!("{expected}\n"))).collect();
    for (text, expected) in whole().chain([small]) {
        fs::write(dir.join("in.j2"), text).expect("the directory can be written");
        let mut command = Command::new(&ansible);
        command.args([
            "localhost",
            "-c",
            "local",
            "-m",
            "template",
            "-a",
            "src=in.j2 dest=./out",
            "-e",
            &read("values.json"),
        ]);
        let ended = command
            .current_dir(&dir)
            .env("LC_ALL", "C.UTF-8")
            .stdin(Stdio::null())
            .output()
            .expect("it runs");
        assert!(ended.status.success(), "{ended:?}");
        assert_eq!(fs::read_to_string(dir.join("out")).expect("it was written"), expected);
    }
}

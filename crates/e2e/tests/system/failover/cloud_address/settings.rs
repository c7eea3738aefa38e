//! The settings file as people save it. Its provider is a local file, so these tests send no request.

use super::{assert_passes, script, write_private};
use crate::support::TempDir;
use std::fs;
use std::os::unix::fs::PermissionsExt;

/// Valid settings, in five lines. The provider records the address that it is asked about.
fn valid_settings(dir: &TempDir) -> String {
    write_private(dir, "own.sh", "owner() { echo \"$ADDRESS\" >\"$STATE_DIR/asked\"; echo 1; }\n");
    let root = dir.root().display();
    format!("PROVIDER={root}/own.sh\nADDRESS=42\nTOKEN=hunter2\nSERVER_ID=1\nSTATE_DIR={root}\n")
}

#[track_caller]
fn assert_rejected(dir: &TempDir, expected: &str) {
    let printed = script(dir, "ready");
    let last_line = printed.stderr.lines().last().unwrap_or_default();
    assert!(printed.status == Some(2) && last_line.contains(expected), "{expected}: {printed:?}");
    assert!(!printed.stderr.contains("hunter2"), "{printed:?}");
}

#[test]
fn mistake_is_named_without_the_token() {
    let dir = TempDir::new("cloud-settings");
    for (text, expected) in [
        ("", "has no settings"),
        ("\u{feff}# TOKEN=hunter2\r\n\r\n", "has no settings"),
        ("\nTOKEN hunter2", "line 2"),
        ("\r\n\r\nTOKEN hunter2\r\n", "line 3"),
        ("ADDRESS=1\r\rTOKEN hunter2\r", "line 3"),
        ("hunter2=", "line 1"),
        ("TOKEN=hunter2", "set ADDRESS"),
        ("TOKEN=hunter2 $(false)\nADDRESS=1", "TOKEN in"),
        ("TOKEN=hunter2\nADDRESS=1\nPROVIDER=other", "set PROVIDER"),
        ("ADDRESS=1\nPRIVATE_ADDRESS=10.0.0.5/24", "must be an IPv4 address"),
        ("ADDRESS=1\nPRIVATE_ADDRESS=10.0.0.5\nPROVIDER=digitalocean", "remove PRIVATE_ADDRESS"),
    ] {
        write_private(&dir, "env", text);
        assert_rejected(&dir, expected);
    }

    fs::set_permissions(dir.path("env"), fs::Permissions::from_mode(0o640)).expect("the file is ours");
    assert_rejected(&dir, "chmod 600");
}

#[test]
fn every_line_end_is_accepted() {
    for line_end in ["\n", "\r\n", "\r", " \r\r\n"] {
        let dir = TempDir::new("cloud-settings");
        write_private(&dir, "env", &format!("# A comment\n{}", valid_settings(&dir)).replace('\n', line_end));

        let printed = script(&dir, "ready");
        assert_passes(&printed);
        assert_eq!((&*printed.stderr, &*dir.read("asked")), ("", "42\n"), "{line_end:?}");
    }
}

#[test]
fn trailing_comment_is_named_as_the_cause() {
    let dir = TempDir::new("cloud-settings");
    let valid = valid_settings(&dir) + "INTERVAL=10\nTIMEOUT=8\nPRIVATE_ADDRESS=10.0.0.5\n";
    for line in valid.lines() {
        let (name, value) = line.split_once('=').expect("it is a setting");
        for commented in [format!("{line} # hunter2"), format!("{name}=\"{value}\"\t#hunter2")] {
            write_private(&dir, "env", &valid.replace(line, &commented));
            assert_rejected(
                &dir,
                &format!("{name} in {} is followed by a comment", dir.path("env").display()),
            );
        }
    }
}

#[test]
fn apparent_comment_in_a_free_form_value_is_kept_with_a_warning() {
    let dir = TempDir::new("cloud-settings");
    for (line, value, has_warning) in [
        ("AWS_PROFILE=a #hunter2", "a #hunter2", true),
        ("API_URL=a #hunter2", "a #hunter2", true),
        ("AWS_PROFILE='a #b'", "a #b", false),
        ("AWS_PROFILE=a#b", "a#b", false),
    ] {
        write_private(&dir, "env", &(valid_settings(&dir) + line));
        write_private(
            &dir,
            "own.sh",
            "owner() { printf %s \"${API_URL:-$AWS_PROFILE}\" >\"$STATE_DIR/value\"; echo 1; }\n",
        );

        let printed = script(&dir, "take");
        assert_passes(&printed);
        assert_eq!(dir.read("value"), value);
        assert_eq!(printed.stderr.contains("warning: the comment in line 6"), has_warning, "{printed:?}");
        assert!(!printed.stderr.contains("hunter2"), "{printed:?}");
    }
}

#[test]
fn repeated_setting_keeps_its_last_value_with_a_warning() {
    let dir = TempDir::new("cloud-settings");
    write_private(&dir, "env", &(valid_settings(&dir) + "export ADDRESS = 43\nTOKEN=hunter2\n"));

    let printed = script(&dir, "ready");
    assert_passes(&printed);
    assert_eq!(dir.read("asked"), "43\n");
    let warning = |line: u8, name: &str| {
        format!(
            "warning: line {line} of {} sets {name} again: the last value is used\n",
            dir.path("env").display()
        )
    };
    assert_eq!(printed.stderr, warning(6, "ADDRESS") + &warning(7, "TOKEN"));
}

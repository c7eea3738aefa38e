//! Runs steps of `cargo xtask release` in a temporary directory.

use std::io::Write;
use std::path::Path;
use std::process::{Command, Output};
use tempfile::TempDir;

/// A directory that stands for that of a release.
pub(crate) struct Release(TempDir);

impl Release {
    pub(crate) fn new(name: &str) -> Release {
        let dir = TempDir::with_prefix_in(format!("scratch {name}-"), env!("CARGO_TARGET_TMPDIR"));
        Release(dir.expect("the target directory can be written"))
    }

    pub(crate) fn shell(&self, script: &str) -> Output {
        let mut command = Command::new("sh");
        command.args(["-ec", script]).env("XTASK", env!("CARGO_BIN_EXE_xtask")).env("ROOT", root());
        command.env_remove("SSH_AUTH_SOCK").current_dir(&self.0).output().expect("there is a shell")
    }

    #[track_caller]
    pub(crate) fn succeeds(&self, script: &str) -> String {
        let output = self.shell(script);
        assert!(output.status.success(), "{script}: {output:?}");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    #[track_caller]
    pub(crate) fn fails(&self, script: &str, text: &str) {
        let output = self.shell(script);
        let has_text = String::from_utf8_lossy(&output.stderr).contains(text);
        assert!(!output.status.success() && has_text, "{script}: {output:?}");
    }

    pub(crate) fn has_program(&self, program: &str) -> bool {
        let is_present = self.shell(&format!("command -v \"{program}\"")).status.success();
        if !is_present {
            assert!(
                std::env::var_os("VILLEIN_REQUIRE_INTEROP").is_none(),
                "{program} is required and absent"
            );
            // The test runner would capture `eprintln!`.
            let _ = std::io::stderr().write_all(format!("SKIPPED: {program} is absent\n").as_bytes());
        }
        is_present
    }
}

pub(crate) fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("xtask is inside the workspace")
}

//! Runs cargo and other commands in the workspace, and shows what is run.

use std::io::{self, BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

/// How long output is awaited after a command has exited. A process that it has left behind may keep the pipe open.
const LAST_OUTPUT: Duration = Duration::from_secs(5);

/// A command for the cargo that has started this task.
pub(crate) fn command(arguments: &[&str]) -> Command {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.args(arguments).current_dir(crate::root());
    forget_own_package(&mut command);
    command
}

/// Removes the variables that cargo has set for this task. The build script of ring watches them, so they would cause a rebuild.
pub(crate) fn forget_own_package(command: &mut Command) {
    for (name, _) in std::env::vars_os() {
        if ["CARGO_PKG_", "CARGO_MANIFEST_"].iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
            command.env_remove(name);
        }
    }
}

/// Makes a command, and all that it starts, use the `cargo` and `rustc` in `directory`.
pub(crate) fn select_toolchain(command: &mut Command, directory: &Path) -> Result<(), String> {
    let inherited = std::env::var_os("PATH").unwrap_or_default();
    let path =
        std::env::join_paths([directory.to_owned()].into_iter().chain(std::env::split_paths(&inherited)));
    command.env("PATH", path.map_err(|error| format!("{}: {error}", directory.display()))?);
    // These would select the toolchain that has built this task.
    command.env_remove("CARGO").env_remove("RUSTC").env_remove("RUSTDOC");
    Ok(())
}

/// Like [`command`], and prints the command line.
pub(crate) fn announced(arguments: &[&str]) -> Command {
    eprintln!("\n$ cargo {}", arguments.join(" "));
    command(arguments)
}

/// Runs cargo, and returns whether it succeeded.
pub(crate) fn run(arguments: &[&str]) -> bool {
    succeeds(&mut announced(arguments))
}

/// Builds the binary of another package with `flags`, and runs it with `arguments`.
pub(crate) fn run_package(flags: &[&str], package: &str, arguments: &[&str]) -> bool {
    run(&[&["run", "--package", package][..], flags, &["--"], arguments].concat())
}

/// Runs cargo, and returns its standard output.
pub(crate) fn output(arguments: &[&str]) -> Result<String, String> {
    let output = announced(arguments).stderr(Stdio::inherit()).output();
    let output = output.map_err(|error| format!("cannot run cargo: {error}"))?;
    if !output.status.success() {
        return Err(format!("cargo {} failed", arguments[0]));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Runs a command, and returns whether it succeeded.
pub(crate) fn succeeds(command: &mut Command) -> bool {
    let status = command.status();
    status
        .inspect_err(|error| eprintln!("cannot run {}: {error}", command.get_program().display()))
        .is_ok_and(|status| status.success())
}

/// Like [`succeeds`], but also fails if the command reports that it has skipped something.
pub(crate) fn succeeds_without_skips(command: Command) -> bool {
    let program = command.get_program().display().to_string();
    match watch(command, io::stdout()) {
        Ok((passed, skips)) => {
            for skip in &skips {
                eprintln!("error: nothing may be skipped here: {skip}");
            }
            passed && skips.is_empty()
        }
        Err(error) => {
            eprintln!("cannot run {program}: {error}");
            false
        }
    }
}

/// Runs a command and copies all its output to `copy`. Returns whether it succeeded, and the lines that report a skip.
fn watch(mut command: Command, mut copy: impl Write + Send + 'static) -> io::Result<(bool, Vec<String>)> {
    let (reader, writer) = io::pipe()?;
    let mut child = command.stdout(writer.try_clone()?).stderr(writer).spawn()?;
    // The command holds the pipe's writing end.
    drop(command);
    let (sender, skips) = mpsc::channel();
    thread::spawn(move || {
        for line in BufReader::new(reader).split(b'\n').map_while(Result::ok) {
            let line = String::from_utf8_lossy(&line).into_owned();
            let _ = writeln!(copy, "{line}");
            if line.contains("SKIPPED") {
                let _ = sender.send(line);
            }
        }
    });
    let passed = child.wait()?.success();
    Ok((passed, std::iter::from_fn(|| skips.recv_timeout(LAST_OUTPUT).ok()).collect()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skips_are_found_on_both_streams() {
        let watched = |script| {
            let mut command = Command::new("sh");
            command.args(["-c", script]);
            watch(command, io::sink()).expect("there is a shell")
        };
        let skips = ["SKIPPED: a", "test b ... SKIPPED: b"].map(str::to_owned).to_vec();
        assert_eq!(watched("echo 'SKIPPED: a'; echo ok; echo 'test b ... SKIPPED: b' >&2"), (true, skips));
        assert_eq!(watched("echo ok; exit 1"), (false, Vec::new()));
    }
}

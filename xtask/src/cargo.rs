//! Runs cargo and other commands in the workspace, and shows what is run.

use std::io::{self, BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

/// How long output is awaited after a command has exited. A process that it has left behind may keep the pipe open.
const LAST_OUTPUT: Duration = Duration::from_secs(5);

/// How much of a panic's message is repeated.
const PANIC_LINES: usize = 25;
const PANIC_COLUMNS: usize = 400;

/// Cargo's flag for the build in which agents run several times as fast. That file says what it changes.
pub(crate) const OPTIMISED: &str = "--config=.cargo/optimised.toml";

/// An example among the targets of a build selects the features of `cargo test`, so the tests' libraries are reused.
pub(crate) const AS_IN_TESTS: &str = "--example=members";

/// Whether tests may report that they have skipped something.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Skips {
    Allowed,
    Forbidden,
}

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

/// Builds a binary, and returns its path. Selecting the whole workspace gives third-party crates the features that they
/// have in the demo and the tests, so they are not compiled again.
pub(crate) fn build_binary(name: &str, flags: &[&str]) -> Result<PathBuf, String> {
    if !run(&[&["build", "--workspace", "--bin", name], flags].concat()) {
        return Err(format!("the build of {name} failed"));
    }
    Ok(binary(name))
}

/// Where a build with the profile `dev` leaves a binary.
pub(crate) fn binary(name: &str) -> PathBuf {
    crate::target_dir().join("debug").join(name)
}

/// Builds the binary of `crates/NAME` with `flags`, and runs it with `arguments`.
pub(crate) fn run_tool(name: &str, flags: &[&str], arguments: &[&str]) -> bool {
    build_binary(&format!("villein-{name}"), flags).is_ok() && succeeds(tool(name).args(arguments))
}

/// A command for the binary of `crates/NAME`, which has been built.
pub(crate) fn tool(name: &str) -> Command {
    let mut command = Command::new(binary(&format!("villein-{name}")));
    forget_own_package(&mut command);
    command.env("CARGO_MANIFEST_DIR", crate::root().join("crates").join(name)).current_dir(crate::root());
    command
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

/// Runs tests. An error repeats the messages of those that have failed, because a runner may keep only the end of a long log.
pub(crate) fn test(command: Command, skips: Skips) -> Result<(), String> {
    let program = command.get_program().display().to_string();
    let (passed, lines) =
        watch(command, io::stdout()).map_err(|error| format!("cannot run {program}: {error}"))?;
    let mut problems =
        if passed { Vec::new() } else { vec![format!("tests have failed\n{}", panics(&lines))] };
    if skips == Skips::Forbidden {
        let skipped = lines.iter().filter(|line| line.contains("SKIPPED"));
        problems.extend(skipped.map(|skip| format!("nothing may be skipped here: {skip}")));
    }
    if problems.is_empty() { Ok(()) } else { Err(problems.join("\n")) }
}

/// The beginning of each panic's message in the output of tests.
fn panics(lines: &[String]) -> String {
    let is_panic = |line: &str| line.starts_with("thread '") && line.contains(" panicked at ");
    let is_end = |line: &str| {
        line.starts_with("---- ") || ["failures:", "stack backtrace:"].contains(&line) || is_panic(line)
    };
    let mut excerpts = Vec::new();
    for (at, first) in lines.iter().enumerate().filter(|(_, line)| is_panic(line)) {
        let rest = lines[at + 1..].iter().take_while(|line| !is_end(line)).filter(|line| !line.is_empty());
        let message = std::iter::once(first).chain(rest).take(PANIC_LINES);
        excerpts.extend(message.map(|line| line.chars().take(PANIC_COLUMNS).collect::<String>()));
    }
    excerpts.join("\n")
}

/// Runs a command and copies all its output to `copy`. Returns whether it succeeded, and the lines of that output.
fn watch(mut command: Command, mut copy: impl Write + Send + 'static) -> io::Result<(bool, Vec<String>)> {
    let (reader, writer) = io::pipe()?;
    let mut child = command.stdout(writer.try_clone()?).stderr(writer).spawn()?;
    // The command holds the pipe's writing end.
    drop(command);
    let (sender, lines) = mpsc::channel();
    thread::spawn(move || {
        for line in BufReader::new(reader).split(b'\n').map_while(Result::ok) {
            let line = String::from_utf8_lossy(&line).into_owned();
            let _ = writeln!(copy, "{line}");
            let _ = sender.send(line);
        }
    });
    let passed = child.wait()?.success();
    Ok((passed, std::iter::from_fn(|| lines.recv_timeout(LAST_OUTPUT).ok()).collect()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_streams_are_watched() {
        let watched = |script| {
            let mut command = Command::new("sh");
            command.args(["-c", script]);
            watch(command, io::sink()).expect("there is a shell")
        };
        assert_eq!(watched("echo a; echo b >&2"), (true, vec!["a".to_owned(), "b".to_owned()]));
        assert_eq!(watched("exit 1"), (false, Vec::new()));
    }

    #[test]
    fn only_the_messages_of_panics_are_repeated() {
        let output = "test a ... FAILED\n---- a stdout ----\nnoise\n\nthread 'a' (7) panicked at a.rs:1:1:\nlost\n\
            stack backtrace:\n0: main\n\n\
            ---- b stdout ----\nthread 'b' panicked at b.rs:2:2:\nleft: 1\nright: 2\n\nfailures:\n    a\n    b";
        assert_eq!(
            panics(&output.lines().map(str::to_owned).collect::<Vec<_>>()),
            "thread 'a' (7) panicked at a.rs:1:1:\nlost\nthread 'b' panicked at b.rs:2:2:\nleft: 1\nright: 2"
        );
    }
}

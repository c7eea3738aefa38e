//! `cargo xtask fuzz`: checks the prerequisites before anything is built, and runs `crates/fuzzer`.

use crate::cargo;
use std::process::{Command, Stdio};

pub(crate) fn run(arguments: &[&str]) -> bool {
    // libFuzzer's build takes its compiler from this variable.
    let compiler = std::env::var("CXX").unwrap_or_else(|_| "c++".to_owned());
    let missing = missing(&[
        ("cargo-fuzz", "run 'cargo install --locked cargo-fuzz'"),
        (compiler.split(' ').next().unwrap_or_default(), "install a C++ compiler, such as Debian's g++"),
    ]);
    for line in &missing {
        eprintln!("error: {line}");
    }
    missing.is_empty() && cargo::run_package(&[], "villein-fuzzer", arguments)
}

/// A line for each of these programs that does not run, with its remedy.
fn missing(programs: &[(&str, &str)]) -> Vec<String> {
    let runs = |program| Command::new(program).arg("--version").stdout(Stdio::null()).status().is_ok();
    let absent = programs.iter().filter(|(program, _)| !runs(program));
    absent.map(|(program, remedy)| format!("fuzzing needs {program}: {remedy}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_program_is_named_with_its_remedy() {
        let programs = [("env", "it is there"), ("no-such-program", "install it")];
        assert_eq!(missing(&programs), ["fuzzing needs no-such-program: install it"]);
    }
}

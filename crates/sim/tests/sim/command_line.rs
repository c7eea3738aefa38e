//! The simulator works in a pipeline with other programs.

use std::io;
use std::process::Command;

#[test]
fn closed_stdout_exits_quietly() {
    let (reader, writer) = io::pipe().expect("there are pipes");
    drop(reader);
    let output = Command::new(env!("CARGO_BIN_EXE_villein-sim")).arg("--help").stdout(writer).output();
    let output = output.expect("it can be started");
    assert_eq!((output.status.code(), &*output.stderr), (Some(141), &b""[..]));
}

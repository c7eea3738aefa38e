//! Lints the first line of a script, and finds its interpreter.
//!
//! The kernel reads that line literally, so a script saved on another system can fail with `not found` although it exists.
//! The caller checks that the interpreter exists. Invariant: a binary is never reported as a broken script.

/// Bytes of a file that the kernel reads to find the interpreter.
pub const BEGINNING: usize = 256;

/// Programs that must exist for a script to run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Needed {
    /// Path of the interpreter; empty if the script names none, so that a shell runs it.
    pub interpreter: Vec<u8>,
    /// Program that `env` searches for, if `env` is the interpreter.
    pub program: Option<Vec<u8>>,
}

/// Programs that a file with this beginning needs. `Err` describes a mistake in it, with the remedy.
pub fn needed(beginning: &[u8]) -> Result<Needed, String> {
    if beginning.starts_with(b"\xef\xbb\xbf#!") {
        return Err(
            "a byte-order mark precedes its '#!' line and disables it: save it without a byte-order mark"
                .to_owned(),
        );
    }
    if beginning.starts_with(b"\xff\xfe#\0!\0") || beginning.starts_with(b"\xfe\xff\0#\0!") {
        return Err("it is UTF-16: save it as UTF-8".to_owned());
    }
    let line = beginning.split(|&byte| byte == b'\n').next().unwrap_or_default();
    let Some(words) = line.strip_prefix(b"#!") else {
        // Machine code may contain any bytes.
        let is_text = std::str::from_utf8(line).is_ok_and(|line| !line.trim_end().contains(char::is_control));
        return if is_text && line.ends_with(b"\r") { Err(carriage_return()) } else { Ok(Needed::default()) };
    };
    if words.contains(&b'\r') {
        return Err(carriage_return());
    }
    let words = words.trim_ascii();
    let end = words.iter().position(u8::is_ascii_whitespace).unwrap_or(words.len());
    // The kernel passes everything after the interpreter as one argument.
    let (interpreter, argument) = (words[..end].to_vec(), words[end..].trim_ascii());
    let name = interpreter.rsplit(|&byte| byte == b'/').next();
    if name != Some(b"env") || argument.is_empty() || argument.starts_with(b"-") {
        return Ok(Needed { interpreter, program: None });
    }
    if argument.contains(&b' ') || argument.contains(&b'=') {
        let (interpreter, argument) =
            (String::from_utf8_lossy(&interpreter), String::from_utf8_lossy(argument));
        return Err(format!(
            "env reads '{argument}' in its '#!' line as a single program name: write '#!{interpreter} -S {argument}'"
        ));
    }
    Ok(Needed { interpreter, program: Some(argument.to_vec()) })
}

fn carriage_return() -> String {
    "its first line ends with a carriage return: convert it to Unix line endings (sed -i 's/\\r$//')"
        .to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_script_needs() {
        for (beginning, interpreter, program) in [
            (&b"#!/bin/sh\nexit 1\r\n"[..], &b"/bin/sh"[..], None),
            (b"#! /bin/sh -eu \n", b"/bin/sh", None),
            (b"#!/bin/sh", b"/bin/sh", None),
            (b"#!/usr/bin/env bash\n", b"/usr/bin/env", Some(&b"bash"[..])),
            (b"#!/usr/bin/env -S python3 -u\n", b"/usr/bin/env", None),
            (b"#!/usr/bin/env\n", b"/usr/bin/env", None),
            (b"echo a\n", b"", None),
            (b"", b"", None),
            (b"\x7fELF\x02\x01\x01\0\r\n", b"", None),
        ] {
            let expected = Needed { interpreter: interpreter.to_vec(), program: program.map(<[u8]>::to_vec) };
            assert_eq!(needed(beginning), Ok(expected), "{}", String::from_utf8_lossy(beginning));
        }
    }

    #[test]
    fn what_keeps_a_script_from_running() {
        let carriage_return = "its first line ends with a carriage return: ";
        for (beginning, why) in [
            (&b"#!/bin/sh\r\nexit 1\r\n"[..], carriage_return),
            (b"#!/usr/bin/env bash\r\n", carriage_return),
            (b"#!/bin/sh\recho\r", carriage_return),
            (b"echo a\r\n", carriage_return),
            (b"\xef\xbb\xbf#!/bin/sh\n", "a byte-order mark precedes its '#!'"),
            (b"\xff\xfe#\0!\0/\0", "it is UTF-16: "),
            (
                b"#!/usr/bin/env python3 -u\n",
                "env reads 'python3 -u' in its '#!' line as a single program name: write ",
            ),
        ] {
            let refused = needed(beginning).expect_err("it cannot run");
            assert!(refused.starts_with(why), "{refused}");
        }
    }
}

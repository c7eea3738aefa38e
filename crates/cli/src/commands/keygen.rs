//! `keygen`: makes a new encryption key from random bytes of the operating system.

use std::fs::File;
use std::io::{self, Read, Write};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use villein_client::Outcome;

/// Size of the longest kind of key, for AES-256.
const KEY_BYTES: usize = 32;

pub(crate) fn run(out: &mut impl Write) -> Outcome {
    Ok(writeln!(out, "{}", generate()?)?)
}

/// A new key in base64.
pub(super) fn generate() -> io::Result<String> {
    let mut key = [0; KEY_BYTES];
    File::open("/dev/urandom")?.read_exact(&mut key)?;
    Ok(STANDARD.encode(key))
}

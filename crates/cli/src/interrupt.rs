//! Exits a waiting command immediately on Ctrl-C, with the status that the command chose.
//!
//! A thread waits for the signal, because the command itself is blocked in a read. Nothing more is printed except the
//! farewell.

use std::io::{self, Write};
use std::{process, thread};

use signal_hook::consts::SIGINT;
use signal_hook::iterator::Signals;

/// Installs a SIGINT handler that prints `farewell` and exits with `status`.
pub(crate) fn end_on_interrupt(status: i32, farewell: &'static [u8]) -> io::Result<()> {
    let mut signals = Signals::new([SIGINT])?;
    thread::Builder::new().name("interrupt".to_owned()).spawn(move || {
        if signals.forever().next().is_some() {
            // This fails if stdout is closed, and the process exits anyway.
            let _ = io::stdout().write_all(farewell);
            process::exit(status);
        }
    })?;
    Ok(())
}

//! Asks for a secret on the terminal, without showing it.
//!
//! Invariant: the terminal's settings are restored, also after Ctrl-C.

use std::io::{self, Read};

use nix::sys::signal::{Signal, raise};
use rustix::termios::{LocalModes, OptionalActions, SpecialCodeIndex, tcgetattr, tcsetattr};

/// Longest line that a Linux terminal delivers.
const LINE: usize = 4096;

/// Reads one line from standard input, which must be a terminal. `ask` prints the prompt once the echo is off.
pub(crate) fn read_secret(ask: impl FnOnce()) -> io::Result<Vec<u8>> {
    let usual = tcgetattr(io::stdin())?;
    let interrupt = usual.special_codes[SpecialCodeIndex::VINTR];
    let mut hidden = usual.clone();
    // A signal would end this process while the echo is off. So Ctrl-C ends the line, and is raised afterwards.
    hidden.local_modes -= LocalModes::ECHO | LocalModes::ISIG;
    hidden.local_modes |= LocalModes::ICANON;
    hidden.special_codes[SpecialCodeIndex::VEOL] = interrupt;
    tcsetattr(io::stdin(), OptionalActions::Now, &hidden)?;
    ask();
    let mut line = vec![0; LINE];
    let length = io::stdin().read(&mut line);
    tcsetattr(io::stdin(), OptionalActions::Now, &usual)?;
    line.truncate(length?);
    if line.last() == Some(&interrupt) {
        raise(Signal::SIGINT)?;
        return Err(io::ErrorKind::Interrupted.into());
    }
    Ok(line)
}

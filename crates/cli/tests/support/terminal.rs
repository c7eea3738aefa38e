//! Runs a program on a terminal of its own, and types into it.

use nix::pty::openpty;
use std::fs::File;
use std::io::{Read, Write};
use std::process::{Child, Command, Stdio};

/// Makes `env` restore signals that the test runner may ignore, as it does in the background of a shell.
pub(crate) const DEFAULT_SIGNALS: &str = "--default-signal=INT,QUIT,HUP,TERM";

pub(crate) struct Terminal {
    pub(crate) keys: File,
    pub(crate) shown: String,
    pub(crate) child: Child,
}

impl Terminal {
    pub(crate) fn new(mut program: Command) -> Terminal {
        let pty = openpty(None, None).expect("there are terminals");
        let end = || Stdio::from(pty.slave.try_clone().expect("it is open"));
        let mut command = Command::new("setsid");
        command
            .args(["--ctty", "--wait", "env", DEFAULT_SIGNALS])
            .arg(program.get_program())
            .args(program.get_args());
        command.current_dir(program.get_current_dir().expect("it has one"));
        command.stdin(end()).stdout(end()).stderr(end());
        program.stdin(Stdio::null());
        let child = command.spawn().expect("it starts");
        Terminal { keys: pty.master.into(), shown: String::new(), child }
    }

    pub(crate) fn type_in(&mut self, keys: &str) {
        self.keys.write_all(keys.as_bytes()).expect("the terminal is open");
    }

    /// Reads until the terminal shows this text.
    pub(crate) fn wait(&mut self, text: &str) {
        let mut chunk = [0; 1024];
        while !self.shown.contains(text) {
            let length = self.keys.read(&mut chunk).unwrap_or_else(|error| panic!("{error}: {}", self.shown));
            self.shown.push_str(&String::from_utf8_lossy(&chunk[..length]));
        }
    }
}

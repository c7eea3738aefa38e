//! Runs scripts in a container through shells that stay open, because each `docker exec` costs over 100 ms of CPU time.
//!
//! Unlike `nsenter`, such a shell has the container's control groups, capabilities and environment, and it also works where
//! the tests cannot see Docker's process IDs.

use crate::support::{Printed, Spawned};
use std::io::{BufRead, BufReader, Read, Write};
use std::process::{Command, Stdio};
use std::sync::{Mutex, MutexGuard};
use std::thread;

/// Follows a script's output on both streams. On standard output, its exit status comes next.
const END: &str = "--end-of-script--";

/// The shells of one container. Concurrent scripts get one each.
pub(crate) struct Shells {
    container: String,
    idle: Mutex<Vec<Spawned>>,
}

impl Shells {
    pub(crate) fn new(container: &str) -> Shells {
        Shells { container: container.to_owned(), idle: Mutex::default() }
    }

    /// Runs a script in a new process. It has no exit status if the container is not running, or stops meanwhile.
    pub(crate) fn run(&self, script: &str) -> Printed {
        let mut shell = self.take();
        let child = &mut shell.0;
        let line = format!("sh -c {} </dev/null; echo {END}$?; echo {END} >&2\n", quoted(script));
        // If the shell has exited, its output says why.
        let _ = child.stdin.as_mut().expect("it is piped").write_all(line.as_bytes());

        let ((stdout, status), (stderr, _)) = thread::scope(|scope| {
            let errors = scope.spawn(|| read_output(child.stderr.as_mut().expect("it is piped")));
            (read_output(child.stdout.as_mut().expect("it is piped")), errors.join().expect("it only reads"))
        });
        if status.is_some() {
            self.idle().push(shell);
        }
        Printed { stdout, stderr, status }
    }

    /// Closes the idle shells, which do not survive a restart of the container.
    pub(crate) fn close(&self) {
        self.idle().clear();
    }

    fn take(&self) -> Spawned {
        let mut idle = self.idle();
        idle.retain_mut(|shell| matches!(shell.0.try_wait(), Ok(None)));
        idle.pop().unwrap_or_else(|| {
            let mut command = Command::new("docker");
            command.args(["exec", "--interactive", &self.container, "sh"]);
            Spawned::of(command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()))
        })
    }

    fn idle(&self) -> MutexGuard<'_, Vec<Spawned>> {
        self.idle.lock().expect("no holder panics")
    }
}

/// Quotes a text as one word for a shell.
pub(crate) fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}

/// Returns the text before [`END`], and the number after it.
fn read_output(stream: impl Read) -> (String, Option<i32>) {
    let mut output = String::new();
    for line in BufReader::new(stream).split(b'\n').map_while(Result::ok) {
        let line = String::from_utf8_lossy(&line);
        if let Some((last, status)) = line.split_once(END) {
            return (output + last, status.parse().ok());
        }
        output.push_str(&line);
        output.push('\n');
    }
    (output, None)
}

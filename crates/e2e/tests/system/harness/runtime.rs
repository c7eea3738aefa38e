//! Tests on both event loops, and the probe for io_uring.

use super::available;
use crate::support::Runtime;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::sync::OnceLock;

/// Makes the tests `smol::NAME` and `glommio::NAME` from functions that take a [`Runtime`].
macro_rules! on_every_runtime {
    ($($name:ident),+ $(,)?) => {
        tests_on!(smol, Smol, $($name),+);
        tests_on!(glommio, Glommio, $($name),+);
    };
}
pub(crate) use on_every_runtime;

impl Runtime {
    /// Whether agents can use it here. If not, the test is skipped with the agent's reason.
    pub(crate) fn is_available(self) -> bool {
        let probed = self.probe();
        let why = probed.as_ref().err().map_or_default(String::as_str);
        available(&format!("{} ({why})", self.name()), probed.is_ok())
    }

    /// Falls back to smol, for clusters that have members on both event loops.
    pub(crate) fn or_smol(self) -> Runtime {
        if self.probe().is_ok() { self } else { Runtime::Smol }
    }

    /// `Err` is why agents cannot use it here.
    fn probe(self) -> &'static Result<(), String> {
        static GLOMMIO: OnceLock<Result<(), String>> = OnceLock::new();
        match self {
            Runtime::Smol => &Ok(()),
            Runtime::Glommio => GLOMMIO.get_or_init(|| try_out(self)),
        }
    }
}

/// Starts an agent on it; `Err` is why it runs on another.
fn try_out(runtime: Runtime) -> Result<(), String> {
    let mut command = Command::new(crate::support::binary());
    command.args(["agent", "-node=tried", "-bind=127.0.0.1:0", "-rpc-addr=127.0.0.1:0", &runtime.flag()]);
    let mut child = command.stdout(Stdio::piped()).spawn().expect("the program starts");
    let lines = BufReader::new(child.stdout.take().expect("it is piped")).lines();
    let printed: Vec<String> = lines
        .map(|line| line.expect("the output is text"))
        .take_while(|line| !line.contains("Serf agent starting"))
        .collect();
    // It may have ended by itself.
    let _ = child.kill();
    child.wait().expect("it is our child");
    if printed.iter().any(|line| line.ends_with(&format!(" Runtime: {}", runtime.name()))) {
        return Ok(());
    }
    let why = printed.iter().find_map(|line| line.split_once(" instead of glommio: ").map(|(_, why)| why));
    Err(why.map_or_else(|| printed.concat(), str::to_owned))
}

//! A handler's colours in the log on a terminal.

use crate::support::host::Host;
use crate::support::terminal::Terminal;
use crate::support::{Program, Runtime};
use serde_json::json;
use std::process::Command;

agent_tests! {
    log_on_a_terminal_shows_colours_and_escapes_the_rest,
}

const HANDLER: &str = r"printf '\033[32mgreen\033[2J\nTHE END'";

fn log_on_a_terminal_shows_colours_and_escapes_the_rest(runtime: Runtime) {
    let host = Host::new(
        "colours",
        &runtime.here("127.69.173.1"),
        runtime,
        |_| json!({"event_handlers": [HANDLER]}),
    );
    let monitor = ["monitor", "-rpc-addr", &host.agent.rpc];
    let ip = runtime.here("127.69.173.2");
    let agent = ["agent", "-bind", &ip, "-rpc-addr", &format!("{ip}:7373"), "-event-handler", HANDLER];

    for (arguments, no_colour, expected) in [
        (&agent[..], "NO_COLOR=", "output: \x1b[32mgreen\\x1b[2J"),
        (&monitor[..], "NO_COLOR=", "output: \x1b[32mgreen\\x1b[2J"),
        (&monitor[..], "NO_COLOR=1", "output: green\\x1b[2J"),
    ] {
        let mut command = Command::new("env");
        command.args(["TERM=xterm", no_colour, Program::Villein.path()]).args(arguments);
        command.arg("-log-level=debug").current_dir(host.dir.root());

        let mut terminal = Terminal::new(command);
        terminal.wait("\nTHE END");
        terminal.type_in("\x03");
        terminal.child.wait().expect("it ends");
        assert!(terminal.shown.contains(expected), "{:?}", terminal.shown);
    }
}

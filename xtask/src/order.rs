//! `cargo xtask order`: lists the functions that an idle agent runs, so that the linker can put them side by side.
//!
//! Linux maps 64 KiB of a program around each page that it touches. In the compiler's order, the fifth of the code that
//! runs would make three quarters of it resident. Invariant: an outdated list costs only memory.

use crate::dist::require;
use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::{fs, io};

const LIST: &str = "crates/dist/order.txt";

const HEADER: &str =
    "# The functions that an idle agent runs, without their hashes. `cargo xtask order` writes this file.";

/// Long enough for the agents to join under valgrind, and for a periodic push/pull.
const SECONDS: &str = "45";

/// The exit status of `timeout` if its command was still running.
const TIMED_OUT: i32 = 124;

/// Runs three agents of an optimised binary, and replaces the list.
pub(crate) fn record(binary: &Path) -> Result<(), String> {
    require(&[("valgrind", "valgrind")])?;
    let dir = crate::target_dir().join("order");
    let profiles = profile(binary, &dir).map_err(|error| format!("{}: {error}", dir.display()))?;
    let names = functions(&profiles);
    if names.is_empty() {
        return Err(format!("{} has no symbols that begin with _ZN: use that of `dist`", binary.display()));
    }
    println!("{LIST} now has {} functions.", names.len());
    let lines: Vec<&str> = [HEADER].into_iter().chain(names).chain([""]).collect();
    fs::write(crate::root().join(LIST), lines.join("\n")).map_err(|error| format!("{LIST}: {error}"))
}

/// Writes the linker script. Its name depends on its contents, because cargo notices only changes of the flags.
pub(crate) fn write_script() -> Result<PathBuf, String> {
    let list = fs::read_to_string(crate::root().join(LIST)).map_err(|error| format!("{LIST}: {error}"))?;
    let (script, mut hasher) = (script(&list), DefaultHasher::new());
    script.hash(&mut hasher);
    let path = crate::target_dir().join(format!("order-{:x}.ld", hasher.finish()));
    fs::write(&path, script).map_err(|error| format!("{}: {error}", path.display()))?;
    Ok(path)
}

/// The standard library's symbols begin with `_R`, and change with the toolchain. It is small, so all of it comes first.
/// The other functions are sorted, which keeps each module together.
fn script(list: &str) -> String {
    let mut script = String::from("SECTIONS { .text : { *(\n.text._R* .text.unlikely._R*\n");
    for name in list.lines().filter(|line| line.starts_with("_ZN")) {
        let _ = writeln!(script, ".text.{name}17h* .text.unlikely.{name}17h*");
    }
    script + ") *(.text) *(SORT_BY_NAME(.text.*)) } } INSERT AFTER .eh_frame;\n"
}

/// The functions in callgrind's output, without the hashes that change with each build.
fn functions(profiles: &str) -> BTreeSet<&str> {
    let symbols = profiles.split_whitespace().filter(|word| word.starts_with("_ZN"));
    symbols.filter_map(|symbol| Some(symbol.rsplit_once("17h")?.0)).collect()
}

/// Returns callgrind's output for all agents.
fn profile(binary: &Path, dir: &Path) -> io::Result<String> {
    if dir.exists() {
        fs::remove_dir_all(dir)?;
    }
    let (binary, hosts) = (std::path::absolute(binary)?, [1, 2, 3]);
    let agents = hosts.map(|host| start(&binary, host, &dir.join(host.to_string())));
    for status in agents.map(|agent| agent?.wait()) {
        if status?.code() != Some(TIMED_OUT) {
            return Err(io::Error::other("an agent has exited early: see the logs there"));
        }
    }
    hosts.iter().map(|host| fs::read_to_string(dir.join(format!("{host}/profile")))).collect()
}

fn start(binary: &Path, host: u8, dir: &Path) -> io::Result<Child> {
    let ip = format!("127.7.8.{host}");
    let config = format!(
        r#"{{"node_name": "host{host}", "bind": "{ip}", "rpc_addr": "{ip}:7373", "http_addr": "{ip}:7380",
            "dns_addr": "{ip}:7353", "consul_addr": "{ip}:8500", "retry_join": ["127.7.8.1"], "failure_after": "1m",
            "encrypt_key": "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=", "snapshot_path": "snapshot",
            "services": [{{"name": "web", "port": 7380, "check": "http://:7380/livez", "every": "5s"}}]}}"#
    );
    fs::create_dir_all(dir)?;
    fs::write(dir.join("agent.json"), config)?;
    let mut command = Command::new("timeout");
    command.args(["--foreground", SECONDS, "valgrind", "--quiet", "--tool=callgrind"]);
    command.args(["--demangle=no", "--callgrind-out-file=profile"]);
    command.arg(binary).args(["agent", "-config-file=agent.json"]);
    command.current_dir(dir).stdout(fs::File::create(dir.join("log"))?).spawn()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn instances_of_a_function_share_one_pattern() {
        let profile = "fn=(1) _ZN17handle_connection17h0123456789abcdefE\n0 7\ncfn=(2) malloc\nfn=(1)\n\
                       cfn=(3) _ZN17handle_connection17hfedcba9876543210E.12'2\n";
        assert_eq!(functions(profile), ["_ZN17handle_connection"].into());

        let script = script(&format!("{HEADER}\n_ZN17handle_connection\n"));
        assert!(script.contains("\n.text._ZN17handle_connection17h* ") && !script.contains('#'), "{script}");
    }
}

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

/// The prefix of a symbol in Rust's mangling scheme v0.
const RUST_SYMBOL: &str = "_R";

/// The most digits, in base 62, that a crate's hash and an offset have in a symbol.
const HASH_DIGITS: usize = 11;
const OFFSET_DIGITS: usize = 2;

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
        return Err(format!("{} has no symbols of Rust functions: use that of `dist`", binary.display()));
    }
    println!("{LIST} now has {} functions.", names.len());
    let lines: Vec<&str> = [HEADER].into_iter().chain(names.iter().map(String::as_str)).chain([""]).collect();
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

/// Each function has a section of its own. The listed ones come first, and the others keep the compiler's order.
fn script(list: &str) -> String {
    let mut script = String::from("SECTIONS { .text : { *(\n");
    for pattern in list.lines().filter(|line| line.starts_with(RUST_SYMBOL)) {
        let _ = writeln!(script, ".text.{pattern}* .text.unlikely.{pattern}*");
    }
    script + ") *(.text) *(.text.*) } } INSERT AFTER .eh_frame;\n"
}

/// The patterns of the Rust functions in callgrind's output.
fn functions(profiles: &str) -> BTreeSet<String> {
    let symbols = profiles.split_whitespace().filter(|word| word.starts_with(RUST_SYMBOL));
    // LLVM numbers the copies of a function after a dot, and callgrind its recursions after an apostrophe.
    symbols.filter_map(|symbol| symbol.split(['.', '\'']).next()).map(pattern).collect()
}

/// Replaces the parts of a symbol that change with a version or a toolchain by wildcards: a crate's hash (`Cs…_`), and a
/// reference to an earlier offset in the symbol (`B…_`). A name that only looks like one makes the pattern a little wider.
fn pattern(symbol: &str) -> String {
    let generalise = |part: &str| {
        let hash =
            part.match_indices("Cs").map(|(at, _)| at + 2).find(|at| part.len() - at <= HASH_DIGITS + 1);
        let offset =
            part.match_indices('B').map(|(at, _)| at + 1).find(|at| part.len() - at <= OFFSET_DIGITS + 1);
        match hash.or(offset) {
            Some(at) if part.ends_with('_') => format!("{}*_", &part[..at]),
            _ => part.to_owned(),
        }
    };
    symbol.split_inclusive('_').map(generalise).collect()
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
    fn builds_of_a_function_share_one_pattern() {
        let profile = "fn=(1) _RNvMNtCs4fqI2P2rA04_5agent3dnsNtB2_5Index6answer\n0 7\ncfn=(2) malloc\nfn=(1)\n\
                       cfn=(3) _RNvMNtCsk3XbW9zQe1_5agent3dnsNtB1a_5Index6answer.12'2\n";
        let expected = "_RNvMNtCs*_5agent3dnsNtB*_5Index6answer";
        assert_eq!(functions(profile), [expected.to_owned()].into());

        let script = script(&format!("{HEADER}\n{expected}\n"));
        assert!(script.contains(&format!("\n.text.{expected}* ")) && !script.contains('#'), "{script}");
    }

    /// The linker ignores a pattern that matches nothing, so a new mangling scheme would otherwise go unnoticed.
    #[test]
    fn symbols_of_this_compiler_are_understood() {
        let binary = fs::read(std::env::current_exe().expect("it has a path")).expect("it is readable");
        let names = binary.split(|byte| *byte == 0).filter_map(|name| str::from_utf8(name).ok());
        let own: Vec<&str> = names.filter(|name| name.ends_with("5order9functions")).collect();
        let patterns = functions(&own.join("\n"));
        assert!(patterns.contains("_RNvNtCs*_5xtask5order9functions"), "{own:?}");
    }

    #[test]
    fn list_has_only_patterns() {
        let list = fs::read_to_string(crate::root().join(LIST)).expect("it is in the repository");
        let listed: BTreeSet<String> = list.lines().skip(1).map(str::to_owned).collect();
        assert!(!listed.is_empty());
        assert_eq!(functions(&list), listed, "run `cargo xtask order`");
    }
}

//! The Python library `py-consul` registers on one host, and watches on another.

use super::{isolated, pair};
use crate::harness::available;
use crate::support::host::TOKEN;
use crate::support::run;
use std::process::Command;

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/system/consul/drive_py_consul.py");

#[test]
fn py_consul_keeps_a_ttl_check_and_blocks_until_a_change() {
    let python = std::env::var("VILLEIN_CONSUL_PYTHON").unwrap_or_else(|_| "python3".to_owned());
    let import = Command::new(&python).args(["-c", "import consul"]).output();
    let is_present = import.is_ok_and(|output| output.status.success());
    if !available("Python with PyPI's `py-consul` (VILLEIN_CONSUL_PYTHON names one)", is_present) {
        return;
    }
    isolated(|| {
        let [owner, watcher] = pair();
        // Variables for Consul or a proxy would redirect the library. The others decide where Python finds it.
        let mut command = Command::new(&python);
        let redirects = |name: &str| name.starts_with("CONSUL_") || name.to_lowercase().ends_with("_proxy");
        for (name, _) in std::env::vars_os().filter(|(name, _)| redirects(&name.to_string_lossy())) {
            command.env_remove(name);
        }
        let printed = run(command.args([SCRIPT, &owner.ip, &watcher.ip, TOKEN]));
        assert_eq!(printed.status, Some(0), "{}{}", printed.stdout, printed.stderr);
    });
}

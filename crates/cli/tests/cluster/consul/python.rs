//! The Python library `py-consul` registers on one host, and watches on another.

use super::{isolated, pair};
use crate::instances::TOKEN;
use crate::support::{available, run};
use std::process::Command;

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cluster/consul/drive_py_consul.py");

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
        let printed = run(Command::new(&python).env_clear().args([SCRIPT, &owner.ip, &watcher.ip, TOKEN]));
        assert_eq!(printed.status, Some(0), "{}{}", printed.stdout, printed.stderr);
    });
}

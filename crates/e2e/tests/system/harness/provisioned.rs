//! Booted hosts that have run `villein init` and `villein join`, as the manual sets them up.

use super::booted::packaged;
use super::site::{Files, Site, enabled, files};

/// Boots hosts with the package's settings and units, and these further files. They know nothing of each other.
pub(crate) fn boot(test: &str, names: &[&'static str], own: &Files) -> Site {
    let usual = [
        ("etc/villein/agent.json", &*packaged("agent.json")),
        ("etc/systemd/system/villein-drain.service", &packaged("villein-drain.service")),
        ("root/.profile", ""),
    ];
    let all: Files =
        [files(usual), vec![enabled("villein.service villein-drain.service")], own.clone()].concat();
    Site::boot_bare(test, &[], names.iter().map(|name| (*name, all.clone())).collect())
}

/// Runs `init` on the first host, joins the others, and waits for three voters.
pub(crate) fn initialize(site: &Site, names: &[&str]) {
    site.until(names[0], "/villein init");
    for name in &names[1..] {
        join(site, name, names[0]);
    }
    site.until(names[0], "/villein voters | tail -n 1 | grep 'tolerates 1 failure'");
}

pub(crate) fn join(site: &Site, name: &str, member: &str) {
    let token = site.on(member, "/villein token");
    site.until(name, &format!("echo {} | /villein join -token-file=-", token.trim()));
}

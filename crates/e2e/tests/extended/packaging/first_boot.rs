//! What provisioning meets on a new host: no package lists, a held lock, and a repository that is not up yet.

use crate::harness::booted::BEFORE_BOOT;
use crate::harness::site::{Files, Site, files};

pub(super) const REPOSITORY_PORT: u16 = 8000;

/// The hosts share this machine's `/usr`, so the packages of the other software need no files.
const FILL_REPOSITORY: &str = r#"set -e; umask 022; mkdir -p /repository /tmp/package/DEBIAN; cd /repository
for name in haproxy busybox curl prometheus; do
    printf 'Package: %s\nVersion: 1\nArchitecture: all\nMaintainer: none\nDescription: none\n' $name >/tmp/package/DEBIAN/control
    dpkg-deb --build /tmp/package $name.deb
    cat /tmp/package/DEBIAN/control >>Packages
    printf 'Filename: %s\nSize: %s\nSHA256: %.64s\n\n' $name.deb $(stat -c %s $name.deb) "$(sha256sum $name.deb)" >>Packages
done"#;

/// Field 15 counts the TCP resets that the host has sent.
const SERVE_AFTER_REFUSAL: &str =
    "until busybox awk '/^Tcp: [0-9]/ { exit !$15 }' /proc/net/snmp; do sleep 1; done
exec busybox httpd -f -p $1 -h /repository";

/// Holds dpkg's lock until `apt-get` has waited for it. A bare `dpkg` never gets it.
const HOLD_LOCK: &str = "import fcntl, subprocess, time
lock = open('/var/lib/dpkg/lock-frontend', 'w')
fcntl.lockf(lock, fcntl.LOCK_EX)
open('/run/locked', 'w').close()
while subprocess.call('grep -qsx apt-get /proc/[0-9]*/comm', shell=True):
    time.sleep(1)
time.sleep(3)
";

/// The files of a minimal Debian whose package lists are empty.
pub(super) fn minimal_debian() -> Files {
    let installed = ["libc6", "passwd"].map(|name| {
        format!(
            "Package: {name}\nStatus: install ok installed\nVersion: 9\nArchitecture: all\nMaintainer: none\nDescription: none\n\n"
        )
    });
    files([
        BEFORE_BOOT,
        ("etc/apt/apt.conf.d/sandbox", "APT::Sandbox::User root;\n"),
        ("etc/apt/preferences.d/none", ""),
        ("etc/apt/sources.list", ""),
        ("etc/dpkg/dpkg.cfg", "force-unsafe-io\n"),
        ("var/cache/apt/archives/lock", ""),
        ("var/lib/apt/lists/lock", ""),
        ("var/lib/dpkg/status", &installed.concat()),
        ("var/log/apt/history.log", ""),
    ])
}

/// Serves `/repository` on this host, once it has refused a connection.
pub(super) fn serve_repository(site: &Site, name: &str) {
    site.on(name, FILL_REPOSITORY);
    site.host(name).put("/serve", SERVE_AFTER_REFUSAL);
    site.on(name, &format!("setsid --fork sh /serve {REPOSITORY_PORT} >/dev/null 2>&1"));
}

/// Takes dpkg's lock on this host, as automatic updates do.
pub(super) fn hold_lock(site: &Site, name: &str) {
    site.host(name).put("/hold-lock", HOLD_LOCK);
    site.on(name, "setsid --fork python3 /hold-lock >/dev/null 2>&1");
    site.until(name, "test -e /run/locked");
}

//! The results of `cargo xtask dist` in an empty root and on a minimal Debian.

use crate::harness::booted::{BEFORE_BOOT, OWN_USR, can_boot};
use crate::harness::namespaces::can_create_namespaces;
use crate::harness::site::{Site, files};
use crate::harness::{available, exists, has_distribution, target};
use crate::support::{TempDir, run};
use std::path::Path;
use std::process::Command;

/// Runs a script with a network, mounts and processes of its own. `$0` is `root`, and `$1` the distribution.
fn apart(script: &str, root: &Path) {
    let mut command = Command::new("unshare");
    command.args(["--net", "--mount", "--pid", "--fork", "--mount-proc", "--kill-child", "sh", "-exc"]);
    let printed =
        run(command.arg(format!("ip link set lo up\n{script}")).arg(root).arg(target().join("dist")));
    assert_eq!(printed.status, Some(0), "{}{}", printed.stdout, printed.stderr);
}

#[test]
fn static_binary_runs_in_an_empty_root() {
    if !can_create_namespaces() || !has_distribution() || !available("`dnsmasq`", exists("dnsmasq")) {
        return;
    }
    let script = r#"cd "$0"; cp "$1/villein-static" villein; mkdir dev etc; mount --bind /dev dev
        v() { chroot . /villein "$@"; }
        v agent -node=a -bind=localhost &
        until v members -rpc-addr=localhost:7373; do sleep 0.1; done
        echo 'hosts: resolve mdns4_minimal myhostname' >etc/nsswitch.conf
        echo '127.0.0.1 listed' >etc/hosts
        printf 'nameserver 127.0.0.53\nsearch lan\n' >etc/resolv.conf
        dnsmasq -C /dev/null --no-resolv --no-hosts --pid-file= -a 127.0.0.53 -z --local=/lan/ --host-record=asked.lan,127.0.0.1
        v join -rpc-addr=listed:7373 asked
        v join -rpc-addr=asked.lan:7373 listed
        v join nowhere.lan. | grep 'no such host'
        echo '{"bind": "127.0.0.2", "exec": {"allow": ["/villein version"], "user": "deploy"}}' >exec.json
        v validate /exec.json 2>&1 | grep 'user deploy does not exist'
        echo 'deploy:x:7:7::/:/bin/sh' >etc/passwd
        [ -z "$(v validate /exec.json 2>&1 | grep 'user deploy does not exist')" ]
        v leave"#;
    apart(script, TempDir::new("empty-root").root());
}

#[test]
fn rpm_starts_restarts_and_stops_the_service() {
    if !can_boot() || !has_distribution() || !available("`rpm`", exists("rpm")) {
        return;
    }
    let dist = format!("--volume={}:/dist:ro", target().join("dist").display());
    let blank =
        files([BEFORE_BOOT, ("etc/passwd", "root:x:0:0::/root:/bin/sh\n"), ("etc/group", "root:x:0:\n")]);
    let site = Site::boot_bare("rpm", &[OWN_USR, &dist], vec![("a", blank)]);
    let pid = || site.host("a").setting("MainPID");
    site.on("a", "rpm -i --nodeps /dist/*.rpm >/run/first && grep form-a-cluster.md /run/first");
    site.on("a", "stat -c '%a %U:%G' /etc/villein | grep -x '750 root:villein'");
    site.on("a", "id villein && systemctl is-enabled villein-drain && villein init");
    site.on("a", "villein kv put kept yes && echo // edited >>/etc/villein/agent.json");
    let before = pid();
    site.on("a", "rpm --reinstall --nodeps /dist/*.rpm >/run/second && ! grep form-a-cluster.md /run/second");
    site.until("a", "villein kv get kept && systemctl is-enabled villein");
    assert_ne!(pid(), before);
    site.on("a", "rpm -e villein && test ! -e /usr/share/villein -a -e /var/lib/villein/keyring.json");
    assert_eq!(pid(), "0");
}

#[test]
fn package_works_on_minimal_debian() {
    if !can_create_namespaces() || !has_distribution() || !available("`debootstrap`", exists("debootstrap")) {
        return;
    }
    // The root is kept for the next run, and each run changes a copy.
    let fetch = r#". /etc/os-release; [ ! -e "$0/complete" ] || exit 0; rm -rf "$0"; mkdir -p "$0"
        archive=$(apt-get indextargets --format '$(REPO_URI)' 'Created-By: Packages' "Release: $VERSION_CODENAME" | head -n 1)
        # On a disk, dpkg's calls of fsync would hold up the agents of other tests.
        unshare --mount sh -ec 'mount -t tmpfs tmpfs /mnt; debootstrap --variant=minbase "${0##*/}" /mnt/root "$1"
            rm /mnt/root/var/cache/apt/archives/*.deb; cp -ax /mnt/root/. "$0"' "$0" "$archive"
        touch "$0/complete""#;
    let script = r#"mount -t tmpfs tmpfs /mnt; cp -ax "$0" /mnt/root; cp "$1"/villein_*.deb /mnt/root/villein.deb; cd /mnt/root
        mount -t proc proc proc; mount --bind /dev dev
        ip addr add 10.0.0.1/24 dev lo
        echo 'path-exclude /usr/share/doc/*' >etc/dpkg/dpkg.cfg.d/slim
        chroot . sh -exc 'dpkg -i /villein.deb >/first; grep form-a-cluster.md /first
            cp /usr/share/villein/examples/hosts.json /etc/villein
            villein validate /etc/villein
            /etc/init.d/villein start; /etc/init.d/villein reload
            villein members | grep 10.0.0.1
            dpkg -i /villein.deb >/second; [ -z "$(grep form-a-cluster.md /second)" ]
            /etc/init.d/villein restart; /etc/init.d/villein status
            /etc/init.d/villein stop; grep "graceful leave" /var/log/villein.log
            dpkg --purge villein
            [ -z "$(ls -d /etc/villein /var/lib/villein /etc/init.d/villein /usr/share/villein)" ]'
        mkdir var/lib/villein; mount -t tmpfs tmpfs var/lib/villein; touch var/lib/villein/snapshot
        chroot . sh -exc 'dpkg -i /villein.deb; dpkg --purge villein; [ -z "$(ls -A /var/lib/villein)" ]'"#;
    std::thread::scope(|scope| {
        for release in ["bookworm", "trixie"] {
            scope.spawn(move || {
                let root = target().join("minimal").join(release);
                let fetched =
                    Command::new("sh").args(["-ec", fetch]).arg(&root).output().expect("there is a shell");
                if fetched.status.success() {
                    apart(script, &root);
                } else {
                    eprintln!(
                        "SKIPPED: {release} cannot be had: {}",
                        String::from_utf8_lossy(&fetched.stdout)
                    );
                }
            });
        }
    });
}

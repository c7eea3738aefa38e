//! The binary of `cargo xtask dist` on other Debian releases, whose `nsswitch.conf` names libraries that only work with
//! that release's glibc.

use crate::harness::namespaces::can_create_namespaces;
use crate::harness::{available, exists, has_distribution, members, target};
use crate::support::{Agent, Printed, run};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// An older one than that of the other tests, and a newer one.
const RELEASES: [&str; 2] = ["bullseye", "trixie"];

/// That of desktops with systemd-resolved.
const WAYS: &str = "hosts: files resolve [!UNAVAIL=return] mdns4_minimal myhostname dns\n";

/// A name of the host that stands in no file: only `myhostname` knows it.
const NAME: &str = "only-here";

/// A host with a network of its own, so that nobody outside is asked for a name. It is gone after the test.
struct Host {
    namespace: String,
    root: PathBuf,
}

impl Host {
    /// `None` if the archive has dropped the release, as it does with old ones.
    fn new(release: &str) -> Option<Host> {
        let dir = target().join("releases").join(release);
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/system/packaging/fetch_release.sh");
        let fetched = run(Command::new("sh").arg(script).arg(release).arg(&dir));
        if fetched.status == Some(3) {
            eprintln!("SKIPPED: {}", fetched.stdout);
            return None;
        }
        assert_eq!(
            fetched.status,
            Some(0),
            "{release} cannot be fetched: {}{}",
            fetched.stdout,
            fetched.stderr
        );
        let root = dir.join("root");
        let host = Host { namespace: format!("villein-{}-{release}", std::process::id()), root };
        for dir in ["etc", "dev"] {
            fs::create_dir_all(host.root.join(dir)).expect("there is room");
        }
        for (file, text) in [
            ("nsswitch.conf", WAYS),
            ("hosts", "127.0.0.1 localhost\n"),
            ("resolv.conf", "nameserver 127.0.0.1\n"),
        ] {
            fs::write(host.root.join("etc").join(file), text).expect("there is room");
        }
        fs::copy(target().join("dist/villein"), host.root.join("villein")).expect("there is room");
        for args in
            [&["netns", "add", &host.namespace][..], &["-n", &host.namespace, "link", "set", "lo", "up"]]
        {
            let made = run(Command::new("ip").args(args));
            assert_eq!(made.status, Some(0), "ip {args:?}: {}", made.stderr);
        }
        Some(host)
    }

    fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &self.namespace, "unshare", "--uts", "sh", "-c"]);
        command.arg(format!(
            "mount --bind /dev \"$0/dev\" && echo {NAME} >/proc/sys/kernel/hostname && exec chroot \"$0\" /villein \"$@\""
        ));
        command.arg(&self.root).args(args);
        command
    }

    /// Asks the agent that has this name.
    fn members(&self, name: &str) -> Printed {
        run(&mut self.command(&["members", &format!("-rpc-addr={name}:7373")]))
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        // One that was not made cannot be deleted, and need not be.
        let _ = run(Command::new("ip").args(["netns", "del", &self.namespace]));
    }
}

#[test]
fn host_names_resolve_with_other_glibc_versions() {
    let has_packages = exists("apt-get") && exists("dpkg-deb");
    if !can_create_namespaces()
        || !has_distribution()
        || !available("Debian's packages (`apt-get`)", has_packages)
    {
        return;
    }
    let mut tried = 0;
    for release in RELEASES {
        let Some(host) = Host::new(release) else { continue };
        for name in ["nobody.example.test", "printer.local"] {
            let printed = host.members(name);
            let why = format!("Error connecting to Serf agent: dial tcp: lookup {name}: ");
            assert!(printed.stdout.starts_with(&why), "{release}: {printed:?}");
            assert_eq!(printed.status, Some(1), "{release}: {printed:?}");
        }
        let args = ["agent", "-node=old", "-bind=127.0.0.1", "-rpc-addr=[::]:7373"];
        let joins = ["-retry-join=nobody.example.test", "-retry-join=printer.local"];
        let mut agent = Agent::spawn(host.command(&[&args[..], &joins].concat()), "127.0.0.1:7373");
        agent.wait_for("agent: Serf agent starting");
        agent.wait_for("lookup nobody.example.test: ");
        agent.wait_for("lookup printer.local: ");
        for name in ["localhost", NAME] {
            let printed = host.members(name);
            assert_eq!(
                members(&printed.stdout),
                ["old 127.0.0.1:7946 alive"],
                "{release}, {name}: {printed:?}"
            );
        }
        agent.signal("INT");
        assert_eq!(agent.wait().code(), Some(0), "{release}: {}", agent.output());
        tried += 1;
    }
    assert_ne!(tried, 0, "the archive has none of {RELEASES:?}: name others");
}

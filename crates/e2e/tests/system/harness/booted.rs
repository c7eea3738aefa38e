//! Hosts with a real systemd: containers that share this machine's `/usr` and nothing else.

use super::shells::{Shells, quoted};
use super::{available, exists};
use crate::support::{PATIENCE, Printed, Program, TempDir, run, wait_until};
use std::fs;
use std::path::Path;
use std::process::Command;

/// Docker mounts the control groups read-only, but systemd must create its own.
const BOOT: &str = "for groups in /sys/fs/cgroup /sys/fs/cgroup/*; do
    mount -o remount,rw,bind $groups 2>/dev/null || mount -o remount,rw $groups
done
[ ! -e /before-boot ] || sh -e /before-boot
exec /usr/lib/systemd/systemd --unit=\"$0\"";

/// Flag for a host whose root may inspect the processes of other users, as outside a container.
pub(crate) const SEES_PROCESSES: &str = "--cap-add=SYS_PTRACE";

/// Flag and file for a host that installs real packages: its `/usr` is writable, and it lacks the unit that others get.
pub(crate) const OWN_USR: &str = "--volume=/overlay";
pub(crate) const BEFORE_BOOT: (&str, &str) = (
    "before-boot",
    "mkdir -p /overlay/usr /overlay/work /var/lib /var/log /var/tmp /root
    mount -t overlay -o lowerdir=/usr,upperdir=/overlay/usr,workdir=/overlay/work overlay /usr
    cat /proc/sys/kernel/random/uuid >/run/boot_id; mount --bind /run/boot_id /proc/sys/kernel/random/boot_id
    rm -f /etc/systemd/system/villein.service /usr/sbin/policy-rc.d",
);

pub(crate) fn docker(args: &[&str]) -> Printed {
    run(Command::new("docker").args(args))
}

/// Output of a docker command that must succeed.
pub(crate) fn docker_output(args: &[&str]) -> String {
    let printed = docker(args);
    assert_eq!(printed.status, Some(0), "docker {}: {}", args.join(" "), printed.stderr);
    printed.stdout.trim_end().to_owned()
}

pub(crate) fn has_docker() -> bool {
    let daemon = || docker(&["version", "--format={{.Server.Version}}"]).status == Some(0);
    available("Docker (a daemon that answers `docker version`)", exists("docker") && daemon())
}

/// Whether Docker and systemd are installed. Reports a missing one.
pub(crate) fn can_boot() -> bool {
    let systemd = Path::new("/usr/lib/systemd/systemd").exists();
    has_docker() && available("systemd (Debian's package `systemd`)", systemd)
}

/// Returns a file of the package, adapted to a host whose binary is `/villein`.
pub(crate) fn packaged(name: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../dist").join(name);
    fs::read_to_string(path).expect("it is there").replace("/usr/bin/villein", "/villein")
}

/// A host with systemd and the package's unit. It is removed when this is dropped.
pub(crate) struct Host {
    pub(crate) name: String,
    /// Files that are copied to it.
    pub(crate) dir: TempDir,
    /// Docker's arguments that create it.
    creation: Vec<String>,
    shells: Shells,
}

impl Host {
    /// Boots a host without a network or services. Returns `None` if this machine cannot.
    pub(crate) fn boot(test: &str) -> Option<Host> {
        let host = can_boot().then(|| Host::new(test, "basic.target", &["--network=none"], &[]))?;
        host.switch_on();
        Some(host)
    }

    /// Creates a host that boots into this target. `flags` are Docker's, and `files` are paths with their contents.
    pub(crate) fn new(test: &str, target: &str, flags: &[&str], files: &[(String, String)]) -> Host {
        let name = format!("villein-{}-{test}", std::process::id());
        let mut host =
            Host { shells: Shells::new(&name), name, dir: TempDir::new(test), creation: Vec::new() };
        host.make_image(files);
        let program = format!("--volume={}:/villein:ro", Program::Villein.path());
        let usual = [
            "create",
            "--name",
            &host.name,
            "--cgroupns=private",
            "--cap-add=SYS_ADMIN",
            "--security-opt=seccomp=unconfined",
            "--security-opt=apparmor=unconfined",
            // With this limit and without `CAP_SYS_NICE`, an agent cannot outrank the proxies on its host.
            "--ulimit=nice=0",
            "--tmpfs=/run",
            "--tmpfs=/tmp:exec",
            "--env=container=docker",
            "--volume=/usr:/usr:ro",
            &program,
        ];
        let creation = [&usual, flags, &[&host.name, "/bin/sh", "-c", BOOT, target]].concat();
        host.creation = creation.into_iter().map(str::to_owned).collect();
        host.rebuild();
        host
    }

    /// Replaces the host, without a shutdown, by a blank one that is off.
    pub(crate) fn rebuild(&self) {
        docker(&["rm", "--force", "--volumes", &self.name]);
        docker_output(&self.creation.iter().map(String::as_str).collect::<Vec<_>>());
    }

    /// Boots the host and waits until it is up.
    pub(crate) fn switch_on(&self) {
        self.shells.close();
        docker_output(&["start", &self.name]);
        let is_up = || self.run("systemctl is-system-running").stdout == "running\n";
        wait_until("systemd has booted", is_up, || {
            format!("{:?}", self.run("systemctl --failed; journalctl -n 30"))
        });
    }

    /// Shuts the host down cleanly and waits until it is off.
    pub(crate) fn shut_down(&self) {
        self.run("systemctl poweroff");
        let seconds = PATIENCE.as_secs().to_string();
        let waited = run(Command::new("timeout").args([&seconds, "docker", "wait", &self.name]));
        assert_eq!(waited.status, Some(0), "{} is still on: {waited:?}", self.name);
    }

    /// Builds an image with empty directories, the accounts root and villein, the unit, and these files.
    fn make_image(&self, files: &[(String, String)]) {
        let root = self.dir.path("root");
        for dir in ["usr", "dev", "proc", "sys", "run", "tmp", "var", "etc/villein"] {
            fs::create_dir_all(root.join(dir)).expect("there is room");
        }
        for name in ["bin", "sbin", "lib", "lib64"] {
            std::os::unix::fs::symlink(format!("usr/{name}"), root.join(name)).expect("there is room");
        }
        let unit = packaged("villein.service");
        let usual = [
            (
                "etc/passwd",
                "root:x:0:0:root:/:/bin/sh\nvillein:x:999:999::/var/lib/villein:/usr/sbin/nologin\n",
            ),
            ("etc/group", "root:x:0:\nvillein:x:999:\n"),
            ("etc/machine-id", ""),
            ("etc/systemd/system/villein.service", &unit),
        ];
        for (file, text) in usual.into_iter().chain(files.iter().map(|(file, text)| (&**file, &**text))) {
            let path = root.join(file.trim_start_matches('/'));
            fs::create_dir_all(path.parent().expect("it lies in the root")).expect("there is room");
            fs::write(path, text).expect("there is room");
        }
        let mut import = Command::new("sh");
        import.args(["-c", "tar -C \"$0\" -c . | docker import - \"$1\""]).arg(&root).arg(&self.name);
        let made = run(&mut import);
        assert_eq!(made.status, Some(0), "{}", made.stderr);
    }

    pub(crate) fn run(&self, script: &str) -> Printed {
        self.shells.run(script)
    }

    /// Writes a file on the running host.
    pub(crate) fn put(&self, path: &str, text: &str) {
        let written = self.run(&format!("umask 022; printf %s {} >{path}", quoted(text)));
        assert_eq!(written.status, Some(0), "{path}: {written:?}");
    }

    pub(crate) fn configure(&self, text: &str) {
        self.put("/etc/villein/agent.json", text);
    }

    /// State of the service, as systemd has it.
    pub(crate) fn setting(&self, name: &str) -> String {
        self.run(&format!("systemctl show --value --property={name} villein")).stdout.trim_end().to_owned()
    }

    /// The service as an operator sees it.
    pub(crate) fn status(&self) -> String {
        self.run("systemctl status --no-pager --full villein").stdout
    }

    pub(crate) fn wait_for(&self, name: &str, value: &str) {
        wait_until(&format!("{name} is {value}"), || self.setting(name) == value, || self.status());
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        // A container or image that was never made needs no removal.
        let _ = docker(&["rm", "--force", "--volumes", &self.name]);
        let _ = docker(&["image", "rm", "--force", &self.name]);
    }
}

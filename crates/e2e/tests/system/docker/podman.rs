//! A real Podman with its own storage and network namespace, as the agent's second engine.

use super::images::{Images, can_run};
use super::relay::Relay;
use crate::consul::{isolated, server};
use crate::harness::has_programs;
use crate::support::host::{Host, villein};
use crate::support::{Runtime, Spawned, TempDir, first, run};
use serde_json::json;
use std::fs;
use std::process::{Command, Stdio};

/// Settings that work without systemd, and inside a container.
const CONFIG: &str = r#"
[containers]
pids_limit = 0
default_ulimits = ["nofile=1024:1024", "nproc=4096:4096"]
[engine]
cgroup_manager = "cgroupfs"
events_logger = "file"
lock_type = "file"
"#;

struct Podman(TempDir);

impl Podman {
    fn command(&self, args: &str) -> Command {
        let line = format!(
            "exec podman --root=$0/root --runroot=$0/run --tmpdir=$0/tmp --storage-driver=vfs {args}"
        );
        let mut command = Command::new("sh");
        command.args(["-c", &line]).arg(self.0.root()).env("CONTAINERS_CONF", self.0.path("conf"));
        command
    }

    #[track_caller]
    fn run(&self, args: &str) {
        let printed = run(&mut self.command(args));
        assert_eq!(printed.status, Some(0), "podman {args}: {printed:?}");
    }
}

impl Drop for Podman {
    fn drop(&mut self) {
        run(&mut self.command("rm --all --force --time=0"));
    }
}

#[test]
fn podman_start_stop_crash_and_removal() {
    if !can_run() || !has_programs(&["podman"]) {
        return;
    }
    let (images, dir) = (Images::new(35), TempDir::new("pod"));
    let _docker = Relay::new(dir.path("docker.sock"), &images.label());
    let engines = json!({"docker": [dir.path("docker.sock"), "tcp://127.0.0.1:2375"]});
    fs::write(dir.path("conf"), CONFIG).expect("the directory is writable");
    run(Command::new("tar").arg("-C").arg(images.root()).arg("-cf").arg(dir.path("web.tar")).arg("."));
    isolated(|| {
        let podman = Podman(dir);
        podman.run("import $0/web.tar localhost/web");
        let _service = server(podman.command("system service --time=0 tcp://127.0.0.1:2375"));
        let host = Host::new("host", "127.0.0.1", Runtime::Smol, |_| engines);
        let status_has =
            |text: &str| first(text, || villein(&host, "status"), |printed| printed.stdout.contains(text));
        podman.run("run -d --name a --network host -e SLOW=1 -l villein.service=web -l villein.port=80 localhost/web /bin/server");
        host.sees("a=well");

        // It ignores the signal, so it is out while it still serves.
        let mut stop = Spawned::of(podman.command("stop --time=600 a").stdout(Stdio::null()));
        host.sees("");
        podman.run("kill a");
        assert!(stop.0.wait().is_ok());
        status_has("Nothing is wrong");

        podman.run("start a");
        host.sees("a=well");
        podman.run("kill --signal=USR2 a");
        host.sees("a=ill");
        status_has("status 3");
        podman.run("rm a");
        host.sees("");
        status_has("Nothing is wrong");
    });
}

//! A Docker host and a load balancer, on loopback addresses of one test.

use super::images::Images;
use super::relay::Relay;
use crate::harness::booted::docker_output;
use crate::harness::machine::DefaultBridge;
use crate::support::host::{Host, villein};
use crate::support::{Program, Runtime, TempDir, wait_until};
use serde_json::{Value, json};
use std::os::unix::fs::symlink;
use std::process::Command;

pub(super) struct Site {
    /// The Docker host. Containers publish their ports on its address.
    pub(super) host: Host,
    /// Sees the containers only through the cluster. Its handler writes `service-change` lines to `changes`.
    pub(super) lb: Host,
    pub(super) relay: Relay,
    pub(super) images: Images,
    dir: TempDir,
    _bridge: DefaultBridge,
}

impl Site {
    /// `number` is unique to the test. `lb` is the configuration of the load balancer's agent.
    pub(super) fn new(number: u8, runtime: Runtime, lb: impl FnOnce(&TempDir) -> Value) -> Site {
        let bridge = DefaultBridge::shared();
        let (images, dir) = (Images::new(number), TempDir::new("docker"));
        let relay = Relay::new(dir.path("docker.sock"), &images.label());
        let lb = Host::new("lb", &format!("127.54.{number}.1"), Runtime::Smol, lb);
        let config = |_: &TempDir| json!({"docker": dir.path("docker.sock"), "retry_join": [lb.ip]});
        let host = Host::new("host", &format!("127.54.{number}.2"), runtime, config);
        Site { host, lb, relay, images, dir, _bridge: bridge }
    }

    /// The full name of a container, which is the ID of its instance.
    pub(super) fn id(&self, name: &str) -> String {
        format!("{}-{name}", self.images.name)
    }

    /// The arguments of `docker run` for a container with a random port. `IMAGE` in `args` stands for the plain image.
    pub(super) fn arguments(&self, name: &str, args: &str) -> Vec<String> {
        let args = args.replace("IMAGE", self.images.plain());
        let all = format!("--hostname={name} --stop-timeout=600 -p {}::80 {args}", self.host.ip);
        all.split(' ').map(str::to_owned).collect()
    }

    pub(super) fn run(&self, name: &str, args: &str) {
        let (id, arguments) = (self.id(name), self.arguments(name, args));
        let arguments = arguments.iter().map(String::as_str);
        docker_output(&["run", "--detach", "--name", &id].into_iter().chain(arguments).collect::<Vec<_>>());
    }

    /// Runs a command such as `kill -s HUP` for a container.
    pub(super) fn docker(&self, args: &str, name: &str) -> String {
        docker_output(&args.split(' ').chain([&*self.id(name)]).collect::<Vec<_>>())
    }

    /// The published address of a container.
    pub(super) fn address(&self, name: &str) -> String {
        docker_output(&["port", &self.id(name), "80"])
    }

    /// Waits until the load balancer's agent has exactly these instances, such as `a=well b=ill`.
    pub(super) fn sees(&self, wanted: &str) {
        let seen = || self.lb.instances().replace(&self.id(""), "");
        wait_until(&format!("the instances are {wanted:?}"), || seen() == wanted, seen);
    }

    /// Waits until `status` on the load balancer has all these texts, with the containers' short names.
    pub(super) fn reports(&self, texts: &[&str]) -> String {
        let status = || villein(&self.lb, "status").stdout.replace(&self.id(""), "");
        let mut last = String::new();
        let has_all = || {
            last = status();
            texts.iter().all(|text| last.contains(text))
        };
        wait_until(&format!("status has {texts:?}"), has_all, status);
        last
    }

    /// A command that finds `villein` in its path, and the Docker host's agent.
    pub(super) fn script(&self, path: &str) -> Command {
        let _ = symlink(Program::Villein.path(), self.dir.path("villein"));
        let search = format!("{}:{}", self.dir.root().display(), std::env::var("PATH").unwrap_or_default());
        let mut command = Command::new("sh");
        command.arg(path).env("PATH", search).env("SERF_RPC_ADDR", &self.host.agent.rpc);
        command
    }
}

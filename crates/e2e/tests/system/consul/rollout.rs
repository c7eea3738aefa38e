//! A rolling deployment of containers on three hosts, behind Traefik on a fourth.

use super::conda;
use super::traefik::{Mode, Traefik, drain};
use crate::docker::haproxy::{Client, front};
use crate::docker::images::{Images, can_run};
use crate::docker::relay::Relay;
use crate::harness::booted::docker_output;
use crate::harness::machine::DefaultBridge;
use crate::support::host::Host;
use crate::support::{Runtime, TempDir};
use serde_json::json;

/// Those of the guide, with the port of the test's web server.
const LABELS: [&str; 5] = [
    "traefik.enable=true",
    "traefik.http.routers.shop.rule=PathPrefix(`/`)",
    "traefik.http.services.shop.loadbalancer.server.port=80",
    "villein.service=shop",
    "villein.check=/health",
];

/// An agent that sees only its own share of the one Docker daemon's containers.
struct DockerHost<'a> {
    host: Host,
    images: &'a Images,
    /// Marks its containers.
    label: String,
    _relay: Relay,
}

impl<'a> DockerHost<'a> {
    fn new(images: &'a Images, dir: &TempDir, name: &str, ip: &str, lb: &Host) -> DockerHost<'a> {
        let (label, socket) = (format!("villein-test-host={}-{name}", images.name), dir.path(name));
        let relay = Relay::new(socket.clone(), &label);
        let host = Host::new(name, ip, Runtime::Smol, |_| json!({"docker": socket, "retry_join": [lb.ip]}));
        DockerHost { host, images, label, _relay: relay }
    }

    fn id(&self, name: &str) -> String {
        format!("{}-{name}", self.images.name)
    }

    /// Starts a container that answers with `name`, at a random port.
    fn run(&self, name: &str) {
        let (id, publish) = (self.id(name), format!("{}::80", self.host.ip));
        let mut arguments = vec!["run", "--detach", "--name", &id, "--hostname", name, "-p", &publish];
        arguments.extend(LABELS.into_iter().chain([&*self.label]).flat_map(|label| ["-l", label]));
        arguments.push(self.images.plain());
        docker_output(&arguments);
    }
}

fn loses_no_request(number: u8, mode: Mode) {
    let Some(program) = conda("traefik").filter(|_| can_run()) else { return };
    let _bridge = DefaultBridge::shared();
    let (images, dir) = (Images::new(number), TempDir::new("rollout"));
    let ip = |last: u8| format!("127.54.{number}.{last}");
    let lb = Host::new("lb", &ip(1), Runtime::Smol, |_| json!({"consul_addr": [format!("{}:8500", ip(1))]}));
    let hosts = [1, 2, 3].map(|n| DockerHost::new(&images, &dir, &format!("web{n}"), &ip(1 + n), &lb));
    let (old, new) = (["old1", "old2", "old3"], ["new1", "new2", "new3"]);
    for (host, name) in hosts.iter().zip(old) {
        host.run(name);
    }
    let traefik = Traefik::start(&program, mode, &front(number), &lb);
    traefik.balances(&old);

    let client = Client::start(number);
    for ((host, old), new) in hosts.iter().zip(old).zip(new) {
        host.run(new);
        drain(&host.host, &format!("-instance={} -off", host.id(new)));
        drain(&host.host, &format!("-instance={}", host.id(old)));
        // No grace period follows: only the drain keeps requests away from the container.
        assert!(!traefik.backends(4).contains(old), "the drain of {old} returned too early");
        docker_output(&["stop", "--time=600", &host.id(old)]);
    }
    client.loses_nothing(&new);
}

#[test]
fn rollout_behind_polling_traefik_loses_no_request() {
    loses_no_request(21, Mode::Polling);
}

#[test]
fn rollout_behind_watching_traefik_loses_no_request() {
    loses_no_request(22, Mode::Watching);
}

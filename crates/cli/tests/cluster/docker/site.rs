//! A Docker host and a load balancer, on loopback addresses of one test.

use super::relay::Relay;
use crate::booted::{docker, docker_says, has_docker};
use crate::containers::DEFAULT_BRIDGE;
use crate::instances::{Host, villein};
use crate::support::{Folder, Program, Runtime, available, exists, run, wait_until};
use serde_json::{Value, json};
use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;
use std::sync::{PoisonError, RwLockReadGuard};

/// The label of everything that a test has made.
const OWNER: &str = "villein-test";

/// A web server that finishes its requests when it is stopped. `HUP` turns `/health` on or off, and `USR2` crashes it.
/// With `SLOW`, it goes on serving after `TERM` until `USR1`.
const SERVER: &str = r#"
finish() { kill $server; while pidof httpd; do sleep 0.05; done; exit 0; }
[ "$SLOW" ] || trap finish TERM
trap finish USR1
trap 'exit 3' USR2
trap 'rm /www/health || touch /www/health' HUP
[ "$UNHEALTHY" ] || touch /www/health
httpd -f -p 80 -h /www & server=$!
while :; do sleep 1000 & wait $!; done
"#;

/// The answer takes a moment, so that a client always has a request in flight and still costs little.
const PAGE: &str = "sleep 0.05; printf 'Content-Type: text/plain\\r\\n\\r\\n%s' $HOSTNAME";

pub(super) fn can_run() -> bool {
    let busybox = Path::new("/bin/busybox").exists() && exists("tar");
    has_docker() && available("/bin/busybox (Debian's package `busybox-static`)", busybox)
}

pub(super) struct Site {
    /// The Docker host. Containers publish their ports on its address.
    pub(super) host: Host,
    /// Sees the containers only through the cluster. Its handler writes `service-change` lines to `changes`.
    pub(super) lb: Host,
    pub(super) relay: Relay,
    /// Of the image, and the prefix of the containers' names.
    pub(super) name: String,
    images: Vec<String>,
    folder: Folder,
    _bridge: RwLockReadGuard<'static, ()>,
}

impl Site {
    /// `number` is unique to the test. `lb` is the configuration of the load balancer's agent.
    pub(super) fn new(number: u8, runtime: Runtime, lb: impl FnOnce(&Folder) -> Value) -> Site {
        let bridge = DEFAULT_BRIDGE.read().unwrap_or_else(PoisonError::into_inner);
        let (name, folder) = (format!("villein-{}-d{number}", std::process::id()), Folder::new("docker"));
        let relay = Relay::new(folder.path("docker.sock"), &format!("{OWNER}={name}"));
        let lb = Host::new("lb", &format!("127.54.{number}.1"), Runtime::Smol, lb);
        let config = |_: &Folder| json!({"docker": folder.path("docker.sock"), "retry_join": [lb.ip]});
        let host = Host::new("host", &format!("127.54.{number}.2"), runtime, config);
        for directory in ["root/bin", "root/www/cgi-bin"] {
            fs::create_dir_all(folder.path(directory)).expect("the directory is writable");
        }
        fs::copy("/bin/busybox", folder.path("root/bin/busybox")).expect("there is room");
        for program in ["sh", "httpd", "sleep", "pidof", "rm", "touch", "test"] {
            symlink("busybox", folder.path("root/bin").join(program)).expect("the directory is writable");
        }
        folder.script("root/bin/server", SERVER);
        folder.script("root/www/cgi-bin/name", PAGE);
        let mut site = Site { host, lb, relay, name, images: Vec::new(), folder, _bridge: bridge };
        site.import("plain", &[]);
        site
    }

    /// Makes an image with these labels, and returns its name.
    pub(super) fn import(&mut self, tag: &str, labels: &[&str]) -> String {
        let (image, owner) = (format!("{}:{tag}", self.name), format!("{OWNER}={}", self.name));
        let mut import = Command::new("sh");
        import.args(["-c", r#"tar -C "$0" -c . | docker import "$@""#]).arg(self.folder.path("root"));
        import.args(labels.iter().chain([&&*owner]).map(|label| format!("--change=LABEL {label}")));
        let made = run(import.args([r#"--change=CMD ["/bin/server"]"#, "-", &image]));
        assert_eq!(made.status, Some(0), "{}", made.stderr);
        self.images.push(image.clone());
        image
    }

    /// The full name of a container, which is the ID of its instance.
    pub(super) fn id(&self, name: &str) -> String {
        format!("{}-{name}", self.name)
    }

    /// The arguments of `docker run` for a container with a random port. `IMAGE` in `words` stands for the plain image.
    pub(super) fn arguments(&self, name: &str, words: &str) -> Vec<String> {
        let words = words.replace("IMAGE", &self.images[0]);
        let all = format!("--hostname={name} --stop-timeout=600 -p {}::80 {words}", self.host.ip);
        all.split(' ').map(str::to_owned).collect()
    }

    pub(super) fn run(&self, name: &str, words: &str) {
        let (id, arguments) = (self.id(name), self.arguments(name, words));
        let arguments = arguments.iter().map(String::as_str);
        docker_says(&["run", "--detach", "--name", &id].into_iter().chain(arguments).collect::<Vec<_>>());
    }

    /// Runs a command such as `kill -s HUP` for a container.
    pub(super) fn docker(&self, words: &str, name: &str) -> String {
        docker_says(&words.split(' ').chain([&*self.id(name)]).collect::<Vec<_>>())
    }

    /// The published address of a container.
    pub(super) fn address(&self, name: &str) -> String {
        docker_says(&["port", &self.id(name), "80"])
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
        let _ = symlink(Program::Villein.path(), self.folder.path("villein"));
        let search =
            format!("{}:{}", self.folder.root().display(), std::env::var("PATH").unwrap_or_default());
        let mut command = Command::new("sh");
        command.arg(path).env("PATH", search).env("SERF_RPC_ADDR", &self.host.agent.rpc);
        command
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        let ids =
            docker(&["ps", "--all", "--quiet", &format!("--filter=label={OWNER}={}", self.name)]).stdout;
        docker(&["rm", "--force"].into_iter().chain(ids.lines()).collect::<Vec<_>>());
        docker(
            &["image", "rm"].into_iter().chain(self.images.iter().map(String::as_str)).collect::<Vec<_>>(),
        );
    }
}

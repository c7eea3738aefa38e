//! A host of the Compose guide, with its own project, agent and address on a shared Docker.

use crate::docker::haproxy::front;
use crate::docker::images::Images;
use crate::docker::relay::Relay;
use crate::harness::booted::{docker, docker_output};
use crate::support::{Agent, Printed, Program, TempDir, run, wait_until};
use serde_json::json;
use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use std::process::Command;

pub(super) const GUIDE: &str = include_str!("../../../../../../docs/guides/compose.md");

const FILES: [(&str, &str); 3] = [
    ("srv/shop/compose.yaml", include_str!("../../../../../dist/examples/compose/compose.yaml")),
    ("srv/villein/compose.yaml", include_str!("../../../../../dist/examples/compose/agent.yaml")),
    ("etc/compose.json", include_str!("../../../../../dist/examples/compose/compose.json")),
];

pub(super) struct Host {
    /// Also that of its project, and of the network whose gateway is its address.
    pub(super) name: String,
    pub(super) ip: String,
    agent: Option<Agent>,
    pub(super) dir: TempDir,
    relay: Relay,
}

impl Host {
    /// Its Traefik listens on `front(number)`.
    pub(super) fn new(number: u8, images: &Images, compose: &Path) -> Host {
        let (name, dir) = (format!("{}-{number}", images.name), TempDir::new("compose"));
        docker_output(&["network", "create", &name]);
        let ip = docker_output(&["network", "inspect", "--format={{(index .IPAM.Config 0).Gateway}}", &name]);
        for directory in ["srv/shop", "srv/villein", "etc", "cli-plugins", "bin", "tls"] {
            fs::create_dir_all(dir.path(directory)).expect("the directory is writable");
        }
        fs::set_permissions(dir.path("etc"), fs::Permissions::from_mode(0o750)).expect("it is this test's");
        symlink(compose, dir.path("cli-plugins/docker-compose")).expect("the directory is writable");
        symlink(Program::Villein.path(), dir.path("bin/villein")).expect("the directory is writable");
        let relay = Relay::new(dir.path("docker.sock"), &format!("com.docker.compose.project={name}"));
        let host = Host { name, ip, agent: None, dir, relay };
        for (file, text) in FILES {
            assert!(GUIDE.contains(text), "the guide and the example {file} differ");
            host.write(file, &host.localized(text, number, &images.name));
        }
        host.create_default_certificate();
        let cluster = json!({
            "node_name": host.name, "encrypt_key": "MDEyMzQ1Njc4OWFiY2RlZg==", "rpc_addr": format!("127.54.{number}.1:7373"), "failure_after": "3m",
        });
        host.write("etc/cluster.json", &cluster.to_string());
        let env = |suffix| {
            format!(
                "COMPOSE_PROJECT_NAME={}{suffix}\nPRIVATE_IP={ip}\nRESOLVER={ip}\nVERSION=1.4\n",
                host.name,
                ip = host.ip
            )
        };
        host.write("srv/shop/.env", &env(""));
        host.write("srv/villein/.env", &env("-agent"));
        host
    }

    /// The guide advises one for a busy host. Without it, Traefik generates a key before it applies a drain.
    fn create_default_certificate(&self) {
        let files = json!({"certFile": "/tls/default.crt", "keyFile": "/tls/default.key"});
        self.write(
            "tls/tls.yml",
            &json!({"tls": {"stores": {"default": {"defaultCertificate": files}}}}).to_string(),
        );
        self.exits(
            0,
            "cd ../../tls && openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=default -keyout default.key -out default.crt",
        );
    }

    /// Replaces what several hosts on one machine cannot share, and the images.
    fn localized(&self, text: &str, number: u8, images: &str) -> String {
        let mut text = text.to_owned();
        for (old, new) in [
            ("image: shop:", &*format!("image: {images}:")),
            ("image: postgres:17", &format!("image: {images}:db")),
            ("image: traefik:v3.7", &format!("image: {images}:traefik")),
            ("image: villein\n", &format!("image: {images}:villein\n")),
            ("Host(`shop.example.com`)", "PathPrefix(`/`)"),
            ("80:80", &format!("{}:80", front(number))),
            ("5432:5432", "5432:80"),
            ("catalog:ro]", &format!("catalog:ro, {}:/tls:ro]", self.path("tls"))),
            ("watch=true\n", "watch=true\n      - --providers.file.filename=/tls/tls.yml\n"),
            ("172.17.0.1", &self.ip),
            ("127.0.0.1", &format!("127.54.{number}.1")),
            (r#""docker": true"#, r#""docker": "/var/run/docker.sock""#),
            ("/var/run/docker.sock", &self.path("docker.sock")),
            ("/run/villein", &self.path("run")),
            ("/etc/villein", &self.path("etc")),
            ("-dir=/srv/shop", "-dir=."),
        ] {
            text = text.replace(old, new);
        }
        text
    }

    pub(super) fn path(&self, file: &str) -> String {
        self.dir.path(file).display().to_string()
    }

    pub(super) fn write(&self, file: &str, text: &str) {
        fs::write(self.dir.path(file), text).expect("the directory is writable");
    }

    /// Sets a variable of the project.
    pub(super) fn set(&self, assignment: &str) {
        self.write("srv/shop/.env", &format!("{}{assignment}\n", self.dir.read("srv/shop/.env")));
    }

    /// A shell in the project's directory.
    pub(super) fn command(&self, line: &str) -> Command {
        let mut command = Command::new("sh");
        command
            .args(["-c", line])
            .current_dir(self.dir.path("srv/shop"))
            .env("DOCKER_CONFIG", self.dir.root());
        command.env("PATH", format!("{}:{}", self.path("bin"), std::env::var("PATH").unwrap_or_default()));
        command.env("DOCKER_BUILDKIT", "0");
        command.env("SERF_RPC_ADDR", format!("unix:{}", self.path("run/rpc.sock")));
        command
    }

    #[track_caller]
    pub(super) fn exits(&self, status: i32, line: &str) -> String {
        let Printed { stdout, stderr, status: found } = run(&mut self.command(line));
        assert_eq!(found, Some(status), "{line}\n{stdout}{stderr}");
        stdout.replace(&self.name, "shop").replace(&self.ip, "10.0.0.11")
    }

    /// Runs a command of the guide, and compares its output with the guide's, if that shows any.
    #[track_caller]
    pub(super) fn follows_guide(&self, line: &str) {
        let (_, rest) = GUIDE.split_once(&format!("\n# {line}\n")).expect("the guide has the command");
        let expected = rest.split(['#', '`']).next().unwrap_or_default();
        let printed = self.exits(0, &line.replace("-dir=/srv/shop", "-dir=."));
        assert!(expected.is_empty() || printed == expected, "{line}\n{printed}");
    }

    pub(super) fn awaits(&self, line: &str) {
        let ask = || run(&mut self.command(line));
        wait_until(line, || ask().status == Some(0), || format!("{:?}", ask()));
    }

    pub(super) fn start_agent(&mut self) {
        let line = format!(
            "exec villein agent -config-dir={0}/etc -bind={1} -rpc-socket={0}/run/rpc.sock -snapshot={0}/snapshot",
            self.dir.root().display(),
            self.ip
        );
        self.agent = Some(Agent::spawn(self.command(&line), &self.name));
        self.awaits_agent();
    }

    /// Lets the agent see all containers with this label, instead of those of its project.
    pub(super) fn show_to_agent(&mut self, label: &str) {
        self.stop_agent();
        self.relay.select(label);
        self.start_agent();
    }

    pub(super) fn reload_agent(&mut self) {
        self.agent.as_mut().expect("it runs").signal("HUP");
    }

    pub(super) fn agent_log(&self) -> String {
        self.agent.as_ref().expect("it runs").output()
    }

    pub(super) fn awaits_agent(&self) {
        self.awaits("villein info | grep 'docker = connected' && villein services");
    }

    /// Also removes the directory of its other sockets, as systemd does.
    pub(super) fn stop_agent(&mut self) {
        let mut agent = self.agent.take().expect("it runs");
        agent.signal("TERM");
        agent.wait();
        fs::remove_dir_all(self.dir.path("run")).expect("it exists");
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        for suffix in ["", "-agent", "-twin"] {
            run(&mut self.command(&format!(
                "cd / && docker compose -p {}{suffix} down --volumes --timeout=0",
                self.name
            )));
        }
        docker(&["network", "rm", &self.name]);
    }
}

//! A cluster of Consul or of Villein that serves Consul's HTTP API and DNS, at the same addresses for both.
//!
//! The first [`SERVERS`] agents of Consul are servers, and the others are clients. All agents keep their state in the
//! directory for temporary files.

use crate::backend::Backend;
use crate::cluster::{Agent, Program, host, name, rpc_addr};
use crate::http::Client;
use crate::network::Network;
use crate::process::raise_file_limit;
use crate::tls::Certificate;
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};
use std::{fs, io, thread};
use tempfile::TempDir;

/// Number of Consul's servers, which is also the number of its first client.
pub(crate) const SERVERS: usize = 3;

pub(crate) const HTTP_PORT: u16 = 8500;
const HTTPS_PORT: u16 = 8501;
pub(crate) const DNS_PORT: u16 = 8600;

/// Villein needs a token for registrations. Consul runs without ACLs, and ignores it.
const TOKEN: &str = "benchmark-register-token";

/// Longest time until an agent lists what it should.
const PATIENCE: Duration = Duration::from_mins(1);

/// Interval at which it is asked meanwhile.
const POLL: Duration = Duration::from_millis(100);

/// A service whose path `/NAME` on the [`Backend`] is checked over HTTP. One failure makes it unhealthy.
pub(crate) struct Service {
    pub(crate) name: String,
    /// Number of its agent.
    pub(crate) agent: usize,
    pub(crate) port: u16,
    /// Interval between checks, such as `10s`.
    pub(crate) interval: &'static str,
}

impl Service {
    fn url(&self) -> String {
        format!("http://{}/{}", Backend::addr(), self.name)
    }

    /// Its definition for `agent/service/register`, and for Consul's configuration.
    pub(crate) fn definition(&self) -> Value {
        json!({ "name": self.name, "port": self.port, "check": { "http": self.url(), "interval": self.interval } })
    }

    fn villein_entry(&self) -> Value {
        json!({ "name": self.name, "port": self.port, "check": self.url(), "every": self.interval, "failures": 1 })
    }
}

/// Agents that are killed, and whose state is removed, when this is dropped.
pub(crate) struct Datacenter {
    pub(crate) agents: Vec<Agent>,
    /// Set if an agent also serves the API with TLS.
    pub(crate) certificate: Option<Certificate>,
    /// It is dropped after the agents.
    directory: TempDir,
}

impl Datacenter {
    /// Starts `size` agents in a new network, with these services in their configuration files, and waits until each
    /// lists all nodes.
    pub(crate) fn start(program: &Program, size: usize, services: &[Service]) -> io::Result<Datacenter> {
        Datacenter::start_with_tls(program, size, services, None)
    }

    /// The same, and the agent with the number `tls_agent` also listens with TLS if it can.
    pub(crate) fn start_with_tls(
        program: &Program,
        size: usize,
        services: &[Service],
        tls_agent: Option<usize>,
    ) -> io::Result<Datacenter> {
        let _network = Network::new();
        raise_file_limit()?;
        let directory = TempDir::with_prefix("villein-datacenter-")?;
        let mut datacenter = Datacenter { agents: Vec::new(), certificate: None, directory };
        for number in 0..size {
            let directory = datacenter.directory.path().join(name(number));
            let services = services.iter().filter(|service| service.agent == number);
            let mut config = if is_consul(program) {
                consul_config(number, &directory, services.map(Service::definition).collect())
            } else {
                villein_config(number, &directory, services.map(Service::villein_entry).collect())
            };
            let file = directory.join("agent.json");
            fs::create_dir_all(&directory)?;
            if tls_agent == Some(number) {
                datacenter.certificate = add_tls(program, number, &directory, &mut config)?;
            }
            fs::write(&file, config.to_string())?;
            let mut command = Command::new(&program.path);
            command.arg("agent").arg("-config-file").arg(file);
            datacenter.agents.push(Agent::start(&command).map_err(io::Error::other)?);
        }
        (0..size).try_for_each(|number| wait_for(number, "/v1/catalog/nodes", size))?;
        Ok(datacenter)
    }
}

fn is_consul(program: &Program) -> bool {
    program.name == "consul"
}

/// Whether a program serves Consul's API, which older releases of Villein do not.
pub(crate) fn has_api(program: &Program) -> io::Result<bool> {
    let help = Command::new(&program.path).args(["agent", "-help"]).output()?;
    Ok(is_consul(program)
        || String::from_utf8_lossy(&[help.stdout, help.stderr].concat()).contains("-consul-addr"))
}

/// Adds a listener with TLS to an agent's configuration. `None` without `openssl`, or for a release that has no TLS.
fn add_tls(
    program: &Program,
    number: usize,
    directory: &Path,
    config: &mut Value,
) -> io::Result<Option<Certificate>> {
    let Some(certificate) = Certificate::create(directory)? else { return Ok(None) };
    let Certificate { cert_file, key_file, .. } = &certificate;
    if is_consul(program) {
        config["ports"]["https"] = HTTPS_PORT.into();
        config["cert_file"] = json!(cert_file);
        config["key_file"] = json!(key_file);
        return Ok(Some(certificate));
    }

    let probe = directory.join("probe.json");
    fs::write(&probe, r#"{"tls": []}"#)?;
    if !Command::new(&program.path).args(["validate", "-elsewhere"]).arg(probe).output()?.status.success() {
        return Ok(None);
    }

    let [plain, address] = [HTTP_PORT, HTTPS_PORT].map(|port| SocketAddr::new(host(number), port));
    config["consul_addr"] = json!([plain, address]);
    config["tls"] = json!([{ "address": address, "cert_file": cert_file, "key_file": key_file }]);
    Ok(Some(certificate))
}

fn seeds() -> Vec<String> {
    (0..SERVERS).map(|number| host(number).to_string()).collect()
}

pub(crate) fn consul_config(number: usize, directory: &Path, services: Value) -> Value {
    let mut config = json!({
        "node_name": name(number), "bind_addr": host(number), "client_addr": host(number),
        "ports": { "http": HTTP_PORT, "dns": DNS_PORT },
        "retry_join": seeds(), "retry_interval": "1s",
        "data_dir": directory.join("data"),
        "disable_update_check": true,
        // All clients of the benchmark have one address.
        "limits": { "http_max_conns_per_client": 4096 },
    });
    config["services"] = services;
    if number < SERVERS {
        config["server"] = true.into();
        config["bootstrap_expect"] = SERVERS.into();
    }
    config
}

pub(crate) fn villein_config(number: usize, directory: &Path, services: Value) -> Value {
    let at = |port| SocketAddr::new(host(number), port);
    let mut config = json!({
        "node_name": name(number), "bind": at(7946), "rpc_addr": rpc_addr(number),
        "consul_addr": [at(HTTP_PORT)], "dns_addr": at(DNS_PORT), "dns_domain": "consul",
        "retry_join": seeds(), "retry_interval": "1s",
        "snapshot_path": directory.join("snapshot"), "run_dir": directory,
        "http_register_token": TOKEN,
    });
    config["services"] = services;
    config
}

/// Connects to the HTTP API of the agent with this number.
pub(crate) fn connect(agent: usize) -> io::Result<Client> {
    Client::connect((host(agent), HTTP_PORT).into(), TOKEN)
}

/// Connects to the TLS listener of the agent with this number.
pub(crate) fn connect_tls(agent: usize, certificate: &Certificate) -> io::Result<Client> {
    Client::connect((host(agent), HTTPS_PORT).into(), TOKEN)?.with_tls(certificate.session()?)
}

/// Registers an instance with the agent that has this number.
pub(crate) fn register(agent: usize, definition: &Value) -> io::Result<()> {
    connect(agent)?.call("PUT", "/v1/agent/service/register", &definition.to_string()).map(drop)
}

/// Waits until an agent lists `count` entries at `path`. Errors meanwhile are normal for a cluster that is forming.
pub(crate) fn wait_for(agent: usize, path: &str, count: usize) -> io::Result<()> {
    let begin = Instant::now();
    loop {
        let why = match connect(agent).and_then(|mut client| client.get(path)?.count()) {
            Ok(listed) if listed == count => return Ok(()),
            Ok(listed) => format!("it lists {listed}"),
            Err(error) => error.to_string(),
        };
        if begin.elapsed() > PATIENCE {
            let text =
                format!("agent {agent} does not list {count} entries at {path} after {PATIENCE:?}: {why}");
            return Err(io::Error::other(text));
        }
        thread::sleep(POLL);
    }
}

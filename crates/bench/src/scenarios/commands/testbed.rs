//! The agents of one program for one table, in a network of their own.
//!
//! In a cluster, each real host has the services `web`, `db` and `app7`. The first has eight more instances of `web`, a
//! file that lists that service, and the unhealthy instance `flaky` of `app7`. The store has keys below `tree/`.

use super::peers::{self, Listed};
use super::route_rows::CHANGE;
use super::row::{Kind, Step};
use super::steps::{PATIENCE, connect, open_lines, retry, timed};
use crate::cluster::{Agent, host, name};
use crate::datacenter::{DNS_PORT, SERVERS};
use crate::emulator::{APPLICATIONS, Change, Member, PORT};
use crate::network::Network;
use crate::resolver::RecordType;
use crate::scenarios::{Run, scale};
use crate::site::{CONSUL_PORT, CONTAINERS, DEFERRAL, Directories, Outcome, Site};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::convert::identity;
use std::path::PathBuf;
use std::time::Duration;
use std::{fs, thread};
use villein_core::store::kv::limits::OPERATIONS;
use villein_core::wire::Dialect;
use villein_rpc::Request;
use villein_rpc::request::Join;

pub(super) const TOKEN: &str = "a-token-for-a-benchmark-is-no-secret";

/// An emulated member that has `db` and `app7`, and one whose first container is an instance of `app7`.
const EMULATED_PEER: usize = 6;
const UNHEALTHY_MEMBER: usize = APPLICATIONS + 7;

/// The keys of the small cluster, and of the file to import. The large cluster has two for each host.
const KEYS: usize = 100;

/// `value` in Base64.
const VALUE: &str = "dmFsdWU=";

const TEMPLATE: &str = "{% for s in services.web %}server {{ s.addr }}:{{ s.port }}\n{% endfor %}";

const REGISTER_FLAKY: Step = Step::Consul(
    r#"PUT /v1/agent/service/register {"ID": "flaky", "Name": "app7", "Port": 9200, "Check": {"TTL": "1h"}}"#,
);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Topology {
    /// Each row starts its own agents.
    New,
    /// Three real agents, which all vote.
    Small,
    /// One real agent among emulated members. It is the only voter.
    Large,
}

/// Everything is killed and removed when this is dropped.
pub(super) struct Testbed<'a> {
    pub(super) run: &'a Run<'a>,
    pub(super) kind: Kind,
    pub(super) topology: Topology,
    /// The real agents by their numbers, unless the only one is in `site`.
    hosts: Vec<Host>,
    site: Option<Site>,
    /// The input and the output of commands.
    files: Directories,
    /// The value of each `{variable}`.
    variables: BTreeMap<String, String>,
}

struct Host {
    agent: Agent,
    /// They are dropped after the agent.
    directories: Directories,
}

impl Drop for Host {
    fn drop(&mut self) {
        self.agent.kill_descendants();
    }
}

impl<'a> Testbed<'a> {
    /// Moves the calling thread into a new network, and returns when every row can run.
    pub(super) fn start(run: &'a Run<'a>, topology: Topology) -> Outcome<Testbed<'a>> {
        Network::new().is_own()?;
        let mut testbed = Testbed {
            run,
            kind: Kind::of(run.program),
            topology,
            hosts: Vec::new(),
            site: None,
            files: Directories::new(run, "commands")?,
            variables: BTreeMap::new(),
        };
        testbed.set("second_address", &format!("{}:{PORT}", host(1)));
        testbed.set("consul_address", &format!("{}:{CONSUL_PORT}", host(0)));
        testbed.write_files()?;

        match topology {
            Topology::New => {}
            Topology::Small => testbed.start_cluster(SERVERS, 0)?,
            Topology::Large => testbed.start_cluster(1, scale::sizes(run)[1])?,
        }
        Ok(testbed)
    }

    pub(super) fn set(&mut self, variable: &str, value: &str) {
        self.variables.insert(format!("{{{variable}}}"), value.to_owned());
    }

    /// Replaces the variables in a text.
    pub(super) fn expand(&self, text: &str) -> String {
        self.variables.iter().fold(text.to_owned(), |text, (variable, value)| text.replace(variable, value))
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.files.run.join(name)
    }

    /// Returns the time until the new agents answer.
    pub(super) fn replace_agents(&mut self, count: usize, further_settings: &str) -> Outcome<Duration> {
        self.hosts.clear();
        if self.kind == Kind::Consul {
            return timed(|| self.start_consul(count, |_| json!([])));
        }

        let mut settings: Value = serde_json::from_str(&self.expand(further_settings))?;
        settings["rpc_auth"] = json!(TOKEN);
        settings["leave_on_terminate"] = json!(true);
        timed(|| {
            for number in 0..count {
                let directories = self.directories(number)?;
                let agent = directories.start_agent(self.run.program, number, settings.clone(), identity)?;
                self.hosts.push(Host { agent, directories });
            }
            open_lines(count).map(drop)
        })
    }

    /// Has the other agents join the first, and waits until each knows all.
    pub(super) fn join(&self) -> Outcome {
        let count = self.hosts.len();
        let mut lines = open_lines(count)?;
        let join =
            Request::Join(Join { existing: vec![format!("{}:{PORT}", host(0)).into()], replay: false });
        for number in 1..count {
            lines.call(number, &join)?;
        }
        for number in 0..count {
            retry(|| if lines.alive(number)? == count { Ok(()) } else { Err("a member is missing".into()) })?;
        }
        Ok(())
    }

    pub(super) fn stop(&mut self, number: usize) -> Outcome {
        Ok(self.hosts[number].agent.stop(PATIENCE)?)
    }

    /// Waits for the work that Villein defers, and returns that time.
    pub(super) fn rest(&self) -> Duration {
        let time = if self.kind == Kind::Villein { DEFERRAL } else { Duration::ZERO };
        thread::sleep(time);
        time
    }

    /// In the large cluster, what one row leaves to do would otherwise delay the next.
    pub(super) fn wait_until_asleep(&self) -> Outcome {
        self.site.as_ref().map_or(Ok(()), Site::wait_until_asleep)
    }

    fn directories(&self, number: usize) -> Outcome<Directories> {
        let label = format!("commands-{:?}-{number}", self.topology).to_lowercase();
        Ok(Directories::new(self.run, &label)?)
    }

    /// Writes the input files of commands. Each has a variable with its name.
    fn write_files(&mut self) -> Outcome {
        let key = |number| json!({"key": format!("imported/{number}"), "flags": 0, "value": VALUE});
        for (variable, file, text) in [
            ("template", "web.j2", TEMPLATE.to_owned()),
            ("export", "export.json", (0..KEYS).map(key).collect::<Value>().to_string()),
            ("consul_services", "consul.json", json!({"services": services(0)}).to_string()),
        ] {
            let path = self.path(file);
            fs::write(&path, text)?;
            self.set(variable, &path.to_string_lossy());
        }

        let recording = self.path("recording");
        self.set("recording", &recording.to_string_lossy());
        Ok(())
    }

    fn start_cluster(&mut self, real: usize, emulated: usize) -> Outcome {
        let peer = if emulated == 0 { real_host(real - 1) } else { emulated_host(EMULATED_PEER) };
        self.set("peer", &peer.name);

        match self.kind {
            Kind::Villein | Kind::Serf if emulated == 0 => self.start_real(real)?,
            Kind::Villein | Kind::Serf => self.start_site(emulated)?,
            Kind::Consul => {
                self.start_consul(real, services)?;
                if emulated > 0 {
                    peers::fill_catalog(&(0..emulated).map(emulated_host).collect::<Vec<_>>())?;
                }
            }
            Kind::Dnsmasq => {
                let hosts: Vec<Listed> =
                    (0..real).map(real_host).chain((0..emulated).map(emulated_host)).collect();
                let directories = self.directories(0)?;
                let agent = peers::start_dnsmasq(self.run.program, &directories, &hosts)?;
                self.hosts.push(Host { agent, directories });
                return self.wait_for(Step::Dns(RecordType::A, "db.service.consul"), "");
            }
        }

        let first = self.site.as_ref().map_or_else(|| &self.hosts[0].directories, |site| &site.directories);
        let config = first.config();
        self.set("config", &config.to_string_lossy());
        if self.kind == Kind::Serf {
            return Ok(());
        }

        if self.kind == Kind::Villein {
            // Voters grant no lease in their first seconds.
            self.wait_for(Step::Command("lock ready -- true"), "")?;
            self.wait_for(Step::Dns(RecordType::A, "singleton.duty.consul"), "")?;
        }
        self.perform_all(&[REGISTER_FLAKY])?;
        self.perform_all(&CHANGE)?;
        fill_store(KEYS.max(2 * emulated))?;
        self.wait_for(Step::Consul("GET /v1/catalog/service/app7"), "flaky")?;
        self.wait_for(Step::Consul("GET /v1/catalog/service/db"), "{peer}")
    }

    fn wait_for(&mut self, step: Step, expected: &str) -> Outcome {
        Ok(retry(|| self.perform(step, expected).map(drop)).map_err(|error| format!("{step:?}: {error}"))?)
    }

    fn start_real(&mut self, count: usize) -> Outcome {
        for number in 0..count {
            let directories = self.directories(number)?;
            let settings = self.settings(number, count, &directories)?;
            let agent = directories.start_agent(self.run.program, number, settings, identity)?;
            self.hosts.push(Host { agent, directories });
        }
        self.join()?;
        if self.kind == Kind::Villein {
            self.perform_all(&[Step::Command("init")])?;
        }
        Ok(())
    }

    fn start_site(&mut self, emulated: usize) -> Outcome {
        let directories = self.directories(0)?;
        let settings = self.settings(0, 1, &directories)?;
        let mut site = Site::start(self.run, directories, settings, identity)?;

        // Unless its voter is pinned, the store asks the emulated members to vote.
        if self.kind == Kind::Villein {
            self.perform_all(&[Step::Command("init"), Step::Command("voters set node-0")])?;
        }
        site.join(emulated, CONTAINERS)?;
        if self.kind == Kind::Villein {
            site.emulator.lock().change(UNHEALTHY_MEMBER, Change::Container);
        }
        self.site = Some(site);
        Ok(())
    }

    fn start_consul(&mut self, servers: usize, services: fn(usize) -> Value) -> Outcome {
        for number in 0..servers {
            let directories = self.directories(number)?;
            let agent =
                peers::start_consul(self.run.program, &directories, number, servers, services(number))?;
            self.hosts.push(Host { agent, directories });
        }
        self.wait_for(Step::Consul("GET /v1/health/node/node-0"), "serfHealth")
    }

    /// The settings of Serf or Villein for one of so many real hosts.
    fn settings(&self, number: usize, real: usize, directories: &Directories) -> Outcome<Value> {
        let mut settings = json!({
            "rpc_auth": TOKEN, "tags": {"role": "app"}, "event_handlers": ["query:ping=echo pong"],
        });
        if self.kind == Kind::Serf {
            return Ok(settings);
        }

        let mut services = services(number);
        for service in services.as_array_mut().expect("they are a list") {
            service["check"] = json!("none");
        }
        settings["services"] = services;
        settings["bind"] = json!(host(number));
        settings["keyring_file"] = json!(directories.state.join("keyring.json"));
        settings["consul_addr"] = json!([format!("{}:{CONSUL_PORT}", host(number))]);
        settings["dns_addr"] = json!(format!("{}:{DNS_PORT}", host(number)));
        settings["dns_domain"] = json!("consul");
        settings["exec"] = json!({"allow": ["true"]});
        settings["duties"] = json!([{"name": "singleton", "run": "exec sleep infinity"}]);
        settings["lease_voters"] = (0..real).map(name).collect();
        settings["accept_single_voter"] = json!(real == 1);

        // While the emulated members answer thousands of calls, their acks are late.
        settings["failure_after"] = json!("60s");
        if number == 0 {
            let path = directories.run.join("web.cfg");
            settings["files"] =
                json!([{"path": path, "template": self.expand("{template}"), "reload": "true"}]);
        }
        if self.run.program.has_command("jobs")? {
            settings["jobs"] = json!([{"name": "nightly", "schedule": "0 3 * * *", "run": "true"}]);
        }
        Ok(settings)
    }
}

/// The ID, the service and the port of each instance of a real host.
fn instances(number: usize) -> Vec<(String, &'static str, u16)> {
    let common = [("web", 8080), ("db", 5432), ("app7", 8081)];
    let mut instances: Vec<_> =
        common.iter().map(|&(service, port)| (service.to_owned(), service, port)).collect();
    if number == 0 {
        instances.extend((0..8).map(|replica| (format!("i{replica}"), "web", 9000 + replica)));
    }
    instances
}

/// The same, as Consul's and Villein's files have them.
fn services(number: usize) -> Value {
    instances(number)
        .into_iter()
        .map(|(id, name, port)| json!({"id": id, "name": name, "port": port}))
        .collect()
}

fn real_host(number: usize) -> Listed {
    let instances =
        instances(number).into_iter().map(|(_, service, port)| (service.to_owned(), port)).collect();
    Listed { name: name(number), ip: host(number), instances }
}

fn emulated_host(number: usize) -> Listed {
    let member = Member::new(number, CONTAINERS, Dialect::Native);
    Listed { ip: member.ip(), instances: member.instances(), name: member.name }
}

fn fill_store(keys: usize) -> Outcome {
    let mut client = connect(CONSUL_PORT)?;
    let set = |number| json!({"KV": {"Verb": "set", "Key": format!("tree/{number}"), "Value": VALUE}});
    for first in (0..keys).step_by(OPERATIONS) {
        let operations: Value = (first..keys.min(first + OPERATIONS)).map(set).collect();
        client.call("PUT", "/v1/txn", &operations.to_string())?;
    }
    Ok(())
}

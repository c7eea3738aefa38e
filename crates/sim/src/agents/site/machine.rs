//! What a host of a site has beside its agent: configuration, services, children, the load balancer, and listeners.

use super::SiteHost;
use super::backends::{self, BACKENDS_TEMPLATE};
use super::certificates::{self, Certificate, TLS_ADDRESS};
use super::children::{Child, ChildKey};
use super::consumers::Answers;
use super::docker::Docker;
use super::editions::{self, Editions};
use super::floating::Work;
use super::frontend::{self, Frontend};
use super::guards::Guard;
use super::jobs;
use super::keys::{KeyClient, SETTING_FILE, SETTING_TEMPLATE};
use super::listeners::{Folded, Watcher};
use super::mirror::{self, FOREIGN_FILE, LISTING_TEMPLATE};
use super::operations::Ending;
use super::readers::Reader;
use super::secrets::{PREFIX, SECRET_FILE, SECRET_TEMPLATE};
use super::twins::TwinCall;
use crate::agents::plan::{APP, Plan, Role, Scope, Service, Store, VOTERS, name};
use crate::agents::truth::history::History;
use crate::agents::truth::twins::Twins;
use crate::disk::Disk;
use crate::host::addr;
use crate::leases::kernel::{ADDRESSES, ROUTE};
use crate::network::HostId;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::ops::Range;
use villein_agent::Agent;
use villein_config::enrollment::Enrollment;
use villein_config::setup::Setup;
use villein_config::{self as config, HostFacts, Sources, values};
use villein_core::crypto::{Key, Keyring};
use villein_core::snapshot::Snapshot;
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};
use villein_model::io::ConfigFile;
use villein_model::join_token::ClusterRef;
use villein_rpc::response::Status;

/// `every` and `failures` of all checks, and the two values that their `timeout` can have.
pub(in crate::agents) const CHECK_EVERY: Duration = Duration::from_secs(4);
pub(in crate::agents) const CHECK_FAILURES: u32 = 3;
pub(in crate::agents) const CHECK_TIMEOUTS: [Duration; 2] = [Duration::from_secs(2), Duration::from_secs(3)];

/// Command lines, and the name of the duty.
pub(super) const CHECK: &str = "check-host";
pub(super) const ON_MEMBERS: &str = "on-members";
pub(super) const ON_SERVICES: &str = "on-services";
pub(super) const ON_USER: &str = "on-user";
pub(super) const ON_PROBLEM: &str = "on-problem";
pub(super) const DEPLOY: &str = "deploy";
pub(in crate::agents) const DUTY: &str = "job";

/// Time after a full disk by which an agent has rewritten its files.
pub(super) const REWRITE: Duration = Duration::from_secs(61);

pub(in crate::agents) const SNAPSHOT: &str = "/var/lib/villein/snapshot";
pub(super) const REGISTER_TOKEN: &str = "token-of-applications";
pub(super) const KV_TOKEN: &str = "token-for-all-keys";
pub(super) const RUN_FILES: &str = "/run/villein/agent";
pub(in crate::agents) const KEY: &str = "MDEyMzQ1Njc4OWFiY2RlZg==";
pub(in crate::agents) const KEYRING_FILE: &str = "/var/lib/villein/keyring.json";
const TAGS_FILE: &str = "/var/lib/villein/tags";
pub(in crate::agents) const TEMPLATE: (&str, &str) = (
    "/etc/villein/lb.j2",
    "{% if revision != 'none' %}# {{ revision }}\n{% endif %}{% for member in members %}{{ member.name }}\n{% endfor %}",
);
pub(in crate::agents) const SERVICES_TEMPLATE: (&str, &str) =
    ("/etc/villein/services.j2", "{% for host in services['web'] %}{{ host.name }}\n{% endfor %}");

/// The command that prints the revisions which a load balancer runs.
pub(super) const LOADED: &str = "loaded";

pub(in crate::agents) const APP_FILE: &str = "/etc/lb/app.cfg";
const APP_TEMPLATE: (&str, &str) = (
    "/etc/villein/app.j2",
    "{% if revision != 'none' %}# {{ revision }}\n{% endif %}{% for member in members %}{{ member.host }} {{ member.port }}\n{% endfor %}",
);

#[derive(Default)]
pub(in crate::agents) struct Machine {
    index: u32,
    pub(in crate::agents) role: Role,
    /// Number of times that the reload command and the checks' timeout were changed.
    pub(super) reload_version: u32,
    pub(super) timeout_version: usize,
    /// Replaces the plan's `at_least` in the file of the web service.
    pub(in crate::agents) web_at_least: Option<usize>,
    /// ID of the last boot.
    pub(super) boot: u64,
    /// Why its agent has been asked to exit, if it has.
    pub(super) ending: Option<Ending>,
    /// Time of the agent's start or last SIGHUP.
    pub(in crate::agents) reloaded: Instant,
    /// Whether it is gone for good once its agent has ended.
    pub(in crate::agents) is_retired: bool,
    /// The last time in which a service was down, or the host's check could not pass.
    outages: BTreeMap<Scope, Range<Instant>>,
    pub(super) hangs_until: Instant,
    /// The version of the reload command that fails, and until when.
    pub(in crate::agents) bad_reload: (u32, Instant),
    pub(super) backup: Option<Image>,
    pub(in crate::agents) children: BTreeMap<ChildKey, Child>,
    /// By their numbers.
    pub(super) guards: BTreeMap<u64, Guard>,
    pub(in crate::agents) work: Work,
    /// Names of the hosts to which the load balancer sends the traffic of each service.
    pub(in crate::agents) loaded: BTreeMap<Service, BTreeSet<String>>,
    /// The same for the instances of [`APP`]: host and port.
    pub(in crate::agents) loaded_instances: BTreeSet<(String, u16)>,
    /// The comments of those files, which have their revisions.
    pub(super) loaded_revisions: String,
    pub(in crate::agents) frontend: Frontend,
    pub(in crate::agents) certificate: Certificate,
    pub(in crate::agents) editions: Editions,
    /// Set by a planted fault, whose SIGHUP the truth must not know of.
    pub(super) ignores_next_read: bool,
    pub(in crate::agents) twins: Twins,
    pub(super) twin_call: Option<TwinCall>,
    /// One for each of the readers in its role.
    pub(in crate::agents) readers: Vec<Reader>,
    pub(in crate::agents) docker: Docker,
    pub(in crate::agents) key_client: KeyClient,
    /// When a partial failure has last killed its replica.
    pub(in crate::agents) replica_ended_at: Instant,
    /// What its handlers have received.
    pub(in crate::agents) handled: Folded,
    pub(in crate::agents) watcher: Watcher,
    pub(in crate::agents) answers: Answers,
    pub(in crate::agents) history: History,
    /// Process numbers of the applications that run, by their slots.
    pub(in crate::agents) applications: BTreeMap<u8, u64>,
    /// Time at which each service was last added or removed.
    pub(in crate::agents) toggled: BTreeMap<Service, Instant>,
    /// Whether it writes `WEB` for `web`.
    pub(in crate::agents) uses_capitals: bool,
    /// Pause of `drain` between two requests.
    pub(in crate::agents) command_pause: Duration,
    /// The last response to a single HTTP request, with the number of its connection.
    pub(super) http_response: (u64, Vec<u8>),
    /// The last answers of its agent to a DNS query and to `status`.
    pub(super) dns_answer: Vec<u8>,
    pub(in crate::agents) status: Option<Status>,
    /// Set in the worlds of an [operator](crate::agents::operator), where it replaces a part of the configuration.
    pub(in crate::agents) provision: Option<Provision>,
    /// Set in a [fleet](crate::agents::fleet) and in [elections](crate::agents::elections): an object whose keys replace those of the configuration.
    pub(in crate::agents) settings: Option<Value>,
}

/// What an operator has set up on a host.
#[derive(Clone, Default)]
pub(in crate::agents) struct Provision {
    pub(in crate::agents) name: String,
    pub(in crate::agents) seeds: Vec<SocketAddr>,
    pub(in crate::agents) offers_duty: bool,
    /// The store that its join token names.
    pub(in crate::agents) token: Option<u64>,
    /// The key in that token, once the cluster's first one was replaced.
    pub(in crate::agents) key: Option<Key>,
}

/// A copy of a disk.
#[derive(Clone, Default)]
pub(super) struct Image {
    snapshot: Disk,
    events: Vec<u8>,
    files: BTreeMap<String, Text>,
}

impl Provision {
    fn apply(&self, config: &mut Value) {
        config["node_name"] = self.name.clone().into();
        config["keyring_file"] = KEYRING_FILE.into();
        config["retry_join"] = self.seeds.iter().map(ToString::to_string).collect();
        config["duties"] = self.offers_duty.then(|| json!({"name": DUTY, "run": DUTY})).into_iter().collect();
    }

    fn cluster(&self) -> Option<ClusterRef> {
        self.token.map(|store| ClusterRef { store, label: Vec::new(), addresses: self.seeds.clone() })
    }
}

impl Image {
    pub(super) fn was_written_by(&self, host: HostId) -> bool {
        String::from_utf8_lossy(self.snapshot.bytes()).contains(&format!("# owner: {} ", name(host)))
    }
}

impl Machine {
    pub(super) fn new(id: HostId, role: Role) -> Machine {
        let readers = role.readers.iter().map(|_| Reader::default()).collect();
        Machine { index: id.0, role, readers, ..Machine::default() }
    }

    /// The configuration file, with the settings of the package.
    pub(super) fn config_file(&self, plan: &Plan) -> ConfigFile {
        let role = &self.role;
        let seconds = |time: Duration| format!("{}s", time.as_secs());
        let (every, timeout) = (seconds(CHECK_EVERY), seconds(CHECK_TIMEOUTS[self.timeout_version % 2]));
        let service = |service: &Service| {
            json!({
                "name": self.spell(service.name()), "port": service.port(),
                "every": every, "timeout": timeout, "failures": CHECK_FAILURES,
            })
        };
        let voters = || (0..VOTERS).map(HostId);
        let mut config = json!({
            "node_name": name(HostId(self.index)),
            "retry_join": voters().map(|host| addr(host).to_string()).collect::<Vec<_>>(),
            "snapshot_path": SNAPSHOT,
            "rejoin_after_leave": true,
            "leave_on_terminate": true,
            "dialect": if role.speaks_serf { "serf" } else { "auto" },
            "services": role.services.iter().map(service).collect::<Vec<_>>(),
            "exec": {"allow": [DEPLOY], "plain": true},
        });
        let mut set = |is_wanted: bool, key: &str, value: Value| {
            if is_wanted {
                config[key] = value;
            }
        };
        let has_keys = plan.store == Some(Store::Managed);
        set(has_keys, "kv_tokens", json!([{"token": KV_TOKEN, "prefix": "*", "access": "write"}]));
        set(role.is_proxy, "files", self.file_entries(plan).into());
        set(plan.has_instances && !role.speaks_serf, "docker", true.into());
        let check = json!({"name": "host", "command": CHECK, "every": every, "timeout": timeout, "failures": CHECK_FAILURES});
        set(role.has_check, "checks", json!([check]));
        set(role.has_tags_file, "tags_file", TAGS_FILE.into());
        set(role.has_apis, "http_register_token", REGISTER_TOKEN.into());
        set(role.has_listeners || role.has_apis, "http_addr", json!(["127.0.0.1:7380"]));
        set(role.has_apis || !role.readers.is_empty(), "consul_addr", json!(["127.0.0.1:8500"]));
        set(role.has_listeners || role.has_apis, "dns_addr", "127.0.0.1:7353".into());
        let handlers = json!([
            format!("member-join,member-update,member-leave,member-failed,member-reap={ON_MEMBERS}"),
            format!("service-change={ON_SERVICES}"),
            format!("{{timeout={}}}user={ON_USER}", seconds(CHECK_TIMEOUTS[1])),
            format!("problem={ON_PROBLEM}"),
        ]);
        set(role.has_listeners, "event_handlers", handlers);
        let is_voter = plan.has_duty && self.index < VOTERS;
        set(plan.store.is_some(), "encrypt_key", KEY.into());
        set(plan.store == Some(Store::Lost), "voter", (self.index as usize + 1 == plan.roles.len()).into());
        set(is_voter && plan.store.is_none(), "lease_voters", voters().map(name).collect());
        set(is_voter, "duties", json!([{"name": DUTY, "run": DUTY}]));
        self.add_features(plan, &mut config);
        if let Some(provision) = &self.provision {
            provision.apply(&mut config);
        }
        for (key, value) in self.settings.iter().filter_map(Value::as_object).flatten() {
            config[key] = value.clone();
        }
        ConfigFile { path: "/etc/villein/config.json".to_owned(), bytes: config.to_string().into_bytes() }
    }

    fn add_features(&self, plan: &Plan, config: &mut Value) {
        let (id, edition) = (HostId(self.index), self.editions.on_disk);
        let append = |config: &mut Value, key: &str, entry: Value| match &mut config[key] {
            Value::Array(entries) => entries.push(entry),
            absent => *absent = json!([entry]),
        };

        if plan.is_edited(id) {
            config["tags"] = json!({editions::TAG: edition.number.to_string()});
        }
        if plan.has_frontend(id) {
            config["duties"][0]["addresses"] = json!(ADDRESSES);
            config["duties"][0]["routes"] = json!([ROUTE]);
            append(config, "files", frontend::file_entry(id));
            append(config, "site_checks", frontend::site_check());
            append(config, "http_addr", TLS_ADDRESS.into());
            append(config, "tls", certificates::tls_entry());
        }
        if let Some(zones) = plan.features.job.filter(|_| self.role.has_job) {
            append(config, "jobs", jobs::entry(id, zones));
        }
        if plan.features.has_secrets {
            append(config, "encrypted_prefixes", json!({"prefix": PREFIX}));
        }
        if plan.holds_keys(id) {
            config["kv_keys"] = edition.keys.entries();
        }
        if plan.features.has_secrets && self.index == 0 {
            append(
                config,
                "files",
                json!({"path": SECRET_FILE, "template": SECRET_TEMPLATE.0, "at_least": 0, "mode": "0600"}),
            );
        }
    }

    /// The generated files of a proxy.
    fn file_entries(&self, plan: &Plan) -> Vec<Value> {
        let mut files = Service::ALL.map(|service| self.file_entry(service, plan)).to_vec();
        files[0]["at_least"] = self.web_at_least.unwrap_or(plan.at_least).into();

        if plan.has_instances {
            let mut app = self.file_entry(Service::Web, plan);
            app["path"] = APP_FILE.into();
            app["template"] = APP_TEMPLATE.0.into();
            app["service"] = APP.into();
            files.push(app);
        }
        if plan.store == Some(Store::Managed) {
            files.push(json!({"path": SETTING_FILE, "template": SETTING_TEMPLATE.0, "at_least": 0}));
        }
        files.extend(plan.features.mirror.into_iter().flat_map(mirror::file_entries));
        files.extend(plan.features.probes_backends.then(backends::file_entry));
        files
    }

    fn file_entry(&self, service: Service, plan: &Plan) -> Value {
        let mut entry = json!({
            "path": proxy_file(service), "template": TEMPLATE.0, "service": service.name(),
            "reload": self.reload_command(), "at_least": plan.at_least,
        });
        if self.has_silent_proxy() {
            entry["loaded"] = LOADED.into();
        }
        entry
    }

    pub(super) fn reload_command(&self) -> String {
        format!("reload-{}", self.reload_version)
    }

    /// Whether its load balancer rejects files without failing the reload command, so that only `loaded` can tell.
    pub(super) fn has_silent_proxy(&self) -> bool {
        self.index % 2 == 1
    }

    /// An agent that starts now, with this snapshot and these files.
    pub(super) fn agent(
        &self,
        plan: &Plan,
        (snapshot, files): (&[u8], &BTreeMap<String, Text>),
        seed: [u8; 32],
        now: Instant,
    ) -> Agent {
        let file = self.config_file(plan);
        let mut sources =
            Sources { paths: vec![file.path.clone().into()], is_binary: true, ..Sources::default() };
        sources.read(&[file]).expect("the configuration is valid");
        if let Some(bytes) = files.get(&format!("{SNAPSHOT}.{}", Enrollment::EXTENSION)) {
            sources.enrollment = Enrollment::decode(bytes).expect("the agent has written it");
        }
        sources.enrollment.cluster = self.provision.as_ref().and_then(Provision::cluster);
        let machine =
            config::Machine { os: "linux".to_owned(), arch: "amd64".to_owned(), cpu_count: 2, pid: 7 };
        let mut facts = HostFacts::new(addr(HostId(self.index)), machine);
        facts.tags = values::tags(&sources.merged).expect("the configuration is valid");
        facts.keyring = plan.store.map(|_| self.keyring(files.get(KEYRING_FILE)));
        if let Some(bytes) = files.get(TAGS_FILE).filter(|_| self.role.has_tags_file) {
            let tags: BTreeMap<String, String> =
                serde_json::from_slice(bytes).expect("the agent writes JSON");
            facts.tags = tags.into_iter().map(|(name, value)| (name.into(), value.into())).collect();
        }
        let setup =
            Setup::new(sources, facts, Some(u64::from(self.index) + 1)).expect("the configuration is valid");
        Agent::new(setup, seed, Snapshot::parse(snapshot, true), now)
    }

    fn keyring(&self, file: Option<&Text>) -> Keyring {
        let key = |text: &str| Key::from_base64(text).expect("it is a key");
        let stored: Vec<String> =
            file.map_or_else(Vec::new, |bytes| serde_json::from_slice(bytes).expect("the agent writes JSON"));
        let provisioned = self.provision.as_ref().and_then(|provision| provision.key.clone());
        let primary = stored.first().map(|text| key(text)).or(provisioned).unwrap_or_else(|| key(KEY));
        Keyring::new(primary, stored.iter().map(|text| key(text))).expect("the agent has had these keys")
    }

    /// Whether it knows the voters of leases.
    pub(in crate::agents) fn has_voters(&self, plan: &Plan) -> bool {
        plan.store.is_some() || self.index < VOTERS
    }

    /// The name of a service as this host writes it.
    pub(super) fn spell(&self, service: &str) -> String {
        if self.uses_capitals { service.to_uppercase() } else { service.to_owned() }
    }

    /// Begins an outage, or extends the present one.
    pub(super) fn fail(&mut self, scope: Scope, now: Instant, until: Instant) {
        let present = self.outages.get(&scope).filter(|outage| outage.contains(&now));
        let outage = present.map_or(now..until, |outage| outage.start..outage.end.max(until));
        self.outages.insert(scope, outage);
    }

    /// Start of the present outage, if there is one.
    pub(in crate::agents) fn down_since(&self, scope: Scope, now: Instant) -> Option<Instant> {
        self.outages.get(&scope).filter(|outage| outage.contains(&now)).map(|outage| outage.start)
    }
}

impl SiteHost {
    pub(super) fn boot_up(&mut self) {
        self.clear_run_dir();
        self.files.extend(
            [
                TEMPLATE,
                SERVICES_TEMPLATE,
                APP_TEMPLATE,
                SETTING_TEMPLATE,
                SECRET_TEMPLATE,
                LISTING_TEMPLATE,
                BACKENDS_TEMPLATE,
                FOREIGN_FILE,
            ]
            .map(|(path, text)| (path.to_owned(), text.into())),
        );
        self.write_template();
        self.install_time_zone();
        self.load();
    }

    /// Has the load balancer read its files.
    pub(super) fn load(&mut self) {
        for service in Service::ALL {
            let file = self.file(&proxy_file(service));
            let servers = file.lines().filter(|line| !line.starts_with('#')).map(str::to_owned).collect();
            self.loaded.insert(service, servers);
        }
        let server = |line: &str| {
            line.split_once(' ').and_then(|(host, port)| Some((host.to_owned(), port.parse().ok()?)))
        };
        self.loaded_instances = self.file(APP_FILE).lines().filter_map(server).collect();

        let paths = Service::ALL.into_iter().map(proxy_file).chain([APP_FILE.to_owned()]);
        let files: String = paths.map(|path| self.file(&path)).collect();
        self.loaded_revisions = files.lines().filter(|line| line.starts_with('#')).collect();
    }

    /// Whether its agent has been asked to exit, and no other one has started since.
    pub(in crate::agents) fn is_ending(&self) -> bool {
        self.ending.is_some()
    }

    /// End of the last time in which writes have failed.
    pub(in crate::agents) fn failing_until(&self) -> Instant {
        self.full_until.max(self.unwritable.1)
    }

    /// Whether its files may lack a change because writes have failed.
    pub(super) fn is_behind_with_writes(&self, now: Instant) -> bool {
        self.failing_until() > Instant::ORIGIN && now < self.failing_until() + REWRITE
    }

    pub(super) fn image(&self) -> Image {
        Image { snapshot: self.snapshot.clone(), events: self.events.clone(), files: self.files.clone() }
    }

    /// Whether the snapshot has results of checks from this boot.
    pub(super) fn has_stored_results(&self) -> bool {
        let text = String::from_utf8_lossy(self.snapshot.bytes());
        text.lines()
            .rfind(|line| line.starts_with("# drained:"))
            .is_some_and(|line| line.contains(&format!("boot {}", self.boot)))
    }

    pub(super) fn replace_disk(&mut self, Image { snapshot, events, files }: Image) {
        (self.snapshot, self.events, self.files) = (snapshot, events, files);
    }
}

pub(in crate::agents) fn proxy_file(service: Service) -> String {
    format!("/etc/lb/{}.cfg", service.name())
}

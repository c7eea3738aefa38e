//! A host, which outlives its agents: configuration, disk, services, children and the load balancer.

use super::plan::{Role, Scope, Service, name};
use crate::disk::Disk;
use crate::host::addr;
use crate::network::HostId;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};
use villein_agent::config::{Config, File, HostFacts, Machine, Sources, settings};
use villein_agent::io::{ChildId, ConfigFile, FileContents, FileOp};
use villein_core::time::{Duration, Instant};

/// `every` and `failures` of all checks, and the two values that their `timeout` can have.
pub(super) const CHECK_EVERY: Duration = Duration::from_secs(4);
pub(super) const CHECK_FAILURES: u32 = 3;
pub(super) const CHECK_TIMEOUTS: [Duration; 2] = [Duration::from_secs(2), Duration::from_secs(3)];

pub(super) const DISK_FULL: &str = "no space left on device";
const CHECK_COMMAND: &str = "check-host";
const TAGS_FILE: &str = "/var/lib/villein/tags";
const TEMPLATE: &[u8] = b"{% for member in members %}{{ member.name }}\n{% endfor %}";

pub(super) struct Host {
    pub(super) id: HostId,
    pub(super) role: Role,
    at_least: usize,
    /// Number of times that the reload command and the checks' timeout were changed.
    pub(super) reload_version: u32,
    pub(super) timeout_version: usize,
    /// Number of the present boot; `None` while the host is off.
    pub(super) boot: Option<u64>,
    pub(super) snapshot: Disk,
    files: BTreeMap<PathBuf, Vec<u8>>,
    pub(super) full_until: Instant,
    pub(super) slow_until: Instant,
    /// The last time in which a service was down, or the host's check could not pass.
    outages: BTreeMap<Scope, Range<Instant>>,
    pub(super) hangs_until: Instant,
    /// The version of the reload command that fails, and until when.
    pub(super) bad_reload: (u32, Instant),
    /// Children by the number of the agent that started them.
    pub(super) children: BTreeMap<(u64, ChildId), Child>,
    /// Names of the hosts to which the balancer sends the traffic of each service.
    pub(super) loaded: BTreeMap<Service, BTreeSet<String>>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Child {
    pub(super) began: Instant,
    pub(super) job: Job,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Job {
    Check,
    Reload { fails: bool },
}

impl Host {
    pub(super) fn new(id: HostId, role: Role, at_least: usize) -> Host {
        Host {
            id,
            role,
            at_least,
            reload_version: 0,
            timeout_version: 0,
            boot: None,
            snapshot: Disk::default(),
            files: BTreeMap::new(),
            full_until: Instant::ORIGIN,
            slow_until: Instant::ORIGIN,
            outages: BTreeMap::new(),
            hangs_until: Instant::ORIGIN,
            bad_reload: (0, Instant::ORIGIN),
            children: BTreeMap::new(),
            loaded: BTreeMap::new(),
        }
    }

    /// The configuration file, with the settings of the package.
    pub(super) fn config_file(&self) -> ConfigFile {
        let seconds = |time: Duration| format!("{}s", time.as_secs());
        let (every, timeout) = (seconds(CHECK_EVERY), seconds(CHECK_TIMEOUTS[self.timeout_version % 2]));
        let service = |service: &Service| {
            json!({
                "name": service.name(), "port": service.port(),
                "every": every, "timeout": timeout, "failures": CHECK_FAILURES,
            })
        };
        let file = |service: Service| {
            json!({
                "path": balancer_file(service), "template": "/etc/villein/lb.j2", "service": service.name(),
                "reload": format!("reload-{}", self.reload_version), "at_least": self.at_least,
            })
        };
        let mut config = json!({
            "node_name": name(self.id),
            "retry_join": (0..3).map(|host| addr(HostId(host)).to_string()).collect::<Vec<_>>(),
            "snapshot_path": "/var/lib/villein/snapshot",
            "rejoin_after_leave": true,
            "leave_on_terminate": true,
            "dialect": if self.role.speaks_serf { "serf" } else { "auto" },
            "services": self.role.services.iter().map(service).collect::<Vec<_>>(),
        });
        if self.role.is_balancer {
            config["files"] = Service::ALL.map(file).into();
        }
        if self.role.has_check {
            config["checks"] = json!([{
                "name": "host", "command": CHECK_COMMAND,
                "every": every, "timeout": timeout, "failures": CHECK_FAILURES,
            }]);
        }
        if self.role.has_tags_file {
            config["tags_file"] = TAGS_FILE.into();
        }
        ConfigFile { path: "/etc/villein/config.json".to_owned(), bytes: config.to_string().into_bytes() }
    }

    /// The configuration of an agent that starts now.
    pub(super) fn config(&self) -> Config {
        let file = self.config_file();
        let paths = vec![file.path.clone().into()];
        let merged = settings::merge(&[file], &File::default()).expect("the configuration is valid").file;
        let machine = Machine { os: "linux".to_owned(), arch: "amd64".to_owned(), cpu_count: 2, pid: 7 };
        let mut facts = HostFacts::new(addr(self.id), machine);
        if let Some(bytes) = self.files.get(Path::new(TAGS_FILE)) {
            let tags: BTreeMap<String, String> =
                serde_json::from_slice(bytes).expect("the agent writes JSON");
            facts.tags = tags.into_iter().map(|(name, value)| (name.into(), value.into())).collect();
        }
        Config::of(Sources { paths, flags: File::default(), merged }, facts)
            .expect("the configuration is valid")
    }

    pub(super) fn wipe(&mut self) {
        self.snapshot = Disk::default();
        self.files.clear();
    }

    /// Performs an operation on a file. Like the real ones, these writes are atomic and durable.
    pub(super) fn perform(
        &mut self,
        path: &Path,
        op: FileOp<'_>,
        now: Instant,
    ) -> Result<Option<FileContents>, &'static str> {
        let present = self.files.get(path).cloned();
        let answer = match op {
            FileOp::Read => present,
            FileOp::ReadTemplate { .. } => Some(TEMPLATE.to_vec()),
            FileOp::ReadLocked => None,
            FileOp::Replace { old, .. } if present.as_deref() != old.map(|old| old.0) => {
                Some(present.unwrap_or_default())
            }
            FileOp::Keep(_) | FileOp::Replace { .. } if now < self.full_until => return Err(DISK_FULL),
            FileOp::Keep(new) | FileOp::Replace { new, .. } => {
                self.files.insert(path.to_owned(), new.0.to_vec()).and(None)
            }
            FileOp::Remove => self.files.remove(path).and(None),
            FileOp::Take => self.files.remove(path),
        };
        Ok(answer.map(FileContents))
    }

    /// Has the balancer read its files.
    pub(super) fn load(&mut self) {
        for service in Service::ALL {
            let bytes = self.files.get(&balancer_file(service)).map_or(&[][..], Vec::as_slice);
            self.loaded.insert(service, String::from_utf8_lossy(bytes).lines().map(str::to_owned).collect());
        }
    }

    /// What a command line does, if it starts now.
    pub(super) fn job(&self, command: &[u8], now: Instant) -> Job {
        if command == CHECK_COMMAND.as_bytes() {
            return Job::Check;
        }
        let (version, until) = self.bad_reload;
        Job::Reload { fails: now < until && command == format!("reload-{version}").as_bytes() }
    }

    /// Begins an outage, or extends the present one.
    pub(super) fn fail(&mut self, scope: Scope, now: Instant, until: Instant) {
        let present = self.outages.get(&scope).filter(|outage| outage.contains(&now));
        let outage = present.map_or(now..until, |outage| outage.start..outage.end.max(until));
        self.outages.insert(scope, outage);
    }

    /// Start of the present outage, if there is one.
    pub(super) fn down_since(&self, scope: Scope, now: Instant) -> Option<Instant> {
        self.outages.get(&scope).filter(|outage| outage.contains(&now)).map(|outage| outage.start)
    }
}

fn balancer_file(service: Service) -> PathBuf {
    format!("/etc/lb/{}.cfg", service.name()).into()
}

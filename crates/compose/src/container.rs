//! A container as `docker inspect` prints it.

use jiff::Timestamp;
use serde::Deserialize;
use serde_json::Value;

use super::definition::Setting;

/// A new container that Docker has restarted so often is given up. Fewer failures may be due to a slow dependency.
const RESTARTS: u64 = 5;

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Container {
    pub(super) id: String,
    name: String,
    created: String,
    /// Whether an interrupted `-force-recreate` was replacing it.
    #[serde(skip)]
    pub(super) is_superseded: bool,
    pub(super) image: String,
    pub(super) restart_count: u64,
    state: Value,
    pub(super) config: Value,
    pub(super) host_config: Value,
    pub(super) network_settings: Value,
    mounts: Option<Vec<Value>>,
}

impl Container {
    pub(super) fn name(&self) -> &str {
        self.name.trim_start_matches('/')
    }

    /// A label below `com.docker.compose`.
    pub(super) fn label(&self, name: &str) -> &str {
        self.config["Labels"][format!("com.docker.compose.{name}")].as_str().unwrap_or_default()
    }

    pub(super) fn service(&self) -> &str {
        self.label("service")
    }

    /// The hash of its definition, and the ID of its image.
    pub(super) fn version(&self) -> (&str, &str) {
        (self.label("config-hash"), &self.image)
    }

    /// Docker's word, such as `running`, `restarting` or `exited`.
    pub(super) fn status(&self) -> &str {
        self.state["Status"].as_str().unwrap_or_default()
    }

    /// That includes one that is paused or between two restarts.
    pub(super) fn is_running(&self) -> bool {
        self.state["Running"] == true
    }

    pub(super) fn created(&self) -> Option<Timestamp> {
        self.created.parse().ok()
    }

    pub(super) fn started(&self) -> Option<Timestamp> {
        self.state["StartedAt"].as_str()?.parse().ok()
    }

    pub(super) fn has_completed(&self) -> bool {
        self.status() == "exited" && self.state["ExitCode"] == 0
    }

    /// Its state, unless it runs and passes its `HEALTHCHECK`.
    pub(super) fn unready(&self) -> Option<&str> {
        let health =
            self.state["Health"]["Status"].as_str().filter(|health| !["", "healthy"].contains(health));
        Some(self.status()).filter(|status| *status != "running").or(health)
    }

    /// Why it is no use to wait until it is healthy.
    pub(super) fn failure(&self) -> Option<String> {
        if !self.is_running() {
            return Some(format!("{} exited with status {}", self.name(), self.state["ExitCode"]));
        }
        (self.restart_count >= RESTARTS && self.state["Restarting"] == true)
            .then(|| format!("{} keeps crashing", self.name()))
    }

    pub(super) fn volumes(&self) -> impl Iterator<Item = &Value> {
        self.mounts.iter().flatten().filter(|mount| mount["Type"] == "volume")
    }

    /// Whether it uses the network, the processes or the shared memory of the other.
    pub(super) fn joins(&self, other: &Container) -> bool {
        let modes = ["NetworkMode", "PidMode", "IpcMode"].map(|key| self.host_config[key].as_str());
        let mut owners = modes.into_iter().flatten().filter_map(|mode| mode.strip_prefix("container:"));
        owners.any(|owner| owner == other.id || owner == other.name())
    }

    pub(super) fn is_among(&self, others: &[Container]) -> bool {
        others.iter().any(|other| other.id == self.id)
    }

    /// Empty if it lacks the setting.
    pub(super) fn value(&self, setting: Setting<'_>) -> String {
        let list = |key: &str| self.config[key].as_array().into_iter().flatten().filter_map(Value::as_str);
        match setting {
            Setting::Variable(name) => list("Env")
                .find_map(|line| line.strip_prefix(name)?.strip_prefix('='))
                .unwrap_or_default()
                .to_owned(),
            Setting::Label(name) => self.config["Labels"][name].as_str().unwrap_or_default().to_owned(),
            Setting::Command => list("Cmd").collect::<Vec<_>>().join(" "),
        }
    }
}

pub(super) fn listed(containers: &[Container]) -> String {
    containers.iter().map(Container::name).collect::<Vec<_>>().join(", ")
}

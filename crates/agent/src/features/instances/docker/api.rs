//! The requests to Docker's Engine API, and the parts of its responses that are read.
//!
//! Requests are HTTP/1.0, so a body ends with its connection and has no chunks. Paths have the version that the daemon
//! names, because each refuses those that it finds too old. These fields are the same since API 1.24, except for the
//! descriptors, which only Docker's containerd image store has.

use std::collections::BTreeMap;

use crate::limits::HTTP_HEADERS;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, PercentEncode, utf8_percent_encode};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};
use villein_model::text::escape;

/// The events that can change an instance. The `exec` events of each `HEALTHCHECK` are not among them.
const EVENTS: [&str; 10] =
    ["start", "kill", "die", "stop", "destroy", "remove", "pause", "unpause", "rename", "health_status"];

/// What is asked of Docker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Query {
    Ping,
    /// The stream of events. It begins with those that the daemon still has of this Unix time or later.
    Events {
        since: Option<i64>,
    },
    List,
    Container(String),
    Image(String),
    /// The image that now has the name under which a container was created, for the container's platform.
    ImageByName {
        name: String,
        platform: Platform,
    },
    /// Podman's own inspection, which says whether a container was stopped.
    Libpod(String),
}

/// What the answer to a ping says of the daemon.
#[derive(Debug, Default)]
pub(super) struct Daemon {
    /// Such as `/v1.45`; empty if it names no version.
    prefix: String,
    /// The major version of Podman, or 0 if that is unknown; `None` for Docker.
    pub(super) podman: Option<u8>,
}

impl Daemon {
    pub(super) fn read(response: &[u8]) -> Daemon {
        let text = String::from_utf8_lossy(response).to_ascii_lowercase();
        let version = |name: &str| {
            let mut parts = text.lines().find_map(|line| line.strip_prefix(name))?.trim().split('.');
            Some((parts.next()?.parse::<u8>().ok()?, parts.next()?.parse::<u16>().ok()?))
        };
        let podman = version("libpod-api-version:").map(|(major, _)| major);
        Daemon {
            prefix: version("api-version:").map_or_default(|(major, minor)| format!("/v{major}.{minor}")),
            podman: podman.or(["libpod", "podman"].iter().any(|name| text.contains(name)).then_some(0)),
        }
    }
}

impl Query {
    pub(super) fn request(&self, Daemon { prefix, .. }: &Daemon) -> String {
        let path = match self {
            Query::Ping => "/_ping".to_owned(),
            Query::Libpod(id) => format!("/v4.0.0/libpod/containers/{}/json", encoded(id)),
            Query::Events { since } => {
                let filters = serde_json::json!({"type": ["container"], "event": EVENTS}).to_string();
                let since = since.map_or_default(|since| format!("&since={since}"));
                format!("{prefix}/events?filters={}{since}", encoded(&filters))
            }
            Query::List => format!("{prefix}/containers/json?all=1"),
            Query::Container(id) => format!("{prefix}/containers/{}/json", encoded(id)),
            Query::Image(id) => format!("{prefix}/images/{}/json", encoded(id)),
            Query::ImageByName { name, platform } => {
                let platform = serde_json::to_string(platform).expect("it has only strings");
                format!("{prefix}/images/{}/json?platform={}", encoded(name), encoded(&platform))
            }
        };
        format!("GET {path} HTTP/1.0\r\nHost: docker\r\nUser-Agent: villein\r\n\r\n")
    }
}

fn encoded(text: &str) -> PercentEncode<'_> {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'_').remove(b':');
    utf8_percent_encode(text, ESCAPED)
}

/// Splits a response into its status and its body; `None` without a complete HTTP head.
pub(super) fn split(response: &[u8]) -> Option<(u16, &[u8])> {
    let mut headers = [httparse::EMPTY_HEADER; HTTP_HEADERS];
    let mut head = httparse::Response::new(&mut headers);
    match head.parse(response).ok()? {
        httparse::Status::Complete(length) => Some((head.code?, &response[length..])),
        httparse::Status::Partial => None,
    }
}

/// Decodes a whole response. `Ok(None)` means that the object does not exist.
pub(super) fn decode<T: DeserializeOwned>(response: &[u8]) -> Result<Option<T>, String> {
    match split(response).ok_or("the connection was closed without an answer")? {
        (200, body) => {
            serde_json::from_slice(body).map(Some).map_err(|error| format!("unexpected answer: {error}"))
        }
        (404, _) => Ok(None),
        (code, body) => Err(refusal(code, body)),
    }
}

/// An error response as one short line.
pub(super) fn refusal(code: u16, body: &[u8]) -> String {
    let json = serde_json::from_slice::<serde_json::Value>(body).unwrap_or_default();
    let message: String = json["message"].as_str().unwrap_or_default().chars().take(200).collect();
    format!("HTTP status {code} {}", escape::line(message.as_bytes())).trim_end().to_owned()
}

/// Go writes `null` for an empty list or map.
fn nullable<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    deserializer: D,
) -> Result<T, D::Error> {
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}

/// Declares objects of the API. Any field may be missing or `null`.
macro_rules! objects {
    ($($(#[doc = $doc:literal])* $name:ident { $($(#[$attribute:meta])* $field:ident: $type:ty = $key:literal,)+ })+) => {$(
        $(#[doc = $doc])*
        #[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
        #[serde(default)]
        pub(in crate::features::instances) struct $name {$(
            $(#[$attribute])*
            #[serde(rename = $key, deserialize_with = "nullable")]
            pub(super) $field: $type,
        )+}
    )+};
}

objects! {
    /// An entry of `GET /containers/json`.
    Summary {
        id: String = "Id",
        image: String = "ImageID",
        names: Vec<String> = "Names",
        state: String = "State",
        status: String = "Status",
        ports: Vec<SummaryPort> = "Ports",
    }
    SummaryPort {
        public: u16 = "PublicPort",
    }
    /// `GET /containers/ID/json`.
    Details {
        name: String = "Name",
        image: String = "Image",
        restarts: u64 = "RestartCount",
        state: State = "State",
        config: Config = "Config",
        host_config: HostConfig = "HostConfig",
        network: Network = "NetworkSettings",
        manifest: Descriptor = "ImageManifestDescriptor",
    }
    Descriptor {
        digest: String = "digest",
        platform: Platform = "platform",
    }
    Platform {
        os: String = "os",
        architecture: String = "architecture",
        variant: String = "variant",
    }
    State {
        status: String = "Status",
        exit_code: i64 = "ExitCode",
        is_oom_killed: bool = "OOMKilled",
        started_at: String = "StartedAt",
        health: Health = "Health",
        is_stopped_by_user: bool = "StoppedByUser",
    }
    Health {
        status: String = "Status",
    }
    Config {
        #[serde(skip_serializing)]
        image_name: String = "Image",
        labels: BTreeMap<String, String> = "Labels",
        env: Vec<String> = "Env",
        stop_signal: String = "StopSignal",
        exposed: BTreeMap<String, Option<BTreeMap<String, String>>> = "ExposedPorts",
    }
    HostConfig {
        network_mode: String = "NetworkMode",
        is_auto_removed: bool = "AutoRemove",
    }
    Network {
        ports: BTreeMap<String, Option<Vec<Binding>>> = "Ports",
    }
    Binding {
        ip: String = "HostIp",
        port: String = "HostPort",
    }
    /// `GET /libpod/containers/ID/json`.
    LibpodDetails {
        state: State = "State",
    }
    /// `GET /images/ID/json`.
    Image {
        config: Config = "Config",
        manifest: Descriptor = "Descriptor",
    }
    /// A line of `GET /events`.
    Event {
        action: String = "Action",
        actor: Actor = "Actor",
        unix_seconds: i64 = "time",
        unix_nanos: i64 = "timeNano",
    }
    Actor {
        id: String = "ID",
        attributes: Attributes = "Attributes",
    }
    Attributes {
        signal: String = "signal",
        exit_code: String = "exitCode",
    }
}

impl Summary {
    /// Whether Podman is stopping it. Its versions say that in different fields.
    pub(super) fn is_stopping(&self) -> bool {
        [&self.state, &self.status].iter().any(|text| text.eq_ignore_ascii_case("stopping"))
    }

    /// What changes with anything that matters. The status also says for how long a container has been up, and the order
    /// of the ports is random.
    pub(super) fn signature(&self) -> String {
        let health =
            self.status.rsplit_once('(').map_or("", |(_, rest)| rest.split(')').next().unwrap_or_default());
        let mut ports: Vec<u16> = self.ports.iter().map(|port| port.public).collect();
        ports.sort_unstable();
        format!("{} {health} {:?} {ports:?}", self.state, self.names)
    }
}

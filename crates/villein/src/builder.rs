//! Starting an agent inside the program.

use crate::cluster::Cluster;
use crate::error::Error;
use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;
use villein_config::File;

/// Pause between two attempts to reach the seeds. The members of a program start in any order.
const JOIN_RETRY: Duration = Duration::from_secs(2);

/// Starts an agent inside this program, which becomes a member of its own.
///
/// ```
/// # futures_lite::future::block_on(async {
/// let cluster = villein::Builder::new("app1").bind(([127, 0, 0, 1], 0)).tag("role", "app").start().await?;
/// assert_eq!(cluster.members().await?[0].tags["role"], "app");
/// cluster.leave().await;
/// # Ok::<(), villein::Error>(())
/// # }).unwrap();
/// ```
#[derive(Clone)]
#[must_use = "call `start`"]
pub struct Builder {
    pub(crate) name: String,
    pub(crate) settings: File,
    pub(crate) other_keys: Vec<String>,
    pub(crate) join_token: Option<String>,
}

/// The timing of gossip. See [`Builder::profile`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Profile {
    /// One datacenter.
    #[default]
    Lan,
    /// Slow or distant links.
    Wan,
    /// One machine.
    Local,
}

impl Builder {
    /// A builder for the member with this name, which must be unique in the cluster.
    pub fn new(name: impl Into<String>) -> Builder {
        let name = name.into();
        let settings = File {
            node_name: Some(name.as_str().into()),
            log_format: Some("json".into()),
            retry_interval_ns: Some(nanos(JOIN_RETRY)),
            rejoin_after_leave: Some(true),
            ..File::default()
        };
        Builder { name, settings, other_keys: Vec::new(), join_token: None }
    }

    /// Gossips on this address, over UDP and TCP. The default is port 7946 of all addresses. Port 0 is any free one.
    pub fn bind(mut self, address: impl Into<SocketAddr>) -> Builder {
        self.settings.bind = Some(address.into().to_string().into());
        self
    }

    /// Tells the others to use this address, as behind NAT. The default is the bound one, or a private address of this host.
    pub fn advertise(mut self, address: impl Into<SocketAddr>) -> Builder {
        self.settings.advertise = Some(address.into().to_string().into());
        self
    }

    /// Adds members through which to join, each as `HOST` or `HOST:PORT`. They are tried in the background until one answers, and
    /// this member may be among them.
    pub fn seeds(mut self, seeds: impl IntoIterator<Item: ToString>) -> Builder {
        self.settings.retry_join.extend(seeds.into_iter().map(|seed| seed.to_string().into()));
        self
    }

    /// Encrypts and authenticates gossip with this key from `villein keygen`. Without one, anybody who reaches the port can join.
    ///
    /// With a [`state_dir`](Builder::state_dir), the member keeps the keys from `villein keys -rotate` until you give it other ones here.
    pub fn key(mut self, base64: &str) -> Builder {
        self.settings.encrypt_key = Some(base64.into());
        self
    }

    /// Also accepts gossip under this key. To rotate by deployments, accept the new key everywhere, swap the two, and drop the old one.
    pub fn accept_key(mut self, base64: &str) -> Builder {
        self.other_keys.push(base64.to_owned());
        self
    }

    /// Joins a cluster that has had `villein init`, with a token from `villein token`. It replaces seeds, key, label and voters.
    pub fn join_token(mut self, token: &str) -> Builder {
        self.join_token = Some(token.to_owned());
        self
    }

    /// Sets the name of the cluster. Members with different labels ignore each other.
    pub fn label(mut self, label: &str) -> Builder {
        self.settings.label = Some(label.into());
        self
    }

    /// Sets the timing of gossip, which should be that of the other members.
    pub fn profile(mut self, profile: Profile) -> Builder {
        let name = match profile {
            Profile::Lan => "lan",
            Profile::Wan => "wan",
            Profile::Local => "local",
        };
        self.settings.profile = Some(name.into());
        self
    }

    /// Sets how long a member may be silent before it counts as failed. The shortest value in the cluster decides for all, so use
    /// that of the other members.
    pub fn failure_after(mut self, time: Duration) -> Builder {
        self.settings.failure_after_ns = Some(nanos(time));
        self
    }

    /// Gossips on the address of this network interface, such as `eth0`.
    pub fn interface(mut self, name: &str) -> Builder {
        self.settings.interface = Some(name.into());
        self
    }

    /// Adds a tag with which this member starts.
    pub fn tag(mut self, name: &str, value: &str) -> Builder {
        self.settings.tags.extend([(name.into(), value.into())]);
        self
    }

    /// Names the 1, 3, 5 or 7 members that vote on [leases](Cluster::lease). All members need the same list.
    pub fn voters(mut self, names: impl IntoIterator<Item: ToString>) -> Builder {
        self.settings.lease_voters = names.into_iter().map(|name| name.to_string().into()).collect();
        self
    }

    /// Sets how long a lease lasts unless it is renewed. The default is 5 s. All members need the same value.
    pub fn lease_time(mut self, time: Duration) -> Builder {
        self.settings.lease_time_ns = Some(nanos(time));
        self
    }

    /// Keeps state in this directory, which is created and belongs to this member alone.
    ///
    /// The member then rejoins without its seeds, and does not receive old events again. A voter should have one: without it, it grants
    /// no [`time_to_stop`](crate::LeaseRequest::time_to_stop), and fencing tokens keep rising across restarts only if the time of day does.
    pub fn state_dir(mut self, path: impl Into<PathBuf>) -> Builder {
        self.settings.snapshot_path = Some(path.into().join("snapshot"));
        self
    }

    /// Also listens for `villein members` and other RPC clients on this address. Keep it on loopback.
    pub fn rpc_address(mut self, address: impl Into<SocketAddr>) -> Builder {
        self.settings.rpc_addr = Some(address.into().to_string().into());
        self
    }

    /// Starts the agent on a thread of its own. It joins in the background, so at first it knows only itself; see [`Cluster::joined`].
    ///
    /// The agent needs Linux. On other systems, this fails with [`Error::Start`].
    pub async fn start(self) -> Result<Cluster, Error> {
        if self.name.is_empty() {
            return Err(Error::InvalidConfig("the member's name must not be empty".to_owned()));
        }
        #[cfg(target_os = "linux")]
        let starting = crate::embedded::start(self);
        #[cfg(not(target_os = "linux"))]
        let starting = std::future::ready(Err(Error::Start(
            "an embedded agent needs Linux: run this program in a container, or test it with `villein::sim`"
                .to_owned(),
        )));
        starting.await
    }
}

impl fmt::Debug for Builder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Builder").field("name", &self.name).finish_non_exhaustive()
    }
}

fn nanos(time: Duration) -> i64 {
    i64::try_from(time.as_nanos()).unwrap_or(i64::MAX)
}

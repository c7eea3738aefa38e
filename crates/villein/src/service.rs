//! Services: registering an instance, and finding those of the cluster.

use crate::client::Client;
use crate::cluster::{self, Cluster};
use crate::error::Error;
use crate::member;
use crate::shared::{Handle, stream};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use villein_rpc::Request;
use villein_rpc::drain::{AwaitDrain, unasked};
use villein_rpc::instances::{Instances, InstancesOf, Listed, Register};
use villein_rpc::request::DrainService;
use villein_rpc::response::Finding;

/// Longest wait of a drain for all members. It fits into the time that Docker gives a container to stop.
const DRAIN_TIME: Duration = Duration::from_secs(8);

/// Time for programs to fetch what their agents have confirmed, and for the requests that they have just begun to arrive.
const DRAIN_GRACE: Duration = Duration::from_millis(500);

/// An instance that a program offers. See [`Cluster::register`].
///
/// By default it is healthy while something listens on its port.
#[derive(Clone, Debug)]
#[must_use = "a service does nothing unless it is registered"]
pub struct Service(Register);

impl Service {
    /// An instance on this port of the member's address. The name has letters, digits, `-`, `_` and `.`.
    pub fn new(name: &str, port: u16) -> Service {
        Service(Register {
            name: name.into(),
            id: format!("{name}-{port}").into(),
            port: port.into(),
            ..Register::default()
        })
    }

    /// Sets what tells the instances of a member apart. The default is `NAME-PORT`. Registering an ID again replaces its instance.
    pub fn id(mut self, id: &str) -> Service {
        self.0.id = id.into();
        self
    }

    /// Sets an address other than the member's.
    pub fn address(mut self, address: IpAddr) -> Service {
        self.0.address = address.to_string().into();
        self
    }

    /// Adds a tag.
    pub fn tag(mut self, name: &str, value: &str) -> Service {
        self.0.tags.insert(name.into(), value.into());
        self
    }

    /// Makes it healthy while a `GET` of this path, such as `/health`, returns a status of 2xx.
    pub fn http_check(mut self, path: &str) -> Service {
        self.0.check = path.into();
        self
    }

    /// Makes it healthy for as long as it is registered.
    pub fn no_check(mut self) -> Service {
        self.0.check = "none".into();
        self
    }

    /// Sets the time between two checks. The default is 5 s, and the minimum 1 s.
    pub fn check_interval(mut self, interval: Duration) -> Service {
        self.0.every = format!("{}ms", interval.as_millis()).into();
        self
    }
}

/// Keeps an instance registered, also across restarts of the host's agent. Dropping it deregisters the instance.
///
/// If the program crashes, the host's agent removes the instance within 30 s.
#[derive(Debug)]
#[must_use = "the instance is deregistered when this is dropped"]
pub struct Registration(Handle);

impl Registration {
    pub(crate) async fn new(cluster: &Cluster, Service(request): Service) -> Result<Registration, Error> {
        let handle = Handle::new(cluster, |client, id| client.register(id, request));
        handle.wait(Client::take_reply).await.map_err(|error| match error {
            Error::Rejected(why) => Error::Rejected(
                why.replace("'every'", "Service::check_interval").replace("'check'", "Service::http_check"),
            ),
            other => other,
        })?;
        Ok(Registration(handle))
    }

    /// Takes the instance out of all load balancers and watches, and then deregisters it. Keep serving until this returns.
    ///
    /// After 8 s it fails with [`Error::NotReady`], which names the members that may still send requests. The instance is deregistered
    /// in any case.
    pub async fn drain(self) -> Result<(), Error> {
        let Some(id) = self.0.with(|client, id| client.services.instance(id)) else { return Ok(()) };
        let (cluster, name) = (&self.0.cluster, villein_rpc::Text::from(format!("@{id}")));
        // If this program dies meanwhile, its successor must not stay drained.
        cluster
            .request(Request::DrainService(DrainService {
                name: name.clone(),
                off: false,
                seconds: 2 * DRAIN_TIME.as_secs(),
                has_more: false,
            }))
            .await?;
        let barrier =
            AwaitDrain { service: name, timeout: DRAIN_TIME.as_nanos() as u64, ..AwaitDrain::default() };
        let findings: Vec<Finding> = cluster::decode(&cluster.request(Request::AwaitDrain(barrier)).await?)?;
        cluster.sleep(DRAIN_GRACE).await;
        self.deregister().await?;
        let late = findings
            .iter()
            .filter(|one| one.weight != unasked::WEIGHT)
            .map(|one| format!("{}: {}", one.node, one.what));
        match late.collect::<Vec<_>>().join("; ") {
            late if late.is_empty() => Ok(()),
            late => Err(Error::NotReady(format!("the drain is not confirmed by {late}"))),
        }
    }

    /// Deregisters the instance, and waits until the agent has done so. Other members may still send requests for a moment; see
    /// [`drain`](Registration::drain).
    pub async fn deregister(self) -> Result<(), Error> {
        self.0.with(Client::deregister);
        self.0.wait(Client::take_reply).await.map(drop)
    }
}

/// One instance of a service.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Instance {
    /// Name of its member.
    pub member: String,
    /// Unique on that member.
    pub id: String,
    /// Where it serves.
    pub addr: SocketAddr,
    /// The tags of its member, with its own on top.
    pub tags: BTreeMap<String, String>,
    /// Whether it should get traffic.
    pub health: Health,
}

impl Instance {
    /// Whether it should get traffic.
    pub fn is_healthy(&self) -> bool {
        self.health == Health::Healthy
    }
}

/// The state of an [`Instance`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Health {
    /// Its check passes, and its member is in service.
    Healthy,
    /// Its check has not passed yet.
    Starting,
    /// Its check fails, or its member is out of service.
    Unhealthy,
    /// An operator has drained it or its host.
    Drained,
    /// Its member has failed.
    Failed,
}

/// The stream of [`Cluster::watch_service`]. Each item has all instances, so a slow reader just gets the latest.
#[derive(Debug)]
#[must_use = "streams do nothing unless they are read"]
pub struct ServiceWatch(pub(crate) Handle);

stream!(ServiceWatch, Vec<Instance>, |client, id, _| client.services.next(id));

/// The request for the instances of a service.
pub(crate) fn request(service: &str) -> Request {
    Request::Resolve(InstancesOf { services: vec![service.into()], ..InstancesOf::default() })
}

/// Reads the reply to it: the instances, and why those of other members may be missing.
pub(crate) fn decode(body: &[u8]) -> Result<(Vec<Instance>, Option<String>), Error> {
    let Instances { instances, incomplete, .. } = cluster::decode(body)?;
    let instance = |one: Listed| {
        let health = match &*one.state {
            b"well" => Health::Healthy,
            b"starting" => Health::Starting,
            b"drained" => Health::Drained,
            b"failed" => Health::Failed,
            _ => Health::Unhealthy,
        };
        let (addr, mut tags) =
            (SocketAddr::new(one.address.to_string().parse().ok()?, one.port), member::tags(&one.tags));
        tags.remove("port");
        Some(Instance { member: one.node.to_string(), id: one.id.to_string(), addr, tags, health })
    };
    Ok((
        instances.into_iter().filter_map(instance).collect(),
        (!incomplete.is_empty()).then(|| incomplete.to_string()),
    ))
}

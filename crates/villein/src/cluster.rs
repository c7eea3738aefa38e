//! The handle through which a program takes part in its cluster.

use crate::client::Client;
use crate::error::Error;
use crate::event::Events;
use crate::kv::Kv;
use crate::leader::{Leader, LeaderWatch};
use crate::lease::LeaseRequest;
use crate::member::{Member, MemberChanges};
use crate::query::{Queries, Query};
use crate::service::{self, Instance, Registration, Service, ServiceWatch};
use crate::shared::{Handle, Shared};
use crate::state::{ConnectionState, StateWatch};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use villein_rpc::Request;
use villein_rpc::request::{Join, TagChange, UserEvent};
use villein_rpc::response::FromReply;

/// A program's access to its cluster, through an embedded agent or that of its host.
///
/// Clones are cheap, and share the agent. When the last clone, stream, lease and registration is dropped, the program
/// [leaves](Cluster::leave) in the background. A process that exits does not wait for that, so await `leave` at the end of `main`.
#[derive(Clone)]
pub struct Cluster(Arc<Owner>);

struct Owner(Arc<Shared>);

impl Cluster {
    /// Connects to the agent of this host at its usual address. [`Connector`](crate::Connector) has options.
    pub async fn connect() -> Result<Cluster, Error> {
        crate::Connector::new().connect().await
    }

    /// The name of this member. With the agent of the host, that is the host's name.
    pub fn name(&self) -> String {
        self.shared().with(|client| client.name.clone())
    }

    /// Waits until the agent knows its cluster. Await it before you divide work among the members.
    ///
    /// A member that is among its own seeds and reaches no other one takes itself for the first after 5 minutes.
    pub async fn joined(&self) -> Result<(), Error> {
        Handle::new(self, |_, _| ()).wait(|client, _| client.state.joined()).await
    }

    /// Whether the agent's view can be trusted now.
    pub fn state(&self) -> ConnectionState {
        self.shared().with(|client| client.state.current)
    }

    /// That state now, and after each change.
    pub fn watch_state(&self) -> StateWatch {
        StateWatch(Handle::new(self, |_, _| ()))
    }

    /// Joins through these members now, each as `HOST` or `HOST:PORT`. It fails unless one of them answers.
    pub async fn join(&self, seeds: impl IntoIterator<Item: ToString>) -> Result<(), Error> {
        let existing = seeds.into_iter().map(|seed| seed.to_string().into()).collect();
        self.request(Request::Join(Join { existing, replay: false })).await.map(drop)
    }

    /// All members that the agent knows, sorted by name. Those that have failed or left are included for a day by default.
    pub async fn members(&self) -> Result<Vec<Member>, Error> {
        let all: Vec<villein_rpc::response::Member> = decode(&self.request(Request::Members).await?)?;
        Ok(all.iter().filter_map(Member::of).collect())
    }

    /// A [`Joined`](crate::MemberChange::Joined) for each live member, this one included, and then each change as it happens.
    pub fn member_changes(&self) -> MemberChanges {
        MemberChanges(Handle::new(self, |client, id| client.members.subscribe(id)))
    }

    /// Sets a tag of this member, which all members see. Its tags may take 512 bytes in all.
    ///
    /// With the agent of the host, the tag is the host's, and outlasts the program.
    pub async fn set_tag(&self, name: &str, value: &str) -> Result<(), Error> {
        let change = TagChange { tags: [(name.into(), value.into())].into(), ..TagChange::default() };
        self.request(Request::Tags(change)).await.map(drop)
    }

    /// Removes a tag of this member.
    pub async fn remove_tag(&self, name: &str) -> Result<(), Error> {
        let change = TagChange { delete_tags: vec![name.into()], ..TagChange::default() };
        self.request(Request::Tags(change)).await.map(drop)
    }

    /// Sends an event to all members, this one included. Delivery is best effort, and is not confirmed.
    ///
    /// An event may take 64 KiB with its name, or 512 bytes while the cluster has Serf agents. A larger one is [`Error::Rejected`].
    pub async fn send_event(&self, name: &str, payload: impl Into<Vec<u8>>) -> Result<(), Error> {
        let event = UserEvent { name: name.into(), payload: Some(payload.into()), coalesce: false };
        self.request(Request::Event(event)).await.map(drop)
    }

    /// The events with this name, from now on.
    pub fn events(&self, name: &str) -> Events {
        Events(Handle::new(self, |client, id| client.events.subscribe(id, name)))
    }

    /// Prepares a query to all members, or to some.
    ///
    /// ```no_run
    /// # async fn example(cluster: villein::Cluster) -> Result<(), villein::Error> {
    /// let mut responses = cluster.query("load").with_tag("role", "app").send().await?;
    /// while let Some(response) = responses.next().await.transpose()? {
    ///     println!("{}: {}", response.from, String::from_utf8_lossy(&response.payload));
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn query(&self, name: &str) -> Query {
        Query::new(self, name)
    }

    /// The queries with this name that ask this member, from now on.
    pub fn queries(&self, name: &str) -> Queries {
        Queries(Handle::new(self, |client, id| client.queries.subscribe(id, name)))
    }

    /// Announces an instance of a service until the [`Registration`] is dropped.
    ///
    /// The agent of the host allows that to root, its own user, the group `villein`, and clients with its token.
    ///
    /// ```no_run
    /// # async fn example(cluster: villein::Cluster) -> Result<(), villein::Error> {
    /// let registration = cluster.register(villein::Service::new("web", 8080).http_check("/health")).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn register(&self, service: Service) -> Result<Registration, Error> {
        Registration::new(self, service).await
    }

    /// The instances of a service on all members, healthy or not.
    ///
    /// Fails with [`Error::NotReady`] rather than return too few, before the agent has joined or while it is partitioned.
    pub async fn instances(&self, service: &str) -> Result<Vec<Instance>, Error> {
        let (all, doubt) = service::decode(&self.request(service::request(service)).await?)?;
        doubt.map_or(Ok(all), |why| Err(Error::NotReady(why)))
    }

    /// The instances of a service as soon as they are known, and again after each change.
    ///
    /// Until the program is [connected](Cluster::watch_state), and during a partition, only what is certain changes: this member's own
    /// instances, and those of programs that have exited. All others stay as they were last known.
    pub fn watch_service(&self, service: &str) -> ServiceWatch {
        ServiceWatch(Handle::new(self, |client, id| client.services.watch(id, service, &mut client.io)))
    }

    /// Prepares a request for the lease with this name, which one member holds at a time.
    ///
    /// A majority of the voters grants it. It is the same lease as that of `villein lock` and of a duty with this name. Programs
    /// that share the agent of a host also take turns.
    ///
    /// ```no_run
    /// # async fn lead(token: u64) {}
    /// # async fn example(cluster: villein::Cluster) -> Result<(), villein::Error> {
    /// loop {
    ///     let lease = cluster.lease("leader").acquire().await?;
    ///     if let Err(reason) = lease.run(lead(lease.token())).await {
    ///         eprintln!("no longer the leader: {reason}");
    ///     }
    /// }
    /// # }
    /// ```
    pub fn lease(&self, name: &str) -> LeaseRequest {
        LeaseRequest::new(self, name)
    }

    /// Asks the voters which live member holds the lease with this name. Of several holders, it is the earliest.
    pub async fn leader(&self, name: &str) -> Result<Option<Leader>, Error> {
        let duties = decode(&self.request(Request::Duties).await?)?;
        self.shared().with(|client| client.members.leader(name, &duties))
    }

    /// That member now, and after each change, so that followers can forward requests. It asks the voters once a second.
    pub fn watch_leader(&self, name: &str) -> LeaderWatch {
        LeaderWatch(Handle::new(self, |client, id| client.leaders.watch(id, name, &mut client.io)))
    }

    /// The key/value store of a cluster that has had `villein init`.
    pub fn kv(&self) -> Kv {
        Kv::new(self)
    }

    /// Waits for this long. Unlike the timer of an executor, it also works in the simulator.
    pub async fn sleep(&self, duration: Duration) {
        let timer = Handle::new(self, |client, id| client.start_timer(id, duration));
        timer.wait(|client, id| client.has_fired(id).then_some(())).await;
    }

    /// Ends the program's part in the cluster, for all clones. Its streams end, and its instances are deregistered.
    ///
    /// Each [`Lease`](crate::Lease) is told to stop, and is released once it is dropped or its time is over. An embedded agent then
    /// tells the others that it leaves, and frees its port. The agent of the host keeps running.
    pub async fn leave(&self) {
        Handle::new(self, |client, _| client.leave())
            .wait(|client, _| client.is_finished().then_some(()))
            .await;
    }

    /// Waits until the agent has accepted the client.
    pub(crate) async fn open(shared: Arc<Shared>) -> Result<Cluster, Error> {
        let cluster = Cluster(Arc::new(Owner(shared)));
        Handle::new(&cluster, |_, _| ()).wait(|client, _| client.opened()).await?;
        Ok(cluster)
    }

    pub(crate) fn shared(&self) -> &Shared {
        &self.0.0
    }

    /// Sends a request, and returns the body of the reply.
    pub(crate) async fn request(&self, request: Request) -> Result<Vec<u8>, Error> {
        Handle::new(self, |client, id| client.request(id, &request)).wait(Client::take_reply).await
    }
}

impl fmt::Debug for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cluster").field("name", &self.name()).finish_non_exhaustive()
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        self.0.with(Client::abandon);
    }
}

pub(crate) fn decode<T: FromReply>(body: &[u8]) -> Result<T, Error> {
    T::from_reply(body).map_err(|error| Error::Rejected(format!("the agent's reply is malformed: {error}")))
}

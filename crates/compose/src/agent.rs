//! The agent on this host. Each request waits for a restart of it, and is then repeated.

use std::net::IpAddr;
use std::thread;
use std::time::{Duration, Instant};

use villein_agent::client::drain::{Order, Target};
use villein_client::catalog::Catalog;
use villein_client::{Failure, Outcome, connect_without_secrets, drain, failed, warn};
use villein_model::drain::DrainReason;
use villein_rpc::{AgentKind, Client, Text};

use super::instance::{LocalInstance, MARK};
use super::{POLL, failure};
use crate::Options;

/// Longest wait for the members to confirm a change, as for `villein drain`.
const CONFIRMATION_NS: u64 = 60_000_000_000;

/// Time in which an agent that has started lists its containers, if it has any.
const DISCOVERY: Duration = Duration::from_secs(6);

pub(super) struct Agent<'a> {
    args: &'a Options,
    /// `None` once the agent has been given up.
    client: Option<Client>,
    pub(super) name: Text,
    pub(super) address: IpAddr,
    pub(super) has_docker: bool,
}

impl Agent<'_> {
    pub(super) fn connect(args: &Options) -> Result<Agent<'_>, Failure> {
        let mut client = connect_without_secrets(&args.rpc)?;
        let catalog = Catalog::of_own_host(&mut client).map_err(failed("Error retrieving members"))?;
        let own = catalog.members.iter().find(|member| catalog.stat("agent", "name") == Some(&member.name));
        let is_villein = AgentKind::of(&catalog.stats) == AgentKind::Current;
        let Some((name, address)) =
            own.and_then(|own| Some((own.name.clone(), own.ip()?))).filter(|_| is_villein)
        else {
            return Err(failure("This command needs a Villein agent, and the running one is Serf."));
        };
        let has_docker = catalog.stat("catalog", "docker").is_some_and(|state| *state == "connected");
        Ok(Agent { args, client: Some(client), name, address, has_docker })
    }

    pub(super) fn catalog(&mut self) -> Result<Catalog, Failure> {
        self.request(|client| Catalog::fetch(client, &[]).map_err(failed("Error retrieving instances")))
    }

    /// The instances on this host.
    pub(super) fn instances(&mut self) -> Result<Vec<LocalInstance>, Failure> {
        let catalog = self
            .request(|client| Catalog::of_own_host(client).map_err(failed("Error retrieving instances")))?;
        Ok(catalog.services.on(&self.name).map(|one| LocalInstance::of(one, &catalog)).collect())
    }

    /// Drains instances, or ends their drains, and waits for all load balancers.
    pub(super) fn drain(&mut self, ids: &[String], off: bool) -> Outcome {
        let orders: Vec<_> = ids.iter().map(|id| order(id, off)).collect();
        self.request(|client| drain::quietly(client, &orders))
    }

    /// Drains instances unless `villein drain` would refuse. Returns whether it has.
    pub(super) fn drain_safely(&mut self, ids: &[String]) -> Result<bool, Failure> {
        let orders: Vec<_> = ids.iter().map(|id| order(id, false)).collect();
        self.request(|client| drain::quietly_if_safe(client, &orders))
    }

    /// Ends a drain, and waits neither for the instance's check nor for load balancers.
    pub(super) fn end_drain_unconfirmed(&mut self, id: &str) -> Outcome {
        let request = Target::Instance(id.into()).request(true, 0, &DrainReason::default());
        self.request(|client| client.perform(&request).map_err(failed("Error ending the drain")))
    }

    /// What `status` says of an instance.
    pub(super) fn reason(&mut self, id: &str) -> Option<Text> {
        let faults = self.client.as_mut()?.status(Text::default()).ok()?.faults;
        let mut own = faults.into_iter().filter(|one| one.hosts.contains(&self.name));
        own.find(|one| one.name.ends_with(id.as_bytes())).map(|one| one.why).filter(|why| !why.is_empty())
    }

    fn request<T>(&mut self, request: impl Fn(&mut Client) -> Result<T, Failure>) -> Result<T, Failure> {
        while let Some(client) = &mut self.client {
            let result = request(client);
            if result.is_ok() {
                return result;
            }
            // An agent that stops may refuse a request just before it closes the connection.
            thread::sleep(POLL * 4);
            if client.stats().is_ok() {
                return result;
            }
            warn("Waiting for the agent to restart.");
            self.client = self.reconnect();
        }
        Err(failure("the agent has not come back: start it, and run the command again"))
    }

    fn reconnect(&self) -> Option<Client> {
        let (began, mut first_answer) = (Instant::now(), None);
        while began.elapsed() < self.args.timeout {
            if let Ok(mut client) = connect_without_secrets(&self.args.rpc)
                && let Ok(catalog) = Catalog::of_own_host(&mut client)
                && catalog.incomplete.is_empty()
                && (catalog.services.on(&self.name).next().is_some()
                    || first_answer.get_or_insert_with(Instant::now).elapsed() > DISCOVERY)
            {
                return Some(client);
            }
            thread::sleep(POLL);
        }
        None
    }
}

fn order(id: &str, off: bool) -> Order {
    let reason = DrainReason::new(MARK.as_bytes());
    Order { target: Target::Instance(id.into()), off, seconds: 0, reason, timeout_ns: CONFIRMATION_NS }
}

//! The agent on this host. Each request waits for a restart of it, and is then repeated.

use std::net::IpAddr;
use std::thread;
use std::time::{Duration, Instant};

use villein_agent::internal::client::drain::{Order, Target};
use villein_agent::internal::model::drain::DrainReason;
use villein_agent::internal::model::service::Health;
use villein_rpc::{Client, Text};

use super::{POLL, failure};
use crate::args::ComposeArgs;
use crate::commands::catalog::Catalog;
use crate::commands::{Failure, Outcome, connect_without_secrets, drain, failed, status, warn};

/// Longest wait for the members to confirm a change, as for `villein drain`.
const CONFIRMATION_NS: u64 = 60_000_000_000;

/// Time in which an agent that has started lists its containers, if it has any.
const DISCOVERY: Duration = Duration::from_secs(6);

pub(super) struct Agent<'a> {
    args: &'a ComposeArgs,
    /// `None` once the agent has been given up.
    client: Option<Client>,
    pub(super) name: Text,
    pub(super) address: IpAddr,
    pub(super) has_docker: bool,
}

impl Agent<'_> {
    pub(super) fn connect(args: &ComposeArgs) -> Result<Agent<'_>, Failure> {
        let mut client = connect_without_secrets(&args.rpc)?;
        let catalog = Catalog::fetch(&mut client, &[]).map_err(failed("Error retrieving members"))?;
        let own = catalog.members.iter().find(|member| catalog.stat("agent", "name") == Some(&member.name));
        let Some((name, address)) = own
            .and_then(|own| Some((own.name.clone(), own.ip()?)))
            .filter(|_| villein_rpc::internal::has_extensions(&catalog.stats))
        else {
            return Err(failure("The running agent is too old for this command: upgrade and restart it."));
        };
        let has_docker = catalog.stat("catalog", "docker").is_some_and(|state| *state == "connected");
        Ok(Agent { args, client: Some(client), name, address, has_docker })
    }

    pub(super) fn catalog(&mut self) -> Result<Catalog, Failure> {
        self.request(|client| Catalog::fetch(client, &[]).map_err(failed("Error retrieving instances")))
    }

    /// The instances on this host, by their IDs.
    pub(super) fn instances(&mut self) -> Result<Vec<(String, Health)>, Failure> {
        Ok(self.catalog()?.services.on(&self.name).map(|one| (one.id().to_owned(), one.health)).collect())
    }

    /// Drains an instance, or ends its drain, and waits for all load balancers.
    pub(super) fn drain(&mut self, id: &str, off: bool) -> Outcome {
        let (target, reason) = (Target::Instance(id.into()), DrainReason::default());
        let order = Order { target, off, seconds: 0, reason, timeout_ns: CONFIRMATION_NS };
        self.request(|client| drain::quietly(client, &order))
    }

    /// What `status` says of an instance.
    pub(super) fn reason(&mut self, id: &str) -> Option<Text> {
        let faults = status::fetch(self.client.as_mut()?, "".into()).ok()?.faults;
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
        while began.elapsed() < self.args.timeout() {
            if let Ok(mut client) = connect_without_secrets(&self.args.rpc)
                && let Ok(catalog) = Catalog::fetch(&mut client, &[])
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

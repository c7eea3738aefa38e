//! The agent on this host. Each request waits for a restart of it, and is then repeated.

use std::net::IpAddr;
use std::thread;
use std::time::{Duration, Instant};

use villein_agent::internal::client::drain::{Order, Target};
use villein_agent::internal::model::drain::DrainReason;
use villein_agent::internal::model::service::{Health, Instance};
use villein_agent::internal::model::status_items::OutOfServiceLine;
use villein_rpc::release::is_at_least;
use villein_rpc::{Client, Text};
use villein_sorted::internal::SortedSet;

use super::instance::{LocalInstance, Origin};
use super::{POLL, failure};
use crate::args::ComposeArgs;
use crate::commands::catalog::Catalog;
use crate::commands::{Failure, Outcome, connect_without_secrets, drain, failed, status, warn};

/// Longest wait for the members to confirm a change, as for `villein drain`.
const CONFIRMATION_NS: u64 = 60_000_000_000;

/// Time in which an agent that has started lists its containers, if it has any.
const DISCOVERY: Duration = Duration::from_secs(6);

/// The reason of each drain that a rollout begins. Later releases must recognise it.
const MARK: &str = "villein compose rollout";

pub(super) struct Agent<'a> {
    args: &'a ComposeArgs,
    /// `None` once the agent has been given up.
    client: Option<Client>,
    pub(super) name: Text,
    pub(super) address: IpAddr,
    pub(super) has_docker: bool,
    /// Empty for an agent of release 0.4, which takes none.
    reason: DrainReason,
    /// The IDs of the instances with a marked drain, for an agent whose statistics do not say.
    marked: SortedSet<String>,
}

impl Agent<'_> {
    pub(super) fn connect(args: &ComposeArgs) -> Result<Agent<'_>, Failure> {
        let mut client = connect_without_secrets(&args.rpc)?;
        let catalog = Catalog::fetch(&mut client, &[]).map_err(failed("Error retrieving members"))?;
        let own = catalog.members.iter().find(|member| catalog.stat("agent", "name") == Some(&member.name));
        let Some((name, address)) = own
            .and_then(|own| Some((own.name.clone(), own.ip()?)))
            .filter(|_| villein_rpc::release::has_extensions(&catalog.stats))
        else {
            return Err(failure("The running agent is too old for this command: upgrade and restart it."));
        };
        let has_docker = catalog.stat("catalog", "docker").is_some_and(|state| *state == "connected");
        let mark = if is_at_least(&catalog.stats, [0, 5]) { MARK } else { "" };
        let reason = DrainReason::new(mark.as_bytes());
        let marked = marked_in_status(&mut client, &catalog, &name)?;
        Ok(Agent { args, client: Some(client), name, address, has_docker, reason, marked })
    }

    pub(super) fn catalog(&mut self) -> Result<Catalog, Failure> {
        self.request(|client| Catalog::fetch(client, &[]).map_err(failed("Error retrieving instances")))
    }

    /// The instances on this host.
    pub(super) fn instances(&mut self) -> Result<Vec<LocalInstance>, Failure> {
        let catalog = self.catalog()?;
        Ok(catalog.services.on(&self.name).map(|one| self.local(one, &catalog)).collect())
    }

    /// Adds what only the host of an instance knows.
    pub(super) fn local(&self, instance: Instance<'_>, catalog: &Catalog) -> LocalInstance {
        let origin = Origin::of(instance, catalog, self.address);
        let is_marked = match origin {
            Origin::Unknown(_) => self.marked.contains(instance.id()),
            _ => catalog.stat("drain_reasons", &instance.label()).is_some_and(|reason| *reason == MARK),
        };
        LocalInstance {
            id: instance.id().to_owned(),
            service: instance.service().0.to_owned(),
            health: instance.health,
            origin,
            is_marked,
            last_check: catalog.stat("services", &instance.label()).cloned(),
        }
    }

    /// Drains an instance, or ends its drain, and waits for all load balancers.
    pub(super) fn drain(&mut self, id: &str, off: bool) -> Outcome {
        let order = self.order(id, off);
        self.request(|client| drain::quietly(client, &order))
    }

    /// Drains instances unless `drain -safe` would refuse. Returns whether it has.
    pub(super) fn drain_safely(&mut self, ids: &[String]) -> Result<bool, Failure> {
        let orders: Vec<_> = ids.iter().map(|id| self.order(id, false)).collect();
        let is_drained = self.request(|client| drain::quietly_if_safe(client, &orders))?;
        if !is_drained {
            let serving = self.instances()?.into_iter().filter(|one| one.health != Health::Drained);
            for one in serving {
                self.marked.remove(&one.id);
            }
        }
        Ok(is_drained)
    }

    /// Ends a drain, and waits neither for the instance's check nor for load balancers.
    pub(super) fn end_drain_unconfirmed(&mut self, id: &str) -> Outcome {
        let request = self.order(id, true).target.request(true, 0, &self.reason);
        self.request(|client| client.perform(&request).map_err(failed("Error ending the drain")))
    }

    /// Also notes the mark, because an order that fails may still be in force.
    fn order(&mut self, id: &str, off: bool) -> Order {
        if off {
            self.marked.remove(id);
        } else {
            self.marked.insert(id.to_owned());
        }
        let target = Target::Instance(id.into());
        Order { target, off, seconds: 0, reason: self.reason.clone(), timeout_ns: CONFIRMATION_NS }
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

/// The instances with a marked drain, if the agent is of release 0.5 or 0.6. Those show reasons only in `status`.
fn marked_in_status(
    client: &mut Client,
    catalog: &Catalog,
    host: &Text,
) -> Result<SortedSet<String>, Failure> {
    if catalog.stats.contains_key(&b"containers"[..]) || !catalog.stats.contains_key(&b"drains"[..]) {
        return Ok(SortedSet::new());
    }

    let status = status::fetch(client, Text::default()).map_err(failed("Error querying the agent"))?;
    let drains = OutOfServiceLine::all_of(host, &status.lists);
    let marked: Vec<&str> =
        drains.iter().filter(|drain| drain.reason == Some(MARK)).filter_map(|drain| drain.service).collect();

    let is_marked = |one: &Instance<'_>| marked.contains(&one.label().as_str());
    Ok(catalog.services.on(host).filter(is_marked).map(|one| one.id().to_owned()).collect())
}

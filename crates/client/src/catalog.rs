//! Fetches the members together with the instances that their tags do not carry.
//!
//! The agent selects what a command needs. A catalog may have more than that, because tags carry other services too, and Serf and
//! agents of 0.9 select less. So a caller still looks for the hosts and services that it means.

use villein_agent::client::instances;
use villein_model::service::{Instance, Services};
use villein_rpc::instances::{HttpsListener, Instances, InstancesOf, Leader, scope};
use villein_rpc::request::MemberFilter;
use villein_rpc::response::{Listing, Member, Stats};
use villein_rpc::{AgentKind, Client, Request, RpcError, Text};

/// What an agent knows of some services, or of all.
pub struct Catalog {
    /// Sorted by name.
    pub members: Vec<Member>,
    /// The instances of those members.
    pub services: Services,
    /// The leaders of duties.
    pub leaders: Vec<Leader>,
    /// Live members that do not see the instances of the catalog.
    pub unaware: Vec<Text>,
    /// Members that have been expelled.
    pub expelled: Vec<Text>,
    /// The HTTPS listeners of members.
    pub https: Vec<HttpsListener>,
    /// Why the agent may not know all of this yet; empty if it does.
    pub incomplete: Text,
    /// What `villein info` shows.
    pub stats: Stats,
    /// Further services, whose instances the agent has not sent: those with a backend, and the others.
    names: Vec<Text>,
    other_names: Vec<Text>,
}

impl Catalog {
    /// All members, and the instances of these services, or of all.
    pub fn fetch(client: &mut Client, services: &[Text]) -> Result<Catalog, RpcError> {
        Catalog::select(client, InstancesOf { services: services.to_vec(), ..InstancesOf::default() })
    }

    /// The instances of only these services, and their hosts.
    pub fn of_services(client: &mut Client, services: &[impl AsRef<[u8]>]) -> Result<Catalog, RpcError> {
        let services = services.iter().map(|name| Text::from(name.as_ref())).collect();
        Catalog::select(client, InstancesOf { services, ..scoped(scope::PROVIDERS) })
    }

    /// The instances of the agent's host.
    pub fn of_own_host(client: &mut Client) -> Result<Catalog, RpcError> {
        Catalog::select(client, scoped(scope::OWN_HOST))
    }

    /// The same, with the instances of their services on other hosts.
    pub fn of_own_services(client: &mut Client) -> Result<Catalog, RpcError> {
        Catalog::select(client, scoped(scope::OWN_SERVICES))
    }

    /// The leaders, and the [names of all services](Catalog::service_names).
    pub fn of_names(client: &mut Client) -> Result<Catalog, RpcError> {
        Catalog::select(client, scoped(scope::NAMES))
    }

    /// What this request selects. Any agent will do, also one of Serf.
    pub fn select(client: &mut Client, request: InstancesOf) -> Result<Catalog, RpcError> {
        // Serf would close the connection at `instances`.
        let stats = client.stats()?;
        let Instances {
            mut members,
            mut instances,
            unaware,
            incomplete,
            leaders,
            unroutable,
            expelled,
            https,
            names,
            other_names,
        } = if AgentKind::of(&stats) == AgentKind::Current {
            client.call(&Request::Instances(request))?
        } else {
            let Listing { members, incomplete } = client.members_filtered(MemberFilter::default())?;
            Instances { members, incomplete, ..Instances::default() }
        };
        members.sort_by(|one, other| one.name.cmp(&other.name));
        instances.extend(unroutable);
        instances.sort_by(|one, other| one.node.cmp(&other.node));
        let services = Services::of_records(&members, &instances::lists(&instances));
        Ok(Catalog {
            members,
            services,
            leaders,
            unaware,
            expelled,
            https,
            incomplete,
            stats,
            names,
            other_names,
        })
    }

    /// The services that have a backend. Names can be repeated.
    pub fn backend_names(&self) -> impl Iterator<Item = &str> {
        as_strs(&self.names).chain(self.services.all().map(|one| one.service().0))
    }

    /// The same, with the services that have no port.
    pub fn service_names(&self) -> impl Iterator<Item = &str> {
        let instances = self.services.providers().flat_map(|host| host.all_instances());
        let of_instances = instances.map(Instance::service).map(|name| name.0);
        as_strs(&self.names).chain(as_strs(&self.other_names)).chain(of_instances)
    }

    /// A value of `villein info`.
    pub fn stat(&self, section: &str, key: &str) -> Option<&Text> {
        self.stats.get(section.as_bytes())?.get(key.as_bytes())
    }

    /// The members, each with one instance of each of its services in its tag.
    pub fn by_host(self) -> Vec<Member> {
        instances::by_host(self.members, &self.services)
    }
}

/// A request with one of the constants in [`scope`].
pub fn scoped(scope: &str) -> InstancesOf {
    InstancesOf { scope: scope.into(), ..InstancesOf::default() }
}

fn as_strs(names: &[Text]) -> impl Iterator<Item = &str> {
    names.iter().filter_map(|name| str::from_utf8(name).ok())
}

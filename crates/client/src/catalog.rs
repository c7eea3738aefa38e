//! Fetches the members together with the instances that their tags do not carry.

use villein_agent::client::instances;
use villein_model::service::Services;
use villein_rpc::instances::{HttpsListener, Instances, InstancesOf, Leader};
use villein_rpc::request::MemberFilter;
use villein_rpc::response::{Listing, Member, Stats};
use villein_rpc::{Client, Request, RpcError, Text};

/// All that an agent knows of services.
pub struct Catalog {
    /// Sorted by name.
    pub members: Vec<Member>,
    /// The instances of all members.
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
}

impl Catalog {
    /// Asks for the instances of these services, or of all. Any agent will do, also one of Serf.
    pub fn fetch(client: &mut Client, services: &[Text]) -> Result<Catalog, RpcError> {
        // Serf has no section `catalog`, and would close the connection at `instances`.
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
        } = if stats.contains_key(&b"catalog"[..]) {
            client.call(&Request::Instances(InstancesOf { services: services.to_vec() }))?
        } else {
            let Listing { members, incomplete } = client.members_filtered(MemberFilter::default())?;
            Instances { members, incomplete, ..Instances::default() }
        };
        members.sort_by(|one, other| one.name.cmp(&other.name));
        instances.extend(unroutable);
        instances.sort_by(|one, other| one.node.cmp(&other.node));
        let services = Services::of_records(&members, &instances::lists(&instances));
        Ok(Catalog { members, services, leaders, unaware, expelled, https, incomplete, stats })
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

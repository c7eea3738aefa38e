//! What files get beyond their [`Chosen`] members: the leaders of duties, instances in every state, values, and listeners with TLS.

use super::external::{Addresses, Externals};
use super::mirrored::Mirrored;
use super::revision::Revision;
use super::selector::{Choice, Chosen};
use super::sites::SiteTable;
use super::{Contents, Form, prometheus, record, template};
use crate::host::Host;
use crate::https;
use crate::service::{Health, ServiceName, Services};
use std::collections::BTreeMap;
use std::sync::Arc;
use villein_rpc::instances::HttpsListener;
use villein_rpc::response::Member;
use villein_template::Reads;
pub use villein_template::{Lookup, Names, Values};

/// The sources of the variables `leaders` and `all_instances`.
#[derive(Clone, Debug, Default)]
pub struct Extras {
    /// Each with the name of its duty.
    pub(super) leaders: Vec<(String, Host)>,
    pub instances: Vec<AnyInstance>,
    pub(super) externals: Externals,
    /// The addresses of the [DNS names](Extras::dns_names) among its instances.
    pub addresses: Arc<Addresses>,
    /// The targets that Prometheus must scrape with TLS.
    pub https: Vec<HttpsListener>,
    /// Set if the template reads values of the store.
    pub values: Option<Arc<Values>>,
    /// Whether its messages go to people who may not read them.
    pub hides_values: bool,
    /// The files in this host's mirrored directories.
    pub mirrored: Mirrored,
    /// Set if the template calls `sites`.
    pub sites: Option<Arc<SiteTable>>,
    /// Set if the file's entry has `loaded`.
    pub revision: Option<Revision>,
    /// The services that the template has read.
    pub reads: Arc<Reads>,
}

/// An instance in any state. Its port is 0 if it has none.
#[derive(Clone, Debug)]
pub struct AnyInstance {
    pub(super) service: String,
    pub host: Host,
    /// An IP address or a name.
    pub(super) address: String,
    pub(super) health: Health,
}

impl Extras {
    /// Adds the instances of the services with these names that the expressions match, if the form asks for them.
    pub fn of_services(
        names: &Names,
        leaders: Vec<(String, Host)>,
        choice: &Choice,
        form: &Form,
        members: &[Member],
        services: &Services,
    ) -> Extras {
        let is_wanted =
            matches!(form, Form::Template(template) if template.text.contains(template::ALL_INSTANCES));
        let mut instances = Vec::new();
        for member in members.iter().take_while(|_| is_wanted) {
            let all = services.provider(&member.name).into_iter().flat_map(|host| host.all_instances());
            for one in all.filter(|one| names.contains(one.service().0)) {
                let endpoint = one.endpoint();
                let host = Host { member: record::of(&endpoint, member), rtt_ms: None };
                if choice.matches_when_alive(&host.member) {
                    let address = endpoint.address_text(one.addr().ip());
                    instances.push(AnyInstance {
                        service: endpoint.service.name,
                        host,
                        address,
                        health: one.health,
                    });
                }
            }
        }

        let https =
            if matches!(form, Form::Prometheus { .. }) { https::listeners(services) } else { Vec::new() };
        let is_template = matches!(form, Form::Template(_));
        let externals =
            if is_template { Externals::of(names, choice, services) } else { Externals::default() };
        let reads_sites = matches!(form, Form::Template(template) if template.reads_sites());
        let sites = reads_sites.then(|| Arc::new(SiteTable::new(services, choice)));
        Extras { leaders, instances, externals, https, sites, ..Extras::default() }
    }

    /// Whether a template may get an instance that has a DNS name, or several declarations.
    pub fn has_externals(&self) -> bool {
        !self.externals.is_empty()
    }

    /// After a render: the instances that the template has read and that have a DNS name, each after that name in lower case.
    pub fn dns_names<'a>(&'a self, chosen: &'a Chosen) -> Vec<(&'a str, &'a Host)> {
        if !self.has_externals() {
            return Vec::new();
        }
        let read = self.reads.names();
        let of_services = chosen.services.iter().filter(|(service, _)| read.contains(service));
        let hosts = chosen.members.iter().chain(of_services.map(|(_, host)| host));
        hosts.filter_map(|host| Some((self.externals.dns_name(host)?, host))).collect()
    }

    /// The services of its healthy instances. Names can be repeated.
    pub fn healthy_services(&self) -> impl Iterator<Item = &str> {
        self.instances.iter().filter(|one| one.health.gets_traffic()).map(|one| &*one.service)
    }

    /// A copy without the instances of this service.
    #[must_use]
    pub fn without_service(&self, service: &str) -> Extras {
        let others = self.instances.iter().filter(|one| !ServiceName(service).is(&one.service));
        Extras {
            leaders: self.leaders.clone(),
            instances: others.cloned().collect(),
            externals: self.externals.clone(),
            addresses: self.addresses.clone(),
            https: self.https.clone(),
            values: self.values.clone(),
            hides_values: self.hides_values,
            mirrored: self.mirrored.clone(),
            sites: self.sites.clone(),
            revision: self.revision,
            reads: Arc::default(),
        }
    }

    /// After a render: the keys whose values a strict filter has refused, each with its sentence.
    pub fn invalid_keys(&self) -> BTreeMap<String, String> {
        self.values.as_deref().map_or_default(Values::invalid)
    }

    /// Does what [`Form::render`] does, and a template also gets the services and these extras.
    pub fn render(
        &self,
        form: &Form,
        chosen: &Chosen,
        me: &Host,
        now: Option<&[u8]>,
    ) -> Result<Contents, String> {
        match form {
            Form::Template(template) if self.has_externals() => {
                let chosen = self.externals.apply(chosen, &self.addresses, me);
                let instances = self.externals.apply_to_all(&self.instances, me);
                let extras = Extras { instances, ..self.clone() };
                template::render_with(template, (&chosen.members, &chosen.services), &extras, me)
            }
            Form::Template(template) => {
                template::render_with(template, (&chosen.members, &chosen.services), self, me)
            }
            Form::Prometheus { port } => Ok(prometheus::render(&chosen.members, *port, &self.https)),
            _ => form.render(&chosen.members, me, now),
        }
    }
}

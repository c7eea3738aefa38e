//! Which sites a generated file routes, which certificate each has, and what is wrong with the others.
//!
//! It does not decide which instances get traffic: a template gets those from the lists of their services.
//!
//! Invariant: no text of a peer reaches a [`Route`]'s name or certificate, except through a [`SiteName`].

use super::mirrored::Mirrored;
use super::record;
use super::selector::Choice;
use crate::problem::listed;
use crate::records::of_member;
use crate::service::external::Place;
use crate::service::sites::{self, SiteName, Sites};
use crate::service::{Health, Instance, ServiceName, Services};
use crate::text::escape;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use villein_core::text::Text;
use villein_rpc::response::Member;
use villein_template::{Call, Calls};

/// The first label of a wildcard certificate's file name. ACME clients write `_`, which needs no quotes in a shell.
const WILDCARDS: [&str; 2] = ["_", "*"];

/// Bytes of a malformed name that a message quotes. That is enough to find it in a tag.
const QUOTED_NAME: usize = 80;

/// The faults of one file that are reported. Messages name only the first few, and the agent keeps a time for each.
const SITE_FAULTS: usize = 1000;

/// The instances in which one file finds its sites, and the results of its template's calls.
#[derive(Debug)]
pub struct SiteTable {
    services: Services,
    choice: Choice,
    calls: Calls<Arc<Routes>>,
}

/// What one call yields.
#[derive(Debug, Default)]
pub(super) struct Routes {
    /// Sorted by name.
    pub(super) routes: Vec<Route>,
    faults: Vec<SiteFault>,
}

#[derive(Debug)]
pub(super) struct Route {
    pub(super) name: SiteName,
    /// The path of its file; `None` if the call names no directory.
    pub(super) certificate: Option<String>,
    /// The backends that name it, in any state.
    pub(super) candidates: Vec<Candidate>,
}

/// One backend of a site.
#[derive(Clone, Debug)]
pub(super) struct Candidate {
    pub(super) service: ServiceName,
    /// Several for a backend outside the cluster. The list of its service has any one of them, which may name other sites.
    pub(super) declarations: Arc<[InstanceKey]>,
    pub(super) is_healthy: bool,
}

/// Identifies an instance by the fields that a template sees.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct InstanceKey {
    pub(super) host: String,
    pub(super) id: String,
}

/// A mistake in the sites of a file. It never keeps the file from being updated.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SiteFault {
    /// A text in a tag is no host name, so it is left out. All fields are escaped for people.
    Malformed { text: String, service: String, host: String },
    /// The instances of a site belong to different services, and serve it together.
    SeveralServices { site: SiteName, services: Vec<Text> },
    /// The mirrored directory has no file for a site, so it is left out.
    NoCertificate { directory: String, site: SiteName },
}

impl SiteTable {
    pub(super) fn new(services: &Services, choice: &Choice) -> SiteTable {
        SiteTable { services: services.clone(), choice: choice.clone(), calls: Calls::default() }
    }

    /// The tags that its template has read so far.
    pub fn tags(&self) -> BTreeSet<String> {
        self.calls.all().into_keys().map(|call| call.subject).collect()
    }

    /// The faults in all that its template has read so far, sorted.
    pub(super) fn faults(&self) -> Vec<SiteFault> {
        let calls = self.calls.all();
        let all: BTreeSet<&SiteFault> = calls.values().flat_map(|routes| &routes.faults).collect();
        all.into_iter().take(SITE_FAULTS).cloned().collect()
    }

    /// The sites of a call, which names a tag and may name a directory. `Err` completes a template's error.
    pub(super) fn routes(&self, call: &Call, mirrored: &Mirrored) -> Result<Arc<Routes>, String> {
        self.calls.get_or_make(call, || {
            let certificates = match &call.option {
                Some(directory) => Some(Certificates { directory, names: mirrored.names(directory)? }),
                None => None,
            };
            let sites = self.sites(call.subject.as_bytes());
            let externals = self.externals(&sites);
            Ok(Arc::new(Routes::new(sites, &externals, certificates.as_ref())))
        })
    }

    /// A host that reboots has left the cluster. Its sites stay, so that they answer with 503 instead of a TLS error.
    fn sites<'a>(&'a self, tag: &'a [u8]) -> Sites<'a> {
        let tagged = self.services.providers().flat_map(|host| sites::announced(host, tag));
        Sites::of_instances(tagged.filter(|one| self.is_selected(*one)), tag)
    }

    /// The backends with an address of their own, in the services that have such a backend for a site.
    fn externals(&self, sites: &Sites<'_>) -> BTreeMap<Place, Candidate> {
        let placed = sites.named.values().flatten().filter(|one| one.place().is_some());
        let services: BTreeSet<_> = placed.map(|one| one.service()).collect();

        let mut declarations = BTreeMap::<Place, Vec<Instance<'_>>>::new();
        for one in services.into_iter().flat_map(|service| self.services.named(service.0.as_bytes())) {
            if let Some(place) = one.place() {
                declarations.entry(place).or_default().push(one);
            }
        }
        declarations.into_iter().map(|(place, all)| (place, Candidate::new(&all))).collect()
    }

    /// Whether the entry's filters match an instance, whatever the status of its host is.
    fn is_selected(&self, instance: Instance<'_>) -> bool {
        let host = Member { status: "alive".into(), ..of_member(instance.host()) };
        self.choice.matches_when_alive(&record::of(&instance.endpoint(), &host))
    }
}

impl Routes {
    /// Nobody can correct the instances of a host that has left, so those cause no fault.
    fn new(
        sites: Sites<'_>,
        externals: &BTreeMap<Place, Candidate>,
        certificates: Option<&Certificates<'_>>,
    ) -> Routes {
        let is_present = |one: &Instance<'_>| one.health != Health::Gone;
        let mut all = Routes::default();

        for (text, instances) in sites.malformed {
            all.faults.extend(instances.into_iter().find(is_present).map(|one| SiteFault::Malformed {
                text: escape::line(&text[..text.len().min(QUOTED_NAME)]).into_owned(),
                service: one.label(),
                host: escape::line(&one.host().name).into_owned(),
            }));
        }

        for (site, mut instances) in sites.named {
            instances.retain(is_present);

            let certificate = certificates.and_then(|certificates| certificates.path_for(&site));
            if let (Some(Certificates { directory, .. }), None) = (certificates, &certificate) {
                if !instances.is_empty() {
                    all.faults.push(SiteFault::NoCertificate { directory: (*directory).to_owned(), site });
                }
                continue;
            }

            let services: BTreeSet<_> = instances.iter().map(|one| one.service()).collect();
            if services.len() > 1 {
                let services = services.into_iter().map(|name| name.0.into()).collect();
                all.faults.push(SiteFault::SeveralServices { site: site.clone(), services });
            }

            all.routes.push(Route { name: site, certificate, candidates: candidates(&instances, externals) });
        }
        all
    }
}

impl Candidate {
    /// The backend with these declarations, of which there is at least one.
    fn new(declarations: &[Instance<'_>]) -> Candidate {
        let key =
            |one: &Instance<'_>| InstanceKey { host: one.host().name.to_string(), id: one.id().to_owned() };
        Candidate {
            service: ServiceName(declarations[0].service().0.to_owned()),
            declarations: declarations.iter().map(key).collect(),
            is_healthy: declarations.iter().any(|one| one.health.gets_traffic()),
        }
    }
}

/// Completes a sentence that begins with the name of a file.
impl fmt::Display for SiteFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SiteFault::Malformed { text, service, host } => {
                write!(f, "leaves out the site '{text}' of {service} on {host}, which is not a host name")
            }
            SiteFault::SeveralServices { site, services } => {
                write!(f, "routes the site {site} to different services: {}", listed(services))
            }
            SiteFault::NoCertificate { directory, site } => {
                let directory = escape::line(directory.as_bytes());
                write!(f, "leaves out the site {site}, which has no certificate in {directory}")
            }
        }
    }
}

/// The files of a mirrored directory. Only their names count, because their contents are secret.
struct Certificates<'a> {
    directory: &'a str,
    /// Sorted.
    names: Vec<String>,
}

impl Certificates<'_> {
    /// The file with the site's own name, or else the wildcard, which stands for exactly one label (RFC 9525 6.3).
    fn path_for(&self, site: &SiteName) -> Option<String> {
        let wildcards = site
            .as_str()
            .split_once('.')
            .map(|(_, domain)| WILDCARDS.map(|label| format!("{label}.{domain}")));
        let mut names = std::iter::once(site.to_string()).chain(wildcards.into_iter().flatten());
        let name = names.find(|name| self.names.binary_search(name).is_ok())?;
        Some(format!("{}/{name}", self.directory.trim_end_matches('/')))
    }
}

/// The backends of these instances, each once.
fn candidates(instances: &[Instance<'_>], externals: &BTreeMap<Place, Candidate>) -> Vec<Candidate> {
    let mut all = Vec::new();
    let mut places = BTreeSet::new();
    for &one in instances {
        match one.place() {
            Some(place) => _ = places.insert(place),
            None => all.push(Candidate::new(&[one])),
        }
    }
    all.extend(places.iter().filter_map(|place| externals.get(place)).cloned());
    all
}

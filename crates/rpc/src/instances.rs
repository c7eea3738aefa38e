//! The requests that list, register and remove service instances, and their replies.

use crate::response::Member;
use crate::table::records;
use crate::text::Text;
use std::collections::BTreeMap;

/// Values of [`InstancesOf::scope`]. With any but [`MEMBERS`](scope::MEMBERS), the reply has only some members: those that
/// the request selects, the agent's own, and the leaders of duties.
pub mod scope {
    /// Selects the hosts of the request's services.
    pub const PROVIDERS: &str = "providers";
    /// Selects no further member.
    pub const OWN_HOST: &str = "own-host";
    /// Selects the services of the agent's host, and their hosts.
    pub const OWN_SERVICES: &str = "own-services";
    /// Selects no further member, and asks for the names of all services.
    pub const NAMES: &str = "names";
    /// Selects all members, and no instance.
    pub const MEMBERS: &str = "members";
}

records! {
    derive(Debug, Eq);

    /// Body of `instances` and `resolve`. `resolve` reads only `services`, and so does an agent of 0.9.
    pub struct InstancesOf {
        /// Names of the services that are wanted; empty for all.
        pub services: Vec<Text> = "Services",
        /// One of the constants in [`scope`]; empty for all members.
        pub scope: Text = "Scope" unless "",
        /// With a scope, also selects these members.
        pub nodes: Vec<Text> = "Nodes" unless Vec::<Text>::new(),
        /// With a scope, also selects the members that have an instance with this ID.
        pub id: Text = "ID" unless "",
    }

    /// Body of the reply to `instances`.
    pub struct Instances {
        /// The selected members. Their tags carry further instances.
        pub members: Vec<Member> = "Members",
        /// The instances of the catalog, sorted by member.
        pub instances: Vec<Listed> = "Instances",
        /// Live members that cannot see these, such as agents of Serf.
        pub unaware: Vec<Text> = "Unaware",
        /// Empty, or why members or instances may be missing.
        pub incomplete: Text = "Incomplete",
        /// The leaders of all duties, sorted by duty and member. `resolve` names none.
        pub leaders: Vec<Leader> = "Leaders",
        /// The instances with port 0 or a name as their address.
        pub unroutable: Vec<Listed> = "Unroutable",
        /// The hosts that were expelled and have not come back.
        pub expelled: Vec<Text> = "Expelled",
        /// Where agents listen with TLS.
        pub https: Vec<HttpsListener> = "HTTPS",
        /// With [`scope::NAMES`]: the services that have a backend, in each of their spellings.
        pub names: Vec<Text> = "Names" unless Vec::<Text>::new(),
        /// With that scope: the other services, such as those without a port.
        pub other_names: Vec<Text> = "OtherNames" unless Vec::<Text>::new(),
    }

    /// An address at which an agent listens with TLS.
    pub struct HttpsListener {
        /// Name of the member.
        pub node: Text = "Node",
        /// The member's IP address with the port, as in `10.0.0.1:7381`.
        pub address: Text = "Address",
    }

    /// A host that leads a duty.
    pub struct Leader {
        /// Name of the duty.
        pub duty: Text = "Duty",
        /// Name of the member.
        pub node: Text = "Node",
    }

    /// An instance in the catalog.
    pub struct Listed {
        /// Name of its member.
        pub node: Text = "Node",
        /// Unique on that member.
        pub id: Text = "ID",
        /// Name of its service.
        pub service: Text = "Service",
        /// Its own address; empty for that of the member.
        pub address: Text = "Address",
        /// Its port.
        pub port: u16 = "Port",
        /// Its own tags.
        pub tags: BTreeMap<Text, Text> = "Tags",
        /// `healthy`, `unhealthy`, `drained` or `starting`, whatever the state of its host is. In the reply to `resolve`, it is
        /// the state that the HTTP API shows, and the address and the tags include the host's.
        pub state: Text = "State",
    }

    /// Body of `register`. Empty texts and zeros mean the default.
    pub struct Register {
        /// Name of the service.
        pub name: Text = "Name",
        /// Unique on this host; the default is the name.
        pub id: Text = "ID",
        /// Port of the instance.
        pub port: u64 = "Port",
        /// Its IP address, or the name of an external host; the default is the address of this host.
        pub address: Text = "Address",
        /// Its tags.
        pub tags: BTreeMap<Text, Text> = "Tags",
        /// An HTTP path, a URL on the instance or this host, `tcp` or `none`.
        pub check: Text = "Check",
        /// Interval of the check, such as `5s`.
        pub every: Text = "Every",
        /// Time limit of the check.
        pub timeout: Text = "Timeout",
        /// Failures in a row that make it unhealthy.
        pub failures: u64 = "Failures",
        /// Successes in a row that make it healthy.
        pub successes: u64 = "Successes",
        /// Headers of an HTTP check.
        pub headers: BTreeMap<Text, Text> = "Headers",
        /// Statuses that an HTTP check accepts, such as `200-399`.
        pub statuses: Text = "Statuses",
        /// Time after which it is removed unless it is registered again.
        pub ttl: Text = "TTL",
        /// Whether an HTTPS check accepts any certificate.
        pub tls_skip_verify: bool = "TLSSkipVerify",
        /// Whether the instance has no port.
        pub portless: bool = "Portless",
        /// Further checks. The fields above are their defaults.
        pub checks: Vec<RegisterCheck> = "Checks",
    }

    /// One of several checks of an instance. Its values have the same forms as in [`Register`].
    pub struct RegisterCheck {
        /// Names it in messages.
        pub name: Text = "Name",
        /// Its method.
        pub check: Text = "Check",
        /// Its interval.
        pub every: Text = "Every",
        /// Its time limit.
        pub timeout: Text = "Timeout",
        /// Failures in a row that make it fail.
        pub failures: u64 = "Failures",
        /// Successes in a row that make it pass.
        pub successes: u64 = "Successes",
        /// Its headers.
        pub headers: BTreeMap<Text, Text> = "Headers",
        /// The statuses that it accepts.
        pub statuses: Text = "Statuses",
        /// Whether it accepts any certificate.
        pub tls_skip_verify: bool = "TLSSkipVerify",
    }

    /// Body of `deregister`.
    pub struct Deregister {
        /// ID of a registered instance.
        pub id: Text = "ID",
    }

    /// Body of `dismiss`.
    pub struct Dismiss {
        /// Name of the service.
        pub service: Text = "Service",
    }
}

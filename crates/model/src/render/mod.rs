//! The contents of a generated file: a built-in format, or an operator's template.
//!
//! Decides which members are in the file, and how; not when it is written. Everything that members announce is untrusted
//! text: a format or a template gets only what it can hold. Invariant: equal members make equal bytes.

mod ansible;
pub mod duties;
pub mod external;
pub mod extras;
pub mod hosts;
pub mod instances;
pub mod keep_last;
pub mod members;
pub mod mentions;
pub mod mirrored;
pub mod prometheus;
pub mod record;
pub mod revision;
pub mod selector;
pub mod sites;
pub mod template;
pub mod voters;

use self::sites::SiteFault;
use self::template::Template;
use crate::host::Host;
use villein_rpc::response::Member;

/// Port for Prometheus that stands for the port of each target's service.
pub const OWN_PORT: u16 = 0;

/// Form of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Form {
    /// A block of addresses and names in `/etc/hosts`; all else in the file stays.
    Hosts {
        /// Domain that is added to the names.
        domain: Option<String>,
    },
    /// Targets for Prometheus (`file_sd`).
    Prometheus {
        /// Port of all targets, or [`OWN_PORT`].
        port: u16,
    },
    /// Inventory for Ansible.
    Ansible,
    /// The list that `members -format=json` prints.
    Json,
    /// Text of the operator's template, filled in.
    Template(Template),
}

/// New contents of a file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Contents {
    /// The whole file.
    pub bytes: Vec<u8>,
    /// Number of members in it.
    pub members: usize,
    /// Members that it cannot hold, with the reasons.
    pub left_out: Vec<String>,
    /// Warnings about it.
    pub remarks: Vec<String>,
    /// What is wrong with the sites that its template has asked for.
    pub site_faults: Vec<SiteFault>,
}

impl Form {
    /// Whether the contents may depend on the leaders of duties.
    pub fn may_read_leaders(&self) -> bool {
        matches!(self, Form::Template(template) if template.text.contains("leaders"))
    }

    /// Whether the contents may depend on the lists of healthy instances of services.
    fn may_read_services(&self) -> bool {
        matches!(self, Form::Template(template) if template.text.contains("services") || template.reads_sites())
    }

    /// Expression for the status of the members in a file of this form, if nothing is said about it.
    pub fn usual_status(&self) -> &'static str {
        match self {
            // Monitoring has to hear of hosts that failed, not of those that left.
            Form::Prometheus { .. } => "alive|failed",
            // A host that has failed or reboots keeps its name. Callers omit those that have left for good.
            Form::Hosts { .. } => "",
            Form::Ansible | Form::Json | Form::Template(_) => "alive",
        }
    }

    /// Makes the contents from the chosen members, which must be sorted by name. `me` is the agent's own member, and
    /// `now` what the file holds now. `Err` says why nothing can be written.
    pub fn render(&self, members: &[Host], me: &Host, now: Option<&[u8]>) -> Result<Contents, String> {
        match self {
            Form::Hosts { domain } => hosts::render(members, domain.as_deref(), now.unwrap_or_default()),
            Form::Prometheus { port } => Ok(prometheus::render(members, *port, &[])),
            Form::Ansible => Ok(ansible::render(members)),
            Form::Json => {
                let members: Vec<Member> = members.iter().map(|host| host.member.clone()).collect();
                let bytes = [members::json(&members).as_bytes(), b"\n"].concat();
                Ok(Contents { bytes, members: members.len(), ..Contents::default() })
            }
            Form::Template(template) => template::render(template, members, me),
        }
    }
}

/// Formats a value as indented JSON with a final newline.
pub(super) fn json(value: &serde_json::Value) -> Vec<u8> {
    let mut bytes = serde_json::to_vec_pretty(value).expect("keys are texts");
    bytes.push(b'\n');
    bytes
}

#[cfg(test)]
pub(crate) mod tests {
    use super::extras::Names;
    use super::selector::{Choice, Chosen, choose_services};
    use super::{Form, Host};
    use crate::service::Services;
    use std::net::IpAddr;
    use villein_core::catalog::Lists;
    use villein_rpc::response::Member;

    /// Chooses by the tags of the members alone.
    pub(crate) fn chosen(choice: &Choice, form: &Form, members: &[Member]) -> Chosen {
        let services = Services::of_records(members, &Lists::default());
        choose_services(&Names::all(), choice, form, members, &services, |_| None)
    }

    /// A live member, as formats get it.
    pub(crate) fn host(name: &str, ip: &str, tags: &[(&str, &str)]) -> Host {
        let mut host = Host::default();
        host.member.name = name.into();
        host.member.addr = match ip.parse().expect("it is an address") {
            IpAddr::V4(ip) => ip.octets().to_vec(),
            IpAddr::V6(ip) => ip.octets().to_vec(),
        };
        host.member.port = 7946;
        host.member.status = "alive".into();
        host.member.tags = tags.iter().map(|&(name, value)| (name.into(), value.into())).collect();
        host
    }
}

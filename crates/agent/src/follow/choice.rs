//! Which members a file is made of: those that its expressions match, or the hosts of one service.

use super::contents::Form;
use super::host::Host;
use crate::rpc::filter::Filter;
use crate::services;
use villein_core::text::Text;
use villein_rpc::request::MemberFilter;
use villein_rpc::response::Member;

/// Expressions that choose members, and the service that these must have.
#[derive(Debug)]
pub struct Choice {
    filter: Filter,
    service: Option<Text>,
}

/// Hosts that a file is made of, in the order of the members.
#[derive(Debug, Default)]
pub struct Chosen {
    /// The members; as hosts of the service, if the choice has one.
    pub members: Vec<Host>,
    /// Every service that the expressions match, with its name. Only templates that ask for `services` have them.
    pub services: Vec<(String, Host)>,
}

impl Choice {
    /// Compiles the expressions. `Err` says what is wrong with them, or with the name of the service.
    pub fn new(filter: &MemberFilter, service: Option<&Text>) -> Result<Choice, String> {
        Choice::with(Filter::new(filter)?, service).map_err(|why| format!("-service {why}"))
    }

    pub(crate) fn with(filter: Filter, service: Option<&Text>) -> Result<Choice, &'static str> {
        match service {
            Some(name) if name.is_empty() => Err("is empty; is a variable not set?"),
            Some(name) if !services::is_name(name) => {
                Err("is no name of a service: these have letters, digits and '-'")
            }
            _ => Ok(Choice { filter, service: service.cloned() }),
        }
    }

    /// The member as it is chosen; `None` if it is not.
    pub fn member(&self, member: &Member) -> Option<Member> {
        match &self.service {
            Some(name) => services::host_of(member, name).filter(|host| self.filter.matches_record(host)),
            None => self.filter.matches_record(member).then(|| member.clone()),
        }
    }

    /// Chooses for a file of this form. `rtt_ms` tells the distance to a member.
    pub fn of<'a>(
        &self,
        form: &Form,
        members: impl IntoIterator<Item = &'a Member>,
        mut rtt_ms: impl FnMut(&Text) -> Option<f64>,
    ) -> Chosen {
        let wants_services = matches!(form, Form::Template(template) if template.text.contains("services"));
        // A template can show a distance without naming it, as with `to_json`.
        let wants_rtt = matches!(form, Form::Template(_));
        let mut chosen = Chosen::default();
        for member in members {
            let mut known = None;
            let mut host = |member: Member| Host {
                rtt_ms: *known.get_or_insert_with(|| wants_rtt.then(|| rtt_ms(&member.name)).flatten()),
                member,
            };
            chosen.members.extend(self.member(member).map(&mut host));
            for service in if wants_services { services::of(&member.tags) } else { Vec::new() } {
                let member = Some(service.on(member)).filter(|member| self.filter.matches_record(member));
                chosen.services.extend(member.map(|member| (service.name, host(member))));
            }
        }
        chosen
    }
}

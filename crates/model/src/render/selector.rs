//! Which members a file is made of: those that its expressions match, or the hosts of one service.

use super::{Form, record};
use crate::filter::Filter;
use crate::host::Host;
use crate::out_of_service::{self, Reason};
use crate::records::status;
use crate::service::{self, Health, Instance, Provider, ServiceName, Services};
use std::collections::BTreeSet;
use std::net::IpAddr;
use villein_core::member::Status;
use villein_core::text::Text;
use villein_rpc::request::MemberFilter;
use villein_rpc::response::Member;
use villein_template::Names;

/// Expressions that choose members, and the service that these must have.
#[derive(Clone, Debug)]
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

    pub fn with(filter: Filter, service: Option<&Text>) -> Result<Choice, &'static str> {
        match service {
            Some(name) if name.is_empty() => Err("is empty; check for an unset variable"),
            Some(name) if !service::is_name(name) => {
                Err("is not a valid service name: use only letters, digits, '-', '_' and '.'")
            }
            _ => Ok(Choice { filter, service: service.cloned() }),
        }
    }

    /// The service whose hosts are chosen.
    pub fn service(&self) -> Option<&Text> {
        self.service.as_ref()
    }

    /// Whether it chooses the hosts of this service.
    pub fn is_for(&self, service: impl AsRef<[u8]>) -> bool {
        self.service.as_ref().is_some_and(|own| ServiceName(own).is(service))
    }

    /// The member as it is chosen; `None` if it is not.
    pub fn member(&self, member: &Member) -> Option<Member> {
        match &self.service {
            Some(name) => service::host_of(member, name).filter(|host| self.filter.matches_record(host)),
            None => self.filter.matches_record(member).then(|| member.clone()),
        }
    }

    /// Whether the expressions match this member, or would if it had not failed.
    pub(super) fn matches_when_alive(&self, member: &Member) -> bool {
        self.filter.matches_record(member)
            || status(member) == Status::Failed
                && self.filter.matches_record(&Member { status: "alive".into(), ..member.clone() })
    }

    /// The instances of its service on a member that the expressions match; the member itself if it names no service.
    pub fn records(&self, member: &Member, services: &Services) -> Vec<Member> {
        self.records_on(member, services.provider(&member.name).map(|host| &**host))
    }

    /// The same for a member with this state of its instances.
    pub fn records_on(&self, member: &Member, host: Option<&Provider>) -> Vec<Member> {
        self.records_among(member, host.into_iter().flat_map(Provider::announced))
    }

    /// The same as [`records`](Choice::records) for a template, which also gets the instances that have a DNS name.
    pub fn template_records(&self, member: &Member, services: &Services) -> Vec<Member> {
        self.records_among(member, announced(member, services))
    }

    fn records_among<'a>(&self, member: &Member, all: impl Iterator<Item = Instance<'a>>) -> Vec<Member> {
        if self.service.is_none() {
            return self.member(member).into_iter().collect();
        }
        let own = all.filter(|one| self.is_for(one.service().0));
        own.map(|one| record::of(&one.endpoint(), member))
            .filter(|record| self.filter.matches_record(record))
            .collect()
    }

    /// The member once, at its own address, if the expressions match any of its instances.
    fn host(&self, member: &Member, services: &Services) -> Option<Member> {
        let mut best =
            self.records(member, services).into_iter().min_by_key(|record| !is_in_service(record))?;
        best.tags.retain(|name, _| !record::is_identity(name));
        Some(Member { addr: member.addr.clone(), ..best })
    }
}

/// The addresses of live members. Their metrics would be attributed to a failed target with the same address, even if they
/// are not chosen themselves.
#[derive(Debug)]
pub struct LiveAddresses(BTreeSet<Option<IpAddr>>);

impl LiveAddresses {
    pub fn of(members: &[Member]) -> LiveAddresses {
        LiveAddresses(
            members.iter().filter(|member| status(member) == Status::Alive).map(Member::ip).collect(),
        )
    }

    pub fn displace(&self, target: &Member) -> bool {
        status(target) == Status::Failed && self.0.contains(&target.ip())
    }
}

/// Takes expelled hosts out of scrape targets, because Prometheus sends its token to each target.
pub fn omit_expelled<'a>(chosen: &mut Chosen, form: &Form, expelled: impl IntoIterator<Item = &'a Text>) {
    if matches!(form, Form::Prometheus { .. }) {
        for name in expelled {
            chosen.members.retain(|host| host.member.name != *name);
        }
    }
}

/// Whether a member has an instance that the choice matches, and that is in service.
pub fn serves(choice: &Choice, member: &Member, services: &Services) -> bool {
    choice.records(member, services).iter().any(is_in_service)
}

/// The operator's expression decides which statuses count.
fn is_in_service(record: &Member) -> bool {
    Health::of_host(Status::Alive, &record.tags).gets_traffic()
}

/// Includes the instances of a host that has left, because it keeps its name in a hosts file while it reboots.
fn announced<'a>(member: &Member, services: &'a Services) -> impl Iterator<Item = Instance<'a>> {
    services.provider(&member.name).into_iter().flat_map(|provider| provider.announced_backends())
}

/// What decides whether a member counts. Copying the other tags of all members would take most of a render's time.
fn counted(member: &Member) -> Host {
    let Member { name, addr, port, status, tags, .. } = member;
    let (name, addr, status) = (name.clone(), addr.clone(), status.clone());
    let member = Member {
        name,
        addr,
        port: *port,
        status,
        tags: out_of_service::only_mark(tags),
        ..Member::default()
    };
    Host { member, rtt_ms: None }
}

/// Chooses for a file of this form. Templates and targets list instances, and the other forms hosts. `rtt_ms` gives the
/// distance to a member. A template gets only the services with these `names`.
pub fn choose_services(
    names: &Names,
    choice: &Choice,
    form: &Form,
    members: &[Member],
    services: &Services,
    mut rtt_ms: impl FnMut(&Text) -> Option<f64>,
) -> Chosen {
    let wants_services = form.may_read_services();
    let wants_all = matches!(form, Form::Template(template) if template.text.contains("all_services"));
    // A template can show a distance without naming it, as with `to_json`.
    let wants_rtt = matches!(form, Form::Template(_));
    // A template without `members` only counts them, and only the hosts of its services have instances for it.
    let only_counts = names.listed().is_some()
        && choice.service.is_none()
        && matches!(form, Form::Template(template) if !template.may_list_members());
    let providers: Option<BTreeSet<&Text>> = names.listed().map(|names| {
        names.flat_map(|name| services.providers_of(name.as_bytes())).map(|host| &host.member.name).collect()
    });

    let mut chosen = Chosen::default();
    for member in members {
        let mut known = None;
        let mut host = |member: Member| Host {
            rtt_ms: *known.get_or_insert_with(|| wants_rtt.then(|| rtt_ms(&member.name)).flatten()),
            member,
        };
        if only_counts {
            chosen.members.extend(choice.filter.matches_record(member).then(|| counted(member)));
        } else if matches!(form, Form::Template(_)) {
            chosen.members.extend(choice.template_records(member, services).into_iter().map(&mut host));
        } else if matches!(form, Form::Prometheus { .. }) {
            chosen.members.extend(choice.records(member, services).into_iter().map(&mut host));
        } else {
            chosen.members.extend(choice.host(member, services).map(&mut host));
        }
        if !wants_services || providers.as_ref().is_some_and(|hosts| !hosts.contains(&member.name)) {
            continue;
        }

        let read = announced(member, services).filter(|one| names.contains(one.service().0));
        for one in read.map(Instance::endpoint) {
            let (mut member, service) = (record::of(&one, member), one.service);
            if choice.filter.matches_record(&member) {
                chosen.services.push((service.name, host(member)));
            } else if wants_all && choice.matches_when_alive(&member) {
                // A failed host contributes only the name of its service.
                out_of_service::mark(&mut member.tags, Reason::Other("failed"));
                chosen.services.push((service.name, host(member)));
            }
        }
    }
    if matches!(form, Form::Prometheus { .. }) {
        let live = LiveAddresses::of(members);
        chosen.members.retain(|host| !live.displace(&host.member));
    }
    chosen
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_member_is_not_measured_at_the_address_of_a_live_one() {
        let member = |name: &str, last: u8, status: &str| Member {
            name: name.into(),
            addr: vec![10, 0, 0, last],
            status: status.into(),
            ..Member::default()
        };
        let members = [member("db1", 1, "failed"), member("db2", 2, "failed"), member("web", 1, "alive")];
        let choice =
            Choice::new(&MemberFilter { name: "db.".into(), ..MemberFilter::default() }, None).unwrap();
        let chosen = |form| {
            crate::render::tests::chosen(&choice, &form, &members)
                .members
                .iter()
                .map(Host::name)
                .collect::<Vec<_>>()
        };
        assert_eq!(chosen(Form::Prometheus { port: 9100 }), ["db2"]);
        assert_eq!(chosen(Form::Json), ["db1", "db2"]);
    }
}

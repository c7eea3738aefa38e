//! `keep_last`: the instances that a template still gets of a service that has no healthy one.
//!
//! When all checks fail together, the checks or something behind the service are the likelier cause, and a load balancer
//! without servers is a certain outage. Nothing is remembered, so the result is the same after a restart and on every host.
//!
//! Invariant: an instance that is drained, or whose host has left or shuts down, is never kept. Nor is one with `may_fail`:
//! its failure is an answer, as when a replica says that it is not the primary.

use std::collections::{BTreeMap, BTreeSet};

use super::selector::{Choice, Chosen};
use super::{Form, record};
use crate::host::Host;
use crate::out_of_service::{self, OutOfService, Reason};
use crate::records::status;
use crate::service::{Instance, ServiceName, Services, State};
use villein_core::member::Status;
use villein_rpc::response::Member;
use villein_template::Names;

/// The instances to keep, of the file's own service and those with these names. They look as if they were in service.
pub fn instances(
    names: &Names,
    choice: &Choice,
    form: &Form,
    chosen: &Chosen,
    members: &[Member],
    services: &Services,
) -> BTreeMap<ServiceName, Vec<Host>> {
    let in_service = chosen.services.iter().filter(|(_, host)| host.takes_work());
    let mut served: BTreeSet<_> = in_service.map(|(name, _)| ServiceName(name.as_bytes())).collect();
    if chosen.members.iter().any(Host::takes_work) {
        served.extend(choice.service().map(|name| ServiceName(&**name)));
    }

    // Otherwise `chosen` has no services, so all would seem to be down.
    let has_lists = form.may_read_services();
    let is_down = |name: &str| {
        (choice.is_for(name) || has_lists && names.contains(name))
            && !served.contains(&ServiceName(name.as_bytes()))
    };
    let is_own_down = choice.service().is_some_and(|own| is_down(&own.to_string()));
    if !is_own_down && names.listed().is_some_and(|mut names| !names.any(is_down)) {
        return BTreeMap::new();
    }

    let is_alive = |member: &Member| status(member) == Status::Alive;
    let taken: BTreeSet<_> = members.iter().filter(|member| is_alive(member)).map(Member::ip).collect();
    let mut kept = BTreeMap::<ServiceName, Vec<Host>>::new();
    for member in members {
        let has_failed = status(member) == Status::Failed && !taken.contains(&member.ip());
        if !(is_alive(member) || has_failed) || !is_out_only_for_checks(member) {
            continue;
        }
        let unserved = services.on(&member.name).filter(|one| is_down(one.service().0) && !one.may_fail());
        let unserved = unserved.filter(|one| one.is_routable() || matches!(form, Form::Template(_)));
        for mut one in unserved.map(Instance::endpoint) {
            if matches!(one.service.state, State::Well | State::Ill) {
                one.service.state = State::Well;
                let mut member = record::of(&one, member);
                out_of_service::unmark(&mut member.tags);
                if choice.matches_when_alive(&member) {
                    ServiceName(one.service.name).entry(&mut kept).push(Host { member, rtt_ms: None });
                }
            }
        }
    }
    // A failed host may only have lost its agent, but one that answers is the better guess.
    for hosts in kept.values_mut().filter(|hosts| hosts.iter().any(|host| is_alive(&host.member))) {
        hosts.retain(|host| is_alive(&host.member));
    }
    kept
}

/// Whether the host is in service, or its tag names only failing checks. A tag that was cut short may hide a drain.
fn is_out_only_for_checks(member: &Member) -> bool {
    OutOfService::of(&member.tags)
        .is_none_or(|out| out.reasons().all(|reason| matches!(reason, Reason::CheckFails(_))))
}

/// Adds kept instances to the lists of their services. Templates do not see the other entries there.
pub fn add(choice: &Choice, chosen: &mut Chosen, kept: &BTreeMap<ServiceName, Vec<Host>>) {
    for (ServiceName(name), hosts) in kept {
        if choice.is_for(name) {
            chosen.members.clone_from(hosts);
        }
        chosen.services.extend(hosts.iter().map(|host| (name.clone(), host.clone())));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render::template::Template;
    use crate::render::tests::host;
    use crate::service::SERVICES;
    use crate::tags::UNAVAILABLE_TAG;
    use villein_core::catalog::Lists;
    use villein_rpc::request::MemberFilter;

    /// Each member is its status, the sign of its service `web`, and why it is out of service. All have a healthy `api`.
    fn rendered(service: Option<&str>, text: &str, members: &[(&str, char, &str)]) -> String {
        let member = |(at, &(status, sign, out)): (usize, &(&str, char, &str))| {
            let services = format!("{sign}web:80;+api:81");
            let tags = [(SERVICES, services.as_str()), (UNAVAILABLE_TAG, out)];
            let ip = format!("10.0.0.{}", at % 3);
            let member = host(&at.to_string(), &ip, &tags[..if out.is_empty() { 1 } else { 2 }]).member;
            Member { status: status.into(), ..member }
        };
        let members: Vec<Member> = members.iter().enumerate().map(member).collect();
        let filter = MemberFilter { status: "alive".into(), ..MemberFilter::default() };
        let choice = Choice::new(&filter, service.map(Into::into).as_ref()).expect("it is valid");
        let form = Form::Template(Template::new("t", text));
        let mut chosen = crate::render::tests::chosen(&choice, &form, &members);
        let services = Services::of_records(&members, &Lists::default());
        let kept = instances(&Names::all(), &choice, &form, &chosen, &members, &services);
        assert!(service.is_none() || kept.keys().all(|name| name.is("web")), "{kept:?}");
        add(&choice, &mut chosen, &kept);
        let contents = crate::render::extras::Extras::default()
            .render(&form, &chosen, &Host::default(), None)
            .expect("it works");
        String::from_utf8(contents.bytes).expect("it is text")
    }

    #[test]
    fn failing_instances_are_kept_but_drained_ones_are_not() {
        let (healthy, failing, drained) = (("alive", '+', ""), ("alive", '!', ""), ("alive", '-', ""));
        for (members, expected) in [
            (&[healthy, failing][..], "0"),
            (&[failing, failing], "01"),
            (&[failing, drained, ("alive", '!', "drained")], "0"),
            (&[drained, drained], ""),
            (
                &[("alive", '+', "check a fails; check b fails"), ("alive", '+', "drained; check a fails")],
                "0",
            ),
            (&[("alive", '!', "shuts down; check a fails"), ("alive", '!', "yes"), ("alive", '?', "")], ""),
            (&[("left", '+', ""), ("leaving", '!', "")], ""),
            (&[("failed", '+', ""), ("failed", '-', ""), ("failed", '+', "drained")], "0"),
            (&[("failed", '+', ""), failing], "1"),
            (&[("failed", '+', ""), ("failed", '+', ""), drained, drained], "1"),
        ] {
            let names = |list: &str| format!("{{{{ {list} | map(attribute='name') | join }}}}");
            assert_eq!(rendered(None, &names("services.web"), members), expected, "{members:?}");
            assert_eq!(rendered(Some("web"), &names("members"), members), expected, "{members:?}");
        }
    }
}

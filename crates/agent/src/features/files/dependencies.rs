//! What the contents of a file depend on, so that other changes cost it nothing.
//!
//! A change is judged by the two states of its host alone. Invariant: while no change [affects](Dependencies::is_affected_by)
//! a file, a selection from the whole cluster yields what it was rendered from. Debug builds check that in small clusters.

use super::basis::leaders;
use super::job::Snapshot;
use crate::cx::Cx;
use std::collections::BTreeSet;
use std::net::IpAddr;
use villein_config::entry::file::FileRule;
use villein_core::member::{Member, Status};
use villein_core::text::Text;
use villein_model::host::Host;
use villein_model::marker::Marker;
use villein_model::records::{of_member, status};
use villein_model::render::extras::Extras;
use villein_model::render::selector::choose_services;
use villein_model::render::sites::SiteTable;
use villein_model::render::{Contents, Form, keep_last};
use villein_model::service::{Provider, SERVICES, Services, sites};
use villein_model::{https, out_of_service};
use villein_rpc::response;
use villein_template::Names;

/// The inputs of one render.
#[derive(Clone, Debug)]
pub(super) struct Dependencies {
    form: Form,
    /// Whether it may show the tags of the members that it lists.
    shows_tags: bool,
    /// Set if its template has not read the members, so that only `at_least` counts them: so many may still go.
    spare_members: Option<usize>,
    /// The services that its template has read.
    names: Names,
    /// The tags in which its template has looked for sites. A new site may have a service that it has not read yet.
    site_tags: BTreeSet<String>,
    /// Set if its template has read them.
    leaders: Option<Vec<(Text, response::Member)>>,
    /// Addresses of failed hosts. `keep_last` drops such a host when any live member has its address.
    failed: BTreeSet<IpAddr>,
    /// The selection, if it is to be verified.
    selected: Option<Vec<Visible>>,
}

/// As much of a member or an instance as can change a file.
#[derive(Clone, Debug, PartialEq)]
struct Visible {
    record: response::Member,
    has_control_characters: bool,
}

impl Dependencies {
    /// Those of a file that was rendered from this snapshot of the present. `contents` is `None` if that has failed.
    pub(super) fn new(
        rule: &FileRule,
        form: Form,
        (extras, contents): (&Extras, Option<&Contents>),
        snapshot: &Snapshot,
    ) -> Dependencies {
        let (view, reads) = (&snapshot.view, &extras.reads);

        // Which error a template ends with can depend on how many hosts it is given, and so can its omissions.
        let exact =
            contents.filter(|contents| matches!(form, Form::Template(_)) && contents.left_out.is_empty());
        let skips = |variable| exact.is_some() && !reads.has_variable(variable);

        let shows_tags = match &form {
            Form::Hosts { .. } => false,
            Form::Template(template) => template.may_list_members() && !skips("members"),
            Form::Prometheus { .. } | Form::Ansible | Form::Json => true,
        };
        let spare_members = exact.filter(|_| skips("members")).and_then(|contents| match rule.at_least {
            0 => Some(usize::MAX),
            at_least => contents.members.checked_sub(at_least),
        });
        let reads_leaders = form.may_read_leaders() && !skips("leaders");
        let failed = view.members.iter().filter(|member| rule.keep_last && status(member) == Status::Failed);
        let mut new = Dependencies {
            form,
            shows_tags,
            spare_members,
            names: reads.names(),
            site_tags: extras.sites.as_deref().map_or_default(SiteTable::tags),
            leaders: reads_leaders.then(|| view.leaders.clone()),
            failed: failed.filter_map(|member| Some(member.ip()?.to_canonical())).collect(),
            selected: None,
        };

        new.selected = snapshot.is_verified.then(|| new.select(rule, &view.members, &view.services));
        new
    }

    /// Whether the file may differ after a host has gone from the first of these states to the second.
    pub(super) fn is_affected_by(
        &mut self,
        rule: &FileRule,
        states: [Option<&Provider>; 2],
        cx: &Cx<'_>,
    ) -> bool {
        let members = states.map(|host| host.map(|host| &host.member));
        let any =
            |test: fn(&Member, &Cx<'_>) -> bool| members.iter().flatten().any(|member| test(member, cx));
        // Whether a host that has left is expected back is no part of these states.
        if rule.omits_departed() && any(|member, _| member.status == Status::Left) {
            return true;
        }

        let is_same_host = is_same_host(states);
        let is_read = |name: &str| rule.choice.is_for(name) || self.names.contains(name);
        let [old, new] = states.map(|host| host.map_or_default(|host| host.entries_of(is_read)));
        if old != new || !is_same_host && !new.is_empty() || self.changes_scheme(states) {
            return true;
        }
        if self.changes_sites(states, is_same_host) {
            return true;
        }
        if rule.keep_last && !new.is_empty() && changes_may_fail(states) {
            return true;
        }
        if members[0] == members[1] {
            return false;
        }

        let is_template = matches!(self.form, Form::Template(_));
        let is_self = is_template && !is_same_host && any(|member, cx| *member.name == *cx.node.name());
        is_self || self.contests_address(members) || self.changes_member_list(rule, members)
    }

    /// Whether an instance that names a site has changed, or its host has.
    fn changes_sites(&self, states: [Option<&Provider>; 2], is_same_host: bool) -> bool {
        self.site_tags.iter().any(|tag| {
            let [old, new] =
                states.map(|host| host.map_or_default(|host| sites::entries(host, tag.as_bytes())));
            old != new || !is_same_host && !new.is_empty()
        })
    }

    /// Whether a target on the host may switch between HTTP and HTTPS.
    fn changes_scheme(&self, states: [Option<&Provider>; 2]) -> bool {
        let [old, new] = states.map(|host| host.into_iter().flat_map(https::ports));
        matches!(self.form, Form::Prometheus { .. }) && old.ne(new)
    }

    /// Whether the host may take the address of a failed one, or give it up.
    fn contests_address(&self, members: [Option<&Member>; 2]) -> bool {
        let places =
            members.map(|member| member.map(|member| (member.addr.ip().to_canonical(), member.status)));
        let has_targets = matches!(self.form, Form::Prometheus { .. });
        places[0] != places[1]
            && (has_targets || places.iter().flatten().any(|(ip, _)| self.failed.contains(ip)))
    }

    fn changes_member_list(&mut self, rule: &FileRule, [before, now]: [Option<&Member>; 2]) -> bool {
        let listed = |member: Option<&Member>| {
            let member = rule.choice.member(&of_member(member?))?;
            Some(self.visible(Host { member, rtt_ms: None }, self.shows_tags))
        };
        if rule.choice.service().is_some() || listed(before) == listed(now) {
            return false;
        }

        // Any change may be one that takes a member out of the count.
        let Some(spare @ 1..) = &mut self.spare_members else { return true };
        *spare -= 1;
        false
    }

    pub(super) fn has_other_leaders(&self, cx: &Cx<'_>) -> bool {
        self.leaders.as_ref().is_some_and(|known| *known != leaders(cx))
    }

    /// Checks the invariant of this module.
    pub(super) fn verify(&self, rule: &FileRule, cx: &Cx<'_>) {
        if let Some(selected) = self.selected.as_ref().filter(|_| cx.node.verifies_views()) {
            let members: Vec<_> = cx.node.members().map(|member| of_member(&member)).collect();
            debug_assert_eq!(
                *selected,
                self.select(rule, &members, cx.services),
                "a file follows all of its inputs"
            );
        }
    }

    fn select(&self, rule: &FileRule, members: &[response::Member], services: &Services) -> Vec<Visible> {
        let Dependencies { form, names, .. } = self;
        let mut chosen = choose_services(names, &rule.choice, form, members, services, |_| None);
        if rule.keep_last {
            let kept = keep_last::instances(names, &rule.choice, form, &chosen, members, services);
            keep_last::add(&rule.choice, &mut chosen, &kept);
        }
        let extras = Extras::of_services(names, Vec::new(), &rule.choice, form, members, services);

        let instances = chosen.services.into_iter().map(|(_, host)| host);
        let instances = instances.chain(extras.instances.into_iter().map(|one| one.host));
        let members = chosen
            .members
            .into_iter()
            .filter(|_| self.spare_members.is_none())
            .map(|host| self.visible(host, self.shows_tags));
        members.chain(instances.map(|host| self.visible(host, true))).collect()
    }

    fn visible(&self, host: Host, shows_tags: bool) -> Visible {
        let has_control_characters = host.has_control_characters();
        let mut record = host.member;
        if !matches!(self.form, Form::Json) {
            record.tags.retain(|name, _| out_of_service::is_tag(name) || shows_tags && *name != SERVICES);
        }
        Visible { record, has_control_characters }
    }
}

/// Whether an instance of the host has gained or lost `may_fail`.
fn changes_may_fail(states: [Option<&Provider>; 2]) -> bool {
    let [before, now] = states.map(|host| {
        let markers = host.and_then(Provider::list).into_iter().flat_map(|list| Marker::all_in(list));
        markers.filter(|marker| matches!(marker, Marker::MayFail(_)))
    });
    before.ne(now)
}

/// Whether two states of a host differ in nothing but their instances.
fn is_same_host(states: [Option<&Provider>; 2]) -> bool {
    let [Some(before), Some(now)] = states else { return false };
    let head = |Provider { member, health, .. }: &Provider| {
        (member.addr.ip(), member.port, member.status, member.versions.0, *health)
    };
    let [old_tags, new_tags] =
        [before, now].map(|host| host.member.tags.iter().filter(|(name, _)| **name != SERVICES));
    head(before) == head(now) && old_tags.eq(new_tags)
}

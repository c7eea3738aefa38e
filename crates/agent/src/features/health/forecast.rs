//! What this host would announce after a reload, once its new and changed checks have had their first results.
//!
//! Generated files can list this host too, so their preview needs that. Invariant: the instances are divided between the tag and
//! the list by the code that announces them.

use std::collections::BTreeMap;

use super::Report;
use super::announcement::{Entry, fit_list};
use super::check::Check;
use crate::cx::Cx;
use villein_config::Dynamic;
use villein_config::entry::service::{ServiceRule, for_tag};
use villein_core::catalog::List;
use villein_core::member::Tags;
use villein_model::out_of_service::{self, Reason};
use villein_model::service::endpoint::Endpoint;
use villein_model::service::{Service, State};
use villein_model::{marker, tags};

/// Whether the checks that were tried have passed. All others are taken to stay as they are.
#[derive(Debug, Default)]
pub(crate) struct Verdicts {
    /// By the ID of the instance.
    pub(crate) instances: BTreeMap<String, bool>,
    /// By the name of the check.
    pub(crate) host_checks: BTreeMap<String, bool>,
}

impl Report<'_> {
    /// The tags and the list of this host with these settings, and with these tags of the operator.
    pub(crate) fn forecast(
        self,
        settings: &Dynamic,
        verdicts: &Verdicts,
        mut own_tags: Tags,
        cx: &Cx<'_>,
    ) -> (Tags, List) {
        let all = self.0.services.forecast(&settings.services, &verdicts.instances);
        let mut in_tag = tag_candidates(&settings.services, &all);

        let services: Vec<Service> = in_tag.iter().map(|one| one.service.clone()).collect();
        let out = out_of_service::sentence(self.future_reasons(settings, verdicts).into_iter());
        let fitted = tags::fit(&own_tags, out.as_deref(), &services, cx.settings.node.protocol);
        in_tag.truncate(fitted.services);
        own_tags.retain(|name, _| !tags::is_reserved(name));
        own_tags.extend(fitted.tags);

        // The markers stay. The HTTPS ports change only with a restart, and `may_fail` matters only to `keep_last` in an outage.
        let entries: Vec<_> = all.into_iter().map(Entry::new).collect();
        let (instances, _) = fit_list(entries.iter(), &in_tag, true);
        let markers = cx.lists.get(cx.node.name()).map_or_default(|list| marker::split(list).1);
        let list = List::new([&instances, markers].concat()).or_else(|| List::new(instances));
        (own_tags, list.expect("the instances fit, and have different IDs"))
    }

    /// Whether a check that a reload has added or changed has no result yet.
    pub(crate) fn awaits_first_results(self) -> bool {
        self.0.checks.0.iter().chain(self.0.services.checks()).any(Check::awaits_first_result)
    }

    fn future_reasons<'a>(&'a self, settings: &'a Dynamic, verdicts: &Verdicts) -> Vec<Reason<'a>> {
        let stays = |name: &str| {
            let is_registered = self.0.checks.registered().any(|check| check.rule.name == name);
            let is_configured = settings.checks.iter().any(|rule| rule.name == name);
            is_registered || is_configured && !verdicts.host_checks.contains_key(name)
        };
        let mut reasons: Vec<Reason<'a>> = self.unavailable().collect();
        reasons.retain(|reason| match reason {
            Reason::CheckFails(name) | Reason::CheckPending(name) => stays(name),
            _ => true,
        });

        let failing =
            settings.checks.iter().filter(|rule| verdicts.host_checks.get(&rule.name) == Some(&false));
        reasons.extend(failing.map(|rule| Reason::CheckFails(&rule.name)));
        reasons
    }
}

/// The instances that the tag carries if it has room.
fn tag_candidates(rules: &[ServiceRule], all: &[Endpoint]) -> Vec<Endpoint> {
    let chosen = for_tag(rules);
    all.iter().filter(|one| chosen.iter().any(|rule| rule.endpoint.id == one.id)).cloned().collect()
}

/// The state of an instance that has no earlier one, or whose checks were tried.
pub(super) fn first_state(rule: &ServiceRule, has_passed: Option<bool>) -> State {
    match has_passed {
        Some(true) => State::Well,
        Some(false) => State::Ill,
        None if rule.checks.iter().any(|check| check.method.runs()) => State::Unknown,
        None => State::Well,
    }
}

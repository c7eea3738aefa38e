//! The view of the cluster from which files are made.
//!
//! A host always knows its own instances. So while its member list is stale, files follow those, and have all other hosts as
//! they were when the doubt began, or as the previous agent has stored them. The latter needs [proof](super::provenance) that
//! the stored state is not older than the file.
//!
//! Invariant: while the member list is stale, no other host enters or leaves that view.

use crate::cx::Cx;
use std::collections::BTreeSet;
use std::sync::Arc;
use villein_config::entry::file::FileRule;
use villein_core::catalog::List;
use villein_core::member::{Member, MemberHead, Status};
use villein_core::snapshot::Snapshot;
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};
use villein_model::contact::StaleReason;
use villein_model::host::Host;
use villein_model::records::of_member;
use villein_model::render::Form;
use villein_model::render::selector::{Choice, Chosen, choose_services};
use villein_model::service::{Provider, ServiceName, Services};
use villein_rpc::response;
use villein_template::Names;

/// Time after which a starting agent that has not joined makes its files from the stored state, which may be outdated.
const LONELY_FILES: Duration = Duration::from_secs(3);

/// What a file is made from.
#[derive(Clone, Debug, Default)]
pub(super) enum Basis {
    /// The cluster as it is.
    #[default]
    Present,
    /// The same, but the only peer is merely presumed to have failed.
    Presumed,
    /// This host as it is, and the others as they were.
    LastKnown(StaleReason, Arc<View>),
    /// The others as they are, and this host as a reload would make it. Only previews have it.
    Proposed(Arc<Proposal>),
}

/// The cluster after a reload of this host.
#[derive(Debug)]
pub(crate) struct Proposal {
    pub(super) view: View,
    own: Member,
    presumes_failure: bool,
}

/// One state of the cluster. It shares its members and instances with the agent.
#[derive(Clone, Debug)]
pub(super) struct View {
    pub(super) members: Arc<[response::Member]>,
    pub(super) services: Services,
    /// Each with its duty, which may have several.
    pub(super) leaders: Vec<(Text, response::Member)>,
    /// Whether the other hosts are as the previous agent has stored them, which may be older than a file.
    pub(super) is_restored: bool,
}

/// What this agent can say about the other hosts without asking them.
#[derive(Debug, Default)]
pub(super) enum Memory {
    /// Nothing, as on a new host.
    #[default]
    Empty,
    /// What the previous agent has stored.
    Stored {
        /// The members whose failure it has not believed.
        doubted: BTreeSet<Text>,
        /// When to use it. Most agents join before that.
        due: Option<Instant>,
    },
    /// The member list is trusted.
    Current,
    Frozen(Arc<View>),
}

impl Memory {
    pub(super) fn new(snapshot: &Snapshot, own: &Text) -> Memory {
        if snapshot.describes_members() && snapshot.others(own).next().is_some() {
            Memory::Stored { doubted: snapshot.doubted().cloned().collect(), due: None }
        } else {
            Memory::Empty
        }
    }

    /// Freezes the view if it is time for that. The member list is stale, and the stored state has been read.
    ///
    /// The failures that no file shows yet are `unwritten`. They are probably the beginning of the same silence.
    pub(super) fn freeze(&mut self, unwritten: impl Iterator<Item = Text>, cx: &mut Cx<'_>) {
        let view = match self {
            Memory::Current => View::capture(&unwritten.collect(), cx),
            Memory::Stored { doubted, due } => {
                if cx.clock.now < *due.get_or_insert(cx.clock.now + LONELY_FILES) {
                    return;
                }
                let doubted = doubted.iter().cloned().chain(unwritten).collect();
                View { is_restored: true, ..View::capture(&doubted, cx) }
            }
            Memory::Empty | Memory::Frozen(_) => return,
        };
        *self = Memory::Frozen(Arc::new(view));
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        if let Memory::Stored { due, .. } = self { *due } else { None }
    }
}

impl Proposal {
    /// `own` is this host with its new tags, and `list` has its new instances.
    pub(super) fn new(own: Member, list: List, basis: &Basis, cx: &mut Cx<'_>) -> Proposal {
        let mut view = View::capture(&BTreeSet::new(), cx);
        view.set_member(&own);
        let provider = Arc::new(Provider::new(own.clone(), Some(&Arc::new(list))));
        view.services.replace(&own.name, Some(&provider));
        Proposal { view, own, presumes_failure: basis.presumes_failure() }
    }

    pub(crate) fn services(&self) -> &Services {
        &self.view.services
    }

    /// The number of instances of a service that would get traffic.
    pub(crate) fn healthy(&self, service: &str) -> usize {
        self.view.services.named(service.as_bytes()).filter(|one| one.health.gets_traffic()).count()
    }
}

impl Basis {
    pub(super) fn presumes_failure(&self) -> bool {
        match self {
            Basis::Proposed(proposal) => proposal.presumes_failure,
            basis => matches!(basis, Basis::Presumed),
        }
    }

    /// This host, as templates get it.
    pub(super) fn own_host(&self, cx: &Cx<'_>) -> Host {
        match self {
            Basis::Proposed(proposal) => Host::of(&proposal.own, cx.node),
            _ => Host::of(&cx.node.local_member(), cx.node),
        }
    }

    pub(super) fn stale(&self) -> Option<StaleReason> {
        if let Basis::LastKnown(reason, _) = self { Some(*reason) } else { None }
    }

    pub(super) fn is_same(&self, other: &Basis) -> bool {
        std::mem::discriminant(self) == std::mem::discriminant(other) && self.stale() == other.stale()
    }

    /// A view with at least the members that matter to a file, whichever services its template reads.
    pub(super) fn view(&self, rule: &FileRule, form: &Form, cx: &mut Cx<'_>) -> View {
        if let Basis::Proposed(proposal) = self {
            return proposal.view.clone();
        }
        let Basis::LastKnown(_, known) = self else {
            let members = providers(rule, form, cx).unwrap_or_else(|| cx.member_cache.records(cx.node));
            return View { members, services: cx.services.clone(), leaders: leaders(cx), is_restored: false };
        };

        let own = cx.node.local_member();
        let mut view = View::clone(known);
        view.set_member(&own);
        view.services.replace(&own.name, cx.services.provider(&own.name));
        view.leaders.retain(|(_, leader)| leader.name != own.name);
        view.leaders.extend(leaders(cx).into_iter().filter(|(_, leader)| leader.name == own.name));
        view.leaders.sort_by_cached_key(|(duty, leader)| (duty.clone(), leader.name.clone()));
        view
    }
}

impl View {
    /// The present state, in which the `doubted` members have not failed.
    fn capture(doubted: &BTreeSet<Text>, cx: &mut Cx<'_>) -> View {
        let mut view = View {
            members: cx.member_cache.records(cx.node),
            services: cx.services.clone(),
            leaders: leaders(cx),
            is_restored: false,
        };

        for member in revived(cx).filter(|member| doubted.contains(&member.name)) {
            let name = member.name.clone();
            view.set_member(&member);
            let provider = Arc::new(Provider::new(member, cx.lists.get(&name)));
            view.services.replace(&name, Some(&provider));
        }
        view
    }

    fn set_member(&mut self, member: &Member) {
        if let Ok(at) = self.members.binary_search_by(|known| known.name.cmp(&member.name)) {
            Arc::make_mut(&mut self.members)[at] = of_member(member);
        }
    }

    /// Each duty that another host leads, with that host's name.
    pub(super) fn other_leaders(&self, own: &Text) -> impl Iterator<Item = (&Text, &Text)> {
        self.leaders.iter().map(|(duty, leader)| (duty, &leader.name)).filter(move |(_, name)| *name != own)
    }

    /// The leaders, as templates get them.
    pub(super) fn leading_hosts(&self) -> Vec<(String, Host)> {
        let host = |member: &response::Member| Host { member: member.clone(), rtt_ms: None };
        self.leaders.iter().map(|(duty, member)| (duty.to_string(), host(member))).collect()
    }
}

/// The members that matter to a file of one service, sorted by name; `None` if all may.
fn providers(rule: &FileRule, form: &Form, cx: &Cx<'_>) -> Option<Arc<[response::Member]>> {
    let service = rule.choice.service()?;
    match form {
        // Targets depend on the addresses of all live members.
        Form::Prometheus { .. } => return None,
        // Only its render shows which other services it reads.
        Form::Template(template) if template.may_list_services() => return None,
        _ => {}
    }

    let mut hosts = BTreeSet::new();
    let mut failed = BTreeSet::new();
    for host in cx.services.providers_of(service) {
        hosts.insert(host.member.name.as_bytes());
        if rule.keep_last && host.member.status == Status::Failed {
            failed.insert(host.member.addr.ip().to_canonical());
        }
    }
    // A failed host is not kept if another member has its address.
    if !failed.is_empty() {
        let heirs =
            MemberHead::all(cx.node).filter(|member| failed.contains(&member.addr.ip().to_canonical()));
        hosts.extend(heirs.map(|member| member.name));
    }

    Some(hosts.into_iter().filter_map(|name| Some(of_member(&cx.node.member(name)?))).collect())
}

/// Adds the instances of a peer that is presumed to have failed, for the services that have no other one.
pub(super) fn keep_presumed(
    chosen: &mut Chosen,
    names: &Names,
    choice: &Choice,
    form: &Form,
    peer: &response::Member,
    services: &Services,
) {
    let mut kept = choose_services(names, choice, form, std::slice::from_ref(peer), services, |_| None);
    let is_other = |host: &Host| host.member.name != peer.name;
    let serves = |host: &Host| is_other(host) && host.takes_work();

    let lists_instances = choice.service().is_some() || matches!(form, Form::Template(_));
    if lists_instances && !chosen.members.iter().any(serves) {
        chosen.members.retain(is_other);
        chosen.members.append(&mut kept.members);
    }

    let serving = chosen.services.iter().filter(|(_, host)| serves(host));
    let covered: BTreeSet<_> = serving.map(|(name, _)| ServiceName(name.clone())).collect();
    let is_covered = |name: &String| covered.contains(&ServiceName(name.clone()));
    chosen.services.retain(|(name, host)| is_other(host) || is_covered(name));
    chosen.services.extend(kept.services.into_iter().filter(|(name, _)| !is_covered(name)));
}

/// The failed members, as if they were alive.
pub(super) fn revived<'a>(cx: &Cx<'a>) -> impl Iterator<Item = Member> + use<'a> {
    let failed = cx.node.members().filter(|member| member.status == Status::Failed);
    failed.map(|member| Member { status: Status::Alive, ..member })
}

pub(super) fn leaders(cx: &Cx<'_>) -> Vec<(Text, response::Member)> {
    cx.leaders.live(cx.node).map(|(duty, member)| (duty.clone(), of_member(&member))).collect()
}

//! The side of the drained host: asks every live member whether it has applied the change, and answers its clients when all
//! have and the change is stored. The members to ask follow the member list for as long as a client waits.
//!
//! Agents of Serf and of older releases cannot confirm, so they get a fixed time ([`Roster`]). Invariant: each client is
//! answered once, at its timeout at the latest.

use std::collections::BTreeMap;

use super::roster::Roster;
use super::{Announcement, Blocker, Consumers, HealthTags};
use crate::cx::Cx;
use crate::cx::effect::ReplyTo;
use crate::cx::request::{RequestId, Response};
use crate::cx::state_file::StateFile;
use crate::features::{Features, health, store};
use crate::limits::{DRAIN_READERS, DRAIN_RETRY};
use villein_core::command::{Command, Reply};
use villein_core::io::StreamId;
use villein_core::member::{CallNews, Member, Status};
use villein_core::store::Margin;
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};
use villein_model::contact::StaleReason;
use villein_model::drain::{FINAL_PAUSE, INSTANCE_MARK};
use villein_model::io::Conn;
use villein_model::peer::{PeerMessage, trailer};
use villein_model::text::escape;
use villein_rpc::Reply as Body;
use villein_rpc::drain::{AwaitDrain, NEEDS_VOTE, unasked};
use villein_rpc::response::Finding;

/// Time for what follows unseen when all members have: nginx, whose reload returns early, and resolvers.
const DRAIN_LAG: Duration = Duration::from_secs(1);

/// Reasons for a pending drain that are reported to a client.
const DRAIN_NAMED: usize = 20;

const HANDOVER: &str = "the quorum needs its vote until another host has taken it; see 'villein voters'";

#[derive(Debug, Default)]
pub(crate) struct Barrier {
    clients: BTreeMap<RequestId, Client>,
    /// One for each service that a client means, and one with an empty name for the host.
    inquiries: BTreeMap<Text, Inquiry>,
    /// Whether the store has been told that a client waits for the quorum.
    watches_margin: bool,
}

/// A client that waits.
#[derive(Debug)]
struct Client {
    until: Instant,
    /// Whether it has a timeout at all.
    waits: bool,
    /// Since when this host itself is as the client wants it.
    ready_at: Option<Instant>,
    /// Whether it tells notes from blockers.
    wants_notes: bool,
    /// Whether it wants to know the members that were not asked.
    wants_unasked: bool,
    /// The service that it means; empty for the host.
    service: Text,
    /// Whether it waits for this host to be in service, or to be out of service.
    wants_in_service: bool,
    /// Whether it also waits for the end of duties.
    wants_duties: bool,
    /// Whether it also waits until the quorum holds without this host.
    wants_quorum: bool,
    /// Whether it leaves the pause for consumers, and the time for members that cannot confirm, to its next barrier.
    has_more: bool,
    /// The version of this host's list with which its wish came true. Later changes of other instances do not delay it.
    version: Option<u64>,
}

/// What may still be under way in the [`DRAIN_LAG`] after all members have confirmed.
#[derive(Clone, Copy, Debug)]
struct Pause {
    /// Whether something follows drains on any host, including this one.
    has_consumers: bool,
    /// Whether the others may not count on this host yet, although it is back in service.
    is_host_returning: bool,
    /// Whether the store's leader has yet to say that the quorum holds without this host.
    awaits_margin: bool,
}

/// Questions to all members about one thing that this host says.
#[derive(Debug)]
struct Inquiry {
    /// What its clients have named.
    target: Text,
    announcement: Announcement,
    roster: Roster,
    /// Time at which all had followed.
    applied_at: Option<Instant>,
    /// The readers on this host that were given up on.
    late: String,
    /// Time of the next look.
    next: Option<Instant>,
}

impl Barrier {
    pub(crate) fn begin(&mut self, client: RequestId, wanted: &AwaitDrain, wants_notes: bool, now: Instant) {
        let timeout = Duration::from_nanos(wanted.timeout);
        let client_of = Client {
            until: now + timeout,
            waits: !timeout.is_zero(),
            ready_at: None,
            wants_notes,
            wants_unasked: wanted.unasked,
            service: wanted.service.clone(),
            wants_in_service: wanted.work,
            wants_duties: wanted.duties,
            wants_quorum: wanted.quorum && wanted.service.is_empty() && !wanted.work,
            has_more: wanted.has_more,
            version: None,
        };
        self.clients.insert(client, client_of);
    }

    pub(crate) fn awaits_service(&self) -> bool {
        self.clients.values().any(|client| client.wants_in_service)
    }

    pub(crate) fn has_clients(&self) -> bool {
        !self.clients.is_empty()
    }

    pub(crate) fn forget(&mut self, conn: Conn) {
        self.clients.retain(|client, _| client.conn != conn);
    }

    pub(crate) fn on_host_changed(&mut self, name: &Text) {
        for inquiry in self.inquiries.values_mut() {
            inquiry.roster.on_host_changed(name);
        }
    }

    pub(crate) fn on_calling(&mut self, service: &Text, name: &Text, reply: &Reply, cx: &mut Cx<'_>) {
        let inquiry = self.inquiries.get_mut(service);
        let is_wanted = inquiry.is_some_and(|inquiry| inquiry.roster.on_calling(name, reply, cx));
        // What this host says may have changed meanwhile.
        if !is_wanted && let Reply::Calling { call } = reply {
            cx.hang_up(*call);
        }
    }

    pub(crate) fn on_call(&mut self, call: StreamId, news: &CallNews, cx: &mut Cx<'_>) {
        for inquiry in self.inquiries.values_mut() {
            inquiry.roster.on_call(call, news, cx);
        }
    }

    pub(crate) fn on_tick(&mut self, has_consumers: bool, consumers: &mut Consumers<'_>, cx: &mut Cx<'_>) {
        self.watch_margin(consumers, cx);
        if self.clients.is_empty() && self.inquiries.is_empty() {
            return;
        }
        let tags = super::health_tags(&cx.node.local_member());
        let mut versions = BTreeMap::<Text, u64>::new();
        for client in self.clients.values_mut() {
            let version = versions.entry(client.service.clone()).or_default();
            *version = client.version(consumers.features, cx).max(*version);
        }
        let is_obsolete = |service: &Text, Inquiry { announcement, .. }: &mut Inquiry| {
            versions.get(service) != Some(&announcement.version) || announcement.tags != tags
        };
        for (_, inquiry) in self.inquiries.extract_if(.., is_obsolete) {
            inquiry.roster.hang_up(cx);
        }
        for (service, version) in &versions {
            self.advance((service, *version), &tags, has_consumers, consumers, cx);
        }
        self.watch_margin(consumers, cx);
    }

    fn watch_margin(&mut self, consumers: &mut Consumers<'_>, cx: &mut Cx<'_>) {
        let wants_quorum = self.clients.values().any(|client| client.wants_quorum);
        if std::mem::replace(&mut self.watches_margin, wants_quorum) != wants_quorum {
            consumers.features.handle(store::Input::WatchMargin(wants_quorum), cx);
        }
    }

    /// Goes on with the inquiry about one service or instance, and answers its clients if it is over.
    fn advance(
        &mut self,
        (service, version): (&Text, u64),
        tags: &HealthTags,
        has_consumers: bool,
        consumers: &mut Consumers<'_>,
        cx: &mut Cx<'_>,
    ) {
        let new = || {
            let target = service.to_string();
            // The files of all services follow an instance that has gone meanwhile.
            let unknown = if target.starts_with(INSTANCE_MARK) { "" } else { &target };
            let followed = consumers.features.health.report().service_of(&target).unwrap_or(unknown).into();
            Inquiry::new(
                service.clone(),
                Announcement::new(cx.node.name().into(), (followed, version), tags.clone()),
            )
        };
        let (inquiry, now) = (self.inquiries.entry(service.clone()).or_insert_with(new), cx.clock.now);
        let is_awaited = self.clients.values().any(|client| client.service == *service && client.waits);
        // A client that only looks must not cut short the time that another one gives the readers.
        let clients = self
            .clients
            .values_mut()
            .filter(|client| client.service == *service && client.waits == is_awaited);
        let patience = clients.filter_map(|client| client.patience(consumers.features, now)).min();
        let awaits_readers = patience.is_none_or(|until| now < until);
        let awaits_unsupported =
            self.clients.values().any(|client| client.service == *service && !client.has_more);
        let blockers = inquiry.blockers(awaits_readers, awaits_unsupported, consumers, cx);
        inquiry.next = inquiry.next_poll(patience, now);
        let features = &*consumers.features;
        let margin = if self.watches_margin { features.store.report().margin(cx) } else { Margin::Holds };
        let pause = inquiry.is_within_lag(now).then(|| Pause {
            has_consumers: has_consumers || inquiry.roster.has_consumers(),
            is_host_returning: features.duties.report().has_new_guard(now) || inquiry.roster.has_outdated(),
            awaits_margin: features.store.report().awaits_margin(cx),
        });
        let own = |client: &Client| {
            let mut own = client.local_blockers(features);
            own.extend((client.wants_quorum && margin == Margin::Pending).then(|| HANDOVER.to_owned()));
            if own.is_empty() && pause.is_some_and(|pause| client.needs(pause)) {
                own.push(FINAL_PAUSE.to_owned());
            }
            own
        };
        let is_over = |_: &RequestId, client: &mut Client| {
            client.service == *service
                && (blockers.is_empty() && own(client).is_empty()
                    || client.until <= now
                    || client.is_overtaken(features))
        };
        for (client, wanted) in self.clients.extract_if(.., is_over) {
            let mut left = blockers.clone();
            left.extend(own(&wanted).into_iter().map(|why| (Text::from(cx.node.name()), why)));
            let reply = inquiry.reply(&wanted, left, margin, cx);
            cx.respond(client, Response::Body(Body::Findings(reply)));
        }
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        let until = self.clients.values().map(|client| client.until).min()?;
        self.inquiries.values().filter_map(|inquiry| inquiry.next).chain([until]).min()
    }
}

impl Client {
    /// The version of this host's list that members must have.
    fn version(&mut self, features: &Features, cx: &Cx<'_>) -> u64 {
        let (health, own) = (features.health.report(), cx.node.name());
        if self.is_host_drain() {
            return 0;
        }
        if !health.blockers(&self.service, self.wants_in_service).is_empty() {
            self.version = None;
        } else if self.version.is_none() && health.is_listed(cx.lists.get(own).map(|list| &**list)) {
            self.version = Some(cx.lists.version(own));
        }
        self.version.unwrap_or_else(|| cx.lists.version(own))
    }

    /// Whether it waits for a change that the tags carry whole.
    fn is_host_drain(&self) -> bool {
        self.service.is_empty() && !self.wants_in_service
    }

    /// Whether it has to wait although all members have confirmed.
    fn needs(&self, pause: Pause) -> bool {
        // The members have only confirmed a list that is about to change.
        let awaits_list = self.version.is_none() && !self.is_host_drain();
        if awaits_list || self.wants_quorum && pause.awaits_margin {
            return true;
        }
        // A consumer that is late with a return loses no request, because the next drain has its own pause.
        // But that drain is refused unless this host counts as a standby, and its instances as healthy.
        if self.wants_in_service {
            return self.service.is_empty() && pause.is_host_returning;
        }
        // A drain always pauses for consumers, because a slow one may have applied an old drain only now.
        pause.has_consumers && !self.has_more
    }

    /// When readers stop counting: early enough to succeed in time. `None` while this host has nothing new for them.
    fn patience(&mut self, features: &Features, now: Instant) -> Option<Instant> {
        self.ready_at = self.local_blockers(features).is_empty().then(|| self.ready_at.unwrap_or(now));
        let ready_at = self.ready_at?;
        Some(
            ready_at
                + self
                    .until
                    .since(ready_at)
                    .saturating_sub(DRAIN_RETRY)
                    .min(DRAIN_READERS)
                    .saturating_sub(DRAIN_LAG),
        )
    }

    /// Whether the drain that it waits for has expired, or was ended by another command.
    fn is_overtaken(&self, features: &Features) -> bool {
        let blockers = features.health.report().blockers(&self.service, self.wants_in_service);
        blockers.iter().any(|blocker| matches!(blocker, health::Blocker::BackInService))
    }

    /// Why this host itself has not reached the state that the client waits for.
    fn local_blockers(&self, features: &Features) -> Vec<String> {
        let describe = |blocker| match blocker {
            health::Blocker::Host(reason) => reason.to_string(),
            health::Blocker::Service(name, state) => {
                let result = features.health.report().services().find(|(label, _)| *label == name);
                let output = match result.map(|(_, result)| &result.outcome) {
                    Some(health::CheckOutcome::Failing { why, .. }) => format!(": {why}"),
                    _ => String::new(),
                };
                format!("service {name} {}{output}", state.reason().unwrap_or_default())
            }
            health::Blocker::NoInstance => "has no such instance at the moment".to_owned(),
            health::Blocker::Publishing => "is still announcing the change".to_owned(),
            health::Blocker::BackInService => "the drain has already ended".to_owned(),
        };
        let of_health =
            features.health.report().blockers(&self.service, self.wants_in_service).into_iter().map(describe);
        let duties = features.duties.report().running().filter(|_| self.wants_duties);
        let is_unstored = !self.service.is_empty() && !features.health.report().has_stored_drains();
        of_health
            .chain(
                is_unstored
                    .then(|| "has not stored the change; 'villein status' shows write errors".to_owned()),
            )
            .chain(duties.map(|duty| format!("duty {} is still running here", escape::line(duty))))
            .collect()
    }
}

impl Inquiry {
    fn new(target: Text, announcement: Announcement) -> Inquiry {
        Inquiry {
            target,
            announcement,
            roster: Roster::default(),
            applied_at: None,
            late: String::new(),
            next: None,
        }
    }

    /// Asks those that can be asked now. Returns who has not followed, and why.
    fn blockers(
        &mut self,
        awaits_readers: bool,
        awaits_unsupported: bool,
        consumers: &mut Consumers<'_>,
        cx: &mut Cx<'_>,
    ) -> Vec<(Text, String)> {
        let now = cx.clock.now;
        self.roster.follow_members(cx);
        let mut own = self.announcement.blocker(consumers, cx);
        if !awaits_readers {
            self.give_up_on_readers(&mut own, cx);
        }
        self.call(cx);
        let is_awaited =
            |(name, _): &(Text, String)| awaits_unsupported || self.roster.can_confirm(name) == Some(true);
        let mut behind: Vec<(Text, String)> =
            self.roster.blockers().filter(is_awaited).take(DRAIN_NAMED).collect();

        // The files of an isolated host count as held even when they have its own change, so only the cause is named.
        let is_isolated = cx.stale.is_some_and(|reason| reason != StaleReason::AwaitingMembers);
        let of_consumers = if is_isolated { None } else { own.map(|own| own.text().to_owned()) };
        let reasons = of_consumers.into_iter().chain(agent_blocker(consumers, cx));
        behind.extend(reasons.map(|why| (self.announcement.node.clone(), why)));
        self.applied_at = behind.is_empty().then(|| self.applied_at.unwrap_or(now));
        behind
    }

    /// What a client is told at the end: the blockers that are left, and the notes that it wants.
    fn reply(&self, client: &Client, left: Vec<(Text, String)>, margin: Margin, cx: &Cx<'_>) -> Vec<Finding> {
        let note = |late| Finding { weight: "note".into(), ..finding(late) };
        let notes = self.late_readers().filter(|_| client.wants_notes).map(note);
        let mut reply: Vec<_> = left.into_iter().map(finding).chain(notes).take(DRAIN_NAMED).collect();
        if client.wants_unasked {
            reply.extend(self.unasked(cx));
        }
        if client.wants_quorum && margin == Margin::Needed {
            reply.push(Finding {
                weight: NEEDS_VOTE.into(),
                ..finding((cx.node.name().into(), store::margin_warning(cx)))
            });
        }
        reply
    }

    /// Whether all have followed, but so recently that their consumers may not have.
    fn is_within_lag(&self, now: Instant) -> bool {
        self.applied_at.is_some_and(|applied_at| now < applied_at + DRAIN_LAG)
    }

    /// Counts the members as done that only wait for their readers. `own` is the blocker of this agent.
    fn give_up_on_readers(&mut self, own: &mut Option<Blocker>, cx: &mut Cx<'_>) {
        self.late = match own.take_if(|own| matches!(own, Blocker::Readers(_))) {
            Some(Blocker::Readers(who)) => who,
            _ => String::new(),
        };
        self.roster.give_up_on_readers(cx);
    }

    /// The members whose readers were given up on, each with the text that names them.
    fn late_readers(&self) -> impl Iterator<Item = (Text, String)> {
        let all = self.roster.late_readers().chain([(&self.announcement.node, &self.late)]);
        all.filter(|(_, who)| !who.is_empty()).map(|(name, who)| (name.clone(), who.clone()))
    }

    /// The members for which a confirmation does not speak. A later request could miss one that has returned meanwhile.
    fn unasked(&self, cx: &Cx<'_>) -> Vec<Finding> {
        let entry = |member: Member| {
            let why = match self.roster.can_confirm(&member.name) {
                Some(false) => unasked::UNSUPPORTED,
                Some(true) => return None,
                None if member.status == Status::Failed => unasked::FAILED,
                None => unasked::LEFT,
            };
            Some(Finding {
                weight: unasked::WEIGHT.into(),
                node: member.name,
                what: why.into(),
                ..Finding::default()
            })
        };
        cx.node.members().filter(|member| member.name != self.announcement.node).filter_map(entry).collect()
    }

    fn call(&mut self, cx: &mut Cx<'_>) {
        while let Some((name, to)) = self.roster.next_call(cx) {
            let [out, services] = self.announcement.tags.each_ref().map(Option::as_deref);
            let question = PeerMessage::AwaitDrain { node: &self.announcement.node, out, services };
            let body = trailer::with_drain_scope(&question, &self.announcement.scope());
            let service = self.target.clone();
            cx.command(ReplyTo::Drain { service, member: name }, Command::Call { to, body });
        }
    }

    /// Time at which something changes although nobody says anything.
    fn next_poll(&self, patience: Option<Instant>, now: Instant) -> Option<Instant> {
        let others =
            self.roster.next_poll(now).into_iter().chain(patience).chain(self.announcement.readers.next);
        others.chain(self.applied_at.map(|applied_at| applied_at + DRAIN_LAG)).filter(|at| *at > now).min()
    }
}

fn finding((node, what): (Text, String)) -> Finding {
    Finding { node, what: what.into(), ..Finding::default() }
}

/// Why this agent cannot vouch for a change, whatever the members say.
fn agent_blocker(consumers: &Consumers<'_>, cx: &Cx<'_>) -> Option<String> {
    let features = &*consumers.features;
    // Awaited members are named one by one.
    if let Some(reason) = cx.stale.filter(|reason| *reason != StaleReason::AwaitingMembers) {
        return Some(reason.to_string());
    }
    if !cx.knows_instances {
        return Some(StaleReason::AwaitingInstances.to_string());
    }
    let unwritten = [
        (cx.node.is_snapshot_behind() || !consumers.are_changes_stored, "snapshot"),
        (StateFile::Health.is_behind(cx), "file in run_dir"),
        // The snapshot overrides the tags file.
        (features.cluster.report().is_tags_file_behind && cx.settings.snapshot_path.is_none(), "tags file"),
    ];
    // A shutdown ends with the boot, so it need not be stored.
    let (_, file) =
        unwritten.iter().find(|(is_behind, _)| *is_behind && !features.health.report().is_shutting_down())?;
    Some(format!("its {file} has not been saved, so an agent restart may undo the change"))
}

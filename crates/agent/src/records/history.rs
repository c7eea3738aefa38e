//! Changes of members and of the sites that this host checks during the last day, apart from events, which would push them out.
//!
//! [`history_file`](super::history_file) keeps them over a restart.
//!
//! Invariant: the history is bounded, and in the order of time.

use crate::cx::Cx;
use crate::limits::{HISTORY_TOGETHER, WHY_DAY};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use villein_core::member::{Absence, Event, Member, MemberEventKind};
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};
use villein_model::limits::PROBLEM_NAMES;
use villein_model::moment::Moment;
use villein_model::out_of_service::{OutOfService, Reason};
use villein_model::service::{Instance, State, changes};
use villein_model::site_change::{self, SiteChange, SiteState};

/// Time in which the changes of one host's instances share an entry of the history.
const HISTORY_MERGE: Duration = Duration::from_secs(5);

/// Changes of members that are kept, for a day at most: each member of a large cluster may fail and come back.
pub(super) const HISTORY: usize = 4096;

/// Changes of sites that are kept, and what each entry of them counts besides. That is a dozen outages of a hundred sites on two
/// load balancers. A site that flaps fills less than a quarter of the history.
const SITE_HISTORY: usize = 8192;
const SITE_ENTRY_WEIGHT: usize = 8;

#[derive(Debug, Default)]
pub(crate) struct History {
    /// Responses that are still being encoded share them.
    changes: VecDeque<Arc<Change>>,
    /// The name of this host, once it has started.
    own_name: Text,
    /// Number of changes that this run has seen.
    revision: u64,
    /// The last user event.
    pub(crate) event: Option<(Instant, Text)>,
    /// Why members are out of service, as last seen.
    out: BTreeMap<Text, Text>,
    /// Members whose next update is recorded already, as a change of services.
    explained: BTreeSet<Text>,
    /// Time at which this agent met its first other member.
    met: Option<Instant>,
    /// Since when this agent has followed its cluster without an interruption.
    observed_since: Option<Moment>,
    /// Whether that period began in an earlier run.
    is_continued: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct Change {
    pub(crate) at: Moment,
    pub(crate) name: Text,
    pub(crate) what: ChangeKind,
    pub(crate) before: Before,
}

/// What a change has replaced. The history file stores the position of a variant.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Before {
    Unknown,
    /// The host's out-of-service tag; `None` if it had none.
    Host(Option<Text>),
    /// The states of the changed instances. A new one has `None`, or no entry: an agent that joins gets all instances of
    /// the cluster as new ones, and must not keep each label twice.
    Instances(Vec<(String, Option<State>)>),
}

impl Before {
    /// Gives a new instance an entry, because its change no longer lists it, or will list a later state.
    fn keep_if_new(&mut self, label: String) {
        if let Before::Instances(states) = self
            && states.iter().all(|(other, _)| *other != label)
        {
            states.push((label, None));
        }
    }
}

/// A snapshot of the changes that affect instances, by host. The newest of each host come first.
#[derive(Debug, Default)]
pub(crate) struct InstanceChanges(BTreeMap<Text, Vec<Arc<Change>>>);

impl InstanceChanges {
    /// When an instance last changed, by itself or with its host.
    pub(crate) fn last(&self, host: &Text, service: &str) -> Option<Moment> {
        let affects = |change: &&Arc<Change>| match &change.what {
            ChangeKind::Services(services) => services.iter().any(|(label, _)| label == service),
            _ => true,
        };
        self.0.get(host)?.iter().find(affects).map(|change| change.at)
    }

    /// The changes of a host and of its instances.
    pub(crate) fn of(&self, host: &Text) -> &[Arc<Change>] {
        self.0.get(host).map_or(&[], Vec::as_slice)
    }

    /// Bytes that it takes, roughly.
    pub(crate) fn weight(&self) -> usize {
        self.0.len() * 128
    }
}

/// What has happened to a member. The history file stores the position of a variant, so new ones go last.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ChangeKind {
    Started,
    Restarted,
    Joined,
    ShutDown,
    Left,
    Failed,
    Reaped,
    Tags,
    /// These services have a new state, or none because they were removed.
    Services(Vec<(String, Option<State>)>),
    InService,
    /// It is out of service, with this value of its tag.
    OutOfService(Text),
    /// Its site checks have these new states, which are alike. Only this host has such entries.
    Sites(Vec<SiteChange>),
}

impl ChangeKind {
    /// The predicate of a sentence about one member, or about several.
    pub(crate) fn describe(&self, is_plural: bool) -> String {
        let (was, its) = if is_plural { ("were", "their") } else { ("was", "its") };
        match self {
            ChangeKind::Started => "started its agent".to_owned(),
            ChangeKind::Restarted if is_plural => "restarted their agents".to_owned(),
            ChangeKind::Restarted => "restarted its agent".to_owned(),
            ChangeKind::Joined => "joined".to_owned(),
            ChangeKind::ShutDown => format!("{was} shut down"),
            ChangeKind::Left => "left".to_owned(),
            ChangeKind::Failed => "failed".to_owned(),
            ChangeKind::Reaped => format!("{was} removed from the member list"),
            ChangeKind::Tags => format!("changed {its} tags"),
            ChangeKind::Services(changes) => {
                let describe = |(name, state): &(String, Option<State>)| match state {
                    Some(State::Well) => format!("{name} healthy"),
                    Some(State::Ill) => format!("{name} unhealthy"),
                    Some(State::Drained) => format!("{name} drained"),
                    Some(State::Unknown) => format!("{name} starting"),
                    None => format!("{name} removed"),
                };
                let named: Vec<String> = changes.iter().take(PROBLEM_NAMES).map(describe).collect();
                let more = changes.len() - named.len();
                let more = if more > 0 { format!(" and {more} more") } else { String::new() };
                format!("reported service {}{more}", named.join(", "))
            }
            ChangeKind::InService => "returned to service".to_owned(),
            ChangeKind::OutOfService(why)
                if OutOfService::parse(why).reasons().eq([Reason::ShuttingDown]) =>
            {
                "began to shut down".to_owned()
            }
            ChangeKind::OutOfService(why) => format!("went out of service: {why}"),
            ChangeKind::Sites(changes) => site_change::describe(changes),
        }
    }

    /// Its share of [`SITE_HISTORY`].
    fn site_weight(&self) -> usize {
        match self {
            ChangeKind::Sites(changes) => SITE_ENTRY_WEIGHT + changes.len(),
            _ => 0,
        }
    }
}

impl History {
    /// Records the start of this agent.
    pub(crate) fn on_started(&mut self, name: &[u8], now: Instant) {
        self.own_name = name.into();
        self.observed_since.get_or_insert(now.into());
        self.add(name, ChangeKind::Started, Before::Unknown, now);
    }

    pub(crate) fn on_restarted(&mut self, name: &[u8], now: Instant) {
        self.add(name, ChangeKind::Restarted, Before::Unknown, now);
    }

    /// Records the new states of instances. Those that come or go with their host have its entry.
    pub(crate) fn on_change(&mut self, change: &changes::Change<'_>, now: Instant) {
        let Some((before, after)) = change.before.zip(change.now) else { return };
        let mut states = Vec::new();
        let mut replaced = Vec::new();
        for (old, new) in &change.changed {
            let old_state = old.map(Instance::state);
            if old_state != Some(new.state()) {
                states.push((new.label(), Some(new.state())));
                replaced.extend(old_state.map(|state| (new.label(), Some(state))));
            }
        }

        let has_moved = |id| change.changed.iter().any(|(_, new)| new.id() == id);
        for old in change.removed.iter().filter(|old| !has_moved(old.id())) {
            states.push((old.label(), None));
            replaced.push((old.label(), Some(old.state())));
        }

        if before.tag() != after.tag() && !change.is_of_host() {
            self.explained.insert(change.name.clone());
        }
        self.on_instances(change.name, states, replaced, now);
    }

    /// The changes of one deployment share an entry, so that they do not push everything else out.
    fn on_instances(
        &mut self,
        name: &[u8],
        mut changes: Vec<(String, Option<State>)>,
        mut replaced: Vec<(String, Option<State>)>,
        now: Instant,
    ) {
        if changes.is_empty() {
            return;
        }
        if let Some(Change { at, name: host, what: ChangeKind::Services(earlier), before }) =
            self.changes.back_mut().map(Arc::make_mut)
            && **host == *name
            && at.age(now) < HISTORY_MERGE
        {
            let is_repeated = |label: &String| changes.iter().any(|(other, _)| other == label);
            let has_started =
                |(label, state): &mut (String, _)| *state == Some(State::Unknown) && is_repeated(label);
            for (label, _) in earlier.extract_if(.., has_started) {
                before.keep_if_new(label);
            }

            if !earlier.iter().any(|(label, _)| is_repeated(label)) {
                earlier.append(&mut changes);
                // Readers take the first state of each label.
                if let Before::Instances(states) = before {
                    states.append(&mut replaced);
                }
                self.revision += 1;
                return;
            }
        }
        self.add(name, ChangeKind::Services(changes), Before::Instances(replaced), now);
    }

    /// Records a result of this host's site checks. The changes of one outage share an entry.
    pub(crate) fn on_site(&mut self, change: SiteChange, now: Instant) {
        if let Some(Change { at, what: ChangeKind::Sites(earlier), .. }) =
            self.changes.back_mut().map(Arc::make_mut)
            && at.age(now) < HISTORY_MERGE
            && earlier.first().is_some_and(|first| first.state.is_like(&change.state))
        {
            earlier.push(change);
            self.revision += 1;
            return;
        }
        let name = self.own_name.clone();
        self.add(&name, ChangeKind::Sites(vec![change]), Before::Unknown, now);

        // Sites push out only their own entries.
        let total: usize = self.changes.iter().map(|change| change.what.site_weight()).sum();
        let mut excess = total.saturating_sub(SITE_HISTORY);
        self.changes.retain(|change| {
            let weight = change.what.site_weight();
            let is_kept = excess == 0 || weight == 0;
            excess = excess.saturating_sub(weight);
            is_kept
        });
    }

    /// The last recorded state of a site: on this host of its duty, or else at its address.
    pub(crate) fn site_state(&self, site: &str, host: Option<&Text>) -> Option<&SiteState> {
        self.changes.iter().rev().find_map(|change| {
            let ChangeKind::Sites(all) = &change.what else { return None };
            all.iter().find(|one| one.site == site && one.host.as_ref() == host).map(|one| &one.state)
        })
    }

    /// The entries of the last day about sites, the newest first.
    pub(crate) fn site_changes(&self, now: Instant) -> impl Iterator<Item = (Moment, &[SiteChange])> {
        self.recent(now).filter_map(|change| match &change.what {
            ChangeKind::Sites(all) => Some((change.at, all.as_slice())),
            _ => None,
        })
    }

    fn add(&mut self, name: &[u8], what: ChangeKind, before: Before, now: Instant) {
        // A start alone is not worth a write.
        self.revision += u64::from(what != ChangeKind::Started);
        self.changes.push_back(Arc::new(Change { at: now.into(), name: name.into(), what, before }));
        if let Some(forgotten) = self.changes.drain(..self.changes.len().saturating_sub(HISTORY)).next_back()
        {
            self.observed_since = self.observed_since.map(|since| since.max(forgotten.at));
        }
    }

    /// Adds the changes of earlier runs, which come newest first.
    pub(crate) fn restore(&mut self, changes: impl Iterator<Item = Change>) {
        for change in changes.take(HISTORY - self.changes.len()) {
            // The time of day may have been adjusted between the runs.
            let at = self.changes.front().map_or(change.at, |next| change.at.min(next.at));
            self.changes.push_front(Arc::new(Change { at, ..change }));
        }
    }

    /// A number that grows with each change that is worth saving.
    pub(crate) fn revision(&self) -> u64 {
        self.revision
    }

    pub(crate) fn on_event(&mut self, event: &Event, cx: &Cx<'_>) {
        match event {
            Event::User { name, .. } => {
                self.event = Some((cx.clock.now, name.clone()));
            }
            Event::Members { kind, members } => {
                for member in members {
                    let before = match kind {
                        MemberEventKind::Join | MemberEventKind::Reap => Before::Unknown,
                        _ => Before::Host(self.out.get(&member.name).cloned()),
                    };
                    if let Some(what) = self.change(*kind, member, cx) {
                        self.add(&member.name, what, before, cx.clock.now);
                    }
                }
            }
            _ => {}
        }
    }

    fn change(&mut self, kind: MemberEventKind, member: &Member, cx: &Cx<'_>) -> Option<ChangeKind> {
        let is_reaped = kind == MemberEventKind::Reap;
        let out = if is_reaped { None } else { OutOfService::of(&member.tags).map(|out| out.to_tag()) };
        let before = match &out {
            Some(why) => self.out.insert(member.name.clone(), why.clone()),
            None => self.out.remove(&member.name),
        };
        let (now, is_explained) = (cx.clock.now, self.explained.remove(&member.name));
        Some(match kind {
            MemberEventKind::Join if *member.name == *cx.node.name() => return None,
            // The first members that an agent meets were there before it.
            MemberEventKind::Join if now.since(*self.met.get_or_insert(now)) < HISTORY_TOGETHER => {
                if !self.is_continued {
                    self.observed_since = Some(now.into());
                }
                return None;
            }
            MemberEventKind::Join => ChangeKind::Joined,
            MemberEventKind::Leave if cx.node.absence(&member.name) == Some(Absence::Away) => {
                ChangeKind::ShutDown
            }
            MemberEventKind::Leave => ChangeKind::Left,
            MemberEventKind::Failed => ChangeKind::Failed,
            MemberEventKind::Reap => ChangeKind::Reaped,
            MemberEventKind::Update if before == out => (!is_explained).then_some(ChangeKind::Tags)?,
            MemberEventKind::Update => out.map_or(ChangeKind::InService, ChangeKind::OutOfService),
        })
    }

    /// The changes of the last day, the newest first.
    pub(crate) fn recent(&self, now: Instant) -> impl Iterator<Item = &Change> {
        self.shared(now).map(|change| &**change)
    }

    fn shared(&self, now: Instant) -> impl Iterator<Item = &Arc<Change>> {
        self.changes.iter().rev().take_while(move |change| change.at.age(now) < WHY_DAY)
    }

    /// The beginning of the time, within the last day, of which no change is missing.
    pub(crate) fn observed_since(&self, now: Instant) -> Option<Moment> {
        Some(self.observed_since?.max(Moment::before(now, WHY_DAY)))
    }

    /// Continues the observation of the previous run, which has ended only a moment ago.
    pub(crate) fn continue_observation(&mut self, since: Moment) {
        let oldest_kept = self.changes.front().filter(|_| self.changes.len() == HISTORY);
        self.observed_since = Some(oldest_kept.map_or(since, |change| change.at.max(since)));
        self.is_continued = true;
    }

    /// For how long this agent has run, if its start is still in the history.
    pub(crate) fn uptime(&self, now: Instant) -> Option<Duration> {
        self.recent(now).find(|change| change.what == ChangeKind::Started).map(|start| start.at.age(now))
    }

    /// The changes of the last day that affect instances of services.
    pub(crate) fn instance_changes(&self, now: Instant) -> InstanceChanges {
        let mut by_host = BTreeMap::<_, Vec<_>>::new();
        for change in self.shared(now) {
            if !matches!(
                change.what,
                ChangeKind::Started | ChangeKind::Restarted | ChangeKind::Tags | ChangeKind::Sites(_)
            ) {
                by_host.entry(change.name.clone()).or_default().push(change.clone());
            }
        }
        InstanceChanges(by_host)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use villein_model::service::testing::provider;

    #[test]
    fn a_deployment_is_one_entry_and_a_relapse_another() {
        let (mut history, mut now) = (History::default(), Instant::ORIGIN);
        for (label, state) in
            [("a", State::Unknown), ("b", State::Well), ("a", State::Well), ("a", State::Ill)]
        {
            history.on_instances(b"host", vec![(label.to_owned(), Some(state))], Vec::new(), now);
            now = now + Duration::from_secs(1);
        }
        let entry = |all: &[(&str, State)]| {
            ChangeKind::Services(
                all.iter().map(|(label, state)| ((*label).to_owned(), Some(*state))).collect(),
            )
        };
        let found: Vec<_> = history.changes.into_iter().map(|change| change.what.clone()).collect();
        assert_eq!(found, [entry(&[("b", State::Well), ("a", State::Well)]), entry(&[("a", State::Ill)])]);
    }

    #[test]
    fn flapping_site_pushes_out_only_its_own_entries() {
        let mut history = History::default();
        history.on_started(b"me", Instant::ORIGIN);
        for state in [SiteState::Fails("503".to_owned()), SiteState::Answers].iter().cycle().take(HISTORY) {
            let change = SiteChange { site: "www".to_owned(), host: None, state: state.clone() };
            history.on_site(change, Instant::ORIGIN);
        }

        assert_eq!(history.changes[0].what, ChangeKind::Started);
        assert_eq!(history.site_changes(Instant::ORIGIN).count(), SITE_HISTORY / (SITE_ENTRY_WEIGHT + 1));
        assert_eq!(history.site_state("www", None), Some(&SiteState::Answers));
    }

    #[test]
    fn new_instance_has_an_earlier_state_only_after_its_next_change() {
        let hosts = ["+db:db:1", "+db:db:1 *web:a:80 *web:b:81", "+db:db:1 +web:a:80 *web:b:81"];
        let hosts = hosts.map(|listed| provider("", listed));
        let mut history = History::default();
        for pair in hosts.windows(2) {
            history.on_change(
                &changes::Change::new(&"h".into(), Some(&pair[0]), Some(&pair[1])),
                Instant::ORIGIN,
            );
        }

        let Before::Instances(states) = &history.changes[0].before else { panic!("no instance has changed") };
        assert_eq!(*states, [("web:a".to_owned(), None), ("web:a".to_owned(), Some(State::Unknown))]);
    }
}

//! Remembers what the member list no longer shows: services that have lost an instance, and hosts that were removed.
//!
//! A departure counts for [`SERVICE_MISSED`] from the last time at which this agent saw the instance. So what the agent has missed
//! in a long gap has expired already, and `status` gets the recent departures from the agents that have witnessed them. Only if
//! there can be no witness, as after a power cut, does a departure count from the return (see `power_cut`).
//!
//! A service that was retired stays so when the host with that marker reboots or leaves.
//!
//! Departures and removals are kept in `SNAPSHOT.departures`. Invariant: a restart neither clears an entry nor renews it.

use std::collections::{BTreeMap, BTreeSet};

use super::gaps::Gaps;
use super::own_services::OwnServices;
use super::power_cut;
use crate::cx::Cx;
use crate::cx::fanout::Answers;
use crate::cx::part::{Input, Part};
use crate::cx::state_file::{Outcome, StateFile, pause_after};
use crate::limits::{ALERT_RECOVERY, CATALOG_SEARCH, SERVICE_MISSED};
use serde::{Deserialize, Serialize};
use villein_core::member::{Event, MemberEventKind};
use villein_core::text::Text;
use villein_core::time::{Duration, Instant, earliest};
use villein_core::wire::native;
use villein_model::io::{FileContents, FileId};
use villein_model::limits::{OUTAGE_HOSTS, PROBLEM_NAMES, SERVICES_MISSED};
use villein_model::moment::Moment;
use villein_model::outages::{DepartureMemory, Outages, Removal};
use villein_model::presence::Presence;
use villein_model::service::endpoint::is_id;
use villein_model::service::retirement::Retirement;
use villein_model::service::{ServiceName, is_name};

/// Shortest time between two writes of `SNAPSHOT.departures`. A deployment removes many instances in a row.
const DEPARTURES_WRITE_PAUSE: Duration = Duration::from_secs(10);

/// Time after which an agent asks others about a departure that it has found after a gap. If it is new, they have seen it by then.
const LATE_DEPARTURE_DELAY: Duration = Duration::from_secs(1);

/// Services that an agent names as lost on its own host. With more, it says that it does not know them.
const OWN_LOSSES_REPORTED: usize = 64;

/// First bytes of the file. A [`Saved`] follows in postcard, since 0.8 its [`LastHosts`], and since 0.9 its [`Retirements`] and
/// the names of this host's services. The age of a gap ends the file, if the view has not caught up with that gap yet.
const MAGIC: &[u8] = b"villein departures 1\n";

#[derive(Debug, Default)]
pub(crate) struct Departures {
    services: BTreeMap<ServiceName, Departure>,
    /// The services that may have no instance left, and for which no marker has been seen.
    unexplained: BTreeSet<ServiceName>,
    next_search: Instant,
    /// When each host was removed or, with `true`, has returned after that.
    hosts: BTreeMap<Text, (Moment, bool)>,
    gaps: Gaps,
    /// When other agents are to be asked about the missed departures.
    ask_at: Option<Instant>,
    /// The services about which they are being asked.
    asked: Vec<ServiceName>,
    own_services: OwnServices,
    started_at: Instant,
    /// Whether the file of the previous run has been read. Nothing is written before that.
    is_read: bool,
    is_unsaved: bool,
    next_write: Instant,
}

/// When a service has last lost an instance, and where.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Departure {
    /// The last time at which this agent saw the instance.
    at: Moment,
    /// The hosts that have lost one within [`ALERT_RECOVERY`] before that, each with its time, the newest last. Any of them may
    /// have caused the outage. It is empty after an upgrade from 0.7.
    hosts: Vec<(Text, Moment)>,
    /// Whether it was found after a gap, and other agents have not been asked about it yet.
    is_missed: bool,
    /// What a marker has said while the service had no instance.
    retirement: Option<Retirement>,
}

/// The hosts of each [`Departure`], by service.
type LastHosts = Vec<(String, Vec<Text>)>;

/// The services that were retired, each with its age in seconds.
type Retirements = Vec<(String, u32, Retirement)>;

#[derive(Debug, Default, Serialize, Deserialize)]
struct Saved {
    unix_seconds: i64,
    is_established: bool,
    /// Without the failed hosts, which are in the snapshot.
    outages: Outages,
    #[serde(skip)]
    last_hosts: LastHosts,
    #[serde(skip)]
    retirements: Retirements,
    #[serde(skip)]
    own_services: Option<Vec<String>>,
    #[serde(skip)]
    gap_age: Option<u32>,
}

impl Departures {
    fn ask_deadline(&self) -> Option<Instant> {
        self.ask_at.filter(|_| self.asked.is_empty())
    }

    fn write_deadline(&self) -> Option<Instant> {
        (self.is_unsaved && self.is_read).then_some(self.next_write)
    }

    /// Notes which of the services without an instance are retired. A dismissal may come at any time, so it repeats that.
    fn search_markers(&mut self, cx: &Cx<'_>) {
        let now = cx.clock.now;
        if self.unexplained.is_empty() || self.next_search > now {
            return;
        }

        // Most departures leave other instances, and then no list has to be searched.
        let is_current = cx.stale_services().is_none();
        let services = &mut self.services;
        self.unexplained.retain(|name| {
            let is_recent =
                services.get(name).is_some_and(|departure| departure.at.age(now) < SERVICE_MISSED);
            is_recent && !(is_current && cx.services.counts().get(&name.0).is_some())
        });
        if self.unexplained.is_empty() {
            return;
        }

        self.next_search = now + CATALOG_SEARCH.0 + CATALOG_SEARCH.1 * cx.lists.total().instances as u32;
        if !is_current {
            return;
        }
        for (name, why) in Retirement::all_in(cx.lists) {
            if self.unexplained.remove(&name)
                && let Some(departure) = services.get_mut(&name)
            {
                departure.retirement = Some(why);
                self.is_unsaved = true;
            }
        }
    }

    /// Why a service has gone, if a marker has said so since its last departure.
    pub(crate) fn retirement(&self, service: &str) -> Option<Retirement> {
        self.services.get(&ServiceName(service.to_owned()))?.retirement
    }

    pub(crate) fn on_own_instance_added(&mut self) {
        self.own_services.on_new_instance();
    }

    /// Records that the process has not run for this long.
    pub(crate) fn on_stall(&mut self, length: Duration, now: Instant) {
        self.gaps.on_stall(length, now);
    }

    /// Records that an instance of this service has gone from this host.
    pub(crate) fn on_gone(&mut self, service: &str, host: &Text, now: Instant) {
        let name = ServiceName(service.to_owned());
        let earlier = self.services.remove(&name);

        let gap_start = self.gaps.start(now);
        let last_seen = gap_start.unwrap_or(now.into());
        let at = earlier.as_ref().map_or(last_seen, |earlier| earlier.at.max(last_seen));
        if gap_start.is_some() {
            self.ask_at.get_or_insert(now + LATE_DEPARTURE_DELAY);
        }

        let mut hosts = earlier.map_or_default(|earlier| earlier.hosts);
        hosts.retain(|(other, at)| other != host && at.age(now) < ALERT_RECOVERY);
        hosts.push((host.clone(), now.into()));
        hosts.drain(..hosts.len().saturating_sub(PROBLEM_NAMES));

        self.unexplained.insert(name.clone());
        self.services.insert(name, Departure { at, hosts, is_missed: gap_start.is_some(), retirement: None });
        keep_newest(&mut self.services, SERVICES_MISSED);
        self.is_unsaved = true;
    }

    /// Asks other agents about the missed departures that a power cut may have caused.
    fn ask_about_missed(&mut self, cx: &mut Cx<'_>) {
        self.ask_at = None;
        let mut hosts = BTreeSet::new();
        for (name, departure) in self.services.iter_mut().filter(|(_, departure)| departure.is_missed) {
            // A host that boots a little later than this one may be the only one that can tell.
            if cx.stale_services().is_some() || departure.hosts().any(|host| cx.node.awaits(host)) {
                self.ask_at = Some(cx.clock.now + LATE_DEPARTURE_DELAY);
            } else if departure.may_lack_witness(name, &self.gaps, cx) {
                self.asked.push(name.clone());
                hosts.extend(departure.hosts().cloned());
            } else {
                departure.is_missed = false;
            }
        }

        if !self.asked.is_empty() {
            power_cut::ask(&hosts, cx);
        }
    }

    /// Dates the missed departures now, unless the answers rule out a power cut as their cause.
    fn on_answers(&mut self, answers: &Answers, cx: &Cx<'_>) {
        let memories = power_cut::Memories::decode(answers);
        for name in std::mem::take(&mut self.asked) {
            let Some(departure) = self.services.get_mut(&name) else { continue };
            let hosts = departure.hosts().filter(|host| !self.gaps.has_missed_removal(host, cx));
            if !memories.rule_out(&name, hosts) {
                departure.at = cx.clock.now.into();
                self.unexplained.insert(name);
            }
            departure.is_missed = false;
            self.is_unsaved = true;
        }
    }

    /// What this agent tells one that asks about a departure.
    pub(crate) fn memory(&self, cx: &Cx<'_>) -> DepartureMemory {
        // What this host has lost while it was down counts only from the start of this run.
        let is_recent_start = cx.clock.now.since(self.started_at) < SERVICE_MISSED;
        let mut own_losses = if is_recent_start { self.own_services.lost(cx) } else { Some(BTreeSet::new()) };
        if let Some(lost) = &mut own_losses {
            let own = self.services.iter().filter(|(_, departure)| {
                departure.may_count(cx.clock.now) && departure.hosts().any(|host| **host == *cx.node.name())
            });
            lost.extend(own.map(|(name, _)| name.clone()));
        }

        let own_losses = own_losses.filter(|lost| lost.len() <= OWN_LOSSES_REPORTED);
        DepartureMemory {
            is_established: self.is_established(cx),
            own_losses: own_losses.map(|lost| lost.into_iter().map(|name| name.0).collect()),
        }
    }

    pub(crate) fn on_event(&mut self, event: &Event, cx: &Cx<'_>) {
        let Event::Members { kind, members } = event else { return };
        if *kind == MemberEventKind::Update {
            return;
        }
        self.gaps.on_members(*kind, members, cx);
        for name in members.iter().map(|member| &member.name) {
            let is_member = !matches!(Presence::of(name, cx.node), Presence::Left | Presence::Unknown);
            if self.hosts.get(name).is_none_or(|(_, has_returned)| *has_returned) != is_member {
                self.hosts.insert(name.clone(), (cx.clock.now.into(), is_member));
                self.is_unsaved = true;
            }
        }
        keep_newest(&mut self.hosts, OUTAGE_HOSTS);
    }

    fn on_file(&mut self, id: FileId, result: &Result<Option<FileContents>, &str>, cx: &mut Cx<'_>) {
        let Some(Outcome::Read(file)) = StateFile::Departures.on_file(id, result, cx) else { return };
        self.is_read = true;
        let Some(saved) = file.and_then(decode) else { return };
        self.own_services.restore(saved.own_services);

        // A clock that was set back must not move entries into the future.
        let downtime = u64::try_from(cx.clock.unix_seconds.saturating_sub(saved.unix_seconds)).unwrap_or(0);
        let moment = |age: u32| Moment::before(cx.clock.now, Duration::from_secs(downtime + u64::from(age)));
        if saved.unix_seconds <= cx.clock.unix_seconds {
            let last_contact = moment(saved.gap_age.unwrap_or(0));
            self.gaps.resume(last_contact, saved.is_established, cx.clock.now);
            // After a slow read, some departures may have been dated without it.
            for departure in self.services.values_mut() {
                departure.at = departure.at.max(last_contact);
            }
        }

        let mut last_hosts: BTreeMap<String, Vec<Text>> = saved.last_hosts.into_iter().collect();
        for (name, age) in saved.outages.departed {
            let at = moment(age);
            let hosts = last_hosts.remove(&name).into_iter().flatten().map(|host| (host, at)).collect();
            self.unexplained.insert(ServiceName(name.clone()));
            let departure = Departure { at, hosts, is_missed: false, retirement: None };
            self.services.entry(ServiceName(name)).or_insert(departure);
        }
        for (name, age, why) in saved.retirements {
            let departure =
                Departure { at: moment(age), hosts: Vec::new(), is_missed: false, retirement: Some(why) };
            self.services.entry(ServiceName(name)).or_insert(departure);
        }
        for Removal { name, age, is_undone } in saved.outages.removals {
            // A return that this run has seen already is newer than the file.
            let is_back = !is_undone
                && !matches!(Presence::of(&name, cx.node), Presence::Left | Presence::Unknown)
                && cx.node.gone_for(&name).is_none()
                && !cx.node.awaits(&name);
            self.hosts.entry(name).or_insert(if is_back {
                (cx.clock.now.into(), true)
            } else {
                (moment(age), is_undone)
            });
        }
    }

    /// The services that have lost an instance recently, each with the time since then.
    pub(crate) fn services(&self, now: Instant) -> impl Iterator<Item = (&str, Duration)> {
        let counting =
            self.services.iter().filter(move |(_, departure)| departure.at.age(now) < SERVICE_MISSED);
        counting.map(move |(name, departure)| (&*name.0, departure.at.age(now)))
    }

    /// The time since a service has last lost an instance, and the hosts that have lost one at about that time, the last first.
    pub(crate) fn last_hosts(
        &self,
        service: &str,
        now: Instant,
    ) -> Option<(Duration, impl Iterator<Item = &Text>)> {
        let departure = self.services.get(&ServiceName(service.to_owned()))?;
        Some((departure.at.age(now), departure.hosts().rev()))
    }

    /// The entries that still count. A removal does for as long as other agents keep a failed member.
    pub(crate) fn current(&self, cx: &Cx<'_>) -> Outages {
        let now = cx.clock.now;
        let hosts = self.hosts.iter().filter(|(_, (at, _))| at.age(now) < cx.settings.node.reconnect_timeout);
        let missed = self.services(now).filter(|(name, _)| self.retirement(name).is_none());
        Outages {
            failed: Vec::new(),
            departed: missed.map(|(name, age)| (name.to_owned(), seconds(age))).collect(),
            removals: hosts
                .map(|(name, &(at, is_undone))| Removal {
                    name: name.clone(),
                    age: seconds(at.age(now)),
                    is_undone,
                })
                .collect(),
        }
    }

    /// Whether this agent has witnessed every departure that still counts.
    pub(crate) fn is_established(&self, cx: &Cx<'_>) -> bool {
        self.gaps.is_established(cx)
    }

    fn save(&mut self, cx: &mut Cx<'_>) {
        self.is_unsaved = false;
        let (mut outages, is_established) = (self.current(cx), self.is_established(cx));

        let mut retirements = Retirements::new();
        for (name, departure) in &self.services {
            let age = departure.at.age(cx.clock.now);
            if let Some(why) = departure.retirement
                && age < SERVICE_MISSED
            {
                retirements.push((name.0.clone(), seconds(age), why));
            } else if departure.is_missed && departure.may_lack_witness(name, &self.gaps, cx) {
                // The next run could not notice it again, and a lost outage is worse than a false one.
                outages.departed.push((name.0.clone(), 0));
            }
        }

        // The next run needs the time at which this one last saw the instances. Without a file, it assumes a long gap.
        let gap_age = self.gaps.start(cx.clock.now).map(|start| start.age(cx.clock.now));
        let sees_instances = gap_age.is_none() && cx.services.all().next().is_some();
        if outages == Outages::default() && retirements.is_empty() && !is_established && !sees_instances {
            self.next_write = cx.clock.now + DEPARTURES_WRITE_PAUSE;
            self.own_services.on_file_removed();
            StateFile::Departures.remove(cx);
        } else {
            let file = encode(&Saved {
                unix_seconds: cx.clock.unix_seconds,
                is_established,
                outages,
                last_hosts: self.hosts_to_save(cx.clock.now),
                retirements,
                own_services: self.own_services.store(cx),
                gap_age: gap_age.map(|age| seconds(age.min(SERVICE_MISSED))),
            });
            self.next_write = cx.clock.now + pause_after(&file, DEPARTURES_WRITE_PAUSE);
            StateFile::Departures.write(file, cx);
        }
    }

    fn hosts_to_save(&self, now: Instant) -> LastHosts {
        let missed = self.services.iter().filter(|(_, one)| one.may_count(now) && one.retirement.is_none());
        missed.map(|(name, departure)| (name.0.clone(), departure.hosts().cloned().collect())).collect()
    }
}

impl Part for Departures {
    type Peers<'a> = ();

    #[inline(always)]
    fn handle(&mut self, input: Input<'_>, (): Self::Peers<'_>, cx: &mut Cx<'_>) {
        match input {
            Input::File(id, result) => return self.on_file(id, result, cx),
            Input::Answers(_, answers) => return self.on_answers(answers, cx),
            _ => {}
        }

        self.gaps.update(cx);
        if self.is_read && self.own_services.has_outgrown_file(cx) {
            self.is_unsaved = true;
        }

        if matches!(input, Input::Tick) {
            self.search_markers(cx);
            if self.ask_deadline().is_some_and(|due| due <= cx.clock.now) {
                self.ask_about_missed(cx);
            }
        }

        match input {
            Input::Restore => {
                self.gaps.on_start(cx);
                self.started_at = cx.clock.now;
                StateFile::Departures.open(true, cx);
            }
            Input::Tick if self.write_deadline().is_some_and(|due| due <= cx.clock.now) => self.save(cx),
            // The next run measures its downtime from the time in the file.
            Input::Exit if self.is_read => self.save(cx),
            _ => {}
        }
    }

    fn deadline(&self) -> Option<Instant> {
        let search = (!self.unexplained.is_empty()).then_some(self.next_search);
        earliest([self.write_deadline(), self.ask_deadline(), search])
    }
}

impl Departure {
    fn may_count(&self, now: Instant) -> bool {
        self.is_missed || self.at.age(now) < SERVICE_MISSED
    }

    fn hosts(&self) -> impl DoubleEndedIterator<Item = &Text> {
        self.hosts.iter().map(|(host, _)| host)
    }

    /// Whether the service may have vanished without a witness. No host leaves in a power cut, so a removal has had one.
    fn may_lack_witness(&self, service: &ServiceName, gaps: &Gaps, cx: &Cx<'_>) -> bool {
        let has_instance = cx.services.counts().get(&service.0).is_some();
        !has_instance && !self.hosts().all(|host| gaps.has_missed_removal(host, cx))
    }
}

pub(crate) fn seconds(age: Duration) -> u32 {
    u32::try_from(age.as_secs()).unwrap_or(u32::MAX)
}

/// Trims a map that is over its limit. It frees an eighth, so that a burst does not sort the map for every entry.
fn keep_newest<K: Ord, V: Ord>(map: &mut BTreeMap<K, V>, limit: usize) {
    if map.len() > limit {
        let mut entries = Vec::from_iter(std::mem::take(map));
        entries.sort_by(|(_, one), (_, other)| other.cmp(one));
        map.extend(entries.into_iter().take(limit - limit / 8));
    }
}

fn encode(saved: &Saved) -> Vec<u8> {
    let mut file = MAGIC.to_vec();
    native::append(saved, &mut file);
    let has_later_parts = !saved.retirements.is_empty() || saved.own_services.is_some();
    if !saved.last_hosts.is_empty() || has_later_parts {
        native::append(&saved.last_hosts, &mut file);
    }
    if has_later_parts {
        native::append(&saved.retirements, &mut file);
    }
    if let Some(names) = &saved.own_services {
        native::append(names, &mut file);
        if let Some(age) = &saved.gap_age {
            native::append(age, &mut file);
        }
    }
    file
}

fn decode(file: &[u8]) -> Option<Saved> {
    let (saved, rest) = postcard::take_from_bytes::<Saved>(file.strip_prefix(MAGIC)?).ok()?;

    // Without the hosts, maintenance explains none of these departures. That costs at most a notification.
    let (mut last_hosts, rest): (LastHosts, _) = postcard::take_from_bytes(rest).unwrap_or_default();
    last_hosts.retain(|(_, hosts)| hosts.len() <= PROBLEM_NAMES);

    let (mut retirements, rest): (Retirements, _) = postcard::take_from_bytes(rest).unwrap_or_default();
    retirements.retain(|(name, ..)| is_name(name.as_bytes()));
    retirements.truncate(SERVICES_MISSED);

    let mut saved = Saved { outages: saved.outages.bounded(), last_hosts, retirements, ..saved };
    if let Ok((names, rest)) = postcard::take_from_bytes::<Vec<String>>(rest)
        && names.iter().all(|name| is_id(name.as_bytes()))
    {
        saved.own_services = Some(names);
        saved.gap_age = postcard::from_bytes(rest).ok();
    }
    Some(saved)
}

/// Decodes a file and encodes it again, for the fuzzer. `None` if the file is damaged.
pub fn rewrite(file: &[u8]) -> Option<Vec<u8>> {
    decode(file).as_ref().map(encode)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cx::ids::FileOwner;
    use crate::cx::testing::TestCx;
    use proptest::prelude::*;
    use villein_config::testing::config;

    fn file_of(unix_seconds: i64, outages: &Outages) -> Vec<u8> {
        encode(&Saved { unix_seconds, is_established: true, outages: outages.clone(), ..Saved::default() })
    }

    /// What an agent makes of this file at the time of day 0.
    fn restored(file: Vec<u8>) -> Outages {
        let (mut departures, mut test) = (Departures::default(), TestCx::new(config()));
        test.settings.snapshot_path = Some("snapshot".into());
        departures.handle(Input::Restore, (), &mut test.cx());
        departures.on_file(FileOwner::Departures.id(0), &Ok(Some(FileContents(file))), &mut test.cx());
        departures.current(&test.cx())
    }

    #[test]
    fn downtime_ages_a_departure_unless_the_clock_went_back() {
        let saved = Outages { departed: vec![("web".to_owned(), 100)], ..Outages::default() };
        for (written, age) in [(-60, Some(160)), (3600, Some(100)), (-500, None), (i64::MIN, None)] {
            assert_eq!(restored(file_of(written, &saved)).departed.pop().map(|(_, age)| age), age);
        }
    }

    #[test]
    fn departure_after_a_downtime_is_dated_by_the_last_contact() {
        for (written, gap_age, expected) in
            [(-30, None, 0), (-200, None, 200), (-30, Some(300), 330), (-900, None, 900)]
        {
            let (mut departures, mut test) = (Departures::default(), TestCx::new(config()));
            test.settings.snapshot_path = Some("snapshot".into());
            let saved =
                Saved { unix_seconds: written, own_services: Some(Vec::new()), gap_age, ..Saved::default() };
            let cx = &mut test.cx();
            departures.handle(Input::Restore, (), cx);
            departures.on_file(FileOwner::Departures.id(0), &Ok(Some(FileContents(encode(&saved)))), cx);

            departures.on_gone("web", &"a".into(), cx.clock.now);
            let (age, _) = departures.last_hosts("web", cx.clock.now).expect("it has departed");
            assert_eq!(age.as_secs(), expected, "written at {written}");
        }
    }

    #[test]
    fn too_many_departures_displace_the_oldest() {
        let (mut departures, mut now) = (Departures::default(), Instant::ORIGIN);
        for number in 0..=SERVICES_MISSED {
            now = now + Duration::from_millis(1);
            departures.on_gone(&number.to_string(), &"a".into(), now);
        }
        let has = |number: usize| departures.services(now).any(|(name, _)| name == number.to_string());
        assert_eq!((has(0), has(SERVICES_MISSED)), (false, true));
    }

    #[test]
    fn hosts_of_the_last_departures_are_saved_in_a_file_that_earlier_releases_read() {
        let mut departures = Departures::default();
        let at = |seconds| Instant::ORIGIN + Duration::from_secs(seconds);
        for (host, seconds) in [("long-ago", 0), ("a", 100), ("b", 110), ("a", 120)] {
            departures.on_gone("web", &host.into(), at(seconds));
        }
        let last_hosts = departures.hosts_to_save(at(120));
        assert_eq!(last_hosts, [("web".to_owned(), vec!["b".into(), "a".into()])]);

        let outages = Outages { departed: vec![("web".to_owned(), 0)], ..Outages::default() };
        let released = file_of(0, &outages);
        let mut saved = Saved { is_established: true, outages, last_hosts, ..Saved::default() };
        let with_hosts = encode(&saved);
        assert!(with_hosts.starts_with(&released));

        saved.own_services = Some(vec!["db".to_owned()]);
        let file = encode(&saved);
        assert_eq!(file, [&with_hosts[..], b"\x00\x01\x02db"].concat());
        let read = decode(&file).expect("it is valid");
        assert_eq!((read.last_hosts, read.own_services), (saved.last_hosts, saved.own_services));
    }

    proptest! {
        #[test]
        fn damaged_file_is_refused_or_bounded(
            entries in prop::collection::btree_map("[a-z]{2,5}", (0..600_u32, any::<bool>()), 0..5),
            damage in prop::collection::vec(any::<(prop::sample::Index, u8)>(), 0..3),
        ) {
            let mut saved = Outages::default();
            for (name, (age, is_undone)) in entries {
                saved.removals.push(Removal { name: name.as_str().into(), age, is_undone });
                saved.departed.push((name, age));
            }
            let mut file = file_of(0, &saved);
            for (index, byte) in &damage {
                *index.get_mut(&mut file) = *byte;
            }
            let once = rewrite(&file);
            prop_assert_eq!(once.as_deref().and_then(rewrite), once);
            prop_assert!(restored(file) == saved || !damage.is_empty());
        }
    }
}

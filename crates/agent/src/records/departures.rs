//! Remembers what the member list no longer shows: services that have lost an instance, and hosts that were removed.
//!
//! A service that was retired stays so when the host with that marker reboots or leaves.
//!
//! Both are kept in `SNAPSHOT.departures`. Invariant: a restart neither clears an entry nor renews it.

use std::collections::{BTreeMap, BTreeSet};

use super::late_departures::{LateDepartures, Testimonies, Verdict};
use super::own_services::OwnServices;
use crate::cx::Cx;
use crate::cx::fanout::Answers;
use crate::cx::faults::Fault;
use crate::cx::part::{Input, Part};
use crate::cx::state_file::{Outcome, StateFile, pause_after};
use serde::{Deserialize, Serialize};
use villein_core::member::{Event, MemberEventKind};
use villein_core::text::Text;
use villein_core::time::{Duration, Instant, earliest};
use villein_core::wire::native;
use villein_model::io::{FileContents, FileId};
use villein_model::limits::{
    ALERT_RECOVERY, CATALOG_SEARCH, CONTACT_GAP, DEPARTURES_WRITE_PAUSE, OUTAGE_HOSTS, OWN_LOSSES_REPORTED,
    PROBLEM_NAMES, SERVICE_MISSED, SERVICES_MISSED,
};
use villein_model::moment::Moment;
use villein_model::outages::{DepartureMemory, Outages, Removal};
use villein_model::presence::Presence;
use villein_model::service::endpoint::is_id;
use villein_model::service::retirement::Retirement;
use villein_model::service::{ServiceName, is_name};

/// First bytes of the file. A [`Saved`] follows in postcard, since 0.8 its [`LastHosts`], and since 0.9 its [`Retirements`] and
/// the names of this host's services. Earlier releases ignore those parts.
const MAGIC: &[u8] = b"villein departures 1\n";

#[derive(Debug, Default)]
pub(crate) struct Departures {
    services: BTreeMap<ServiceName, Departure>,
    /// The services that may have no instance left, and for which no marker has been seen.
    unexplained: BTreeSet<ServiceName>,
    next_search: Instant,
    /// When each host was removed or, with `true`, has returned after that.
    hosts: BTreeMap<Text, (Moment, bool)>,
    /// When this agent will have been in contact with its cluster for [`SERVICE_MISSED`], apart from short gaps.
    established_at: Instant,
    /// The start of the present gap.
    out_of_contact: Option<Moment>,
    is_in_minority: bool,
    late: LateDepartures,
    own_services: OwnServices,
    /// Whether the file of the previous run has been read. Nothing is written before that.
    is_read: bool,
    is_unsaved: bool,
    next_write: Instant,
}

/// When a service has last lost an instance, and where.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Departure {
    at: Moment,
    /// The hosts that have lost one within [`ALERT_RECOVERY`] before that, each with its time, the newest last. Any of them may
    /// have caused the outage. It is empty after an upgrade from 0.7.
    hosts: Vec<(Text, Moment)>,
    /// Whether it may be much older than `at`. It then does not count until other agents have been asked.
    is_unconfirmed: bool,
    /// What a marker has said while the service had no instance.
    retirement: Option<Retirement>,
}

/// The hosts of each [`Departure`], by service.
type LastHosts = Vec<(String, Vec<Text>)>;

/// The services that were retired, each with its age in seconds.
type Retirements = Vec<(String, u32, Retirement)>;

#[derive(Debug, Serialize, Deserialize)]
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
}

impl Departures {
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
    pub(crate) fn on_stall(&mut self, length: Duration) {
        if length > CONTACT_GAP {
            self.late.on_gap();
        }
    }

    /// Whether a departure that is noticed now may be old. `has_past` says that an earlier run has stored instances.
    pub(crate) fn is_catching_up(&self, has_past: bool, now: Instant) -> bool {
        self.is_in_long_gap(now) || self.late.is_catching_up(has_past, now)
    }

    fn is_in_long_gap(&self, now: Instant) -> bool {
        self.out_of_contact.is_some_and(|since| since.age(now) > CONTACT_GAP)
    }

    /// Records that an instance of this service has gone from this host. With `is_late`, that may have been long ago.
    pub(crate) fn on_gone(&mut self, service: &str, host: &Text, is_late: bool, now: Instant) {
        let name = ServiceName(service.to_owned());
        let earlier = self.services.remove(&name);

        // After a departure that still counts, the next one cannot be older.
        let is_unconfirmed = is_late && !earlier.as_ref().is_some_and(|earlier| earlier.counts(now));
        if is_unconfirmed {
            self.late.ask_soon(now);
        }

        let mut hosts = earlier.map_or_default(|earlier| earlier.hosts);
        hosts.retain(|(other, at)| other != host && at.age(now) < ALERT_RECOVERY);
        hosts.push((host.clone(), now.into()));
        hosts.drain(..hosts.len().saturating_sub(PROBLEM_NAMES));

        self.unexplained.insert(name.clone());
        self.services.insert(name, Departure { at: now.into(), hosts, is_unconfirmed, retirement: None });
        keep_newest(&mut self.services, SERVICES_MISSED);
        self.is_unsaved = true;
    }

    /// A service that has other instances needs no question until the next one goes.
    fn ask_about_unconfirmed(&mut self, cx: &mut Cx<'_>) {
        let (mut services, mut hosts) = (Vec::new(), BTreeSet::new());
        let mut is_postponed = false;
        for (name, departure) in &self.services {
            if !departure.is_unconfirmed || cx.services.providers_of(name.0.as_bytes()).next().is_some() {
                continue;
            }

            // A host that boots a little later than this one may be the only one that can tell.
            if departure.hosts.iter().any(|(host, _)| cx.node.awaits(host)) {
                is_postponed = true;
            } else {
                services.push(name.clone());
                hosts.extend(departure.hosts.iter().map(|(host, _)| host));
            }
        }

        self.late.ask(services, hosts, cx);
        if is_postponed {
            self.late.ask_soon(cx.clock.now);
        }
    }

    /// Confirms or drops the departures about which other agents were asked.
    fn on_answers(&mut self, answers: &Answers, cx: &Cx<'_>) {
        let testimonies = Testimonies::read(answers);
        for name in self.late.take_asked() {
            let Some(departure) = self.services.get_mut(&name).filter(|one| one.is_unconfirmed) else {
                continue;
            };
            match testimonies.evaluate(&name, departure.hosts.iter().map(|(host, _)| host)) {
                Verdict::News(age) => {
                    departure.at = departure.at.min(Moment::before(cx.clock.now, age));
                    departure.is_unconfirmed = false;
                }
                Verdict::Outdated => _ = self.services.remove(&name),
            }
            self.is_unsaved = true;
        }
    }

    /// What this agent tells one that asks about a departure.
    pub(crate) fn memory(&self, cx: &Cx<'_>) -> DepartureMemory {
        let own = self.services.iter().filter(|(_, departure)| {
            departure.is_unconfirmed && departure.hosts.iter().any(|(host, _)| **host == *cx.node.name())
        });
        let mut own_losses = self.own_services.lost(cx);
        if let Some(lost) = &mut own_losses {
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
        self.is_in_minority = cx.node.stats().failed >= cx.node.live_nodes();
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
        let Some(Saved {
            unix_seconds: written,
            is_established,
            outages: saved,
            last_hosts,
            retirements,
            own_services,
        }) = file.and_then(decode)
        else {
            return;
        };
        self.own_services.restore(own_services);

        // A clock that was set back must not move entries into the future.
        let downtime = u64::try_from(cx.clock.unix_seconds.saturating_sub(written)).unwrap_or(0);
        let moment = |age: u32| Moment::before(cx.clock.now, Duration::from_secs(downtime + u64::from(age)));
        if is_established && written <= cx.clock.unix_seconds {
            (self.established_at, self.out_of_contact) = (cx.clock.now, Some(moment(0)));
            self.late.on_resumed();
        }
        let mut last_hosts: BTreeMap<String, Vec<Text>> = last_hosts.into_iter().collect();
        for (name, age) in saved.departed {
            let at = moment(age);
            let hosts = last_hosts.remove(&name).into_iter().flatten().map(|host| (host, at)).collect();
            self.unexplained.insert(ServiceName(name.clone()));
            let departure = Departure { at, hosts, is_unconfirmed: false, retirement: None };
            self.services.entry(ServiceName(name)).or_insert(departure);
        }
        for (name, age, why) in retirements {
            let departure = Departure {
                at: moment(age),
                hosts: Vec::new(),
                is_unconfirmed: false,
                retirement: Some(why),
            };
            self.services.entry(ServiceName(name)).or_insert(departure);
        }
        for Removal { name, age, is_undone } in saved.removals {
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
        let counting = self.services.iter().filter(move |(_, departure)| departure.counts(now));
        counting.map(move |(name, departure)| (&*name.0, departure.at.age(now)))
    }

    /// The time since a service has last lost an instance, and the hosts that have lost one at about that time, the last first.
    pub(crate) fn last_hosts(
        &self,
        service: &str,
        now: Instant,
    ) -> Option<(Duration, impl Iterator<Item = &Text>)> {
        let departure = self.services.get(&ServiceName(service.to_owned()))?;
        Some((departure.at.age(now), departure.hosts.iter().rev().map(|(host, _)| host)))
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

    /// Whether this agent has seen all recent departures as they happened. After a downtime, a partition or a stall, it
    /// cannot tell a new one from one that is hours old.
    pub(crate) fn is_established(&self, cx: &Cx<'_>) -> bool {
        self.established_at <= cx.clock.now
            && !self.is_in_long_gap(cx.clock.now)
            && !cx.faults.recent(cx.clock.now).any(|(_, fault)| matches!(fault, Fault::Stalled(_)))
    }

    fn save(&mut self, cx: &mut Cx<'_>) {
        self.is_unsaved = false;
        let (mut outages, is_established) = (self.current(cx), self.is_established(cx));

        let mut retirements = Retirements::new();
        for (name, departure) in &self.services {
            let age = departure.at.age(cx.clock.now);
            match departure.retirement {
                _ if age >= SERVICE_MISSED => {}
                Some(why) => retirements.push((name.0.clone(), seconds(age), why)),
                // The next run could not notice these again, and a lost outage is worse than a false one.
                None if departure.is_unconfirmed => outages.departed.push((name.0.clone(), seconds(age))),
                None => {}
            }
        }

        if outages == Outages::default() && retirements.is_empty() && !is_established {
            self.next_write = cx.clock.now + DEPARTURES_WRITE_PAUSE;
            self.own_services.on_file_removed();
            StateFile::Departures.remove(cx);
        } else {
            let last_hosts = self.hosts_to_save(cx.clock.now);
            let (unix_seconds, own_services) = (cx.clock.unix_seconds, self.own_services.store(cx));
            let file = encode(&Saved {
                unix_seconds,
                is_established,
                outages,
                last_hosts,
                retirements,
                own_services,
            });
            self.next_write = cx.clock.now + pause_after(&file, DEPARTURES_WRITE_PAUSE);
            StateFile::Departures.write(file, cx);
        }
    }

    fn hosts_to_save(&self, now: Instant) -> LastHosts {
        let mut all = Vec::new();
        for (name, Departure { at, hosts, retirement, .. }) in &self.services {
            if at.age(now) < SERVICE_MISSED && retirement.is_none() && !hosts.is_empty() {
                all.push((name.0.clone(), hosts.iter().map(|(host, _)| host.clone()).collect()));
            }
        }
        all
    }
}

impl Part for Departures {
    type Peers<'a> = ();

    #[inline]
    fn handle(&mut self, input: Input<'_>, (): Self::Peers<'_>, cx: &mut Cx<'_>) {
        match input {
            Input::File(id, result) => return self.on_file(id, result, cx),
            Input::Answers(_, answers) => return self.on_answers(answers, cx),
            _ => {}
        }

        if cx.stale.is_some() || self.is_in_minority {
            self.out_of_contact.get_or_insert(cx.clock.now.into());
        } else if self.out_of_contact.take().is_some_and(|since| since.age(cx.clock.now) > CONTACT_GAP) {
            self.established_at = cx.clock.now + SERVICE_MISSED;
            self.late.on_gap();
        }
        if self.is_read && self.own_services.has_outgrown_file(cx) {
            self.is_unsaved = true;
        }

        if matches!(input, Input::Tick) {
            self.search_markers(cx);
        }

        self.late.follow(cx);
        if matches!(input, Input::Tick) && self.late.deadline().is_some_and(|due| due <= cx.clock.now) {
            self.ask_about_unconfirmed(cx);
        }

        match input {
            Input::Restore => {
                self.established_at = cx.clock.now + SERVICE_MISSED;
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
        earliest([self.write_deadline(), self.late.deadline(), search])
    }
}

impl Departure {
    fn counts(&self, now: Instant) -> bool {
        !self.is_unconfirmed && self.at.age(now) < SERVICE_MISSED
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

    let own_services = postcard::from_bytes(rest).ok();
    let own_services =
        own_services.filter(|names: &Vec<String>| names.iter().all(|name| is_id(name.as_bytes())));
    Some(Saved { outages: saved.outages.bounded(), last_hosts, retirements, own_services, ..saved })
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
        encode(&Saved {
            unix_seconds,
            is_established: true,
            outages: outages.clone(),
            last_hosts: Vec::new(),
            retirements: Vec::new(),
            own_services: None,
        })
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
    fn too_many_departures_displace_the_oldest() {
        let (mut departures, mut now) = (Departures::default(), Instant::ORIGIN);
        for number in 0..=SERVICES_MISSED {
            now = now + Duration::from_millis(1);
            departures.on_gone(&number.to_string(), &"a".into(), false, now);
        }
        let has = |number: usize| departures.services(now).any(|(name, _)| name == number.to_string());
        assert_eq!((has(0), has(SERVICES_MISSED)), (false, true));
    }

    #[test]
    fn hosts_of_the_last_departures_are_saved_in_a_file_that_earlier_releases_read() {
        let mut departures = Departures::default();
        let at = |seconds| Instant::ORIGIN + Duration::from_secs(seconds);
        for (host, seconds) in [("long-ago", 0), ("a", 100), ("b", 110), ("a", 120)] {
            departures.on_gone("web", &host.into(), false, at(seconds));
        }
        let last_hosts = departures.hosts_to_save(at(120));
        assert_eq!(last_hosts, [("web".to_owned(), vec!["b".into(), "a".into()])]);

        let outages = Outages { departed: vec![("web".to_owned(), 0)], ..Outages::default() };
        let released = file_of(0, &outages);
        let mut saved = Saved {
            unix_seconds: 0,
            is_established: true,
            outages,
            last_hosts,
            retirements: Vec::new(),
            own_services: None,
        };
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

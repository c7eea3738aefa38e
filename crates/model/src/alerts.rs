//! The alerts that the handlers of `problem` have had, or are to get. The notifying hosts replicate them (alerts.md).
//!
//! Invariant: two ledgers that have merged each other are equal, and a merge never takes a delivery back.

use std::collections::BTreeMap;

use super::problem::{Age, Coding, Problem, ReleasedProblem, Severity};
use crate::limits::{
    ALERT_EFFECTS, ALERT_HOSTS, ALERT_MEMORY, ALERT_SHARED_KEYS, ALERT_TEXT, ALERTS, ALERTS_MAX,
};
use serde::{Deserialize, Serialize};
use villein_core::text::Text;
use villein_core::wire::native;
use xxhash_rust::xxh64::xxh64;

/// Name of the event.
pub const EVENT: &str = "problem";

/// The kind of an alert about the move of a duty.
pub const MOVE: &str = "move";

/// First bytes of the state file. The ledger follows in postcard, and then the details of its alerts, which 0.6 ignores.
const MAGIC: &[u8] = b"villein alerts 1\n";

/// Identifies a list of handlers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group(pub(super) u64);

/// Identifies a problem or a move, the same on every host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AlertId(pub u64);

/// The last news of one problem or move. Agents send and store it, so its fields are frozen.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Alert {
    /// Counts the news with this ID.
    pub sequence: u32,
    /// A bit for each handler that has not had it yet.
    pub unsent: u32,
    pub state: State,
    pub severity: Severity,
    /// When the problem began, and when it came into this state, in seconds since 1970.
    pub began: i64,
    pub time: i64,
    /// How often it has come back soon after its end.
    pub flaps: u8,
    pub kind: String,
    pub subject: String,
    /// Empty for the cluster.
    pub host: Text,
    pub sentence: String,
    pub remedy: String,
    pub effects: Vec<String>,
    /// `None` for a test, and for an alert from release 0.6. Those of a move have no code.
    #[serde(skip)]
    pub details: Option<Details>,
}

/// What release 0.7 adds to an alert. It follows the ledger, in messages and in the file.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Details {
    pub code: String,
    pub name: String,
    pub end: Option<End>,
    /// Whether a handler has had an earlier message since the problem began.
    pub is_announced: bool,
    /// If its author may have been partitioned, the notifying hosts that the author reached, itself included.
    pub side: Vec<Text>,
    pub shared: Option<Shared>,
    /// For a move, the rank of the term that it began, which orders moves whatever the clocks say.
    pub rank: Option<u64>,
}

/// Why an alert has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum End {
    Repaired,
    /// The problem is no longer found, but nothing shows that it was repaired.
    Unobservable,
    Accepted,
}

/// The problems that share one alert.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Shared {
    pub count: u32,
    /// Their hashes, in ascending order.
    pub keys: Vec<u32>,
}

/// One version of an alert.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct News {
    pub id: AlertId,
    pub sequence: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum State {
    Began,
    /// It has another severity.
    Changed,
    Moved,
    Ended,
    Test,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ledger {
    /// When any host first watched, in seconds since 1970. Earlier moves are not reported.
    pub since: Option<i64>,
    alerts: BTreeMap<AlertId, Alert>,
    /// When another ledger last had an undelivered alert that expires as soon as it is delivered.
    #[serde(skip)]
    overdue_at: Option<i64>,
}

/// What two notifying hosts send each other: first the one that surveys, and then the other.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Exchange {
    pub group: Group,
    pub from: Text,
    pub ledger: Ledger,
    /// The number of the delivery that the receiver is to make; in the answer, that of the last one that has ended.
    pub attempt: Option<u64>,
    /// The alerts of that delivery. It travels in the trailer, and is `None` if the message has none.
    #[serde(skip)]
    pub approved: Option<Vec<News>>,
    /// The [digest](Ledger::digest) of the sender's ledger, which is then left out if the receiver has the same. It travels in
    /// the trailer.
    #[serde(skip)]
    pub digest: Option<u64>,
}

impl Group {
    pub fn of<'a>(commands: impl Iterator<Item = &'a [u8]>) -> Option<Group> {
        commands.fold(None, |group: Option<Group>, command| {
            Some(Group(xxh64(command, group.map_or(0, |group| group.0))))
        })
    }
}

impl AlertId {
    pub fn of(parts: &[&[u8]]) -> AlertId {
        AlertId(parts.iter().fold(0, |seed, part| xxh64(part, seed)))
    }
}

impl Details {
    pub fn of(problem: &Problem) -> Details {
        Details { code: problem.code_text().to_owned(), name: problem.name.clone(), ..Details::default() }
    }
}

impl Shared {
    pub fn has(&self, key: u32) -> bool {
        self.keys.binary_search(&key).is_ok()
    }
}

impl Alert {
    pub fn is_open(&self) -> bool {
        matches!(self.state, State::Began | State::Changed)
    }

    /// Whether it is open or undelivered, and so must be kept.
    pub fn is_live(&self) -> bool {
        self.is_open() || self.unsent != 0
    }

    /// Whether it is undelivered, and its author may have been partitioned.
    pub fn is_provisional(&self) -> bool {
        self.unsent != 0 && self.details.as_ref().is_some_and(|details| !details.side.is_empty())
    }

    /// Whether one of these handlers has heard of the problem since it began.
    pub fn is_announced(&self, handlers: u32) -> bool {
        let has_predecessor =
            self.details.as_ref().map_or(self.state != State::Began, |details| details.is_announced);
        has_predecessor || self.unsent & handlers != handlers
    }

    /// `None` unless it has ended. Release 0.6 knows only one kind of end.
    pub fn end(&self) -> Option<End> {
        let end = self.details.as_ref().and_then(|details| details.end);
        (self.state == State::Ended).then_some(end.unwrap_or(End::Repaired))
    }

    pub fn shared(&self) -> Option<&Shared> {
        self.details.as_ref()?.shared.as_ref()
    }

    /// The problem that it reports, for its code and subject.
    pub fn problem(&self) -> Problem {
        let released = ReleasedProblem {
            severity: self.severity,
            kind: self.kind.clone(),
            subject: self.subject.clone(),
            what: self.sentence.clone(),
            why: String::new(),
            remedy: self.remedy.clone(),
            age: Age::Unknown,
        };
        let coding = |details: &Details| Coding {
            code: details.code.clone(),
            name: details.name.clone(),
            ..Coding::default()
        };
        released.decode(self.details.as_ref().map(coding))
    }

    fn is_obsolete(&self, unix_seconds: i64) -> bool {
        self.unsent == 0 && self.is_old(unix_seconds)
    }

    fn is_old(&self, unix_seconds: i64) -> bool {
        !self.is_open() && self.time.abs_diff(unix_seconds) >= ALERT_MEMORY.as_secs()
    }

    /// Orders the versions of one alert. Details outlast a pass through 0.6, and a confirmed alert replaces a provisional one.
    fn precedence(&self) -> (u32, State, Option<bool>, &Alert) {
        (self.sequence, self.state, self.details.as_ref().map(|details| details.side.is_empty()), self)
    }

    /// Its texts as one line each, and everything within its limit.
    fn bounded(mut self) -> Alert {
        let one_line = |text: &mut String| {
            *text = crate::text::escape::line(text.as_bytes()).into_owned();
            text.truncate(text.floor_char_boundary(ALERT_TEXT));
        };
        let name = |host: &mut Text| *host = host[..host.len().min(villein_core::limits::NAME)].into();

        self.effects.truncate(ALERT_EFFECTS);
        let texts = [&mut self.kind, &mut self.subject, &mut self.sentence, &mut self.remedy];
        texts.into_iter().chain(&mut self.effects).for_each(one_line);
        name(&mut self.host);

        if let Some(details) = &mut self.details {
            one_line(&mut details.code);
            details.name.truncate(details.name.floor_char_boundary(ALERT_TEXT));
            details.side.truncate(ALERT_HOSTS);
            details.side.iter_mut().for_each(name);
            if let Some(shared) = &mut details.shared {
                shared.keys.truncate(ALERT_SHARED_KEYS);
            }
        }
        self
    }
}

impl Ledger {
    pub fn get(&self, id: AlertId) -> Option<&Alert> {
        self.alerts.get(&id)
    }

    pub fn iter(&self) -> impl Iterator<Item = (AlertId, &Alert)> {
        self.alerts.iter().map(|(id, alert)| (*id, alert))
    }

    pub fn is_empty(&self) -> bool {
        self.alerts.is_empty()
    }

    /// The alert with this version, unless a later one has replaced it.
    pub fn current(&self, news: News) -> Option<&Alert> {
        self.get(news.id).filter(|alert| alert.sequence == news.sequence)
    }

    /// The alerts that one of these handlers has not had.
    pub fn unsent(&self, handlers: u32) -> impl Iterator<Item = (AlertId, &Alert)> {
        self.iter().filter(move |(_, alert)| alert.unsent & handlers != 0)
    }

    pub fn has_provisional(&self) -> bool {
        self.alerts.values().any(Alert::is_provisional)
    }

    /// Marks the undelivered alerts since this time as provisional.
    pub fn make_provisional(&mut self, since: i64, side: &[Text]) {
        let recent = self.alerts.values_mut().filter(|alert| alert.unsent != 0 && alert.time >= since);
        for details in recent.filter_map(|alert| alert.details.as_mut()) {
            details.side = side.to_vec();
        }
    }

    pub fn take_provisional(&mut self) -> Vec<(AlertId, Alert)> {
        self.alerts.extract_if(.., |_, alert| alert.is_provisional()).collect::<Vec<_>>()
    }

    /// Adds news, unless later ones are known.
    pub fn put(&mut self, id: AlertId, alert: Alert) {
        let mut alert = alert.bounded();
        if let Some(mut known) = self.alerts.remove(&id) {
            if known.sequence == alert.sequence {
                known.unsent &= alert.unsent;
                alert.unsent = known.unsent;
            }
            if known.precedence() > alert.precedence() {
                alert = known;
            }
        }
        self.alerts.insert(id, alert);
        self.trim();
    }

    /// Drops the least important alert of a ledger that is too large.
    fn trim(&mut self) {
        if self.alerts.len() <= ALERTS {
            return;
        }

        // A move that is forgotten too early would be reported again.
        let is_needed = |alert: &Alert| alert.is_live() || alert.state == State::Moved;
        let worth = |(id, alert): &(AlertId, &Alert)| {
            (alert.unsent != 0, alert.is_open(), is_needed(alert), alert.time, *id)
        };
        let least = self
            .iter()
            .min_by_key(worth)
            .filter(|(_, alert)| !is_needed(alert) || self.alerts.len() > ALERTS_MAX);
        if let Some((id, _)) = least {
            self.alerts.remove(&id);
        }
    }

    /// Records that these handlers have had this version of an alert.
    pub fn confirm(&mut self, news: News, handlers: u32) {
        if let Some(alert) = self.alerts.get_mut(&news.id).filter(|alert| alert.sequence == news.sequence) {
            alert.unsent &= !handlers;
        }
    }

    /// The details of all alerts, in the order of their IDs.
    pub(super) fn details(&self) -> Vec<Option<Details>> {
        self.alerts.values().map(|alert| alert.details.clone()).collect()
    }

    pub(super) fn restore_details(&mut self, all: Vec<Option<Details>>) {
        for (alert, details) in self.alerts.values_mut().zip(all) {
            alert.details = details;
        }
    }

    pub fn merge(&mut self, mut other: Ledger, unix_seconds: i64) {
        if other.has_overdue(unix_seconds) {
            self.overdue_at = Some(unix_seconds);
        }

        // A sequence begins anew once its end is forgotten, and that end must not override it. But it confirms its own delivery.
        let is_kept = |id: &AlertId, alert: &Alert, beside: &Ledger| {
            !alert.is_obsolete(unix_seconds) || beside.get(*id).is_some_and(|known| known.time <= alert.time)
        };
        other.alerts.retain(|id, alert| is_kept(id, alert, self));
        self.alerts.retain(|id, alert| other.get(*id).is_none() || is_kept(id, alert, &other));

        self.since = self.since.into_iter().chain(other.since).min();
        other.alerts.into_iter().take(ALERTS_MAX).for_each(|(id, alert)| self.put(id, alert));
        self.expire(unix_seconds);
    }

    /// Has the effect of a merge with an equal ledger.
    pub fn merge_equal(&mut self, unix_seconds: i64) {
        if self.has_overdue(unix_seconds) {
            self.overdue_at = Some(unix_seconds);
        }
        self.expire(unix_seconds);
    }

    fn has_overdue(&self, unix_seconds: i64) -> bool {
        self.alerts.values().any(|alert| alert.unsent != 0 && alert.is_old(unix_seconds))
    }

    /// Equal for equal ledgers.
    pub fn digest(&self) -> u64 {
        xxh64(&self.encode(), 0)
    }

    pub fn expire(&mut self, unix_seconds: i64) {
        // A host that has not heard of a delivery would bring the alert back, to be sent again and again.
        if self.overdue_at.is_none_or(|at| at.abs_diff(unix_seconds) >= ALERT_MEMORY.as_secs()) {
            self.alerts.retain(|_, alert| !alert.is_obsolete(unix_seconds));
        }
    }

    /// Contents of the state file.
    pub fn encode(&self) -> Vec<u8> {
        let mut file = MAGIC.to_vec();
        native::append(self, &mut file);
        if self.alerts.values().any(|alert| alert.details.is_some()) {
            native::append(&self.alerts.values().map(|alert| &alert.details).collect::<Vec<_>>(), &mut file);
        }
        file
    }

    pub fn decode(file: &[u8]) -> Option<Ledger> {
        let (mut ledger, rest) = postcard::take_from_bytes::<Ledger>(file.strip_prefix(MAGIC)?).ok()?;
        ledger.restore_details(postcard::from_bytes(rest).unwrap_or_default());
        Some(ledger)
    }
}

/// Decodes a stored ledger and encodes it again, for the fuzzer. `None` if the file is damaged.
pub fn rewrite(file: &[u8]) -> Option<Vec<u8>> {
    let mut ledger = Ledger::default();
    ledger.merge(Ledger::decode(file)?, 0);
    Some(ledger.encode())
}

#[cfg(test)]
mod tests {
    use super::*;
    use villein_core::rng::Rng;

    fn random(rng: &mut Rng) -> Ledger {
        let mut ledger = Ledger { since: Some(rng.below(9) as i64), ..Ledger::default() };
        for _ in 0..rng.below(6) {
            let alert = Alert {
                sequence: rng.below(3) as u32,
                unsent: rng.below(4) as u32,
                state: [State::Began, State::Ended][rng.below(2)],
                severity: Severity::Warning,
                began: 0,
                time: rng.below(3) as i64,
                flaps: 0,
                kind: "file".to_owned(),
                subject: String::new(),
                host: "a".into(),
                sentence: "two\nlines".to_owned(),
                remedy: String::new(),
                effects: Vec::new(),
                details: (rng.below(3) > 0).then(|| Details {
                    code: "file-failing".to_owned(),
                    side: vec!["a".into(); rng.below(2)],
                    shared: (rng.below(2) > 0).then(|| Shared { count: 2, keys: vec![1, 2] }),
                    ..Details::default()
                }),
            };
            ledger.put(AlertId(rng.below(4) as u64), alert);
        }
        ledger
    }

    #[test]
    fn order_of_merges_makes_no_difference() {
        let rng = &mut Rng::new([1; 32]);
        for _ in 0..500 {
            let all = [random(rng), random(rng), random(rng)];
            let merged = |order: [usize; 3]| {
                let mut ledger = Ledger::default();
                for at in order {
                    ledger.merge(all[at].clone(), 0);
                }
                ledger
            };
            assert_eq!(merged([0, 1, 2]), merged([2, 0, 1]));
        }
    }

    #[test]
    fn alert_that_is_delivered_hours_late_is_not_repeated() {
        let rng = &mut Rng::new([3; 32]);
        let now = 2 * ALERT_MEMORY.as_secs() as i64;
        for _ in 0..50 {
            let mut other = random(rng);
            let mut watch = Ledger::default();
            watch.merge(other.clone(), now);
            for (id, alert) in other.iter() {
                watch.confirm(News { id, sequence: alert.sequence }, u32::MAX);
            }

            watch.expire(now);
            watch.merge(other.clone(), now);
            other.merge(watch.clone(), now);
            assert_eq!(watch.unsent(u32::MAX).chain(other.unsent(u32::MAX)).count(), 0);

            watch.expire(2 * now);
            assert!(watch.iter().all(|(_, alert)| alert.is_open()));
        }
    }

    #[test]
    fn damaged_file_is_rejected_or_stable() {
        let rng = &mut Rng::new([2; 32]);
        for _ in 0..2000 {
            let mut file = random(rng).encode();
            assert_eq!(rewrite(&file).as_ref(), Some(&file));
            let at = rng.below(file.len());
            file[at] = rng.u64() as u8;
            if let Some(again) = rewrite(&file) {
                assert_eq!(rewrite(&again), Some(again));
            }
        }
    }
}

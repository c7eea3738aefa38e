//! The alerts that the handlers of `problem` have had, or are to get. The notifying hosts replicate them (alerts.md).
//!
//! Invariant: two ledgers that have merged each other are equal, and a merge never takes a delivery back.

use super::problem::Severity;
use crate::limits::{ALERT_EFFECTS, ALERT_MEMORY, ALERT_TEXT, ALERTS};
use serde::{Deserialize, Serialize};
use villein_core::internal::catalog::{Definition, Instance};
use villein_core::member::Tags;
use villein_core::text::Text;
use villein_sorted::internal::SortedMap;
use xxhash_rust::xxh64::xxh64;

/// Name of the event.
pub(crate) const EVENT: &str = "problem";

/// First bytes of the state file. The ledger follows in postcard.
const MAGIC: &[u8] = b"villein alerts 1\n";

/// Identifies a list of handlers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Group(u64);

/// Identifies a problem or a move, the same on every host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct AlertId(pub(crate) u64);

/// The last news of one problem or move. Agents send and store it, so a new field needs a new format.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Alert {
    /// Counts the news with this ID.
    pub(crate) sequence: u32,
    /// A bit for each handler that has not had it yet.
    pub(crate) unsent: u32,
    pub(crate) state: State,
    pub(crate) severity: Severity,
    /// When the problem began, and when it came into this state, in seconds since 1970.
    pub(crate) began: i64,
    pub(crate) time: i64,
    /// How often it has come back soon after its end.
    pub(crate) flaps: u8,
    pub(crate) kind: String,
    pub(crate) subject: String,
    /// Empty for the cluster.
    pub(crate) host: Text,
    pub(crate) sentence: String,
    pub(crate) remedy: String,
    pub(crate) effects: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum State {
    Began,
    /// It has another severity.
    Changed,
    Moved,
    Ended,
    Test,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ledger {
    /// When any host first watched, in seconds since 1970. Earlier moves are not reported.
    pub(crate) since: Option<i64>,
    alerts: SortedMap<AlertId, Alert>,
}

/// What two notifying hosts send each other: first the one that surveys, and then the other.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Exchange {
    pub(crate) group: Group,
    pub(crate) from: Text,
    pub(crate) ledger: Ledger,
    /// The number of the delivery that the receiver is to make; in the answer, that of the last one that has ended.
    pub(crate) attempt: Option<u64>,
}

impl Group {
    pub(crate) fn of<'a>(commands: impl Iterator<Item = &'a [u8]>) -> Option<Group> {
        commands.fold(None, |group: Option<Group>, command| {
            Some(Group(xxh64(command, group.map_or(0, |group| group.0))))
        })
    }

    /// The entry in a host's list which says that it has these handlers. It is no valid instance, so all consumers skip it.
    pub(crate) fn marker(self) -> Instance {
        Instance {
            id: format!("~{EVENT}:{:016x}", self.0).into(),
            definition: Definition::new(EVENT.as_bytes(), &Tags::new()),
            address: None,
            port: 0,
            state: b'n',
        }
    }
}

impl AlertId {
    pub(crate) fn of(parts: &[&[u8]]) -> AlertId {
        AlertId(parts.iter().fold(0, |seed, part| xxh64(part, seed)))
    }
}

impl Alert {
    pub(crate) fn is_open(&self) -> bool {
        matches!(self.state, State::Began | State::Changed)
    }

    fn is_obsolete(&self, unix_seconds: i64) -> bool {
        !self.is_open() && self.unsent == 0 && self.time.abs_diff(unix_seconds) >= ALERT_MEMORY.as_secs()
    }

    /// Its texts as one line each, within their limit.
    fn bounded(mut self) -> Alert {
        self.effects.truncate(ALERT_EFFECTS);
        let texts = [&mut self.kind, &mut self.subject, &mut self.sentence, &mut self.remedy];
        for text in texts.into_iter().chain(&mut self.effects) {
            *text = crate::text::escape::line(text.as_bytes()).into_owned();
            text.truncate(text.floor_char_boundary(ALERT_TEXT));
        }
        self.host = self.host[..self.host.len().min(villein_core::limits::NAME)].into();
        self
    }
}

impl Ledger {
    pub(crate) fn get(&self, id: AlertId) -> Option<&Alert> {
        self.alerts.get(&id)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (AlertId, &Alert)> {
        self.alerts.iter().map(|(id, alert)| (*id, alert))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.alerts.is_empty()
    }

    /// Whether a new alert can be added. One that is over and delivered makes room.
    pub(crate) fn has_room(&self) -> bool {
        self.alerts.len() < ALERTS || self.alerts.values().any(|alert| !alert.is_open() && alert.unsent == 0)
    }

    /// Whether one of these handlers has not had an alert.
    pub(crate) fn has_unsent(&self, handlers: u32) -> bool {
        self.alerts.values().any(|alert| alert.unsent & handlers != 0)
    }

    /// Adds news, unless later ones are known.
    pub(crate) fn put(&mut self, id: AlertId, alert: Alert) {
        let mut alert = alert.bounded();
        if let Some(known) = self.alerts.remove(&id) {
            let unsent = (known.sequence == alert.sequence).then_some(known.unsent & alert.unsent);
            let [known, new] =
                [known, alert].map(|one| Alert { unsent: unsent.unwrap_or(one.unsent), ..one });
            alert = known.max(new);
        }
        self.alerts.insert(id, alert);
        if self.alerts.len() > ALERTS {
            let worth =
                |(id, alert): &(AlertId, &Alert)| (alert.is_open() || alert.unsent != 0, alert.time, *id);
            let least = self.iter().min_by_key(worth).map(|(id, _)| id);
            self.alerts.retain(|id, _| Some(*id) != least);
        }
    }

    /// Records that these handlers have had the news with this number.
    pub(crate) fn confirm(&mut self, id: AlertId, sequence: u32, handlers: u32) {
        if let Some(alert) = self.alerts.get_mut(&id).filter(|alert| alert.sequence == sequence) {
            alert.unsent &= !handlers;
        }
    }

    pub(crate) fn merge(&mut self, mut other: Ledger, unix_seconds: i64) {
        // A sequence begins anew once its end is forgotten, and that end must not override it.
        other.expire(unix_seconds);
        self.expire(unix_seconds);
        self.since = self.since.into_iter().chain(other.since).min();
        other.alerts.into_iter().take(ALERTS).for_each(|(id, alert)| self.put(id, alert));
    }

    pub(crate) fn expire(&mut self, unix_seconds: i64) {
        self.alerts.retain(|_, alert| !alert.is_obsolete(unix_seconds));
    }

    /// Contents of the state file.
    pub(crate) fn encode(&self) -> Vec<u8> {
        postcard::to_extend(self, MAGIC.to_vec()).expect("a vector has room")
    }

    pub(crate) fn decode(file: &[u8]) -> Option<Ledger> {
        postcard::from_bytes(file.strip_prefix(MAGIC)?).ok()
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

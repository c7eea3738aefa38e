//! This agent's evidence about failures: who suspected which member, on what grounds, and with what outcome.
//!
//! The journal is built from the node's notes and from packet arrival times, and covers one day. Invariant: a member's traces
//! are in chronological order, and their number is bounded.

use crate::limits::{WHY_DAY, WHY_HEARD};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use villein_core::member::Absence;
use villein_core::note::Note;
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};
use villein_model::moment::Moment;
use villein_model::peer::Observation;
use villein_model::problem::listed;
use villein_model::text::time::span;

/// Members of which the journal of failures keeps traces: all of a cluster that falls apart, unless it is very large. With
/// names of ordinary length and all traces these are 3 MiB.
const WHY_MEMBERS: usize = 1024;

/// Traces of one member: those of several failures.
const WHY_TRACES: usize = 32;

/// Failures of one member in a day that are counted. A host that has so many needs no exact number.
const WHY_FAILURES: usize = 100;

/// Age of a packet that still shows from which port an agent sends. Each agent pings somebody every second.
const WHY_RECENT: Duration = Duration::from_mins(5);

/// Time between the failure of a member and its return in which no agent is restarted, so that it was there all the time.
const WHY_RESTART: Duration = Duration::from_millis(500);

/// Time that an agent may need from the first failure in a partition to its conclusion that it is partitioned.
const WHY_PARTITION: Duration = Duration::from_mins(5);

/// Something that an agent saw of a member, or heard of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Trace {
    pub(crate) at: Moment,
    /// Node that saw it.
    pub(crate) by: Text,
    pub(crate) what: Observation,
}

/// All traces of one day.
#[derive(Debug)]
pub(crate) struct Journal {
    /// Name of this node.
    me: Text,
    members: BTreeMap<Text, Record>,
    /// Time of the last packet from each address.
    heard: BTreeMap<SocketAddr, Instant>,
    /// Whether a failure has been counted since the last partition was taken into account.
    pub(crate) has_new_failures: bool,
}

/// Traces of one member.
#[derive(Debug, Default)]
struct Record {
    traces: VecDeque<Trace>,
    /// Times at which it was marked as failed.
    failures: VecDeque<Moment>,
}

/// The traces of one member for the history file, with times of the type `T`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SavedRecord<T> {
    node: Text,
    traces: Vec<(T, Text, Observation)>,
    failures: Vec<T>,
}

impl<T> SavedRecord<T> {
    pub(crate) fn map_times<U>(self, map: impl Fn(T) -> U) -> SavedRecord<U> {
        SavedRecord {
            node: self.node,
            traces: self.traces.into_iter().map(|(at, by, what)| (map(at), by, what)).collect(),
            failures: self.failures.into_iter().map(map).collect(),
        }
    }
}

impl Record {
    fn is_recent(&self, now: Instant) -> bool {
        self.traces.back().is_some_and(|trace| trace.at.age(now) < WHY_DAY)
    }

    /// Traces since the member was last there again.
    fn open(&self) -> impl Iterator<Item = &Trace> {
        self.traces.iter().rev().take_while(|trace| trace.what != Observation::Back)
    }

    fn add(&mut self, trace: Trace) {
        let is_same = |known: &Trace| known.by == trace.by && known.what == trace.what;
        let is_known = match trace.what {
            Observation::Back => !self.open().any(|known| known.what.accuses()),
            // A node's own evidence says more than its gossip.
            Observation::Accused | Observation::Told => {
                self.open().any(|known| known.by == trace.by && known.what.accuses())
            }
            // This can go on for long, and the last time counts.
            Observation::OnlyTcp | Observation::Relayed => {
                self.traces.retain(|known| !is_same(known));
                false
            }
            _ => self.open().any(is_same),
        };
        if is_known {
            return;
        }
        if trace.what == Observation::CalledFailed {
            self.failures.push_back(trace.at);
            self.failures.drain(..self.failures.len().saturating_sub(WHY_FAILURES));
        }
        self.traces.push_back(trace);
        self.traces.drain(..self.traces.len().saturating_sub(WHY_TRACES));
    }

    /// Traces of the last failure and of what came after it; if there was none, of the last suspicion.
    fn latest(&self) -> impl Iterator<Item = &Trace> {
        let last = |is_it: fn(Observation) -> bool| self.traces.iter().rposition(|trace| is_it(trace.what));
        let anchor =
            last(|what| what == Observation::CalledFailed).or_else(|| last(|what| what != Observation::Back));
        let before = self.traces.iter().take(anchor.unwrap_or(0));
        let begin = before.rev().position(|trace| trace.what == Observation::Back);
        self.traces.iter().skip(begin.map_or(0, |distance| anchor.unwrap_or(0) - distance))
    }

    /// Nodes that alone suspected this member although others reached it: it was there again without having failed, or so
    /// soon that its agent cannot have been restarted.
    fn wrong_accusers(&self) -> BTreeSet<&Text> {
        let (mut wrong, mut accusers, mut failed) = (BTreeSet::new(), BTreeSet::new(), None);
        for Trace { at, by, what } in &self.traces {
            match what {
                Observation::Back => {
                    let is_back_soon = failed.take().is_none_or(|failed| at.since(failed) < WHY_RESTART);
                    if is_back_soon && accusers.len() == 1 {
                        wrong.extend(std::mem::take(&mut accusers));
                    }
                    accusers.clear();
                }
                Observation::CalledFailed => failed = Some(*at),
                Observation::Accused | Observation::Silent | Observation::Refusing => {
                    accusers.insert(by);
                }
                _ => {}
            }
        }
        wrong
    }

    fn accusers(&self) -> BTreeSet<&Text> {
        let accuses =
            |what| matches!(what, Observation::Accused | Observation::Silent | Observation::Refusing);
        self.traces.iter().filter(|trace| accuses(trace.what)).map(|trace| &trace.by).collect()
    }
}

/// A member that stands out, with the other members that are the reason.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Outlier {
    pub(crate) node: Text,
    /// Members that it suspected although others reached them.
    pub(crate) accused: Vec<Text>,
    /// Members that suspected it.
    pub(crate) accusers: Vec<Text>,
    pub(crate) failures: usize,
}

impl Journal {
    pub(crate) fn new(me: Text) -> Journal {
        Journal { me, members: BTreeMap::new(), heard: BTreeMap::new(), has_new_failures: false }
    }

    /// Records that a packet came from this address.
    pub(crate) fn hear(&mut self, from: SocketAddr, now: Instant) {
        // More addresses than this are made up, unless the cluster is as large as a node can know.
        if self.heard.len() >= WHY_HEARD && !self.heard.contains_key(&from) {
            self.heard.clear();
        }
        self.heard.insert(from, now);
    }

    /// Time of the last packet from this address.
    pub(crate) fn heard(&self, from: SocketAddr) -> Option<Instant> {
        self.heard.get(&from).copied()
    }

    /// Another port of the same host, from which a packet came lately. Hosts with several agents have no single answer.
    pub(crate) fn other_port(&self, addr: SocketAddr, now: Instant) -> Option<SocketAddr> {
        let [first, last] = [0, u16::MAX].map(|port| SocketAddr::new(addr.ip(), port));
        let recent = self.heard.range(first..=last).filter(|(_, at)| now.since(**at) < WHY_RECENT);
        let mut ports = recent.map(|(from, _)| *from);
        ports.next().filter(|from| from.port() != addr.port() && ports.next().is_none())
    }

    /// Records a note of the node, if it is about a failure. `absence` tells of members that have said why they go: it
    /// is no failure that they do not answer.
    pub(crate) fn on_note(&mut self, note: &Note, absence: impl Fn(&[u8]) -> Option<Absence>, now: Instant) {
        let me = self.me.clone();
        let (node, by, what) = match note {
            Note::FoundSilent { node } => (node, &me, Observation::Silent),
            Note::FoundRefusing { node } => (node, &me, Observation::Refusing),
            Note::ProbeOnlyTcp { node } => (node, &me, Observation::OnlyTcp),
            Note::ProbeRelayed { node } => (node, &me, Observation::Relayed),
            Note::Suspected { node, from } | Note::SuspicionConfirmed { node, from } if *from == me => {
                (node, from, Observation::Told)
            }
            Note::Suspected { node, from } | Note::SuspicionConfirmed { node, from } => {
                (node, from, Observation::Accused)
            }
            Note::CalledDead { node, from } => (node, from, Observation::CalledFailed),
            Note::SuspicionRefuted { node } => (node, node, Observation::Back),
            Note::MemberFailed { name, .. } if absence(name).is_some() => {
                (name, &me, Observation::CalledFailed)
            }
            Note::MemberJoined { name, .. } | Note::MemberRestarted { name }
                if self.members.contains_key(name) =>
            {
                (name, name, Observation::Back)
            }
            _ => return,
        };
        if what != Observation::Back && matches!(absence(node), Some(Absence::Restarting | Absence::Away)) {
            return;
        }
        if !self.members.contains_key(node) {
            self.make_room(now);
        }
        let trace = Trace { at: now.into(), by: by.clone(), what };
        self.members.entry(node.clone()).or_default().add(trace);
        self.has_new_failures |= what == Observation::CalledFailed;
    }

    /// This agent is partitioned, so its recent, ongoing failures of members say nothing about them. It stops counting those.
    pub(crate) fn on_partitioned(&mut self, now: Instant) {
        self.has_new_failures = false;
        for record in self.members.values_mut() {
            let lasting = record.open().filter(|trace| trace.what == Observation::CalledFailed);
            let recent: Vec<Moment> =
                lasting.map(|trace| trace.at).filter(|at| at.age(now) < WHY_PARTITION).collect();
            record.failures.retain(|at| !recent.contains(at));
        }
    }

    /// The members that have traces of the last day.
    pub(crate) fn save(&self, now: Instant) -> impl Iterator<Item = SavedRecord<Moment>> {
        self.members.iter().filter(move |(_, record)| record.is_recent(now)).map(|(node, record)| {
            SavedRecord {
                node: node.clone(),
                traces: record.traces.iter().map(|trace| (trace.at, trace.by.clone(), trace.what)).collect(),
                failures: record.failures.iter().copied().collect(),
            }
        })
    }

    /// Puts the traces of earlier runs before those of this one.
    pub(crate) fn restore(
        &mut self,
        saved: impl Iterator<Item = SavedRecord<Moment>>,
        is_alive: impl Fn(&Text) -> bool,
        now: Instant,
    ) {
        for SavedRecord { node, traces, failures } in saved.take(WHY_MEMBERS) {
            let traces = traces.into_iter().map(|(at, by, what)| Trace { at, by, what });
            let mut record = Record { traces: traces.collect(), failures: failures.into() };
            record.traces.drain(..record.traces.len().saturating_sub(WHY_TRACES));
            record.failures.drain(..record.failures.len().saturating_sub(WHY_FAILURES));
            match self.members.remove(&node) {
                Some(newer) => newer.traces.into_iter().for_each(|trace| record.add(trace)),
                // The note of its return may have come before the file was read.
                None if is_alive(&node) => {
                    record.add(Trace { at: now.into(), by: node.clone(), what: Observation::Back });
                }
                None => {}
            }
            self.make_room(now);
            self.members.insert(node, record);
        }
    }

    /// Forgets what is older than a day, and the member of the oldest last trace if there are too many.
    fn make_room(&mut self, now: Instant) {
        if self.members.len() < WHY_MEMBERS {
            return;
        }
        let last = |record: &Record| record.traces.back().map(|trace| trace.at);
        self.members.retain(|_, record| record.is_recent(now));
        let oldest = self.members.iter().min_by_key(|(_, record)| last(record)).map(|(name, _)| name.clone());
        if self.members.len() >= WHY_MEMBERS
            && let Some(oldest) = oldest
        {
            self.members.remove(&oldest);
        }
    }

    /// Traces of the last failure of a member that is announced at `addr`, and of what came after it.
    pub(crate) fn recall(&self, node: &[u8], addr: Option<SocketAddr>, now: Instant) -> Vec<Trace> {
        let heard = addr.and_then(|addr| self.heard(addr));
        let heard = heard.map(|at| Trace { at: at.into(), by: self.me.clone(), what: Observation::Heard });
        let known = self.members.get(node).into_iter().flat_map(Record::latest).cloned();
        known.chain(heard).filter(|trace| trace.at.age(now) < WHY_DAY).collect()
    }

    /// Number of times that a member was marked as failed in the last day.
    pub(crate) fn failures(&self, node: &[u8], now: Instant) -> usize {
        self.failure_times(node, now).count()
    }

    /// The members with at least so many recorded failures, of any age.
    pub(crate) fn failed_at_least(&self, times: usize) -> impl Iterator<Item = &Text> {
        self.members.iter().filter(move |(_, record)| record.failures.len() >= times).map(|(name, _)| name)
    }

    /// Time since each of these failures, the first one first.
    pub(crate) fn failure_times(
        &self,
        node: &[u8],
        now: Instant,
    ) -> impl Iterator<Item = Duration> + use<'_> {
        let failures = self.members.get(node).into_iter().flat_map(|record| &record.failures);
        failures.map(move |at| at.age(now)).filter(|ago| *ago < WHY_DAY)
    }

    /// Evidence of the present failure of a member, in a few words; empty if this agent has seen nothing.
    pub(crate) fn evidence(&self, node: &[u8]) -> String {
        let open = || self.members.get(node).into_iter().flat_map(Record::open);
        let accuses = |trace: &&Trace| trace.what.accuses() && trace.what != Observation::Told;
        let accusers: BTreeSet<Text> = open().filter(accuses).map(|trace| trace.by.clone()).collect();
        match () {
            () if open().any(|trace| trace.what == Observation::Refusing) => {
                "the host is up, but its gossip port is closed".to_owned()
            }
            () if accusers.is_empty() => String::new(),
            () => format!("unreachable from {}", listed(&Vec::from_iter(accusers))),
        }
    }

    /// Members of which at least `many` others were suspected although they were there, or that at least `many` suspected.
    pub(crate) fn outliers(&self, many: usize, now: Instant) -> Vec<Outlier> {
        let recent = || self.members.iter().filter(|(_, record)| record.is_recent(now));
        let mut accused: BTreeMap<&Text, Vec<Text>> = BTreeMap::new();
        for (node, record) in recent() {
            for accuser in record.wrong_accusers() {
                accused.entry(accuser).or_default().push(node.clone());
            }
        }
        let names: BTreeSet<&Text> = accused.keys().copied().chain(recent().map(|(name, _)| name)).collect();
        let all = names.into_iter().map(|node| Outlier {
            node: node.clone(),
            accused: accused.get(node).filter(|nodes| nodes.len() >= many).cloned().unwrap_or_default(),
            accusers: self.members.get(node).map(Record::accusers).into_iter().flatten().cloned().collect(),
            failures: self.failures(node, now),
        });
        all.filter(|one| !one.accused.is_empty() || one.accusers.len() >= many || one.failures > 0).collect()
    }

    /// The node that noticed the present failure of a member, and its evidence, for the log.
    pub(crate) fn describe(&self, node: &Text, addr: SocketAddr, now: Instant) -> String {
        let traces: Vec<&Trace> = self.members.get(node).map_or_default(|record| record.open().collect());
        let accusers: Vec<String> = traces
            .iter()
            .rev()
            .filter(|trace| {
                trace.what.accuses() && !matches!(trace.what, Observation::CalledFailed | Observation::Told)
            })
            .map(|trace| trace.by.to_string())
            .collect();
        let who = match &accusers[..] {
            [] => match traces.iter().find(|trace| trace.what == Observation::CalledFailed) {
                Some(trace) => format!("reported by {}", trace.by),
                None => "reported by another member".to_owned(),
            },
            [first] => format!("detected by {first}"),
            [first, others @ ..] => format!("detected by {first}, confirmed by {}", others.join(" and ")),
        };
        let own = traces.iter().find(|trace| trace.by == self.me && trace.what.is_found());
        let what = match own.map(|trace| trace.what) {
            Some(Observation::Refusing) => "; its gossip port is closed",
            Some(_) => "; it does not respond to this agent's pings",
            None => "",
        };
        let heard = self.heard(addr).map(|at| format!("; last packet received {} ago", span(now.since(at))));
        format!("{who}{what}{}", heard.unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(milliseconds: u64) -> Instant {
        Instant::ORIGIN + Duration::from_millis(milliseconds)
    }

    fn suspected(node: &str, from: &str) -> Note {
        Note::Suspected { node: node.into(), from: from.into() }
    }

    fn dead(node: &str, from: &str) -> Note {
        Note::CalledDead { node: node.into(), from: from.into() }
    }

    fn back(node: &str) -> Note {
        Note::SuspicionRefuted { node: node.into() }
    }

    fn journal(notes: &[(u64, Note)]) -> Journal {
        let mut journal = Journal::new("me".into());
        for (time, note) in notes {
            journal.on_note(note, |_| None, at(*time));
        }
        journal
    }

    fn recalled(journal: &Journal, node: &str) -> Vec<(String, Observation)> {
        let traces = journal.recall(node.as_bytes(), None, at(100_000));
        traces.into_iter().map(|trace| (trace.by.to_string(), trace.what)).collect()
    }

    #[test]
    fn last_failure_is_recalled_with_preceding_observations() {
        let journal = journal(&[
            (0, suspected("x", "early")),
            (1, back("x")),
            (10, Note::FoundSilent { node: "x".into() }),
            (10, suspected("x", "me")),
            (11, suspected("x", "a")),
            (11, suspected("x", "a")),
            (12, dead("x", "a")),
            (50_000, Note::MemberJoined { name: "x".into(), ip: [127, 0, 0, 1].into() }),
            (60_000, suspected("x", "late")),
        ]);
        let expected = [
            ("me", Observation::Silent),
            ("a", Observation::Accused),
            ("a", Observation::CalledFailed),
            ("x", Observation::Back),
            ("late", Observation::Accused),
        ];
        assert_eq!(recalled(&journal, "x"), expected.map(|(by, what)| (by.to_owned(), what)));
        assert_eq!(journal.failures(b"x", at(100_000)), 1);
        assert_eq!(journal.failures(b"x", at(12) + WHY_DAY), 0);
        assert_eq!(recalled(&journal, "y"), []);
    }

    #[test]
    fn log_names_the_reporter_and_the_evidence() {
        let addr = SocketAddr::from(([127, 0, 0, 1], 7946));
        let refusing = Note::FoundRefusing { node: "x".into() };
        for (notes, expected) in [
            (vec![], "reported by another member"),
            (vec![(1, dead("x", "a"))], "reported by a"),
            (vec![(1, suspected("x", "me")), (2, dead("x", "b"))], "reported by b"),
            (vec![(1, suspected("x", "a")), (2, dead("x", "b"))], "detected by a"),
            (
                vec![(1, suspected("x", "a")), (2, refusing), (3, suspected("x", "b")), (4, dead("x", "b"))],
                "detected by a, confirmed by me and b; its gossip port is closed",
            ),
        ] {
            let mut journal = journal(&notes);
            assert_eq!(journal.describe(&"x".into(), addr, at(9000)), expected);
            journal.hear(addr, at(5000));
            let expected = format!("{expected}; last packet received 4 s ago");
            assert_eq!(journal.describe(&"x".into(), addr, at(9000)), expected);
        }
    }

    #[test]
    fn host_that_falsely_suspects_many_is_flagged() {
        let accuse = |node: &str, time| [(time, suspected(node, "deaf")), (time + 1, back(node))];
        let mut notes: Vec<(u64, Note)> = ["a", "b", "c"].iter().flat_map(|node| accuse(node, 10)).collect();
        // This one was right.
        notes.extend([(20, suspected("d", "a")), (21, dead("d", "a")), (90_000, back("d"))]);
        let journal = journal(&notes);
        let stands_out = |many| journal.outliers(many, at(100_000));
        let deaf = Outlier {
            node: "deaf".into(),
            accused: vec!["a".into(), "b".into(), "c".into()],
            accusers: vec![],
            failures: 0,
        };
        let failed = Outlier { node: "d".into(), accused: vec![], accusers: vec!["a".into()], failures: 1 };
        assert_eq!(stands_out(3), [failed, deaf]);
        assert_eq!(stands_out(4).len(), 1);
    }

    #[test]
    fn the_journal_is_bounded() {
        let mut journal = Journal::new("me".into());
        for number in 0..2 * WHY_MEMBERS as u64 {
            journal.on_note(&suspected(&number.to_string(), "a"), |_| None, at(number));
            journal.on_note(&suspected("busy", &number.to_string()), |_| None, at(number));
        }
        assert_eq!(journal.members.len(), WHY_MEMBERS);
        assert_eq!(journal.members[&b"busy"[..]].traces.len(), WHY_TRACES);
        for number in 0..=WHY_HEARD as u32 {
            journal.hear(SocketAddr::from((number.to_be_bytes(), 1)), at(1));
        }
        assert_eq!(journal.heard.len(), 1);
    }
}

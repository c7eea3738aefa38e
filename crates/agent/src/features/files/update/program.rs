//! What updates remember about the program that reads a group of files.

use super::evidence::{Abstention, Doubt, Evidence};
use super::handover::Handover;
use crate::limits::{LOAD_WAIT, REVISIONS_KNOWN};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use villein_config::entry::file::RevisionSource;
use villein_core::rng::Rng;
use villein_core::time::{Duration, Instant};
use villein_model::io::processes::{Gap, Observation, ProcessId};
use villein_model::render::revision::Revision;

/// The least wait for a new revision where only `loaded` can tell. Loads with many certificates or slow name servers take half of it.
const LOADED_WAIT: Duration = Duration::from_secs(20);

/// The memory of one program.
#[derive(Debug, Default)]
pub struct Program {
    /// Whether a site check or a duty's check passes at this host. Then a refused `loaded` does not prove a stop.
    pub(crate) is_serving: bool,
    /// The view in which an earlier agent has seen its processes.
    pub(crate) seen_earlier: Option<ProcessView>,
    /// Set once this agent has seen them.
    pub(crate) sighting: Option<Sighting>,
    pub(crate) abstention: Option<Abstention>,
    /// Whether it was reloaded because it ran another revision, and has not run its files since.
    pub(crate) is_repaired: bool,
    /// The last evidence, and since when it has been a mismatch, gone, or neither.
    evidence: Option<(Instant, Evidence)>,

    /// The sources that have answered since the last examination began.
    pub(super) answering: Vec<RevisionSource>,
    /// The workers that kept accepting while another process loaded the files.
    pub(super) leftovers: Vec<ProcessId>,
    reach: Reach,
    /// When it last confirmed a revision.
    pub(super) confirmed_at: Option<Instant>,
    revisions: Revisions,
    /// The latest revisions, the oldest first.
    issued: VecDeque<Issued>,
    slowest_load: Duration,
}

/// What its processes have shown when they were last seen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Sighting {
    pub(crate) shares_network: bool,
    pub(crate) view: ProcessView,
}

/// How many of the host's processes an agent sees.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ProcessView {
    All,
    /// Those of its container, or of its user.
    Own,
}

/// What the reload command is known to do to the program's processes.
#[derive(Debug, Default, PartialEq, Eq)]
enum Reach {
    #[default]
    Unknown,
    /// It has always had an effect, and last on this master.
    Master(ProcessId),
    /// It may have none, because it uses the runtime API, which changes the servers without a new worker.
    RuntimeApi,
}

/// Whether a program has a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Presence {
    Running,
    Gone,
    /// The agent cannot tell, as for any program but HAProxy and nginx.
    Hidden,
}

#[derive(Debug)]
struct Issued {
    revision: Revision,
    /// When its reload has ended; `None` before that, and once the program has shown it.
    awaited_since: Option<Instant>,
}

/// A source of random revisions.
#[derive(Debug, Default)]
pub(crate) struct Revisions([u8; 32]);

impl Program {
    pub(crate) fn new(revisions: Revisions) -> Program {
        Program { revisions, ..Program::default() }
    }

    pub(crate) fn evidence(&self) -> Option<&(Instant, Evidence)> {
        self.evidence.as_ref()
    }

    /// The last evidence, if the program may be running something else than its files.
    pub(crate) fn mismatch(&self) -> Option<&Evidence> {
        self.evidence.as_ref().map(|(_, evidence)| evidence).filter(|evidence| evidence.is_mismatch())
    }

    /// Forgets the evidence, because no entry has a `reload` or `loaded` any more.
    pub(crate) fn forget_evidence(&mut self) {
        self.evidence = None;
    }

    pub(super) fn record(&mut self, evidence: Evidence, now: Instant) {
        self.is_repaired &= evidence.is_mismatch();
        if evidence != Evidence::Unknown(Doubt::Leftover) {
            self.leftovers.clear();
        }

        let kind = |evidence: &Evidence| (evidence.is_mismatch(), evidence.is_gone());
        let since = match &self.evidence {
            Some((since, last)) if kind(last) == kind(&evidence) => *since,
            _ => now,
        };
        self.evidence = Some((since, evidence));
    }

    /// Judges an observation. A missing process means a stop only for a program that the agent has been able to see.
    pub(super) fn presence(&mut self, observation: &Observation) -> Presence {
        if !observation.readers.is_empty() {
            let shares_network = observation.readers.iter().all(|reader| reader.shares_network);
            let view = if observation.gap.is_some() { ProcessView::Own } else { ProcessView::All };
            self.sighting = Some(Sighting { shares_network, view });
            self.abstention.take_if(|abstention| *abstention != Abstention::NoReaction);
            return Presence::Running;
        }

        let would_be_seen = match observation.gap {
            None => self.sighting.is_some() || self.seen_earlier.is_some(),
            // An earlier agent that saw all processes had more privileges than this one.
            Some(Gap::HiddenProcesses) => {
                self.sighting.is_some() || self.seen_earlier == Some(ProcessView::Own)
            }
            Some(Gap::NoPermission | Gap::Unanswered) => false,
        };
        if would_be_seen {
            return Presence::Gone;
        }
        self.abstention = Some(observation.gap.map_or(Abstention::NoReader, Abstention::Gap));
        Presence::Hidden
    }

    /// Takes what the processes have shown at the end of a reload.
    pub(super) fn on_handover(&mut self, handover: Option<&Handover>) {
        self.leftovers = handover.map_or_default(|handover| handover.leftovers.clone());
        let (reached, _) = handover.map_or_default(Handover::reactions);
        if let Some(master) = reached.first().filter(|_| self.reach != Reach::RuntimeApi) {
            self.reach = Reach::Master(*master);
        }
    }

    /// The master that the reload command has reached last, if it has always had an effect.
    pub(crate) fn reached(&self) -> Option<ProcessId> {
        if let Reach::Master(master) = self.reach { Some(master) } else { None }
    }

    /// Takes that from an earlier agent, so that a restart does not make this one trust a leftover.
    pub(crate) fn recall_reached(&mut self, master: Option<ProcessId>) {
        if self.reach == Reach::Unknown {
            self.reach = master.map_or_default(Reach::Master);
        }
    }

    /// Judges a reload to which no process has reacted. A service manager reports success for a stopped unit, although a process
    /// that it has not started may run in its place.
    pub(super) fn without_reaction(&mut self, handover: &Handover) -> Evidence {
        let (_, untouched) = handover.reactions();
        let is_replaced = self.reached().is_some_and(|master| !untouched.contains(&master));
        if handover.leftovers.iter().any(|worker| is_replaced || self.leftovers.contains(worker)) {
            return Evidence::Unknown(Doubt::Leftover);
        }

        self.reach = Reach::RuntimeApi;
        self.abstention = Some(Abstention::NoReaction);
        Evidence::Loaded
    }

    /// The revision in a file's contents. A member's tag may resemble one, so those that this agent has issued come first.
    pub(super) fn revision_in(&self, contents: &[u8]) -> Option<Revision> {
        let mut known = self.issued.iter().rev().map(|issued| issued.revision);
        known.find(|revision| revision.is_in(contents)).or_else(|| Revision::first_in(contents))
    }

    pub(super) fn issue_revision(&mut self) -> Revision {
        if self.issued.len() == REVISIONS_KNOWN {
            self.issued.pop_front();
        }
        let revision = Revision(self.revisions.advance().u64());
        self.issued.push_back(Issued { revision, awaited_since: None });
        revision
    }

    /// Starts the clock of the revisions that a reload has asked for.
    pub(super) fn on_reloaded(&mut self, revisions: &[Revision], now: Instant) {
        for issued in self.issued.iter_mut().filter(|issued| revisions.contains(&issued.revision)) {
            issued.awaited_since = Some(now);
        }
    }

    /// Learns how long a load has taken, also one that was given up. Returns whether this is the first sight of the revision.
    pub(super) fn on_shown(&mut self, revision: Revision, now: Instant) -> bool {
        let issued = self.issued.iter_mut().find(|issued| issued.revision == revision);
        let Some(since) = issued.and_then(|issued| issued.awaited_since.take()) else { return false };

        // A revision that comes even later was loaded by a restart.
        if now.since(since) < LOAD_WAIT {
            self.slowest_load = self.slowest_load.max(now.since(since));
        }
        true
    }

    /// The wait for a revision where only `loaded` can tell.
    pub(super) fn patience(&self) -> Duration {
        (self.slowest_load * 2).clamp(LOADED_WAIT, LOAD_WAIT)
    }
}

impl Revisions {
    pub(crate) fn new(seed: [u8; 32]) -> Revisions {
        Revisions(seed)
    }

    /// An independent source.
    pub(crate) fn fork(&mut self) -> Revisions {
        Revisions(self.advance().seed())
    }

    /// A generator is too large to keep one for each of a thousand programs.
    fn advance(&mut self) -> Rng {
        let mut rng = Rng::new(self.0);
        self.0 = rng.seed();
        rng
    }
}

//! Decides when the agent tests the network on its own, so that a fault is in the log before anyone runs `doctor`.
//!
//! The symptoms are a member that responds only indirectly or only over TCP, and a connection that cannot be opened. That
//! member is then tested, and tested again if a fault is found, because a busy host may miss one test. Invariant: each fault
//! is logged once per [`WATCH_REMINDER`], and a member is tested at most twice per [`WATCH_PAUSE`].

use super::fault::Fault;
use super::problems::Diagnosis;
use crate::cx::Cx;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use villein_core::exchange_error::ExchangeError;
use villein_core::io::StreamId;
use villein_core::member::{Member, Status};
use villein_core::note::{Level, Note};
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};
use villein_model::text::escape;

/// Time after which a connection that is not made is a sign of a fault. The system has sent the first packet three times by
/// then.
const WATCH_CONNECTION: Duration = Duration::from_secs(3);

/// Time for which a member is not tested again without being asked. So a network that loses packets all the time causes few
/// tests.
const WATCH_PAUSE: Duration = Duration::from_mins(5);

/// Members that are tested in this time.
const WATCH_TESTS: usize = 16;

/// Time after which a persisting problem is logged again.
const WATCH_REMINDER: Duration = Duration::from_secs(24 * 3600);

/// Signs of faults, and what became of them.
#[derive(Debug, Default)]
pub(super) struct Watch {
    /// Connections to other agents that are not made yet.
    dialed: BTreeMap<StreamId, (SocketAddr, Instant)>,
    /// Members that were tested lately, with the time of the first test and the faults that it has found.
    tested: BTreeMap<Text, (Instant, Option<Vec<Fault>>)>,
    /// Faults that the log has told.
    reported: Vec<(Text, Fault, Instant)>,
}

impl Watch {
    pub(super) fn on_dial(&mut self, id: StreamId, to: SocketAddr, now: Instant) {
        self.dialed.insert(id, (to, now));
    }

    /// Records that a connection is made, has failed or is given up.
    pub(super) fn on_dialed(&mut self, id: StreamId) {
        self.dialed.remove(&id);
    }

    /// Member that a note of the node makes suspicious.
    pub(super) fn on_note(&mut self, note: &Note, cx: &Cx<'_>) -> Option<Member> {
        use ExchangeError::{Connect, ConnectTimedOut, TimedOut};
        match note {
            Note::ProbeRelayed { node } | Note::ProbeOnlyTcp { node } => {
                self.choose(cx.node.member(node)?, cx)
            }
            Note::LetterLost { to, why } | Note::PushPullFailed { with: to, why }
                if matches!(why, Connect(_) | ConnectTimedOut | TimedOut) =>
            {
                self.choose(cx.node.members_at(*to).next()?, cx)
            }
            _ => None,
        }
    }

    /// Member to which a connection takes too long.
    pub(super) fn on_tick(&mut self, cx: &Cx<'_>) -> Option<Member> {
        if cx.clock.now < self.deadline()? {
            return None;
        }

        let is_late =
            |_: &StreamId, (_, at): &mut (SocketAddr, Instant)| cx.clock.now.since(*at) >= WATCH_CONNECTION;
        let late: Vec<_> = self.dialed.extract_if(.., is_late).map(|(_, (to, _))| to).collect();
        late.into_iter().find_map(|to| self.choose(cx.node.members_at(to).next()?, cx))
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        // Streams are numbered in the order in which they are dialled.
        self.dialed.values().next().map(|(_, at)| *at + WATCH_CONNECTION)
    }

    pub(super) fn is_idle(&self) -> bool {
        self.dialed.is_empty()
    }

    /// Returns the member if it is to be tested: it is live, and was not tested lately.
    fn choose(&mut self, member: Member, cx: &Cx<'_>) -> Option<Member> {
        let now = cx.clock.now;
        self.tested.retain(|_, (at, _)| now.since(*at) < WATCH_PAUSE);
        if cx.stale.is_some() || self.tested.len() >= WATCH_TESTS {
            return None;
        }
        let can_answer = member.status == Status::Alive
            && member.versions.is_agent()
            && cx.node.absence(&member.name).is_none();
        if !can_answer || *member.name == *cx.node.name() || self.tested.contains_key(&member.name) {
            return None;
        }
        self.tested.insert(member.name.clone(), (now, None));
        Some(member)
    }

    /// Handles the problems of a test. Returns whether the member must be tested again.
    pub(super) fn on_tested(&mut self, name: &Text, findings: &[Diagnosis], cx: &mut Cx<'_>) -> bool {
        let faults: Vec<Fault> = findings
            .iter()
            .filter_map(|finding| finding.fault.clone())
            .filter(Fault::is_of_network)
            .collect();
        let Some((_, first)) = self.tested.get_mut(name) else { return false };
        let Some(first) = first.take() else {
            let is_odd = !faults.is_empty();
            *first = is_odd.then_some(faults);
            return is_odd;
        };
        let now = cx.clock.now;
        self.reported.retain(|(_, _, at)| now.since(*at) < WATCH_REMINDER);
        for finding in findings {
            let Some(fault) = finding.fault.as_ref().filter(|fault| fault.is_of_network()) else { continue };
            let is_reported =
                self.reported.iter().any(|(node, known, _)| node == name && known.is_like(fault));
            if !is_reported && first.iter().any(|known| known.is_like(fault)) {
                self.reported.push((name.clone(), fault.clone(), now));
                let text = format!("{}. Remedy: {}", finding.what, finding.remedy);
                cx.log(Level::Warn, "agent", &escape::line(text.as_bytes()));
            }
        }
        false
    }
}

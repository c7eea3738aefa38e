//! Watches the host of a member whose agent is being restarted (native.md 11).
//!
//! The membership layer no longer probes a member that has left, so this node knocks: it pings the member over TCP. A
//! host that refuses the connection lives. One that is silent several times in a row has failed, after about as long as
//! any other member. An agent that answers and does not join by itself, as one without a snapshot, is fetched back. Most
//! restarts are over before the first knock. The invariant: at most one knock at a member is under way.

use super::Serf;
use super::entry::Phase;
use crate::cx::Cx;
use crate::exchange_error::ExchangeError;
use crate::limits;
use crate::swim::{Purpose, Swim};
use crate::time::{Duration, Instant};

/// Knocks in a row that a host must miss. Together they take the silence that is forgiven.
pub(super) const SILENT: u32 = 5;

/// Knocks in a row that an agent must answer before it is fetched. The first one may still reach the agent that ends.
const ANSWERED: u32 = 2;

impl Serf {
    /// Time between two knocks at a host that answers.
    pub(super) fn restart_probe_interval(&self) -> Duration {
        self.settings.probe_interval.saturating_mul(self.members.len().div_ceil(limits::KNOCKS).max(1) as u32)
    }

    /// Knocks at the host of a member, or plans that for later if there is no room.
    pub(super) fn probe_restarting(&mut self, name: &[u8], swim: &mut Swim, cx: &mut Cx<'_>) {
        let to = self.members.get(name).map(|(identity, _)| identity.socket_addr());
        let end = cx.now + self.settings.knock_timeout;
        let has_begun = to.is_some_and(|to| swim.ping_for_serf(to, name.into(), end, cx));
        self.plan_step(name, if has_begun { Instant::NEVER } else { end });
    }

    /// Weighs the result of a knock.
    pub(super) fn on_restart_probed(
        &mut self,
        name: &[u8],
        result: &Result<(), ExchangeError>,
        swim: &mut Swim,
        cx: &mut Cx<'_>,
    ) {
        let Some((identity, entry)) = self.members.entry(name) else { return };
        let Some(word) = self.absences.get_mut(name).filter(|_| entry.phase == Phase::Restarting) else {
            return;
        };
        let is_silent = result.as_ref().is_err_and(ExchangeError::is_silence);
        word.silent = if is_silent { word.silent + 1 } else { 0 };
        word.answered = if result.is_ok() && !entry.plain.is_here() { word.answered + 1 } else { 0 };
        if word.silent >= SILENT {
            return self.on_overdue(name, cx);
        }
        if word.answered >= ANSWERED && self.leaving.is_here() {
            word.answered = 0;
            swim.exchange(identity.socket_addr(), Purpose::Reconnect, cx);
        }
        let pause = match result {
            Err(ExchangeError::ConnectTimedOut) => Duration::ZERO,
            // A router that knows no way answers at once.
            _ if is_silent => self.settings.knock_timeout,
            _ => self.restart_probe_interval(),
        };
        self.plan_step(name, cx.now + pause);
    }
}

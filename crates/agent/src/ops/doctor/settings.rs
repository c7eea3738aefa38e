//! Problems in the running configuration: its [warnings](villein_config::lint), and voters that are not members.
//!
//! Invariant: `doctor` shows the warnings of the configuration in effect, and they do not change its exit status.

use super::problems::Diagnosis;
use crate::cx::Cx;
use villein_config::decoder::place_of;
use villein_core::gotext::quote;
use villein_core::note::Level;
use villein_core::time::{Duration, Instant};
use villein_model::problem::Code;
use villein_model::text::escape;

/// Time after the start from which a voter should be a known member, and the pause between two log lines about one
/// that is not.
const VOTER_UNKNOWN: (Duration, Duration) = (Duration::from_secs(60), Duration::from_secs(3600));

#[derive(Debug, Default)]
pub(crate) struct Settings {
    warnings: Vec<String>,
    /// Whether the last reload has put its files into force; `None` before the first one.
    is_taken: Option<bool>,
    /// Time of the next look at the voters. No tick is asked for it, because probes wake the agent often enough.
    next_look: Option<Instant>,
}

impl Settings {
    /// Takes the warnings about the configuration that was read last. Those of the start have been logged already.
    pub(crate) fn take(&mut self, warnings: Vec<String>, cx: &mut Cx<'_>) {
        for warning in warnings.iter().filter(|_| self.is_taken.is_some()) {
            cx.log(Level::Warn, "agent", &escape::line(warning.as_bytes()));
        }
        if self.is_taken != Some(false) {
            self.warnings = warnings;
        }
    }

    pub(crate) fn on_reload(&mut self, is_taken: bool) {
        self.is_taken = Some(is_taken);
        if is_taken {
            self.warnings.clear();
        }
    }

    /// The warnings. They may quote commands, so a read-only client learns only their location.
    pub(super) fn diagnoses(&self, may_change: bool, cx: &Cx<'_>) -> Vec<Diagnosis> {
        let own = cx.node.name().into();
        let finding = |warning: &String| {
            let place = place_of(warning).unwrap_or("the configuration");
            let brief = format!("{place} has a warning; run 'sudo villein doctor' to see it");
            Diagnosis::verbatim(
                Code::ConfigWarning,
                &own,
                if may_change { warning } else { &brief },
                villein_config::lint::REMEDY,
            )
        };
        self.warnings.iter().map(finding).collect()
    }

    pub(super) fn on_tick(&mut self, cx: &mut Cx<'_>) {
        let now = cx.clock.now;
        if now < *self.next_look.get_or_insert(now + VOTER_UNKNOWN.0) {
            return;
        }
        self.next_look = Some(now + VOTER_UNKNOWN.1);
        let unknown = cx
            .settings
            .lease_voters
            .iter()
            .filter(|voter| cx.voters.managed().is_none() && cx.node.member(voter).is_none());
        let names: Vec<String> = unknown.map(|voter| quote(voter)).collect();
        if !names.is_empty() {
            let names = names.join(", ");
            let text = format!(
                "these voters are not cluster members: {names}; compare lease_voters with 'villein members'"
            );
            cx.log(Level::Warn, "agent", &text);
        }
    }
}

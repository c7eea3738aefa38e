//! The warning about configuration that is not in effect.
//!
//! Invariant: it names only keys and paths. A value or an error may quote a secret, and every user may read problems.

use crate::cx::Cx;
use crate::monitor::config::{ConfigState, Setback};
use villein_config::reload::Unapplied;
use villein_core::text::Text;
use villein_model::problem::{Age, Code, Problem, listed};
use villein_model::remedy;

/// An error hides a pending restart, because that restart would fail.
pub(super) fn problem(state: &ConfigState, cx: &Cx<'_>) -> Option<Problem> {
    if let Some(since) = state.invalid_since().filter(|_| !state.is_rejected()) {
        let what = "has an error on disk, so the agent would fail to restart";
        let problem = Problem::new(Code::ConfigInvalid, what, remedy::rejected_config());
        return Some(problem.aged(Age::lasting(since, cx.clock.now)));
    }
    if let Some((at, setback)) = state.setback() {
        return Some(of_setback(setback, state.restored()).aged(Age::Ago(cx.clock.now.since(at).as_secs())));
    }

    let Unapplied { invalid, waiting } = state.unapplied();
    if !invalid.is_empty() {
        let keys: Vec<Text> = invalid.iter().map(|key| key.as_str().into()).collect();
        let what = format!("has an error in {}, so the agent would fail to restart", listed(&keys));
        return Some(Problem::new(Code::ConfigInvalid, &what, remedy::rejected_config()));
    }

    let keys = waiting.iter().filter(|key| **key != "encrypt_key" || restart_applies_key(cx));
    let keys: Vec<Text> = keys.map(|key| (*key).into()).collect();
    // A voter that restarts alone with another list blocks new leases.
    let changes_voters = cx.voters.managed().is_none()
        && !cx.settings.lease_voters.is_empty()
        && waiting.iter().any(|key| matches!(*key, "lease_voters" | "lease_time"));
    (!keys.is_empty()).then(|| {
        let remedy = if changes_voters { remedy::pending_voters() } else { remedy::pending_restart() };
        Problem::new(Code::ConfigNeedsRestart, &format!("needs a restart to apply {}", listed(&keys)), remedy)
    })
}

fn of_setback(setback: Setback, restored: &[String]) -> Problem {
    let restored: Vec<Text> = restored.iter().map(|path| path.as_str().into()).collect();
    let what = match setback {
        Setback::Rejected | Setback::RejectedByManager => {
            let problem = Problem::new(Code::ReloadFailed, "failed", remedy::rejected_config());
            return problem.because("the previous configuration is still in effect");
        }
        Setback::Refused => "was refused".to_owned(),
        Setback::TakenBack => format!("has taken back its change of {}", listed(&restored)),
    };
    Problem::new(Code::ChangePending, &what, remedy::pending_change())
        .because("the files on disk still hold the change")
}

/// Whether a restart would turn encryption on or off. A keyring file overrides the key, and without one, a key that is not
/// the cluster's has a warning of its own.
fn restart_applies_key(cx: &Cx<'_>) -> bool {
    cx.settings.keyring_file.is_none()
        && cx.settings.dynamic.configured_key.is_some() != cx.node.keyring().is_some()
}

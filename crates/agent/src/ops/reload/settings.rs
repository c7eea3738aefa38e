//! The settings that a reload changes, those that wait for a restart, and the errors that it adds.

use super::findings::{Findings, HarmKind};
use crate::cx::Cx;
use serde_json::Value;
use villein_config::File;
use villein_config::listing::differences::{self, Difference};
use villein_config::merge::merge;
use villein_config::raw::find_setting;
use villein_config::reload::{Plan, Reloader};
use villein_core::text::Text;
use villein_model::io::preflight::SettingError;
use villein_rpc::reload::SettingChange;

const KEY: &str = "encrypt_key";

pub(super) fn compare(
    proposed: &File,
    plan: &Plan,
    reloader: &Reloader,
    findings: &mut Findings,
    cx: &Cx<'_>,
) {
    let sources = reloader.sources();
    let mut accepted = merge(reloader.accepted_files(), &sources.flags).expect("they were accepted").file;
    reloader.running_lists(cx.settings).apply(&mut accepted);
    let since_reload = differences::between(&accepted, proposed);
    findings.report.has_changes = !since_reload.is_empty();

    // A keyring file overrides the key, so no restart would apply it.
    let has_keyring_file = cx.settings.keyring_file.is_some();
    let mut waiting = plan.unapplied.waiting.clone();
    waiting.retain(|setting| !(has_keyring_file && *setting == KEY));

    // A setting that needs a restart still has the value of the start, whatever reloads have read since.
    let mut pending = differences::between(&sources.merged, proposed);
    pending.retain(|one| waiting.contains(&one.setting) && !is_reloaded(one.setting));

    for difference in since_reload {
        // A removed token and a new address with TLS wait, although a reload applies other changes of their settings.
        if is_reloaded(difference.setting) || has_keyring_file && difference.setting == KEY {
            let needs_restart = waiting.contains(&difference.setting);
            findings.report.settings.push(row(difference, needs_restart));
        }
    }
    findings.report.settings.extend(pending.into_iter().map(|difference| row(difference, true)));
}

/// Reports an error that only the new files have.
pub(super) fn evaluate_error(error: &SettingError, findings: &mut Findings) {
    if error.is_fatal {
        findings.harm(
            HarmKind::RestartFails,
            &error.key,
            format!("the agent would not start again: {}", error.text),
        );
    } else {
        findings.harm(HarmKind::SettingBroken, &error.key, error.text.clone());
    }
}

fn is_reloaded(setting: &str) -> bool {
    find_setting(setting).is_some_and(|setting| setting.reload)
}

fn row(difference: Difference, needs_restart: bool) -> SettingChange {
    SettingChange {
        key: difference.key.into(),
        old: json(difference.old),
        new: json(difference.new),
        needs_restart,
    }
}

fn json(value: Option<Value>) -> Text {
    value.map_or_default(|value| value.to_string().into())
}

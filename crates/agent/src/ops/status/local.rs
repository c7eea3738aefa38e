//! Findings of the agent about its own host. Its metrics count them, and other agents ask for them.

use crate::config::lint::command::program_name;
use crate::cx::Cx;
use crate::features::duties::forgetful;
use crate::limits::{FAULT_MEMORY, FINDING_NAMES, HANDLER_STILL_RUNNING, STANDSTILL};
use crate::model::problem::{Age, Problem, Severity, kind, listed};
use villein_core::member::Status;
use villein_core::note::{Level, Note};
use villein_core::text::Text;

/// Remedy for hosts without a common key.
pub(crate) const NO_KEY: &str = "on the host that was away when the key was changed: stop the agent, copy the keyring file of a member to it, and start it";

/// Remedy for a host that does not keep up.
pub(crate) const LOAD: &str = "look what else keeps the processors, the memory or the disk of this host busy";

pub(crate) fn problems(cx: &Cx<'_>) -> Vec<Problem> {
    let mut found: Vec<Problem> = cx.counters.troubles.problems(cx.clock.now).collect();
    found.extend(super::connectivity::problems(cx));
    found.extend(of_keys(cx));
    found.extend(of_duties(cx));
    let remedy = "correct the member, or the file or its template and then reload the agent";
    let remarks = cx.counters.file_remarks.values().flatten();
    found.extend(remarks.map(|what| Problem::new(Severity::Warning, kind::FILE, what, remedy)));
    if let Some((since, command)) = &cx.counters.oldest_script
        && let time = cx.clock.now.since(*since)
        && time >= HANDLER_STILL_RUNNING[0]
    {
        let remedy = "end it if it hangs, and give it a 'timeout'";
        let finding = Problem::new(Severity::Warning, kind::HANDLER, "has been running", remedy);
        found.push(finding.of(handler(command)).aged(Age::For(time.as_secs())));
    }
    found
}

/// Takes note of what the node says about this host.
pub(crate) fn on_note(note: &Note, cx: &mut Cx<'_>) {
    match note {
        Note::SnapshotFailed { why } => cx.counters.troubles.not_written("the snapshot", why, cx.clock.now),
        Note::Overslept { late } if *late >= STANDSTILL => {
            let what = format!("stood still for {} s, last", late.as_secs());
            cx.counters.troubles.remember(
                Problem::new(Severity::Warning, kind::OVERLOAD, what, LOAD),
                cx.clock.now,
                FAULT_MEMORY,
            );
        }
        _ => {}
    }
}

/// Names a handler by its program alone: the rest of a command may be secret, and more people may see a finding.
pub(crate) fn handler(command: &[u8]) -> String {
    format!("handler {}", program_name(command))
}

/// Whether the settings have a key, and the cluster uses another one.
fn has_old_key(cx: &Cx<'_>) -> bool {
    cx.counters
        .key_of_settings
        .as_ref()
        .zip(cx.node.keyring())
        .is_some_and(|(key, keys)| key != keys.primary())
}

/// Logs it when the key of the settings goes out of use. Call this when the keys have changed.
pub(crate) fn tell_old_key(cx: &mut Cx<'_>) {
    let was_old = cx.counters.has_old_key;
    cx.counters.has_old_key = has_old_key(cx);
    if cx.counters.has_old_key && !was_old {
        cx.log(Level::Warn, "agent", &format!("{}. Remedy: {}", OLD_KEY.0, OLD_KEY.1));
    }
}

const OLD_KEY: (&str, &str) = (
    "the key in the configuration is not the one in use, so a new host would not get in",
    "write the key that 'villein keys -list' shows into encrypt_key, or take encrypt_key out where there is a keyring file; then reload",
);

fn of_keys(cx: &Cx<'_>) -> Vec<Problem> {
    let mut found = Vec::new();
    let strangers: Vec<String> =
        cx.node.strangers().take(FINDING_NAMES).map(|host| host.to_string()).collect();
    if !strangers.is_empty() {
        let what = format!("{} and this host have no encryption key in common", strangers.join(", "));
        found.push(Problem::new(Severity::Critical, kind::KEY, what, NO_KEY));
    }
    if has_old_key(cx) {
        found.push(Problem::new(Severity::Warning, kind::KEY, OLD_KEY.0, OLD_KEY.1));
    }
    if cx.config.exec.is_on() {
        // Agents of Serf, and of Villein before 0.2, give keys to every user. The snapshot does not say which program a
        // member has.
        let is_met = |name: &[u8]| !cx.node.awaits(name) && cx.node.absence(name).is_none();
        let open = cx.node.members().filter(|member| {
            member.status == Status::Alive && !member.versions.take_calls() && is_met(&member.name)
        });
        let names: Vec<Text> = open.map(|member| member.name).collect();
        if !names.is_empty() {
            let what = format!(
                "{} may let all its users change the keys of the cluster, and so run what this host allows ('exec')",
                listed(&names)
            );
            found.push(Problem::new(
                Severity::Warning,
                kind::KEY,
                what,
                "run this version of Villein there, or set rpc_auth on it",
            ));
        }
    }
    found
}

fn of_duties(cx: &Cx<'_>) -> Vec<Problem> {
    let odd = |what: &str, remedy: &str| Problem::new(Severity::Warning, kind::SETTINGS, what, remedy);
    let mut found: Vec<Problem> = forgetful(cx).map(|(what, remedy)| odd(what, remedy)).into_iter().collect();
    let is_old = |voter: &&Text| cx.node.member(voter).is_some_and(|member| !member.versions.can_heed());
    let old: Vec<Text> = cx.config.lease_voters.iter().filter(is_old).cloned().collect();
    if !old.is_empty() && cx.config.duties.iter().any(|spec| spec.ends_in_ns.is_some_and(|time| time > 0)) {
        let what = format!("ends_in has no effect while a majority needs an older voter: {}", listed(&old));
        found.push(odd(&what, "run this version of Villein there"));
    }
    found.extend(cx.counters.hindered.iter().map(|(name, why)| {
        if cx.counters.stuck.contains(name) {
            return super::duties::stuck(name, why);
        }
        // The check of a duty may well choose among hosts. If none is left, that is a fault of the duty.
        let weight = if why.starts_with("its check ") { Severity::Info } else { Severity::Warning };
        Problem::new(weight, kind::DUTY, "cannot run", "correct that; the host tries again by itself")
            .of(name)
            .because(why)
    }));
    found
}

//! Suggests the intended key for an unknown one: a typo, the name of a flag, or another tool's key.
//!
//! Invariant: the suggested key is valid in the same object.

use crate::lint::general;
use crate::lint::needs::CRON_RECIPE;
use crate::raw::{all_settings, find_setting};
use villein_model::text::suggest::{fold, nearest};

/// Other words for keys: the object, our key, the words, and the tool that has them, if one is known for it.
const OTHER_WORDS: &[(&str, &str, &[&str], &str)] = &[
    ("", "lease_voters", &["voters"], ""),
    ("", "node_name", &["name", "hostname"], ""),
    ("", "retry_join", &["peers", "seeds"], ""),
    ("", "event_handlers", &["handlers"], ""),
    ("", "bind", &["bind_addr"], "Consul"),
    ("", "advertise", &["advertise_addr"], "Consul"),
    ("", "tags", &["node_meta"], "Consul"),
    ("", "consul_datacenter", &["datacenter"], "Consul"),
    ("", "tags", &["labels"], ""),
    ("", "files", &["template"], "consul-template"),
    ("", "files", &["templates"], ""),
    ("files", "path", &["dest"], "Ansible and confd"),
    ("files", "path", &["destination"], "consul-template"),
    ("files", "template", &["src"], "Ansible and confd"),
    ("files", "template", &["source"], "consul-template"),
    ("files", "check", &["validate"], "Ansible"),
    ("files", "check", &["check_cmd"], "confd"),
    ("files", "reload", &["notify"], "Ansible"),
    ("files", "reload", &["reload_cmd"], "confd"),
    ("files", "reload", &["command", "exec"], "consul-template"),
    ("files", "mode", &["perms"], "consul-template"),
    ("files", "settle", &["wait"], "consul-template"),
    ("checks", "every", &["interval"], ""),
    ("checks", "command", &["script", "args", "cmd", "run", "test"], ""),
    ("checks", "check", &["http", "tcp", "url"], ""),
    ("checks", "failures", &["retries", "fall"], ""),
    ("", "services", &["service"], "Consul"),
    ("services", "tags", &["meta"], "Consul"),
    ("services", "check", &["command", "http", "tcp", "url", "health"], ""),
    ("services.checks", "check", &["command", "args", "http", "tcp", "url"], ""),
    ("services.checks", "every", &["interval"], ""),
    ("services", "every", &["interval"], ""),
    ("services", "failures", &["retries", "fall"], ""),
    ("services", "successes", &["rise", "success_before_passing"], ""),
    ("services", "statuses", &["status", "expect", "expect_status"], ""),
    ("checks", "successes", &["rise", "success_before_passing"], ""),
    ("duties", "run", &["command", "cmd", "script"], ""),
    ("duties", "run", &["execstart"], "systemd"),
    ("duties", "stop", &["execstop"], "systemd"),
    ("duties", "standby", &["notify_backup"], "keepalived"),
    ("duties", "take_back", &["preempt"], ""),
    ("jobs", "run", &["command", "cmd", "script"], ""),
    ("jobs", "schedule", &["cron", "every", "when", "at"], ""),
    ("jobs", "time_zone", &["zone", "tz"], ""),
    ("event_handlers", "command", &["script", "cmd", "run"], ""),
    ("event_handlers", "filter", &["event", "events", "type"], ""),
    ("exec", "allow", &["commands", "allowlist", "whitelist"], ""),
    ("exec", "authorized_keys", &["keys", "public_keys", "signers", "allowed_signers"], ""),
];

/// Keys with which people ask for a schedule.
const SCHEDULES: [&str; 6] = ["schedule", "cron", "crontab", "timer", "oncalendar", "on_calendar"];

/// Message about an unknown key in the object `parent`, whose known keys are `names`.
pub(crate) fn message(parent: &str, key: &str, names: &[&'static str]) -> String {
    let (folded, object) = (fold(key), general(parent));
    if let Some((object, inner)) =
        folded.split_once('.').filter(|_| parent.is_empty() && find_setting(&folded).is_some())
    {
        return format!("is a nested key: write {{\"{object}\": {{\"{inner}\": ...}}}}");
    }
    if object == "duties" && SCHEDULES.contains(&&*folded) {
        return format!("is unknown, because a duty runs all the time: {CRON_RECIPE}");
    }
    let meant =
        match OTHER_WORDS.iter().find(|(within, _, words, _)| *within == object && words.contains(&&*folded))
        {
            Some((_, ours, _, "")) => Some(format!("'{ours}'")),
            Some((_, ours, _, tool)) => return format!("is a key of {tool}; did you mean '{ours}'?"),
            None => of_flag(&folded).filter(|_| parent.is_empty()),
        };
    let meant = meant.or_else(|| nearest(key, names).map(|near| format!("'{near}'")));
    meant.map_or_else(|| "is unknown".to_owned(), |meant| format!("is unknown; did you mean {meant}?"))
}

/// Key of the setting whose flag has this name, for flags that are named differently from their keys.
fn of_flag(folded: &str) -> Option<String> {
    let typed = folded.replace('_', "-");
    let setting =
        all_settings().into_iter().find(|setting| setting.flag().is_some_and(|(name, _)| name == typed))?;
    let key = match setting.key.split_once('.') {
        Some((object, inner)) => format!("'{inner}' in '{object}'"),
        None => format!("'{}'", setting.key),
    };
    Some(if setting.is_opposite { format!("{key}, its opposite") } else { key })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::decoder::decode;

    #[test]
    fn other_words_are_unknown_and_lead_to_known_keys() {
        let is_known = |object: &str, key: &str| {
            let text = match object {
                "" => format!(r#"{{"{key}": null}}"#),
                "exec" => format!(r#"{{"exec": {{"{key}": null}}}}"#),
                "services.checks" => format!(r#"{{"services": [{{"checks": [{{"{key}": null}}]}}]}}"#),
                list => format!(r#"{{"{list}": [{{"{key}": null}}]}}"#),
            };
            !decode(text.as_bytes()).is_err_and(|why| why.in_file("f").contains("invalid keys"))
        };
        for (object, ours, words, _) in OTHER_WORDS {
            assert!(is_known(object, ours) && !words.iter().any(|word| is_known(object, word)), "{ours}");
        }
    }
}

//! What `help` says about a subject that has no command of its own.

use super::has;
use crate::help::MANUAL;

/// The spellings of a topic, the usual one first; its explanation; and its guide.
const TOPICS: &[(&str, &str, &str)] = &[
    (
        "duty singleton",
        "A duty is a singleton: a command or an address that runs on one host, its\n\
         leader, and fails over to a standby. Define it under \"duties\" in the\n\
         configuration of each host that can run it, and run 'villein reload'.\n\
         'villein duties' lists the leaders, and 'villein duties move NAME' moves one.",
        "failover.md",
    ),
    (
        "floating-ip floating-address vip vrrp keepalived",
        "A floating IP address is a duty with \"addresses\". Save this in /etc/villein on\n\
         each host that can hold the address, and run 'villein reload':\n\n  \
         {\"duties\": [{\"name\": \"vip\", \"addresses\": [\"10.0.0.100\"]}]}\n\n\
         'villein duties' shows which host has it.",
        "floating-address.md",
    ),
];

pub(crate) fn names() -> impl Iterator<Item = &'static str> {
    TOPICS.iter().filter_map(|(words, ..)| words.split(' ').next())
}

/// The text of a topic, with a newline at the end.
pub(crate) fn explain(word: &str) -> Option<String> {
    let (_, text, guide) = TOPICS.iter().find(|(words, ..)| has(words, word))?;
    Some(format!("{text}\n\nSee {MANUAL}/guides/{guide}.\n"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;

    #[test]
    fn topics_name_existing_commands_and_guides() {
        let guides = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/guides");
        for (_, text, guide) in TOPICS {
            crate::habits::tests::assert_valid("", text);
            assert!(guides.join(guide).exists(), "{guide}");
        }
    }
}

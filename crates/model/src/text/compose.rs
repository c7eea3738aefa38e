//! Reads what Docker Compose prints: its dry runs and its warnings.
//!
//! Invariant: output that this file does not understand never means that a container is up to date.

use std::collections::BTreeSet;

/// Precedes the text of a warning, unless Compose writes to a terminal.
const WARNING: &str = "level=warning msg=";

/// What `docker compose --dry-run up` says that it would do.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct DryRun {
    /// The containers that it leaves running.
    pub kept: BTreeSet<String>,
    /// The containers that it recreates.
    pub recreated: BTreeSet<String>,
    /// The networks and volumes that no longer match their definitions, as `network NAME`.
    pub changed: BTreeSet<String>,
}

impl DryRun {
    /// Takes the standard output and the standard error of the command.
    pub fn parse(output: &str) -> DryRun {
        let mut found = DryRun::default();
        // A warning may quote anything from the user's files.
        let events = output.lines().map(|line| line.split_once(WARNING).map_or(line, |(before, _)| before));
        for event in events.flat_map(str::split_whitespace).collect::<Vec<_>>().windows(3) {
            match *event {
                ["Container", name, "Running"] => found.kept.insert(name.to_owned()),
                ["Container", name, "Recreate"] => found.recreated.insert(name.to_owned()),
                ["Network", name, "Removed"] => found.changed.insert(format!("network {name}")),
                // This begins the question whether it may destroy the data.
                ["Volume", name, "exists"] => {
                    found.changed.insert(format!("volume {}", name.trim_matches('"')))
                }
                _ => false,
            };
        }
        found
    }
}

/// The texts of the warnings in Compose's standard error. They are not escaped.
pub fn warnings(output: &str) -> Vec<String> {
    let unquoted = |text: &str| {
        // Go's usual escapes are those of JSON. A text with others stays quoted.
        let first = serde_json::Deserializer::from_str(text).into_iter::<String>().next();
        first.and_then(Result::ok).unwrap_or_else(|| text.to_owned())
    };
    output.lines().filter_map(|line| line.split_once(WARNING)).map(|(_, text)| unquoted(text)).collect()
}

/// The name of the variable, if a warning says that one is not set.
pub fn unset_variable(warning: &str) -> Option<&str> {
    let (name, _) = warning.strip_prefix("The \"")?.split_once("\" variable is not set")?;
    let is_name = !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    is_name.then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn warning_is_unquoted_and_is_no_event(name in "[A-Z_]{1,9}", rest in "[ -~]{0,20}") {
            let text = format!("The \"{name}\" variable is not set. Container a Running {rest}");
            let output = format!("time=\"now\" {WARNING}{text:?} file=a\n Image a Pulled\n");
            prop_assert_eq!(unset_variable(&text), Some(name.as_str()));
            prop_assert_eq!(DryRun::parse(&output), DryRun::default());
            prop_assert_eq!(warnings(&output), [text]);
        }

        #[test]
        fn events_are_read_with_any_prefix(name in "[a-z0-9_.-]{1,9}", prefix in "( DRY-RUN MODE - )?[a-z?]{0,5}") {
            let parse = |kind, event| DryRun::parse(&format!("{prefix} {kind} {name}  {event} \n"));
            prop_assert_eq!(parse("Container", "Running").kept, BTreeSet::from_iter([name.clone()]));
            prop_assert_eq!(parse("Container", "Recreate").recreated, BTreeSet::from_iter([name.clone()]));
            prop_assert_eq!(parse("Network", "Removed").changed, BTreeSet::from_iter([format!("network {name}")]));
            prop_assert_eq!(parse("Volume", "Created"), DryRun::default());
        }
    }
}

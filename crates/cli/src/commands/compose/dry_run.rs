//! What `docker compose --dry-run up` says that it would do.
//!
//! Invariant: output that this file does not understand never means that a container is up to date.

use std::collections::BTreeSet;

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct DryRun {
    /// The containers that it leaves running, and those that it recreates.
    pub(super) kept: BTreeSet<String>,
    pub(super) recreated: BTreeSet<String>,
    /// The networks and volumes that no longer match their definitions, as `network NAME`.
    pub(super) changed: BTreeSet<String>,
}

impl DryRun {
    pub(super) fn parse(output: &str) -> DryRun {
        let mut found = DryRun::default();
        for event in output.split_whitespace().collect::<Vec<_>>().windows(3) {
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

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn events_are_read_with_any_prefix(name in "[a-z0-9_.-]{1,9}", prefix in "( DRY-RUN MODE - )?[a-z?]{0,5}") {
            let parse = |kind, event| DryRun::parse(&format!("{prefix} {kind} {name}  {event} \n"));
            prop_assert_eq!(parse("Container", "Running").kept, [name.clone()].into());
            prop_assert_eq!(parse("Container", "Recreate").recreated, [name.clone()].into());
            prop_assert_eq!(parse("Network", "Removed").changed, [format!("network {name}")].into());
            prop_assert_eq!(parse("Volume", "Created"), DryRun::default());
        }
    }
}

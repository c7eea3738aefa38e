//! Parses the entries of `duties`, and the settings of leases.

use crate::config::DutySpec;
use crate::config::table::File;
use villein_core::lease::{Terms, TermsError};
use villein_core::limits::{LEASE_ENDS_IN, LEASE_NAME, LEASE_PLACES};
use villein_core::text::Text;
use villein_core::time::Duration;

/// Says what is wrong if there are duties and nobody votes on them. The two may stand in different files.
pub(crate) fn need_voters(file: &File) -> Result<(), String> {
    if file.lease_voters.is_empty() && !file.duties.is_empty() {
        return Err(
            "need voters: set lease_voters to the names of 1, 3, 5 or 7 hosts, on all hosts".to_owned()
        );
    }
    Ok(())
}

/// Finds everything else that is wrong with the voters and the duties: the place of each fault, and the reason.
pub(crate) fn faults(file: &File) -> Vec<(String, String)> {
    let mut found = Vec::new();
    let time = file
        .lease_time_ns
        .map_or(Duration::from_secs(5), |nanos| Duration::from_nanos(u64::try_from(nanos).unwrap_or(0)));
    if let Err(error) = Terms::new(Text::default(), file.lease_voters.clone(), time) {
        let key = if matches!(error, TermsError::Time(_)) { "lease_time" } else { "lease_voters" };
        found.push((key.to_owned(), error.to_string()));
    }
    for (index, spec) in file.duties.iter().enumerate() {
        if let Some((key, why)) = fault(spec) {
            found.push((format!("duties[{index}].{key}"), why));
        }
        if file.duties[..index].iter().any(|other| other.name.is_some() && other.name == spec.name) {
            found.push((format!("duties[{index}].name"), "stands in an earlier entry too".to_owned()));
        }
    }
    found
}

fn fault(spec: &DutySpec) -> Option<(&'static str, String)> {
    let is_given = |text: &Option<Text>| text.as_ref().is_some_and(|text| !text.is_empty());
    let fault = match () {
        () if !is_given(&spec.name) => ("name", "is missing"),
        () if spec.name.as_ref().is_some_and(|name| name.len() > LEASE_NAME) => {
            ("name", "has more than 128 bytes")
        }
        () if is_given(&spec.run) && is_given(&spec.start) => {
            ("start", "stands beside 'run': 'run' is for a command that goes on, 'start' for one that ends")
        }
        () if !is_given(&spec.run) && !is_given(&spec.start) => ("run", "is missing, and 'start' is too"),
        () if is_given(&spec.start) && !is_given(&spec.stop) => {
            ("stop", "is missing: it ends what 'start' has begun")
        }
        () if spec.at_most.is_some_and(|most| most > i64::from(LEASE_PLACES)) => {
            ("at_most", "must be 64 at most")
        }
        () if spec.ends_in_ns.is_some_and(|time| !(0..=LEASE_ENDS_IN.as_nanos() as i64).contains(&time)) => {
            ("ends_in", "must lie between 0s and 1h")
        }
        () if spec.priority.is_some_and(|priority| i32::try_from(priority).is_err()) => {
            ("priority", "must lie between -2147483648 and 2147483647")
        }
        () => return None,
    };
    Some((fault.0, fault.1.to_owned()))
}
